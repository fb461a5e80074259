//! Tells the registrator of a host without a proxy which unpublished ports are asked for.
//! A demand lasts until `muster up` ends, so that a front end's restart removes no record. A file holds it for the next
//! start, until the store has answered, and its names for good.

use std::path::{Path, PathBuf};

use registrator::rules::desired::Demand;
use store_client::connect;
use store_client::mirror::{Feed, FeedOptions, KeyRange};
use tokio::sync::watch;

use crate::relay::RelaySettings;

const SAVED_FILE: &str = "unpublished.json";

/// The task ends with the last receiver.
pub(super) fn follow(
    settings: &RelaySettings,
    serves_dns: bool,
    mut has_relay: watch::Receiver<bool>,
) -> watch::Receiver<Option<Demand>> {
    let (file, store) = (settings.data_dir.join(SAVED_FILE), settings.store.clone());
    let saved = saved(&file);
    // A host that ran with --proxy has had a relay, has registered all ports and has saved no demand. Other hosts may use any
    // of those ports, so this run keeps all.
    let relay = settings.data_dir.join(catalog::relay::FOLDER);
    let keeps_all =
        saved.is_none() && relay.exists() && !relay.join(catalog::relay::STAND_INS_FILE).exists();
    let mut saved = saved.unwrap_or_default();
    // A DNS query cannot wait for a record.
    saved.all |= keeps_all || serves_dns;
    saved.is_local = !*has_relay.borrow();
    let (sender, receiver) = watch::channel(Some(saved));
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
    receiver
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
    // This host's confd names its services only after its first render, which needs their records.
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
        if last.as_ref() != Some(&demand) {
            last = Some(demand.clone());
            if !keeps_all {
                sender.send_modify(|sent| {
                    let is_local = sent.as_ref().is_some_and(|sent| sent.is_local);
                    *sent = Some(Demand {
                        is_local,
                        ..demand.clone()
                    });
                });
            }
            let json = serde_json::to_vec(&demand).unwrap_or_default();
            if let Err(error) = agent::atomic_file::replace(&file, &json) {
                tracing::warn!(%error, "cannot write {}", file.display());
            }
        }
    }
}
