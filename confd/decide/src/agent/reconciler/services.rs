//! What the last reloads have shown about a program's service. A program has one for each distinct reload, usually one in all.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::agent::unit::Unit;
use crate::agent::{Fault, FaultKind};

/// A service that has rejected the accepted files too gets only the new ones for at least this long. Each attempt with the accepted
/// files puts old addresses in place for a moment, where a service that is starting could find them.
const EXCUSE_MIN: Duration = Duration::from_secs(10);
/// If the attempts are slow, the pause is this many times as long as they were.
const EXCUSE_FACTOR: u32 = 5;

/// By [`Unit::service`].
#[derive(Debug, Default)]
pub(super) struct Services {
    /// The services that have yet to accept a file.
    troubles: BTreeMap<Arc<str>, Trouble>,
    /// The ends of `min_reload_interval`.
    not_before: BTreeMap<Arc<str>, Duration>,
}

#[derive(Debug, Clone, Copy)]
enum Trouble {
    /// The last reload has not reached it.
    Unheard,
    /// It did not run at this time, and its driver tells when it appears.
    Absent(Duration),
    /// It has rejected the accepted files too, so nothing is rolled back until this time.
    Failing(Duration),
}

impl Services {
    fn trouble(&self, unit: &Unit) -> Option<Trouble> {
        if self.troubles.is_empty() {
            return None;
        }
        self.troubles.get(&unit.service()).copied()
    }

    /// Whether the unit's service cannot be expected to evaluate a file.
    pub(super) fn is_away(&self, unit: &Unit, now: Duration) -> bool {
        self.trouble(unit).is_some_and(|trouble| match trouble {
            Trouble::Unheard | Trouble::Absent(_) => true,
            Trouble::Failing(until) => now < until,
        })
    }

    pub(super) fn is_excused(&self, unit: &Unit, now: Duration) -> bool {
        self.has_failed(unit) && self.is_away(unit, now)
    }

    /// Whether it has rejected the accepted files, and has accepted none since.
    pub(super) fn has_failed(&self, unit: &Unit) -> bool {
        matches!(self.trouble(unit), Some(Trouble::Failing(_)))
    }

    pub(super) fn reloaded(&mut self, unit: &Unit, fault: Option<&Fault>, now: Duration) {
        let service = unit.service();
        match fault.map(|fault| fault.kind) {
            Some(FaultKind::Absent(_)) => self.troubles.insert(service, Trouble::Absent(now)),
            Some(FaultKind::Unheard) => self.troubles.insert(service, Trouble::Unheard),
            _ if self.has_failed(unit) => None,
            _ => self.troubles.remove(&service),
        };
    }

    /// These services have rejected every file in a pass that has taken this long.
    pub(super) fn excuse(&mut self, services: BTreeSet<Arc<str>>, now: Duration, took: Duration) {
        let until = now + EXCUSE_MIN.max(took * EXCUSE_FACTOR);
        for service in services {
            self.not_before.remove(&service);
            self.troubles.insert(service, Trouble::Failing(until));
        }
    }

    /// Returns when the service was found absent, if it was.
    pub(super) fn appeared(&mut self, service: &str) -> Option<Duration> {
        let Trouble::Absent(since) = *self.troubles.get(service)? else {
            return None;
        };
        self.troubles.remove(service);
        // The last attempt has reloaded nothing.
        self.not_before.remove(service);
        Some(since)
    }

    /// These services are reloaded now. Each has the longest `min_reload_interval` of its units.
    pub(super) fn space<'a>(
        &mut self,
        services: &BTreeSet<Arc<str>>,
        units: impl Iterator<Item = &'a Unit>,
        now: Duration,
    ) {
        for unit in units {
            let interval = unit.resource().min_reload_interval;
            if !interval.is_zero() && services.contains(&unit.service()) {
                let end = self.not_before.entry(unit.service()).or_default();
                *end = (now + interval).max(*end);
            }
        }
    }

    pub(super) fn not_before(&self, unit: &Unit) -> Duration {
        let end = (!self.not_before.is_empty()).then(|| self.not_before.get(&unit.service()));
        end.flatten().copied().unwrap_or_default()
    }

    pub(super) fn all_free_at(&self) -> Duration {
        self.not_before.values().max().copied().unwrap_or_default()
    }

    /// Forgets the troubles of the services that have accepted all their files.
    pub(super) fn retain<'a>(&mut self, units: impl Iterator<Item = &'a Unit>, now: Duration) {
        self.not_before.retain(|_, end| *end > now);
        if !self.troubles.is_empty() {
            let due: BTreeSet<_> = units
                .filter(|unit| unit.is_due())
                .map(Unit::service)
                .collect();
            self.troubles.retain(|service, _| due.contains(service));
        }
    }
}
