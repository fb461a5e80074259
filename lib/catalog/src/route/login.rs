//! Forward authentication: a login service decides on each request of a route. Its address is usually a container's
//! name, which only that container's network resolves. [`ForwardAuth::instances`] finds it in the registry instead.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::options::check_header_name;
use super::redirect::check_url_text;
use super::{Headers, Table, canonical_host, is_default};
use crate::record::Record;

/// 32, as for the other headers of a route.
const HEADERS_MAX: usize = 32;

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ForwardAuth {
    /// Whether the address begins with `https://`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub https: bool,
    /// A canonical host name, or an IP address without brackets.
    pub host: String,
    pub port: u16,
    /// Path and query. Starts with a slash.
    pub uri: String,
    /// Lower-case names of the headers that are copied from a 2xx answer into the request. A client's own are removed.
    #[serde(default, skip_serializing_if = "is_default")]
    pub headers: BTreeSet<String>,
    /// Headers that the proxy sets, or removes if empty, in its request to the login service.
    #[serde(default, skip_serializing_if = "is_default")]
    pub request_headers: Headers,
}

/// The registered instances of a login service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginInstances<'a> {
    /// In any state.
    pub records: Vec<&'a Record>,
    /// Whether they speak HTTPS.
    pub https: bool,
}

impl ForwardAuth {
    /// Its host, if that is an address or `localhost`.
    #[must_use]
    pub fn literal(&self) -> Option<std::net::IpAddr> {
        match self.host.as_str() {
            "localhost" => Some(std::net::Ipv4Addr::LOCALHOST.into()),
            host => host.parse().ok(),
        }
    }

    pub(super) fn check(&self) -> Result<(), &'static str> {
        let is_name = || canonical_host(&self.host).is_ok_and(|host| host == self.host);
        let is_address = self.host.parse::<std::net::IpAddr>().is_ok();
        if self.port == 0 || self.host.starts_with('*') || !(is_address || is_name()) {
            return Err("it has no valid host and port");
        }
        if !self.uri.starts_with('/') || self.uri.contains('#') {
            return Err("its path must begin with a slash and have no fragment");
        }
        if self.headers.len() > HEADERS_MAX {
            return Err("it may copy at most 32 headers");
        }
        check_url_text(&self.uri)?;
        self.headers
            .iter()
            .try_for_each(|name| check_header_name(name))
    }

    /// Finds the login service for a route that `asker` claims; `None` if the registry does not know the address.
    ///
    /// A name with a dot is a route's host. Any other name is, in this order: a Compose service of the asker's project
    /// or a container on its node, a service, or a Compose service of the only other project on the node that has it.
    #[must_use]
    pub fn instances<'a>(
        &self,
        asker: &Record,
        records: &[&'a Record],
        table: &Table<'a>,
    ) -> Option<LoginInstances<'a>> {
        if self.host.contains('.') {
            let path = self.uri.split('?').next().unwrap_or_default();
            let is_default_port = self.port == if self.https { 443 } else { 80 };
            // A wildcard route must not receive the passwords that are meant for a service elsewhere.
            let served = table.routes.iter().find(|served| {
                served.route.host == self.host && served.route.matches(&self.host, path)
            });
            let served = served.filter(|served| {
                is_default_port && !served.route.strip && served.route.options.prefix.is_empty()
            })?;
            return Some(LoginInstances {
                records: served.instances.clone(),
                https: served.route.options.https,
            });
        }
        let project = |record: &Record| record.container.as_ref()?.project.clone();
        let is_name = |name: &str| name.eq_ignore_ascii_case(&self.host);
        let rank = |record: &Record| {
            let container = record.container.as_ref();
            if container.map_or(record.port, |one| one.port) != self.port {
                return None;
            }
            let local = container.filter(|_| record.node == asker.node);
            let is_compose = local.is_some_and(|one| one.service.as_deref().is_some_and(is_name));
            let ranks = [
                is_compose && project(record) == project(asker),
                local.is_some_and(|one| is_name(&one.name)),
                is_name(&record.name),
                is_compose,
            ];
            ranks.iter().position(|fits| *fits)
        };
        let best = records.iter().filter_map(|record| rank(record)).min()?;
        let mut found = records.to_vec();
        found.retain(|record| rank(record) == Some(best));
        // Two services that answer to the name are not replicas, so neither may decide.
        if found.iter().any(|record| record.name != found[0].name) {
            found.clear();
        }
        Some(LoginInstances {
            records: found,
            https: self.https,
        })
    }
}
