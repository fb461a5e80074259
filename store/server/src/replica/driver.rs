//! The main loop: drains the inbox, steps the member and performs its effects.
//!
//! The holder of the driver lock owns the [`Member`]. That is nearly always the driver thread, which waits only for the
//! inbox, never for the disk. `ARCHITECTURE.md` traces the path of one write.

pub(crate) mod inbox;
pub(crate) mod lock;
mod notices;
pub(crate) mod outbox;
mod replies;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::channel::mpsc;
use store_machine::auth::Auth;
use store_member::effects::{Effects, Fatal};
use store_member::input::{Input, StreamEvent, Token};
use store_member::response::{Failure, Header};
use store_member::{Member, Moment};
use store_watch::batch::{Batch, StreamId};
use tokio::sync::oneshot;

use crate::process::counters::Counters;
use crate::process::delays::Cause;
use crate::process::fatal::Exit;
use crate::process::manager::Manager;
use crate::replica::auth_view::AuthView;
use crate::replica::disk::{DiskQueue, DiskTask};
use crate::replica::driver::inbox::{DriverMessage, Inbox, Outcome, Request};
use crate::replica::driver::outbox::Outbox;
use crate::replica::driver::replies::Replies;

/// Maximum messages per turn. Allows large disk batches while keeping a turn under about 10 ms.
const TURN_INPUTS_MAX: usize = 4_096;

/// Time for a removed member's last responses to reach their clients, many times the duration of a socket write.
const EXIT_GRACE: Duration = Duration::from_millis(200);

pub(crate) struct Driver {
    member: Member,
    inbox: Arc<Inbox>,
    disk: Arc<DiskQueue>,
    outbox: Arc<Outbox>,
    counters: Arc<Counters>,
    auth: Arc<AuthView>,
    /// The state last published to `auth`.
    auth_published: Arc<Auth>,
    /// The instant that corresponds to [`Moment`] 0.
    epoch: Instant,
    waiting: PendingRequests,
    replies: Replies,
    streams: HashMap<StreamId, mpsc::UnboundedSender<(Header, Batch)>>,
    effects: Effects,
    /// See [`Driver::with_slow_turn`].
    slow_turn: Duration,
    /// See [`Counters::has_short_history`].
    short_history_folders: &'static [&'static str],
    manager: Option<Arc<dyn Manager>>,
    /// The manager was told that the member has ended. It gets no further input.
    dismissed: bool,
}

impl Driver {
    pub(crate) fn new(
        member: Member,
        inbox: Arc<Inbox>,
        disk: Arc<DiskQueue>,
        outbox: Arc<Outbox>,
        counters: Arc<Counters>,
        auth: Arc<AuthView>,
        epoch: Instant,
    ) -> Self {
        let auth_published = Arc::clone(member.machine().auth());
        auth.set(&auth_published);
        publish_caught_up(&member, &counters);
        Self {
            member,
            inbox,
            disk,
            outbox,
            counters,
            auth,
            auth_published,
            epoch,
            waiting: PendingRequests::default(),
            replies: Replies::new(),
            streams: HashMap::new(),
            effects: Effects::default(),
            slow_turn: Duration::ZERO,
            short_history_folders: &[],
            manager: None,
            dismissed: false,
        }
    }

    /// Processes the messages in one or more turns. Returns false if they include `Stop`.
    pub(crate) fn turns(&mut self, messages: &mut Vec<DriverMessage>) -> bool {
        let started = Instant::now();
        let mut stop = false;
        let mut left = messages.drain(..);
        loop {
            if self.dismissed {
                // Dropping a request fails it with `Stopped`.
                return !stop && left.all(|message| !matches!(message, DriverMessage::Stop));
            }
            let now = moment(self.epoch);
            for message in left.by_ref().take(TURN_INPUTS_MAX) {
                self.counters.inputs.add(1);
                stop |= matches!(message, DriverMessage::Stop);
                self.step_member(now, message);
            }
            self.end_turn(now);
            if left.len() == 0 {
                break;
            }
        }
        drop(left);
        self.publish_counts();
        self.record_turn(started, started.elapsed());
        !stop
    }

    /// Logs a warning for turns longer than `slow_turn`. Zero disables the warning.
    pub(crate) const fn with_slow_turn(mut self, slow_turn: Duration) -> Self {
        self.slow_turn = slow_turn;
        self
    }

    pub(crate) const fn with_short_history(mut self, folders: &'static [&'static str]) -> Self {
        self.short_history_folders = folders;
        self
    }

    pub(crate) fn with_manager(mut self, manager: Option<Arc<dyn Manager>>) -> Self {
        self.manager = manager;
        self
    }

    /// Records the duration of a turn.
    fn record_turn(&self, started: Instant, took: Duration) {
        self.counters.turn.observe(took);
        self.counters.delays.record(Cause::Driver, started, took);
        if !self.slow_turn.is_zero() && took > self.slow_turn {
            self.counters.slow_turns.add(1);
            tracing::warn!(?took, expected = ?self.slow_turn, "store event loop iteration took too long");
        }
    }

    /// The member's next deadline.
    pub(crate) fn wake_at(&self) -> Option<Instant> {
        let now = moment(self.epoch);
        match self.member.next_deadline(now) {
            _ if self.dismissed => None,
            Moment::NEVER => None,
            deadline => Some(self.epoch + Duration::from_millis(deadline.0)),
        }
    }

    fn step_member(&mut self, now: Moment, message: DriverMessage) {
        let input = match message {
            DriverMessage::Request { request, reply_tx } => {
                let token = self.waiting.add(reply_tx);
                match request {
                    Request::Propose(command) => Input::Propose { token, command },
                    Request::LeaseGrant {
                        id,
                        ttl_seconds,
                        actor,
                    } => Input::LeaseGrant {
                        token,
                        id,
                        ttl_seconds,
                        actor,
                    },
                    Request::TransferLeadership(to) => Input::TransferLeadership { token, to },
                    Request::Read(read, consistency) => Input::Read {
                        token,
                        read,
                        consistency,
                    },
                }
            }
            DriverMessage::OpenStream {
                stream,
                credit,
                batches,
            } => {
                self.streams.insert(stream, batches);
                Input::Watch {
                    stream,
                    event: StreamEvent::Opened { credit },
                }
            }
            DriverMessage::Stream { stream, event } => {
                if matches!(event, StreamEvent::Closed) {
                    self.streams.remove(&stream);
                }
                Input::Watch { stream, event }
            }
            DriverMessage::Synced(number) => Input::Synced { number },
            DriverMessage::Peer { from, message } => Input::PeerMessage { from, message },
            DriverMessage::PeerUnreachable(member) => Input::PeerUnreachable { member },
            DriverMessage::PeerDown(member) => Input::PeerDown { member },
            DriverMessage::SnapshotSynced => Input::SnapshotSynced,
            DriverMessage::SnapshotFailed => Input::SnapshotFailed,
            DriverMessage::DiskFull => Input::DiskFull,
            DriverMessage::DiskFree => Input::DiskFree,
            DriverMessage::Stop => return,
        };
        self.member.step(now, input, &mut self.effects);
    }

    fn end_turn(&mut self, now: Moment) {
        while let Some(token) = self.member.next_long_read()
            && self.waiting.is_abandoned(token)
        {
            let abandoned = Input::Abandoned { token };
            self.member.step(now, abandoned, &mut self.effects);
        }
        self.member.settle(now, &mut self.effects);
        self.perform();
    }

    /// Performs a turn's effects. Disk work is queued first, so that it overlaps with the rest.
    fn perform(&mut self) {
        // Publish the auth state before any reply, so an acknowledged permission change is already enforced.
        let auth = self.member.machine().auth();
        if !Arc::ptr_eq(auth, &self.auth_published) {
            self.auth_published = Arc::clone(auth);
            self.auth.set(auth);
        }
        let effects = &mut self.effects;
        if !effects.appends.is_empty() || effects.snapshot.is_some() || effects.purge.is_some() {
            let appends = effects.appends.drain(..).map(DiskTask::Append);
            let snapshot = effects.snapshot.take().map(DiskTask::Snapshot);
            let purge = effects.purge.take().map(DiskTask::Purge);
            self.disk.submit(appends.chain(snapshot).chain(purge));
        }
        if !effects.sends.is_empty() {
            self.outbox.send(effects.sends.drain(..));
        }
        self.replies.send(effects.replies.drain(..).map(|reply| {
            let response = self.waiting.remove(reply.token)?;
            Some((response, (reply.header, reply.outcome)))
        }));
        if !effects.watch.is_empty() {
            let header = self.member.header();
            for (stream, batch) in effects.watch.drain(..) {
                if let Some(batches) = self.streams.get(&stream) {
                    // The receiver may be gone. Its `Closed` event is then already queued.
                    let _ = batches.unbounded_send((header, batch));
                }
            }
        }
        if std::mem::take(&mut effects.end_streams) {
            // Dropping the senders makes each handler close its stream.
            self.streams.clear();
        }
        for notice in effects.notices.drain(..) {
            notices::log(notice);
        }
        if std::mem::take(&mut effects.members_changed) {
            let former = self.member.removed_members().clone();
            self.outbox.set_members(&self.member.members(), former);
        }
        if let Some(fatal) = effects.fatal.take() {
            let is_bug = matches!(fatal, Fatal::Undecodable { .. } | Fatal::Members { .. });
            let Some(manager) = self.manager.as_ref().filter(|_| !is_bug) else {
                self.end(&fatal);
            };
            manager.dismissed(fatal.to_string());
            self.dismissed = true;
            self.waiting.drain().for_each(drop);
            self.streams.clear();
        }
    }

    fn publish_counts(&self) {
        let counts = self.member.counts();
        let machine = self.member.machine();
        let counters = &self.counters;
        counters.turns.add(1);
        counters.work.set(&counts.work);
        let has_leader = counts.leader != 0;
        if has_leader != (counters.leader.get() != 0) {
            counters.delays.record_leader(has_leader, Instant::now());
        }
        if counts.leader != counters.leader.get() {
            counters.leader_since_ms.set(agent::clock::unix_millis());
        }
        counters.leader.set(counts.leader);
        counters.term.set(counts.term);
        counters.learner.set(self.member.is_learner().into());
        counters.published.set(self.member.is_published().into());
        counters.leader_changes.set(counts.leader_changes);
        counters.proposals_committed.set(counts.committed_index);
        counters.proposals_applied.set(counts.applied_index);
        counters.proposals_pending.set(counts.proposals_pending);
        counters.proposals_failed.set(counts.proposals_failed);
        counters.leases_expired.set(counts.leases_expired);
        counters.space_warned.set(counts.space_warned);
        counters.slow_syncs.set(counts.slow_syncs);
        counters.checks.set(counts.checks);
        counters.checks_differing.set(counts.checks_differing);
        let folders = self.short_history_folders;
        if !folders.is_empty() && counters.revision.get() != machine.revision().0.cast_unsigned() {
            let is_short = !machine.has_key_outside(folders);
            counters.has_short_history.set(is_short.into());
        }
        counters.revision.set(machine.revision().0.cast_unsigned());
        counters
            .compacted_revision
            .set(machine.compacted().0.cast_unsigned());
        counters.size_bytes.set(machine.size_bytes());
        counters.size_in_use_bytes.set(machine.size_in_use_bytes());
        counters.keys.set(machine.keys());
        let watched = self.member.watch_counts();
        counters.watch_streams.set(watched.streams as u64);
        counters.watchers.set(watched.watchers as u64);
        counters.watchers_lagging.set(watched.lagging as u64);
        publish_caught_up(&self.member, counters);
    }

    /// Logs the reason and exits the process.
    fn end(&mut self, fatal: &Fatal) -> ! {
        match fatal {
            Fatal::Removed { .. } => {
                // Fail pending requests with `Stopped`, so that clients retry on another member.
                self.reply_stopped();
                std::thread::sleep(EXIT_GRACE);
                Exit::Removed.end_with_reason(
                    &fatal.to_string(),
                    Some(
                        "this member's data can no longer be used; to rejoin, add it as a new member and start \
                         it with an empty data folder and --initial-cluster-state=existing",
                    ),
                )
            }
            Fatal::LogLost { .. } | Fatal::DiskLost { .. } => {
                let member = self.member.header().member;
                let hint = format!(
                    "start this member with its most recent data folder; if that is lost, run member remove \
                     {member:x} and member add, then start it with an empty data folder and \
                     --initial-cluster-state=existing"
                );
                Exit::DataLost.end(fatal, Some(&hint))
            }
            Fatal::Undecodable { .. } | Fatal::Members { .. } => Exit::Invariant.end(fatal, None),
        }
    }

    /// Fails all pending requests and stops the disk thread.
    fn stop(mut self) {
        self.reply_stopped();
        self.disk.submit([DiskTask::Stop]);
    }

    /// Closes the inbox and fails all pending requests with `Stopped`.
    fn reply_stopped(&mut self) {
        let header = self.member.header();
        for message in self.inbox.close() {
            if let DriverMessage::Request { reply_tx, .. } = message {
                let _ = reply_tx.send((header, Err(Failure::Stopped)));
            }
        }
        for reply_tx in self.waiting.drain() {
            let _ = reply_tx.send((header, Err(Failure::Stopped)));
        }
        self.streams.clear();
    }
}

/// Releases the waiting clients. They read the auth state and the other counters, so those are published first.
fn publish_caught_up(member: &Member, counters: &Counters) {
    if !counters.caught_up.initialized() && member.has_caught_up() {
        let _ = counters.caught_up.set(());
    }
}

/// A slab of pending requests. A token holds the slot index (low half) and the slot's generation (high half), so tokens
/// are not reused.
#[derive(Default)]
struct PendingRequests {
    slots: Vec<(u32, Option<oneshot::Sender<Outcome>>)>,
    free: Vec<u32>,
}

impl PendingRequests {
    fn add(&mut self, response: oneshot::Sender<Outcome>) -> Token {
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push((0, None));
            // The limits of the inbox and the member keep this far below `u32::MAX`.
            u32::try_from(self.slots.len() - 1).unwrap_or(u32::MAX)
        });
        let (uses, slot) = &mut self.slots[index as usize];
        *uses = uses.wrapping_add(1);
        *slot = Some(response);
        Token(u64::from(*uses) << 32 | u64::from(index))
    }

    fn remove(&mut self, token: Token) -> Option<oneshot::Sender<Outcome>> {
        let index = u32::try_from(token.0 & u64::from(u32::MAX)).ok()?;
        let (uses, slot) = self.slots.get_mut(index as usize)?;
        if u64::from(*uses) != token.0 >> 32 {
            return None;
        }
        let response = slot.take()?;
        self.free.push(index);
        Some(response)
    }

    /// Whether the requester has stopped waiting.
    fn is_abandoned(&self, token: Token) -> bool {
        let slot = self.slots.get((token.0 & u64::from(u32::MAX)) as usize);
        let response = slot.and_then(|(_, response)| response.as_ref());
        response.is_some_and(oneshot::Sender::is_closed)
    }

    fn drain(&mut self) -> impl Iterator<Item = oneshot::Sender<Outcome>> + '_ {
        self.slots.drain(..).filter_map(|(_, response)| response)
    }
}

/// Milliseconds since the store started.
pub(crate) fn moment(epoch: Instant) -> Moment {
    Moment(u64::try_from(epoch.elapsed().as_millis()).unwrap_or(u64::MAX))
}
