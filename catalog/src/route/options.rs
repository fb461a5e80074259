//! Proxy options of a route: TLS on both sides, authentication, priority and headers.
//! Header values may not contain characters that a proxy would expand.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Auth, RouteError, is_default};

/// 32 headers in each direction, of 1 KiB each: nginx limits a configuration token to 4 KiB.
const HEADERS_MAX: usize = 32;
const VALUE_BYTES_MAX: usize = 1024;
/// 40: a name must fit into a bucket of nginx's hash of headers, which has 64 bytes.
const NAME_BYTES_MAX: usize = 40;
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
    /// Never served.
    Required,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Options {
    /// TLS between client and proxy.
    #[serde(skip_serializing_if = "is_default")]
    pub tls: Tls,
    /// Whether the instances speak HTTPS. Their certificates are not verified: they are reached by address.
    #[serde(skip_serializing_if = "is_default")]
    pub https: bool,
    #[serde(skip_serializing_if = "is_default")]
    pub request_headers: Headers,
    #[serde(skip_serializing_if = "is_default")]
    pub response_headers: Headers,
    #[serde(skip_serializing_if = "is_default")]
    pub auth: Option<Auth>,
    /// Rank among the overlapping routes of one container. The registrator has already applied it; readers only show it.
    #[serde(skip_serializing_if = "is_default")]
    pub priority: i64,
}

impl Options {
    pub(super) fn check(&self) -> Result<(), RouteError> {
        for headers in [&self.request_headers, &self.response_headers] {
            for (count, (name, value)) in headers.iter().enumerate() {
                check_header(count, name, value)?;
            }
        }
        Ok(())
    }
}

/// Normalises, validates and adds a header from a container label.
pub fn add_header(headers: &mut Headers, name: &str, value: &str) -> Result<(), RouteError> {
    let (name, value) = (name.to_ascii_lowercase(), value.trim());
    check_header(headers.len(), &name, value)?;
    headers.insert(name, value.to_owned());
    Ok(())
}

fn check_header(others: usize, name: &str, value: &str) -> Result<(), RouteError> {
    let is_name = name.len() <= NAME_BYTES_MAX
        && name.starts_with(|char: char| char.is_ascii_lowercase())
        && name
            .bytes()
            .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-'));
    let is_plain = |char: char| (' '..='~').contains(&char) && !"\"\\$%{}".contains(char);
    let reason = if !is_name {
        "its name must be at most 40 letters, digits and dashes"
    } else if RESERVED.contains(&name) {
        "the proxy sets it"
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
