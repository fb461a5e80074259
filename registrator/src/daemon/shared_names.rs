//! Stores which of this host's services have met another Compose project (`catalog::merged`). The key has no lease, because
//! the other project may be stopped for longer than any. It follows the records only while this host has a service that only
//! its image names.

use std::collections::BTreeSet;
use std::error::Error;
use std::time::Duration;

use catalog::merged::Shared;
use catalog::overrides::{Override, Target};
use catalog::record::Record;
use store_client::connect::Connector;
use store_client::mirror::{Follow, KeyRange};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::single::records_root;
use crate::decide::status::Status;
use crate::settings::config::Config;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// After a failure. Readers see a shared name in the records themselves for as long as both projects run.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Never returns.
pub(super) async fn remember(config: &Config, mut status: watch::Receiver<Status>) {
    let is_due = |status: &Status| status.store.up && !status.unshared.is_empty();
    while let Some(root) = records_root(config)
        && status.wait_for(is_due).await.is_ok()
    {
        if let Err(reason) = follow(config, &root, &mut status)
            .await
            .map_err(|error| error.to_string())
        {
            tracing::debug!("names that Compose projects share: {reason}");
            sleep(RETRY_PAUSE).await;
        }
    }
    std::future::pending::<()>().await;
}

/// Returns once no service is left to look at.
async fn follow(
    config: &Config,
    root: &str,
    status: &mut watch::Receiver<Status>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let client = Connector::new(config.store.clone()).connect().await?.client;
    let range = KeyRange::prefix(root.as_bytes());
    let mut events = Follow::until_error(&client, vec![range], CALL_TIMEOUT);
    let mut records = events.next().await?.snapshot().clone();
    let (node, mut services) = {
        let status = status.borrow();
        (status.node.clone(), status.unshared.clone())
    };
    let mut changed = services.clone();
    while !services.is_empty() {
        for service in changed.iter().filter(|service| services.contains(*service)) {
            let folder = format!("{root}{service}/");
            let found: Vec<Record> = records
                .prefix(folder.as_bytes())
                .filter_map(|(_, state)| Record::from_json(&state.value).ok())
                .collect();
            if !Shared::of_records(found.iter()).is_empty() {
                let key = Target::shared(&node, service).key();
                let mut kv = client.kv_client();
                timeout(
                    CALL_TIMEOUT,
                    kv.put(key, Override::default().to_json(), None),
                )
                .await??;
            }
        }
        let other_services = async {
            let other = status.wait_for(|status| status.unshared != services).await;
            other.map(|status| status.unshared.clone())
        };
        tokio::select! {
            // Safe to cancel: each loses no item.
            event = events.next() => {
                let event = event?;
                let keys = event.changes().iter().map(|change| &change.key[..]);
                changed = services_of(keys, root);
                records = event.snapshot().clone();
            }
            current = other_services => {
                let current = current?;
                changed = &current - &services;
                services = current;
            }
        }
    }
    Ok(())
}

/// The services that these keys of records belong to.
fn services_of<'a>(keys: impl Iterator<Item = &'a [u8]>, root: &str) -> BTreeSet<String> {
    let paths = keys.filter_map(|key| str::from_utf8(key).ok()?.strip_prefix(root));
    paths
        .filter_map(|path| Some(path.rsplit_once('/')?.0.to_owned()))
        .collect()
}
