//! Which containers the templates, the DNS server and the users of the relay ask for. Only those get records for their unpublished ports, because any
//! other client of the store would take such an address for one that it can reach.

use std::collections::BTreeSet;

use catalog::agent::{Agent, CONFD_PREFIX, Confd};
use catalog::grant::{Grant, RECORDS, RIGHTS_PREFIX, USAGE_PREFIX};
use catalog::record::Record;
use catalog::served::named_service;
use catalog::usage::Usage;
use serde::{Deserialize, Serialize};

use crate::rules::container::Container;

/// With more names, all containers count.
const NAMES_MAX: usize = 4096;

/// A container that asks to be scraped always counts. With a relay, so does one with a route, and otherwise one with `muster.name`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Demand {
    /// No relay runs, so only this host reads the records.
    #[serde(skip)]
    pub is_local: bool,
    /// The host serves DNS, a template has `reach: fleet`, or a grant or link names a service. `muster grant` checks names against all records.
    pub all: bool,
    /// The services that templates name, and the login services of routes, in lower case.
    pub names: BTreeSet<String>,
}

impl Demand {
    /// The keys that [`Demand::add_key`] reads.
    pub const PREFIXES: [&str; 4] = [RECORDS, RIGHTS_PREFIX, USAGE_PREFIX, CONFD_PREFIX];

    /// Adds what a stored key asks for.
    pub fn add_key(&mut self, key: &str, value: &[u8]) {
        if let Some(name) = key.strip_prefix(RIGHTS_PREFIX) {
            self.all |= Grant::from_json(name, value).is_ok_and(|one| !one.connect.is_empty());
        } else if key.starts_with(USAGE_PREFIX) {
            // An operator's link has no stored grant.
            let usage = serde_json::from_slice::<Usage>(value).unwrap_or_default();
            self.all |= usage.template || usage.grants.values().any(|one| !one.services.is_empty());
        } else if key.starts_with(CONFD_PREFIX) {
            if let Some(Agent::Confd(confd)) = Agent::from_json(value) {
                self.all |= reaches_fleet(&confd);
                let prefixes = confd
                    .listings
                    .values()
                    .flat_map(|listing| &listing.drains.prefixes);
                for name in prefixes.filter_map(|prefix| named_service(prefix, RECORDS)) {
                    self.add_name(name);
                }
            }
        } else if str::from_utf8(value).is_ok_and(|text| text.contains("\"forward_auth\""))
            && let Ok(record) = Record::from_json(value)
        {
            let routes = record.routes.iter();
            for login in routes.filter_map(|route| route.options.access.login()) {
                self.add_name(&login.host);
            }
        }
    }

    pub fn add_name(&mut self, name: &str) {
        match self.names.len() < NAMES_MAX {
            true => _ = self.names.insert(name.to_ascii_lowercase()),
            false => self.all = true,
        }
    }

    #[must_use]
    pub fn has_name(&self, name: &str) -> bool {
        self.all || self.names.contains(&name.to_ascii_lowercase())
    }

    /// Whether it asks for this service of the container. A route may call a login service by its container's name.
    pub(super) fn covers(&self, container: &Container, service: &str) -> bool {
        let compose = container.labels.get("com.docker.compose.service");
        let names = [
            Some(service),
            Some(container.name.as_str()),
            compose.map(String::as_str),
        ];
        names.into_iter().flatten().any(|name| self.has_name(name))
    }
}

/// The built-in proxy uses the relay too, but only for routes and their login services.
fn reaches_fleet(confd: &Confd) -> bool {
    let is_built_in = |name: &String| {
        let mut resources = confd.resources.iter();
        let own = resources.find(|one| one.name == *name);
        own.is_some_and(|one| one.proxy.as_ref().is_some_and(|proxy| proxy.http.is_some()))
    };
    !confd.drains.keys().all(is_built_in)
}
