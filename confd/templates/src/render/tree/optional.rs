//! Pure: The keys that a render reads outside its view: a fleet's hosts, the locks of routes, and certificates.
//! The store may deny each of them.

use std::sync::Arc;

use catalog::certificate::SERVED_PREFIX;
use catalog::fleet::HOSTS_PREFIX;
use catalog::route::{Route, lock};
use store_client::mirror::KeyRange;

use super::{Pair, Reader, below, clean, overlap, pair, unread_marker};
use crate::render::fleet::Fleet;
use crate::render::relayed::{Relayed, Way};

impl Reader {
    /// The table of hosts, which lies outside the view; `None` outside a fleet.
    pub fn fleet(&mut self) -> Option<Arc<Fleet>> {
        let host = self.reach.host.as_ref()?;
        if !std::mem::replace(&mut self.knows_fleet, true) {
            let is_wanted = host.follows_fleet() || self.reach.way == Way::Loopback;
            let mut fleet = None;
            if is_wanted && self.scope.space.is_empty() && host.fleet_node().is_some() {
                self.reads.has_fleet = true;
                fleet = Fleet::read(&self.snapshot, host, &mut self.notes).map(Arc::new);
            }
            self.reach.fleet = fleet.clone().filter(|_| host.follows_fleet());
            match Relayed::new(&self.reach.way, fleet, &**host) {
                Ok(relayed) => self.reach.relayed = relayed,
                Err(note) => self.notes.push(note),
            }
        }
        self.reach.fleet.clone()
    }

    /// Whether a service has records below `root`, including those that are only for the relay.
    pub fn has_service(&mut self, root: &str, name: &str) -> bool {
        let directory = clean(&format!("{root}/{name}"));
        self.reads.record_names(&directory);
        self.stored_below(&directory).next().is_some()
    }

    /// The names of the services below `root`. One whose records are all for the relay counts only if the resource uses that.
    pub fn service_names(&mut self, root: &str) -> Vec<String> {
        let root = clean(root);
        self.reads.registries.insert(root.clone());
        let shown = self.lsdir(&root);
        let all = super::directories(self.stored_below(&root));
        if all.len() > shown.len() {
            self.fleet();
        }
        if self.reach.relayed.is_some() {
            all
        } else {
            shown
        }
    }

    /// Records for drains that the instances below `directory` are read. Returns whether the view may have any.
    pub(super) fn record_instances(&mut self, directory: &str) -> bool {
        let scope = &self.scope;
        let prefix = |path: &str| format!("{}{path}/", scope.prefix);
        let visible = scope.keys.iter().filter_map(|key| {
            let whole = below(key, directory).map(|_| directory);
            whole.or(below(directory, key).map(|_| key.as_str()))
        });
        let visible = visible.map(prefix);
        self.reach.instances.prefixes.extend(visible.clone());
        if let Some(relayed) = &mut self.reach.relayed {
            relayed.read.prefixes.extend(visible);
        }
        let wanted = KeyRange::prefix(prefix(directory).as_bytes());
        scope.ranges.iter().any(|range| overlap(range, &wanted))
    }

    /// Adds the records beside those that were read as plain keys, and puts all into the reads.
    pub(super) fn finish_instances(&mut self) {
        for folder in &self.reach.instances.folders {
            let secrets = self.folder(folder).secrets();
            self.reads.record_secrets.extend(secrets);
        }
        if self.reach.way.is_built_in() || !self.scope.space.is_empty() {
            return;
        }
        // The relay has no part in plain keys.
        let relayed = self.reach.relayed.take();
        for folder in self.reach.instances.folders.clone() {
            self.record_instances(&folder);
        }
        self.reach.relayed = relayed;
        let mut read = std::mem::take(&mut self.reach.instances);
        for folder in &read.folders {
            read.records.add_missing(self.folder(folder).instances());
        }
        self.reads.instances = (!read.prefixes.is_empty()).then(|| Arc::new(read));
    }

    /// The routes that the locks of the registry at `root` hold, with their owners. Locks lie outside the view.
    pub(crate) fn held_routes(
        &mut self,
        root: &str,
        with_unprotected: bool,
    ) -> Vec<(Route, String)> {
        self.reads.routes.get_or_insert_default().has_locks = true;
        if !self.scope.space.is_empty() {
            return Vec::new();
        }
        if self
            .snapshot
            .get(unread_marker(lock::PREFIX).as_bytes())
            .is_some()
        {
            self.note(format!(
                "a wider route gets the requests of a route without instances, because this user may not read {0}; \
                 run `muster ctl role grant-permission ROLE read {0} --prefix`",
                lock::PREFIX
            ));
        }
        let prefix = lock::registry_prefix(&format!("{}{}/", self.scope.prefix, clean(root)));
        let locks = self
            .snapshot
            .prefix(prefix.as_bytes())
            .filter_map(|(key, entry)| {
                let name = std::str::from_utf8(&key[prefix.len()..]).ok()?;
                let (route, lock) = lock::parse(name, &entry.value)?;
                let is_held = lock.held_by.is_some() || (with_unprotected && !lock.fall_through);
                is_held.then_some((route, lock.service))
            });
        locks.collect()
    }

    /// The certificates and the challenge in the store, which lie outside the view; `None` for another key space.
    /// `is_needed` reports a refusal.
    pub(crate) fn served_certificates(&mut self, is_needed: bool) -> Option<Vec<Pair>> {
        self.reads.routes.get_or_insert_default().has_certificates = true;
        if !self.scope.space.is_empty() {
            return None;
        }
        let marker = unread_marker(SERVED_PREFIX);
        if is_needed && self.snapshot.get(marker.as_bytes()).is_some() {
            self.note(format!(
                "certificates in the store do not arrive, because this user may not read {SERVED_PREFIX}; run \
                 `muster ctl role grant-permission ROLE read {SERVED_PREFIX} --prefix`"
            ));
        }
        let all = self.snapshot.prefix(SERVED_PREFIX.as_bytes());
        let all = all.filter_map(|(key, entry)| Some(pair(std::str::from_utf8(key).ok()?, entry)));
        Some(all.collect())
    }
}

/// The key, if it is the lock of a route, a host of a fleet, or something that front ends need for HTTPS.
pub fn optional_path(key: &[u8]) -> Option<&str> {
    let is_lock = |key: &str| key.starts_with(lock::PREFIX) && !key.contains(lock::HOST_SEPARATOR);
    std::str::from_utf8(key).ok().filter(|key| {
        is_lock(key) || key.starts_with(SERVED_PREFIX) || key.starts_with(HOSTS_PREFIX)
    })
}
