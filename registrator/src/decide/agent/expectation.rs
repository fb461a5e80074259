//! What the agent expects of a single container. The rule is in [`Expectation::ending`]: a container that has worked is expected
//! to keep working, until an operator stops, drains or removes the container. The exit status of a service only explains the
//! warning, but a job that exits with 0 has finished.

use std::sync::Arc;

use catalog::agent::{Withheld, line};
use catalog::expected::Expected;
use catalog::overrides::{Override, Target};
use catalog::record::State;
use catalog::report::{ContainerState, Ending, Outage};
use catalog::timestamp::format_millis;

use super::evidence::{Evidence, Fact};
use super::input::{Action, Event, Now};
use super::ports::Ports;
use super::profile::Profile;
use crate::rules::container::Container;
use crate::rules::desired::Rules;
use crate::rules::routes::Claims;
use crate::rules::setup::{Exit, Restart};
use crate::rules::signal;

/// The number of digits of a container's id that the engine shows.
pub(super) const ID_CHARS: usize = 12;

/// Podman sends no event for `podman stop`, so these exit statuses count as a stop. They are the usual results of that command:
/// success, the status of a Go program after SIGTERM, and death by SIGINT, SIGKILL or SIGTERM.
const PODMAN_STOP_STATUSES: [i64; 5] = [0, 2, 130, 137, 143];
/// The exit statuses of a shell that its user has left, and of a program after Ctrl-C.
const TERMINAL_STOP_STATUSES: [i64; 2] = [0, 130];

#[derive(Debug, Default)]
pub(super) struct Expectation {
    /// The part of the expectation that is saved for the agent's next start. The agent's status reports share this value.
    pub(super) saved: Arc<Expected>,
    pub(super) kind: Kind,
    pub(super) evidence: Evidence,
    /// Present for a site that was created for a terminal. It is watched only while it runs without one.
    pub(super) terminal: Option<Terminal>,
    /// Why the container does not work. `None` while the container runs, unless it is stopping or in a crash loop.
    pub(super) down: Option<Down>,
    pub(super) ports: Ports,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Kind {
    /// The agent expects nothing of the container. Examples are a build step, a shell and `docker compose run`.
    Unwatched,
    /// Like `ServiceOrJob`, but only an exposed port suggests a service. A job or a shell from a service's image has such a port too.
    Exposed,
    /// The container may be a job, which has finished when it exits with status 0. Jobs publish ports too, as certbot does.
    ServiceOrJob,
    /// The container has a route, or the policy to always restart.
    #[default]
    Service,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Terminal {
    /// The start event of the last run for which the agent has decided whether a terminal is attached.
    decided_nanos: i64,
}

#[derive(Debug, Default)]
pub(super) struct Down {
    pub(super) state: ContainerState,
    pub(super) reason: String,
    /// When the container went down, in milliseconds of wall time. `None` in a crash loop.
    pub(super) since_ms: Option<u64>,
    /// Whether the container is a job that has finished successfully.
    pub(super) is_finished: bool,
    /// Whether the container has exited with another status than 0.
    has_error: bool,
    /// The engine's time at which it removed a container that had failed some time before.
    pub(super) dismissed_nanos: Option<i64>,
    /// `None` if the container was already removed when the agent started.
    pub(super) profile: Option<Box<Profile>>,
}

impl Expectation {
    pub(super) fn new(container: &Container, rules: &Rules) -> Self {
        let label = |name: &str| container.labels.get(&format!("com.docker.compose.{name}"));
        // An image that Compose has built has the labels for project and service too. Only a container of Compose has `oneoff`.
        let is_of_compose = label("oneoff").is_some();
        let compose = label("project").zip(label("service"));
        let is_site = Claims::from_container(container, &rules.context).wants_route;
        let setup = &container.setup;
        let has_label = container
            .labels
            .keys()
            .any(|name| name.starts_with("muster."));
        let is_left_out = container.is_one_off() || !rules.admission.admits(container, &rules.node);
        let kind = if is_left_out || setup.is_interactive {
            Kind::Unwatched
        } else if is_site || setup.restart == Restart::Always {
            Kind::Service
        } else if is_of_compose
            || setup.restart != Restart::Never
            || has_label
            || !container.published.is_empty()
        {
            Kind::ServiceOrJob
        } else if !container.exposed.is_empty() && !setup.is_auto_removed {
            Kind::Exposed
        } else {
            Kind::Unwatched
        };
        Self {
            saved: Arc::new(Expected {
                id: container.id.clone(),
                name: container.name.clone(),
                compose: compose
                    .filter(|_| is_of_compose && !container.is_one_off())
                    .map(|(project, service)| format!("{project}/{service}")),
                is_site,
                is_on_podman: container.is_on_podman(),
                is_auto_removed: setup.is_auto_removed,
                ..Expected::default()
            }),
            kind,
            terminal: (setup.is_interactive && is_site && !is_left_out).then(Terminal::default),
            ..Self::default()
        }
    }

    /// Decides once for each run whether a terminal is attached. `started_nanos` is 0 if the agent has not seen the start.
    pub(super) fn follow_terminal(
        &mut self,
        started_nanos: i64,
        is_attached: impl FnOnce() -> bool,
    ) {
        if let Some(terminal) = &mut self.terminal
            && terminal.decided_nanos < started_nanos
        {
            terminal.decided_nanos = started_nanos;
            self.set_attached(is_attached());
        }
    }

    /// Does nothing for a container that was not created for a terminal.
    pub(super) fn set_attached(&mut self, is_attached: bool) {
        if self.terminal.is_some() {
            self.kind = if is_attached {
                Kind::Unwatched
            } else {
                Kind::Service
            };
        }
    }

    /// Classifies why the container is down. Returns `None` if the container is not down.
    pub(super) fn ending(&self) -> Option<Ending> {
        let down = self.down.as_ref()?;
        let is_on_purpose = self.evidence.is_stopped() || self.saved.is_drained;
        let has_failed = self.is_expected() && !is_on_purpose;
        Some(if has_failed {
            Ending::Failed
        } else if down.state == ContainerState::Gone {
            Ending::Removed
        } else if is_on_purpose || self.saved.is_site || down.state == ContainerState::Paused {
            Ending::Stopped
        } else if down.is_finished {
            Ending::Finished
        } else {
            Ending::Unknown
        })
    }

    /// Whether the container is still expected to work. A drain only suspends the expectation, and an unconfirmed stop may turn
    /// out to be the engine's shutdown, so neither makes this false.
    pub(super) fn is_expected(&self) -> bool {
        let has_ended = self.down.as_ref().is_some_and(|down| match down.state {
            ContainerState::Gone if !self.saved.is_auto_removed => true,
            ContainerState::Paused => true,
            _ => down.is_finished,
        });
        self.kind != Kind::Unwatched
            && self.evidence.has_worked()
            && !self.evidence.is_stopped_by_operator()
            && !has_ended
    }

    pub(super) fn is_gone(&self) -> bool {
        let down = self.down.as_ref();
        down.is_some_and(|down| down.state == ContainerState::Gone)
    }

    pub(super) fn profile(&self) -> Option<&Profile> {
        self.down.as_ref()?.profile.as_deref()
    }

    pub(super) fn is_link(&self) -> bool {
        self.profile().and_then(Profile::link).is_some()
    }

    /// Whether the container was removed, or is a job that has finished. A link never counts as a finished job.
    pub(super) fn is_over(&self) -> bool {
        match self.ending() {
            Some(Ending::Removed) => true,
            Some(Ending::Finished) => !self.is_link(),
            _ => false,
        }
    }

    /// Changes the saved part of the expectation. A shared value is replaced only if the change makes a difference.
    pub(super) fn update(&mut self, change: impl FnOnce(&mut Expected)) {
        if let Some(unshared) = Arc::get_mut(&mut self.saved) {
            return change(unshared);
        }
        let mut next = Expected::clone(&self.saved);
        change(&mut next);
        if next != *self.saved {
            self.saved = Arc::new(next);
        }
    }

    /// Updates the container's name, services and routes. Keeps the earlier services and routes if `instances` is empty, as for a
    /// container that does not run.
    pub(super) fn set_instances(&mut self, name: &str, instances: Vec<Withheld>) {
        let is_watched = self.kind != Kind::Unwatched;
        self.update(|saved| {
            name.clone_into(&mut saved.name);
            if !instances.is_empty() {
                saved.services = instances
                    .iter()
                    .map(|instance| instance.service.clone())
                    .collect();
                let routes = instances.into_iter().flat_map(|instance| instance.routes);
                saved.routes = routes.filter(|_| is_watched).collect();
            }
        });
    }

    /// Applies an event of this container. A replayed event does no harm, because the replay also repeats all later events.
    pub(super) fn notice(&mut self, now: Now, event: &Event) {
        match event.action {
            Action::Start => {
                self.evidence.record(Fact::Started);
                self.update(|saved| saved.end = None);
            }
            Action::Stop => self.request_stop(now),
            // `docker kill` counts as a crash. The exception is a container that the engine removes on exit, because
            // `docker kill` then has the same events as `docker rm --force`.
            Action::Kill {
                signal: signal::KILL,
            } if !self.saved.is_auto_removed => {}
            Action::Kill { signal } if signal::is_terminating(signal) => self.request_stop(now),
            Action::Die | Action::Fail => self.notice_exit(event.exit_status),
            _ => {}
        }
    }

    pub(super) fn notice_exit(&mut self, status: Option<i64>) {
        self.evidence.record(Fact::Exited);
        if let Some(status) = status {
            self.guess_stop(status);
            let is_finished = self.is_job_done(status);
            let down = self.down.get_or_insert_default();
            (down.reason, down.is_finished) = (stopped_with(status), is_finished);
            down.has_error = status != 0;
        }
    }

    pub(super) fn request_stop(&mut self, now: Now) {
        let at_nanos = now.wall_nanos;
        self.evidence.record(Fact::StopRequested { at_nanos });
    }

    /// Recognises a stop that has no event by its exit status.
    fn guess_stop(&mut self, status: i64) {
        let is_by_terminal = self.terminal.is_some()
            && !self.evidence.is_stopped()
            && TERMINAL_STOP_STATUSES.contains(&status);
        if is_by_terminal || (self.saved.is_on_podman && PODMAN_STOP_STATUSES.contains(&status)) {
            self.evidence.record(Fact::StoppedByOperator);
        }
    }

    fn is_job_done(&self, status: i64) -> bool {
        self.kind != Kind::Service
            && status == 0
            && self.evidence.was_seen_exiting()
            && !self.evidence.is_stopped()
    }

    pub(super) fn set_down(&mut self, now: Now, state: ContainerState, reason: &str) -> &mut Down {
        let down = self.down.get_or_insert_default();
        (down.state, down.reason, down.is_finished) = (state, line(reason), false);
        down.since_ms = down.since_ms.or(millis(now.wall_nanos));
        down
    }

    /// Records that the container has exited and will not be restarted. `exit` is `None` if the container has never started.
    pub(super) fn exited(&mut self, now: Now, exit: Option<&Exit>) {
        let is_witnessed = self.evidence.was_seen_exiting() && self.saved.end.is_none();
        if let Some(exit) = exit.filter(|_| is_witnessed) {
            self.guess_stop(exit.status);
        }
        let reason = match exit {
            None => "was created, but has not started".to_owned(),
            Some(Exit {
                fault: Some(fault), ..
            }) => {
                self.evidence.record(Fact::StopRefuted);
                format!("has stopped: {fault}")
            }
            Some(_) if self.evidence.is_stopped() => "has stopped".to_owned(),
            Some(exit) => stopped_with(exit.status),
        };
        let is_finished = exit.is_some_and(|exit| self.is_job_done(exit.status));
        let reason = self
            .saved
            .end
            .clone()
            .filter(|_| !self.evidence.is_stopped())
            .unwrap_or(reason);
        let down = self.set_down(now, ContainerState::Exited, &reason);
        down.is_finished = is_finished;
        down.has_error = exit.is_some_and(|exit| exit.status != 0);
    }

    pub(super) fn removed(&mut self, now: Now) {
        let down = self.down.get_or_insert_default();
        down.state = ContainerState::Gone;
        down.since_ms = down.since_ms.or(millis(now.wall_nanos));
        if down.reason.is_empty() {
            "has stopped".clone_into(&mut down.reason);
        }
    }

    /// Records a cause of the container's end that a later inspection could not reveal.
    pub(super) fn set_end(&mut self, reason: &str) {
        self.update(|saved| saved.end = Some(reason.to_owned()));
        if let Some(down) = &mut self.down {
            reason.clone_into(&mut down.reason);
        }
    }

    /// Applies the operator's drains. The drain of a removed container ends the expectation for good, because no `undrain` can
    /// bring that container back.
    pub(super) fn follow_drains(&mut self, rules: &Rules) {
        let saved = &self.saved;
        let is_own_drain = |(target, value): (&Target, &Override)| {
            matches!(target, Target::Container { node, name } if *node == rules.node && *name == saved.name)
                && value.state.is_some()
                && value
                    .container
                    .as_ref()
                    .is_none_or(|id| saved.id.starts_with(id))
        };
        if self.is_gone() && rules.overrides.iter().any(is_own_drain) {
            self.evidence.record(Fact::StoppedByOperator);
        }
        let is_drained = |service: &str| {
            let overrides = &rules.overrides;
            let (value, _) = overrides.for_instance(&rules.node, (&saved.name, &saved.id), service);
            matches!(value.state, Some(State::Draining | State::Maintenance))
        };
        let is_drained = is_drained("")
            || (!saved.services.is_empty() && saved.services.iter().all(|name| is_drained(name)));
        if is_drained != saved.is_drained {
            self.update(|saved| saved.is_drained = is_drained);
        }
    }

    /// Gives up what `successor` has taken over from this container: some routes, or the whole expectation. Returns whether the
    /// successor has taken over anything.
    pub(super) fn yield_to(&mut self, successor: &Expected) -> bool {
        let is_same = self.saved.is_same_service(successor);
        let is_taken = |route: &_| (is_same || successor.is_site) && successor.has_route(route);
        let has_yielded = is_same || (self.saved.is_site && self.saved.routes.iter().any(is_taken));
        if has_yielded {
            self.update(|saved| saved.routes.retain(|route| !is_taken(route)));
            if is_same || self.saved.routes.is_empty() {
                self.evidence.record(Fact::Replaced);
                self.update(|saved| saved.services.clear());
            }
        }
        has_yielded
    }

    /// The container's entry for the agent's report, with `users` left empty. Returns `None` if the container is not down.
    pub(super) fn outage(&self) -> Option<Outage> {
        let (down, ending) = self.down.as_ref().zip(self.ending())?;
        let has_routes = !matches!(ending, Ending::Finished | Ending::Unknown);
        let is_by_itself = down.state == ContainerState::Exited
            && !self.evidence.is_stopped()
            && !self.saved.is_drained;
        let is_suspect = match ending {
            Ending::Stopped => down.has_error && self.kind == Kind::Service,
            Ending::Finished => self.kind == Kind::ServiceOrJob && !self.saved.ports.is_empty(),
            _ => false,
        };
        Some(Outage {
            is_suspect: is_by_itself && is_suspect,
            reason: match (down.state, ending) {
                (ContainerState::Gone, Ending::Failed) => {
                    format!("{}, and was removed", down.reason)
                }
                (ContainerState::Gone, _) => "was removed".to_owned(),
                _ => down.reason.clone(),
            },
            routes: if has_routes {
                self.saved.routes.clone()
            } else {
                Vec::new()
            },
            since: down.since_ms.map(format_millis),
            state: down.state,
            ending,
            ..self.bare_outage()
        })
    }

    pub(super) fn bare_outage(&self) -> Outage {
        Outage {
            container: self.saved.name.clone(),
            id: self.saved.id.chars().take(ID_CHARS).collect(),
            services: self.saved.services.clone(),
            ..Outage::default()
        }
    }
}

pub(super) fn stopped_with(status: i64) -> String {
    format!("has stopped with status {status}")
}

pub(super) fn millis(nanos: i64) -> Option<u64> {
    u64::try_from(nanos / 1_000_000).ok()
}
