//! A route that answers with a redirect instead of asking its service. The target is a literal, so it contains nothing
//! that a proxy would expand.

use serde::{Deserialize, Serialize};

use super::is_default;

/// 1 KiB: nginx limits a configuration token to 4 KiB.
const URL_BYTES_MAX: usize = 1024;
/// Punctuation allowed in a URL. Excludes quotes, and what nginx or haproxy expands.
const URL_PUNCTUATION: &str = "/-._~@+=:?&,;#!*[]";

#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Redirect {
    /// `https://host/path`, `//host/path` for the request's scheme, or `/path` for its host too.
    pub to: String,
    /// What is appended to `to`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub keep: Keep,
    /// 301 instead of 302. Methods other than GET and HEAD get 308 or 307.
    #[serde(default, skip_serializing_if = "is_default")]
    pub permanent: bool,
}

/// The part of a request's path and query that a redirect keeps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Keep {
    #[default]
    Nothing,
    /// The whole path and the query.
    All,
    /// What follows the route's path.
    Rest,
}

impl std::fmt::Display for Redirect {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let kept = match self.keep {
            Keep::Nothing => "",
            Keep::All => "<path>",
            Keep::Rest => "<rest>",
        };
        // An invalid record is shown too, and must not control the terminal.
        write!(f, "{}{kept}", self.to.escape_debug())
    }
}

impl Redirect {
    pub(super) fn check(&self) -> Result<(), &'static str> {
        check_url_text(&self.to)?;
        let starts = ["https://", "http://", "//"];
        let after_scheme = starts.iter().find_map(|start| self.to.strip_prefix(start));
        // A client chooses what is appended. It must not be able to extend or name the host.
        let is_host_open = match after_scheme {
            Some(rest) if rest.is_empty() || rest.starts_with(['/', '?', '#']) => {
                return Err("it has no host");
            }
            Some(rest) => self.keep == Keep::Rest && !rest.contains(['/', '?', '#']),
            None if !self.to.starts_with('/') => {
                return Err("it must begin with https://, http:// or /");
            }
            // The proxy puts the request's scheme and host in front.
            None => false,
        };
        match is_host_open {
            true => Err("it needs a path after the host"),
            false => Ok(()),
        }
    }
}

/// Checks that a URL or a part of one needs no escaping in a proxy's configuration, apart from `%`.
pub(super) fn check_url_text(text: &str) -> Result<(), &'static str> {
    let allowed =
        |char: char| char.is_ascii_alphanumeric() || char == '%' || URL_PUNCTUATION.contains(char);
    match text.len() <= URL_BYTES_MAX && text.chars().all(allowed) {
        true => Ok(()),
        false => Err(
            "it must be at most 1024 letters, digits and /-._~@+=:?&,;#!*[]%; percent-encode other characters",
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_is_a_literal_whose_host_no_request_can_change() {
        for (to, keep, is_valid) in [
            ("https://a.test", Keep::All, true),
            ("//a.test/new/", Keep::Rest, true),
            ("/login?next=%2F", Keep::Nothing, true),
            ("https://a.test", Keep::Rest, false),
            ("https:///x", Keep::Nothing, false),
            ("a.test", Keep::Nothing, false),
            ("https://$host", Keep::Nothing, false),
            ("/a\"; return 200", Keep::Nothing, false),
            ("/a\nb", Keep::Nothing, false),
        ] {
            let redirect = Redirect {
                to: to.to_owned(),
                keep,
                permanent: false,
            };
            assert_eq!(redirect.check().is_ok(), is_valid, "{to}");
        }
    }
}
