//! What the relay knows of the sockets that lead to whole services: their table, and their open connections.
//! Each process writes its counts to a file, because one that has been replaced has no control socket.

use std::cell::RefCell;
use std::collections::BTreeMap;

use catalog::relay::services::{COUNTS_PREFIX, Counts, Services};
use tokio::sync::watch;

use crate::budget::Tally;
use crate::table::Folder;

#[derive(Default)]
pub(crate) struct ServiceSockets {
    pub(crate) table: watch::Sender<Services>,
    pub(crate) by_grant: Tally,
    pub(crate) by_socket: Tally,
    /// Includes the connections that are being offered, so that a drain misses none.
    pub(crate) by_instance: Tally,
    /// See [`Counts::failures`].
    pub(crate) failures: RefCell<BTreeMap<String, String>>,
    written: RefCell<Counts>,
}

impl ServiceSockets {
    /// Writes the counts if they have changed. After a failure, the next call tries again.
    pub(crate) fn write_counts(&self, folder: &Folder) {
        let counts = Counts {
            run: String::new(),
            by_socket: self.by_socket.0.borrow().clone(),
            by_instance: self.by_instance.0.borrow().clone(),
            failures: self.failures.borrow().clone(),
        };
        if counts == *self.written.borrow() {
            return;
        }
        let pid = std::process::id().cast_signed();
        let named = Counts {
            run: agent::process::run_name(pid).unwrap_or_default(),
            ..counts.clone()
        };
        if folder
            .write(&format!("{COUNTS_PREFIX}{pid}.json"), &named)
            .is_ok()
        {
            self.written.replace(counts);
        }
    }
}
