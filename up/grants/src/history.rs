//! Pure: The connections of this host's sockets for services over the last minutes, from the relay's running totals.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use catalog::relay::Target;
use catalog::relay::services::{Counts, ServiceSocket, Services};
use catalog::traffic::{Connections, HISTORY_SECONDS, STEP_SECONDS};
use catalog::usage::Calls;

/// See [`Calls::refusing`].
const REFUSING_TIME: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(crate) struct History {
    /// By the text form of the socket.
    sockets: BTreeMap<String, Series>,
    /// The relay's last counts. It may have run before this process, so its first ones are only a start.
    last: Option<Counts>,
}

#[derive(Debug, Default)]
struct Series {
    /// Since this process started.
    total: Connections,
    /// The opened and the refused connections of each step that had any, oldest first.
    steps: VecDeque<(u64, usize, usize)>,
    targets: Vec<Target>,
    last_host: Option<String>,
    refused_at: Option<Duration>,
    /// The instances have changed since the last refusal, so its reason no longer applies.
    is_failure_stale: bool,
}

fn step_of(now: Duration) -> u64 {
    now.as_secs() / u64::from(STEP_SECONDS)
}

impl History {
    pub(crate) fn update(&mut self, now: Duration, table: &Services, counts: &Counts) {
        let mut before = std::mem::take(&mut self.sockets);
        let last = self.last.as_ref().unwrap_or(counts);
        for socket in table.sockets.values() {
            let name = socket.to_string();
            let count = |all: &BTreeMap<String, usize>| all.get(&name).copied().unwrap_or(0);
            // The sums fall when a relay's process ends.
            let opened = count(&counts.opened).saturating_sub(count(&last.opened));
            let refused = count(&counts.refused).saturating_sub(count(&last.refused));
            let mut series = before.remove(&name).unwrap_or_else(|| Series::new(socket));
            let choices = table.choices.get(&socket.service).into_iter().flatten();
            series.follow(choices.map(|one| one.target.clone()).collect());
            series.add(now, opened, refused);
            series.total.open = count(&counts.by_socket);
            self.sockets.insert(name, series);
        }
        self.last = Some(counts.clone());
    }

    /// Adds what only the past shows to the state of a socket.
    pub(crate) fn complete(&self, now: Duration, socket: &ServiceSocket, calls: &mut Calls) {
        if let Some(series) = self.sockets.get(&socket.to_string()) {
            calls.refusing = series
                .refused_at
                .is_some_and(|at| now.saturating_sub(at) < REFUSING_TIME);
            calls.last_host = series
                .last_host
                .clone()
                .filter(|_| series.targets.is_empty());
            calls.failure.take_if(|_| series.is_failure_stale);
        }
    }

    /// Each socket's connections within the last `seconds`, or else since the start.
    pub(crate) fn connections(&self, now: Duration, seconds: Option<u32>) -> Vec<Connections> {
        let of = |series: &Series| {
            let mut sum = series.total.clone();
            if let Some(seconds) = seconds {
                let first = step_of(now.saturating_sub(Duration::from_secs(seconds.into())));
                let recent = series.steps.iter().filter(|step| step.0 >= first);
                (sum.opened, sum.refused) =
                    recent.fold((0, 0), |sums, step| (sums.0 + step.1, sums.1 + step.2));
            }
            sum
        };
        self.sockets.values().map(of).collect()
    }
}

impl Series {
    fn new(socket: &ServiceSocket) -> Self {
        let total = Connections {
            service: socket.service.to_string(),
            grant: socket.grant.clone(),
            ..Connections::default()
        };
        Self {
            total,
            ..Self::default()
        }
    }

    fn follow(&mut self, targets: Vec<Target>) {
        if targets != self.targets {
            // The first instances that this process sees are no change.
            self.is_failure_stale = self.last_host.is_some();
            self.refused_at = None;
            self.last_host = targets
                .last()
                .or(self.targets.last())
                .map(|one| one.host.clone());
            self.targets = targets;
        }
    }

    fn add(&mut self, now: Duration, opened: usize, refused: usize) {
        if opened + refused == 0 {
            return;
        }
        self.total.opened += opened;
        self.total.refused += refused;
        self.refused_at = (refused > 0).then_some(now);
        self.is_failure_stale &= refused == 0;
        match self.steps.back_mut().filter(|last| last.0 == step_of(now)) {
            Some(last) => (last.1, last.2) = (last.1 + opened, last.2 + refused),
            None => self.steps.push_back((step_of(now), opened, refused)),
        }
        let first = step_of(now.saturating_sub(Duration::from_secs(HISTORY_SECONDS.into())));
        self.steps.retain(|step| step.0 >= first);
    }
}

#[cfg(test)]
mod tests {
    use catalog::relay::services::Choice;

    use super::*;

    #[test]
    fn counts_outlast_a_relay_and_a_refusal_ends_with_its_instance() {
        let socket = ServiceSocket {
            grant: "shop".to_owned(),
            service: "db".parse().unwrap(),
        };
        let mut history = History::default();
        // The second, the instance's host and the relay's totals; then the last minute, and what the host reports.
        for (second, host, totals, expected) in [
            (0, "h3", (50, 5), (0, 0, false, true, None)),
            (10, "h3", (53, 5), (3, 0, false, true, None)),
            (20, "h3", (53, 6), (3, 1, true, true, None)),
            (30, "", (0, 0), (3, 1, false, false, Some("h3"))),
            (40, "", (0, 2), (3, 3, true, true, Some("h3"))),
            (90, "h1", (1, 2), (1, 2, false, false, None)),
        ] {
            let target = Target {
                host: host.to_owned(),
                instance: String::new(),
            };
            let choice = (!host.is_empty()).then_some(Choice {
                target,
                priority: 1,
                weight: 1,
            });
            let table = Services {
                sockets: [("path".into(), socket.clone())].into(),
                choices: [(socket.service.clone(), Vec::from_iter(choice))].into(),
                ..Services::default()
            };
            let [opened, refused] =
                [totals.0, totals.1].map(|count| [(socket.to_string(), count)].into());
            let now = Duration::from_secs(second);
            history.update(
                now,
                &table,
                &Counts {
                    opened,
                    refused,
                    ..Counts::default()
                },
            );
            let mut calls = Calls {
                failure: Some(String::new()),
                ..Calls::default()
            };
            history.complete(now, &socket, &mut calls);
            let minute = history.connections(now, Some(60)).remove(0);
            let found = (
                minute.opened,
                minute.refused,
                calls.refusing,
                calls.failure.is_some(),
                calls.last_host.as_deref(),
            );
            assert_eq!(found, expected, "at {second} s");
        }
    }
}
