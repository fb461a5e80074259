//! Stores the holder of each single service that has none, or else a reservation. `rules/first_copy.rs` chooses the place.
//! It connects to the store only while it has such a service.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::agent::line;
use catalog::fleet::HOSTS_PREFIX;
use catalog::grant::RIGHTS_PREFIX;
use catalog::layout::{Kind, Layout};
use catalog::overrides::reservation;
use catalog::record::Record;
use catalog::report::ClaimFailure;
use catalog::single::{self, Holder};
use etcd_client::{
    Compare, CompareOp, Error, GetOptions, KeyValue, KvClient, ResponseHeader, Txn, TxnOp,
};
use store_client::connect::Connector;
use store_client::failure::{describe, is_denial, is_restriction};
use tokio::sync::{mpsc, watch};
use tokio::time::{sleep, timeout};
use verdict::Keys;

use crate::decide::agent::Input;
use crate::decide::status::Status;
use crate::rules::first_copy::{Applicant, Copies};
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
    wanted: &BTreeMap<String, Applicant>,
) -> Result<BTreeMap<String, ClaimFailure>, ClaimFailure> {
    let root = records_root(config).ok_or(ClaimFailure::Unsupported)?;
    let connection = Connector::new(config.store.clone()).connect().await;
    let mut kv = connection
        .map_err(|error| failed(&error.to_string()))?
        .client
        .kv_client()
        .max_decoding_message_size(usize::MAX);
    let fleet = read_fleet(&mut kv)
        .await
        .map_err(|error| failed(&describe(&error)))?;
    let mut failures = BTreeMap::new();
    for (service, own) in wanted {
        let failure = claim(&mut kv, &root, &fleet, service, own).await;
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
    fleet: &Keys,
    service: &str,
    applicant: &Applicant,
) -> Result<Option<ClaimFailure>, Error> {
    let own = &applicant.place;
    let key = single::key(service);
    let own_key = reservation::target(&own.host, service).key();
    for _ in 0..ATTEMPTS {
        if kv.get(&*key, None).await?.count() > 0 {
            return Ok(None);
        }
        let (copies, unchanged) = read_copies(kv, root, fleet, service, applicant).await?;
        let is_reserved = copies.reservations.contains_key(&own.host);
        let mut conditions = vec![Compare::create_revision(&*key, CompareOp::Equal, 0)];
        conditions.extend(unchanged);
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
    let reason = format!(
        "new keys keep appearing below {}",
        catalog::overrides::PREFIX
    );
    Ok(Some(failed(&reason)))
}

/// The hosts and the grants. They matter only in a fleet, whose hosts may all read them.
async fn read_fleet(kv: &mut KvClient) -> Result<Keys, Error> {
    let mut keys = Keys::default();
    for prefix in [HOSTS_PREFIX, RIGHTS_PREFIX] {
        let pairs = match read_below(kv, prefix).await {
            Err(error) if is_denial(&error) => continue,
            read => read?.0,
        };
        for pair in pairs {
            keys.add(&String::from_utf8_lossy(pair.key()), pair.value(), 0);
        }
    }
    Ok(keys)
}

/// Also returns the conditions that no reservation has been added since, and that the inherited holder is the same.
async fn read_copies(
    kv: &mut KvClient,
    root: &str,
    fleet: &Keys,
    service: &str,
    own: &Applicant,
) -> Result<(Copies, [Compare; 2]), Error> {
    let (records, _) = match read_below(kv, &format!("{root}{}", own.base)).await {
        // A user's rights may cover only the services that it registers.
        Err(error) if is_denial(&error) => read_below(kv, &format!("{root}{service}/")).await?,
        read => read?,
    };
    let parse = |pair: &KeyValue| {
        Some((
            pair.create_revision(),
            Record::from_json(pair.value()).ok()?,
        ))
    };
    let records = Vec::from_iter(records.iter().filter_map(parse));
    let own = &own.without_lookalikes(service, &records);

    let (overrides, no_new_reservation) = read_below(kv, reservation::PREFIX).await?;
    let reservations = overrides.iter().filter_map(|pair| {
        Some((
            pair.mod_revision(),
            reservation::parse(pair.key(), pair.value())?,
        ))
    });
    let mut copies = Copies::new(service, own, fleet, reservations);

    let (holders, mut same_holder) = read_below(kv, &single::key(&own.base)).await?;
    let related = holders.iter().filter_map(|pair| {
        let (name, holder) = single::entry(pair.key_str().ok()?, pair.value())?;
        own.names.contains(&name).then_some((pair, holder))
    });
    // A container that holds one of its ports keeps the others.
    if let Some((pair, holder)) = related.min_by_key(|(_, holder)| *holder != own.place) {
        same_holder = Compare::mod_revision(pair.key(), CompareOp::Equal, pair.mod_revision());
        copies.inherited = Some(holder);
    }

    for (created, record) in records.iter().filter(|one| own.names.contains(&one.1.name)) {
        copies
            .records
            .push((*created, record.state, Holder::of(record)));
    }
    Ok((copies, [no_new_reservation, same_holder]))
}

/// Also returns the condition that no key has been added there since.
async fn read_below(kv: &mut KvClient, prefix: &str) -> Result<(Vec<KeyValue>, Compare), Error> {
    let mut found = kv
        .get(prefix, Some(GetOptions::new().with_prefix()))
        .await?;
    let revision = found.header().map_or(0, ResponseHeader::revision);
    let unchanged = Compare::create_revision(prefix, CompareOp::Less, revision + 1).with_prefix();
    Ok((found.take_kvs(), unchanged))
}

fn failed(reason: &str) -> ClaimFailure {
    ClaimFailure::Store(line(reason))
}
