//! Stores the holder of each single service that has none, or else a reservation. `rules/first_copy.rs` chooses the place.
//! It connects to the store only while it has such a service.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::agent::line;
use catalog::diagnosis::report::ClaimFailure;
use catalog::fleet::{HOSTS_PREFIX, Host};
use catalog::grant::service::Service;
use catalog::grant::{Grant, RIGHTS_PREFIX};
use catalog::layout::{Kind, Layout};
use catalog::record::Record;
use catalog::single::{self, Holder, reservation};
use etcd_client::{
    Compare, CompareOp, Error, GetOptions, GetResponse, KvClient, ResponseHeader, Txn, TxnOp,
};
use store_client::connect::Connector;
use store_client::failure::{describe, is_denial, is_restriction};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};

use crate::decide::agent::Input;
use crate::decide::status::Status;
use crate::rules::first_copy::{Copies, Right};
use crate::settings::config::{Config, Registry};

const CLAIM_TIMEOUT: Duration = Duration::from_secs(10);
/// After a claim, for the holder to come back through the overrides. Also the pause after a failure.
const PAUSE: Duration = Duration::from_secs(1);
/// The further pause while each service has a reservation or is denied one, which may last for months.
const SETTLED_PAUSE: Duration = Duration::from_secs(10);
/// For a claim whose keys change between its reads and its write.
const ATTEMPTS: usize = 3;

/// The prefix of the records that show which copy came first. Without it, no holder can be chosen.
pub(super) fn records_root(config: &Config) -> Option<String> {
    let mut layouts = config.rules.layouts.iter();
    let native = layouts.find(|one| one.kind() == Kind::Native);
    native
        .filter(|_| config.registry == Registry::Etcd)
        .map(Layout::root)
}

/// Never returns.
pub(super) async fn claim_all(
    config: &Config,
    mut status: watch::Receiver<Status>,
    inputs: &mpsc::Sender<Input>,
) {
    loop {
        let wanted = status.wait_for(|status| status.store.up && !status.unclaimed.is_empty());
        let Ok(wanted) = wanted.await.map(|status| status.unclaimed.clone()) else {
            return std::future::pending().await;
        };
        let claimed = timeout(CLAIM_TIMEOUT, Box::pin(claim_each(config, &wanted))).await;
        let failures = match claimed.unwrap_or_else(|_| Err(failed("the store does not answer"))) {
            Ok(failures) => failures,
            Err(reason) => wanted
                .into_keys()
                .map(|service| (service, reason.clone()))
                .collect(),
        };
        // Fails only during shutdown.
        let _ = inputs.send(Input::ClaimFailures(failures)).await;
        sleep(PAUSE).await;
        let _ = timeout(SETTLED_PAUSE, status.wait_for(has_open_claim)).await;
    }
}

fn has_open_claim(status: &Status) -> bool {
    status.unclaimed.keys().any(|service| {
        let mut copies = status.report.holderless.iter();
        !copies.any(|one| {
            one.service == *service
                && (one.reserved_for.is_some() || one.failure == ClaimFailure::Denied)
        })
    })
}

/// Returns the services whose claim has failed.
async fn claim_each(
    config: &Config,
    wanted: &BTreeMap<String, Holder>,
) -> Result<BTreeMap<String, ClaimFailure>, ClaimFailure> {
    let root = records_root(config).ok_or(ClaimFailure::Unsupported)?;
    let connection = Connector::new(config.store.clone()).connect().await;
    let mut kv = connection
        .map_err(|error| failed(&error.to_string()))?
        .client
        .kv_client()
        .max_decoding_message_size(usize::MAX);
    let mut failures = BTreeMap::new();
    for (service, own) in wanted {
        let failure = claim(&mut kv, &root, service, own).await;
        let failure = failure.unwrap_or_else(|error| {
            // A fleet allows every host its reservations, so its denial has another cause.
            Some(match is_denial(&error) && !is_restriction(&error) {
                true => ClaimFailure::Denied,
                false => failed(&describe(&error)),
            })
        });
        failures.extend(failure.map(|one| (service.clone(), one)));
    }
    Ok(failures)
}

/// Returns `None` if the service has a holder now.
async fn claim(
    kv: &mut KvClient,
    root: &str,
    service: &str,
    own: &Holder,
) -> Result<Option<ClaimFailure>, Error> {
    let key = single::key(service);
    let own_key = reservation::target(&own.host, service).key();
    for _ in 0..ATTEMPTS {
        if kv.get(&*key, None).await?.count() > 0 {
            return Ok(None);
        }
        let (copies, unchanged) = read_copies(kv, root, service).await?;
        let is_reserved = copies.reservations.contains_key(&own.host);
        let conditions = [
            Compare::create_revision(&*key, CompareOp::Equal, 0),
            unchanged,
        ];
        let write = |writes| Txn::new().when(conditions.clone()).and_then(writes);

        let refusal = match copies.holder(own) {
            Ok(holder) => {
                let mut writes = vec![TxnOp::put(&*key, holder.to_json(), None)];
                writes.extend(is_reserved.then(|| TxnOp::delete(&*own_key, None)));
                match kv.txn(write(writes)).await {
                    Ok(done) if done.succeeded() => return Ok(None),
                    Ok(_) => continue,
                    Err(error) if is_denial(&error) => describe(&error),
                    Err(error) => return Err(error),
                }
            }
            Err(first) => {
                format!("{first} came first, and its host has no invitation that names the service")
            }
        };
        if let Some(place) = copies.reservation(own) {
            let put = TxnOp::put(&*own_key, reservation::value(place), None);
            if !kv.txn(write(vec![put])).await?.succeeded() {
                continue;
            }
        }
        return Ok(Some(failed(&refusal)));
    }
    let reason = format!("new keys keep appearing below {}", reservation::PREFIX);
    Ok(Some(failed(&reason)))
}

/// Also returns the condition that no reservation has been added since.
async fn read_copies(
    kv: &mut KvClient,
    root: &str,
    service: &str,
) -> Result<(Copies, Compare), Error> {
    let below = || Some(GetOptions::new().with_prefix());
    let overrides = kv.get(reservation::PREFIX, below()).await?;
    let optional = |read: Result<GetResponse, Error>| match read {
        // These keys matter only in a fleet, whose hosts may all read them.
        Err(error) if is_denial(&error) => Ok(None),
        other => other.map(Some),
    };
    let hosts = optional(kv.get(HOSTS_PREFIX, below()).await)?;
    let grants = optional(kv.get(RIGHTS_PREFIX, below()).await)?;
    let records = kv.get(format!("{root}{service}/"), below()).await?;
    let mut copies = Copies::default();
    for pair in overrides.kvs() {
        if let Some((node, place)) = reservation::parse(service, pair.key(), pair.value()) {
            (copies.reservations).insert(node, (pair.mod_revision(), place));
        }
    }
    for pair in hosts.iter().flat_map(GetResponse::kvs) {
        let entry = |host: Host| (host.name.clone(), Right::of(&host, service));
        copies
            .rights
            .extend(Host::from_json(pair.value()).map(entry));
    }
    for pair in grants.iter().flat_map(GetResponse::kvs) {
        let name = String::from_utf8_lossy(&pair.key()[RIGHTS_PREFIX.len()..]);
        let grant = Grant::from_json(&name, pair.value());
        // The registrator adds the port to the name if a container has several.
        let names = |one: &Service| {
            one.name == service
                || one
                    .port
                    .is_some_and(|port| format!("{}-{port}", one.name) == service)
        };
        copies.is_linked |= grant.is_ok_and(|grant| grant.connect.iter().any(names));
    }
    for pair in records.kvs() {
        if let Ok(record) = Record::from_json(pair.value()) {
            (copies.records).push((pair.create_revision(), record.state, Holder::of(&record)));
        }
    }
    let revision = overrides.header().map_or(0, ResponseHeader::revision);
    let unchanged =
        Compare::create_revision(reservation::PREFIX, CompareOp::Less, revision + 1).with_prefix();
    Ok((copies, unchanged))
}

fn failed(reason: &str) -> ClaimFailure {
    ClaimFailure::Store(line(reason))
}
