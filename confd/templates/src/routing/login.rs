//! Pure: The login service of a route: its instances, and how a proxy reaches it.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use catalog::record::{Record, State};
use catalog::relay::instance_id;
use catalog::route::{self, Headers};
use catalog::table::ServedRoute;
use serde::Serialize;

use super::route::Scheme;
use super::servers::{Endpoint, servers};
use super::{Hosts, Output, Registration, Registry};

/// Where the login service of a route is reached.
pub(super) struct Login {
    option: route::ForwardAuth,
    /// The host and port as the option names them.
    pub address: String,
    pub https: bool,
    /// Its instances, with equal weights and priorities. For an IP address, each instance of the route stands for that
    /// address as its own host sees it.
    pub instances: Vec<Registration>,
    /// The option's IP address, if this host may connect to it.
    direct: Option<SocketAddr>,
    is_literal: bool,
    /// Whether the proxy resolves the name itself.
    is_external: bool,
}

/// The field `forward_auth` of a route.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(super) struct ForwardAuth {
    https: bool,
    host: String,
    port: u16,
    uri: String,
    headers: BTreeSet<String>,
    pub(super) request_headers: Headers,
    authority: String,
    /// The `hostport` of each server.
    servers: Vec<String>,
    scheme: Scheme,
    external: bool,
}

impl Login {
    /// `None` for a route without the option.
    pub(super) fn find<'a>(served: &ServedRoute<'a>, registry: &Registry<'a>) -> Option<Self> {
        let option = served.route.options.access.login()?.clone();
        let literal = option.literal();
        let askers = &served.instances;
        let asker = askers.first().filter(|_| literal.is_none());
        let registered = asker.and_then(|asker| {
            registry
                .table
                .login_instances(&option, asker, &registry.records)
        });
        let equal = |record: &&Record| {
            let mut instance = registry.registration(record)?.clone();
            let record = Arc::make_mut(&mut instance.record);
            (record.weight, record.priority) = (1, 0);
            Some(instance)
        };
        let instances: Vec<Registration> = match (literal, &registered) {
            (Some(address), _) => {
                let askers = askers.iter().filter_map(equal);
                Vec::from_iter(askers.map(|asker| stand_in(asker, address, option.port)))
            }
            (None, Some(found)) => found.records.iter().filter_map(equal).collect(),
            (None, None) => Vec::new(),
        };
        let hosts = registry.hosts.filter(|_| !askers.is_empty());
        let is_direct = |all: &dyn Hosts| instances.iter().any(|one| all.may_connect(&one.record));
        // A worker must not make a front end connect to a host of its choice.
        let is_trusted = hosts.is_none_or(|all| !askers.iter().all(|one| all.is_confined(one)));
        let direct = literal.filter(|_| hosts.is_none_or(is_direct));
        Some(Self {
            address: format!("{}:{}", option.host, option.port),
            https: registered.as_ref().map_or(option.https, |one| one.https),
            direct: direct.map(|address| SocketAddr::new(address, option.port)),
            is_literal: literal.is_some(),
            is_external: literal.is_none()
                && registered.is_none()
                && option.host.contains('.')
                && is_trusted,
            instances,
            option,
        })
    }

    pub(super) fn view(&self, served: &ServedRoute<'_>, output: &mut Output) -> ForwardAuth {
        let servers = match self.direct {
            Some(address) => vec![address.to_string()],
            None => self.servers(),
        };
        if servers.is_empty() && !self.is_external {
            output.note(format!(
                "route {} answers 503: its forward auth service {} has no instance",
                served.route, self.address
            ));
        }
        let login = self.option.clone();
        let authority = match (login.host.parse(), login.port) {
            (Ok(IpAddr::V6(address)), port) => format!("[{address}]:{port}"),
            (_, port) if port == if login.https { 443 } else { 80 } => login.host.clone(),
            _ => self.address.clone(),
        };
        ForwardAuth {
            https: login.https,
            host: login.host,
            port: login.port,
            uri: login.uri,
            headers: login.headers,
            request_headers: login.request_headers,
            authority,
            servers,
            scheme: Scheme::of(self.https),
            external: self.is_external,
        }
    }

    fn servers(&self) -> Vec<String> {
        let is_reached = |one: &&Registration| {
            let has_address = !self.is_literal || one.socket.is_some();
            one.record.state == State::Up && has_address
        };
        let reached = self.instances.iter().filter(is_reached);
        let mut endpoints = Vec::from_iter(reached.map(Endpoint::of));
        endpoints.sort_by_key(|one| (one.socket.is_some(), one.address));
        let servers = servers(endpoints, false, false).into_iter();
        servers.map(|one| one.hostport).collect()
    }
}

/// The IP address of a login service, as the host of an instance of the route sees it.
fn stand_in(asker: Registration, address: IpAddr, port: u16) -> Registration {
    let record = Record {
        address,
        port,
        state: State::Up,
        container: None,
        origin: None,
        ..Record::clone(&asker.record)
    };
    // The relay has a socket for it beside the instance's; see `catalog::relay::logins_of`.
    let beside = |path: String| Path::new(&path).with_file_name(instance_id(&record));
    let socket = asker.socket.map(|path| beside(path).display().to_string());
    Registration {
        record: Arc::new(record),
        socket,
        ..asker
    }
}
