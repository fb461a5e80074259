//! Pure: The service that confd keeps itself (`--exec`). It is started when all files are in place, and not before: until
//! then no service is told of a file, and none is asked whether it took one. What is in place when it starts it has read;
//! only the proof is left to be done then. Later changes are told to it as any reload is.

use std::time::Duration;

use super::unit::Unit;
use super::{Effect, Machine};

/// Where that service is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Kept {
    /// There is none.
    #[default]
    Nowhere,
    /// Files are put in place for it.
    Awaited,
    /// It is being started.
    Starting,
    /// It was started once; that it ends and comes again is not known here.
    Started,
}

impl Kept {
    /// Whether there is such a service.
    pub(super) fn is_any(self) -> bool {
        self != Self::Nowhere
    }

    /// Whether nobody can be told of a file yet.
    pub(super) fn is_to_come(self) -> bool {
        matches!(self, Self::Awaited | Self::Starting)
    }
}

impl Machine {
    /// confd keeps a service, which reads all files or only that of one resource. To be said before the first step.
    pub fn keep_service(&mut self, only: Option<String>) {
        self.kept_for = only;
        self.set_kept(Kept::Awaited);
    }

    /// Where that service is for a resource: nowhere for one that it does not read.
    pub(super) fn kept_of(&self, name: &str) -> Kept {
        match &self.kept_for {
            Some(only) if only != name => Kept::Nowhere,
            _ => self.kept,
        }
    }

    /// Whether that service is still to be started.
    pub fn awaits_service(&self) -> bool {
        self.kept == Kept::Awaited
    }

    /// Has that service started if all files are in place. To be asked when the resources are those of the newest keys.
    pub fn start_service(&mut self, effects: &mut Vec<Effect>) {
        let is_due = self.awaits_service()
            && self.loaded
            && self.snapshot.is_some()
            && match &self.kept_for {
                Some(only) => self.units.get(only).is_some_and(Unit::is_in_place),
                None => self.broken.is_empty() && self.units.values().all(Unit::is_in_place),
            };
        if is_due {
            self.set_kept(Kept::Starting);
            for unit in self.units.values_mut() {
                // What is being replaced just now may have been read or not.
                unit.is_read = !unit.is_busy();
            }
            effects.push(Effect::Start);
        }
    }

    /// It runs, and can be asked and told.
    pub(super) fn service_started(&mut self, now: Duration) {
        self.set_kept(Kept::Started);
        for unit in self.units.values_mut() {
            unit.service_started(now, &self.book);
        }
    }

    fn set_kept(&mut self, kept: Kept) {
        self.kept = kept;
        let names: Vec<String> = self.units.keys().cloned().collect();
        for name in names {
            let kept = self.kept_of(&name);
            if let Some(unit) = self.units.get_mut(&name) {
                unit.kept = kept;
            }
        }
    }
}
