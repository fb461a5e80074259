//! Finds the bad change among those that a service has rejected together. Each turn is a pass of its own, so a change of instances
//! waits for at most one of them.
//!
//! The suspects are tried in halves. The rejected units are also tried together, because a certificate that has failed beside the
//! old key is valid with the new one. That is the next turn after a new rejection, and otherwise part of the next retry.
//! If that turn fails, the newer half follows, so that an older error does not block a renewal.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::Members;
use super::pass::Purpose;
use crate::agent::unit::{Role, Unit};
use crate::plan::Manifest;

#[derive(Debug, Default)]
pub(super) struct Search {
    /// The groups that wait for their turn, the next one last.
    groups: Vec<Vec<(String, Role)>>,
    /// The next group is known to fail: it just has, or its other half has passed.
    is_next_bad: bool,
    together: Together,
    /// The units that were tried together last, and have been rejected ever since. The newest rejection comes last.
    tried: Vec<String>,
    /// The time between two turns. It is as long as the last rejection took, or longer than the service took to exit.
    pub(super) pause: Duration,
}

/// When all rejected units are tried together.
#[derive(Debug, Default, PartialEq, Eq)]
enum Together {
    #[default]
    NotDue,
    /// They have not been, or the program's other settings have changed. Units that have ended the service take no part.
    AtRetry,
    /// With a name, only that unit and those that were rejected after it.
    NextTurn(Option<String>),
}

impl Search {
    /// These units have failed together. `has_partners` says that the service has rejected others before.
    pub(super) fn failed(&mut self, suspects: Vec<(String, Role)>, has_partners: bool) {
        if has_partners {
            let names: BTreeSet<&String> = suspects.iter().map(|(name, _)| name).collect();
            self.tried.retain(|name| !names.contains(name));
            self.tried.extend(names.into_iter().cloned());
            self.together = Together::NextTurn(None);
        }
        self.is_next_bad = suspects.len() > 1;
        if self.is_next_bad {
            self.groups.push(suspects);
        }
    }

    /// A pass has ended with these rejected units.
    pub(super) fn note_pass(
        &mut self,
        rejected: &BTreeMap<&String, &Unit>,
        has_new_settings: bool,
    ) {
        self.tried.retain(|name| rejected.contains_key(name));
        let harmless = rejected.values().filter(|unit| !unit.has_crashed()).count();
        let tried = (self.tried.iter()).filter(|name| !rejected[name].has_crashed());
        let is_untried = harmless > tried.count().max(1);
        self.together = match self.together {
            Together::NextTurn(_) => return,
            Together::AtRetry if harmless > 0 => Together::AtRetry,
            _ if is_untried || (has_new_settings && harmless > 0) => Together::AtRetry,
            _ => Together::NotDue,
        };
    }

    /// `None` unless a turn is waiting.
    pub(super) fn pause(&self) -> Option<Duration> {
        let is_waiting = matches!(self.together, Together::NextTurn(_)) || !self.groups.is_empty();
        is_waiting.then_some(self.pause)
    }

    /// Counts these units as tried together. Those that the search has not seen yet are taken for the oldest.
    fn note_tried<'a>(&mut self, names: impl Iterator<Item = &'a String>) {
        let mut unseen: BTreeSet<&String> = names.collect();
        self.tried.retain(|name| unseen.remove(name));
        self.tried.splice(..0, unseen.into_iter().cloned());
    }

    pub(super) fn next_turn(
        &mut self,
        units: &BTreeMap<String, Unit>,
        manifest: &Manifest,
    ) -> Option<(Purpose, Members)> {
        if let Together::NextTurn(first) = &mut self.together {
            let first = first.take();
            let rejected = units.iter().filter(|(_, unit)| unit.is_rejected(manifest));
            self.note_tried(rejected.map(|(name, _)| name));
            let is_older = |name: &&String| first.as_ref().is_some_and(|first| first != *name);
            let group: Vec<&String> = self.tried.iter().skip_while(is_older).collect();
            // Each further turn may end the service again.
            let has_crashed = group.iter().any(|name| units[*name].has_crashed());
            self.together = if group.len() > 2 && !has_crashed {
                Together::NextTurn(Some(group[group.len() / 2].clone()))
            } else {
                Together::NotDue
            };
            if !group.is_empty() {
                let members = group.into_iter().map(|name| (name.clone(), Role::Offer));
                return Some((Purpose::Together, members.collect()));
            }
        }
        loop {
            let mut group = self.groups.pop()?;
            // A change has settled the others meanwhile.
            group.retain(|(name, _)| {
                units
                    .get(name)
                    .is_some_and(|unit| unit.is_suspect(manifest))
            });
            // A single unit is always tried, so that a failure by chance blames none.
            self.is_next_bad &= group.len() > 1;
            if self.is_next_bad {
                self.groups.push(group.split_off(group.len() / 2));
            }
            if !group.is_empty() {
                return Some((Purpose::Half, group.into_iter().collect()));
            }
        }
    }

    /// Whether the unit's rejected inputs are owed an attempt beside the program's new settings.
    pub(super) fn is_owed(&self, unit: &Unit, manifest: &Manifest) -> bool {
        self.together == Together::AtRetry && unit.is_rejected(manifest) && !unit.has_crashed()
    }

    /// Adds those units to an ordinary retry.
    pub(super) fn after_retry(
        &mut self,
        mut members: Members,
        units: &BTreeMap<String, Unit>,
        manifest: &Manifest,
    ) -> (Purpose, Members) {
        if self.together != Together::AtRetry {
            return (Purpose::Retry, members);
        }
        let owed = units
            .iter()
            .filter(|(_, unit)| self.is_owed(unit, manifest));
        let owed: Vec<&String> = owed.map(|(name, _)| name).collect();
        self.note_tried(owed.into_iter());
        self.together = Together::NotDue;
        let has_offer = members.values().any(|role| *role == Role::Offer);
        members.extend(self.tried.iter().map(|name| (name.clone(), Role::Offer)));
        // Without another offer, each of them has failed alone already.
        if has_offer || self.tried.is_empty() {
            (Purpose::Retry, members)
        } else {
            (Purpose::Together, members)
        }
    }
}
