//! The fleet's operator, who invites and removes hosts and chooses the number of voters, and the faults of whole hosts.

use super::FleetEvent;
use super::errands::Errand;
use super::node::{self, Node};
use super::round::Lead;
use crate::clock::Time;
use crate::invariants::voters;
use crate::plan::{MS, SECOND};
use crate::queue::Event;
use crate::world::World;

/// Listed hosts above which no more are invited: five voters, a copy and a spare.
const LISTED_MAX: usize = 7;

const NODES_MAX: usize = 20;

impl World {
    pub(super) fn fleet_operator(&mut self) {
        let next = self.rng.between(1, 2 * self.plan.fleet_every);
        let next = if self.net.is_fault_free { SECOND } else { next };
        self.after(next, Event::Fleet(FleetEvent::Operator));
        if self.fleet.table.hosts.is_empty() {
            return self.send_errand(Errand::Found);
        }
        if !self.net.is_fault_free {
            self.disturb_fleet();
        }
        if let Some(node) = self.next_to_remove() {
            self.fleet.nodes[node].must_leave = true;
            self.send_errand(Errand::Remove { node });
        }
    }

    fn disturb_fleet(&mut self) {
        let node = self.some_node();
        let nodes = &self.fleet.nodes;
        let has_room = self.fleet.table.hosts.len() < LISTED_MAX && nodes.len() < NODES_MAX;
        let is_alone = !(0..nodes.len()).any(|other| other != node && self.stays(other));
        match self.rng.below(20) {
            draw if has_room && (draw < 5 || is_alone && draw < 15) => self.invite(None),
            5..8 if !is_alone && nodes[node].invitation.is_none() => {
                self.fleet.nodes[node].must_leave = true;
            }
            8..10 => self.send_errand(Errand::ToggleVoters),
            10..13 => {
                // Often long enough to be replaced.
                let length = self.rng.between(100 * MS, 3 * self.plan.replace_after);
                self.outage(node, length);
            }
            13..16 => self.lose_store(node),
            16..19 if !is_alone && self.may_lose(node) => {
                self.switch_off_for_good(node);
                let name = &self.fleet.nodes[node].name;
                let is_taken = |it: &Node| it.name == *name && !it.is_gone();
                if !self.fleet.nodes.iter().any(is_taken) && self.rng.once_in(2) {
                    self.invite(Some(node));
                }
            }
            _ => {}
        }
    }

    /// A node that is not gone, most often the leader or the newest.
    fn some_node(&mut self) -> usize {
        let nodes = &self.fleet.nodes;
        let alive: Vec<_> = (0..nodes.len())
            .filter(|it| !nodes[*it].is_gone())
            .collect();
        let any = alive[self.rng.place(alive.len())];
        match self.rng.below(4) {
            0 => self.leader().map_or(any, |place| self.fleet.owners[place]),
            1 => alive[alive.len() - 1],
            _ => any,
        }
    }

    /// Whether a node is alive and listed, and is to remain so.
    fn stays(&self, node: usize) -> bool {
        let observed = self.observe(node);
        observed.is_listed && observed.is_alive && !self.fleet.nodes[node].must_leave
    }

    /// A host that is not marked as leaving yet. After the faults, dead hosts go until the others suffice for the target.
    pub(super) fn next_to_remove(&self) -> Option<usize> {
        let nodes = &self.fleet.nodes;
        let listed: Vec<_> = (0..nodes.len())
            .filter(|node| self.observe(*node).stays())
            .collect();
        let alive = listed.iter().filter(|it| !nodes[**it].is_gone()).count();
        let target = voters::target(listed.len(), self.fleet.table.settings.voters);
        let is_short = self.net.is_fault_free && alive < target;
        let find = |is: fn(&Node) -> bool| listed.iter().copied().find(|it| is(&nodes[*it]));
        find(|node| node.must_leave).or_else(|| find(Node::is_gone).filter(|_| is_short))
    }

    /// Sometimes a leader loses power just after a change, while its disk is slow to record that the change is committed.
    pub(super) fn tempt_power_cut(&mut self, node: usize) {
        if let Some(host) = self.fleet.nodes[node].copy
            && !self.net.is_fault_free
            && self.rng.once_in(4)
        {
            self.hosts[host].sync_max = 5 * SECOND;
            let delay = self.rng.between(MS, 500 * MS);
            self.after(delay, Event::Fleet(FleetEvent::PowerCut(node)));
            self.after(delay, Event::DiskRecovers { host });
        }
    }

    /// Sometimes a member loses its disk while it joins.
    pub(super) fn tempt_disk_loss(&mut self, node: usize) {
        if self.rng.once_in(4) {
            let longest = 2 * self.plan.delay_max + 4 * self.plan.sync_max;
            let delay = self.rng.between(MS, longest);
            self.after(delay, Event::Fleet(FleetEvent::DiskLoss(node)));
        }
    }

    /// The node keeps its key.
    pub(super) fn lose_store(&mut self, node: usize) {
        if self.may_lose(node) {
            self.trace_line(|| format!("node {} loses its store", node::id(node)));
            self.fleet.nodes[node].dismissed = None;
            self.delete_folder(node);
        }
    }

    pub(super) fn outage(&mut self, node: usize, length: Time) {
        self.trace_line(|| format!("node {} is off for {length} µs", node::id(node)));
        let state = &mut self.fleet.nodes[node];
        state.off_until = state.off_until.max(self.now + length);
        state.dismissed = None;
        if let Some(host) = state.copy {
            let end = self.power_cut();
            self.end(host, end);
            self.after(length, Event::Start { host });
        }
    }

    /// Whether a majority keeps its disks. A leader that has pinged may still count on this node, and no rule can
    /// protect a second voter that is lost while it is being promoted.
    fn may_lose(&self, node: usize) -> bool {
        let mut leads = self.fleet.nodes.iter().filter_map(|it| it.lead.as_ref());
        let copy = self.fleet.nodes[node].copy;
        !leads.any(Lead::is_pinging) && copy.is_none_or(|place| self.is_spare(place))
    }

    pub(crate) fn end_outages(&mut self) {
        for node in self.fleet.nodes.iter_mut().filter(|node| !node.is_gone()) {
            node.off_until = 0;
        }
    }
}
