//! Replays the stored history as watch events, grouped by revision.
//! Lagging watchers catch up from it.

use std::ops::ControlFlow;

use super::Keyspace;
use super::history::RecordAddress;
use super::index::Version;
use super::record::Record;
use crate::error::Refusal;
use crate::reply::{Event, EventKind, KeyValue};
use crate::revision::Revision;

impl Keyspace {
    /// See [`crate::Machine::events`].
    pub(crate) fn events(
        &self,
        from: Revision,
        to: Revision,
        visit: &mut dyn FnMut(Revision, &[Event]) -> bool,
    ) -> Result<(), Refusal> {
        if from.0 < self.compacted {
            return Err(Refusal::Compacted);
        }
        // Events of the revision that is being gathered.
        let mut batch: Vec<Event> = Vec::new();
        let mut stopped = false;
        self.history.walk(from.0, &mut |address, record| {
            let revision = Revision(record.modified);
            if let Some(last) = batch.last()
                && last.kv.mod_revision != revision
            {
                stopped = !visit(last.kv.mod_revision, &batch);
                batch.clear();
            }
            if stopped || revision > to {
                return ControlFlow::Break(());
            }
            batch.push(self.event(address, record));
            ControlFlow::Continue(())
        });
        if let Some(last) = batch.last()
            && !stopped
        {
            visit(last.kv.mod_revision, &batch);
        }
        Ok(())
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
