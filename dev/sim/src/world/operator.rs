//! The operator, who changes the members during the run: adds voters and learners, promotes, removes, replaces the dead, moves
//! addresses, asks leaders to hand over. Hosts come and go with it.

use store_machine::MemberRecord;
use store_machine::command::{Command, MemberChange};
use store_member::input::{Input, Read, Token};
use store_member::response::{Body, Consistency, Failure};
use store_wal::sim::SimDisk;

use crate::bugs::Bug;
use crate::host::open::End;
use crate::host::{Durable, Host, Lifecycle};
use crate::invariants::Check;
use crate::invariants::membership::AdminRequest;
use crate::plan::{MS, SECOND};
use crate::queue::Event;
use crate::world::World;
use crate::world::fleet::Ticket;

/// The first token of an operator's request; those of clients stay below.
const FIRST_TOKEN: u64 = 1 << 62;

/// Members at a time, at most: etcd's advice is seven.
const MEMBERS_MAX: usize = 7;

/// Hosts of a run, at most. Those of former members are not used again.
const HOSTS_MAX: usize = 14;

/// Whether a token is an operator's; the number of its request.
pub(super) fn order_of(token: Token) -> Option<usize> {
    let number = token.0.checked_sub(FIRST_TOKEN)?;
    usize::try_from(number).ok().filter(|_| token.0 != u64::MAX)
}

impl World {
    /// A host, not yet running.
    pub(super) fn new_host(&self, id: u64, config: store_member::Config) -> Host {
        Host {
            id,
            lifecycle: Lifecycle::Runs,
            config,
            disk: SimDisk::new(),
            segment_bytes: self.plan.segment_bytes,
            blind: self.blind,
            durable: Durable::default(),
            wiped: None,
            incarnation: 0,
            up: None,
            bug: self.bug,
            is_power_failing: false,
            sync_max: self.plan.sync_max,
        }
    }

    /// The operator picks its next request.
    pub(super) fn operator(&mut self) {
        let next = if self.net.is_fault_free {
            SECOND
        } else {
            self.rng.between(1, 2 * self.plan.change_every)
        };
        self.after(next, Event::Operator);
        if !self.net.is_fault_free {
            self.stop_removed_members();
        }
        if let Some(request) = self.next_request() {
            self.trace_line(|| format!("the operator requests {request:?}"));
            let order = self.memberships.ask(request);
            let host = self.some_host();
            let delay = self.client_delay();
            self.after(delay, Event::AdminRequest { host, order });
        }
    }

    /// A host that is in use; after the faults, one that runs a member.
    pub(super) fn some_host(&mut self) -> usize {
        let used = self.used_hosts();
        used[self.rng.place(used.len())]
    }

    pub(super) fn is_member(&self, place: usize) -> bool {
        let records = &self.reference.model.members.records;
        records.contains_key(&(place as u64 + 1))
    }

    fn next_request(&mut self) -> Option<AdminRequest> {
        let members = &self.reference.model.members;
        let lost = |id: &&u64| self.hosts[place_of(**id)].lifecycle == Lifecycle::Lost;
        if let Some(&id) = members.records.keys().find(lost) {
            // Nothing else before that: a majority depends on it.
            return Some(AdminRequest::Change(MemberChange::Remove { id }));
        }
        if self.net.is_fault_free {
            return None;
        }
        let ids: Vec<u64> = members.records.keys().copied().collect();
        let learners = members.learners();
        let mut some = |ids: &[u64]| ids.get(self.rng.place(ids.len())).copied();
        let any = some(&ids)?;
        let learner = some(&learners).unwrap_or(any);
        let room = ids.len() < MEMBERS_MAX && self.hosts.len() < HOSTS_MAX;
        Some(match self.rng.below(20) {
            0..4 if room => AdminRequest::Change(self.addition(false)),
            4..8 if room => AdminRequest::Change(self.addition(true)),
            8..12 => AdminRequest::Change(MemberChange::Promote { id: learner }),
            12..15 => {
                let down = |id: &&u64| self.hosts[place_of(**id)].up.is_none();
                let dead = ids.iter().find(down).copied();
                let leader = self.leader().map(|place| self.hosts[place].id);
                let id = match self.rng.below(3) {
                    0 => dead.unwrap_or(any),
                    1 => leader.unwrap_or(any),
                    _ => any,
                };
                AdminRequest::Change(MemberChange::Remove { id })
            }
            15 => AdminRequest::Change(MemberChange::Update {
                id: any,
                peer_urls: vec![self.some_url()],
            }),
            16..18 => {
                let to = (!self.rng.once_in(3)).then_some(any);
                AdminRequest::HandOver(to)
            }
            _ => AdminRequest::List,
        })
    }

    /// A new member, and a host for it: set up a little later, or a little too early.
    fn addition(&mut self, learner: bool) -> MemberChange {
        let id = self.hosts.len() as u64 + 1;
        let record = MemberRecord {
            id,
            peer_urls: vec![self.some_url()],
            learner,
            ..MemberRecord::default()
        };
        let mut config = self.config_of(id);
        config.joining = self.bug != Some(Bug::JoinsAsFounder);
        if !config.joining {
            let others = self.reference.model.members.voters();
            config.members.extend(others.into_iter().map(World::named));
        }
        let host = self.new_host(id, config);
        self.hosts.push(host);
        let delay = self.rng.skewed(10 * MS, 4 * SECOND);
        let host = self.hosts.len() - 1;
        self.after(delay, Event::Joins { host });
        MemberChange::Add(record)
    }

    /// An address, now and then one that is already in use.
    fn some_url(&mut self) -> String {
        format!("p{}", self.rng.below(200))
    }

    /// An operator's request arrives at a member.
    pub(super) fn admin_request_arrives(&mut self, host: usize, order: usize) {
        let incarnation = self.hosts[host].incarnation;
        let request = self.memberships.arrives(order, host, incarnation);
        let token = Token(FIRST_TOKEN + order as u64);
        let input = match request {
            AdminRequest::Change(change) => Input::Propose {
                token,
                command: Command::Members(change),
            },
            AdminRequest::HandOver(to) => Input::TransferLeadership { token, to },
            AdminRequest::List => Input::Read {
                token,
                read: Read::Members,
                consistency: Consistency::Linearizable,
            },
        };
        self.deliver(host, input);
    }

    /// A member answers the operator.
    pub(super) fn admin_request_answered(
        &mut self,
        order: usize,
        outcome: &Result<Body, Failure>,
    ) -> Check {
        self.trace_line(|| format!("operator request {order} is answered with {outcome:?}"));
        self.fleet_answered(Ticket::Order(order), outcome);
        self.memberships.answered(order, outcome)
    }

    /// A process has ended because its member was removed. Its supervisor may start it again.
    pub(super) fn removed(&mut self, place: usize) {
        self.trace_line(|| format!("member {} is no longer a member", place + 1));
        if !self.rng.once_in(3) && self.settled(&[]) {
            self.hosts[place].lifecycle = Lifecycle::Retired;
        }
        self.end(place, End::Killed);
    }

    /// Whether all voters but these have the last change of members on disk as committed. A member that is not needed by then is
    /// never needed again: an operator asks them before taking anything away.
    fn settled(&self, but: &[u64]) -> bool {
        let last = self.memberships.last_change();
        let voters = self.reference.model.members.voters();
        let knows = |id: &u64| {
            let durable = &self.hosts[place_of(*id)].durable;
            durable.vote.commit >= last || durable.snapshot >= last
        };
        voters.iter().filter(|id| !but.contains(id)).all(knows)
    }

    /// Sometimes the operator stops a member that it has removed.
    fn stop_removed_members(&mut self) {
        for place in 0..self.hosts.len() {
            let removed = self
                .reference
                .model
                .members
                .removed
                .contains(&(place as u64 + 1));
            let runs = self.hosts[place].lifecycle == Lifecycle::Runs;
            if removed && runs && self.rng.once_in(20) && self.settled(&[]) {
                self.hosts[place].lifecycle = Lifecycle::Retired;
                self.end(place, End::Stopped);
            }
        }
    }

    /// Loses a disk permanently, if the remaining members still have a quorum.
    pub(crate) fn lose(&mut self, place: usize) {
        if self.is_spare(place) {
            self.trace_line(|| format!("the disk of member {} is lost permanently", place + 1));
            self.hosts[place].lifecycle = Lifecycle::Lost;
            self.end(place, End::Killed);
        }
    }

    /// The folder of a member is deleted, and it starts again with its old flags, if the remaining members still have a quorum.
    pub(crate) fn wipe(&mut self, place: usize) {
        if self.is_spare(place) {
            self.empty(place);
        }
    }

    /// Deletes a member's folder.
    pub(super) fn empty(&mut self, place: usize) {
        self.trace_line(|| format!("the folder of member {} is deleted", place + 1));
        self.end(place, End::Killed);
        let host = &mut self.hosts[place];
        host.disk = SimDisk::new();
        host.is_power_failing = false;
        let held = std::mem::take(&mut host.durable);
        // Of one that was emptied before, the first disk is the one that others rely on.
        host.wiped.get_or_insert(held);
    }

    /// Folders are deleted until no majority has data, but for one of the first members: those that start with their old
    /// flags know of no others. Nothing can be served from now on, and nothing may be.
    pub(crate) fn majority_loss(&mut self) {
        let founders = usize::try_from(self.plan.members).unwrap_or(1);
        let whole = |place: &usize| {
            let host = &self.hosts[*place];
            self.is_member(*place) && host.lifecycle == Lifecycle::Runs && host.wiped.is_none()
        };
        let spared: Vec<usize> = (0..founders).filter(whole).collect();
        if spared.is_empty() || self.reference.last() <= 1 {
            return;
        }
        let spared = spared[self.rng.place(spared.len())];
        // It may come back after the others.
        self.end(spared, End::Killed);
        for place in 0..self.hosts.len() {
            let keeps = place >= founders && self.rng.once_in(2);
            if place != spared && !keeps && self.hosts[place].lifecycle == Lifecycle::Runs {
                self.empty(place);
            }
        }
    }

    /// Whether the remaining members have a quorum without this one, for any outcome of the pending changes.
    pub(super) fn is_spare(&self, place: usize) -> bool {
        let id = place as u64 + 1;
        let members = &self.reference.model.members;
        let voters = members.voters();
        // Before there is an entry, not all may know that the cluster has begun.
        if !members.records.contains_key(&id) || self.reference.last() <= 1 {
            return false;
        }
        let is_lost = |other: u64| {
            let host = &self.hosts[place_of(other)];
            other == id || host.lifecycle == Lifecycle::Lost || host.wiped.is_some()
        };
        let lost: Vec<u64> = voters.iter().copied().filter(|id| is_lost(*id)).collect();
        if !self.settled(&lost) {
            return false;
        }
        // One that has not started yet does not take part before a majority of the others has answered.
        let has_data = |id: &&u64| {
            let durable = &self.hosts[place_of(**id)].durable;
            durable.snapshot > 0 || !durable.terms.is_empty()
        };
        let left = voters.iter().filter(|id| !is_lost(**id));
        let mut left = left.filter(has_data).count();
        let mut all = voters.len();
        for change in self.memberships.open() {
            match change {
                MemberChange::Add(member) if member.learner => {}
                MemberChange::Add(_) | MemberChange::Promote { .. } => all += 1,
                MemberChange::Remove { id } if is_lost(*id) => {}
                MemberChange::Remove { .. } => left = left.saturating_sub(1),
                MemberChange::Update { .. } => {}
            }
        }
        left * 2 > all
    }
}

/// The index of a member's host.
pub(super) fn place_of(id: u64) -> usize {
    usize::try_from(id - 1).unwrap_or(usize::MAX)
}
