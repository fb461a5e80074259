//! Carries the agent's expectations from one start to the next, in a file or in the store. It also asks the engine for what no
//! event tells: what has happened meanwhile, which replacements have not started, and whether a stop was a shutdown.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use agent::clock::unix_nanos;
use agent::process::boot_id;
use catalog::expected::{self, Expectations, Expected, OwnLogins};
use catalog::grant::RECORDS;
use catalog::report::{ENTRIES_MAX, Ending};
use store_client::connect::Connector;
use store_client::failure::{describe, is_denial};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use crate::decide::agent::{Action, Input, Recalled};
use crate::decide::status::Status;
use crate::observe::docker::Engine;
use crate::rules::container::{Container, Run};
use crate::settings::config::{Config, Registry};

/// Each costs a request to the engine, and a host may keep thousands.
const STOPPED_MAX: usize = 1000;
const UNSTARTED_MAX: usize = 32;
/// With two runs of the alert timer, a site that cannot start is reported within three minutes.
const UNSTARTED_INTERVAL: Duration = Duration::from_secs(30);
/// The least time between two writes of the file, or two connections to the engine.
const PAUSE: Duration = Duration::from_millis(200);
/// The least time between two writes to the store, which keeps each in its history. Also the pause after a failure.
const STORE_PAUSE: Duration = Duration::from_secs(3);
const STORE_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) struct Keeper<'a> {
    pub(super) config: &'a Config,
    pub(super) node: &'a str,
    pub(super) engine: &'a Engine,
    pub(super) status: watch::Receiver<Status>,
    pub(super) inputs: &'a mpsc::Sender<Input>,
}

impl Keeper<'_> {
    /// Keeps no expectations if the registry has no statuses. Never returns.
    pub(super) async fn run(self) {
        if self.config.has_statuses() {
            let saved = self.load().await;
            self.send(Input::OwnLogins(saved.own_logins.clone())).await;
            self.until(|status| status.synced).await;
            let keep = async {
                self.recall(saved).await;
                tokio::join!(
                    self.save_file(),
                    self.save_key(),
                    self.find_unstarted(),
                    self.recheck_holders(Vec::new())
                );
            };
            tokio::join!(keep, self.confirm_stops());
        } else if catalog::layout::with_locks(&self.config.rules.layouts).is_some()
            && self.config.registry == Registry::Etcd
            && self.until(|status| status.synced).await
        {
            self.recheck_holders(self.engine.stopped_now(STOPPED_MAX).await)
                .await;
        }
        std::future::pending::<()>().await;
    }

    /// Returns false if the agent has ended.
    async fn until(&self, is_met: impl FnMut(&Status) -> bool) -> bool {
        self.status.clone().wait_for(is_met).await.is_ok()
    }

    async fn send(&self, input: Input) {
        // Fails only during shutdown.
        let _ = self.inputs.send(input).await;
    }

    fn file(&self, stem: &str) -> Option<PathBuf> {
        let folder = self.config.state_dir.as_ref()?;
        Some(folder.join(format!("{stem}-{}.json", self.node)))
    }

    fn key(&self) -> String {
        expected::key(self.config.node_id.as_deref().unwrap_or(self.node))
    }

    async fn recall(&self, saved: Expectations) {
        let has_rebooted = !saved.boot.is_empty() && saved.boot != boot_id();
        let mut ids = self.engine.stopped_now(STOPPED_MAX).await;
        let mut running = BTreeSet::new();
        while !saved.containers.is_empty() {
            if let Ok(listed) = self.engine.list_now().await {
                running.extend(listed.into_iter().map(|summary| summary.id));
                break;
            }
            sleep(STORE_PAUSE).await;
        }
        let mut recalled = Recalled {
            expected: saved.containers,
            has_rebooted,
            ..Recalled::default()
        };
        for expected in &mut recalled.expected {
            // The list of version 0.5 has short ids.
            if let Some(id) = ids
                .iter()
                .chain(&running)
                .find(|id| id.starts_with(&expected.id))
            {
                expected.id.clone_from(id);
            }
        }
        let absent = recalled.expected.iter().map(|expected| expected.id.clone());
        let absent: Vec<String> = absent.filter(|id| !running.contains(id)).collect();
        ids.retain(|id| !absent.contains(id));
        for id in &absent {
            recalled.stopped.extend(self.inspect_patiently(id).await);
        }
        for id in &ids {
            recalled
                .stopped
                .extend(self.engine.inspect_now(id).await.ok().flatten());
        }
        if !has_rebooted && !absent.is_empty() {
            recalled.events = self.engine.past_events(&absent).await;
        }
        // One that has started meanwhile has an event on its way.
        recalled
            .stopped
            .iter_mut()
            .for_each(|container| container.run = Run::Stopped);
        self.send(Input::Recalled(Box::new(recalled))).await;
    }

    /// A failed request must not count as a removal.
    async fn inspect_patiently(&self, id: &str) -> Option<Container> {
        for _ in 0..10 {
            match self.engine.inspect_now(id).await {
                Ok(found) => return found,
                Err(_) => sleep(STORE_PAUSE).await,
            }
            self.until(|status| status.engine.up).await;
        }
        None
    }

    async fn load(&self) -> Expectations {
        let (place, loaded) = match self.file("expected").zip(self.file("ended")) {
            Some((file, old_file)) if !file.exists() => {
                (old_file.display().to_string(), read_old_list(&old_file))
            }
            Some((file, _)) => (file.display().to_string(), read_list(&file)),
            None => (self.key(), self.read_key().await),
        };
        loaded.unwrap_or_else(|reason| {
            tracing::warn!("{place}: {reason}; containers that are down already get no warning");
            Expectations::default()
        })
    }

    async fn read_key(&self) -> Result<Expectations, String> {
        loop {
            self.until(|status| status.store.up).await;
            let read = async {
                let connection = Connector::new(self.config.store.clone())
                    .connect()
                    .await
                    .ok()?;
                Some(connection.client.kv_client().get(self.key(), None).await)
            };
            match timeout(STORE_TIMEOUT, Box::pin(read)).await {
                Ok(Some(Ok(found))) => {
                    return found
                        .kvs()
                        .first()
                        .map_or_else(|| Ok(Expectations::default()), |pair| parse(pair.value()));
                }
                // `save_key` reports it, once there is something to save.
                Ok(Some(Err(error))) if is_denial(&error) => return Ok(Expectations::default()),
                _ => sleep(STORE_PAUSE).await,
            }
        }
    }

    /// Calls `save` with the current list, and again after each change. It gets at most `limit` containers, the sites first, and
    /// returns false to be called again.
    async fn follow(
        &self,
        pause: Duration,
        limit: usize,
        mut save: impl AsyncFnMut(Expectations) -> bool,
    ) {
        let (mut saved, mut saved_logins) = (None, Arc::default());
        while self
            .until(|status| {
                status.expected.is_some()
                    && (status.expected != saved || status.own_logins != saved_logins)
            })
            .await
        {
            let (current, logins) = {
                let status = self.status.borrow();
                (status.expected.clone(), Arc::clone(&status.own_logins))
            };
            let mut chosen: Vec<_> = current.iter().flatten().collect();
            chosen.sort_by_key(|expected| !expected.is_site);
            let containers = chosen
                .into_iter()
                .take(limit)
                .map(|expected| Expected::clone(expected));
            let list = Expectations {
                version: expected::VERSION,
                node: self.node.to_owned(),
                registry: super::single::records_root(self.config)
                    .unwrap_or_else(|| RECORDS.to_owned()),
                boot: boot_id().to_owned(),
                containers: containers.collect(),
                own_logins: OwnLogins::clone(&logins),
            };
            if save(list).await {
                (saved, saved_logins) = (current, logins);
            }
            sleep(pause).await;
        }
    }

    async fn save_file(&self) {
        let Some(file) = self.file("expected") else {
            return;
        };
        let mut has_failed = false;
        self.follow(PAUSE, usize::MAX, async move |list| {
            let (path, json) = (file.clone(), serde_json::to_vec(&list));
            let write = move || agent::atomic_file::replace(&path, &json?);
            match tokio::task::spawn_blocking(write).await {
                Ok(Err(error)) if !std::mem::replace(&mut has_failed, true) => {
                    tracing::warn!("cannot save {}: {error}", file.display());
                }
                Ok(Ok(())) => has_failed = false,
                _ => {}
            }
            !has_failed
        })
        .await;
    }

    /// In a fleet, the table of hosts shows which of them are off.
    async fn save_key(&self) {
        if self.config.is_in_fleet {
            return;
        }
        let (key, store, status) = (self.key(), self.config.store.clone(), self.status.clone());
        let mut was_denied = false;
        self.follow(STORE_PAUSE, ENTRIES_MAX, async move |list| {
            // An agent that stands by has no session.
            if !status.borrow().store.up {
                return false;
            }
            match timeout(
                STORE_TIMEOUT,
                Box::pin(write_key(store.clone(), key.clone(), list)),
            )
            .await
            {
                Ok(Some(Err(error))) if is_denial(&error) => {
                    if !std::mem::replace(&mut was_denied, true) {
                        tracing::info!(
                            "cannot save the expected services in {key}: {}",
                            describe(&error)
                        );
                    }
                    true
                }
                result => matches!(result, Ok(Some(Ok(())))),
            }
        })
        .await;
    }

    /// Asks the engine only once a container has been removed.
    async fn find_unstarted(&self) {
        loop {
            sleep(UNSTARTED_INTERVAL).await;
            if !self
                .status
                .borrow()
                .actions
                .contains_key(Action::Destroy.name())
            {
                continue;
            }
            for id in self.engine.unstarted_now(UNSTARTED_MAX).await {
                if let Ok(Some(container)) = self.engine.inspect_now(&id).await {
                    self.send(Input::Unstarted(Box::new(container))).await;
                }
            }
        }
    }

    /// Inspects the containers `ids`, and from then on the stopped containers that hold protected routes. The event of a removal
    /// may be lost, and a policy may change.
    async fn recheck_holders(&self, mut ids: Vec<String>) {
        loop {
            let mut found = Vec::new();
            for id in std::mem::take(&mut ids) {
                let inspected = self.engine.inspect_now(&id).await;
                found.extend(inspected.map(|container| (id, container)));
            }
            self.send(Input::Rechecked(found)).await;
            while ids.is_empty() {
                sleep(UNSTARTED_INTERVAL).await;
                let status = self.status.borrow();
                ids.extend(status.stopped_holders.iter().map(ToString::to_string));
            }
        }
    }

    async fn confirm_stops(&self) {
        while self.until(|status| status.has_unconfirmed_stop).await {
            let attempt_nanos = unix_nanos();
            if self.engine.accepts_connection().await {
                self.send(Input::EngineAccepted { attempt_nanos }).await;
            }
            sleep(PAUSE).await;
        }
    }
}

/// `None` if the store cannot be reached. A host that expects nothing has no key.
async fn write_key(
    store: store_client::connect::Options,
    key: String,
    list: Expectations,
) -> Option<Result<(), etcd_client::Error>> {
    let mut kv = Connector::new(store)
        .connect()
        .await
        .ok()?
        .client
        .kv_client();
    Some(
        if list.containers.is_empty() && list.own_logins.is_empty() {
            kv.delete(key, None).await.map(drop)
        } else {
            kv.put(key, serde_json::to_vec(&list).ok()?, None)
                .await
                .map(drop)
        },
    )
}

fn parse<T: serde::de::DeserializeOwned>(json: &[u8]) -> Result<T, String> {
    serde_json::from_slice(json).map_err(|error| format!("the list is damaged: {error}"))
}

fn read_list(file: &Path) -> Result<Expectations, String> {
    parse(&std::fs::read(file).map_err(|error| error.to_string())?)
}

/// Version 0.5 has listed only the containers that had died, each by its short id.
fn read_old_list(file: &Path) -> Result<Expectations, String> {
    let dead: BTreeMap<String, Ending> = match std::fs::read(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => BTreeMap::new(),
        read => parse(&read.map_err(|error| error.to_string())?)?,
    };
    let containers = dead.into_keys().map(|id| Expected {
        id,
        ..Expected::default()
    });
    Ok(Expectations {
        containers: containers.collect(),
        ..Expectations::default()
    })
}
