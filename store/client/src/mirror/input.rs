//! The mirror's inputs: events of the connection and the timer.
//! The outputs are in `effect.rs`.

use bytes::Bytes;

use super::snapshot::KeyState;

/// The cluster and revision of a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// Cluster identity; two clusters number their revisions independently.
    pub cluster: u64,
    /// Revision of the store when it answered.
    pub revision: i64,
}

/// One put or delete as the store reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyEvent {
    pub key: Bytes,
    /// Revision of the write.
    pub revision: i64,
    /// The new state; `None` for a delete.
    pub entry: Option<KeyState>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Input {
    /// Requests can be sent. This input is not repeated after [`Effect::CloseStream`](super::Effect::CloseStream).
    Connected,
    /// The connection or stream is gone, along with all requests in flight.
    Lost,
    /// The store was out of reach before this connection, so it may have been replaced. Follows [`Input::Connected`].
    Verify {
        /// Spreads the listings of many agents.
        seed: u64,
    },
    /// Response to [`Effect::Read`](super::Effect::Read).
    Page {
        header: Header,
        /// Keys in order.
        entries: Vec<(Bytes, KeyState)>,
        /// Whether the range has more keys after these.
        more: bool,
    },
    /// The pinned revision of [`Effect::Read`](super::Effect::Read) was compacted between two pages.
    PageCompacted,
    /// A watch was accepted.
    Created {
        /// Index given in [`Effect::Watch`](super::Effect::Watch).
        watch: usize,
        header: Header,
    },
    /// Events of one watch, in revision order.
    Events {
        /// Index given in [`Effect::Watch`](super::Effect::Watch).
        watch: usize,
        /// Whether the last revision may continue in the next message. If so, it is complete once a later revision
        /// arrives or a progress notification covers it.
        may_continue: bool,
        events: Vec<KeyEvent>,
    },
    /// A message without events: everything up to `revision` has been sent.
    Progress {
        /// `None` if the message covers all watches of the stream.
        watch: Option<usize>,
        revision: i64,
    },
    /// The store dropped a watch because its start was compacted.
    WatchCompacted,
    /// The deadline from [`Mirror::next_deadline`](super::Mirror::next_deadline) has passed.
    Tick,
}
