//! Forward authentication: a login service decides on each request of a route. Its address is usually a container's
//! name, which only that container's network resolves. The table of routes finds it in the registry instead.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::options::check_header_name;
use super::redirect::check_url_text;
use super::{Headers, canonical_host, is_default};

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
}
