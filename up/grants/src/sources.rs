//! What the grants of a host follow: the stored grants, the operator's links, and the records of their services.
//! The grants are also kept in a file, so that a start without the store serves the same sockets.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::PathBuf;

use catalog::fleet::{HOSTS_PREFIX, Host};
use catalog::grant::service::{Places, Service};
use catalog::grant::{Grant, Grants, LINK_PREFIX, RECORDS, RIGHTS_PREFIX};
use catalog::record::Record;
use catalog::single;
use rustix::fs::{FlockOperation, flock};
use store_client::connect;
use store_client::mirror::{Event, Feed, FeedOptions, KeyRange, Snapshot};

const SAVED_FILE: &str = "saved.json";

pub(crate) struct Sources {
    store: connect::Options,
    /// See [`catalog::grant::SOCKETS_FOLDER`].
    folder: PathBuf,
    /// The operator's links are a grant with an empty name.
    pub(crate) grants: Grants,
    /// Why a stored value is not used, by the grant's name.
    pub(crate) damaged: BTreeMap<String, String>,
    /// The revision of `grants`; 0 until the store has answered.
    pub(crate) revision: i64,
    /// The hosts, the holders and the records of `services`; `None` until they are read.
    pub(crate) registry: Option<(Places, Vec<Record>)>,
    services: BTreeSet<String>,
    saved: Grants,
    grants_feed: Option<Feed>,
    registry_feed: Option<Feed>,
}

impl Sources {
    pub(crate) fn new(store: connect::Options, folder: PathBuf) -> Self {
        let saved = fs::read(folder.join(SAVED_FILE)).unwrap_or_default();
        let saved: Grants = serde_json::from_slice(&saved).unwrap_or_default();
        Self {
            store,
            folder,
            grants: saved.clone(),
            damaged: BTreeMap::new(),
            revision: 0,
            registry: Some(Default::default()),
            services: BTreeSet::new(),
            saved,
            grants_feed: None,
            registry_feed: None,
        }
    }

    pub(crate) fn has_services(&self) -> bool {
        self.grants.values().any(|grant| !grant.connect.is_empty())
    }

    /// Waits for a change in the store, and takes it. Safe to cancel.
    pub(crate) async fn changed(&mut self) {
        tokio::select! {
            // Both are safe to cancel.
            event = next(&mut self.grants_feed) => self.take_grants(event.snapshot()),
            event = next(&mut self.registry_feed) => {
                let values = |prefix: &'static str| event.snapshot().prefix(prefix.as_bytes()).map(|(_, entry)| &entry.value);
                let hosts = values(HOSTS_PREFIX).filter_map(|value| Host::from_json(value));
                let holders = event.snapshot().prefix(single::PREFIX.as_bytes());
                let holders = holders.filter_map(|(key, entry)| single::entry(str::from_utf8(key).ok()?, &entry.value));
                let places = Places { hosts: hosts.collect(), holders: holders.collect(), ..Places::default() };
                self.registry = Some((places, values(RECORDS).flat_map(|value| Record::from_json(value)).collect()));
            }
        }
    }

    fn take_grants(&mut self, snapshot: &Snapshot) {
        let mut before = std::mem::take(&mut self.grants);
        self.damaged.clear();
        for (key, entry) in snapshot.prefix(RIGHTS_PREFIX.as_bytes()) {
            let name = String::from_utf8_lossy(&key[RIGHTS_PREFIX.len()..]).into_owned();
            match Grant::from_json(&name, &entry.value) {
                Ok(grant) => drop(self.grants.insert(name, grant)),
                Err(reason) => {
                    self.grants.extend(before.remove_entry(&name));
                    self.damaged.insert(name, reason);
                }
            }
        }
        self.revision = snapshot.revision();
    }

    /// Reads the operator's links, and follows what is needed now.
    pub(crate) fn refresh(&mut self) {
        self.grants.remove("");
        let connect = self.links();
        if !connect.is_empty() {
            self.grants.insert(
                String::new(),
                Grant {
                    connect,
                    ..Grant::default()
                },
            );
        }
        if self.saved != self.grants
            && let Ok(json) = serde_json::to_vec(&self.grants)
            && agent::atomic_file::replace(&self.folder.join(SAVED_FILE), &json).is_ok()
        {
            self.saved = self.grants.clone();
        }
        if self.grants_feed.is_none() {
            self.grants_feed = Some(self.feed([RIGHTS_PREFIX.to_owned()].into_iter()));
        }
        let services = self.grants.values().flat_map(|grant| &grant.connect);
        let services = BTreeSet::from_iter(services.map(|one| one.name.clone()));
        if services != self.services {
            // Without a slash, a prefix also has the names that end with a port.
            let prefixes = services.iter().map(|name| format!("{RECORDS}{name}"));
            self.registry_feed = (!services.is_empty()).then(|| {
                self.feed(prefixes.chain([HOSTS_PREFIX, single::PREFIX].map(str::to_owned)))
            });
            self.registry = services.is_empty().then(Default::default);
            self.services = services;
        }
    }

    fn links(&self) -> BTreeSet<Service> {
        let held = |entry: fs::DirEntry| {
            let service = entry
                .file_name()
                .to_str()?
                .strip_prefix(LINK_PREFIX)?
                .parse()
                .ok()?;
            let file = File::open(entry.path()).ok()?;
            flock(&file, FlockOperation::NonBlockingLockExclusive)
                .is_err()
                .then_some(service)
        };
        fs::read_dir(&self.folder)
            .into_iter()
            .flatten()
            .flatten()
            .filter_map(held)
            .collect()
    }

    fn feed(&self, prefixes: impl Iterator<Item = String>) -> Feed {
        Feed::start(FeedOptions {
            connect: self.store.clone(),
            ranges: prefixes
                .map(|prefix| KeyRange::prefix(prefix.as_bytes()))
                .collect(),
            seed: std::process::id().into(),
        })
    }
}

async fn next(feed: &mut Option<Feed>) -> Event {
    if let Some(feed) = feed
        && let Some(event) = feed.next().await
    {
        return event;
    }
    std::future::pending().await
}
