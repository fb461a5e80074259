//! The single services that have no holder yet: their claims, and the copies that serve meanwhile.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::record::Record;
use catalog::report::{ClaimFailure, ENTRIES_MAX, Holderless};

use super::Agent;
use super::compact_evaluation::CompactOutcome;
use super::effect::{Effect, Level};
use super::input::Now;
use super::notes::note;
use super::tracked::Tracked;
use crate::rules::first_copy::Applicant;

impl Agent {
    /// The single services that have no holder yet, each with a container. The one that has run longest comes last.
    pub(super) fn unclaimed(&self) -> impl Iterator<Item = (String, Applicant)> {
        let mut singles = Vec::from_iter(self.running().filter(|(tracked, _)| is_single(tracked)));
        singles
            .sort_by_key(|(one, _)| Reverse(one.inspected.as_ref().map(|one| one.started_nanos)));
        let all = singles.into_iter().flat_map(|(tracked, profile)| {
            let place = self.place(tracked, profile);
            tracked.services().map(move |service| {
                let names = &tracked.evaluation.single_names;
                (
                    service.to_owned(),
                    Applicant::new(service, place.clone(), names),
                )
            })
        });
        all.filter(|(service, _)| !self.rules.overrides.holders.contains_key(service))
    }

    /// Those of [`Self::unclaimed`] whose claim has failed.
    pub(super) fn holderless(&self) -> impl Iterator<Item = Holderless> {
        let rules = &self.rules;
        let all = self
            .unclaimed()
            .filter_map(|(service, Applicant { place, .. })| {
                Some(Holderless {
                    failure: self.claim_failures.get(&service)?.clone(),
                    serves: rules.serves_without_holder(&service, &place),
                    reserved_for: rules.overrides.reservation(&rules.node, &service).cloned(),
                    service,
                    place,
                })
            });
        all.take(ENTRIES_MAX)
    }

    pub(super) fn claims_failed(
        &mut self,
        failures: BTreeMap<String, ClaimFailure>,
        effects: &mut Vec<Effect>,
    ) {
        for (service, reason) in &failures {
            if self.claim_failures.get(service) != Some(reason) {
                let text = format!("cannot store the holder of this single service: {reason}");
                note(effects, Level::Warn, service, text);
            }
        }
        self.claim_failures = failures;
    }

    /// Once a service has a holder or a reservation, only that decides.
    pub(super) fn forget_settled_claims(&mut self) {
        let (node, overrides) = (&self.rules.node, &self.rules.overrides);
        (self.claim_failures).retain(|service, _| !overrides.holders.contains_key(service));
        (self.rules.serving_copies).retain(|(service, _)| !overrides.has_place(node, service));
    }

    /// Decides again for the single services.
    pub(super) fn evaluate_singles(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let singles = self.containers.values().filter(|one| is_single(one));
        for id in Vec::from_iter(singles.map(|one| Arc::clone(&one.id))) {
            self.evaluate(now, &id, effects);
        }
    }

    /// Returns whether the container has turned out to serve already, and must be evaluated again.
    pub(super) fn adopt_serving_copy(&mut self, id: &str) -> bool {
        let tracked = self.containers.get(id).filter(|one| is_single(one));
        let mut is_adopted = false;
        for verdict in tracked.iter().flat_map(|one| &one.evaluation.verdicts) {
            if let CompactOutcome::Registered(registered) = &verdict.outcome
                && let Ok(record) = Record::from_json(&registered.record)
            {
                let stored = self.stored.iter().map(|(key, one)| (&**key, &*one.value));
                is_adopted |= self.rules.adopt_serving_copy(&record, stored);
            }
        }
        is_adopted
    }
}

fn is_single(tracked: &Tracked) -> bool {
    (tracked.inspected.as_ref()).is_some_and(|one| one.profile.single == Some(true))
}
