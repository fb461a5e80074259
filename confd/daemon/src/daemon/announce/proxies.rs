//! The published status of the proxies that confd configures: their addresses, and which drained instances still have
//! requests in flight. `muster routes`, `muster explain` and `muster drain` read it.
//!
//! It is here and not in the crate `proxy` because it covers every resource that reads routes, also a user's own.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Arc;

use catalog::agent::{self, LEFT_OUT_MAX, Proxy};
use confd_decide::agent::Routing;
use confd_deliver::drivers;
use confd_templates::render::left_out::CERTIFICATE;
use store_client::endpoint::Endpoint;

use crate::daemon::status::Status;
use crate::settings::built_in::BuiltIn;

/// Of one addition, so that the status stays small. The log has all.
const REFUSED_LINES_MAX: usize = 5;

#[derive(Default)]
pub(super) struct Proxies {
    /// The built-in proxy, with the name of its resource.
    built_in: Option<(&'static str, Proxy)>,
    /// The certificate of the local CA.
    pub(super) authority: Option<String>,
    /// By resource name.
    pub(super) by_resource: BTreeMap<String, Proxy>,
    /// By resource name: the drained addresses that were confirmed without a count.
    uncounted: BTreeMap<String, BTreeSet<SocketAddr>>,
}

impl Proxies {
    pub(super) async fn new(built_in: Option<Arc<dyn BuiltIn>>, store: Option<Endpoint>) -> Self {
        let (Some(built_in), Some(store)) = (built_in, store) else {
            return Self::default();
        };
        let local_ip = local_address_for(&store).await;
        let reachable_address = |listen: SocketAddr| match local_ip {
            Some(local_ip) if listen.ip().is_unspecified() => {
                SocketAddr::new(local_ip, listen.port())
            }
            _ => listen,
        };
        let Some((http, https)) = built_in.addresses() else {
            return Self::default();
        };
        let proxy = Proxy {
            http: Some(reachable_address(http)),
            https: https.map(reachable_address),
            program: Some(built_in.program()),
            missing_for_auth: built_in.missing_for_auth(),
            ..Proxy::default()
        };
        Self {
            built_in: Some((built_in.name(), proxy)),
            ..Self::default()
        }
    }

    /// The prefix of the records that the built-in proxy serves, once it has a file.
    pub(super) fn built_in_registry(&self) -> Option<&str> {
        let (name, _) = self.built_in.as_ref()?;
        Some(&self.by_resource.get(*name)?.registry)
    }

    /// Updates the proxies. Recounts the requests of each drained instance until the count reaches zero.
    pub(super) async fn update(&mut self, routings: Vec<(String, Routing)>) {
        let mut before = std::mem::take(&mut self.by_resource);
        let mut uncounted = std::mem::take(&mut self.uncounted);
        for (name, routing) in routings {
            let mut proxy = before
                .remove(&name)
                .unwrap_or_else(|| match &self.built_in {
                    Some((own, proxy)) if *own == name => proxy.clone(),
                    _ => Proxy::default(),
                });
            proxy.registry.clone_from(&routing.read.registry);
            proxy.unreachable.clone_from(&routing.read.unreachable);
            proxy.reached.clone_from(&routing.read.reached);
            proxy
                .private_networks
                .clone_from(&routing.read.private_networks);
            proxy
                .private_domains
                .clone_from(&routing.read.private_domains);
            proxy.closes_private_names = routing.read.closes_private_names;
            proxy.closed = routing
                .read
                .closed
                .iter()
                .take(LEFT_OUT_MAX)
                .cloned()
                .collect();
            let unenforced = routing.read.unenforced.iter().flatten().take(LEFT_OUT_MAX);
            proxy.unenforced = unenforced
                .map(|(route, reason)| (route.clone(), reason.clone()))
                .collect();
            let signs = routing.read.https.as_ref().is_some_and(|one| one.signs);
            let is_built_in = proxy.http.is_some();
            proxy.authority = self.authority.clone().filter(|_| signs || is_built_in);
            let files = routing.read.https.iter().flat_map(|one| &one.files);
            proxy.files = files.take(agent::CERTIFICATE_FILES_MAX).cloned().collect();
            let left_out = routing.left_out.iter();
            proxy.left_out = left_out
                .filter(|(name, _)| !name.starts_with(CERTIFICATE))
                .take(LEFT_OUT_MAX)
                .map(|(route, reason)| (route.clone(), agent::line(reason)))
                .collect();
            // Until then, it is not known whether the proxy takes an edit.
            if routing.is_applied {
                let mut additions = Vec::from_iter(routing.additions.clone());
                additions.sort_by_key(|(_, one)| one.problem.is_none() && one.refused.is_empty());
                additions.truncate(agent::RESOURCES_MAX);
                for (_, one) in &mut additions {
                    one.problem = one.problem.as_deref().map(agent::line);
                    one.refused.truncate(REFUSED_LINES_MAX);
                }
                proxy.additions = additions.into_iter().collect();
            }
            let drained = &routing.read.drained;
            let elsewhere = &routing.read.drained_elsewhere;
            let was_uncounted = uncounted.remove(&name).unwrap_or_default();
            proxy
                .drained
                .retain(|address, _| match drained.contains(address) {
                    true => !was_uncounted.contains(address),
                    false => elsewhere.contains(address),
                });
            if routing.is_applied {
                proxy.drained.extend(elsewhere.iter().map(|one| (*one, 0)));
            }
            self.uncounted.insert(name.clone(), elsewhere.clone());
            let is_open = |address: &&SocketAddr| {
                proxy
                    .drained
                    .get(address)
                    .map_or(routing.is_applied, |count| *count > 0)
            };
            let open: Vec<SocketAddr> = drained.iter().filter(is_open).copied().collect();
            if !open.is_empty() {
                let counts = drivers::in_flight(routing.driver.as_ref(), &open).await;
                // If the proxy does not respond, assume that a request is still in flight.
                let counts = counts.unwrap_or_else(|_| vec![1; open.len()]);
                proxy.drained.extend(open.into_iter().zip(counts));
            }
            self.by_resource.insert(name, proxy);
        }
    }

    /// Whether a drained instance has requests in flight.
    pub(super) fn has_requests_in_flight(&self) -> bool {
        let mut counts = self
            .by_resource
            .values()
            .flat_map(|proxy| proxy.drained.values());
        counts.any(|count| *count > 0)
    }
}

/// The resources that read routes, by name.
pub(super) fn routings(status: &Status) -> Vec<(String, Routing)> {
    let all = status.resources.iter();
    all.filter_map(|one| {
        one.routing
            .clone()
            .map(|routing| (one.name.clone(), routing))
    })
    .collect()
}

/// The local address that routes to the store; `None` if it is a loopback address.
async fn local_address_for(store: &Endpoint) -> Option<IpAddr> {
    let store = tokio::net::lookup_host(store.authority())
        .await
        .ok()?
        .next()?;
    let any: IpAddr = match store {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    // Connecting a UDP socket looks up the route and sends nothing.
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(store).ok()?;
    Some(socket.local_addr().ok()?.ip()).filter(|local_ip| !local_ip.is_loopback())
}
