//! What the relay knows of the sockets that lead to whole services: their table, and their open connections.
//! Each process writes its counts to a file, because one that has been replaced has no control socket.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Instant;

use catalog::relay::services::{COUNTS_PREFIX, Counts, Services};
use tokio::sync::watch;

use crate::budget::Tally;
use crate::calls::{Call, CallerSocket};
use crate::table::{Folder, on_disk};

#[derive(Default)]
pub(crate) struct ServiceSockets {
    pub(crate) table: watch::Sender<Services>,
    pub(crate) by_grant: Tally,
    pub(crate) by_socket: Tally,
    /// Includes the connections that are being offered, so that a drain misses none.
    pub(crate) by_instance: Tally,
    /// See [`Counts::failures`].
    pub(crate) failures: RefCell<BTreeMap<String, String>>,
    /// See [`Counts::opened`].
    pub(crate) opened: Total,
    pub(crate) refused: Total,
    /// The calls of the connections, each with the id of its instance. An entry is dead once its connection has ended.
    calls: RefCell<Vec<(String, Weak<Cell<Call>>)>>,
    written: RefCell<Counts>,
}

/// Connections since the process started, by socket.
#[derive(Default)]
pub(crate) struct Total(RefCell<BTreeMap<String, usize>>);

impl Total {
    pub(crate) fn add(&self, socket: &str) {
        *self.0.borrow_mut().entry(socket.to_owned()).or_default() += 1;
    }
}

impl ServiceSockets {
    /// Follows the calls on a connection to an instance.
    pub(crate) fn follow<S>(&self, instance: String, socket: S) -> CallerSocket<S> {
        let call = Rc::default();
        (self.calls.borrow_mut()).push((instance, Rc::downgrade(&call)));
        CallerSocket { socket, call }
    }

    /// Counts only for the instances that get no new connections, so that ordinary traffic does not rewrite the file.
    fn count_idle(&self) -> BTreeMap<String, usize> {
        let (table, mut calls) = (self.table.borrow(), self.calls.borrow_mut());
        calls.retain(|(_, call)| call.strong_count() > 0);
        let choices = table.choices.values().flatten();
        let offered = BTreeSet::from_iter(choices.map(|one| &one.target.instance));
        let (now, mut counts) = (Instant::now(), BTreeMap::new());
        for (instance, call) in calls.iter().filter(|(id, _)| !offered.contains(id)) {
            if call.upgrade().is_some_and(|call| call.get().is_idle(now)) {
                *counts.entry(instance.clone()).or_default() += 1;
            }
        }
        counts
    }

    /// Writes the counts if they have changed. After a failure, the next call tries again.
    pub(crate) async fn write_counts(&self, folder: &Arc<Folder>) {
        let counts = Counts {
            run: String::new(),
            by_socket: self.by_socket.0.borrow().clone(),
            by_instance: self.by_instance.0.borrow().clone(),
            idle: self.count_idle(),
            failures: self.failures.borrow().clone(),
            opened: self.opened.0.borrow().clone(),
            refused: self.refused.0.borrow().clone(),
        };
        if counts == *self.written.borrow() {
            return;
        }
        let pid = std::process::id().cast_signed();
        let named = Counts {
            run: agent::process::run_name(pid).unwrap_or_default(),
            ..counts.clone()
        };
        let name = format!("{COUNTS_PREFIX}{pid}.json");
        if let Ok(Ok(())) = on_disk(folder, move |folder| folder.write(&name, &named)).await {
            self.written.replace(counts);
        }
    }
}
