//! Tells the registrator of a host without a proxy which unpublished ports are asked for.
//! A demand lasts until `muster up` ends, so that a front end's restart removes no record. A file holds it for the next
//! start, until the store has answered, and its names for good. confd's status comes too late for a first render, so
//! confd also asks through a socket (`confd/daemon/src/system/demand.rs`).

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

use catalog::record::State;
use registrator::Status;
use registrator::rules::desired::Demand;
use store_client::connect;
use store_client::mirror::{Feed, FeedOptions, KeyRange};
use tokio::sync::watch;
use tokio::time::timeout;

use crate::relay::RelaySettings;

const SAVED_FILE: &str = "unpublished.json";
/// 3 s for the first health checks of a new service. If they take longer, its container is still starting.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone)]
pub(super) struct Demands {
    sender: watch::Sender<Option<Demand>>,
    /// What earlier runs have asked for. Its records are in the store, so a restart waits for no engine.
    saved: Demand,
}

impl Demands {
    /// Answers confd until the registrator ends.
    pub(super) fn serve(self, data_dir: &Path, status: watch::Receiver<Status>) {
        let mut until = status.clone();
        let ask = move |names| self.clone().ask(names, status.clone());
        match confd::system::demand::serve(data_dir, ask) {
            Ok(server) => drop(tokio::spawn(async move {
                tokio::select! {
                    // Both end with the process's parts.
                    () = server => {}
                    _ = until.wait_for(|_| false) => {}
                }
            })),
            Err(error) => tracing::warn!(
                %error,
                "cannot listen in {}, so a first render may lack the containers that publish no port",
                data_dir.display()
            ),
        }
    }

    /// Has these services registered, and returns their instances as `SERVICE/INSTANCE`.
    async fn ask(
        self,
        mut names: BTreeSet<String>,
        mut status: watch::Receiver<Status>,
    ) -> Vec<String> {
        names.retain(|name| !self.saved.has_name(name));
        if names.is_empty() {
            return Vec::new();
        }
        let has_all = |demand: &Demand| names.iter().all(|name| demand.has_name(name));
        self.sender.send_if_modified(|demand| {
            let Some(demand) = demand.as_mut().filter(|demand| !has_all(demand)) else {
                return false;
            };
            names.iter().for_each(|name| demand.add_name(name));
            true
        });
        let has_failed = |status: &Status| status.engine.has_failed || status.store.has_failed;
        let is_evaluated = |status: &Status| {
            status.synced && status.store.up && status.demand.as_ref().is_some_and(has_all)
        };
        // The caller limits the time of the whole request.
        drop(
            status
                .wait_for(|status| has_failed(status) || is_evaluated(status))
                .await,
        );
        let is_checked = |status: &Status| {
            let mut withheld = status.withheld.iter();
            !withheld.any(|held| held.state == State::Starting && names.contains(&held.service))
        };
        let checked = status.wait_for(|status| has_failed(status) || is_checked(status));
        drop(timeout(CHECK_TIMEOUT, checked).await);
        // `Status::pending` does not count a record that waits for the claim to its name.
        let is_stored = |status: &Status| {
            let is_refused = |name: &String| {
                status
                    .withheld
                    .iter()
                    .any(|held| held.refused && held.service == *name)
            };
            let wanted = names.iter().filter(|name| !is_refused(name));
            let mut instances = wanted
                .filter_map(|name| status.services.get(name))
                .flatten();
            instances.all(|instance| instance.stored)
        };
        drop(
            status
                .wait_for(|status| has_failed(status) || is_stored(status))
                .await,
        );
        let status = status.borrow();
        let services = names
            .iter()
            .filter_map(|name| status.services.get_key_value(name));
        let instances = services.flat_map(|(name, instances)| {
            let stored = instances.iter().filter(|instance| instance.stored);
            stored.map(move |instance| format!("{name}/{}", instance.instance))
        });
        instances.collect()
    }
}

/// The task ends with the last receiver.
pub(super) fn follow(
    settings: &RelaySettings,
    serves_dns: bool,
    mut has_relay: watch::Receiver<bool>,
) -> (Demands, watch::Receiver<Option<Demand>>) {
    let (file, store) = (settings.data_dir.join(SAVED_FILE), settings.store.clone());
    let saved = saved(&file);
    // A host that ran with --proxy has had a relay, has registered all ports and has saved no demand. Other hosts may use any
    // of those ports, so this run keeps all.
    let relay = settings.data_dir.join(catalog::relay::FOLDER);
    let keeps_all =
        saved.is_none() && relay.exists() && !relay.join(catalog::relay::STAND_INS_FILE).exists();
    let mut saved = saved.unwrap_or_default();
    let earlier = saved.clone();
    // A DNS query cannot wait for a record.
    saved.all |= keeps_all || serves_dns;
    saved.is_local = !*has_relay.borrow();
    let (sender, receiver) = watch::channel(Some(saved));
    let demands = Demands {
        sender: sender.clone(),
        saved: earlier,
    };
    tokio::spawn(async move {
        let relay = async {
            if has_relay.wait_for(|has| *has).await.is_ok() {
                sender.send_if_modified(|demand| {
                    demand
                        .as_mut()
                        .is_some_and(|demand| std::mem::take(&mut demand.is_local))
                });
            }
        };
        let work = async {
            tokio::join!(relay, read(store, file, keeps_all || serves_dns, &sender));
        };
        tokio::select! {
            // Both are safe to cancel: they only observe.
            () = Box::pin(work) => {}
            () = sender.closed() => {}
        }
    });
    (demands, receiver)
}

fn saved(file: &Path) -> Option<Demand> {
    serde_json::from_slice(&std::fs::read(file).ok()?).ok()
}

async fn read(
    connect: connect::Options,
    file: PathBuf,
    keeps_all: bool,
    sender: &watch::Sender<Option<Demand>>,
) {
    let ranges = Demand::PREFIXES.map(|prefix| KeyRange::prefix(prefix.as_bytes()));
    let mut feed = Feed::start(FeedOptions {
        connect,
        ranges: ranges.into(),
        seed: std::process::id().into(),
    });
    // A confd that has stopped names no service, but its files still have their addresses.
    let names = saved(&file).unwrap_or_default().names;
    let (mut demand, mut last) = (
        Demand {
            names,
            ..Demand::default()
        },
        None,
    );
    while !demand.all
        && let Some(event) = feed.next().await
    {
        for change in event.changes() {
            if let Some(after) = &change.after {
                demand.add_key(&String::from_utf8_lossy(&change.key), &after.value);
            }
        }
        // The names that came through the socket.
        if let Some(sent) = &*sender.borrow() {
            let new: Vec<String> = sent.names.difference(&demand.names).cloned().collect();
            demand.names.extend(new);
        }
        if last.as_ref() != Some(&demand) {
            last = Some(demand.clone());
            if !keeps_all {
                sender.send_modify(|sent| {
                    let sent = sent.get_or_insert_default();
                    sent.all = demand.all;
                    sent.names.extend(demand.names.iter().cloned());
                });
            }
            let json = serde_json::to_vec(&demand).unwrap_or_default();
            if let Err(error) = agent::atomic_file::replace(&file, &json) {
                tracing::warn!(%error, "cannot write {}", file.display());
            }
        }
    }
}
