//! Pure: A whole proxy as the template function `routing()` returns it: its listeners, and its routes by host and by upstream.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use super::listeners::Listener;
use super::processes::ServerProcess;
use super::route::Plain;
use super::rules::{RULES, Rules};
use super::{Addresses, PortCertificates, Route, Routing};

/// nginx's shared memory for all upstreams: a base, and a share for each upstream and instance. A sticky instance is
/// listed several times.
const ZONE_KIB: usize = 1024;
const UPSTREAM_KIB: usize = 2;
const INSTANCE_KIB: usize = 4;
const STICKY_INSTANCE_KIB: usize = 12;

/// The templates check this address in the place of a client that an unlisted load balancer hides.
const RESERVED: std::net::Ipv4Addr = std::net::Ipv4Addr::new(240, 0, 0, 0);

/// `R` is an engine's form of a route, which is cheap to copy. Each route is converted once.
#[derive(Debug, Serialize)]
pub struct Proxy<'a, R> {
    listeners: Vec<Listener>,
    /// Whether it has a certificate, and so serves HTTPS.
    has_tls: bool,
    tls_port_suffix: String,
    certificates: &'a PortCertificates,
    /// In matching order; empty without a listener.
    routes: Vec<R>,
    hosts: Vec<Host<'a, R>>,
    /// The first route of each upstream.
    upstreams: Vec<R>,
    /// Which options some route has.
    uses: Uses,
    /// The id of the first of `upstreams` that is internal. All of them have the same address list.
    first_internal: Option<&'a str>,
    /// The senders whose forwarding headers may show that they are a load balancer; empty if no route limits its clients.
    balancer_networks: &'a [String],
    /// The ids of the routes whose IP allowlist admits [`RESERVED`], and so needs to know only the sender.
    admit_reserved: Vec<&'a str>,
    /// The ACME account's thumbprint, if a host answers challenges.
    thumbprint: Option<&'a str>,
    /// Whether a fixed route takes the requests that no other route does.
    has_last_resort: bool,
    zone_kib: usize,
    /// The `log_name` of each server that has one, by its `hostport`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    log_names: BTreeMap<&'a str, &'a str>,
    /// The same for `log_address`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    log_addresses: BTreeMap<&'a str, &'a str>,
    /// Empty except for the built-in proxy.
    processes: Vec<&'a ServerProcess>,
    rules: Rules,
    /// The names of the template's variables that are switched on.
    on: Vec<String>,
}

#[derive(Debug, Serialize)]
struct Host<'a, R> {
    name: &'a str,
    wildcard: bool,
    /// Whether it needs other certificates than the default ones.
    own_certificates: bool,
    /// Whether all its routes redirect all plain requests.
    redirects: bool,
    /// Whether a route takes every path.
    has_root: bool,
    /// The first has the fields that concern the whole host.
    routes: Vec<R>,
}

#[derive(Debug, Serialize)]
struct Uses {
    any_host: bool,
    http2: bool,
    strip: bool,
    forward_auth: bool,
}

impl<'a, R: Clone> Proxy<'a, R> {
    pub fn new<E>(
        routing: &'a Routing,
        addresses: &Addresses,
        on: Vec<String>,
        convert: impl Fn(&Route) -> Result<R, E>,
    ) -> Result<Self, E> {
        let certificates = &routing.certificates;
        let listeners = addresses.listeners(certificates.is_on());
        let all: &[Route] = match listeners.is_empty() {
            true => &[],
            false => &routing.routes,
        };
        let routes: Vec<R> = all.iter().map(convert).collect::<Result<_, _>>()?;
        let mut seen = BTreeSet::new();
        let pairs = all.iter().zip(&routes);
        let distinct = pairs.filter(|(route, _)| seen.insert(&route.upstream));
        let (distinct, upstreams): (Vec<&Route>, _) = distinct
            .map(|(route, value)| (route, value.clone()))
            .unzip();
        let internal = distinct.iter().find(|one| one.internal);
        let internal_admits = internal.is_some_and(|route| admits_reserved(route));
        let admitting = distinct.iter().filter(|route| {
            if route.internal {
                internal_admits
            } else {
                admits_reserved(route)
            }
        });
        let mut zone_kib = ZONE_KIB + distinct.iter().copied().map(zone_kib).sum::<usize>();
        if on.iter().any(|name| name == "built_in") {
            // Every upstream names the size, and would otherwise be rendered again for each new instance.
            zone_kib = zone_kib.next_power_of_two();
        }
        let is_last_resort = |one: &Route| one.any_host && one.path == "/" && !one.claimed;
        Ok(Self {
            listeners,
            has_tls: certificates.is_on(),
            tls_port_suffix: addresses.tls_port_suffix(),
            certificates,
            hosts: hosts(all, &routes, certificates),
            routes,
            upstreams,
            uses: Uses {
                any_host: all.iter().any(|one| one.any_host),
                http2: all.iter().any(|one| one.http2),
                strip: all.iter().any(|one| one.strip),
                forward_auth: all.iter().any(|one| one.forward_auth.is_some()),
            },
            first_internal: internal.map(|one| one.id.as_str()),
            balancer_networks: &routing.balancer_networks,
            admit_reserved: admitting.map(|route| route.id.as_str()).collect(),
            thumbprint: all.iter().find_map(|one| one.thumbprint.as_deref()),
            has_last_resort: all.iter().any(is_last_resort),
            zone_kib,
            log_names: (distinct.iter().flat_map(|route| &route.servers))
                .filter_map(|one| Some((one.hostport.as_str(), one.log_name.as_deref()?)))
                .collect(),
            log_addresses: (distinct.iter().flat_map(|route| &route.servers))
                .filter_map(|one| Some((one.hostport.as_str(), one.log_address.as_deref()?)))
                .collect(),
            processes: distinct.iter().flat_map(|one| &one.processes).collect(),
            rules: RULES,
            on,
        })
    }
}

/// In the order of their first routes.
fn hosts<'a, R: Clone>(
    all: &'a [Route],
    values: &[R],
    certificates: &PortCertificates,
) -> Vec<Host<'a, R>> {
    let (mut hosts, mut positions) = (Vec::new(), BTreeMap::new());
    for (route, value) in all.iter().zip(values) {
        let at = *positions.entry(&route.host).or_insert(hosts.len());
        if at == hosts.len() {
            let has_certificate = route.certificate.is_some() || route.own_certificate;
            hosts.push(Host {
                name: &route.host,
                wildcard: route.host.starts_with('*'),
                own_certificates: has_certificate && route.certificates != certificates.default,
                redirects: !route.host.starts_with('*'),
                has_root: false,
                routes: Vec::new(),
            });
        }
        let host = &mut hosts[at];
        host.redirects &= route.plain == Plain::Redirect;
        host.has_root |= route.path == "/" && route.places.first().is_some_and(|one| !one.exact);
        host.routes.push(value.clone());
    }
    hosts
}

fn admits_reserved(route: &Route) -> bool {
    let mut networks = route
        .allow
        .iter()
        .flat_map(|text| text.parse::<ipnet::Ipv4Net>());
    networks.any(|network| network.contains(&RESERVED))
}

fn zone_kib(route: &Route) -> usize {
    let instance_kib = match route.sticky {
        Some(_) => STICKY_INSTANCE_KIB,
        None => INSTANCE_KIB,
    };
    UPSTREAM_KIB + instance_kib * route.instances.len().max(route.servers.len())
}
