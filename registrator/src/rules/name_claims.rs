//! [pure] Brings this host's claims to one name up to date with its containers and with the other hosts' claims.
//! `catalog::names` says what the claims mean, and `decide/agent/names.rs` stores them.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::merged::{Member, Shared, unnamed_in};
use catalog::names::{Claim, Claims, Party, Standing, Table};
use catalog::record::{Origin, Record};

/// A claim lists this many of its containers, so that the next agent knows that the project still has one.
const CONTAINERS_MAX: usize = 4;

/// The settings and the outcome of the claims.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NameRules {
    /// The prefix of the native records. Without them, no name is claimed: other layouts keep the names of their tools.
    pub registry: Option<String>,
    /// This agent in the keys of claims.
    pub host: String,
    /// How long a removed owner keeps its name.
    pub hold: Duration,
    /// By service and project.
    pub standings: BTreeMap<String, BTreeMap<String, Standing>>,
}

/// A container of this host that has the name, running or stopped.
#[derive(Clone, Debug, Default)]
pub(crate) struct Bearer<'a> {
    pub(crate) id: &'a str,
    /// Empty outside Compose.
    pub(crate) project: &'a str,
    pub(crate) is_labelled: bool,
    pub(crate) is_running: bool,
    pub(crate) listener: Listener,
    pub(crate) started_nanos: i64,
    /// Whether it ran before the agent's start.
    pub(crate) is_older_than_agent: bool,
}

/// Whether a container listens on one of its registered ports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Listener {
    /// It may still be starting.
    Awaited,
    Missing,
    /// Also if its sockets cannot be seen.
    #[default]
    Found,
}

/// What the registry has about a name besides the claims. A host reads it before it adds a claim.
#[derive(Clone, Debug, Default)]
pub(crate) struct Survey {
    pub(crate) records: Vec<Record>,
    /// Whether any host has a [`catalog::overrides::Target::shared`] for the name.
    pub(crate) is_shared: bool,
    /// Whether this host has one.
    pub(crate) is_shared_here: bool,
}

/// Everything that decides about one name, besides this host's claims.
pub(crate) struct Situation<'a> {
    pub(crate) service: &'a str,
    pub(crate) others: Vec<&'a Claim>,
    /// Oldest first.
    pub(crate) bearers: Vec<Bearer<'a>>,
    /// Unix time.
    pub(crate) now_ms: u64,
    pub(crate) hold_ms: u64,
}

impl NameRules {
    /// Takes the standings of the projects that have stored claims, for a command that runs no agent.
    pub fn adopt(&mut self, table: &Table, now_ms: u64) {
        for (service, entries) in table {
            let claims = Claims::of_entries(entries, now_ms);
            let standings = claims.iter().filter_map(|claim| {
                Some((claim.project.clone(), claims.standing(&claim.project)?))
            });
            self.standings.insert(service.clone(), standings.collect());
        }
    }

    /// `None` while the project has no claim, and the name no owner.
    #[must_use]
    pub fn standing(&self, service: &str, project: &str) -> Option<&Standing> {
        self.standings.get(service)?.get(project)
    }
}

impl Bearer<'_> {
    fn is_of(&self, claim: &Claim) -> bool {
        self.project == claim.project && self.is_labelled == claim.labelled
    }

    /// A client that has ended is no container of its project. Compose may have replaced the owner with one that does not start.
    fn counts_for(&self, claim: Option<&Claim>) -> bool {
        self.is_running
            || self.listener == Listener::Found
            || claim.is_some_and(|claim| claim.owned && !claim.project.is_empty())
    }
}

impl<'a> Situation<'a> {
    /// The containers whose project has no claim on this host yet.
    pub(crate) fn unclaimed<'s>(
        &'s self,
        own: &'s [Claim],
    ) -> impl Iterator<Item = &'s Bearer<'a>> {
        let bearers = self.bearers.iter().filter(|bearer| bearer.counts_for(None));
        bearers.filter(|bearer| !own.iter().any(|claim| bearer.is_of(claim)))
    }

    pub(crate) fn claims<'s>(&'s self, own: &'s [Claim]) -> Claims<'s> {
        Claims::new(self.others.iter().copied().chain(own), self.now_ms)
    }

    /// A value for [`Claim::since`] that is later than all known ones, whatever the clocks say.
    pub(crate) fn next_since(&self, own: &[Claim]) -> u64 {
        let latest = self.claims(own).iter().map(|claim| claim.since).max();
        latest
            .map_or(0, |since| since.saturating_add(1))
            .max(self.now_ms)
    }

    /// Returns this host's new claims. It adds claims only with a `survey`.
    pub(crate) fn update(&self, before: &[Claim], survey: Option<&Survey>) -> Vec<Claim> {
        let mut own = before.to_vec();
        if let Some(survey) = survey {
            for bearer in self.unclaimed(before) {
                if !own.iter().any(|claim| bearer.is_of(claim)) {
                    let claim = self.first_claim(bearer, before, survey);
                    own.push(Claim {
                        since: self.next_since(&own),
                        ..claim
                    });
                }
            }
        }
        let (known, since) = (self.claims(before), self.next_since(&own));
        for (at, claim) in own.iter_mut().enumerate() {
            let is_lapsed = at < before.len() && !known.is_in_force(claim);
            self.follow_containers(claim);
            if is_lapsed && claim.has_container() {
                // It queues again. If its project has kept the name on another host, `rank` restores its age.
                claim.former |= std::mem::take(&mut claim.owned);
                claim.since = since;
            }
        }
        // The first round lets the owner serve, and the second makes the others wait for it.
        for _ in 0..2 {
            let claims = self.claims(&own);
            own = own.iter().map(|claim| self.rank(claim, &claims)).collect();
        }
        own.retain(|claim| claim.has_container() || claim.owned || claim.waits || claim.former);
        own
    }

    fn bearers_of<'s>(&'s self, claim: &'s Claim) -> impl Iterator<Item = &'s Bearer<'a>> {
        let bearers = self.bearers.iter();
        bearers.filter(|bearer| bearer.is_of(claim) && bearer.counts_for(Some(claim)))
    }

    fn follow_containers(&self, claim: &mut Claim) {
        let ids = self.bearers_of(claim).take(CONTAINERS_MAX);
        let ids: Vec<String> = ids.map(|bearer| bearer.id.to_owned()).collect();
        if !ids.is_empty() {
            claim.free_at = None;
        } else if claim.has_container() {
            claim.free_at = Some(self.now_ms.saturating_add(self.hold_ms));
        }
        claim.containers = ids;
    }

    /// Compares a claim with the owner's.
    fn rank(&self, before: &Claim, claims: &Claims<'_>) -> Claim {
        let mut claim = before.clone();
        let has = |listener| {
            self.bearers_of(before)
                .any(|bearer| bearer.listener == listener)
        };
        let listens = has(Listener::Found);
        claim.deaf = !claim.owned && !listens && !has(Listener::Awaited) && claim.has_container();
        let Some(owner) = claims.owner().filter(|_| claim.has_container()) else {
            return claim;
        };
        let mut owners = claims.of_party(owner.party());
        if owner.party() == before.party() {
            (claim.since, claim.waits) = (owner.since, false);
            claim.owned |= listens;
            claim.former &= !claim.owned;
        } else if listens
            && !claim.labelled
            && owners.any(|other| other.owned && other.has_container())
        {
            claim.former |= std::mem::take(&mut claim.owned);
            claim.waits = true;
        }
        claim
    }

    /// A project without a claim may serve already: under version 0.8, or on a host that cannot store claims. It comes first.
    fn first_claim(&self, bearer: &Bearer<'_>, own: &[Claim], survey: &Survey) -> Claim {
        let (claims, party) = (
            self.claims(own),
            Party::new(bearer.project, bearer.is_labelled),
        );
        let mut claim = Claim {
            project: bearer.project.to_owned(),
            labelled: bearer.is_labelled,
            ..Claim::default()
        };
        if bearer.is_labelled {
            return claim;
        }
        let served = self.served(&claims, survey);
        let is_served = served.contains(&party);
        let is_known = |party: Party<'_>| {
            (claims.iter()).any(|claim| Party::new(&claim.project, claim.labelled) == party)
        };
        let mut members = survey.records.iter().filter_map(Member::of);
        let has_waited =
            !is_known(party) && members.any(|member| member.waits() && party_of(&member) == party);
        let is_undecided = survey.is_shared && claims.iter().all(|claim| claim.waits);
        claim.joined = (is_served && served.contains(&Party::LabelledPlain))
            || claims
                .iter()
                .any(|other| other.joined && other.project == bearer.project);
        claim.apart = party == Party::Plain && !is_served && self.is_served_apart(survey);
        claim.waits = claims.of_party(party).any(|other| other.waits)
            || (!is_served && (has_waited || is_undecided || !served.into_iter().all(is_known)));
        claim
    }

    /// Whether the templates of this host serve its containers outside Compose. They do not see the unpublished ports of other hosts.
    fn is_served_apart(&self, survey: &Survey) -> bool {
        let is_own = |record: &Record| {
            let container = record.container.as_ref();
            container.is_some_and(|container| {
                self.bearers.iter().any(|bearer| bearer.id == container.id)
            })
        };
        let mut visible = survey
            .records
            .iter()
            .filter(|record| is_own(record) || !record.is_unpublished());
        let rule = Shared::of_records(visible.clone());
        visible.any(|record| {
            is_own(record) && unnamed_in(record) == Some("") && !rule.is_ambiguous(record)
        })
    }

    /// The parties that readers serve. Before the first claim, they include containers whose records the last agent has taken along.
    fn served<'s>(&'s self, claims: &Claims<'_>, survey: &'s Survey) -> Vec<Party<'s>> {
        let shared = Origin {
            shared: true,
            ..Origin::default()
        };
        let is_first = claims.iter().next().is_none();
        let earlier = self
            .bearers
            .iter()
            .filter(|bearer| is_first && bearer.is_older_than_agent && bearer.is_running);
        let stored = survey.records.iter().filter_map(Member::of);
        let stored: Vec<Member<'s>> = stored.collect();
        let is_stored = |party| stored.iter().any(|member| party_of(member) == party);
        let earlier =
            earlier.filter(|bearer| !is_stored(Party::new(bearer.project, bearer.is_labelled)));
        let earlier = earlier.map(|bearer| Member {
            service: self.service,
            project: bearer.project,
            is_unnamed: !bearer.is_labelled,
            origin: None,
        });
        let all: Vec<Member<'s>> = stored.iter().copied().chain(earlier).collect();
        let served_among = |members: &[Member<'s>]| -> Vec<Party<'s>> {
            let marked = |member: &Member<'s>| {
                let is_marked =
                    survey.is_shared_here && member.origin.is_none() && member.is_unnamed;
                Member {
                    origin: is_marked.then_some(&shared).or(member.origin),
                    ..*member
                }
            };
            let rule = Shared::new(members.iter().map(marked));
            let served = members.iter().filter(|member| !rule.leaves_out(member));
            served.map(party_of).collect()
        };
        let served = served_among(&all);
        if served.is_empty() {
            served_among(&stored)
        } else {
            served
        }
    }
}

const fn party_of<'a>(member: &Member<'a>) -> Party<'a> {
    Party::new(member.project, !member.is_unnamed)
}
