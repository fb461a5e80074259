//! Pure: The options that a route gets from the front end if it sets none: the address list of a private name, the
//! timeout and the body limit. Templates find them in the route's own fields, so they need no rule of their own.
//!
//! Records stay as they are. Traefik reads no records, so its layout has the address list in the keys.

use std::collections::BTreeSet;

use catalog::certificate::{PRIVATE_DOMAINS, is_within};
use catalog::route::internal;

use super::{FixedRoute, Route, id_of};

/// The settings of a front end for all its routes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RouteDefaults {
    /// The clients of private names; empty for all.
    pub private_networks: Vec<String>,
    /// The domains of private names: [`PRIVATE_DOMAINS`] and those of `--private-domains`.
    pub private_domains: Vec<String>,
    /// See [`internal::balancer_networks`].
    pub balancer_networks: Vec<String>,
    pub timeout_seconds: Option<u32>,
    pub body_bytes_max: Option<u64>,
}

impl Default for RouteDefaults {
    fn default() -> Self {
        Self {
            private_networks: internal::networks(&[]),
            private_domains: PRIVATE_DOMAINS.map(str::to_owned).into(),
            balancer_networks: internal::balancer_networks(&[]),
            timeout_seconds: None,
            body_bytes_max: None,
        }
    }
}

impl RouteDefaults {
    /// The clients of a host without an address list; empty for all.
    pub fn allow(&self, host: &str) -> &[String] {
        let mut domains = self.private_domains.iter();
        match domains.any(|domain| is_within(host, domain)) {
            true => &self.private_networks,
            false => &[],
        }
    }

    /// Fills the fields that a route leaves open. `host` is the route's own, also where it is repeated for another one.
    pub(super) fn apply(&self, route: &mut Route, host: &str) {
        let allow = self.allow(host);
        if !allow.is_empty() && route.allow.is_empty() {
            route.allow = allow.into();
            route.internal = true;
        }
        route.timeout_seconds = route.timeout_seconds.or(self.timeout_seconds);
        route.body_bytes_max = route.body_bytes_max.or(self.body_bytes_max);
    }

    /// The upstream of each fixed route. Templates attach an address list to the upstream, so a service with internal and
    /// public names needs two.
    pub(super) fn upstreams(&self, fixed: &[FixedRoute]) -> Vec<String> {
        let is_public = |route: &&FixedRoute| self.allow(&route.host).is_empty();
        let public = BTreeSet::from_iter(fixed.iter().filter(is_public).map(|one| &one.service));
        let upstreams = fixed.iter().map(|route| {
            let service = &route.service;
            match !is_public(&route) && public.contains(service) {
                true => format!("{service}_internal_{}", id_of(service)),
                false => service.clone(),
            }
        });
        upstreams.collect()
    }
}
