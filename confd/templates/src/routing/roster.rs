//! Pure: Which route and instance each name in the built-in proxy's log stands for. Requests are counted only under these
//! names, so no request can add a counter.

use std::collections::BTreeMap;

use catalog::record::State;
use catalog::table::ServedRoute;
use catalog::traffic::Instance;

use super::{Registry, Route};

/// Of a host or container in a log. haproxy limits the length of a command that names a server.
const WORD_CHARS_MAX: usize = 128;

/// By the name of the route, as `muster routes` prints it.
pub type Roster = BTreeMap<String, ListedRoute>;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListedRoute {
    pub service: String,
    /// What the proxies call it.
    pub names: Vec<String>,
    pub servers: Vec<ListedServer>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ListedServer {
    pub instance: Instance,
    /// What the proxies call it.
    pub names: Vec<String>,
    /// Whether it takes new requests.
    pub serves: bool,
}

/// Lists the route, and gives its servers what the access log calls them.
pub(super) fn entry(
    route: &mut Route,
    served: &ServedRoute<'_>,
    registry: &Registry<'_>,
) -> (String, ListedRoute) {
    let mut own = Vec::from_iter(
        route
            .instances
            .iter()
            .map(|at| &registry.registrations[*at]),
    );
    // The record of a stopped container may have the same address as that of a running one, which must win.
    own.sort_by_key(|one| (one.record.state == State::Up, one.created));
    let records = BTreeMap::from_iter(own.iter().map(|one| (one.hostport(), &one.record)));
    let servers = route.servers.iter_mut().map(|server| {
        let record = records.get(&server.hostport);
        let instance = record
            .map(|record| Instance::of(record))
            .unwrap_or_default();
        let log_name = format!("{}:{}", word(&instance.host), word(&instance.container));
        // haproxy allows no brackets in a name, and logs an IPv6 address without them.
        let suffix = format!("_{}:{}", server.address.ip(), server.address.port());
        server.log_address = Some(server.address.to_string()).filter(|own| *own != server.hostport);
        let names = vec![
            server.hostport.clone(),
            server.haproxy_name.clone(),
            format!("{log_name}:{}{suffix}", server.haproxy_name),
        ];
        (server.log_name, server.log_suffix) = (Some(log_name), Some(suffix));
        ListedServer {
            instance,
            names,
            serves: server.serves,
        }
    });
    let listed = ListedRoute {
        servers: servers.collect(),
        service: catalog::agent::line(served.service),
        names: vec![route.id.clone(), route.upstream.clone()],
    };
    (served.route.to_string(), listed)
}

/// Keeps the characters that haproxy allows in the name of a server.
fn word(text: &str) -> String {
    let chars = text.chars().take(WORD_CHARS_MAX);
    chars
        .map(|char| {
            if char.is_ascii_alphanumeric() || "-.".contains(char) {
                char
            } else {
                '_'
            }
        })
        .collect()
}
