//! Turns the store's keys into the [`State`] that plans are made from. Each value is parsed once, when it changes.

use std::collections::{BTreeMap, BTreeSet};

use catalog::agent::{CONFD_PREFIX, FrontEnd};
use catalog::certificate::order::{ORDER_PREFIX, Order, REQUEST_PREFIX};
use catalog::certificate::{IMPORTED_PREFIX, ORDERED_PREFIX, Stored, untrusted_key};
use catalog::record::Record;
use catalog::table::{Claim, Table};
use certs::sealing::SealError;
use certs::{Leaf, SealingKey};
use store_client::mirror::KeyState;

use crate::names;
use crate::plan::State;
use crate::schedule::{self, Validity};
use crate::trust::Trust;

pub(crate) struct Scope<'a> {
    /// The prefix of the records, with a slash at its end.
    pub(crate) registry: &'a str,
    pub(crate) directory: &'a str,
    pub(crate) private_domains: &'a [String],
    /// Those of `--acme-domains`.
    pub(crate) domains: &'a [String],
    pub(crate) key: &'a SealingKey,
    pub(crate) trust: &'a Trust,
}

pub(crate) struct View<'a> {
    scope: Scope<'a>,
    state: State,
    /// By key, each with its create revision.
    records: BTreeMap<String, (i64, Record)>,
    /// Imported certificates and those of another CA, by key.
    stored: BTreeMap<String, Leaf>,
    /// The keys in `stored` whose certificate is from a test CA.
    untrusted: BTreeSet<String>,
    files: Vec<Leaf>,
    front_ends: BTreeMap<String, Vec<FrontEnd>>,
    /// The certificates from this CA, by key.
    own: BTreeMap<String, Leaf>,
    /// Why the last unusable certificate is, until that is reported.
    pub(crate) unusable: Option<SealError>,
    are_names_stale: bool,
    are_others_stale: bool,
}

impl<'a> View<'a> {
    /// `state` has only the settings.
    pub(crate) fn new(scope: Scope<'a>, state: State) -> Self {
        Self {
            scope,
            state,
            records: BTreeMap::new(),
            stored: BTreeMap::new(),
            untrusted: BTreeSet::new(),
            files: Vec::new(),
            front_ends: BTreeMap::new(),
            own: BTreeMap::new(),
            unusable: None,
            are_names_stale: false,
            are_others_stale: false,
        }
    }

    /// `after` is `None` for a deleted key.
    pub(crate) fn apply(&mut self, key: &str, after: Option<&KeyState>) {
        let value = after.map(|after| &after.value[..]).unwrap_or_default();
        if let Some(name) = key.strip_prefix(ORDER_PREFIX) {
            let order = serde_json::from_slice(value).ok();
            set(
                &mut self.state.orders,
                name,
                order.and_then(|order| schedule::at_directory(order, self.scope.directory)),
            );
        } else if let Some(name) = key.strip_prefix(REQUEST_PREFIX) {
            self.state.requests.remove(name);
            self.state.requests.extend(after.map(|_| name.to_owned()));
        } else if key.starts_with(ORDERED_PREFIX) || key.starts_with(IMPORTED_PREFIX) {
            self.apply_certificate(key, serde_json::from_slice(value).ok().as_ref());
        } else if key.starts_with(CONFD_PREFIX) {
            set(
                &mut self.front_ends,
                key,
                after.map(|_| FrontEnd::from_status(value, self.scope.registry)),
            );
        } else if key.starts_with(self.scope.registry) {
            let record = after
                .and_then(|after| Some((after.create_revision, Record::from_json(value).ok()?)));
            set(
                &mut self.records,
                key,
                record.filter(|(_, record)| !record.routes.is_empty()),
            );
            self.are_names_stale = true;
        }
    }

    fn apply_certificate(&mut self, key: &str, stored: Option<&Stored>) {
        let usable = stored.and_then(|stored| match self.scope.key.open(&stored.key) {
            Ok(_) => Leaf::from_pem(&stored.chain),
            Err(error) => {
                self.unusable = Some(error);
                None
            }
        });
        let is_own =
            stored.is_some_and(|stored| stored.directory.as_deref() == Some(self.scope.directory));
        let (own, other) = if is_own {
            (usable, None)
        } else {
            (None, usable)
        };
        self.are_others_stale |= other.is_some() || self.stored.contains_key(key);
        self.untrusted.remove(key);
        if let Some((leaf, stored)) = other.as_ref().zip(stored)
            && key.starts_with(ORDERED_PREFIX)
            && !self.scope.trust.accepts(leaf, &stored.chain)
        {
            self.untrusted.insert(key.to_owned());
        }
        set(&mut self.stored, key, other);
        if let Some(rest) = key.strip_prefix(ORDERED_PREFIX) {
            set(&mut self.own, key, own);
            let name = rest.split_once('/').map_or(rest, |(name, _)| name);
            let current = self.own(name).map(validity);
            set(&mut self.state.own, name, current);
        }
    }

    fn own(&self, name: &str) -> Option<&Leaf> {
        let usual = self.own.get(&format!("{ORDERED_PREFIX}{name}"));
        usual.or_else(|| self.own.get(&untrusted_key(name)))
    }

    /// Sets the certificates of `--proxy-certs`.
    pub(crate) fn set_files(&mut self, files: Vec<Leaf>) {
        (self.files, self.are_others_stale) = (files, true);
    }

    pub(crate) fn state(&mut self, now: i64) -> &State {
        if std::mem::take(&mut self.are_names_stale) {
            let claims = self.records.values().map(|(since, record)| Claim {
                since: *since,
                record,
            });
            self.state.wanted = names::wanted(
                &Table::new(claims),
                self.scope.private_domains,
                self.scope.domains,
                self.state.has_dns,
            );
        }
        if std::mem::take(&mut self.are_others_stale) {
            self.state.others.clear();
            let trusted = self
                .stored
                .iter()
                .filter(|(key, _)| !self.untrusted.contains(*key));
            let all = trusted.map(|(_, leaf)| leaf).chain(&self.files);
            for leaf in all.filter(|leaf| leaf.not_before <= now && leaf.may_be_trusted()) {
                for name in &leaf.names {
                    let until = self.state.others.entry(name.clone()).or_default();
                    *until = validity(leaf).renewal(name).max(*until);
                }
            }
        }
        &self.state
    }

    /// The history and the certificate of a name.
    pub(crate) fn of(&self, name: &str) -> (Option<&Order>, Option<&Leaf>) {
        (self.state.orders.get(name), self.own(name))
    }

    /// The name's certificate from another CA.
    pub(crate) fn foreign(&self, name: &str) -> Option<&Leaf> {
        self.stored.get(&format!("{ORDERED_PREFIX}{name}"))
    }

    /// The same, if clients trust it.
    pub(crate) fn trusted_foreign(&self, name: &str) -> Option<&Leaf> {
        let key = format!("{ORDERED_PREFIX}{name}");
        self.foreign(name)
            .filter(|_| !self.untrusted.contains(&key))
    }

    pub(crate) fn front_ends(&self) -> Vec<FrontEnd> {
        self.front_ends.values().flatten().cloned().collect()
    }
}

pub(crate) fn validity(leaf: &Leaf) -> Validity {
    Validity {
        not_before: leaf.not_before,
        not_after: leaf.not_after,
    }
}

fn set<T>(map: &mut BTreeMap<String, T>, key: &str, value: Option<T>) {
    match value {
        Some(value) => map.insert(key.to_owned(), value),
        None => map.remove(key),
    };
}
