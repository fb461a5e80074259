//! The published state of drains for each of the user's resources that reads records.
//! `confd/decide/src/listing.rs` says which instances have left the file; this module counts their requests until none is left.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use catalog::agent::{CONTENTS_MAX, Listing, Protocol};
use catalog::served::folder_of;
use catalog::site::ENTRIES_MAX;
use confd_decide::listing::{Files, Reload, servers_of};
use confd_decide::passes::Passes;
use confd_decide::proxy::Proxy;
use confd_decide::reload::Driver;
use confd_deliver::drivers;
use confd_templates::render::directives;

use super::configurations::{Configurations, Part};
use super::sessions::are_idle;
use super::sites::SiteFinder;
use crate::daemon::status::Status;

/// After a signal or a command, the old workers accept requests until the proxy has read its file. nginx needs about
/// 200 ms for 1,000 routes.
const HANDOVER: Duration = Duration::from_secs(1);

/// A site that the user edits by hand is noticed within this time.
const PASSES_INTERVAL: Duration = Duration::from_secs(5);

/// By the name of the resource.
#[derive(Default)]
pub(super) struct Listings(BTreeMap<String, Tracked>);

#[derive(Default)]
struct Tracked {
    files: Files,
    /// Without the instances of `counts`.
    listing: Listing,
    /// By the key of the record.
    counts: BTreeMap<String, (SocketAddr, Count)>,
    /// The folders of the services to which the proxy only copies bytes. The file no longer says so once it has no server of one.
    tcp: BTreeSet<String>,
    /// Only for a proxy's file with contents.
    part: Option<Part>,
    /// The sites of the configuration that includes the file, and when they were read.
    passes: Option<Arc<Passes>>,
    passes_read_at: Option<Instant>,
}

#[derive(Clone, Copy)]
enum Count {
    DueAt(Instant),
    Open(usize),
    Unknown,
}

impl Listings {
    pub(super) async fn update(&mut self, all: Vec<(String, String, Files)>) {
        let mut before = std::mem::take(&mut self.0);
        let (mut finder, mut room) = (SiteFinder::default(), ENTRIES_MAX);
        for (name, dest, files) in all {
            let mut tracked = before.remove(&name).unwrap_or_default();
            if tracked.files != files {
                let mut sites = std::mem::take(&mut tracked.listing.sites);
                let is_new_text = tracked.files.running != files.running;
                tracked.adopt(&files, dest.clone()).await;
                if is_new_text {
                    sites = match tracked.listing.contents.as_ref().filter(|_| room > 0) {
                        Some(contents) => finder.sites(&files, dest.as_ref(), contents).await,
                        None => Vec::new(),
                    };
                }
                tracked.listing.sites = sites;
            }
            tracked.listing.sites.retain(|site| {
                room = room.saturating_sub(1 + site.servers.len());
                room > 0
            });
            // Also if they are equal, so that the next comparison finds the same pointers.
            tracked.files = files;
            tracked.count().await;
            self.0.insert(name, tracked);
        }
        // The first status with a server has its site too.
        if self.passes_due_at().is_some_and(|at| at <= Instant::now()) {
            self.read_passes().await;
        }
    }

    /// Waits until the sites around a file have changed. Safe to cancel.
    pub(super) async fn passes_changed(&mut self) {
        while let Some(at) = self.passes_due_at() {
            tokio::time::sleep_until(at.into()).await;
            if self.read_passes().await {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    fn passes_due_at(&self) -> Option<Instant> {
        let parts = self.0.values().filter(|tracked| tracked.part.is_some());
        let read_at = parts.map(|tracked| tracked.passes_read_at).min()?;
        Some(read_at.map_or_else(Instant::now, |at| at + PASSES_INTERVAL))
    }

    /// Returns whether any have changed.
    async fn read_passes(&mut self) -> bool {
        let parts: Vec<Option<Part>> = self
            .0
            .values()
            .map(|tracked| tracked.part.clone())
            .collect();
        let reading = tokio::task::spawn_blocking(move || {
            let mut all = Configurations::default();
            parts
                .iter()
                .map(|part| all.passes_around(part.as_ref()?))
                .collect::<Vec<_>>()
        });
        let (mut found, mut has_changed) = (reading.await.unwrap_or_default().into_iter(), false);
        for tracked in self.0.values_mut() {
            tracked.passes_read_at = tracked.part.as_ref().map(|_| Instant::now());
            let earlier = std::mem::replace(&mut tracked.passes, found.next().flatten());
            if earlier != tracked.passes {
                tracked.listing.contents = tracked.files.contents(tracked.passes.as_deref());
                tracked.note_tcp_services();
                has_changed = true;
            }
        }
        has_changed
    }

    pub(super) fn is_counting(&self) -> bool {
        let mut counts = self.0.values().flat_map(|one| one.counts.values());
        counts.any(|(_, count)| matches!(count, Count::DueAt(_) | Count::Open(1..)))
    }

    /// Whether the proxy of this resource only copies bytes to the instance with this key.
    pub(super) fn is_tcp(&self, name: &str, key: &str) -> bool {
        self.0
            .get(name)
            .is_some_and(|tracked| tracked.tcp.contains(folder_of(key)))
    }

    /// The files of proxies, each with the way to its proxy.
    pub(super) fn proxies(&self) -> impl Iterator<Item = (&String, &Reload)> {
        let proxies = self
            .0
            .iter()
            .filter(|(_, tracked)| tracked.listing.is_proxy);
        proxies.map(|(name, tracked)| (name, &tracked.files.reload))
    }

    pub(super) fn by_resource(&self) -> BTreeMap<String, Listing> {
        let (mut listings, mut room) = (BTreeMap::new(), CONTENTS_MAX);
        for (name, tracked) in &self.0 {
            let mut listing = tracked.published();
            let size = listing.contents.as_ref().map_or(0, |contents| {
                contents.addresses.len() + contents.relayed.len() + contents.unusable.len()
            });
            match room.checked_sub(size) {
                Some(rest) => room = rest,
                None => listing.contents = None,
            }
            listings.insert(name.clone(), listing);
        }
        listings
    }
}

impl Tracked {
    async fn adopt(&mut self, files: &Files, dest: String) {
        let (listing, to_count) = files.listing();
        let known = std::mem::replace(&mut self.listing, listing).contents;
        let known = known.filter(|_| self.files.running == files.running);
        if known.is_none() {
            self.listing.contents = files.contents(self.passes.as_deref());
            self.part = self
                .listing
                .contents
                .as_ref()
                .and_then(|_| part_of(files, &dest));
        } else {
            self.listing.contents = known;
        }
        self.files = files.clone();
        self.note_tcp_services();
        if files.is_stuck && !files.has_current_instances && files.running.is_none() {
            for path in files.unclaimed.iter().cloned().chain([dest.into()]) {
                if let Ok(Ok(on_disk)) = tokio::task::spawn_blocking(|| std::fs::read(path)).await {
                    self.listing.gone = files.gone_from(&on_disk);
                    self.listing.old_servers.extend(servers_of(&on_disk));
                    self.listing.is_frozen_proxy |= !self.listing.old_servers.is_empty();
                }
            }
        }
        let first = || match &files.reload {
            // Its `reload_cmd` may end before the new worker has taken over.
            Reload::Driver(Driver::HaproxyRuntime { master: None, .. }) => {
                Count::DueAt(Instant::now() + HANDOVER)
            }
            Reload::Driver(driver) if Proxy::of(driver).is_some() => Count::DueAt(Instant::now()),
            Reload::None => Count::Unknown,
            _ if files.running.as_ref().is_some_and(|file| file.is_proxy) => {
                Count::DueAt(Instant::now() + HANDOVER)
            }
            _ => Count::Unknown,
        };
        self.counts
            .retain(|key, (address, _)| to_count.get(key) == Some(address));
        for (key, address) in to_count {
            self.counts.entry(key).or_insert_with(|| (address, first()));
        }
    }

    fn note_tcp_services(&mut self) {
        if let Some(contents) = &self.listing.contents {
            let read: BTreeSet<&str> = self
                .files
                .running
                .iter()
                .flat_map(|file| file.read.records.iter())
                .map(|(key, _)| folder_of(key))
                .collect();
            self.tcp.retain(|folder| {
                read.contains(folder.as_str()) && !contents.protocols.contains_key(folder)
            });
            let tcp = contents
                .protocols
                .iter()
                .filter(|(_, protocol)| **protocol == Protocol::Tcp);
            self.tcp.extend(tcp.map(|(folder, _)| folder.clone()));
        }
    }

    async fn count(&mut self) {
        let due = self
            .counts
            .iter_mut()
            .filter(|(_, (_, count))| match count {
                Count::DueAt(at) => *at <= Instant::now(),
                other => matches!(other, Count::Open(1..)),
            });
        let due = Vec::from_iter(due);
        if due.is_empty() {
            return;
        }
        let peers = drivers::request_peers(&self.files.reload).await;
        for (key, (address, count)) in due {
            match &peers {
                Ok(Some(peers)) => {
                    let open = peers.iter().filter(|peer| *peer == address).count();
                    let is_idle = self.tcp.contains(folder_of(key)) && are_idle(*address, open);
                    *count = Count::Open(if is_idle { 0 } else { open });
                }
                Ok(None) => *count = Count::Unknown,
                // The proxy is reloading, or hangs.
                Err(_) => {}
            }
        }
    }

    fn published(&self) -> Listing {
        let mut listing = self.listing.clone();
        for (key, (_, count)) in &self.counts {
            let open = match count {
                Count::DueAt(_) => {
                    // Without a count, a drain waits only for these servers of a stuck file.
                    if let Some(stuck) = &mut listing.stuck {
                        stuck.insert(key.clone());
                    }
                    continue;
                }
                Count::Open(open) => *open,
                Count::Unknown => {
                    listing.uncounted.insert(key.clone());
                    0
                }
            };
            listing.drains.open.insert(key.clone(), open);
        }
        listing
    }
}

fn part_of(files: &Files, dest: &str) -> Option<Part> {
    let file = files.running.as_ref().filter(|file| file.is_proxy)?;
    let is_nginx = directives::parse(&String::from_utf8_lossy(&file.text), None).is_ok();
    let command = match &files.reload {
        Reload::Driver(Driver::Nginx(nginx)) => nginx.command.as_str(),
        _ => "",
    };
    Some(Part {
        dest: dest.into(),
        nginx_command: is_nginx.then(|| command.to_owned()),
    })
}

/// The name, the destination and the renders of each resource that reads records.
pub(super) fn files(status: &Status) -> Vec<(String, String, Files)> {
    let all = status.resources.iter();
    all.filter_map(|one| {
        one.files
            .clone()
            .map(|files| (one.name.clone(), one.dest.clone(), files))
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use catalog::agent::Contents;

    use super::*;

    #[test]
    fn the_contents_of_all_files_share_one_limit() {
        let mut listings = Listings::default();
        for (name, count) in [("a", CONTENTS_MAX - 1), ("b", 2), ("c", 1)] {
            let tracked = listings.0.entry(name.to_owned()).or_default();
            tracked.listing.contents = Some(Contents {
                relayed: (0..count).map(|number| number.to_string()).collect(),
                ..Contents::default()
            });
        }
        let published = listings.by_resource();
        let has_contents = ["a", "b", "c"].map(|name| published[name].contents.is_some());
        assert_eq!(has_contents, [true, false, true]);
    }
}
