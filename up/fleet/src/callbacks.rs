//! Connections that the leader opens to a host which cannot open its own, as behind a firewall in one direction. The host
//! uses each for one call, so its records, drains and settings stay current. `listener.rs` has the leader's side.
//!
//! ```text
//! host                           leader
//!   │ ─── connect ──► fails        │
//!   │ ◄── Ping ─────────────────── │   the report says `wants_callback`
//!   │ ◄── Callback ─────────────── │   the host keeps this connection
//!   │ ─── Hello, on the same ────► │   served like any other call; the leader opens the next one
//! ```

use std::collections::BTreeMap;
use std::io;
use std::time::Instant;

use catalog::agent::STALE_AFTER;
use tokio::sync::watch;
use tokio::time::timeout;
use transport::Stream;

use crate::wire::CONNECT_TIMEOUT;

/// The members to which this host's last attempt to connect has failed, by id.
#[derive(Default)]
pub(crate) struct Callbacks(watch::Sender<BTreeMap<String, Unreached>>);

#[derive(Default)]
struct Unreached {
    cause: String,
    /// Since when that member calls back.
    calls_since: Option<Instant>,
    /// Its unused connection.
    stream: Option<Stream>,
}

impl Callbacks {
    /// Notes the result of a direct connection. A success closes the unused callback, which ends the member's calls.
    pub(crate) fn note<T>(&self, id: &str, connected: &io::Result<T>) {
        self.0.send_if_modified(|all| match connected {
            Ok(_) => all.remove(id).is_some(),
            Err(error) => {
                all.entry(id.to_owned()).or_default().cause = error.to_string();
                false
            }
        });
    }

    pub(crate) fn is_wanted(&self, id: &str) -> bool {
        self.0.borrow().contains_key(id)
    }

    /// Keeps a member's connection for the next call, or closes it if it is not wanted.
    pub(crate) fn offer(&self, id: &str, stream: Stream) {
        self.0.send_modify(|all| {
            if let Some(one) = all.get_mut(id) {
                one.calls_since.get_or_insert_with(Instant::now);
                one.stream = Some(stream);
            }
        });
    }

    /// Waits for a connection only while that member calls back.
    pub(crate) async fn take(&self, id: &str) -> Option<Stream> {
        let mut changes = self.0.subscribe();
        while self.0.borrow().get(id)?.calls_since.is_some() {
            let mut stream = None;
            self.change_quietly(id, |one| stream = one.stream.take());
            if stream.is_some() {
                return stream;
            }
            if timeout(CONNECT_TIMEOUT, changes.changed()).await.is_err() {
                self.change_quietly(id, |one| one.calls_since = None);
            }
        }
        None
    }

    fn change_quietly(&self, id: &str, change: impl FnOnce(&mut Unreached)) {
        self.0.send_if_modified(|all| {
            if let Some(one) = all.get_mut(id) {
                change(one);
            }
            false
        });
    }

    /// The ids of the members that call back.
    pub(crate) fn callers(&self) -> Vec<String> {
        let all = self.0.borrow();
        let calling = all.iter().filter(|(_, one)| one.calls_since.is_some());
        calling.map(|(id, _)| id.clone()).collect()
    }

    /// What `muster hosts` shows. A member that has only restarted is reached again before that.
    pub(crate) fn problem(&self, id: &str) -> Option<String> {
        let all = self.0.borrow();
        let one = all.get(id)?;
        (one.calls_since?.elapsed() >= STALE_AFTER).then(|| {
            format!(
                "it cannot connect to the leader, which calls it back; check its outgoing firewall: {}",
                one.cause
            )
        })
    }
}
