//! `muster services --move-to` and `--forget-holder`: the only ways in which a single service gets another holder.
//! `catalog::single` has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::time::{Duration, Instant};

use catalog::agent::{Agent, CONFD_PREFIX, Resource};
use catalog::diagnosis::report::ClaimFailure;
use catalog::diagnosis::{Graph, Keys, listed};
use catalog::fleet::Role;
use catalog::record::{Record, State};
use catalog::single::{self, Holder, reservation};
use store_client::link::{Link, Retry};
use store_client::mirror::KeyRange;
use store_client::ops;
use store_ctl::failure::Failure;
use store_ctl::process::print_line;
use tokio::time::sleep;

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
    let stored = holder(link, service).await?;
    let revision = stored.as_ref().map_or(0, |(_, revision)| *revision);
    let holder = stored.as_ref().map(|(holder, _)| holder);
    let place = poll(async || choose(&read_keys(link, registry).await?, service, holder, target));
    let place = place.await?;
    check_links(&read_keys(link, registry).await?, service, &place.host)?;
    let key = single::key(service);
    let reserved = reservations(link, service).await?;
    let mut writes = Vec::from_iter(reserved.keys().map(ops::delete));
    writes.push(ops::put(&key, place.to_json(), 0));
    let write = ops::txn([ops::modified_at(&key, revision)], writes, []);
    // A repeated request finds its own write.
    if !link.txn(Retry::Short, write).await?.succeeded
        && self::holder(link, service)
            .await?
            .is_none_or(|(now, _)| now != place)
    {
        return Err(Failure::error(format!(
            "{service} was moved by another command meanwhile"
        )));
    }
    print_line(printable(&format!("{service} now belongs to {place}")))?;
    let is_own = |one: &Record| one.name == service && Holder::of(one) == place;
    let silent = poll(async || {
        let keys = read_keys(link, registry).await?;
        let mut own = keys.records.iter().filter(|one| is_own(one));
        let hint = format!(
            "it gets the connections once it is; `muster explain {service}` says what it lacks"
        );
        let failure =
            || Failure::error(printable(&format!("the copy in {place} is not up"))).hint(hint);
        own.any(|one| one.state == State::Up)
            .then(|| keys.places.silent.clone())
            .ok_or_else(failure)
    });
    for host in silent.await? {
        eprintln!(
            "note: {} is silent; its links follow when its muster reaches the store",
            printable(&host)
        );
    }
    let lagging = poll(
        async || match lagging_front_ends(link, registry, is_own).await {
            Ok(lagging) if lagging.is_empty() => Ok(()),
            other => Err(other),
        },
    );
    for (host, resource) in lagging.await.err().transpose()?.into_iter().flatten() {
        let text = printable(&format!(
            "the front end on {host} has not confirmed the new copy"
        ));
        match resource.failure {
            Some(failure) => return Err(Failure::error(text).hint(printable(&failure.message))),
            // A front end whose file stays the same reports its progress only once a minute.
            None => eprintln!("note: {text}"),
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// Links use a worker only if its invitation names the service. Only a grant shows that there are any.
fn check_links(keys: &Keys, service: &str, host: &str) -> Result<(), Failure> {
    let is_uninvited = keys.places.hosts.iter().any(|one| {
        one.name == host
            && one.role == Role::Worker
            && !one.limits.services.iter().any(|name| name == service)
    });
    if !is_uninvited {
        return Ok(());
    }
    let text = printable(&format!(
        "links do not reach {service} on {host}, whose invitation does not name it"
    ));
    if Graph::new(keys)
        .granted()
        .iter()
        .any(|one| one.name == service)
    {
        return Err(Failure::error(text).hint(printable(&format!(
            "nothing was changed; run `muster hosts remove {host}`, and join it with an invitation whose --services has {service}"
        ))));
    }
    eprintln!("note: {text}");
    Ok(())
}

/// The front ends whose files are older than one of these records that has a route, each with its host.
async fn lagging_front_ends(
    link: &Link,
    registry: &str,
    is_own: impl Fn(&Record) -> bool,
) -> Result<Vec<(String, Resource)>, Failure> {
    let below = |prefix: &str| {
        link.range(
            Retry::Short,
            ops::read(&KeyRange::prefix(prefix.as_bytes())),
        )
    };
    let is_routed = |one: Record| is_own(&one) && !one.routes.is_empty();
    let records = below(registry).await?.kvs.into_iter();
    let records = records.filter(|pair| Record::from_json(&pair.value).is_ok_and(is_routed));
    let revision = records.map(|pair| pair.mod_revision).max().unwrap_or(0);
    let is_lagging = |one: &Resource| {
        one.revision < revision
            && (one.proxy.as_ref()).is_some_and(|proxy| proxy.registry == registry)
    };
    let mut lagging = Vec::new();
    for status in below(CONFD_PREFIX).await?.kvs {
        if let Some(Agent::Confd(confd)) = Agent::from_json(&status.value) {
            let resources = confd.resources.into_iter().filter(is_lagging);
            lagging.extend(resources.map(|one| (confd.node.clone(), one)));
        }
    }
    Ok(lagging)
}

pub(crate) async fn forget(link: &Link, service: &str) -> Result<ExitCode, Failure> {
    let mut places = reservations(link, service).await?;
    let stored = holder(link, service).await?;
    places.extend(stored.map(|(holder, _)| (single::key(service), holder)));
    let holder = (places.get(&single::key(service)))
        .or_else(|| places.values().next())
        .ok_or_else(|| not_single(service))?;
    let deletes = Vec::from_iter(places.keys().map(ops::delete));
    link.txn(Retry::Short, ops::txn([], deletes, [])).await?;
    print_line(printable(&format!(
        "{service} no longer belongs to {holder}"
    )))?;
    Ok(ExitCode::SUCCESS)
}

/// By key.
async fn reservations(link: &Link, service: &str) -> Result<BTreeMap<String, Holder>, Failure> {
    let all = ops::read(&KeyRange::prefix(reservation::PREFIX.as_bytes()));
    let pairs = link.range(Retry::Short, all).await?.kvs.into_iter();
    Ok(pairs
        .filter_map(|pair| reservation::parse(service, &pair.key, &pair.value))
        .map(|(node, place)| (reservation::target(&node, service).key(), place))
        .collect())
}

/// Also returns the revision of its key.
async fn holder(link: &Link, service: &str) -> Result<Option<(Holder, i64)>, Failure> {
    let key = single::key(service);
    let found = link
        .range(Retry::Short, ops::read(&KeyRange::key(key.as_bytes())))
        .await?;
    let entry = found
        .kvs
        .first()
        .and_then(|pair| Some((single::entry(&key, &pair.value)?.1, pair.mod_revision)));
    Ok(entry)
}

fn not_single(service: &str) -> Failure {
    Failure::error(format!("{service:?} is not a single service with a holder"))
        .hint("give its container the label muster.single=true, on a host with muster 0.4 or later; if it has the label, see the log of that host")
}

async fn read_keys(link: &Link, registry: &str) -> Result<Keys, Failure> {
    let keys = store_client::diagnosis::read_all(&link.client().kv_client(), registry).await;
    match keys.unread.first() {
        Some(prefix) => Err(Failure::error(format!("cannot read {prefix}"))),
        None => Ok(keys),
    }
}

/// Repeats `check` until it passes, and returns its last failure after [`WAIT`].
async fn poll<T, E>(check: impl AsyncFn() -> Result<T, E>) -> Result<T, E> {
    let started = Instant::now();
    loop {
        let result = check().await;
        if result.is_ok() || started.elapsed() >= WAIT {
            return result;
        }
        sleep(POLL_PAUSE).await;
    }
}

/// The place that `target` means. Fails while the present holder runs, because it may still get writes. Without a
/// holder, each copy that serves counts as that.
fn choose(
    keys: &Keys,
    service: &str,
    holder: Option<&Holder>,
    target: &str,
) -> Result<Holder, Failure> {
    let graph = Graph::new(keys);
    let copies = graph
        .copies()
        .into_iter()
        .filter(|(name, ..)| *name == service);
    let mut places = BTreeSet::from_iter(copies.map(|(.., place)| place));
    let active = match holder {
        Some(holder) => Vec::from_iter(places.get(holder).cloned()),
        None => {
            let copies = Vec::from_iter(graph.holderless().filter(|one| one.service == service));
            if copies.is_empty() {
                return Err(not_single(service));
            }
            if copies
                .iter()
                .all(|one| one.failure == ClaimFailure::Unsupported)
            {
                return Err(Failure::error(ClaimFailure::Unsupported.to_string())
                    .hint("nothing was changed"));
            }
            let records = keys
                .records
                .iter()
                .filter(|one| one.name == service && one.state == State::Up);
            let serving = copies
                .iter()
                .filter(|one| one.serves)
                .map(|one| one.place.clone());
            let active = Vec::from_iter(serving.chain(records.map(Holder::of)));
            places.extend(copies.iter().map(|one| &one.place).chain(&active).cloned());
            active
        }
    };
    let refusal = |text: String, hint: String| {
        Failure::error(printable(&text)).hint(printable(&format!("nothing was changed; {hint}")))
    };
    match Vec::from_iter(places.iter().filter(|place| place.is_within(target)))[..] {
        [place] => match active.iter().find(|one| *one != place) {
            None => Ok(place.clone()),
            Some(other) => Err(refusal(
                format!("{service} still runs in {other}"),
                "stop it there first; the record of a dead host ends with its lease".to_owned(),
            )),
        },
        [] => Err(refusal(
            format!("no copy of {service} runs in {target}"),
            "start it there first".to_owned(),
        )),
        ref several => Err(refusal(
            format!("{target} has several copies of {service}"),
            format!(
                "name one of {}",
                listed(several.iter().map(ToString::to_string))
            ),
        )),
    }
}
