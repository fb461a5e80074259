//! [pure] The instances of a service that a query selects. What is derived from them is kept until the service changes,
//! so the cost of a query depends on the size of its answer, not of the service.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, OnceLock};

use catalog::merged::Shared;
use catalog::record::Proto;
use parking_lot::Mutex;

use crate::order::{Distance, Pool};
use crate::table::{Member, Service};

/// 32 combinations of port and tags per service. When the cache is full, it is emptied.
const CACHED_MAX: usize = 32;

/// The conditions of a query.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Filter {
    /// A port label; `None` matches any port.
    pub(crate) port: Option<String>,
    pub(crate) proto: Option<Proto>,
    /// Required tags. The label next to the service may be an instance name instead.
    pub(crate) tags: Vec<String>,
}

/// The selections of one service. The table replaces it whenever a member changes.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    selections: Mutex<BTreeMap<Filter, Arc<Selection>>>,
    /// The tags and port labels of all members. Rejects an unknown name without a scan.
    labels: OnceLock<BTreeSet<String>>,
}

/// Each part is built at its first use, from the service that made the selection.
#[derive(Debug, Default)]
pub(crate) struct Selection {
    /// Labels of the selected members, including those without traffic.
    labels: Vec<String>,
    /// Those that a query for the whole service does not mean; see [`Shared::leaves_out`].
    ambiguous: BTreeSet<String>,
    /// Whether the query leaves the port to the service, and so means no secondary one.
    is_for_main_port: bool,
    v4: OnceLock<Pool<IpAddr>>,
    v6: OnceLock<Pool<IpAddr>>,
    instances: OnceLock<Pool<String>>,
    texts: OnceLock<Vec<String>>,
}

impl Service {
    /// `None` if no member matches.
    pub(crate) fn select(&self, mut filter: Filter) -> Option<Arc<Selection>> {
        let named = filter
            .tags
            .last()
            .and_then(|label| self.members.get_key_value(label));
        let selection = if named.is_some() {
            filter.tags.pop();
            Arc::new(filter.apply(named.into_iter()))
        } else {
            let mut wanted = filter.tags.iter().chain(&filter.port);
            wanted
                .all(|label| self.labels().contains(label))
                .then(|| self.cached(filter))?
        };
        (!selection.labels.is_empty()).then_some(selection)
    }

    pub(crate) fn shared(&self) -> Shared<'_> {
        Shared::new(
            self.members
                .values()
                .filter_map(|member| member.instance.member()),
        )
    }

    /// The labels of the members that the name of the service may not mean.
    pub(crate) fn ambiguous(&self) -> BTreeSet<String> {
        let shared = self.shared();
        let members = self.members.iter().filter(|(_, member)| {
            (member.instance.member()).is_some_and(|member| shared.leaves_out(&member))
        });
        members.map(|(label, _)| label.clone()).collect()
    }

    fn labels(&self) -> &BTreeSet<String> {
        self.cache.labels.get_or_init(|| {
            let instances = self.members.values().map(|member| &member.instance);
            instances
                .flat_map(|one| one.tags.iter().chain(&one.ports))
                .cloned()
                .collect()
        })
    }

    fn cached(&self, filter: Filter) -> Arc<Selection> {
        let mut cached = self.cache.selections.lock();
        if cached.len() >= CACHED_MAX && !cached.contains_key(&filter) {
            cached.clear();
        }
        let entry = cached.entry(filter);
        entry
            .or_insert_with_key(|filter| {
                Arc::new(Selection {
                    is_for_main_port: filter.port.is_none()
                        && filter.proto.is_none_or(|proto| proto == Proto::Tcp),
                    ambiguous: self.ambiguous(),
                    ..filter.apply(self.members.iter())
                })
            })
            .clone()
    }
}

impl Filter {
    fn apply<'t>(&self, members: impl Iterator<Item = (&'t String, &'t Member)>) -> Selection {
        let matching = members.filter(|(_, Member { instance, .. })| {
            self.proto.is_none_or(|proto| instance.proto == proto)
                && self
                    .port
                    .as_ref()
                    .is_none_or(|port| instance.ports.contains(port))
                && self.tags.iter().all(|tag| instance.tags.contains(tag))
        });
        Selection {
            labels: matching.map(|(label, _)| label.clone()).collect(),
            ..Selection::default()
        }
    }
}

impl Selection {
    fn serving<'t>(&'t self, service: &'t Service) -> impl Iterator<Item = &'t Member> {
        let members = self
            .labels
            .iter()
            .filter(|label| !self.ambiguous.contains(*label))
            .filter_map(|label| service.members.get(label));
        members.filter(|member| member.weight > 0)
    }

    /// The addresses of one family with the best priority. Instances that share an address add up their weights.
    pub(crate) fn addresses(&self, service: &Service, is_v4: bool) -> &Pool<IpAddr> {
        let pool = if is_v4 { &self.v4 } else { &self.v6 };
        pool.get_or_init(|| {
            let serving: Vec<&Member> = self.serving(service).collect();
            let best = serving.iter().map(|member| member.instance.priority).min();
            let mut shares: BTreeMap<IpAddr, (Distance, u64)> = BTreeMap::new();
            for member in serving
                .iter()
                .filter(|member| Some(member.instance.priority) == best)
            {
                for address in member
                    .instance
                    .addresses()
                    .filter(|address| address.is_ipv4() == is_v4)
                {
                    let share = shares.entry(address).or_insert((member.distance, 0));
                    share.0 = share.0.min(member.distance);
                    share.1 += u64::from(member.weight);
                }
            }
            Pool::new(
                shares
                    .into_iter()
                    .map(|(address, (distance, weight))| (distance, weight, address)),
            )
        })
    }

    /// The labels of the members that take traffic.
    pub(crate) fn instances(&self, service: &Service) -> &Pool<String> {
        let share = |member: &Member| {
            (
                member.distance,
                member.weight.into(),
                member.instance.label.clone(),
            )
        };
        let is_meant =
            |member: &&Member| !(self.is_for_main_port && member.instance.is_secondary());
        self.instances
            .get_or_init(|| Pool::new(self.serving(service).filter(is_meant).map(share)))
    }

    /// The distinct values of the attribute `txt`, sorted.
    pub(crate) fn texts(&self, service: &Service) -> &[String] {
        self.texts.get_or_init(|| {
            let texts = self
                .serving(service)
                .filter_map(|member| member.instance.text.clone());
            texts.collect::<BTreeSet<_>>().into_iter().collect()
        })
    }
}
