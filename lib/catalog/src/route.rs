//! A route: the host name and path at which clients reach a service. This file has the parser and the canonical form,
//! which contains no character that a proxy configuration treats as syntax. `table.rs` resolves competing claims; the
//! registrator derives routes from labels.

mod access;
pub(crate) mod auth;
pub(crate) mod field;
pub mod fixed;
pub mod internal;
pub mod lock;
mod login;
pub mod lookalike;
mod options;
pub mod protected;
mod redirect;

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::domain;
pub use access::{Access, Protection, Protections};
pub use auth::{Auth, HASH_KINDS};
pub use login::ForwardAuth;
pub use options::{Headers, Options, RateLimit, SameSite, Sticky, Tls, add_header, parse_size};
pub use redirect::{Keep, Redirect};

/// Matches every host that no other route matches.
pub const ANY_HOST: &str = "_";
/// Longest DNS name (RFC 1035 2.3.4).
const HOST_BYTES_MAX: usize = 253;
/// 512: upstream names include the path, and proxies limit configuration lines to a few KiB.
const PATH_BYTES_MAX: usize = 512;
/// One day: no proxied request should take longer.
pub const TIMEOUT_SECONDS_MAX: u32 = 86_400;
/// Punctuation allowed in paths. Excludes characters that a proxy or a route list splits on, decodes or expands.
const PATH_PUNCTUATION: &str = "/-._~@+=:";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Route {
    /// Lower-case ASCII without a trailing dot. `*.example.com` matches all subdomains, [`ANY_HOST`] all hosts.
    pub host: String,
    /// The path prefix. Starts with a slash.
    pub path: String,
    /// Whether the request path must equal `path`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub exact: bool,
    /// Whether the proxy strips `path` from requests. If so, `path` matches only whole segments.
    #[serde(default, skip_serializing_if = "is_default")]
    pub strip: bool,
    /// Read timeout towards the service; `None` uses the proxy's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_seconds: Option<u32>,
    /// Request body limit; 0 for no limit, `None` for the proxy's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body_bytes_max: Option<u64>,
    /// TLS, access, headers and the other options.
    #[serde(default, skip_serializing_if = "is_default")]
    pub options: Options,
    /// The service that owns this host and path, if that is another one, or this one in another Compose project. Such a route gets no requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owned_by: Option<String>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    #[error("is empty")]
    Empty,
    /// Quotes that a shell or YAML would have removed elsewhere.
    #[error("has quotes in its value; write {0}")]
    Quoted(String),
    #[error("is a URL; write {0}")]
    Url(String),
    /// All routes share the proxy's ports.
    #[error("must not have a port; write {0}")]
    Port(String),
    #[error("has an unsupported pattern; only a leading wildcard is allowed, as in *.example.com")]
    Pattern,
    #[error("has no valid host name: {0}")]
    Host(&'static str),
    /// A path that proxies interpret inconsistently or as syntax.
    #[error("has a path that cannot be routed: {0}")]
    Path(String),
    #[error("has a timeout of {0} s; the allowed range is 1 to {TIMEOUT_SECONDS_MAX}")]
    Timeout(u32),
    #[error("cannot set the header {name:?}: {reason}")]
    Header { name: String, reason: &'static str },
    #[error("has an invalid {name}: {reason}")]
    Option {
        name: &'static str,
        reason: &'static str,
    },
}

impl Route {
    /// The options hold password hashes, and statuses have more readers than records. `None` for an invalid route.
    #[must_use]
    pub fn without_options(&self) -> Option<Self> {
        Some(Self {
            exact: self.exact,
            strip: self.strip,
            ..Self::new(&self.host, &self.path).ok()?
        })
    }

    /// Parses `host`, `host/path` or `/path`; `*` and `_` match every host. Invalid input is rejected, never corrected.
    pub fn parse(text: &str) -> Result<Self, RouteError> {
        let text = text.trim();
        let inner = text.trim_matches(['"', '\'', '`']);
        if inner.len() < text.len() {
            return Err(RouteError::Quoted(inner.trim().to_owned()));
        }
        if let Some((_, rest)) = text.split_once("://") {
            let end = rest.find(['?', '#']).unwrap_or(rest.len());
            let rest = rest[..end].trim_end_matches('/');
            return Err(RouteError::Url(without_port(rest)));
        }
        let (host, path) = match text.find('/') {
            Some(slash) => text.split_at(slash),
            None => (text, "/"),
        };
        if host.is_empty() && path == "/" {
            return Err(RouteError::Empty);
        }
        Self::new(host, path)
    }

    /// Validates a host and path and makes them canonical. An empty host matches every host.
    pub fn new(host: &str, path: &str) -> Result<Self, RouteError> {
        let host = match host {
            "" | "*" | ANY_HOST => ANY_HOST.to_owned(),
            host => canonical_host(host)?,
        };
        check_path(path)?;
        Ok(Self {
            host,
            path: path.to_owned(),
            exact: false,
            strip: false,
            timeout_seconds: None,
            body_bytes_max: None,
            options: Options::default(),
            owned_by: None,
        })
    }

    /// Enables `strip`, unless the route is exact or its path is `/`.
    #[must_use]
    pub fn with_strip(mut self) -> Self {
        self.strip = self.path != "/" && !self.exact;
        if self.strip {
            self.path.truncate(self.path.trim_end_matches('/').len());
        }
        self
    }

    /// The route for a reader that would not add its prefix.
    fn closed_without_prefix(&self) -> Self {
        let mut route = self.clone();
        if !std::mem::take(&mut route.options.prefix).is_empty() {
            let reason = "adding a path prefix needs a later muster on the members and proxies";
            route.options.access.close(reason);
            route.options.redirect = None;
        }
        route
    }

    /// Checks that a route from the registry is valid and canonical. Any client with write access may have written it.
    pub fn check(&self) -> Result<(), RouteError> {
        let canonical = Self::new(&self.host, &self.path)?;
        if canonical.host != self.host {
            return Err(RouteError::Host("it is not in its canonical form"));
        }
        if self.strip && (self.exact || self.path.ends_with('/')) {
            return Err(RouteError::Path("it is not in its canonical form".into()));
        }
        if let Some(seconds) = self.timeout_seconds
            && !(1..=TIMEOUT_SECONDS_MAX).contains(&seconds)
        {
            return Err(RouteError::Timeout(seconds));
        }
        self.options.check()?;
        self.check_certificate()?;
        self.options.closed_parts.iter().try_for_each(|part| {
            let options = &part.options;
            match options.access.is_closed()
                && options.closed_parts.is_empty()
                && self.contains(part)
            {
                true => part.check(),
                false => Err(RouteError::Option {
                    name: "closed part",
                    reason: "it must be a closed route within this one",
                }),
            }
        })
    }

    fn check_certificate(&self) -> Result<(), RouteError> {
        let is_valid = |name: &str| {
            let is_wildcard = name.starts_with("*.") && canonical_host(name).as_deref() == Ok(name);
            name == domain::NONE || (is_wildcard && domain::covers(name, &self.host))
        };
        match self.options.certificate.as_deref().is_none_or(is_valid) {
            true => Ok(()),
            false => Err(RouteError::Option {
                name: "certificate",
                reason: "it must be none, or a wildcard that covers the host",
            }),
        }
    }

    /// Whether it matches every request that `narrow` matches.
    #[must_use]
    pub fn contains(&self, narrow: &Self) -> bool {
        let below = if narrow.strip { "/x" } else { "x" };
        self.matches(&narrow.host, &narrow.path)
            && (narrow.exact || self.matches(&narrow.host, &format!("{}{below}", narrow.path)))
    }

    /// Whether a request matches the route. `host` must be canonical.
    #[must_use]
    pub fn matches(&self, host: &str, path: &str) -> bool {
        let fits =
            |rest: &str| rest.is_empty() || (!self.exact && (!self.strip || rest.starts_with('/')));
        covers(&self.host, host) && path.strip_prefix(&self.path).is_some_and(fits)
    }

    /// Why the route gets no requests regardless of other records. `service` and `siblings` are the name and all routes of its record.
    pub(crate) fn rejection_reason(&self, service: &str, siblings: &[Self]) -> Option<String> {
        let own = |route: &Self| match route.check() {
            Err(reason) => Some(reason.to_string()),
            Ok(()) => (route.owned_by.as_deref()).map(|owner| conflict_reason(owner, service)),
        };
        let exposes = |other: &&Self| {
            !self.options.access.covers(&other.options.access)
                && self.matches(&other.host, &other.path)
                && own(other).is_some()
        };
        own(self).or_else(|| {
            let other = siblings.iter().find(exposes)?;
            Some(format!(
                "it would bypass the protection of the refused route {other}"
            ))
        })
    }

    /// Why the route rejects every request, if it does.
    #[must_use]
    pub fn closed_reason(&self) -> Option<&str> {
        self.options.access.closed_reason()
    }

    /// Describes the protection, redirect and priority, as a suffix for the route's name.
    #[must_use]
    pub fn notes(&self) -> String {
        let options = &self.options;
        let access = if options.access.is_closed() {
            "closed".to_owned()
        } else {
            let names = options.access.protections().iter().map(Protection::name);
            names.collect::<Vec<_>>().join(", ")
        };
        let redirect = options.redirect.as_ref();
        let notes = [
            (!access.is_empty()).then_some(access),
            redirect.map(|redirect| format!("redirect to {redirect}")),
            (options.priority != 0).then(|| format!("priority {}", options.priority)),
        ];
        let notes = notes.into_iter().flatten();
        notes.map(|note| format!(" ({note})")).collect()
    }

    /// The route's identity. A proxy can send its requests to only one service.
    #[must_use]
    pub fn match_key(&self) -> (&str, &str, bool) {
        (&self.host, &self.path, self.exact)
    }

    /// The name of the route's upstream: letters, digits, dots, dashes and underscores. Unique per route identity, even
    /// ignoring case.
    #[must_use]
    pub fn upstream(&self) -> String {
        let mut name = String::from("route_");
        let path = if self.path == "/" { "" } else { &self.path };
        let exact = if self.exact { "=" } else { "" };
        for char in self.host.chars().chain(path.chars()).chain(exact.chars()) {
            match char {
                'a'..='z' | '0'..='9' | '.' | '-' => name.push(char),
                '/' => name.push('_'),
                // Paths never contain `//`, so two underscores always start an escape.
                other => name.push_str(&format!("__{:02x}", u32::from(other))),
            }
        }
        name
    }
}

impl fmt::Display for Route {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = if self.host == ANY_HOST {
            "*"
        } else {
            &self.host
        };
        f.write_str(host)?;
        if self.path != "/" {
            f.write_str(&self.path)?;
        }
        if self.exact {
            f.write_str(" (this path only)")?;
        }
        Ok(())
    }
}

/// `host:port/path` without the port.
fn without_port(text: &str) -> String {
    let (host, path) = text.split_at(text.find('/').unwrap_or(text.len()));
    let host = host.split(':').next().unwrap_or_default();
    format!("{host}{path}")
}

/// Whether a host pattern matches a host. Both must be canonical.
#[must_use]
pub fn covers(pattern: &str, host: &str) -> bool {
    match pattern.strip_prefix('*') {
        _ if pattern == ANY_HOST || pattern == host => true,
        Some(end) => host.strip_prefix('*').unwrap_or(host).ends_with(end) && host != end,
        None => false,
    }
}

fn canonical_host(text: &str) -> Result<String, RouteError> {
    if text
        .chars()
        .any(|char| char.is_control() || char.is_whitespace())
    {
        return Err(RouteError::Host(
            "it contains whitespace or a control character",
        ));
    }
    if let Some((host, port)) = text.rsplit_once(':') {
        return match port.bytes().all(|byte| byte.is_ascii_digit()) && !host.contains(':') {
            true => Err(RouteError::Port(host.to_owned())),
            false => Err(RouteError::Host("it contains a colon")),
        };
    }
    let (star, name) = match text.strip_prefix("*.") {
        Some(name) => ("*.", name),
        None => ("", text),
    };
    if name.contains(['*', '^', '$', '(', ')', '[', ']', '{', '}', '|', '\\', '?']) {
        return Err(RouteError::Pattern);
    }
    let name = name.strip_suffix('.').unwrap_or(name);
    let name = match name.is_ascii() {
        true => name.to_ascii_lowercase(),
        // Convert to Punycode, which browsers send (RFC 5891).
        false => idna::domain_to_ascii(name)
            .map_err(|_| RouteError::Host("it is not a valid internationalised name"))?,
    };
    if star.len() + name.len() > HOST_BYTES_MAX {
        return Err(RouteError::Host("it is longer than 253 characters"));
    }
    for label in name.split('.') {
        let fault = match label.len() {
            0 => "it has an empty label",
            64.. => "a label is longer than 63 characters",
            _ if label.starts_with('-') || label.ends_with('-') => {
                "a label begins or ends with a dash"
            }
            // Container names have underscores, and proxies accept them.
            _ if label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) =>
            {
                continue;
            }
            _ => "it contains an invalid character",
        };
        return Err(RouteError::Host(fault));
    }
    if name == ANY_HOST {
        return Err(RouteError::Host("it is only an underscore"));
    }
    Ok(format!("{star}{name}"))
}

fn check_path(path: &str) -> Result<(), RouteError> {
    let refused = |reason: &str| Err(RouteError::Path(reason.to_owned()));
    if !path.starts_with('/') {
        return refused("it does not begin with a slash");
    }
    if path.len() > PATH_BYTES_MAX {
        return refused("it is longer than 512 characters");
    }
    if path.contains("//") || path.split('/').any(|name| name == "." || name == "..") {
        return refused("it contains //, /./ or /../, which proxies normalise away");
    }
    let allowed = |char: &char| char.is_ascii_alphanumeric() || PATH_PUNCTUATION.contains(*char);
    match path.chars().find(|char| !allowed(char)) {
        Some(unexpected) => refused(&format!("it contains {unexpected:?}")),
        None => Ok(()),
    }
}

/// Why the service `claimant` does not get a route of the service `owner`.
#[must_use]
pub fn conflict_reason(owner: &str, claimant: &str) -> String {
    if owner == claimant {
        format!(
            "another Compose project with the image of {owner} had it before, and only the label muster.name joins projects"
        )
    } else {
        format!("service {owner} had it before")
    }
}

#[cfg(test)]
#[path = "route_tests.rs"]
mod tests;
