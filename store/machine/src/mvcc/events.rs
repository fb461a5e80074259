//! Replays the stored history as watch events.
//! Lagging watchers catch up from it.

use std::ops::ControlFlow;

use super::Keyspace;
use super::history::RecordAddress;
use super::index::Version;
use super::record::Record;
use crate::error::Refusal;
use crate::reply::{Event, EventCursor, EventKind, KeyValue};
use crate::revision::Revision;

impl Keyspace {
    /// See [`crate::Machine::events`].
    pub(crate) fn events(
        &self,
        from: EventCursor,
        to: Revision,
        visit: &mut dyn FnMut(Event) -> bool,
    ) -> Result<Option<EventCursor>, Refusal> {
        if from.revision.0 < self.compacted {
            return Err(Refusal::Compacted);
        }
        let mut next = None;
        self.history
            .walk(from.revision.0, from.event, &mut |address, record| {
                let revision = Revision(record.modified);
                if revision > to.min(self.revision) {
                    return ControlFlow::Break(());
                }
                if visit(self.event(address, record)) {
                    return ControlFlow::Continue(());
                }
                next = Some(EventCursor {
                    revision,
                    event: Some(address.number()),
                });
                ControlFlow::Break(())
            });
        Ok(next)
    }

    fn event(&self, address: RecordAddress, record: Record) -> Event {
        // A previous value from before the compaction is hidden even if it has not been scrubbed yet.
        let prev = if record.modified > self.compacted {
            let version = Version {
                modified: record.modified,
                address,
            };
            let versions = self.index.get(&record.key);
            versions
                .and_then(|versions| versions.before(version))
                .and_then(|v| self.pair(v))
        } else {
            None
        };
        if address.is_delete() {
            return deleted(record.key, record.modified, prev);
        }
        Event {
            kind: EventKind::Put,
            kv: record.into_pair(),
            prev,
        }
    }
}

/// The event of a delete: key and revision only.
pub(super) fn deleted(key: bytes::Bytes, revision: i64, prev: Option<KeyValue>) -> Event {
    let kv = KeyValue {
        key,
        mod_revision: Revision(revision),
        ..KeyValue::default()
    };
    Event {
        kind: EventKind::Delete,
        kv,
        prev,
    }
}
