//! A fleet of `muster up` hosts, whose leader changes the store's members by the real `fleet::voters`.
//! Hosts join by the real `fleet::admission`.
//!
//! A `Host` of the world is one member of the store. A [`Node`] is a host of the fleet, and runs several members in turn.
//! The leader's work is in `fleet/round.rs`, a node's in `fleet/node.rs`, changes of the table in `fleet/errands.rs`, and
//! the operator and the fleet's own faults in `fleet/operator.rs`.

mod errands;
mod node;
mod operator;
mod round;
mod table;

use std::collections::BTreeMap;

use store_member::response::{Body, Failure};

use crate::history::{OpId, OpKind};
use crate::invariants::membership::AdminRequest;
use crate::invariants::voters::{self, Observed};
use crate::invariants::{Check, joins};
use crate::plan::{MS, SECOND};
use crate::queue::Event;
use crate::world::World;
use errands::Errand;
use node::{Node, Ping, Report};
use table::Table;

/// The client number of the fleet's requests in the history.
pub(super) const CLIENT: usize = usize::MAX;

/// Time between two rounds of a leader, and between two attempts to join.
const TICK: u64 = 2 * SECOND;

/// After the faults: enough for two replacements in a row and some thirty rounds.
const WANTED_WITHIN: u64 = 120 * SECOND;

#[derive(Debug)]
pub(crate) enum FleetEvent {
    Operator,
    /// A node has been deleted from the table.
    Exit(usize),
    Tick(usize),
    PowerCut(usize),
    DiskLoss(usize),
    /// An event for a node's process.
    At(usize, Arrival),
}

#[derive(Debug)]
pub(crate) enum Arrival {
    /// The node's own member answers.
    Answer(Waiter, Result<Body, Failure>),
    NextRound,
    Ping(Ping),
    Report {
        round: u64,
        from: usize,
        report: Report,
    },
    /// The leader stops waiting for reports.
    Deadline {
        round: u64,
    },
}

/// A request to the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Ticket {
    Op(OpId),
    Order(usize),
}

/// The task that waits for an answer.
#[derive(Debug)]
pub(crate) enum Waiter {
    Round(u64),
    ErrandRead(Errand),
    ErrandWrite(Errand),
    Nobody,
}

/// Empty in a world without a fleet.
#[derive(Debug, Default)]
pub(crate) struct Fleet {
    nodes: Vec<Node>,
    /// The node of each member, by place.
    owners: Vec<usize>,
    asked: BTreeMap<Ticket, (usize, Waiter)>,
    rounds: u64,
    invitations: u64,
    /// The table as it is committed.
    table: Table,
    pub(crate) joins: joins::Joins,
}

impl Fleet {
    /// A single host that runs the first member.
    pub(super) fn founded() -> Self {
        Self {
            nodes: vec![Node::founder()],
            owners: vec![0],
            ..Self::default()
        }
    }

    pub(crate) const fn exists(&self) -> bool {
        !self.nodes.is_empty()
    }

    /// The end of a link at which the member at `place` is.
    pub(super) fn link_end(&self, place: usize) -> usize {
        self.owners.get(place).copied().unwrap_or(place)
    }

    /// The places of the members that have a folder.
    pub(crate) fn copies(&self) -> Vec<usize> {
        self.nodes.iter().filter_map(|node| node.copy).collect()
    }

    pub(crate) const fn len(&self) -> usize {
        self.nodes.len()
    }
}

impl World {
    pub(super) fn begin_fleet(&mut self) {
        if self.fleet.exists() {
            self.after(TICK, Event::Fleet(FleetEvent::Tick(0)));
            self.after(SECOND, Event::Fleet(FleetEvent::Operator));
        }
    }

    pub(super) fn handle_fleet_event(&mut self, event: FleetEvent) -> Check {
        match event {
            // Requests end before the last checks, which want each of them answered.
            _ if self.quiet => {}
            FleetEvent::Operator => self.fleet_operator(),
            FleetEvent::Exit(node) => self.switch_off_for_good(node),
            FleetEvent::PowerCut(_) | FleetEvent::DiskLoss(_) if self.net.is_fault_free => {}
            FleetEvent::PowerCut(node) => self.outage(node, 100 * MS),
            FleetEvent::DiskLoss(node) => self.lose_store(node),
            FleetEvent::Tick(node) => {
                let next = self.rng.between(TICK, TICK + 100 * MS);
                self.after(next, Event::Fleet(FleetEvent::Tick(node)));
                if self.node_runs(node) && !self.node_is_paused(node) {
                    self.try_to_join(node);
                    self.begin_round(node);
                }
            }
            FleetEvent::At(node, _) if !self.node_runs(node) => {}
            FleetEvent::At(node, arrival) if self.node_is_paused(node) => {
                let delay = self.rng.between(MS, 200 * MS);
                self.arrive(delay, node, arrival);
            }
            FleetEvent::At(node, arrival) => return self.arrived(node, arrival),
        }
        Ok(())
    }

    fn arrived(&mut self, node: usize, arrival: Arrival) -> Check {
        match arrival {
            Arrival::Answer(Waiter::Round(round), outcome) => {
                self.round_answered(node, round, outcome);
                Ok(())
            }
            Arrival::Answer(Waiter::ErrandRead(errand), Ok(Body::Range(reply))) => {
                self.decide_errand(node, errand, &Table::read(&reply.kvs))
            }
            Arrival::Answer(Waiter::ErrandWrite(errand), Ok(body)) => {
                self.errand_written(node, errand, &body);
                Ok(())
            }
            Arrival::Answer(..) => Ok(()),
            Arrival::NextRound => {
                self.begin_round(node);
                Ok(())
            }
            Arrival::Ping(ping) => self.pinged(node, &ping),
            Arrival::Report {
                round,
                from,
                report,
            } => self.reported(node, round, from, report),
            Arrival::Deadline { round } => self.decide_round(node, round),
        }
    }

    fn arrive(&mut self, delay: u64, node: usize, arrival: Arrival) {
        self.after(delay, Event::Fleet(FleetEvent::At(node, arrival)));
    }

    /// Sends a message to another node. It may be lost, doubled or late.
    fn send_to_node(&mut self, from: usize, to: usize, arrival: impl Fn() -> Arrival) {
        let arrivals = if from == to {
            [Some(self.now), None]
        } else {
            self.net
                .send(self.now, (from, to), &self.plan, &mut self.rng)
        };
        for at in arrivals.into_iter().flatten() {
            self.arrive(at - self.now, to, arrival());
        }
    }

    /// A node asks its own member, and the request is checked like any client's.
    fn ask_store(&mut self, node: usize, kind: OpKind, waiter: Waiter) {
        let Some(host) = self.fleet.nodes[node].copy else {
            return;
        };
        let op = self.history.ask(self.now, CLIENT, kind);
        self.fleet.asked.insert(Ticket::Op(op), (node, waiter));
        let delay = self.rng.between(1, MS);
        self.after(delay, Event::Request { host, op });
    }

    fn ask_about_members(&mut self, node: usize, request: AdminRequest, waiter: Waiter) {
        let Some(host) = self.fleet.nodes[node].copy else {
            return;
        };
        let order = self.memberships.ask(request);
        self.fleet
            .asked
            .insert(Ticket::Order(order), (node, waiter));
        let delay = self.rng.between(1, MS);
        self.after(delay, Event::AdminRequest { host, order });
    }

    pub(super) fn fleet_answered(&mut self, ticket: Ticket, outcome: &Result<Body, Failure>) {
        if let Some((node, waiter)) = self.fleet.asked.remove(&ticket) {
            self.arrive(0, node, Arrival::Answer(waiter, outcome.clone()));
        }
    }

    /// A transaction has been committed, and may have changed the table.
    pub(super) fn fleet_committed(&mut self) -> Check {
        let model = &self.reference.model;
        let events = model.events(model.revision());
        if !events.iter().any(|event| table::has(&event.kv.key)) {
            return Ok(());
        }
        let table = Table::read(&model.everything(model.revision()));
        let before = std::mem::replace(&mut self.fleet.table, table);
        for node in 0..self.fleet.nodes.len() {
            let id = node::id(node);
            match (before.host(&id), self.fleet.table.host(&id)) {
                (None, Some(_)) => self.fleet.joins.listed(node)?,
                (Some(host), None) => {
                    let observed = self.observe(node);
                    joins::unlisted(&observed, host.leaving)?;
                    self.after(MS, Event::Fleet(FleetEvent::Exit(node)));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The truth about a node.
    fn observe(&self, node: usize) -> Observed {
        let id = node::id(node);
        let mut members = self.reference.model.members.records.values();
        let member = members.find(|member| member.peer_urls.contains(&id));
        let host = self.fleet.table.host(&id);
        let node = &self.fleet.nodes[node];
        Observed {
            is_listed: host.is_some(),
            is_leaving: host.is_some_and(|host| host.leaving),
            is_alive: !node.is_gone(),
            is_joining: node.invitation.is_some(),
            member: member.map(|member| member.id),
            votes: member.is_some_and(|member| !member.learner),
            copy: node.copy.map(|place| self.hosts[place].id),
        }
    }

    fn has_wanted_members(&self) -> Check {
        let nodes = 0..self.fleet.nodes.len();
        let nodes: Vec<_> = nodes.map(|node| self.observe(node)).collect();
        voters::wanted(&nodes, self.fleet.table.settings.voters)
    }

    /// After the faults, the fleet reaches the wanted members and keeps them.
    pub(super) fn settle_fleet(&mut self) -> Check {
        if !self.fleet.exists() {
            return Ok(());
        }
        // Requests from the time of the faults end, and the operator removes dead hosts.
        self.run(self.now + 10 * SECOND)?;
        let until = self.now + WANTED_WITHIN;
        while (self.has_wanted_members().is_err() || self.next_to_remove().is_some())
            && self.now < until
        {
            self.run(self.now + SECOND)?;
        }
        self.has_wanted_members()?;
        let changes = self.memberships.changes();
        self.run(self.now + self.plan.replace_after + 3 * TICK)?;
        voters::rests(changes, self.memberships.changes())
    }
}
