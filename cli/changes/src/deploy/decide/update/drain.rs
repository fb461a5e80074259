//! [pure] How long the command waits for each unfinished part of a drain that `catalog::drain` reports.

use std::time::Duration;

use catalog::agent::Protocol;
use catalog::drain::Wait;
use catalog::record::State;

use super::observation::{ContainerState, Observation};

/// 90 s, as for `muster drain`. The status of a dead proxy expires within that time.
pub(crate) const DRAIN_DEFAULT: Duration = Duration::from_secs(90);

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Limits {
    /// How long the proxies and the links may take to confirm the drain.
    pub(crate) confirmation: Duration,
    /// How long requests in flight may take to finish.
    pub(crate) requests: Duration,
    /// How long to wait for connections through links that carry a call.
    pub(crate) calls: Duration,
    /// How long to wait for connections through links that carry no call.
    pub(crate) idle: Duration,
}

#[derive(Default)]
pub(crate) struct Drain {
    limits: Limits,
    /// When the drain was confirmed. No proxy has sent a new request since then.
    confirmed_at: Option<Duration>,
}

/// The state of a drain. Each text says what is unfinished.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    Ended,
    Waiting(String),
    /// Requests have outlasted their limit, or only idle streams are left.
    Overdue(String),
    /// The drain was not confirmed in time, so a proxy may still know only the drained containers.
    Unconfirmed(String),
}

impl Limits {
    /// `requests` is the value of `--drain-timeout`, and `link_wait` is the value of `--link-wait`.
    pub(crate) fn new(requests: Duration, link_wait: Option<Duration>) -> Self {
        Self {
            confirmation: DRAIN_DEFAULT,
            requests,
            calls: link_wait.unwrap_or(requests),
            idle: link_wait.unwrap_or_default(),
        }
    }
}

impl Drain {
    pub(crate) const fn new(limits: Limits) -> Self {
        Self {
            limits,
            confirmed_at: None,
        }
    }

    /// Evaluates the drain of the old containers, which began `elapsed` ago.
    pub(crate) fn evaluate(&mut self, observation: &Observation, elapsed: Duration) -> Progress {
        let limits = self.limits;
        if let Some(reason) = unconfirmed(observation) {
            self.confirmed_at = None;
            return if elapsed < limits.confirmation {
                Progress::Waiting(reason)
            } else {
                Progress::Unconfirmed(reason)
            };
        }
        let drained_for = elapsed - *self.confirmed_at.get_or_insert(elapsed);
        let mut progress = Progress::Ended;
        for wait in &observation.waits {
            let (mut left, limit, flag) = match wait {
                Wait::Requests { .. } => (wait.to_string(), limits.requests, "--drain-timeout"),
                Wait::Connections { open, idle, .. } if open > idle => {
                    (wait.to_string(), limits.calls, "--link-wait")
                }
                Wait::Connections { .. } if elapsed < limits.idle => {
                    (wait.to_string(), limits.idle, "--link-wait")
                }
                _ => continue,
            };
            if matches!(wait, Wait::Requests { .. })
                && has_only_idle_streams(observation, drained_for)
            {
                left =
                    "idle WebSockets or event streams are open, which end when the container stops"
                        .to_owned();
            } else if elapsed < limit {
                progress = Progress::Waiting(format!("{left}; {flag} limits this wait"));
            }
            if progress == Progress::Ended {
                progress = Progress::Overdue(left);
            }
        }
        progress
    }
}

/// Says why the old containers may still get new requests.
fn unconfirmed(observation: &Observation) -> Option<String> {
    let mut old = observation.old.iter();
    if let Some(state) = old.find(|state| state.records.contains(&Some(State::Up))) {
        return Some(format!("the registrator has not drained {}", state.name));
    }
    let is_unconfirmed = |wait: &&Wait| {
        matches!(
            wait,
            Wait::FrontEnd(_) | Wait::Links(_) | Wait::StrandedProxy(_)
        )
    };
    observation
        .waits
        .iter()
        .find(is_unconfirmed)
        .map(ToString::to_string)
}

fn has_only_idle_streams(observation: &Observation, drained_for: Duration) -> bool {
    // With TLS or HTTP/2, a container also sends protocol data while a request waits, so a slow request would look like a stream.
    let mut routes = observation.old.iter().flat_map(ContainerState::routes);
    let connections = &observation.connections;
    let mut protocols = observation
        .old
        .iter()
        .flat_map(|state| state.proxied.values());
    routes.all(|route| !route.options.https && !route.options.http2)
        && protocols.all(|protocol| matches!(protocol, Protocol::Http | Protocol::Tcp))
        && !connections.is_empty()
        && connections
            .iter()
            .all(|connection| connection.is_idle_stream(drained_for))
}
