//! The requests of clients and watchers, and their responses.

use store_machine::request::RangeEnd;
use store_member::Member;
use store_member::input::StreamEvent;
use store_member::response::{Body, Consistency, Failure};
use store_watch::batch::{Batch, StreamId};

use crate::agents::AgentEvent;
use crate::bugs::Bug;
use crate::clock::Time;
use crate::history::{OpId, OpKind};
use crate::invariants::Check;
use crate::plan::{MS, SECOND};
use crate::queue::Event;
use crate::watcher::Connection;
use crate::world::World;
use crate::world::fleet::{self, Ticket};
use crate::world::perform::done;

/// Responses a watcher can take at first.
const CREDIT: usize = 4;

impl World {
    /// Delay between a client and a member.
    pub(super) fn client_delay(&mut self) -> Time {
        let longest = if self.net.is_fault_free {
            MS
        } else {
            self.plan.delay_max
        };
        self.rng.skewed(50, longest)
    }

    /// A client sends its next request.
    pub(super) fn client(&mut self, number: usize) {
        if self.quiet || self.clients[number].waits_for.is_some() {
            return;
        }
        let revision = self.reference.model.revision();
        let client = &mut self.clients[number];
        let kind = self
            .workload
            .next(&self.plan, &mut self.rng, &self.history, client, revision);
        let op = self.history.ask(self.now, number, kind);
        client.waits_for = Some(op);
        let host = client.host;
        if self.net.is_fault_free || !self.rng.per_mille(self.plan.drop) {
            let delay = self.client_delay();
            self.after(delay, Event::Request { host, op });
        }
        // Shorter than the members' own timeout most of the time, so that answers come too late.
        let timeout = self.rng.between(300 * MS, 8 * SECOND);
        self.after(timeout, Event::Timeout { client: number, op });
    }

    /// A request arrives at a member.
    pub(super) fn request(&mut self, host: usize, op: OpId) {
        let mut kind = self.history.ops[op.0].kind.clone();
        let leads = self.hosts[host].member().is_some_and(Member::is_leader);
        let careless = match self.bug {
            Some(Bug::ReadWithoutRound) => leads,
            Some(Bug::ReadFromFollower) => !leads,
            _ => false,
        };
        if careless && let OpKind::Range(_, consistency) | OpKind::Txn(_, consistency) = &mut kind {
            *consistency = Consistency::Serializable;
        }
        let in_steps = match &kind {
            OpKind::Range(range, _) => range.keys.end != RangeEnd::Single,
            OpKind::Txn(txn, _) => txn.has_ranges(),
            _ => false,
        };
        if in_steps && let Some(incarnation) = &self.hosts[host].up {
            let arrival = (incarnation.applied, incarnation.last_header.0);
            self.arrivals.insert(op.0, arrival);
        }
        let sent_to = (host, self.hosts[host].incarnation);
        self.history.ops[op.0].sent_to = Some(sent_to);
        self.deliver(host, kind.input(op));
    }

    /// An answer arrives, perhaps too late for its client to wait for it.
    pub(super) fn answer(&mut self, id: OpId, revision: i64, outcome: &Result<Body, Failure>) {
        let client = self.history.ops[id.0].client;
        if matches!(outcome, Ok(_) | Err(Failure::Refused(_))) {
            self.history.learn(id, revision);
            self.history.done += u64::from(done(outcome));
        }
        if client == fleet::CLIENT {
            return self.fleet_answered(Ticket::Op(id), outcome);
        }
        if self.clients[client].waits_for != Some(id) {
            return;
        }
        self.clients[client].waits_for = None;
        match outcome {
            Ok(Body::KeepAlive(0)) => self.clients[client].lease = None,
            Err(failure) if !matches!(failure, Failure::Refused(_)) => self.switch_member(client),
            _ => {}
        }
        self.schedule_next(client);
    }

    pub(super) fn timeout(&mut self, client: usize, op: OpId) {
        if self.clients[client].waits_for == Some(op) {
            self.clients[client].waits_for = None;
            self.switch_member(client);
            self.schedule_next(client);
        }
    }

    fn switch_member(&mut self, client: usize) {
        self.clients[client].host = self.some_host();
    }

    fn schedule_next(&mut self, client: usize) {
        let delay = self.rng.skewed(100, self.plan.think_max);
        self.after(delay, Event::Client { client });
    }

    /// A watcher checks its connection.
    pub(super) fn watcher(&mut self, number: usize) {
        let delay = self.rng.between(50 * MS, 2 * SECOND);
        self.after(delay, Event::Watcher { watcher: number });
        let Some(connection) = &mut self.watchers[number].connection else {
            self.connect(number);
            return;
        };
        let owed = std::mem::take(&mut connection.owed);
        let host = connection.host;
        if owed > 0 {
            self.send_to_stream(number, StreamEvent::Credit(owed));
        }
        // A member that does not know of its removal delivers no new events.
        let leaves = self.net.is_fault_free && !self.is_member(host);
        match self.rng.below(10) {
            draw if leaves || (draw == 0 && !self.quiet) => {
                self.send_to_stream(number, StreamEvent::Closed);
                self.watchers[number].connection = None;
                self.connect(number);
            }
            1..4 => self.send_to_stream(number, StreamEvent::Progress),
            _ => {}
        }
    }

    fn connect(&mut self, number: usize) {
        let host = self.some_host();
        if self.hosts[host].up.is_none() {
            return;
        }
        self.streams_made += 1;
        let stream = StreamId(self.streams_made);
        self.streams.insert(stream, number);
        self.watchers[number].connection = Some(Connection {
            host,
            incarnation: self.hosts[host].incarnation,
            stream,
            owed: 0,
            up: self.now,
            down: self.now,
        });
        let mut spec = self.watchers[number].spec();
        if self.bug == Some(Bug::ResumeSkipsOne) && spec.start.0 > 0 {
            spec.start = spec.start.next();
        }
        self.send_to_stream(number, StreamEvent::Opened { credit: CREDIT });
        self.send_to_stream(number, StreamEvent::Create(spec));
    }

    /// Events shown to all watchers.
    pub(crate) fn shown_events(&self) -> u64 {
        self.watchers
            .iter()
            .map(|watcher| watcher.shown.events)
            .sum()
    }

    /// A process is gone, and its streams with it.
    pub(super) fn cut_streams(&mut self, host: usize, incarnation: u64) {
        let gone = AgentEvent::Gone { host, incarnation };
        self.after(MS, Event::Agents(gone));
        for watcher in 0..self.watchers.len() {
            let Some(connection) = self.watchers[watcher].connection else {
                continue;
            };
            if connection.host == host && connection.incarnation == incarnation {
                let at = connection.down.max(self.now + MS);
                let stream = connection.stream;
                self.queue.push(at, Event::StreamEnd { watcher, stream });
            }
        }
    }

    pub(super) fn stream_ended(&mut self, watcher: usize, stream: StreamId) {
        let here = |connection: &Connection| connection.stream == stream;
        if self.watchers[watcher].connection.as_ref().is_some_and(here) {
            self.watchers[watcher].connection = None;
            self.streams.remove(&stream);
            self.connect(watcher);
        }
    }

    /// A batch arrives at its watcher.
    pub(super) fn shown(&mut self, number: usize, stream: StreamId, batch: &Batch) -> Check {
        let watcher = &mut self.watchers[number];
        let Some(connection) = &mut watcher.connection else {
            return Ok(());
        };
        if connection.stream != stream {
            return Ok(());
        }
        watcher.shown.take(&self.reference.model, batch)?;
        connection.owed += 1;
        let ended = matches!(batch, Batch::Compacted { .. } | Batch::Refused { .. });
        let starves = self.rng.once_in(3);
        if ended {
            self.send_to_stream(number, StreamEvent::Closed);
            self.watchers[number].connection = None;
            self.connect(number);
        } else if !starves {
            let owed = std::mem::take(&mut connection.owed);
            self.send_to_stream(number, StreamEvent::Credit(owed));
        }
        Ok(())
    }

    /// Sends a watch stream's event to the process that serves the stream.
    pub(super) fn send_to_stream(&mut self, watcher: usize, event: StreamEvent) {
        let delay = self.rng.skewed(50, self.plan.delay_max);
        let Some(connection) = &mut self.watchers[watcher].connection else {
            return;
        };
        connection.up = connection.up.max(self.now + delay);
        let (host, incarnation, stream) =
            (connection.host, connection.incarnation, connection.stream);
        self.queue.push(
            connection.up,
            Event::Stream {
                host,
                incarnation,
                stream,
                event,
            },
        );
    }
}
