//! The settings of a host's part in a fleet.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use catalog::traffic::{Connections, Query, Sample};
use certs::SealingKey;

use crate::address::Given;
use crate::folder::{Folder, SEALING_KEY};
use crate::message::Problem;
use crate::token::Token;

/// 8 MiB: thousands of changes of records. The last minute stays even if it is larger, so a watcher that reconnects resumes.
const SHORT_HISTORY_BYTES: u64 = 8 << 20;
/// The keys that muster itself writes. Its agents need no history, because they read all keys again if they miss a change.
const OWN_FOLDERS: [&str; 2] = ["/muster/", catalog::grant::RECORDS];

#[derive(Clone, Debug)]
pub struct Config {
    pub folder: Folder,
    /// As for a single host.
    pub store: store_server::config::Config,
    /// The name with which it would found or join a fleet.
    pub name: String,
    pub address: Option<Given>,
    /// The token of `--join`.
    pub token: Option<Token>,
    /// See [`catalog::fleet::HostStatus::parts`].
    pub parts: Vec<String>,
    /// Set while this host's registrator fails to reach the store.
    pub is_cut_off: Arc<AtomicBool>,
    /// Asks this host's proxy for its counts, if it has one.
    pub sampler: Option<fn(&Query) -> Sample>,
    /// Gives the connections through this host's grants within some seconds.
    pub connections: fn(Option<u32>) -> Vec<Connections>,
    /// The file of `--sealing-key`.
    pub sealing_key: Option<PathBuf>,
}

impl Config {
    /// Gives a new store a short history for as long as it holds only muster's own keys, and leaves any other store as it is.
    /// A host that joins a fleet takes the fleet's choice.
    pub(crate) fn limit_history(&mut self, is_in_fleet: bool) {
        if !is_in_fleet && matches!(self.folder.member_id(), Ok(None)) {
            // The store's start reports a folder that cannot be written.
            let _ = self.folder.set_short_history(true);
        }
        if self.folder.has_short_history() {
            self.store.history_bytes_max = SHORT_HISTORY_BYTES;
            self.store.short_history_folders = &OWN_FOLDERS;
        }
    }

    pub(crate) fn sealing_file(&self) -> PathBuf {
        self.sealing_key
            .clone()
            .unwrap_or_else(|| self.folder.path(SEALING_KEY))
    }

    pub(crate) fn sealing_key(&self) -> Result<SealingKey, Problem> {
        SealingKey::read(&self.sealing_file())
            .map_err(|error| Problem::new(agent::chain(&error)).hint(error.hint()))
    }
}
