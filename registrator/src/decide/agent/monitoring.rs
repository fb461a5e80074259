//! Schedules the agent's health checks and applies their results. Each instance has at most one probe in flight, and
//! the store is written only when the state changes, or the error of an instance that is not up.
//!
//! Until a new container first passes, *early probes* run between the regular ones. Only a pass counts for those, so a
//! check is reported as failing no sooner than its interval and `fall` say.

use std::collections::BTreeMap;

use catalog::record::{Record, State};
use catalog::timestamp;

use super::Agent;
use super::effect::{Effect, Level};
use super::input::{Now, Token};
use super::notes::note;
use super::timers::Timer;
use crate::rules::check::{Check, CheckResult, CheckResults, Streak, is_key_of};

/// 500 ms: a container is registered within a second of being ready, and a refused connection costs microseconds.
const EARLY_INTERVAL_MS: u64 = 500;
/// 60 s after its start, a container is more likely broken than slow, and gets only the regular probes.
const EARLY_PERIOD_MS: u64 = 60_000;

/// An active health check.
#[derive(Clone, Debug)]
pub(super) struct Monitor {
    check: Check,
    streak: Streak,
    since: String,
    reason: String,
    /// The probe in flight.
    in_flight: Option<Token>,
    /// Whether a probe has completed since the store was first read.
    has_result: bool,
    /// When the next regular probe is due.
    regular_at_ms: u64,
    /// When the early probes end; 0 after a pass.
    early_until_ms: u64,
    /// Whether the last probe that started is an early one.
    is_early: bool,
}

impl Monitor {
    fn next_probe_ms(&self, now: Now) -> u64 {
        let early_ms = now.mono_ms.saturating_add(EARLY_INTERVAL_MS);
        if early_ms <= self.early_until_ms && self.streak.state() != State::Up {
            early_ms.min(self.regular_at_ms)
        } else {
            self.regular_at_ms
        }
    }
}

/// The time since the container's start. A static service has run forever.
fn ran_ms(check: &Check, now: Now) -> u64 {
    let started_nanos = check.started_nanos.unwrap_or(i64::MIN);
    u64::try_from(now.wall_nanos.saturating_sub(started_nanos) / 1_000_000).unwrap_or(0)
}

fn early_until_ms(check: &Check, now: Now) -> u64 {
    if check.spec.probe.is_command() {
        return 0;
    }
    let left_ms = EARLY_PERIOD_MS.saturating_sub(ran_ms(check, now));
    now.mono_ms.saturating_add(left_ms)
}

impl Agent {
    /// Returns the check results of one container.
    pub(super) fn check_results(&self, container: &str) -> CheckResults {
        let matching = self
            .monitors
            .iter()
            .filter(|(_, monitor)| monitor.check.container == container);
        matching
            .map(|(instance, monitor)| {
                let result = CheckResult {
                    state: monitor.streak.state(),
                    since: monitor.since.clone(),
                    reason: monitor.reason.clone(),
                };
                (instance.clone(), result)
            })
            .collect()
    }

    /// Starts new checks and stops those no longer wanted. Returns true if a check took over a result from the store,
    /// in which case the container must be evaluated again.
    pub(super) fn monitor(&mut self, now: Now, container: &str, wanted: &[Check]) -> bool {
        let mut by_instance: BTreeMap<&str, &Check> = BTreeMap::new();
        for check in wanted {
            by_instance.insert(&check.instance, check);
        }
        let stale: Vec<String> = self
            .monitors
            .iter()
            .filter(|(instance, monitor)| {
                monitor.check.container == container
                    && by_instance.get(instance.as_str()) != Some(&&monitor.check)
            })
            .map(|(instance, _)| instance.clone())
            .collect();
        for instance in stale {
            self.monitors.remove(&instance);
            self.timers.clear(&Timer::Probe(instance));
        }
        let mut known = false;
        for (instance, check) in by_instance {
            if self.monitors.contains_key(instance) {
                continue;
            }
            let offered = self.registered_since(&check.instance, &check.id);
            known |= offered.is_some();
            let wall_ms = u64::try_from(now.wall_nanos / 1_000_000).unwrap_or(0);
            let monitor = Monitor {
                check: check.clone(),
                streak: if offered.is_some() {
                    Streak::up()
                } else {
                    Streak::default()
                },
                since: offered
                    .filter(|since| !since.is_empty())
                    .unwrap_or_else(|| timestamp::format_millis(wall_ms)),
                reason: String::new(),
                in_flight: None,
                has_result: false,
                regular_at_ms: now.mono_ms,
                early_until_ms: early_until_ms(check, now),
                is_early: false,
            };
            self.monitors.insert(instance.to_owned(), monitor);
            self.timers
                .set(Timer::Probe(instance.to_owned()), now.mono_ms);
        }
        known
    }

    /// If an earlier agent process registered the instance as healthy, returns since when. The string is empty if the
    /// layout stores no time.
    pub(super) fn registered_since(&self, instance: &str, id: &str) -> Option<String> {
        let mut since = None;
        for (key, stored) in self.stored.iter().filter(|(_, stored)| stored.leased) {
            if !is_key_of(key, instance, id) {
                continue;
            }
            match Record::from_json(&stored.value) {
                Ok(record) if record.state != State::Up => return None,
                Ok(record) => {
                    return Some(record.health.map(|health| health.since).unwrap_or_default());
                }
                Err(_) => since = Some(String::new()),
            }
        }
        since
    }

    /// Initializes checks from the keys just read from the store. Probes that ended before the first read do not prevent
    /// that, unless they failed the check.
    pub(super) fn adopt_check_results(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let unknown: Vec<(String, Check)> = self
            .monitors
            .iter()
            .filter(|(_, monitor)| !monitor.has_result && monitor.streak.state() != State::Down)
            .map(|(instance, monitor)| (instance.clone(), monitor.check.clone()))
            .collect();
        for (instance, check) in unknown {
            if let Some(since) = self.registered_since(&check.instance, &check.id)
                && let Some(monitor) = self.monitors.get_mut(&instance)
            {
                monitor.streak = Streak::up();
                if !since.is_empty() {
                    monitor.since = since;
                }
                self.evaluate(now, &check.container, effects);
            }
        }
    }

    /// Starts a probe that is due.
    pub(super) fn probe(&mut self, now: Now, instance: &str, effects: &mut Vec<Effect>) {
        let token = self.token();
        let Some(monitor) = self.monitors.get_mut(instance) else {
            return;
        };
        monitor.in_flight = Some(token);
        monitor.is_early = now.mono_ms < monitor.regular_at_ms;
        effects.push(Effect::Probe {
            token,
            check: Box::new(monitor.check.clone()),
        });
        // Fallback for a result that never arrives. A result resets the timer.
        let spec = &monitor.check.spec;
        let at_ms = now
            .mono_ms
            .saturating_add(spec.interval_ms)
            .saturating_add(2 * spec.timeout_ms);
        self.timers.set(Timer::Probe(instance.to_owned()), at_ms);
    }

    /// Applies a probe result and schedules the next probe.
    pub(super) fn on_probed(
        &mut self,
        now: Now,
        token: Token,
        instance: &str,
        result: Result<(), String>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(monitor) = self
            .monitors
            .get_mut(instance)
            .filter(|m| m.in_flight == Some(token))
        else {
            return;
        };
        monitor.in_flight = None;
        let timer = Timer::Probe(instance.to_owned());
        let (spec, container) = (&monitor.check.spec, monitor.check.container.clone());
        let has_passed = result.is_ok();
        let reason = match result {
            Err(error) => spec.probe.redact(error),
            // A failed check keeps its error until it has passed `rise` times.
            Ok(()) if monitor.streak.state() == State::Down => monitor.reason.clone(),
            Ok(()) => String::new(),
        };
        let has_new_reason = reason != monitor.reason;
        monitor.reason = reason;
        if has_passed {
            monitor.early_until_ms = 0;
        } else if monitor.is_early {
            self.timers.set(timer, monitor.next_probe_ms(now));
            if has_new_reason {
                self.evaluate(now, &container, effects);
            }
            return;
        }
        monitor.has_result = self.counts.sessions > 0;
        let in_grace = ran_ms(&monitor.check, now) < spec.grace_ms;
        let changed = monitor.streak.record(has_passed, spec, in_grace);
        // Jitter of a tenth of the interval, derived from the token, spreads checks that started together.
        let spread = spec.interval_ms / 10;
        let jitter = token.wrapping_mul(0x9E37_79B9_7F4A_7C15) >> 33;
        let wait_ms = spec.interval_ms - spread / 2 + jitter % (spread + 1);
        let name = spec.probe.name();
        let (state, reason) = (monitor.streak.state(), monitor.reason.clone());
        if changed {
            monitor.since =
                timestamp::format_millis(u64::try_from(now.wall_nanos / 1_000_000).unwrap_or(0));
        }
        monitor.regular_at_ms = now.mono_ms.saturating_add(wait_ms);
        self.timers.set(timer, monitor.next_probe_ms(now));
        if changed {
            let subject = self
                .containers
                .get(container.as_str())
                .map_or(instance, |tracked| tracked.name.as_str());
            let (level, text) = match state {
                State::Up => (Level::Info, format!("its {name} check passes")),
                _ => (Level::Warn, format!("its {name} check fails: {reason}")),
            };
            note(effects, level, subject, text);
        }
        if changed || (state != State::Up && has_new_reason) {
            self.evaluate(now, &container, effects);
        }
    }
}
