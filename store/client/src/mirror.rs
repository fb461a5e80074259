//! A complete, continuously updated copy of some key ranges of the store.
//!
//! The mirror lists at one revision, watches from the next, and resumes without a gap after a disconnect. After a
//! compaction it lists again and reports the differences, as a [`Feed`] also does some time after an outage.
//! [`Mirror`] is the state machine (no sockets, no clock); [`Feed`] runs it for an agent, and [`Follow`] on a connection that the caller has.
//! The consumer receives [`Event`]s, each with an immutable [`Snapshot`] at one
//! revision, so transactions appear atomically.
//!
//! The explicit state per recovery stage follows kube-runtime's `watcher.rs`. Its `Init`/`InitDone` pair is one event
//! here, [`Event::Listed`], because the mirror buffers until the listing is complete.

mod driver;
mod effect;
mod feed;
mod follow;
mod input;
mod machine;
mod permissions;
mod ranges;
mod reason;
mod snapshot;

pub use effect::{Cause, Change, ChangeKind, Effect, Event};
pub use feed::{Feed, FeedOptions, FeedStatus, Update};
pub use follow::Follow;
pub use input::{Header, Input, KeyEvent};
pub use machine::{Mirror, Stats};
pub use permissions::may_read;
pub use ranges::KeyRange;
pub use reason::Reason;
pub use snapshot::{KeyState, Snapshot};
