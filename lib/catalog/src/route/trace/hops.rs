//! The steps of a trace that concern the way between the hosts of a fleet.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use super::{Trace, Verdict};
use crate::agent::FrontEnd;
use crate::fleet::{Host, HostStatus, Role, TUNNEL_HINT, missing_tunnels};
use crate::reach::{Source, is_direct};
use crate::record::Record;
use crate::route::ServedRoute;

/// How many instances a note lists.
const PLACES_MAX: usize = 3;

/// For a response that fails after a hop did.
pub(super) const HINT_ABOVE: &str = "mend the failed hop above first";

/// The hosts of a fleet, and the leader's reports on them by name.
#[derive(Debug, Default)]
pub struct Fleet {
    pub hosts: Vec<Host>,
    pub statuses: BTreeMap<String, HostStatus>,
}

impl Fleet {
    /// The report on a host that answers the leader.
    fn status(&self, host: &Host) -> Option<&HostStatus> {
        let status = self.statuses.get(&host.name);
        status.filter(|status| status.silent_since.is_none())
    }

    /// The hosts with a proxy that may send requests to `host`.
    fn front_ends_of<'a>(&'a self, host: &'a Host) -> impl Iterator<Item = &'a Host> {
        let has_proxy = |one: &Host| {
            let mut parts = self.statuses.get(&one.name).into_iter();
            one.hop_port.is_some() || parts.any(|one| one.parts.iter().any(|part| part == "proxy"))
        };
        let others = self.hosts.iter().filter(|one| one.name != host.name);
        others.filter(move |one| one.role == Role::Member && has_proxy(one))
    }

    /// The ports at which the front ends contact `host` for a route.
    #[must_use]
    pub fn ports(&self, host: &Host, served: &ServedRoute<'_>) -> Vec<u16> {
        let has_hop = !host.relay || self.front_ends_of(host).any(|one| !one.relay);
        let hop = host.proxy_port(served.route.options.http2);
        let ports = [host.relay.then_some(host.port), hop.filter(|_| has_hop)];
        ports.into_iter().flatten().collect()
    }
}

impl Trace {
    pub(super) fn has_failed_hop(&self) -> bool {
        let mut steps = self.steps.iter();
        steps.any(|step| step.verdict == Verdict::Failed && step.name == "hop")
    }

    /// Whether other hosts' front ends reach the instances on a host of the fleet. `fault` is the one of its
    /// [`Fleet::ports`] that took no connection, with the reason.
    pub fn hop(
        &mut self,
        (fleet, host): (&Fleet, &Host),
        served: &ServedRoute<'_>,
        proxies: &[FrontEnd],
        fault: Option<(u16, String)>,
    ) -> Option<()> {
        let (own, other): (Vec<_>, Vec<_>) =
            fault.into_iter().partition(|(port, _)| *port == host.port);
        let reason = |faults: Vec<(u16, String)>| faults.into_iter().next().map(|(_, text)| text);
        if !host.relay {
            return self.earlier_hop(host, served, proxies, reason(own).or(reason(other)));
        }
        self.relay(fleet, host, reason(own))?;
        let earlier = Vec::from_iter(fleet.front_ends_of(host).filter(|one| !one.relay));
        if earlier.is_empty() {
            return Some(());
        }
        let names = Vec::from_iter(earlier.iter().map(|one| &*one.name)).join(", ");
        let text = format!("front ends of version 0.2 cannot use the relay: {names}");
        self.note("hop", text);
        self.earlier_hop(host, served, proxies, reason(other))
    }

    /// Follows the way from each front end's relay to that of `host`.
    fn relay(&mut self, fleet: &Fleet, host: &Host, fault: Option<String>) -> Option<()> {
        let (name, port, at) = (&host.name, host.port, host.socket());
        if let Some(fault) = fault {
            let hint = format!(
                "check that `muster up` runs there, and open TCP port {port} for the other hosts"
            );
            return self.fail("hop", format!("{name}: {fault}"), hint);
        }
        if fleet.statuses.contains_key(name) && fleet.status(host).is_none() {
            let text = format!("{name} does not answer the leader; see `muster hosts`");
            self.note("hop", text);
        }
        let mut faults = Vec::new();
        for end in fleet.front_ends_of(host).chain([host]) {
            let (from, Some(status)) = (&end.name, fleet.status(end)) else {
                continue;
            };
            if let Some(fault) = &status.relay_fault {
                let text = format!("the relay of {from} does not run: {fault}");
                faults.push((text, format!("`muster up` on {from} shows more")));
            } else if let Some(reason) = status.unreached.get(name) {
                let text = format!("the relay of {from} does not reach {name} at {at}: {reason}");
                faults.push((text, format!("open TCP port {port} from {from} to {name}")));
            }
        }
        // No front end reaches a relay that does not run, so that is the one cause.
        if fleet
            .status(host)
            .is_some_and(|one| one.relay_fault.is_some())
        {
            faults = Vec::from_iter(faults.pop());
        }
        if faults.is_empty() {
            self.pass("hop", format!("the relay of {name} takes requests at {at}"));
            return Some(());
        }
        for (text, hint) in faults {
            self.fail::<()>("hop", text, hint);
        }
        None
    }

    /// The same as [`Self::hop`] for the way of version 0.2; see [`crate::fleet::hop`].
    fn earlier_hop(
        &mut self,
        host: &Host,
        served: &ServedRoute<'_>,
        proxies: &[FrontEnd],
        fault: Option<String>,
    ) -> Option<()> {
        let name = &host.name;
        if host.hop_port.is_none() {
            let is_closed = |one: &&&Record| {
                let is_containers = Source::of(one).is_containers();
                let mut addresses = one.addresses.iter();
                one.node == *name
                    && !addresses.any(|one| is_direct(host, one.address, is_containers, || &[]))
            };
            let Some(closed) = served.instances.iter().find(is_closed) else {
                self.pass("hop", format!("{name} is reached without a proxy"));
                return Some(());
            };
            let text = format!(
                "{name} runs no proxy, and other hosts cannot use the address {}",
                closed.address
            );
            let hint = format!(
                "start it with --proxy, or publish the port and start it with --ip {}",
                host.address
            );
            return self.fail("hop", text, hint);
        }
        // `tunnels` reports a missing port.
        let port = host.proxy_port(served.route.options.http2)?;
        if let Some(fault) = fault {
            let hint = format!(
                "check that `muster up --proxy` runs there, and open TCP port {port} for the other hosts"
            );
            return self.fail("hop", format!("{name}: {fault}"), hint);
        }
        let own = format!("{name}/proxy");
        let proxy = proxies.iter().find(|one| one.name == own);
        if let Some(failure) = proxy.and_then(|one| one.failure.as_ref()) {
            let hint =
                "its proxy runs on its last good file; the log of that host has the whole message";
            return self.fail("hop", format!("{name}: {}", failure.message), hint);
        }
        let at = SocketAddr::new(host.address, port);
        self.pass("hop", format!("{name} takes requests at {at}"));
        Some(())
    }

    /// Names the hosts whose proxy would have to take or open a tunnel for the route, and cannot.
    pub fn tunnels(&mut self, hosts: &[Host], served: &ServedRoute<'_>) {
        if served.route.options.http2 {
            for text in missing_tunnels(hosts, &served.instances) {
                let _: Option<()> = self.fail("hop", text, TUNNEL_HINT);
            }
        }
    }

    /// Names the part of the way that fails, if front ends of a fleet answered with a gateway error.
    pub fn failing_hop(
        &mut self,
        fleet: &Fleet,
        served: &ServedRoute<'_>,
        statuses: &[(&FrontEnd, u16)],
    ) {
        let has_instance = |host: &&Host| served.instances.iter().any(|one| one.node == host.name);
        let hosts = Vec::from_iter(fleet.hosts.iter().filter(has_instance));
        let ports = hosts.iter().filter_map(|host| {
            let at = SocketAddr::new(host.address, *fleet.ports(host, served).first()?);
            Some(format!("{} at {at}", host.name))
        });
        let ports = Vec::from_iter(ports).join(", ");
        let (failed, answered): (Vec<_>, Vec<_>) = statuses
            .iter()
            .copied()
            .partition(|(_, status)| matches!(status, 502..=504));
        if ports.is_empty() || failed.is_empty() || self.has_failed_hop() {
            return;
        }
        let text = match answered.first() {
            Some(&(other, _)) => {
                let names = Vec::from_iter(failed.iter().map(|&(one, _)| &*one.name));
                let others = match served.instances.len() {
                    1 => "",
                    _ => "the other instances, and ",
                };
                format!(
                    "{} reaches an instance, so check {others}the way from {} to {ports}",
                    other.name,
                    names.join(", ")
                )
            }
            None if hosts.iter().all(|host| host.relay) => {
                let place = |one: &&Record| {
                    format!("{} on {}", SocketAddr::new(one.address, one.port), one.node)
                };
                let places = Vec::from_iter(served.instances.iter().take(PLACES_MAX).map(place));
                format!(
                    "the way between the hosts is open, so the instance refuses or fails: {}; `muster explain` on \
                     its host checks its port",
                    places.join(", ")
                )
            }
            None => {
                format!("no front end is answered: if the hop to {ports} is ok, the instances fail")
            }
        };
        self.note("hop", text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fleet::hop::tests::host;
    use crate::route::{Claim, Route, Table};

    /// The steps for an instance on `h2`, in a fleet of three front ends.
    fn steps(fault: Option<u16>, change: impl FnOnce(&mut Fleet)) -> String {
        let mut record = crate::record::tests::example();
        (record.node, record.routes) = ("h2".into(), vec![Route::parse("a.test").unwrap()]);
        let record = &record;
        let table = Table::new([Claim { since: 1, record }]);
        let hosts = Vec::from([1, 2, 3].map(|number| host(number, true)));
        let statuses = hosts
            .iter()
            .map(|one| (one.name.clone(), HostStatus::default()));
        let statuses = statuses.collect();
        let mut fleet = Fleet { hosts, statuses };
        change(&mut fleet);
        let (mut trace, fault) = (Trace::default(), fault.map(|port| (port, "refused".into())));
        trace.hop((&fleet, &fleet.hosts[1]), &table.routes[0], &[], fault);
        Vec::from_iter(trace.text.split_whitespace()).join(" ")
    }

    fn status<'a>(fleet: &'a mut Fleet, name: &str) -> &'a mut HostStatus {
        fleet.statuses.get_mut(name).unwrap()
    }

    fn block(fleet: &mut Fleet) {
        status(fleet, "h3").unreached = [("h2".into(), "timed out".into())].into();
    }

    #[test]
    fn the_failing_step_between_relays_is_named() {
        let open = "ok hop the relay of h2 takes requests at 10.0.0.2:4380";
        assert_eq!(steps(None, |_| {}), open);
        assert_eq!(
            steps(Some(4380), |_| {}),
            "FAILED hop h2: refused hint check that `muster up` runs there, and open TCP port 4380 for the other hosts"
        );
        assert_eq!(
            steps(None, block),
            "FAILED hop the relay of h3 does not reach h2 at 10.0.0.2:4380: timed out hint open TCP port 4380 from h3 to h2"
        );
        let ended = steps(None, |fleet| {
            block(fleet);
            status(fleet, "h2").relay_fault = Some("it ended".into());
        });
        assert_eq!(
            ended,
            "FAILED hop the relay of h2 does not run: it ended hint `muster up` on h2 shows more"
        );
        let outdated = steps(None, |fleet| {
            block(fleet);
            status(fleet, "h3").silent_since = Some(String::new());
        });
        assert_eq!(outdated, open);
    }

    #[test]
    fn a_front_end_of_version_0_2_needs_the_hop_port_too() {
        let found = steps(Some(4381), |fleet| fleet.hosts[0].relay = false);
        assert!(
            found.contains("cannot use the relay: h1 FAILED hop h2: refused"),
            "{found}"
        );
        assert!(found.ends_with("port 4381 for the other hosts"), "{found}");
    }
}
