//! Watches each key that the agent has written, and reports at once when another client changes or deletes one.
//! A watch on the whole registry would send every host the changes of all others. The resync covers a failed watch.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use etcd_client::{Client, Error, WatchOptions, WatchRequestSender, WatchResponseStream};
use parking_lot::{Mutex, MutexGuard};
use store_client::lease::Lease;
use tokio::sync::Notify;
use tokio::sync::mpsc::Sender;
use tokio::time::{Instant, sleep};

use crate::decide::agent::Input;
use crate::decide::plan::{StoredKey, Txn};
use crate::registry::RegistryError;

/// The pause after a report doubles from 250 ms to a minute while the changes go on, so that two agents that want one
/// key do not overwrite each other at full speed.
const PAUSE_MIN: Duration = Duration::from_millis(250);
const PAUSE_MAX: Duration = Duration::from_secs(60);

#[derive(Default)]
pub(super) struct OwnKeys {
    state: Mutex<State>,
    has_requests: Notify,
    has_changed: Notify,
}

#[derive(Default)]
struct State {
    keys: BTreeMap<String, Revisions>,
    last_watch: i64,
    /// Unsent requests by watch id: a key and its start revision, or `None` to cancel. At most one for each watch.
    requests: BTreeMap<i64, Option<(String, i64)>>,
}

struct Revisions {
    watch: i64,
    /// The last change that the agent has made or read.
    known: i64,
    /// The last change that the watch has shown.
    seen: i64,
    /// While the agent writes the key, an event may be its own.
    is_writing: bool,
}

impl OwnKeys {
    /// Takes in the keys as the agent has read them.
    pub(super) fn loaded(&self, stored: &[(String, StoredKey)]) {
        let mut state = self.state();
        for (key, stored) in stored {
            // The history since its last change may be compacted.
            state.know(key, stored.mod_revision, 0);
        }
        self.has_requests.notify_one();
    }

    pub(super) fn begin(&self, txn: &Txn) {
        let mut state = self.state();
        for write in &txn.writes {
            if let Some(key) = state.keys.get_mut(&write.key) {
                key.is_writing = true;
            }
        }
    }

    /// `revision` is `None` unless the transaction has committed.
    pub(super) fn end(&self, txn: &Txn, revision: Option<i64>) {
        let mut state = self.state();
        for write in &txn.writes {
            match (revision, &write.value) {
                (Some(revision), Some(_)) => state.know(&write.key, revision, revision + 1),
                (_, None) => state.forget(&write.key),
                (None, Some(_)) => {}
            }
            if let Some(key) = state.keys.get_mut(&write.key) {
                key.is_writing = false;
                if revision.is_some() && key.seen > key.known {
                    self.has_changed.notify_one();
                }
            }
        }
        self.has_requests.notify_one();
    }

    /// Returns only if the keys were deleted with their lease.
    pub(super) async fn run(
        &self,
        client: &Client,
        lease: Lease,
        inputs: &Sender<Input>,
    ) -> RegistryError {
        let watch = async {
            let Err(error) = self.watch(client).await;
            tracing::debug!("watch of the agent's keys: {error}");
            pending().await
        };
        tokio::select! {
            // Both are safe to cancel: the session ends with them.
            error = watch => error,
            error = self.report(client, lease, inputs) => error,
        }
    }

    async fn report(&self, client: &Client, lease: Lease, inputs: &Sender<Input>) -> RegistryError {
        let mut pause = PAUSE_MIN;
        loop {
            let quiet_since = Instant::now();
            self.has_changed.notified().await;
            if let Ok(None) = lease.keys(client).await {
                return RegistryError::LeaseExpired;
            }
            pause = match quiet_since.elapsed() > 2 * pause {
                true => PAUSE_MIN,
                false => (2 * pause).min(PAUSE_MAX),
            };
            // Fails only during shutdown.
            drop(inputs.send(Input::KeysChanged).await);
            sleep(pause).await;
        }
    }

    async fn watch(&self, client: &Client) -> Result<Infallible, Error> {
        let (key, options) = loop {
            if let (id, Some((key, start))) = self.next_request().await {
                break (key, options(id, start));
            }
        };
        let stream = client.watch_client().watch(key, Some(options)).await?;
        let (requests, responses) = stream.split();
        tokio::select! {
            // Both are safe to cancel: the stream ends with them.
            failed = self.send(requests) => failed,
            failed = self.receive(responses) => failed,
        }
    }

    async fn send(&self, mut requests: WatchRequestSender) -> Result<Infallible, Error> {
        loop {
            match self.next_request().await {
                (id, Some((key, start))) => requests.watch(key, Some(options(id, start))).await?,
                (id, None) => requests.cancel(id).await?,
            }
        }
    }

    async fn receive(&self, mut responses: WatchResponseStream) -> Result<Infallible, Error> {
        while let Some(response) = responses.message().await? {
            let mut state = self.state();
            for pair in response.events().iter().filter_map(|event| event.kv()) {
                if let Some(key) = pair.key_str().ok().and_then(|key| state.keys.get_mut(key)) {
                    key.seen = pair.mod_revision();
                    if !key.is_writing && key.seen > key.known {
                        self.has_changed.notify_one();
                    }
                }
            }
        }
        Err(Error::WatchError("the store closed the stream".to_owned()))
    }

    async fn next_request(&self) -> (i64, Option<(String, i64)>) {
        loop {
            if let Some(request) = self.state().requests.pop_first() {
                return request;
            }
            self.has_requests.notified().await;
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    /// Watches a new key from the revision `start`, or from now on if that is 0.
    fn know(&mut self, key: &str, known: i64, start: i64) {
        if let Some(key) = self.keys.get_mut(key) {
            key.known = known;
            return;
        }
        self.last_watch += 1;
        let watch = self.last_watch;
        self.requests.insert(watch, Some((key.to_owned(), start)));
        let revisions = Revisions {
            watch,
            known,
            seen: 0,
            is_writing: false,
        };
        self.keys.insert(key.to_owned(), revisions);
    }

    fn forget(&mut self, key: &str) {
        if let Some(key) = self.keys.remove(key)
            && self.requests.remove(&key.watch).is_none()
        {
            self.requests.insert(key.watch, None);
        }
    }
}

fn options(id: i64, start: i64) -> WatchOptions {
    WatchOptions::new()
        .with_watch_id(id)
        .with_start_revision(start)
}
