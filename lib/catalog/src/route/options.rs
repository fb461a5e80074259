//! Proxy options of a route: TLS on both sides, access, limits, priority and headers.
//! No value may contain characters that a proxy would expand.

use std::collections::BTreeMap;

use ipnet::IpNet;
use serde::{Deserialize, Serialize};

use super::{Auth, ForwardAuth, Redirect, Route, RouteError, is_default};

/// 32 headers in each direction, of 1 KiB each: nginx limits a configuration token to 4 KiB.
const HEADERS_MAX: usize = 32;
const VALUE_BYTES_MAX: usize = 1024;
/// 40: a name must fit into a bucket of nginx's hash of headers, which has 64 bytes.
const NAME_BYTES_MAX: usize = 40;
/// 256 networks: more than the largest content delivery networks publish.
const NETWORKS_MAX: usize = 256;
/// A million requests, and a day: the proxies count in 32 bits.
const RATE_REQUESTS_MAX: u32 = 1_000_000;
const RATE_PERIOD_SECONDS_MAX: u32 = 86_400;
/// Headers that frame a message or choose its route.
const RESERVED: [&str; 5] = [
    "connection",
    "content-length",
    "host",
    "transfer-encoding",
    "upgrade",
];

/// Values by lower-case name. An empty value removes the header.
pub type Headers = BTreeMap<String, String>;

/// How the proxy treats plain HTTP requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Tls {
    /// Redirected if the host has a certificate, served otherwise.
    #[default]
    Auto,
    /// Always served.
    Optional,
    /// Never served: redirected, or refused by a front end without HTTPS.
    Required,
}

/// A token bucket for each client address. Further requests get 429.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RateLimit {
    /// Requests in each period, on average.
    pub requests: u32,
    pub period_seconds: u32,
    /// Requests that may arrive at once.
    pub burst: u32,
}

/// The cookie that keeps a client with one instance. It lasts for the browser's session.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Sticky {
    pub cookie: String,
    #[serde(skip_serializing_if = "is_default")]
    pub secure: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub http_only: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub same_site: Option<SameSite>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SameSite {
    None,
    Lax,
    Strict,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Options {
    /// TLS between client and proxy.
    #[serde(skip_serializing_if = "is_default")]
    pub tls: Tls,
    /// The name to order a certificate for, if that is not the host: a wildcard that covers it, or
    /// [`crate::certificate::NONE`].
    #[serde(skip_serializing_if = "is_default")]
    pub certificate: Option<String>,
    /// Whether the instances speak HTTPS. Their certificates are not verified: they are reached by address.
    #[serde(skip_serializing_if = "is_default")]
    pub https: bool,
    /// Whether the instances speak HTTP/2, as gRPC servers do.
    #[serde(skip_serializing_if = "is_default")]
    pub http2: bool,
    /// A path that the proxy puts before the request's, after any stripping. It has no slash at its end. Clients reach
    /// nothing of the service outside it, so a reader that cannot add it must close the route.
    #[serde(skip_serializing_if = "is_default")]
    pub prefix: String,
    #[serde(skip_serializing_if = "is_default")]
    pub request_headers: Headers,
    #[serde(skip_serializing_if = "is_default")]
    pub response_headers: Headers,
    #[serde(skip_serializing_if = "is_default")]
    pub auth: Option<Auth>,
    /// The networks of the clients that are served, such as `10.0.0.0/8`. Empty for all clients.
    #[serde(skip_serializing_if = "is_default")]
    pub allow: Vec<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub forward_auth: Option<ForwardAuth>,
    #[serde(skip_serializing_if = "is_default")]
    pub redirect: Option<Redirect>,
    #[serde(skip_serializing_if = "is_default")]
    pub rate_limit: Option<RateLimit>,
    /// Whether the proxy compresses text for clients that accept it.
    #[serde(skip_serializing_if = "is_default")]
    pub compress: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub sticky: Option<Sticky>,
    /// Closed routes within this one, for the protections of other containers. They take no lock, and get only the
    /// requests that this route would get.
    #[serde(skip_serializing_if = "is_default")]
    pub closed_parts: Vec<Route>,
    /// Rank among the overlapping routes of one container. The registrator has already applied it; readers only show it.
    #[serde(skip_serializing_if = "is_default")]
    pub priority: i64,
}

impl Options {
    /// Whether some clients are refused.
    #[must_use]
    pub fn is_protected(&self) -> bool {
        self.auth.is_some() || self.has_guards()
    }

    /// Like [`Options::is_protected`], but an IP allowlist of all addresses does not count.
    #[must_use]
    pub fn keeps_clients_out(&self) -> bool {
        let has = |network: &&str| self.allow.iter().any(|allowed| allowed == network);
        let admits_all = self.allow.is_empty() || ["0.0.0.0/0", "::/0"].iter().all(has);
        self.auth.is_some() || self.forward_auth.is_some() || !admits_all
    }

    /// Whether it has a protection other than a password.
    #[must_use]
    pub fn has_guards(&self) -> bool {
        !self.allow.is_empty() || self.forward_auth.is_some()
    }

    /// Whether every client is refused.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.auth.as_ref().is_some_and(Auth::is_closed)
    }

    /// The names of its kinds of protection, in the order in which a proxy applies them.
    pub fn protections(&self) -> impl Iterator<Item = &'static str> + use<> {
        let kinds = [
            (!self.allow.is_empty()).then_some("IP allowlist"),
            self.auth.as_ref().map(|_| "password"),
            self.forward_auth.as_ref().map(|_| "login"),
        ];
        kinds.into_iter().flatten()
    }

    /// Whether it has every kind of protection that `other` has, with any users, networks or login service.
    #[must_use]
    pub fn has_protections_of(&self, other: &Self) -> bool {
        let has = |kind| self.protections().any(|own| own == kind);
        self.is_closed() || (!other.is_closed() && other.protections().all(has))
    }

    /// Whether it refuses every client that `other` refuses.
    #[must_use]
    pub fn is_as_strict_as(&self, other: &Self) -> bool {
        let is_inside = |own: &String| {
            other.allow.iter().any(|wide| {
                matches!((wide.parse::<IpNet>(), own.parse::<IpNet>()), (Ok(wide), Ok(own)) if wide.contains(&own))
            })
        };
        self.is_closed()
            || (self.has_protections_of(other)
                && (other.auth.is_none() || other.auth == self.auth)
                && (other.forward_auth.is_none() || other.forward_auth == self.forward_auth)
                && (other.allow.is_empty() || self.allow.iter().all(is_inside)))
    }

    /// Checks that every value is valid and canonical.
    pub fn check(&self) -> Result<(), RouteError> {
        let of_login = self.forward_auth.iter().map(|login| &login.request_headers);
        for headers in of_login.chain([&self.request_headers, &self.response_headers]) {
            for (count, (name, value)) in headers.iter().enumerate() {
                check_header(count, name, value)?;
            }
        }
        let results = [
            ("IP allowlist", Some(check_networks(&self.allow))),
            (
                "forward auth service",
                self.forward_auth.as_ref().map(ForwardAuth::check),
            ),
            ("prefix", Some(check_prefix(&self.prefix))),
            ("redirect", self.redirect.as_ref().map(Redirect::check)),
            ("rate limit", self.rate_limit.map(RateLimit::check)),
            ("sticky cookie", self.sticky.as_ref().map(Sticky::check)),
        ];
        for (name, result) in results {
            if let Some(Err(reason)) = result {
                return Err(RouteError::Option { name, reason });
            }
        }
        Ok(())
    }
}

impl RateLimit {
    fn check(self) -> Result<(), &'static str> {
        let counts = 1..=RATE_REQUESTS_MAX;
        let fits = counts.contains(&self.requests)
            && counts.contains(&self.burst)
            && (1..=RATE_PERIOD_SECONDS_MAX).contains(&self.period_seconds);
        fits.then_some(())
            .ok_or("it must be 1 to 1,000,000 requests in 1 s to 24 h")
    }
}

impl Sticky {
    fn check(&self) -> Result<(), &'static str> {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let fits = (1..=NAME_BYTES_MAX).contains(&self.cookie.len());
        (fits && self.cookie.bytes().all(is_plain))
            .then_some(())
            .ok_or("its name must be 1 to 40 letters, digits and -_.")
    }
}

/// `64m`, `1G`, `1000` as bytes.
#[must_use]
pub fn parse_size(text: &str) -> Option<u64> {
    let digits = text.trim_end_matches(|char: char| char.is_ascii_alphabetic());
    let shift = match text[digits.len()..].to_ascii_lowercase().as_str() {
        "" | "b" => 0,
        "k" | "kb" => 10,
        "m" | "mb" => 20,
        "g" | "gb" => 30,
        _ => return None,
    };
    // A count below 2^33 cannot overflow with the largest suffix.
    let count = digits
        .parse::<u64>()
        .ok()
        .filter(|count| *count < 1 << 33)?;
    Some(count << shift)
}

fn check_prefix(prefix: &str) -> Result<(), &'static str> {
    (prefix.is_empty() || (super::check_path(prefix).is_ok() && !prefix.ends_with('/')))
        .then_some(())
        .ok_or("it must be a path like /v2, of letters, digits and /-._~@+=:")
}

fn check_networks(networks: &[String]) -> Result<(), &'static str> {
    let is_canonical = |text: &String| {
        let network = text.parse::<IpNet>();
        network.is_ok_and(|network| network.trunc().to_string() == *text)
    };
    (networks.len() <= NETWORKS_MAX && networks.iter().all(is_canonical))
        .then_some(())
        .ok_or("it must be at most 256 networks like 10.0.0.0/8")
}

/// Normalises, validates and adds a header from a container label.
pub fn add_header(headers: &mut Headers, name: &str, value: &str) -> Result<(), RouteError> {
    let (name, value) = (name.to_ascii_lowercase(), value.trim());
    check_header(headers.len(), &name, value)?;
    headers.insert(name, value.to_owned());
    Ok(())
}

pub(super) fn check_header_name(name: &str) -> Result<(), &'static str> {
    let is_name = name.len() <= NAME_BYTES_MAX
        && name.starts_with(|char: char| char.is_ascii_lowercase())
        && name
            .bytes()
            .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    if !is_name {
        Err("its name must be at most 40 letters, digits and dashes")
    } else if RESERVED.contains(&name) {
        Err("the proxy sets it")
    } else {
        Ok(())
    }
}

fn check_header(others: usize, name: &str, value: &str) -> Result<(), RouteError> {
    let is_plain = |char: char| (' '..='~').contains(&char) && !"\"\\$%{}".contains(char);
    let reason = if let Err(reason) = check_header_name(name) {
        reason
    } else if value.len() > VALUE_BYTES_MAX || !value.chars().all(is_plain) {
        "its value must be at most 1024 ASCII characters, without \" \\ $ % { }"
    } else if others >= HEADERS_MAX {
        "a route may have at most 32 headers in each direction"
    } else {
        return Ok(());
    };
    Err(RouteError::Header {
        name: name.to_owned(),
        reason,
    })
}
