//! A route: the host name and the path under which people reach a service. Owns the parser and the canonical form, in
//! which every character is one that no proxy's configuration reads as syntax. Which service owns a route of several is
//! decided in `table.rs`; which labels make one, in the registrator.

pub mod lock;
mod options;
mod table;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use options::{Headers, Options, Tls, add_header};
pub use table::{Claim, Refused, Served, Table};

/// Stands for every host that no other route names.
pub const ANY_HOST: &str = "_";
/// Longest name that DNS has (RFC 1035 2.3.4).
const HOST_BYTES_MAX: usize = 253;
/// 512: names of upstreams are made of it, and proxies read lines of a few KiB.
const PATH_BYTES_MAX: usize = 512;
/// A day. A request that takes longer is not one that a proxy waits for.
pub const TIMEOUT_SECONDS_MAX: u32 = 86_400;
/// What paths may hold beside letters and digits. Characters at which some proxy or a list of routes is split, or which one
/// decodes or expands, are not there.
const OF_PATH: &str = "/-._~@+=:";

/// One route.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Route {
    /// Name in lower case, in ASCII, without a dot at the end; `*.example.com` for every name below it, [`ANY_HOST`] for all.
    pub host: String,
    /// What the paths of its requests begin with; begins with a slash.
    pub path: String,
    /// Whether only this very path counts.
    #[serde(default, skip_serializing_if = "is_default")]
    pub exact: bool,
    /// Whether the service gets its requests without the path in front. The path then ends at a slash of the request.
    #[serde(default, skip_serializing_if = "is_default")]
    pub strip: bool,
    /// Longest silence of the service, in seconds, where it is not the proxy's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_seconds: Option<u32>,
    /// Largest request in bytes, where it is not the proxy's own; 0 for any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub body_bytes_max: Option<u64>,
    /// TLS and headers.
    #[serde(default, skip_serializing_if = "is_default")]
    pub options: Options,
    /// The service that owns this host and path, if that is another one. Such a route gets no requests.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owned_by: Option<String>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Why a text is no route.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RouteError {
    /// Nothing is there.
    #[error("is empty")]
    Empty,
    /// Quotes that a shell or YAML would have removed elsewhere.
    #[error("has quotes in its value; write {0}")]
    Quoted(String),
    /// A whole address.
    #[error("is a URL; write {0}")]
    Url(String),
    /// The proxy's ports are those of all routes.
    #[error("has a port, and a route has none; write {0}")]
    Port(String),
    /// Only names below a name can stand for many.
    #[error("holds a pattern; the only one there is stands in front, as in *.example.com")]
    Pattern,
    /// No name that DNS could have.
    #[error("has no valid host name: {0}")]
    Host(&'static str),
    /// A path that proxies read in different ways, or as something else.
    #[error("has a path that cannot be routed: {0}")]
    Path(String),
    /// A number out of its range.
    #[error("has a timeout of {0} s; 1 to {TIMEOUT_SECONDS_MAX} can be")]
    Timeout(u32),
    /// A header that cannot be set.
    #[error("cannot set the header {name:?}: {why}")]
    Header {
        /// Its name.
        name: String,
        /// The reason.
        why: &'static str,
    },
}

impl Route {
    /// Reads `host`, `host/path` or `/path`; `*` and `_` are every host.
    ///
    /// # Errors
    /// The first thing that is wrong with it. Nothing is guessed.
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

    /// The route of a host and a path as people write them; no host is every host.
    ///
    /// # Errors
    /// The first thing that is wrong with it.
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

    /// It without its path in front of what the service gets.
    #[must_use]
    pub fn stripped(mut self) -> Self {
        self.strip = self.path != "/" && !self.exact;
        if self.strip {
            self.path.truncate(self.path.trim_end_matches('/').len());
        }
        self
    }

    /// Checks one that was read from a registry, where anybody who may write a key writes what he likes.
    ///
    /// # Errors
    /// It is not in the canonical form.
    pub fn check(&self) -> Result<(), RouteError> {
        let canonical = Self::new(&self.host, &self.path)?;
        if canonical.host != self.host {
            return Err(RouteError::Host("it is not in its canonical form"));
        }
        if self.strip && (self.exact || self.path.ends_with('/')) {
            return Err(RouteError::Path("it is not in its canonical form".into()));
        }
        match self.timeout_seconds {
            Some(seconds) if seconds == 0 || seconds > TIMEOUT_SECONDS_MAX => {
                Err(RouteError::Timeout(seconds))
            }
            _ => self.options.check(),
        }
    }

    /// Whether a request for this host, in canonical form, and this path is one of the route's.
    #[must_use]
    pub fn matches(&self, host: &str, path: &str) -> bool {
        let fits =
            |rest: &str| rest.is_empty() || (!self.exact && (!self.strip || rest.starts_with('/')));
        covers(&self.host, host) && path.strip_prefix(&self.path).is_some_and(fits)
    }

    /// What tells routes apart: a proxy can send the requests of one such place to one service only.
    #[must_use]
    pub fn place(&self) -> (&str, &str, bool) {
        (&self.host, &self.path, self.exact)
    }

    /// A name for the group of servers behind it: letters, digits, dots, dashes and underscores. Two places never have the
    /// same, whatever the case of letters.
    #[must_use]
    pub fn upstream(&self) -> String {
        let mut name = String::from("route_");
        let path = if self.path == "/" { "" } else { &self.path };
        let exact = if self.exact { "=" } else { "" };
        for char in self.host.chars().chain(path.chars()).chain(exact.chars()) {
            match char {
                'a'..='z' | '0'..='9' | '.' | '-' => name.push(char),
                '/' => name.push('_'),
                // A slash never follows another one, so two underscores are always the beginning of this.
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

/// Whether a pattern of hosts covers a host, both in canonical form.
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
        return Err(RouteError::Host("it holds a blank or a line break"));
    }
    if let Some((host, port)) = text.rsplit_once(':') {
        return match port.bytes().all(|byte| byte.is_ascii_digit()) && !host.contains(':') {
            true => Err(RouteError::Port(host.to_owned())),
            false => Err(RouteError::Host("it holds a colon")),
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
        // Names as people write them, in the form that browsers ask for (RFC 5891).
        false => idna::domain_to_ascii(name)
            .map_err(|_| RouteError::Host("it cannot be written as an international name"))?,
    };
    if star.len() + name.len() > HOST_BYTES_MAX {
        return Err(RouteError::Host("it is longer than 253 characters"));
    }
    for label in name.split('.') {
        let fault = match label.len() {
            0 => "there is nothing between two dots",
            64.. => "a part of it is longer than 63 characters",
            _ if label.starts_with('-') || label.ends_with('-') => {
                "a part of it begins or ends with a dash"
            }
            // Names of containers have underscores, and proxies do not mind them.
            _ if label
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) =>
            {
                continue;
            }
            _ => "it holds a character that no host name has",
        };
        return Err(RouteError::Host(fault));
    }
    if name == ANY_HOST {
        return Err(RouteError::Host("it is nothing but an underscore"));
    }
    Ok(format!("{star}{name}"))
}

fn check_path(path: &str) -> Result<(), RouteError> {
    let refused = |why: &str| Err(RouteError::Path(why.to_owned()));
    if !path.starts_with('/') {
        return refused("it does not begin with a slash");
    }
    if path.len() > PATH_BYTES_MAX {
        return refused("it is longer than 512 characters");
    }
    if path.contains("//") || path.split('/').any(|name| name == "." || name == "..") {
        return refused("proxies never see //, /./ or /../");
    }
    let allowed = |char: &char| char.is_ascii_alphanumeric() || OF_PATH.contains(*char);
    match path.chars().find(|char| !allowed(char)) {
        Some(odd) => refused(&format!("it holds {odd:?}")),
        None => Ok(()),
    }
}

#[cfg(test)]
#[path = "route_tests.rs"]
mod tests;
