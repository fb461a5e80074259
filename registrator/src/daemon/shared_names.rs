//! Stores which of this host's services have met another Compose project (`catalog::merged`). The key has no lease, because
//! the other project may be stopped for longer than any. It follows only the records of this host's services that are named
//! after their image.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::time::Duration;

use catalog::merged::{Shared, unnamed_in};
use catalog::overrides::{Override, Target};
use catalog::record::Record;
use store_client::connect::Connector;
use store_client::mirror::{Follow, KeyRange};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::single::records_root;
use crate::decide::status::Status;
use crate::observe::docker::Engine;
use crate::settings::config::Config;

const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// After a failure. Readers see a shared name in the records themselves for as long as both projects run.
const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// By service: the project and the id of the container that this host has registered last.
type Latest = BTreeMap<String, (String, String)>;

/// Never returns.
pub(super) async fn remember(
    config: &Config,
    engine: &Engine,
    mut status: watch::Receiver<Status>,
) {
    let mut latest = Latest::new();
    let is_due = |status: &Status| status.store.up && !status.unshared.is_empty();
    while let Some(root) = records_root(config)
        && status.wait_for(is_due).await.is_ok()
    {
        if let Err(reason) = follow(config, &root, engine, &mut latest, &mut status)
            .await
            .map_err(|error| error.to_string())
        {
            tracing::debug!("names that Compose projects share: {reason}");
            sleep(RETRY_PAUSE).await;
        }
    }
    std::future::pending::<()>().await;
}

/// Returns when other services have to be followed.
async fn follow(
    config: &Config,
    root: &str,
    engine: &Engine,
    latest: &mut Latest,
    status: &mut watch::Receiver<Status>,
) -> Result<(), Box<dyn Error + Send + Sync>> {
    let (node, services) = {
        let status = status.borrow();
        (status.node.clone(), status.unshared.clone())
    };
    let client = Connector::new(config.store.clone()).connect().await?.client;
    let folder = |service: &String| format!("{root}{service}/");
    let ranges = services
        .iter()
        .map(|service| KeyRange::prefix(folder(service).as_bytes()));
    let mut events =
        Follow::until_error(&client, KeyRange::normalise(ranges.collect()), CALL_TIMEOUT);
    let mut records = events.next().await?.snapshot().clone();
    let mut changed = services.clone();
    loop {
        for service in &changed {
            let found: Vec<Record> = records
                .prefix(folder(service).as_bytes())
                .filter_map(|(_, state)| Record::from_json(&state.value).ok())
                .collect();
            let own = found.iter().filter(|record| record.node == node);
            let mut own = own.filter_map(|record| {
                let project = unnamed_in(record).filter(|project| !project.is_empty())?;
                Some((project.to_owned(), record.container.as_ref()?.id.clone()))
            });
            let own = own.next_back();
            // A project that has been removed may only have got another name. One that is stopped has not.
            let follows_stopped = match own.as_ref().zip(latest.get(service)) {
                Some(((project, _), (earlier, id))) if project != earlier => {
                    engine.inspect_now(id).await?.is_some()
                }
                _ => false,
            };
            if follows_stopped || !Shared::of_records(found.iter()).is_empty() {
                let key = Target::shared(&node, service).key();
                let mut kv = client.kv_client();
                let put = kv.put(key, Override::default().to_json(), None);
                timeout(CALL_TIMEOUT, put).await??;
            }
            latest.extend(own.map(|own| (service.clone(), own)));
        }
        let other_services = async {
            let other = status.wait_for(|status| status.unshared != services).await;
            other.map(drop)
        };
        tokio::select! {
            // Safe to cancel: it loses no event.
            event = events.next() => {
                let event = event?;
                let keys = event.changes().iter().map(|change| &change.key[..]);
                changed = services_of(keys, root);
                records = event.snapshot().clone();
            }
            // Only observes.
            ended = other_services => return Ok(ended?),
        }
    }
}

/// The services that these keys of records belong to.
fn services_of<'a>(keys: impl Iterator<Item = &'a [u8]>, root: &str) -> BTreeSet<String> {
    let paths = keys.filter_map(|key| str::from_utf8(key).ok()?.strip_prefix(root));
    paths
        .filter_map(|path| Some(path.rsplit_once('/')?.0.to_owned()))
        .collect()
}
