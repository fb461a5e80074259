//! The stored keys that a verdict is made from.
//! A view adds those that its user may read. Without a key, its facts count as unknown.

use std::collections::{BTreeMap, BTreeSet};

use catalog::agent::{
    Agent, CONFD_PREFIX, FrontEnd, REGISTRATOR_PREFIX, Registrator, WITHHELD_MAX, Withheld,
};
use catalog::expected;
use catalog::fleet::{self, Host, HostStatus};
use catalog::grant::service::Places;
use catalog::grant::{self, Grant, RECORDS, RIGHTS_PREFIX, USAGE_PREFIX};
use catalog::overrides::{Override, Target};
use catalog::record::Record;
use catalog::route::{Route, lock};
use catalog::served::{Served, named_service};
use catalog::single;
use catalog::table::{Claim, Table};
use catalog::traffic::Summary;
use catalog::usage::Usage;

use crate::lost_hosts::ExpectingHost;
use crate::services::name_of;
use crate::{Finding, agents};

/// What the calls between services are judged by, besides the records. A worker may read each of them.
pub const PREFIXES: [&str; 5] = [
    REGISTRATOR_PREFIX,
    grant::PREFIX,
    fleet::HOSTS_PREFIX,
    fleet::STATUS_PREFIX,
    single::PREFIX,
];

/// The overrides of whole hosts and services. They only make a hint more exact.
const OVERRIDE_PREFIXES: [&str; 2] = ["/muster/overrides/node/", "/muster/overrides/service/"];

#[derive(Clone, Debug, Default)]
pub struct Keys {
    pub records: Vec<Record>,
    /// The create revision of each record.
    created: Vec<i64>,
    /// The prefix of the records; `None` for the default.
    registry: Option<String>,
    /// The held routes, each with its owner.
    pub locks: Vec<(Route, String)>,
    /// The container that holds each protected route, by [`lock::name`].
    pub held_by: BTreeMap<String, lock::HeldBy>,
    /// Includes those of workers, which take no clients.
    pub proxies: Vec<FrontEnd>,
    pub served: Served,
    /// The services that any file leaves out for their protection, each with a line that names the file and the fix.
    pub omitted: Vec<(String, String)>,
    /// The services that any template asks for by name.
    pub(crate) named_by_templates: BTreeSet<String>,
    /// Whether a DNS server reports. Only a view that calls [`Self::add_status`] knows.
    pub(crate) has_dns: bool,
    /// By host.
    pub statuses: BTreeMap<String, HostStatus>,
    /// The clients' requests, if the view has asked for them.
    pub traffic: Summary,
    pub places: Places,
    pub registrators: Vec<Registrator>,
    pub(crate) expecting: Vec<ExpectingHost>,
    /// See [`expected::proxy_key`].
    pub(crate) expects_proxy: bool,
    /// By host.
    pub usages: BTreeMap<String, Usage>,
    /// By name; `None` if the value is damaged.
    pub grants: BTreeMap<String, Option<Grant>>,
    /// What each agent reports as wrong, by the key of its status.
    pub(crate) reported: BTreeMap<String, Vec<Finding>>,
    /// Those below [`OVERRIDE_PREFIXES`].
    pub(crate) overrides: BTreeMap<Target, Override>,
    /// The prefixes that could not be read.
    pub unread: Vec<String>,
}

impl Keys {
    /// `registry` is the prefix of the records, with a slash at the end.
    #[must_use]
    pub fn new(registry: &str) -> Self {
        Self {
            registry: Some(registry.to_owned()),
            ..Self::default()
        }
    }

    #[must_use]
    pub fn registry(&self) -> &str {
        self.registry.as_deref().unwrap_or(RECORDS)
    }

    #[must_use]
    pub fn lock_prefix(&self) -> String {
        lock::registry_prefix(self.registry())
    }

    /// What a verdict needs besides the records. Grants lead only to the default registry.
    #[must_use]
    pub fn prefixes(&self) -> Vec<String> {
        let all = PREFIXES
            .into_iter()
            .chain([CONFD_PREFIX])
            .chain(OVERRIDE_PREFIXES);
        let all = all.filter(|one| *one != grant::PREFIX || self.registry() == RECORDS);
        all.map(str::to_owned).chain([self.lock_prefix()]).collect()
    }

    /// Takes a record, or a key below one of [`Self::prefixes`], with its create revision. Ignores any other.
    pub fn add(&mut self, key: &str, value: &[u8], created: i64) {
        if let Some(name) = key.strip_prefix(RIGHTS_PREFIX) {
            (self.grants).insert(name.to_owned(), Grant::from_json(name, value).ok());
        } else if let Some(host) = key.strip_prefix(USAGE_PREFIX) {
            let usage = serde_json::from_slice(value);
            self.usages
                .extend(usage.map(|usage| (host.to_owned(), usage)));
        } else if key.starts_with(fleet::HOSTS_PREFIX) {
            self.places.hosts.extend(Host::from_json(value));
        } else if let Some(host) = key.strip_prefix(fleet::STATUS_PREFIX) {
            let status = serde_json::from_slice::<HostStatus>(value).unwrap_or_default();
            (self.places.silent).extend(status.silent_since.as_ref().map(|_| host.to_owned()));
            self.statuses.insert(host.to_owned(), status);
        } else if let Some((service, holder)) = single::entry(key, value) {
            self.places.holders.insert(service, holder);
        } else if let Some(target) = Target::from_key(key) {
            let stored = serde_json::from_slice::<Override>(value);
            self.overrides.extend(stored.map(|stored| (target, stored)));
        } else if key.starts_with(CONFD_PREFIX) {
            self.expects_proxy |= key == expected::proxy_key(self.registry());
            if let Some(Agent::Confd(confd)) = Agent::from_json(value) {
                self.served.add(&confd);
                for (name, listing) in &confd.listings {
                    self.omitted
                        .extend(listing.omitted().map(|(protected, text)| {
                            let text =
                                format!("{}/{name}: {text}; {}", confd.node, protected.hint());
                            (protected.service().to_owned(), text)
                        }));
                }
                let prefixes = confd
                    .listings
                    .values()
                    .flat_map(|listing| &listing.drains.prefixes);
                let named = prefixes.filter_map(|prefix| named_service(prefix, self.registry()));
                let named: Vec<String> = named.map(str::to_owned).collect();
                self.named_by_templates.extend(named);
            }
            self.add_status(key, value);
            self.proxies
                .extend(FrontEnd::from_status(value, self.registry()));
        } else if key.starts_with(lock::PREFIX) {
            let name = key.strip_prefix(&self.lock_prefix());
            self.locks
                .extend(name.and_then(|name| lock::held(name, value)));
            self.held_by.extend(
                name.and_then(|name| Some((name.to_owned(), lock::parse(name, value)?.1.held_by?))),
            );
        } else if key.starts_with(REGISTRATOR_PREFIX)
            && key.ends_with(expected::KEY_SUFFIX)
            && let Some(host) = ExpectingHost::parse(key, value, self.registry())
        {
            self.expecting.push(host);
        } else if key.starts_with(REGISTRATOR_PREFIX) {
            if let Some(Agent::Registrator(status)) = Agent::from_json(value) {
                self.registrators.push(status);
            }
        } else if let Ok(record) = Record::from_json(value) {
            self.add_record(record, created);
        }
    }

    /// Takes only the errors from the status of any agent. [`Self::add`] does that for confd.
    pub fn add_status(&mut self, key: &str, value: &[u8]) {
        if let Some(agent) = Agent::from_json(value) {
            self.has_dns |= matches!(agent, Agent::Dns(_));
            self.reported
                .insert(key.to_owned(), agents::findings(key, &agent));
        }
    }

    pub fn add_record(&mut self, record: Record, created: i64) {
        self.records.push(record);
        self.created.push(created);
    }

    /// The registrators that write to this registry.
    pub fn writers(&self) -> impl Iterator<Item = &Registrator> {
        self.registrators.iter().filter(|one| {
            let prefix = one.settings.get("prefix").map_or(RECORDS, String::as_str);
            prefix.trim_matches('/') == self.registry().trim_matches('/')
        })
    }

    #[must_use]
    pub fn may_read(&self, prefix: &str) -> bool {
        !self.unread.iter().any(|one| prefix.starts_with(one))
    }

    /// The unread prefixes without which a result may be wrong.
    pub fn missing_prefixes(&self) -> impl Iterator<Item = &str> {
        let unread = self.unread.iter().map(String::as_str);
        unread.filter(|prefix| !OVERRIDE_PREFIXES.contains(prefix))
    }

    pub(crate) fn table(&self) -> Table<'_> {
        let all = self.records.iter().zip(self.created.iter().copied());
        let mut table = Table::new(all.map(|(record, since)| Claim { since, record }));
        table.hold(&self.locks);
        table
    }

    /// Leaves out the instances that have a record by now: a status is up to 3 s older than the records.
    pub(crate) fn withheld(&self) -> Vec<(&str, &Withheld)> {
        let records = self.records.iter();
        let registered = BTreeSet::from_iter(
            records.map(|one| (&*one.node, name_of(one), &*one.name, one.port)),
        );
        let all = self.writers().flat_map(|agent| {
            let own = agent.withheld.iter().take(WITHHELD_MAX);
            own.map(|one| (&*agent.node, one))
        });
        all.filter(|(node, one)| {
            !registered.contains(&(*node, &*one.container, &*one.service, one.address.port()))
        })
        .collect()
    }
}
