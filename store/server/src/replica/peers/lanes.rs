//! The send queue of one peer. It has two lanes, so that a heartbeat does not wait behind megabytes of entries.
//!
//! The driver and the disk thread enqueue, and the link dequeues. Messages are dropped while the peer is disconnected
//! or the queue is full. Raft retransmits once it is notified.

use std::collections::VecDeque;

use parking_lot::{Mutex, MutexGuard};
use store_member::peer::PeerMessage;
use tokio::sync::Notify;

use super::frame::Frame;
use super::message;

/// Maximum queued small messages: four times a heartbeat plus a response per append in flight
/// ([`store_member::limits::MESSAGES_IN_FLIGHT_MAX`]).
const URGENT_MAX: usize = 1_024;

/// Small messages kept while disconnected. The newest ones, especially vote requests, are useful to a returning member.
const URGENT_UNCONNECTED_MAX: usize = 16;

/// Maximum queued large messages: raft's in-flight limit per peer, and as many again for other messages.
const BULK_MAX: usize = 2 * store_member::limits::MESSAGES_IN_FLIGHT_MAX;

/// Maximum bytes in the bulk lane: twice the amount admitted from clients, so that a short pause of the peer loses
/// nothing.
const BULK_BYTES_MAX: usize = 64 << 20;

/// Bulk bytes per write, which bounds the delay of a heartbeat: 2 ms at 1 Gbit/s.
const CHUNK_BYTES: usize = 256 << 10;

#[derive(Debug, Default)]
pub(crate) struct Lanes {
    state: Mutex<Queues>,
    wake: Notify,
}

#[derive(Debug, Default)]
struct Queues {
    urgent: VecDeque<Frame>,
    bulk: VecDeque<(usize, PeerMessage)>,
    bulk_bytes: usize,
    connected: bool,
    /// The link waits and must be woken.
    asleep: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Put {
    Queued,
    /// A message that raft depends on was dropped: this one, and possibly earlier ones.
    Dropped,
}

impl Lanes {
    /// Queues a message. Call [`Lanes::wake`] once after a batch.
    pub(crate) fn put(&self, message: PeerMessage) -> Put {
        let bytes = message::bytes(&message);
        let mut state = self.lock();
        if message::is_urgent(&message, bytes) {
            state.put_urgent(Frame::Message(message));
            return Put::Queued;
        }
        if !state.connected {
            return Put::Dropped;
        }
        if state.bulk.len() >= BULK_MAX || state.bulk_bytes + bytes > BULK_BYTES_MAX {
            // Entries after a gap are useless, so drop the whole lane and let the stream drain.
            state.drop_bulk();
            return Put::Dropped;
        }
        state.bulk_bytes += bytes;
        state.bulk.push_back((bytes, message));
        Put::Queued
    }

    /// Answers a ping.
    pub(super) fn pong(&self, number: u64) {
        let mut state = self.lock();
        if state.connected {
            state.put_urgent(Frame::Pong(number));
        }
        drop(state);
        self.wake();
    }

    /// Wakes the link if any messages are queued.
    pub(crate) fn wake(&self) {
        let mut state = self.lock();
        if state.asleep && !(state.urgent.is_empty() && state.bulk.is_empty()) {
            state.asleep = false;
            drop(state);
            self.wake.notify_one();
        }
    }

    /// Cuts the link's reconnect delay short, because the peer's own stream has just begun or ended.
    pub(super) fn request_reconnect(&self) {
        if !self.lock().connected {
            self.wake.notify_one();
        }
    }

    /// Waits for something to send. Safe to cancel.
    pub(super) async fn wait(&self) {
        loop {
            {
                let mut state = self.lock();
                if !(state.urgent.is_empty() && state.bulk.is_empty()) {
                    return;
                }
                state.asleep = true;
            }
            self.wake.notified().await;
        }
    }

    /// Waits for a reconnect request. Safe to cancel.
    pub(super) async fn reconnect_requested(&self) {
        self.wake.notified().await;
    }

    /// Encodes all urgent messages and one chunk of bulk messages into `out`.
    pub(super) fn drain_into(&self, out: &mut Vec<u8>) {
        let mut state = self.lock();
        let urgent = std::mem::take(&mut state.urgent);
        let mut bulk = Vec::new();
        let mut bytes = 0;
        while bytes < CHUNK_BYTES
            && let Some((size, message)) = state.bulk.pop_front()
        {
            bytes += size;
            bulk.push(message);
        }
        state.bulk_bytes -= bytes;
        drop(state);
        for frame in urgent {
            frame.write(out);
        }
        for message in bulk {
            Frame::Message(message).write(out);
        }
    }

    /// Records a connect or disconnect. Drops everything except the newest urgent messages.
    pub(super) fn set_connected(&self, connected: bool) {
        let mut state = self.lock();
        state.connected = connected;
        state.drop_bulk();
        while state.urgent.len() > URGENT_UNCONNECTED_MAX {
            state.urgent.pop_front();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Queues> {
        self.state.lock()
    }
}

impl Queues {
    /// Drops the oldest message if the lane is full, since newer ones supersede it.
    fn put_urgent(&mut self, frame: Frame) {
        let max = if self.connected {
            URGENT_MAX
        } else {
            URGENT_UNCONNECTED_MAX
        };
        if self.urgent.len() >= max {
            self.urgent.pop_front();
        }
        self.urgent.push_back(frame);
    }

    fn drop_bulk(&mut self) {
        self.bulk.clear();
        self.bulk_bytes = 0;
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::*;
    use crate::replica::peers::message::samples::{append, heartbeat};

    fn taken(lanes: &Lanes) -> Vec<Frame> {
        let mut out = Vec::new();
        lanes.drain_into(&mut out);
        let mut buffer = BytesMut::from(&out[..]);
        std::iter::from_fn(|| Frame::decode(&mut buffer).unwrap()).collect()
    }

    #[test]
    fn small_messages_overtake_and_entries_keep_their_order() {
        let lanes = Lanes::default();
        lanes.set_connected(true);
        for message in [
            append(1, 2, 10),
            append(1, 2, CHUNK_BYTES),
            append(1, 2, 20),
            heartbeat(1, 2),
        ] {
            assert_eq!(lanes.put(message), Put::Queued);
        }
        lanes.pong(5);
        let first = vec![
            Frame::Message(heartbeat(1, 2)),
            Frame::Pong(5),
            Frame::Message(append(1, 2, 10)),
            Frame::Message(append(1, 2, CHUNK_BYTES)),
        ];
        assert_eq!(taken(&lanes), first);
        lanes.put(heartbeat(1, 2));
        let second = vec![
            Frame::Message(heartbeat(1, 2)),
            Frame::Message(append(1, 2, 20)),
        ];
        assert_eq!(taken(&lanes), second);
        assert_eq!(taken(&lanes), []);
    }

    #[test]
    fn without_a_stream_only_the_newest_small_ones_are_kept() {
        let lanes = Lanes::default();
        assert_eq!(lanes.put(append(1, 2, 10)), Put::Dropped);
        lanes.pong(1);
        for to in 0..100 {
            assert_eq!(lanes.put(heartbeat(to, 2)), Put::Queued);
        }
        lanes.set_connected(true);
        let kept = taken(&lanes);
        assert_eq!(kept.len(), URGENT_UNCONNECTED_MAX);
        assert_eq!(kept.last(), Some(&Frame::Message(heartbeat(99, 2))));
    }

    #[test]
    fn queued_messages_are_bounded_in_number_and_bytes() {
        let lanes = Lanes::default();
        lanes.set_connected(true);
        for _ in 0..BULK_MAX {
            assert_eq!(lanes.put(append(1, 2, 1)), Put::Queued);
        }
        assert_eq!(lanes.put(append(1, 2, 1)), Put::Dropped);
        assert_eq!(lanes.put(append(1, 2, 1)), Put::Queued, "it is empty again");
        assert_eq!(lanes.put(append(1, 2, BULK_BYTES_MAX)), Put::Dropped);
        assert_eq!(taken(&lanes), []);
        for _ in 0..2 * URGENT_MAX {
            lanes.put(heartbeat(1, 2));
        }
        assert_eq!(taken(&lanes).len(), URGENT_MAX);
    }

    #[tokio::test]
    async fn a_link_that_waits_is_woken() {
        let lanes = std::sync::Arc::new(Lanes::default());
        lanes.set_connected(true);
        let link = tokio::spawn({
            let lanes = std::sync::Arc::clone(&lanes);
            async move { lanes.wait().await }
        });
        // On the one thread of this test, the link runs up to its wait.
        tokio::task::yield_now().await;
        assert!(lanes.lock().asleep && !link.is_finished());
        lanes.wake();
        assert!(lanes.lock().asleep, "there is nothing to wake it for");
        lanes.put(heartbeat(1, 2));
        lanes.wake();
        link.await.unwrap();
    }
}
