//! Validated names of queues, barriers, tasks, groups and group members. Each becomes one segment of a key.
//! A valid name is also usable through the v2 API.

use std::fmt;
use std::str::FromStr;

/// Long enough for any DNS name, like the registry's limit for service names.
pub(crate) const BYTES_MAX: usize = 253;

/// A key segment. Invariant: 1 to [`BYTES_MAX`] bytes, with no slash, whitespace or control character. `.`, `..` and a
/// leading `_` are excluded because they are special in etcd v2 paths.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Name(String);

impl Name {
    #[must_use]
    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Name {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.0)
    }
}

impl FromStr for Name {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        let is_forbidden = |char: char| char.is_control() || char.is_whitespace();
        let reason = if text.is_empty() {
            "is empty"
        } else if text.len() > BYTES_MAX {
            "is longer than 253 bytes"
        } else if text.contains('/') {
            "contains a slash"
        } else if text.chars().any(is_forbidden) {
            "contains whitespace or control characters"
        } else if text == "." || text == ".." || text.starts_with('_') {
            "is reserved: `.`, `..` and a leading `_` are not allowed"
        } else {
            return Ok(Self(text.to_owned()));
        };
        Err(NameError {
            text: text.chars().take(80).collect(),
            reason,
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("name {text:?} {reason}")]
pub(crate) struct NameError {
    /// The invalid name, truncated to 80 characters.
    text: String,
    reason: &'static str,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_one_part_of_a_key() {
        let long = "x".repeat(254);
        for text in ["", "a/b", "a b", "a\n", ".", "..", "_a", &long] {
            assert!(text.parse::<Name>().is_err(), "{text:?}");
        }
        for text in ["a", "job-1", "über", "a.b", &long[1..]] {
            assert_eq!(text.parse::<Name>().unwrap().as_str(), text);
        }
    }
}
