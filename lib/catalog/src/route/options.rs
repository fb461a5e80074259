//! Proxy options of a route: TLS on both sides, access, limits, priority and headers.
//! No value may contain characters that a proxy would expand.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Access, Protection, Redirect, Route, RouteError, is_default};

/// 32 headers in each direction, of 1 KiB each: nginx limits a configuration token to 4 KiB.
const HEADERS_MAX: usize = 32;
const VALUE_BYTES_MAX: usize = 1024;
/// 40: a name must fit into a bucket of nginx's hash of headers, which has 64 bytes.
const NAME_BYTES_MAX: usize = 40;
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
    #[serde(flatten)]
    pub access: Access,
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

impl From<Access> for Options {
    fn from(access: Access) -> Self {
        Self {
            access,
            ..Self::default()
        }
    }
}

impl From<Protection> for Options {
    fn from(protection: Protection) -> Self {
        Access::from(protection).into()
    }
}

impl Options {
    /// Checks that every value is valid and canonical.
    pub fn check(&self) -> Result<(), RouteError> {
        check_headers(&self.request_headers)?;
        check_headers(&self.response_headers)?;
        self.access.check()?;
        let results = [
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

pub(super) fn check_headers(headers: &Headers) -> Result<(), RouteError> {
    let mut all = headers.iter().enumerate();
    all.try_for_each(|(count, (name, value))| check_header(count, name, value))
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
