//! The single services that have no holder yet: their claims, and the copies that serve meanwhile.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::diagnosis::report::{ClaimFailure, ENTRIES_MAX, Holderless};
use catalog::record::Record;
use catalog::single::Holder;

use super::Agent;
use super::compact_evaluation::CompactOutcome;
use super::effect::{Effect, Level};
use super::input::Now;
use super::notes::note;
use super::tracked::Tracked;

impl Agent {
    /// The single services that have no holder yet, each with the place of a container.
    pub(super) fn unclaimed(&self) -> impl Iterator<Item = (String, Holder)> {
        let singles = self.running().filter(|(tracked, _)| is_single(tracked));
        let all = singles.flat_map(|(tracked, profile)| {
            let place = self.place(tracked, profile);
            tracked
                .services()
                .map(move |service| (service.to_owned(), place.clone()))
        });
        all.filter(|(service, _)| !self.rules.overrides.holders.contains_key(service))
    }

    /// Those of [`Self::unclaimed`] whose claim has failed.
    pub(super) fn holderless(&self) -> impl Iterator<Item = Holderless> {
        let all = self.unclaimed().filter_map(|copy| {
            Some(Holderless {
                failure: self.claim_failures.get(&copy.0)?.clone(),
                serves: self.rules.serving_copies.contains(&copy),
                service: copy.0,
                place: copy.1,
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

    /// Once a service has a holder, only that decides.
    pub(super) fn forget_settled_claims(&mut self) {
        let holders = &self.rules.overrides.holders;
        let is_open = |service: &String| !holders.contains_key(service);
        self.claim_failures.retain(|service, _| is_open(service));
        self.rules
            .serving_copies
            .retain(|(service, _)| is_open(service));
    }

    /// Decides again for the single services, with the keys just read from the store.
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
