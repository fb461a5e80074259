//! Pure: Keeps new instances out of a program's files while another of its files is behind, because that file may lack their
//! protection.
//!
//! A pass renders and checks the current keys. Before it replaces its file, it looks at the other resources of its program
//! (`decide/reader.rs`). Each that fails, or has not yet checked its newest change, is a *holder*. If the keys have an instance
//! that a holder's last good keys do not admit (`decide/followed.rs`), the pass goes on without that instance
//! (`reconciler/hold.rs`). It is repeated with all instances when the holder has moved on.
//!
//! A file that is rolled back to older inputs first waits until the others have dropped the instances that those inputs do not
//! admit. So the files on disk fit each other at any moment, also for a service that starts just then.
//!
//! The files of one `for_each` do not hold each other back.

use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use store_client::mirror::Snapshot;

use super::reconciler::{Holder, Orders, Peers, Reconciler};
use super::{Effect, Fault, Machine};

/// A resource that has never loaded.
#[derive(Debug)]
pub(super) struct Broken {
    pub(super) fault: Fault,
    /// The keys from when its error was found.
    pub(super) keys: Option<Snapshot>,
}

impl Machine {
    /// The resources that may hold back the instances of this one.
    pub(super) fn holders_of(&self, name: &str, only_failing: bool) -> Vec<Holder> {
        let Some(asker) = self
            .reconcilers
            .get(name)
            .filter(|asker| asker.may_be_held())
        else {
            return Vec::new();
        };
        let (reader, has_exec) = (asker.reader(), asker.exec.state.is_enabled());
        let broken = self.broken.iter().filter_map(|(name, broken)| {
            let is_peer = **name != **asker.family()
                && broken.fault.reader.as_ref()?.is_same(reader, has_exec);
            Some(Holder {
                keys: broken.keys.clone().filter(|_| is_peer)?,
                name: name.as_str().into(),
                is_failing: true,
            })
        });
        let behind = self.reconcilers.index.behind.iter().rev();
        let behind = behind.take_while(|((lag, _), _)| lag.is_failing || !only_failing);
        let behind = behind.flat_map(|((_, alike), names)| {
            let others = names.iter().filter(|other| *other != name);
            others.take(alike.holders_max()).map(String::as_str)
        });
        // A holder stays one when others of its kind take its place in the index.
        let known = asker.known_holders().filter(|known| {
            let lag = self.reconcilers.get(*known).and_then(Reconciler::lag);
            lag.is_some_and(|lag| lag.is_failing || !only_failing)
        });
        let names: BTreeSet<&str> = behind.chain(known).collect();
        let peers = names
            .into_iter()
            .filter_map(|name| self.reconcilers.get(name));
        let peers = peers.filter(|peer| {
            peer.family() != asker.family()
                && peer.reader().is_same(reader, has_exec)
                && !peer.check_needs(asker)
        });
        let group = asker.group();
        let loaded =
            peers.filter_map(|peer| peer.as_holder(group.is_some() && peer.group() == group));
        broken.chain(loaded).collect()
    }

    /// Continues one pass that no longer waits for the program's other files. Returns whether there was one.
    pub(super) fn resume_pass(&mut self, now: Duration, effects: &mut Vec<Effect>) -> bool {
        let (all, index) = (&self.reconcilers, &self.reconcilers.index);
        let is_blocked = |waiting: &Reconciler| {
            let mut ahead = index.ahead.iter().map(|name| &all[name]);
            ahead.any(|peer| {
                let has_exec = waiting.exec.state.is_enabled();
                peer.family() != waiting.family()
                    && peer.reader().is_same(waiting.reader(), has_exec)
                    // If both wait, one has to go first.
                    && !(waiting.is_ahead() && peer.awaits_peers_until().is_some())
            })
        };
        let mut waiting = index.awaiting_peers.iter();
        let found = waiting.find(|(until, name)| *until <= now || !is_blocked(&all[name]));
        let Some((_, name)) = found.cloned() else {
            return false;
        };
        let (holders, mut orders) = (self.holders_of(&name, true), Orders::default());
        let others = (&holders[..], Peers::Uninvolved);
        self.drive(now, &name, others, &mut orders, Reconciler::resume);
        self.dispatch(now, orders, effects);
        true
    }

    /// Releases the resources whose holders have moved on, and holds those that a new failure finds ahead.
    pub(super) fn review_holds(&mut self, now: Duration) {
        self.refresh();
        let Some(keys) = &self.snapshot else {
            return;
        };
        let index = &mut self.reconcilers.index;
        for broken in self
            .broken
            .values_mut()
            .filter(|broken| broken.keys.is_none())
        {
            broken.keys = Some(keys.clone());
            index.review.has_new_failure = true;
            index.inputs_version += 1;
        }
        let mut review = mem::take(&mut index.review);
        if review.has_new_lag {
            review.names.extend(index.held.iter().cloned());
        }
        if review.has_new_failure {
            review.names.extend(self.reconcilers.keys().cloned());
        }
        for name in review.names {
            let holders = self.holders_of(&name, !self.reconcilers.index.held.contains(&name));
            if let Some(reconciler) = self.reconcilers.get_mut(&name) {
                reconciler.review_hold(now, holders, &mut self.manifest);
            }
        }
        self.refresh();
    }
}
