//! `muster services --move-to` and `--forget-holder`: the only ways in which a single service gets another holder.
//! `catalog::single` has the rules.

mod plan;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use catalog::agent::{Agent, CONFD_PREFIX, Resource};
use catalog::overrides::reservation;
use catalog::record::Record;
use catalog::route::lock;
use catalog::single;
use store_client::link::{Link, Retry};
use store_client::mirror::KeyRange;
use store_client::ops;
use store_ctl::failure::Failure;
use store_ctl::process::print_line;
use tokio::time::sleep;
use verdict::Keys;

use self::plan::{Move, Stored};
use crate::printable;

/// For a copy to be reported, again for it to come up, and again for the front ends. A registrator reports at most every 3 s.
const WAIT: Duration = Duration::from_secs(10);
const POLL_PAUSE: Duration = Duration::from_millis(250);

pub(crate) async fn move_to(
    link: &Link,
    registry: &str,
    service: &str,
    target: &str,
) -> Result<ExitCode, Failure> {
    let planned = poll(async || {
        let stored = read_stored(link).await?;
        let keys = read_keys(link, registry).await?;
        let plan = Move::new(&keys, &stored, service, target)?;
        Ok::<_, Failure>((plan, keys, stored))
    });
    let (plan, keys, stored) = planned.await?;
    if let Some(note) = plan.check_invitation(&keys)? {
        eprintln!("note: {note}");
    }
    if !write(link, &plan, &stored).await? {
        return Err(Failure::error(format!(
            "{service} was moved by another command meanwhile"
        )));
    }
    for name in &plan.names {
        print_line(printable(&format!("{name} now belongs to {}", plan.place)))?;
    }
    let silent = poll(async || {
        let keys = read_keys(link, registry).await?;
        plan.check_served(&keys).map(|()| keys.places.silent)
    });
    for host in silent.await? {
        eprintln!(
            "note: {} is silent; its links follow when its muster reaches the store",
            printable(&host)
        );
    }
    let lagging = poll(
        async || match lagging_front_ends(link, registry, &plan).await {
            Ok(lagging) if lagging.is_empty() => Ok(()),
            other => Err(other),
        },
    );
    for (host, resource) in lagging.await.err().transpose()?.into_iter().flatten() {
        let text = printable(&format!(
            "the proxy on {host} has not confirmed the new copy"
        ));
        match resource.failure {
            Some(failure) => return Err(Failure::error(text).hint(printable(&failure.message))),
            // A front end whose file stays the same reports its progress only once a minute.
            None => eprintln!("note: {text}"),
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns false if a holder has changed since `stored` was read.
async fn write(link: &Link, plan: &Move, stored: &[Stored]) -> Result<bool, Failure> {
    let keys = Vec::from_iter(plan.names.iter().map(|name| single::key(name)));
    let unchanged = keys.iter().map(|key| {
        let before = stored.iter().find(|one| one.key == *key);
        ops::modified_at(key, before.map_or(0, |one| one.revision))
    });
    let reserved = stored
        .iter()
        .filter(|one| plan.names.contains(&one.service) && !keys.contains(&one.key));
    let mut writes = Vec::from_iter(reserved.map(|one| ops::delete(&one.key)));
    writes.extend(
        keys.iter()
            .map(|key| ops::put(key, plan.place.to_json(), 0)),
    );
    let write = ops::txn(Vec::from_iter(unchanged), writes, []);
    if link.txn(Retry::Short, write).await?.succeeded {
        return Ok(true);
    }
    // A repeated request finds its own write.
    let now = read_stored(link).await?;
    Ok(keys.iter().all(|key| {
        now.iter()
            .any(|one| one.key == *key && one.place == plan.place)
    }))
}

/// The front ends whose files are older than a record of the new copy that has a route, each with its host.
/// Fails if the copy does not serve one of the service's routes.
async fn lagging_front_ends(
    link: &Link,
    registry: &str,
    plan: &Move,
) -> Result<Vec<(String, Resource)>, Failure> {
    let below = |prefix: &str| {
        link.range(
            Retry::Short,
            ops::read(&KeyRange::prefix(prefix.as_bytes())),
        )
    };
    let pairs = below(registry).await?.kvs.into_iter();
    let records = pairs.filter_map(|pair| Some((Record::from_json(&pair.value).ok()?, pair)));
    let routed = Vec::from_iter(records.filter(|(record, _)| !record.routes.is_empty()));
    let is_front_end =
        |one: &Resource| (one.proxy.as_ref()).is_some_and(|proxy| proxy.registry == registry);
    let mut front_ends = Vec::new();
    for status in below(CONFD_PREFIX).await?.kvs {
        if let Some(Agent::Confd(confd)) = Agent::from_json(&status.value) {
            let resources = confd.resources.into_iter().filter(is_front_end);
            front_ends.extend(resources.map(|one| (confd.node.clone(), one)));
        }
    }
    let keys = read_keys(link, registry).await?;
    plan.check_routes(&keys)?;
    let locks = lock::registry_prefix(registry);
    for pair in below(&locks).await?.kvs {
        let key = String::from_utf8_lossy(&pair.key);
        if let Some((route, lock)) = key
            .strip_prefix(&locks)
            .and_then(|name| lock::parse(name, &pair.value))
        {
            plan.check_lock(&keys.records, &key, &route, &lock.service)?;
        }
    }

    let own = routed.iter().filter(|(record, _)| plan.includes(record));
    let revision = own.map(|(_, pair)| pair.mod_revision).max().unwrap_or(0);
    front_ends.retain(|(_, one)| one.revision < revision);
    Ok(front_ends)
}

pub(crate) async fn forget(link: &Link, service: &str) -> Result<ExitCode, Failure> {
    let mut stored = read_stored(link).await?;
    let known = Vec::from_iter(stored.iter().map(|one| (&*one.service, &one.place)));
    let names = plan::names(service, &known)?;
    stored.retain(|one| names.contains(&one.service));
    let deletes = Vec::from_iter(stored.iter().map(|one| ops::delete(&one.key)));
    link.txn(Retry::Short, ops::txn([], deletes, [])).await?;
    for name in &names {
        if let Some(Stored { place, .. }) = stored.iter().find(|one| one.service == *name) {
            print_line(printable(&format!("{name} no longer belongs to {place}")))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// All holders, and then all reservations.
async fn read_stored(link: &Link) -> Result<Vec<Stored>, Failure> {
    let mut all = Vec::new();
    for prefix in [single::PREFIX, reservation::PREFIX] {
        let below = ops::read(&KeyRange::prefix(prefix.as_bytes()));
        for pair in link.range(Retry::Short, below).await?.kvs {
            let key = String::from_utf8_lossy(&pair.key).into_owned();
            let reserved =
                reservation::parse(&pair.key, &pair.value).map(|one| (one.service, one.place));
            let entry = single::entry(&key, &pair.value).or(reserved);
            all.extend(entry.map(|(service, place)| Stored {
                key,
                revision: pair.mod_revision,
                service,
                place,
            }));
        }
    }
    Ok(all)
}

async fn read_keys(link: &Link, registry: &str) -> Result<Keys, Failure> {
    let keys = registrator::survey::read_all(&link.client().kv_client(), registry).await;
    if let Some(prefix) = keys.missing_prefixes().next() {
        return Err(Failure::error(format!("cannot read {prefix}")));
    }
    Ok(keys)
}

/// Repeats `check` until it passes, and returns its last failure after [`WAIT`].
pub(crate) async fn poll<T, E>(check: impl AsyncFn() -> Result<T, E>) -> Result<T, E> {
    let started = Instant::now();
    loop {
        let result = check().await;
        if result.is_ok() || started.elapsed() >= WAIT {
            return result;
        }
        sleep(POLL_PAUSE).await;
    }
}
