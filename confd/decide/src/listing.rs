//! Pure: What a user's file does with the instances that its template has read: which it still offers to a proxy, and which
//! it keeps although they have gone. `confd/daemon/src/daemon/announce/listings.rs` adds the requests in flight, and publishes the result.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use catalog::agent::{CONTENTS_MAX, Contents, LEFT_OUT_MAX, Listing};
use catalog::served::folder_of;
use confd_templates::render::hash::ContentHash;
use confd_templates::render::instances::InstancesRead;
use store_client::mirror::Snapshot;

use crate::passes::{Passes, keep_best};
use crate::reload::Driver;
use crate::servers::{Mention, mentions};

/// 1,000 servers of a stuck file, about 50 KiB of the status. A drain of a further one is reported as not checked.
const STUCK_MAX: usize = 1_000;
/// As many instances that wait for an error. `muster drain` would take a further one for a replacement.
pub(crate) const WAITING_MAX: usize = STUCK_MAX;
/// 10 addresses fill a line of `muster doctor`.
const GONE_MAX: usize = 10;
/// A drain does not wait for a list whose own settings can hold it back for longer: a third of the 90 s after which a
/// deploy gives up.
const LIST_DELAY_MAX: Duration = Duration::from_secs(30);

/// One successful render.
#[derive(Debug, PartialEq, Eq)]
pub struct File {
    pub hash: ContentHash,
    pub read: Arc<InstancesRead>,
    pub text: Arc<[u8]>,
    /// See [`Listing::is_proxy`].
    pub is_proxy: bool,
}

/// How the reader of a file learns of a change.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Reload {
    #[default]
    None,
    Exec,
    Command,
    Driver(Driver),
}

/// The renders of a resource that reads records.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Files {
    pub rendered: Option<Arc<File>>,
    /// The one that the service runs on, if that is known.
    pub running: Option<Arc<File>>,
    pub reload: Reload,
    /// How long the resource's settings can hold a change back.
    pub(crate) delay_max: Duration,
    /// The last pass has left an older file in use.
    pub is_stuck: bool,
    /// That file has the current instances nevertheless.
    pub has_current_instances: bool,
    /// The instances that the file lacks until an error is fixed.
    pub waiting: BTreeSet<String>,
    /// The drained instances that wait, and that the file therefore lacks.
    pub(crate) waiting_drained: BTreeSet<String>,
    /// It failed because the service does not run.
    pub is_down: bool,
    /// The records of a stuck `running` that the store no longer has at that address.
    pub deleted: BTreeSet<String>,
    /// Only for a resource that has never loaded, whose destination is not known: the files that it may have left behind.
    pub unclaimed: Vec<PathBuf>,
}

impl Files {
    /// Asks the keys, because a template that fails may never get to its records.
    pub fn find_deleted(&mut self, keys: &Snapshot) {
        // A service that does not run finds the newest file.
        let is_frozen = self.is_stuck && !self.has_current_instances && !self.is_down;
        let Some(running) = self.running.as_ref().filter(|_| is_frozen) else {
            return;
        };
        for (key, old) in running.read.records.iter() {
            let new = self
                .rendered
                .as_ref()
                .and_then(|file| file.read.records.get(key));
            if keys.get(key.as_bytes()).is_none()
                || new.is_some_and(|new| new.address != old.address)
            {
                self.deleted.insert(key.clone());
            }
        }
    }

    /// Returns the status, and the drained instances whose requests are yet to be counted, by key.
    pub fn listing(&self) -> (Listing, BTreeMap<String, SocketAddr>) {
        let (mut listing, mut to_count) = (Listing::default(), BTreeMap::new());
        for file in self.running.iter().chain(&self.rendered) {
            listing
                .drains
                .prefixes
                .extend(file.read.prefixes.iter().cloned());
        }
        let is_slow_list = self.delay_max > LIST_DELAY_MAX
            && self.running.as_ref().is_some_and(|file| !file.is_proxy);
        // A drain skips the servers that a stuck file lacks. This status lags, so a file that still gets new servers is not stuck.
        let gets_servers = self.has_current_instances && !self.is_down;
        listing.stuck = ((self.is_stuck && !gets_servers) || is_slow_list).then(BTreeSet::new);
        if gets_servers || !self.is_stuck {
            let waiting = self.waiting_drained.iter();
            listing
                .drains
                .open
                .extend(waiting.map(|key| (key.clone(), 0)));
        }
        listing.is_proxy = (self.running.iter().chain(&self.rendered)).any(|file| file.is_proxy);
        listing.is_frozen_proxy = self.is_stuck && listing.is_proxy;
        if listing.is_proxy {
            listing.waiting.clone_from(&self.waiting);
        }
        let protected = self.rendered.iter().flat_map(|file| &file.read.protected);
        for (protected, omission) in protected.take(LEFT_OUT_MAX) {
            let service = protected.service().to_owned();
            listing
                .omissions
                .entry(service)
                .or_insert_with(|| omission.shortened());
            listing.protected.insert(protected.clone());
        }
        let has_work = |file: &&Arc<File>| {
            self.is_stuck || file.read.records.values().any(|one| one.is_drained)
        };
        let Some(running) = self.running.as_ref().filter(has_work) else {
            return (listing, to_count);
        };
        let (mentions, records) = (mentions(&running.text), &running.read.records);
        let serving = records.values().filter(|one| !one.is_drained);
        let serving = BTreeSet::from_iter(serving.filter_map(|one| one.address));
        for (key, one) in records.iter() {
            let mention = one
                .address
                .and_then(|address| mentions.get(&address).copied());
            let is_server = mention == Some(Mention::Server);
            let is_used = is_server || mention == Some(Mention::Other);
            if is_used && self.deleted.contains(key) && listing.gone.len() < GONE_MAX {
                listing.gone.extend(one.address);
            }
            if let Some(stuck) = &mut listing.stuck
                && is_server
                && !self.is_down
                && stuck.len() < STUCK_MAX
            {
                stuck.insert(key.clone());
            }
            // A file that offers the instance again may be in place at any moment.
            let newest = self
                .rendered
                .as_ref()
                .and_then(|file| file.read.records.get(key));
            if !one.is_drained || newest.is_some_and(|newest| !newest.is_drained) {
                continue;
            }
            match one.address {
                Some(address) if is_server && !serving.contains(&address) => {
                    listing.offered.insert(key.clone());
                }
                Some(_) if is_server || (is_used && !running.is_proxy) => {
                    listing.listed.insert(key.clone());
                }
                Some(address) if !one.is_relayed => {
                    to_count.insert(key.clone(), address);
                    continue;
                }
                _ => {}
            }
            listing.drains.open.insert(key.clone(), 0);
        }
        (listing, to_count)
    }

    /// What the running file has of its records. `None` if they would not fit into the status, which spares a large file the search.
    /// `whole` is the configuration that includes the file.
    pub fn contents(&self, whole: Option<&Passes>) -> Option<Contents> {
        let running = self.running.as_ref()?;
        if running.read.records.len() > CONTENTS_MAX {
            return None;
        }
        let (mentions, mut contents) = (mentions(&running.text), Contents::default());
        let (passes, mut by_service) = (
            Passes::of_text(&running.text).by_server(whole),
            BTreeMap::new(),
        );
        for (key, instance) in running.read.records.iter() {
            let Some(address) = instance.address else {
                contents.unusable.insert(key.clone());
                continue;
            };
            let addresses = if instance.is_relayed {
                contents.relayed.insert(key.clone());
                &mut contents.relay_addresses
            } else {
                &mut contents.addresses
            };
            if let Some(Mention::Server | Mention::Other) = mentions.get(&address) {
                addresses.insert(key.clone(), address);
            }
            if let Some(pass) = passes.get(&address) {
                keep_best(&mut by_service, folder_of(key), pass.clone());
            }
        }
        for (folder, pass) in by_service {
            contents.protocols.insert(folder.to_owned(), pass.protocol);
            contents
                .hosts
                .extend(pass.host.map(|host| (folder.to_owned(), host)));
            if pass.path.as_deref() != Some("/") {
                contents.paths.insert(folder.to_owned(), pass.path);
            }
        }
        Some(contents)
    }

    /// For a stuck file from before confd's start: its servers that neither a record nor the newest render has.
    pub fn gone_from(&self, on_disk: &[u8]) -> BTreeSet<SocketAddr> {
        let Some(rendered) = &self.rendered else {
            return BTreeSet::new();
        };
        let mut known = BTreeSet::from_iter(mentions(&rendered.text).into_keys());
        known.extend(rendered.read.records.values().filter_map(|one| one.address));
        let mut servers = mentions(on_disk);
        servers.retain(|address, mention| *mention == Mention::Server && !known.contains(address));
        servers.into_keys().take(GONE_MAX).collect()
    }
}

/// The servers that a file which confd has not rendered gives to a proxy.
pub fn servers_of(on_disk: &[u8]) -> impl Iterator<Item = SocketAddr> {
    let servers = mentions(on_disk)
        .into_iter()
        .filter(|(_, mention)| *mention == Mention::Server);
    servers.map(|(address, _)| address).take(STUCK_MAX)
}

#[cfg(test)]
mod tests {
    use confd_templates::render::instances::Instance;

    use super::*;
    use crate::proxy::tests::proxy;

    fn file(text: &str, is_drained: bool) -> Arc<File> {
        let instance = Instance {
            address: "10.0.0.1:80".parse().ok(),
            is_drained,
            is_relayed: false,
        };
        let read = InstancesRead {
            records: [("a".to_owned(), instance)].into_iter().collect(),
            ..InstancesRead::default()
        };
        Arc::new(File {
            hash: ContentHash::of(text.as_bytes()),
            read: Arc::new(read),
            text: text.as_bytes().into(),
            is_proxy: proxy("", text).is_some(),
        })
    }

    #[test]
    fn a_drained_instance_is_offered_listed_or_counted() {
        for (text, expected) in [
            (
                "upstream a { server 10.0.0.1:80; server 10.0.0.2:80 down; }",
                [1, 0, 0],
            ),
            (
                "backend a\r\n server a 10.0.0.1:80 weight 10\r\n",
                [1, 0, 0],
            ),
            ("proxy_pass http://10.0.0.1:80/;", [1, 0, 0]),
            (r#"[{"targets": ["10.0.0.1:80"]}]"#, [0, 1, 0]),
            ("server 10.0.0.1:80 down;", [0, 0, 1]),
            ("server a 10.0.0.1:80 weight 0 check", [0, 0, 1]),
            (
                "server 10.0.0.1:8080; server 110.0.0.1:80; # server 10.0.0.1:80;",
                [0, 0, 1],
            ),
        ] {
            let files = Files {
                running: Some(file(text, true)),
                ..Files::default()
            };
            let (listing, to_count) = files.listing();
            assert_eq!(
                [listing.offered.len(), listing.listed.len(), to_count.len()],
                expected,
                "{text}"
            );
        }
    }

    #[test]
    fn the_contents_have_the_addresses_that_are_in_use() {
        for (text, is_listed) in [
            ("server 10.0.0.1:80;", true),
            (r#"[{"targets": ["10.0.0.1:80"]}]"#, true),
            ("server 10.0.0.1:80 down;", false),
            ("server 10.0.0.1:8080; # server 10.0.0.1:80;", false),
        ] {
            let files = Files {
                running: Some(file(text, false)),
                ..Files::default()
            };
            let addresses = files.contents(None).unwrap().addresses;
            assert_eq!(addresses.contains_key("a"), is_listed, "{text}");
        }
    }

    #[test]
    fn a_drain_is_not_confirmed_while_either_file_has_the_instance() {
        for is_drained in [false, true] {
            let files = Files {
                running: Some(file("", is_drained)),
                rendered: Some(file("", !is_drained)),
                ..Files::default()
            };
            assert_eq!(files.listing(), (Listing::default(), BTreeMap::new()));
        }
    }
}
