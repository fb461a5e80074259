//! A host of the fleet: it starts and discards members as the leader's pings tell it. It follows `up/fleet/src/orders.rs`.

use std::collections::BTreeSet;

use store_member::response::MemberInfo;

use super::round::Lead;
use super::{Arrival, Fleet};
use crate::clock::Time;
use crate::host::Lifecycle;
use crate::host::open::End;
use crate::invariants::{Check, voters};
use crate::world::World;
use crate::world::operator::place_of;

#[derive(Debug, Default)]
pub(super) struct Node {
    pub(super) name: String,
    /// The invitation with which it tries to join, until it has an answer.
    pub(super) invitation: Option<u64>,
    /// The place of the member in its folder.
    pub(super) copy: Option<usize>,
    /// The last member whose folder it discarded. A restart forgets it.
    pub(super) dismissed: Option<u64>,
    /// It is switched off until then; `Time::MAX` = for good.
    pub(super) off_until: Time,
    /// The operator wants it removed.
    pub(super) must_leave: bool,
    pub(super) lead: Option<Lead>,
}

#[derive(Clone, Debug)]
pub(crate) struct Ping {
    pub(super) from: usize,
    pub(super) round: u64,
    pub(super) members: Vec<MemberInfo>,
    /// The receiver's copy, if that member has been removed.
    pub(super) gone: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Report {
    pub(super) copy: Option<u64>,
    pub(super) applied: Option<u64>,
    pub(super) dismissed: Option<u64>,
}

impl Node {
    pub(super) fn founder() -> Self {
        Self {
            name: String::from("h1"),
            copy: Some(0),
            ..Self::default()
        }
    }

    pub(super) const fn is_gone(&self) -> bool {
        self.off_until == Time::MAX
    }
}

impl Fleet {
    /// Whether the member at `place` is on a node that is switched off.
    pub(crate) fn is_off(&self, place: usize, now: Time) -> bool {
        let node = self.owners.get(place);
        node.is_some_and(|node| self.nodes[*node].off_until > now)
    }
}

impl World {
    /// A node and its member are one process.
    pub(super) fn node_runs(&self, node: usize) -> bool {
        let node = &self.fleet.nodes[node];
        node.off_until <= self.now && node.copy.is_none_or(|place| self.hosts[place].up.is_some())
    }

    pub(super) fn node_is_paused(&self, node: usize) -> bool {
        let copy = self.fleet.nodes[node].copy;
        let process = copy.and_then(|place| self.hosts[place].up.as_ref());
        process.is_some_and(|process| process.paused.is_some())
    }

    pub(super) fn pinged(&mut self, node: usize, ping: &Ping) -> Check {
        if self.fleet.nodes[node].invitation.is_some() {
            return Ok(());
        }
        let state = &self.fleet.nodes[node];
        let host = state.copy.map(|place| &self.hosts[place]);
        let member = host.and_then(|host| host.member());
        let report = Report {
            copy: host.map(|host| host.id),
            applied: member.map(|member| member.machine().applied().0),
            dismissed: state.dismissed,
        };
        self.send_to_node(node, ping.from, || Arrival::Report {
            round: ping.round,
            from: node,
            report,
        });
        match self.fleet.nodes[node].copy {
            Some(place) if ping.gone == report.copy => {
                voters::discarded(self.hosts[place].id, &self.reference.model.members)?;
                self.dismiss(place);
                Ok(())
            }
            _ => self.start_listed_member(node, &ping.members),
        }
    }

    /// Starts the member that waits for this node. A joining member knows only the peers that it was started with, so
    /// it starts again when the list changes.
    fn start_listed_member(&mut self, node: usize, members: &[MemberInfo]) -> Check {
        let is_own = |member: &&MemberInfo| member.peer_urls.contains(&id(node));
        let Some(own) = members.iter().find(is_own).filter(|it| it.name.is_empty()) else {
            return Ok(());
        };
        let place = place_of(own.id);
        let others = members.iter().filter(|member| member.id != own.id);
        let peers: Vec<_> = others.cloned().chain([World::named(own.id)]).collect();
        let state = &mut self.fleet.nodes[node];
        let host = &self.hosts[place];
        let is_due = match state.copy {
            None => state.dismissed != Some(own.id),
            Some(copy) => {
                let is_empty = host
                    .member()
                    .is_some_and(|it| it.machine().applied().0 == 0);
                let is_stale = ids(&host.config.members) != ids(&peers);
                copy == place && is_empty && is_stale
            }
        };
        if !is_due {
            return Ok(());
        }
        state.copy = Some(place);
        self.end(place, End::Stopped);
        self.hosts[place].config.members = peers;
        self.hosts[place].lifecycle = Lifecycle::Runs;
        self.tempt_disk_loss(node);
        self.start(place)
    }

    /// The node discards the folder of a member that was removed or has lost its data.
    pub(in crate::world) fn dismiss(&mut self, place: usize) {
        let Some(&node) = self.fleet.owners.get(place) else {
            return;
        };
        self.delete_folder(node);
        self.fleet.nodes[node].dismissed = Some(self.hosts[place].id);
    }

    pub(super) fn delete_folder(&mut self, node: usize) {
        let Some(place) = self.fleet.nodes[node].copy.take() else {
            return;
        };
        let host = &mut self.hosts[place];
        if host.durable.snapshot > 0 || !host.durable.terms.is_empty() {
            // An earlier disk was a learner's, and no decision relied on it.
            host.wiped = None;
        }
        host.lifecycle = Lifecycle::Lost;
        self.empty(place);
    }

    pub(super) fn switch_off_for_good(&mut self, node: usize) {
        self.trace_line(|| format!("node {} is gone", id(node)));
        self.delete_folder(node);
        let state = &mut self.fleet.nodes[node];
        state.off_until = Time::MAX;
        state.invitation = None;
        state.lead = None;
    }
}

/// A node's id in the table, and the peer URL of its members.
pub(super) fn id(node: usize) -> String {
    format!("p{}", node + 1)
}

fn ids(members: &[MemberInfo]) -> BTreeSet<u64> {
    members.iter().map(|member| member.id).collect()
}
