//! Collects the evidence that a running container works: it has run for a while, or listens on the ports of its routes.
//! A port without a listener is reported if a route label names it, or if it has had one. No record depends on this.

use std::net::{IpAddr, SocketAddr};

use catalog::record::{Proto, Record};
use catalog::report::{ContainerState, Ending, Outage};
use catalog::route::Route;

use super::Agent;
use super::compact_evaluation::CompactOutcome;
use super::effect::{CheckedPort, Effect, PortCheck};
use super::evidence::Fact;
use super::expectation::{Expectation, Kind, millis};
use super::input::{DeadPort, Now, Token};
use super::timers::Timer;
use crate::rules::container::Container;

/// A container that has run this long has worked. An experiment that fails usually does so sooner.
const SETTLED_MS: u64 = 10_000;
/// How long a port may lack a listener, as it does while an application starts.
const GRACE_MS: u64 = 30_000;
/// While a listener is missing, the pause between two checks doubles within these limits.
const RETRY_MS_MIN: u64 = 100;
const RETRY_MS_MAX: u64 = 5_000;
/// The pause while all ports have a listener. A check takes milliseconds, because the kernel walks its hash of all connections.
const INTERVAL_MS: u64 = 30_000;

/// The state of the checks of one run.
#[derive(Debug, Default)]
pub(super) struct Ports {
    started_nanos: Option<i64>,
    /// See [`Container::process`].
    process: Option<String>,
    /// The registered TCP ports, each with the routes that send requests to it.
    registered: Vec<(CheckedPort, Vec<Route>)>,
    /// Since when a listener is missing, in monotonic milliseconds, which may be negative.
    missing_since_ms: Option<i64>,
    in_flight: Option<Token>,
    /// The ports that have lacked a listener for too long.
    dead: Vec<DeadPort>,
}

impl Ports {
    fn missing_ms(&self, now: Now) -> u64 {
        let since_ms = self.missing_since_ms;
        since_ms.map_or(0, |since_ms| {
            now.mono_ms
                .cast_signed()
                .saturating_sub(since_ms)
                .max(0)
                .cast_unsigned()
        })
    }
}

impl Expectation {
    /// It has run for [`SETTLED_MS`]. A container that only exposes a port must also have listened, if that can be seen.
    pub(super) fn settle(&mut self) {
        if self.kind != Kind::Exposed
            || !self.evidence.was_checked()
            || !self.saved.ports.is_empty()
        {
            self.evidence.record(Fact::Worked);
        }
    }

    /// Many images expose ports that they use only in some set-ups.
    fn needs_listener(&self, number: u16) -> bool {
        let mut registered = self.ports.registered.iter();
        self.saved.ports.contains(&number)
            || (self.saved.is_site
                && registered.any(|(port, routes)| port.number == number && !routes.is_empty()))
    }

    /// The entry for the report if it runs, but does not listen on a port.
    pub(super) fn dead_port(&self) -> Option<Outage> {
        let first = self.ports.dead.first()?;
        let is_dead = |port: &CheckedPort| {
            self.ports
                .dead
                .iter()
                .any(|dead| dead.number == port.number)
        };
        let registered = self
            .ports
            .registered
            .iter()
            .filter(|(port, _)| is_dead(port));
        (self.down.is_none() && !self.saved.is_drained).then(|| Outage {
            reason: first.reason.clone(),
            fix: first.fix.clone(),
            ports: self.ports.dead.iter().map(|port| port.number).collect(),
            routes: registered.flat_map(|(_, routes)| routes).cloned().collect(),
            state: ContainerState::NotListening,
            ending: Ending::Failed,
            ..self.bare_outage()
        })
    }
}

impl Agent {
    /// Starts or ends the checks of a container that has got a new evaluation.
    pub(super) fn follow_ports(&mut self, now: Now, container: &Container) {
        let id = container.id.as_str();
        let Some((tracked, own)) = self
            .containers
            .get(id)
            .zip(self.expectations.by_id.get_mut(id))
        else {
            return;
        };
        let (settled, check) = (
            Timer::Settled(id.to_owned()),
            Timer::CheckPorts(id.to_owned()),
        );
        if !tracked.is_running() || own.kind == Kind::Unwatched {
            own.ports = Ports::default();
            self.timers.clear(&settled);
            self.timers.clear(&check);
            return;
        }
        let ran_ms = ran_ms(now, container.started_nanos);
        let records =
            tracked
                .evaluation
                .verdicts
                .iter()
                .filter_map(|verdict| match &verdict.outcome {
                    // Without the process, only a connection could tell, and only a site gets one.
                    CompactOutcome::Registered(registered)
                        if container.process.is_some()
                            || (own.saved.is_site && !registered.locks.is_empty()) =>
                    {
                        Record::from_json(&registered.record).ok()
                    }
                    _ => None,
                });
        let registered: Vec<_> = records
            .filter_map(|record| checked_port(container, &record))
            .collect();
        if registered != own.ports.registered || container.started_nanos != own.ports.started_nanos
        {
            // Without the process, a check is a connection, so the first one waits for the whole grace time.
            let missing_ms = if container.process.is_some() {
                ran_ms
            } else {
                0
            };
            own.ports = Ports {
                started_nanos: container.started_nanos,
                process: container.process.clone(),
                missing_since_ms: Some(now.mono_ms.cast_signed() - missing_ms.cast_signed()),
                registered,
                ..Ports::default()
            };
            let wait_ms = if container.process.is_some() {
                0
            } else {
                GRACE_MS
            };
            if own.ports.registered.is_empty() {
                self.timers.clear(&check);
            } else {
                self.timers.set(check, now.mono_ms + wait_ms);
            }
        }
        if container.process.is_some() && !own.ports.registered.is_empty() {
            own.evidence.record(Fact::PortsVisible);
        }
        match SETTLED_MS.checked_sub(ran_ms) {
            Some(left_ms) if !own.evidence.has_worked() => {
                self.timers.set(settled, now.mono_ms + left_ms);
            }
            _ => own.settle(),
        }
    }

    pub(super) fn check_ports(&mut self, now: Now, id: String, effects: &mut Vec<Effect>) {
        let token = self.token();
        let Some(own) = self.expectations.by_id.get_mut(id.as_str()) else {
            return;
        };
        own.ports.in_flight = Some(token);
        let is_overdue = own.ports.missing_ms(now) >= GRACE_MS;
        let ports = own.ports.registered.iter().map(|(port, _)| CheckedPort {
            may_connect: is_overdue && own.needs_listener(port.number),
            ..*port
        });
        let check = PortCheck {
            id,
            process: own.ports.process.clone(),
            ports: ports.collect(),
        };
        effects.push(Effect::CheckPorts {
            token,
            check: Box::new(check),
        });
    }

    pub(super) fn on_ports_checked(
        &mut self,
        now: Now,
        token: Token,
        check: PortCheck,
        mut dead: Vec<DeadPort>,
    ) {
        let own = self.expectations.by_id.get_mut(check.id.as_str());
        let Some(own) = own.filter(|own| own.ports.in_flight == Some(token)) else {
            return;
        };
        let numbers = check.ports.iter().map(|port| port.number);
        let open: Vec<u16> = numbers
            .filter(|number| dead.iter().all(|port| port.number != *number))
            .collect();
        let wait_ms = if dead.iter().any(|port| own.needs_listener(port.number)) {
            own.ports
                .missing_since_ms
                .get_or_insert(now.mono_ms.cast_signed());
            own.ports.missing_ms(now).clamp(RETRY_MS_MIN, RETRY_MS_MAX)
        } else {
            if own.saved.is_site {
                own.evidence.record(Fact::Worked);
            }
            own.ports.missing_since_ms = None;
            // An application that starts may still open the other ports.
            let ran_ms = ran_ms(now, own.ports.started_nanos);
            if dead.is_empty() {
                INTERVAL_MS
            } else {
                ran_ms.clamp(RETRY_MS_MAX, INTERVAL_MS)
            }
        };
        // An application that has accepted one connection gets no further ones.
        if own.ports.process.is_some() || own.ports.missing_since_ms.is_some() {
            self.timers
                .set(Timer::CheckPorts(check.id), now.mono_ms + wait_ms);
        }
        if open.iter().any(|number| !own.saved.ports.contains(number)) {
            own.update(|saved| saved.ports.extend(open));
        }
        if ran_ms(now, own.ports.started_nanos) >= SETTLED_MS {
            own.settle();
        }
        dead.retain(|DeadPort { number, .. }| {
            check
                .ports
                .iter()
                .any(|port| port.number == *number && port.may_connect)
        });
        own.ports.dead = dead;
    }
}

fn ran_ms(now: Now, started_nanos: Option<i64>) -> u64 {
    millis(now.wall_nanos.saturating_sub(started_nanos.unwrap_or(0))).unwrap_or(0)
}

/// `None` for UDP, and for a static service, which has no container to look at.
fn checked_port(container: &Container, record: &Record) -> Option<(CheckedPort, Vec<Route>)> {
    let forwarded = record
        .routes
        .iter()
        .filter(|route| route.options.redirect.is_none() && route.owned_by.is_none());
    let routes: Vec<Route> = forwarded.filter_map(Route::without_options).collect();
    let number = record.container.as_ref()?.port;
    let mut networks = container.networks.iter();
    let is_own_address = networks.any(|network| {
        [network.v4.map(IpAddr::V4), network.v6.map(IpAddr::V6)].contains(&Some(record.address))
    });
    let port = CheckedPort {
        number,
        may_connect: false,
        address: SocketAddr::new(record.address, record.port),
        is_published: !is_own_address
            && container.published.keys().any(|port| port.number == number),
    };
    (record.proto == Proto::Tcp && !container.image.is_empty()).then_some((port, routes))
}
