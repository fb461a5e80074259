//! Claims the names that only an image gives, and marks the records accordingly. `rules/name_claims.rs` decides for each name.
//!
//! The agent's own copy of its claims counts, so it goes on without the store or without the right to write there. A project's
//! first record waits for one read of the service's records, which may be of an owner that has no claim.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use catalog::merged::unnamed_in;
use catalog::names::{self, Claim, Entry, Standing, Table};
use catalog::overrides::Overrides;
use catalog::record::Record;

use super::Agent;
use super::bearers::Bearers;
use super::effect::{Effect, Level, NameRequest, RegistryRequest};
use super::expectation::millis;
use super::input::{NameInput, Now};
use super::notes::note;
use super::timers::Timer;
use crate::decide::status::SavedClaims;
use crate::rules::name_claims::{Situation, Survey};

/// Requests in flight. With the commits, they stay far below the size of the registry's queue.
const REQUESTS_MAX: usize = 32;
/// The least time between two writes of one entry. Short jobs would otherwise write it twice each.
const WRITE_PAUSE_MS: u64 = 300;
/// After a refused write. Rights are granted by hand.
const REFUSED_PAUSE_MS: u64 = 60_000;
/// A host remembers this many claims without a container, and forgets the oldest. Each CI job may have a project of its own.
const REMOVED_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Names {
    pub(super) bearers: Bearers,
    /// The status shares it, for the file.
    pub(super) claims: Arc<SavedClaims>,
    /// The services whose claims or standings may be outdated.
    pub(super) dirty: BTreeSet<String>,
    /// The services with a container whose project has no claim here yet.
    unclaimed: BTreeSet<String>,
    /// The services whose stored entry may differ from the agent's.
    unstored: BTreeSet<String>,
    /// The services with a request in flight.
    requested: BTreeSet<String>,
    /// The services whose entry must not be written yet.
    paused: BTreeSet<String>,
    was_refused: bool,
}

impl Agent {
    pub(super) fn on_name_input(&mut self, now: Now, input: NameInput, effects: &mut Vec<Effect>) {
        match input {
            NameInput::Saved(saved) => {
                for (service, entry) in &saved.own {
                    self.names.bearers.adopt(service, &entry.claims);
                    self.names.dirty.insert(service.clone());
                }
                self.names.claims = Arc::new(saved);
            }
            NameInput::Surveyed { service, records } => {
                if self.names.requested.remove(&service) {
                    let survey = self.survey(&service, records);
                    self.settle_name(now, &service, Some(&survey), effects);
                }
            }
            NameInput::Stored { service, refusal } => {
                let pause_ms = if refusal.is_some() {
                    REFUSED_PAUSE_MS
                } else {
                    WRITE_PAUSE_MS
                };
                if let Some(reason) = refusal
                    && !std::mem::replace(&mut self.names.was_refused, true)
                {
                    let text =
                        format!("only this agent knows which project has the name: {reason}");
                    note(effects, Level::Info, &service, text);
                }
                self.timers
                    .set(Timer::StoreClaims(service.clone()), now.mono_ms + pause_ms);
                self.names.requested.remove(&service);
                self.names.paused.insert(service);
            }
            NameInput::Listens { id, listens } => self.on_listener(now, &id, listens),
        }
    }

    /// Takes the claims out of new overrides.
    pub(super) fn follow_claims(&mut self, now: Now, overrides: &mut Overrides) {
        let registry = self.rules.names.registry.as_deref();
        let stored = overrides.take_claims(registry.unwrap_or_default());
        if registry.is_none() || (self.names.claims.stored.as_ref()) == Some(&stored) {
            return;
        }
        let saved = Arc::make_mut(&mut self.names.claims);
        let before = saved.stored.take().unwrap_or_default();
        let services: BTreeSet<&String> = before
            .keys()
            .chain(stored.keys())
            .chain(saved.own.keys())
            .collect();
        let is_changed =
            |service: &&String| before.is_empty() || before.get(*service) != stored.get(*service);
        let changed: Vec<String> = services.into_iter().filter(is_changed).cloned().collect();
        for service in changed {
            let entry_in = |table: &Table| {
                table
                    .get(&service)?
                    .get(self.rules.names.host.as_str())
                    .cloned()
            };
            let age = |entry: &Entry| (entry.decisions, entry.serial);
            match (entry_in(&stored), saved.own.get_mut(&service)) {
                (Some(entry), own) if own.as_deref().is_none_or(|own| age(own) < age(&entry)) => {
                    self.names.bearers.adopt(&service, &entry.claims);
                    saved.own.insert(service.clone(), entry);
                }
                // This is another store, as after the host has joined a fleet. The projects that it knows came first.
                (None, Some(own)) if entry_in(&before).is_some() => {
                    for (claim, since) in own
                        .claims
                        .iter_mut()
                        .zip(millis(now.wall_nanos).unwrap_or(0)..)
                    {
                        claim.since = since;
                    }
                }
                _ => {}
            }
            self.names.dirty.insert(service);
        }
        saved.stored = Some(stored);
    }

    /// The session that the requests were sent to has ended.
    pub(super) fn abandon_name_requests(&mut self) {
        self.names.dirty.append(&mut self.names.requested);
    }

    pub(super) fn resume_claims(&mut self, service: String) {
        self.names.paused.remove(&service);
        self.names.dirty.insert(service);
    }

    /// Whether the records of this container must not be written yet.
    pub(super) fn awaits_claim(&self, id: &str) -> bool {
        let mut services = self.names.bearers.unlabelled_services(id);
        services.any(|(service, project)| {
            let own = self.names.claims.own.get(service).into_iter();
            let mut claims = own.flat_map(|entry| &entry.claims);
            self.names.unclaimed.contains(service)
                && !claims.any(|claim| claim.project == project && !claim.labelled)
        })
    }

    /// Brings claims and marks up to date, and sends the requests that are due.
    pub(super) fn settle_names(&mut self, now: Now, effects: &mut Vec<Effect>) {
        while let Some(service) = self.names.dirty.pop_first() {
            self.settle_name(now, &service, None, effects);
        }
        let Some(registry) = self
            .rules
            .names
            .registry
            .as_ref()
            .filter(|_| self.lease.is_some())
        else {
            return;
        };
        let names = &mut self.names;
        let mut send =
            |request| effects.push(Effect::Registry(RegistryRequest::Name(Box::new(request))));
        // Of the containers that run at the agent's start, the oldest comes first. A failed inspection delays no other.
        let is_listed =
            self.synced || (self.to_inspect.is_empty() && self.inspections_in_flight == 0);
        for service in names.unclaimed.iter().filter(|_| is_listed) {
            if names.requested.len() >= REQUESTS_MAX {
                break;
            }
            if names.requested.insert(service.clone()) {
                let folder = format!("{registry}{service}/");
                send(NameRequest::Survey {
                    service: service.clone(),
                    folder,
                });
            }
        }
        let host = &self.rules.names.host;
        while self.overrides_loaded
            && names.requested.len() < REQUESTS_MAX
            && let Some(service) = names.unstored.pop_first()
        {
            // The end of the pause or of the request brings it back.
            if names.paused.contains(&service) || !names.requested.insert(service.clone()) {
                continue;
            }
            let entry = names
                .claims
                .own
                .get(&service)
                .filter(|entry| !entry.claims.is_empty());
            send(NameRequest::Store {
                key: names::key(host, registry, &service),
                before: names.claims.stored_entry(&service, host).cloned(),
                entry: entry.cloned(),
                service,
            });
        }
    }

    /// Without `records`, this user may not read them, and the agent's own have to do.
    fn survey(&self, service: &str, records: Option<Vec<Record>>) -> Survey {
        let own = || {
            let all = self
                .stored
                .values()
                .filter_map(|stored| Record::from_json(&stored.value).ok());
            all.filter(|record| record.name == service).collect()
        };
        let overrides = &self.rules.overrides;
        Survey {
            records: records.unwrap_or_else(own),
            is_shared: overrides
                .iter()
                .any(|(target, _)| target.shared_service() == Some(service)),
            is_shared_here: overrides.is_shared(&self.rules.node, service),
        }
    }

    fn settle_name(
        &mut self,
        now: Now,
        service: &str,
        survey: Option<&Survey>,
        effects: &mut Vec<Effect>,
    ) {
        let (saved, host) = (Arc::clone(&self.names.claims), &self.rules.names.host);
        let before = saved
            .own
            .get(service)
            .map_or(&[][..], |entry| &entry.claims);
        let entries = saved
            .stored
            .as_ref()
            .and_then(|table| table.get(service))
            .into_iter()
            .flatten();
        let others = entries.filter(|(other, _)| *other != host);
        let others: Vec<&Claim> = others.flat_map(|(_, entry)| &entry.claims).collect();
        let is_claimed = !before.is_empty() || !others.is_empty();
        let situation = Situation {
            service,
            others,
            bearers: self.names.bearers.of(service, is_claimed),
            now_ms: millis(now.wall_nanos).unwrap_or(0),
            hold_ms: super::millis(self.rules.names.hold),
        };
        let own = situation.update(before, survey);
        let claims = situation.claims(&own);
        let unlabelled = situation
            .bearers
            .iter()
            .filter(|bearer| !bearer.is_labelled);
        let projects: BTreeSet<&str> = unlabelled.clone().map(|bearer| bearer.project).collect();
        let standings = projects.into_iter().filter_map(|project| {
            // An agent that has never seen the other hosts' claims cannot vouch for an owner.
            let standing = claims.standing(project);
            let standing =
                standing.filter(|found| saved.stored.is_some() || *found != Standing::Owner);
            Some((project.to_owned(), standing?))
        });
        let standings: BTreeMap<String, Standing> = standings.collect();
        let is_moved =
            |project: &str| self.rules.names.standing(service, project) != standings.get(project);
        let was_unclaimed = self.names.unclaimed.contains(service);
        let has_unclaimed = situation.unclaimed(&own).next().is_some();
        let affected = unlabelled
            .filter(|bearer| (was_unclaimed && !has_unclaimed) || is_moved(bearer.project));
        let affected: Vec<String> = affected.map(|bearer| bearer.id.to_owned()).collect();
        let timer = Timer::NameHold(service.to_owned());
        match claims
            .next_change_ms()
            .filter(|_| !situation.bearers.is_empty())
        {
            Some(at_ms) => self
                .timers
                .set(timer, now.mono_ms.saturating_add(at_ms - situation.now_ms)),
            None => self.timers.clear(&timer),
        }
        let stored = saved
            .stored_entry(service, host)
            .map_or(&[][..], |entry| &entry.claims);
        let (is_changed, is_stored) = (own != before, own == stored);
        drop(saved);

        set_member(&mut self.names.unclaimed, service, has_unclaimed);
        set_member(&mut self.names.unstored, service, !is_stored);
        if is_changed
            || (is_stored && own.is_empty() && self.names.claims.own.contains_key(service))
        {
            self.set_claims(service, own, is_stored);
        }
        if standings.is_empty() {
            self.rules.names.standings.remove(service);
        } else {
            self.rules
                .names
                .standings
                .insert(service.to_owned(), standings);
        }
        for id in affected {
            self.evaluate(now, &id, effects);
        }
    }

    fn set_claims(&mut self, service: &str, claims: Vec<Claim>, is_stored: bool) {
        let own = &mut Arc::make_mut(&mut self.names.claims).own;
        if claims.is_empty() && is_stored {
            own.remove(service);
            return;
        }
        let has_removed = claims.iter().any(|claim| !claim.has_container());
        let entry = own.entry(service.to_owned()).or_default();
        (entry.version, entry.serial, entry.claims) = (names::VERSION, entry.serial + 1, claims);
        let removed = own
            .iter()
            .filter(|_| has_removed)
            .flat_map(|(service, entry)| {
                let claims = entry.claims.iter().enumerate();
                claims.filter_map(move |(at, claim)| Some((claim.free_at?, service, at)))
            });
        if removed.clone().count() > REMOVED_MAX
            && let Some((service, at)) = removed.min().map(|(_, service, at)| (service.clone(), at))
            && let Some(entry) = own.get_mut(&service)
        {
            entry.claims.remove(at);
            entry.serial += 1;
            self.names.dirty.insert(service);
        }
    }

    /// A note for each project that waits for a name.
    pub(super) fn waiting_notes(&self) -> BTreeSet<String> {
        let containers = self.containers.values();
        let records = containers.flat_map(|tracked| tracked.evaluation.records());
        let waiting = records.filter(|registered| registered.is_waiting);
        let notes = waiting.filter_map(|registered| {
            let record = Record::from_json(&registered.record).ok()?;
            let finding = verdict::Finding::waiting(&record, unnamed_in(&record)?)?;
            Some(format!("{}; {}", finding.text, finding.hint))
        });
        notes.collect()
    }
}

fn set_member(set: &mut BTreeSet<String>, service: &str, is_member: bool) {
    if is_member {
        set.insert(service.to_owned());
    } else {
        set.remove(service);
    }
}

#[cfg(test)]
#[path = "names_tests.rs"]
mod tests;
