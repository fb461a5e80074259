//! Pure: Keeps new instances out of a program's files while another of its files is behind, because that file may lack their
//! protection.
//!
//! A pass renders and checks the current keys. Before it replaces its file, it looks at the other resources of its program
//! (`decide/reader.rs`). Each that fails, or has not yet checked its newest change, is a *holder*. If the keys have an instance
//! that a holder's last good keys do not admit (`decide/followed.rs`), the pass starts again without that instance
//! (`reconciler/hold.rs`). It is repeated with all instances when the holder has moved on.
//!
//! The files of one `for_each` do not hold each other back.

use std::collections::BTreeSet;
use std::time::Duration;

use store_client::mirror::Snapshot;

use super::reconciler::{Holder, Reconciler};
use super::{Fault, Machine};
use crate::decide::reader::Reader;

/// A resource that has never loaded.
#[derive(Debug)]
pub(super) struct Broken {
    pub(super) fault: Fault,
    /// The keys from when its error was found.
    pub(super) keys: Option<Snapshot>,
}

/// A resource that is behind the current keys.
struct Behind<'a> {
    holder: Holder,
    reader: &'a Reader,
    /// `None` if it has never loaded.
    reconciler: Option<&'a Reconciler>,
    /// The keys of its file, if that waits for a reload which alone decides on it.
    queued: Option<&'a Snapshot>,
}

impl Machine {
    /// The resources that may hold back the instances of this one.
    pub(super) fn holders_of(&self, name: &str) -> Vec<Holder> {
        let Some(reconciler) = self.reconcilers.get(name) else {
            return Vec::new();
        };
        holders(reconciler, &self.behind(Some(reconciler.family())))
    }

    /// Releases the resources whose holders have moved on, and holds those that a new failure finds ahead.
    pub(super) fn review_holds(&mut self, now: Duration) {
        let Some(keys) = self.checked.as_ref().or(self.snapshot.as_ref()) else {
            return;
        };
        for broken in self.broken.values_mut() {
            broken.keys.get_or_insert_with(|| keys.clone());
        }
        let mut has_work = !self.broken.is_empty();
        for reconciler in self.reconcilers.values_mut() {
            has_work |= reconciler.note_failure(keys, &self.manifest);
        }
        let behind = if has_work {
            self.behind(None)
        } else {
            Vec::new()
        };
        let all = self.reconcilers.values();
        let found: Vec<_> = all.map(|reconciler| holders(reconciler, &behind)).collect();
        for (reconciler, holders) in self.reconcilers.values_mut().zip(found) {
            reconciler.review_hold(now, holders);
        }
    }

    /// The resources that are behind, without those of the family `except`. Equal files of one `for_each` count once.
    fn behind(&self, except: Option<&str>) -> Vec<Behind<'_>> {
        let broken = self.broken.iter().filter_map(|(name, broken)| {
            Some(Behind {
                holder: Holder {
                    name: name.clone(),
                    keys: broken.keys.clone()?,
                    is_failing: true,
                },
                reader: broken.fault.reader.as_deref()?,
                reconciler: None,
                queued: None,
            })
        });
        let others = self.reconcilers.iter();
        let others = others.filter(|(_, reconciler)| Some(reconciler.family()) != except);
        let loaded = others.filter_map(|(name, reconciler)| {
            let holder = reconciler.as_holder(&self.manifest)?;
            let queued = reconciler.keys_at_reload();
            Some(Behind {
                holder,
                reader: reconciler.reader(),
                reconciler: Some(reconciler),
                queued: queued.filter(|_| self.groups.is_waiting(name)),
            })
        });
        let mut seen = BTreeSet::new();
        let is_distinct = |behind: &Behind<'_>| {
            let Holder {
                name,
                keys,
                is_failing,
            } = &behind.holder;
            seen.insert((
                name.clone(),
                keys.revision(),
                *is_failing,
                behind.queued.is_some(),
            ))
        };
        broken.chain(loaded).filter(is_distinct).collect()
    }
}

fn holders(reconciler: &Reconciler, behind: &[Behind<'_>]) -> Vec<Holder> {
    let (reader, has_exec) = (reconciler.reader(), reconciler.exec.state.is_enabled());
    let peers = behind.iter().filter(|peer| {
        reconciler.may_be_held()
            && peer.holder.name != reconciler.family()
            && peer.reader.is_same(reader, has_exec)
            && !peer
                .reconciler
                .is_some_and(|peer| peer.check_needs(reconciler))
    });
    let holder = |peer: &Behind<'_>| match peer.queued {
        // One reload accepts or rejects both files, and each may refer to the new instances of the other.
        Some(keys) if peer.reconciler.and_then(Reconciler::group) == reconciler.group() => Holder {
            keys: keys.clone(),
            is_failing: false,
            ..peer.holder.clone()
        },
        _ => peer.holder.clone(),
    };
    peers.map(holder).collect()
}
