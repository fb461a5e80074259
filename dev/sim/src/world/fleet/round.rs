//! A leader's round: read the table and the members, ping the hosts, and propose the change that `fleet::voters` decides.
//! It follows `up/fleet/src/leader.rs`. Any step may be lost or late, and the leader may be deposed meanwhile.

use std::collections::BTreeMap;

use fleet::voters::{Candidate, Change, Contact, StoreMember, View};
use store_machine::MemberRecord;
use store_machine::command::MemberChange;
use store_machine::reply::Reply;
use store_member::response::{Body, Failure, MemberInfo};

use super::node::{self, Ping, Report};
use super::table::{self, Table};
use super::{Arrival, Waiter};
use crate::bugs::Bug;
use crate::clock::Time;
use crate::host::Lifecycle;
use crate::invariants::membership::AdminRequest;
use crate::invariants::{Check, voters};
use crate::plan::{MS, SECOND};
use crate::world::World;
use crate::world::operator::place_of;

const PING_TIMEOUT: Time = SECOND;

/// The pause between rounds for [`BUSY_TIME`] after a change.
const SHORT_PAUSE: Time = 150 * MS;
const BUSY_TIME: Time = 3 * SECOND;

/// Shorter than a member's own timeout, so that a change may be applied during a later round.
const ROUND_TIMEOUT: Time = 5 * SECOND;

/// The memory of a leader during one term.
#[derive(Debug, Default)]
pub(super) struct Lead {
    /// Its member's id, incarnation and term.
    tenure: (u64, u64, u64),
    /// When each node last had no copy or a current one, or was first pinged.
    current: BTreeMap<usize, Time>,
    /// Its applied index at the pings of the last round.
    applied: u64,
    /// The copies that the nodes reported in the last round.
    copies: BTreeMap<usize, u64>,
    busy_until: Time,
    round: Option<Round>,
}

#[derive(Debug, Default)]
struct Round {
    number: u64,
    began: Time,
    table: Table,
    members: Vec<MemberInfo>,
    /// The leader's applied index at the pings.
    applied: u64,
    /// The reports so far; `None` unless the pings are out.
    reports: Option<BTreeMap<usize, Report>>,
}

impl Lead {
    pub(super) fn is_pinging(&self) -> bool {
        self.round.as_ref().is_some_and(|it| it.reports.is_some())
    }

    /// The copy that a node reported before this list was read, if it is not in the list.
    fn gone(&self, node: usize, members: &[MemberInfo]) -> Option<u64> {
        let copy = self.copies.get(&node).copied();
        copy.filter(|copy| members.iter().all(|member| member.id != *copy))
    }

    fn has_gone(&self, members: &[MemberInfo]) -> bool {
        let mut nodes = self.copies.keys();
        nodes.any(|node| self.gone(*node, members).is_some())
    }

    fn has_caught_up(&self, report: &Report) -> bool {
        report.applied >= Some(self.applied)
    }

    /// A member that stays behind is replaced like a silent one.
    fn contact(&self, node: usize, report: Option<&Report>, now: Time, limit: Time) -> Contact {
        let behind = self.current.get(&node).map_or(0, |at| now - at);
        match report {
            Some(report) if behind < limit => Contact::Answered {
                member_id: report.copy,
                caught_up: self.has_caught_up(report),
            },
            _ => Contact::Silent { ms: behind / MS },
        }
    }
}

impl World {
    /// The id, incarnation and term of this node's member, if it claims to lead.
    fn tenure(&self, node: usize) -> Option<(u64, u64, u64)> {
        let host = &self.hosts[self.fleet.nodes[node].copy?];
        let member = host.member().filter(|member| member.is_leader())?;
        Some((host.id, host.incarnation, member.header().term))
    }

    fn applied_by(&self, id: u64) -> u64 {
        let member = self.hosts[place_of(id)].member();
        member.map_or(0, |member| member.machine().applied().0)
    }

    /// The lead whose current round has this number.
    fn lead_in(&mut self, node: usize, number: u64) -> Option<&mut Lead> {
        let lead = self.fleet.nodes[node].lead.as_mut()?;
        (lead.round.as_ref()?.number == number).then_some(lead)
    }

    pub(super) fn begin_round(&mut self, node: usize) {
        let before = self.fleet.nodes[node].lead.take();
        let Some(tenure) = self.tenure(node) else {
            return;
        };
        let mut lead = before.filter(|it| it.tenure == tenure).unwrap_or(Lead {
            tenure,
            applied: self.applied_by(tenure.0),
            ..Lead::default()
        });
        let is_busy = |round: &Round| self.now < round.began + ROUND_TIMEOUT;
        if !lead.round.as_ref().is_some_and(is_busy) {
            self.fleet.rounds += 1;
            let number = self.fleet.rounds;
            lead.round = Some(Round {
                number,
                began: self.now,
                ..Round::default()
            });
            self.ask_store(node, table::read(), Waiter::Round(number));
        }
        self.fleet.nodes[node].lead = Some(lead);
    }

    pub(super) fn round_answered(
        &mut self,
        node: usize,
        number: u64,
        outcome: Result<Body, Failure>,
    ) {
        let now = self.now;
        let is_hasty = self.bug == Some(Bug::GoneBeforeWrite);
        let Some(lead) = self.lead_in(node, number) else {
            return;
        };
        let Some(mut round) = lead.round.take() else {
            return;
        };
        match outcome {
            Ok(Body::Range(reply)) => {
                round.table = Table::read(&reply.kvs);
                lead.round = Some(round);
                self.ask_about_members(node, AdminRequest::List, Waiter::Round(number));
            }
            // A removed voter is needed until the others have its removal on disk as committed. A later write proves that.
            Ok(Body::Members(members)) if !is_hasty && lead.has_gone(&members) => {
                lead.round = Some(Round { members, ..round });
                let write = table::write(self.history.ops.len(), Vec::new(), Vec::new());
                self.ask_store(node, write, Waiter::Round(number));
            }
            Ok(Body::Members(members)) => self.ping(node, Round { members, ..round }),
            Ok(Body::Applied(Reply::Txn(_))) => self.ping(node, round),
            Ok(Body::Applied(Reply::Members(_))) => {
                lead.busy_until = now + BUSY_TIME;
                self.arrive(SHORT_PAUSE, node, Arrival::NextRound);
                self.tempt_power_cut(node);
            }
            // The leader has handed over, or a step has failed.
            _ => {}
        }
    }

    fn ping(&mut self, node: usize, mut round: Round) {
        let pinged = self.nodes_in(&round.table);
        let Some(mut lead) = self.fleet.nodes[node].lead.take() else {
            return;
        };
        for to in pinged {
            let ping = Ping {
                from: node,
                round: round.number,
                members: round.members.clone(),
                gone: lead.gone(to, &round.members),
            };
            self.send_to_node(node, to, || Arrival::Ping(ping.clone()));
        }
        self.arrive(
            PING_TIMEOUT,
            node,
            Arrival::Deadline {
                round: round.number,
            },
        );
        round.applied = self.applied_by(lead.tenure.0);
        round.reports = Some(BTreeMap::new());
        lead.round = Some(round);
        self.fleet.nodes[node].lead = Some(lead);
    }

    fn nodes_in(&self, table: &Table) -> Vec<usize> {
        let is_listed = |node: &usize| table.host(&node::id(*node)).is_some();
        (0..self.fleet.nodes.len()).filter(is_listed).collect()
    }

    pub(super) fn reported(
        &mut self,
        node: usize,
        number: u64,
        from: usize,
        report: Report,
    ) -> Check {
        let lead = self.lead_in(node, number);
        let Some(round) = lead.and_then(|lead| lead.round.as_mut()) else {
            return Ok(());
        };
        let Some(reports) = &mut round.reports else {
            return Ok(());
        };
        reports.insert(from, report);
        if reports.len() < round.table.hosts.len() {
            return Ok(());
        }
        self.decide_round(node, number)
    }

    pub(super) fn decide_round(&mut self, node: usize, number: u64) -> Check {
        let (now, tenure) = (self.now, self.tenure(node));
        let Some(lead) = self.lead_in(node, number).filter(|it| it.is_pinging()) else {
            return Ok(());
        };
        let (is_deposed, is_busy) = (tenure != Some(lead.tenure), now < lead.busy_until);
        let Some(mut round) = lead.round.take().filter(|_| !is_deposed) else {
            return Ok(());
        };
        let mut lead = std::mem::take(lead);
        let view = self.view(&mut lead, &mut round);
        self.delete_leavers(node, &round.table, &view);
        let change = view.next_change();
        lead.round = change.is_some().then_some(round);
        self.fleet.nodes[node].lead = Some(lead);
        let Some(change) = change else {
            if is_busy {
                self.arrive(SHORT_PAUSE, node, Arrival::NextRound);
            }
            return Ok(());
        };
        self.trace_line(|| format!("node {} decides {change:?} in {view:?}", node::id(node)));
        if let Change::Remove { id } = change {
            let owner = self.fleet.owners[place_of(id)];
            voters::removal(id, &view, &self.observe(owner))?;
        }
        let request = self.request_for(change);
        self.ask_about_members(node, request, Waiter::Round(number));
        Ok(())
    }

    /// Takes the round's reports into the leader's memory, and returns its view.
    fn view(&self, lead: &mut Lead, round: &mut Round) -> View {
        let reports = round.reports.take().unwrap_or_default();
        let mut hosts = Vec::new();
        lead.copies.clear();
        for node in self.nodes_in(&round.table) {
            let (id, report) = (node::id(node), reports.get(&node));
            lead.copies
                .extend(report.and_then(|it| Some((node, it.copy?))));
            let is_current = report.is_some_and(|it| it.copy.is_none() || lead.has_caught_up(it));
            if is_current || !lead.current.contains_key(&node) {
                lead.current.insert(node, self.now);
            }
            let contact = match report {
                None if self.bug == Some(Bug::SilenceIsLoss) => Contact::Answered {
                    member_id: None,
                    caught_up: false,
                },
                _ => lead.contact(node, report, self.now, self.plan.replace_after),
            };
            let leaving = round.table.host(&id).is_some_and(|host| host.leaving);
            hosts.push(Candidate {
                id,
                leaving,
                contact,
            });
        }
        lead.applied = round.applied;
        let is_dismissed = |id| reports.values().any(|it| it.dismissed == Some(id));
        let members = round.members.iter().map(|member| StoreMember {
            id: member.id,
            host: member.peer_urls.concat(),
            learner: member.learner,
            started: !member.name.is_empty() || is_dismissed(member.id),
        });
        View {
            leader: lead.tenure.0,
            members: members.collect(),
            hosts,
            voters_wanted: round.table.settings.voters,
            replace_after_ms: self.plan.replace_after / MS,
        }
    }

    fn delete_leavers(&mut self, node: usize, table: &Table, view: &View) {
        for host in table.hosts.iter().filter(|host| host.leaving) {
            let has_member = view.members.iter().any(|member| member.host == host.id);
            if !has_member || self.bug == Some(Bug::LeaverDeletedAtOnce) {
                let (guard, delete) = (table.unchanged(&host.key()), table::delete(&host.key()));
                let write = table::write(self.history.ops.len(), vec![guard], vec![delete]);
                self.ask_store(node, write, Waiter::Nobody);
            }
        }
    }

    fn request_for(&mut self, change: Change) -> AdminRequest {
        AdminRequest::Change(match change {
            Change::TransferLeadership { to } => return AdminRequest::HandOver(Some(to)),
            Change::Promote { id } => MemberChange::Promote { id },
            Change::Remove { id } => MemberChange::Remove { id },
            Change::Add { host } => MemberChange::Add(MemberRecord {
                id: self.reserve_member(&host),
                peer_urls: vec![host],
                learner: true,
                ..MemberRecord::default()
            }),
        })
    }

    /// Returns the id of a new member, which waits until the node with this id starts it.
    fn reserve_member(&mut self, owner: &str) -> u64 {
        let id = self.hosts.len() as u64 + 1;
        let mut config = self.config_of(id);
        config.joining = true;
        let mut host = self.new_host(id, config);
        host.lifecycle = Lifecycle::Retired;
        self.hosts.push(host);
        let owner = (0..self.fleet.nodes.len()).find(|node| node::id(*node) == owner);
        self.fleet.owners.push(owner.unwrap_or_default());
        id
    }
}
