//! Reads the store's certificates, orders and routes, and asks each front end which certificate it presents for each host.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use agent::clock::unix_seconds;
use catalog::agent::{CERTIFICATE_FILES_MAX, CONFD_PREFIX, FrontEnd, Proxy, RESOURCES_MAX};
use catalog::certificate::order::{Account, ELECTION, ORDER_PREFIX, Order};
use catalog::certificate::{
    CHALLENGE_KEY, Challenge, IMPORTED_PREFIX, ORDERED_PREFIX, PREFIX, Stored, is_managed,
    is_untrusted_key, is_within, names_for,
};
use catalog::record::Record;
use catalog::route::{ANY_HOST, Tls, covers, lock};
use catalog::table::{Claim, Table};
use certs::Leaf;
use certs::authority::LOCAL_ISSUER;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use store_client::dial::reachable;
use store_client::link::{Link, Retry};
use store_client::mirror::KeyRange;
use store_client::ops;
use store_ctl::failure::Failure;
use store_proto::mvccpb::KeyValue;
use tokio::time::error::Elapsed;
use transport::Stream;
use transport::dial::{self, Destination};
use transport::tls::rustls::ClientConfig;
use transport::tls::{Material, Settings};

use super::rows::{Facts, Row};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);
/// Handshakes at once with one front end.
const HANDSHAKES_MAX: usize = 16;

pub(crate) struct Survey {
    pub(super) facts: Facts,
    pub(super) front_ends: Vec<FrontEnd>,
}

pub(crate) async fn rows(link: &Link, prefix: &str) -> Result<Vec<Row>, Failure> {
    let mut survey = Survey::read(link, prefix).await?;
    survey.look(link).await;
    Ok(survey.facts.rows(unix_seconds()))
}

pub(super) async fn list(link: &Link, prefix: &str) -> Result<Vec<KeyValue>, Failure> {
    let request = ops::read(&KeyRange::prefix(prefix.as_bytes()));
    Ok(link.range(Retry::Short, request).await?.kvs)
}

/// The key of the elected orderer's account; `None` if no orderer runs.
pub(super) fn account_key(pairs: &[KeyValue]) -> Option<&[u8]> {
    let candidates = pairs
        .iter()
        .filter(|pair| pair.key.starts_with(ELECTION.as_bytes()));
    Some(&candidates.min_by_key(|pair| pair.create_revision)?.value)
}

impl Survey {
    /// Reads only what the front ends announce, which a worker may read too.
    pub(super) async fn of_front_ends(link: &Link, prefix: &str) -> Result<Self, Failure> {
        let registry = format!("{}/", prefix.trim_end_matches('/'));
        let statuses = list(link, CONFD_PREFIX).await?;
        let front_ends = statuses.iter();
        let front_ends = front_ends.flat_map(|pair| FrontEnd::from_status(&pair.value, &registry));
        Ok(Self {
            facts: stored_facts(&[]),
            front_ends: front_ends.collect(),
        })
    }

    pub(super) async fn read(link: &Link, prefix: &str) -> Result<Self, Failure> {
        let registry = format!("{}/", prefix.trim_end_matches('/'));
        let front_ends = Self::of_front_ends(link, prefix).await?.front_ends;
        let stored = list(link, PREFIX).await?;
        let records = list(link, &registry).await?;
        let records = records
            .iter()
            .filter_map(|pair| Some((pair.create_revision, Record::from_json(&pair.value).ok()?)));
        let records: Vec<_> = records.collect();
        let prefix = lock::registry_prefix(&registry);
        // Without the permission to read locks, held routes are left out.
        let locks = list(link, &prefix).await.unwrap_or_default();
        let locks = Vec::from_iter(locks.iter().filter_map(|pair| {
            let name = std::str::from_utf8(&pair.key).ok()?.strip_prefix(&prefix)?;
            lock::held(name, &pair.value)
        }));
        let mut table = Table::new(records.iter().map(|(since, record)| Claim {
            since: *since,
            record,
        }));
        table.hold(&locks);
        Ok(Self::new(front_ends, &stored, &table))
    }

    /// `stored` has the keys below [`PREFIX`].
    pub(crate) fn new(front_ends: Vec<FrontEnd>, stored: &[KeyValue], table: &Table<'_>) -> Self {
        let mut survey = Self {
            front_ends,
            facts: stored_facts(stored),
        };
        let private = Vec::from_iter(
            survey
                .authorities()
                .keys()
                .filter_map(|pem| Leaf::from_pem(pem)?.permitted_domains())
                .flatten(),
        );
        let challenge = stored
            .iter()
            .find(|pair| pair.key == CHALLENGE_KEY.as_bytes());
        let challenge = challenge.and_then(|pair| Challenge::from_json(&pair.value));
        let domains = challenge.map(|one| one.domains).unwrap_or_default();
        survey.facts.has_built_in = survey.front_ends.iter().any(|one| one.proxy.http.is_some());
        for served in table
            .routes
            .iter()
            .filter(|served| served.route.host != ANY_HOST)
        {
            if served.route.options.tls == Tls::Required {
                survey.facts.required.insert(served.route.host.clone());
            }
            let service = survey
                .facts
                .hosts
                .entry(served.route.host.clone())
                .or_default();
            // A held route has lost its options, so it may never have wanted a certificate.
            if service.is_none()
                && !served.instances.is_empty()
                && is_managed(served.route, &private, &domains)
            {
                *service = Some(served.service.to_owned());
            }
        }
        survey
    }

    /// The rows without connecting to a front end: each is taken to serve the best certificate that it has for a host. A
    /// row of the local CA has the CA's dates. `is_complete` says whether the stored certificates were readable.
    pub(crate) fn reported_rows(&mut self, is_complete: bool, now: i64) -> Vec<Row> {
        let facts = &mut self.facts;
        let proxies = self.front_ends.iter().map(|one| &one.proxy);
        let proxies = proxies.filter(|proxy| proxy.https.is_some());
        facts.has_built_in &= is_complete
            && proxies
                .clone()
                .all(|one| one.files.len() < CERTIFICATE_FILES_MAX);
        let files = BTreeSet::from_iter(proxies.clone().flat_map(|one| &one.files));
        let files = Vec::from_iter(files.into_iter().filter_map(|pem| Leaf::from_pem(pem)));
        let mut leaves = Vec::from_iter(files.iter().chain(facts.stored.values()));
        let untrusted = facts.stored.iter().filter(|(key, _)| is_untrusted_key(key));
        let untrusted = BTreeSet::from_iter(untrusted.map(|(_, leaf)| &leaf.der));
        leaves.sort_by_key(|leaf| {
            let is_trusted = leaf.may_be_trusted() && !untrusted.contains(&leaf.der);
            (leaf.is_valid_at(now), is_trusted, leaf.not_after)
        });
        let mut ranks = BTreeMap::new();
        for (rank, leaf) in leaves.iter().enumerate() {
            ranks.extend(leaf.names.iter().map(|name| (name, rank)));
        }
        let authority = proxies
            .clone()
            .find_map(|one| Leaf::from_pem(one.authority.as_ref()?));
        let private = authority
            .as_ref()
            .and_then(Leaf::permitted_domains)
            .unwrap_or_default();
        for host in facts
            .hosts
            .keys()
            .filter(|_| proxies.clone().next().is_some())
        {
            let best = names_for(host)
                .iter()
                .filter_map(|name| ranks.get(name).copied())
                .max();
            let local = || {
                let is_private = private.iter().any(|domain| is_within(host, domain));
                let mut leaf = authority.clone().filter(|_| is_private)?;
                leaf.names = vec![host.clone()];
                Some(leaf)
            };
            if let Some(leaf) = best.map(|rank| leaves[rank].clone()).or_else(local) {
                facts
                    .seen
                    .insert(host.clone(), BTreeMap::from([(String::new(), leaf)]));
            }
        }
        facts.rows(now)
    }

    /// The certificates of the local CAs, each with the front ends that announce it.
    pub(super) fn authorities(&self) -> BTreeMap<&str, BTreeSet<&str>> {
        let mut all: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
        for one in &self.front_ends {
            if let Some(pem) = &one.proxy.authority {
                all.entry(pem).or_default().insert(&one.name);
            }
        }
        all
    }

    async fn look(&mut self, link: &Link) {
        let settings = Settings {
            trust_all: true,
            outbound: true,
            ..Settings::default()
        };
        let Some(config) = Material::load(&settings)
            .ok()
            .and_then(|material| material.client)
        else {
            return;
        };
        let (hosts, config) = (&self.facts.hosts, &config);
        let looks = self.front_ends.iter().map(|one| async move {
            let address = reachable(&link.options().endpoints, one.proxy.https?).await;
            let ask = |host| presented(address, host, config.clone());
            Some((&one.name, ask_all(&one.proxy, hosts.keys(), ask).await))
        });
        for (front_end, answers) in futures::future::join_all(looks).await.into_iter().flatten() {
            self.facts.front_ends.insert(front_end.clone());
            for (host, leaf) in answers {
                let seen = self.facts.seen.entry(host).or_default();
                seen.insert(front_end.clone(), leaf);
            }
        }
    }
}

/// The certificate that a proxy has for each host.
///
/// A leaf of the local CA answers for all its names, which saves most handshakes: confd signs it for exactly the hosts that
/// get it in the same render. Only an addition can give one of those hosts another certificate.
async fn ask_all<'a, Answer: Future<Output = Result<Option<Leaf>, Elapsed>>>(
    proxy: &Proxy,
    hosts: impl Iterator<Item = &'a String>,
    ask: impl Fn(&'a str) -> Answer,
) -> BTreeMap<String, Leaf> {
    let may_differ = |host: &str| {
        proxy.additions.len() >= RESOURCES_MAX
            || proxy
                .additions
                .values()
                .any(|addition| covers(&addition.host, host))
    };
    let mut waiting: BTreeSet<&str> = hosts.map(String::as_str).collect();
    let (mut found, mut running) = (BTreeMap::new(), FuturesUnordered::new());
    loop {
        while running.len() < HANDSHAKES_MAX
            && let Some(host) = waiting.pop_first()
        {
            let answer = ask(host);
            running.push(async move { (host, answer.await) });
        }
        // A proxy that does not answer would cost the timeout for every host.
        let Some((host, Ok(leaf))) = running.next().await else {
            return found;
        };
        let Some(leaf) = leaf else { continue };
        if leaf.issuer.starts_with(LOCAL_ISSUER) && !may_differ(host) {
            for name in &leaf.names {
                if !may_differ(name) && waiting.remove(name.as_str()) {
                    found.insert(name.clone(), leaf.clone());
                }
            }
        }
        found.insert(host.to_owned(), leaf);
    }
}

fn stored_facts(pairs: &[KeyValue]) -> Facts {
    let mut facts = Facts::default();
    if let Some(key) = account_key(pairs) {
        let stored = pairs.iter().find(|pair| pair.key == key);
        facts.account = Some(
            stored
                .and_then(|pair| serde_json::from_slice::<Account>(&pair.value).ok())
                .unwrap_or_default(),
        );
    }
    let directory = facts
        .account
        .as_ref()
        .map(|account| account.directory.clone());
    for pair in pairs {
        let key = String::from_utf8_lossy(&pair.key);
        if let Some(name) = key.strip_prefix(ORDER_PREFIX) {
            let order = serde_json::from_slice::<Order>(&pair.value).ok();
            let order = order.filter(|order| Some(&order.directory) == directory.as_ref());
            facts
                .orders
                .extend(order.map(|order| (name.to_owned(), order)));
        } else if key.starts_with(ORDERED_PREFIX) || key.starts_with(IMPORTED_PREFIX) {
            let stored = serde_json::from_slice::<Stored>(&pair.value).ok();
            let leaf = stored.and_then(|stored| Leaf::from_pem(&stored.chain));
            facts
                .stored
                .extend(leaf.map(|leaf| (key.into_owned(), leaf)));
        }
    }
    facts
}

/// The certificate that a front end has for a host. Fails if the front end does not answer in time.
async fn presented(
    address: SocketAddr,
    host: &str,
    config: Arc<ClientConfig>,
) -> Result<Option<Leaf>, Elapsed> {
    let (destination, name) = (
        Destination::Host(address.ip().to_string(), address.port()),
        host.replace('*', "any"),
    );
    let handshake = dial::secure(&destination, Some(&name), config, None);
    let Ok(Stream::Tls(stream)) =
        tokio::time::timeout(HANDSHAKE_TIMEOUT, Box::pin(handshake)).await?
    else {
        return Ok(None);
    };
    let first = stream
        .get_ref()
        .1
        .peer_certificates()
        .and_then(<[_]>::first);
    Ok(first
        .and_then(|der| Leaf::parse(der))
        .filter(|leaf| leaf.covers(&name)))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use catalog::agent::Addition;

    use super::*;

    #[tokio::test]
    async fn only_a_leaf_of_the_local_ca_answers_for_other_names() {
        let hosts: Vec<String> = (100..200).map(|at| format!("h{at}.test")).collect();
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let signed = rcgen::CertificateParams::new(hosts.clone())
            .unwrap()
            .self_signed(&key)
            .unwrap();
        let mut leaf = Leaf::parse(signed.der()).unwrap();
        for (issuer, addition, expected) in [
            (LOCAL_ISSUER, "", HANDSHAKES_MAX),
            (LOCAL_ISSUER, "h199.test", HANDSHAKES_MAX + 1),
            (LOCAL_ISSUER, ANY_HOST, hosts.len()),
            ("another CA", "", hosts.len()),
        ] {
            issuer.clone_into(&mut leaf.issuer);
            let (mut proxy, handshakes) = (Proxy::default(), Cell::new(0));
            let host = addition.to_owned();
            proxy.additions.insert(
                "a.conf".to_owned(),
                Addition {
                    host,
                    ..Addition::default()
                },
            );
            let ask = |_| {
                handshakes.set(handshakes.get() + 1);
                std::future::ready(Ok(Some(leaf.clone())))
            };
            let found = ask_all(&proxy, hosts.iter(), ask).await;
            assert_eq!((found.len(), handshakes.get()), (hosts.len(), expected));
        }
    }
}
