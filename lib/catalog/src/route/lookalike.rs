//! Finds the request paths on which a proxy and a service could disagree about a password. A service may decode a path
//! twice, ignore case, merge slashes, read `\` as `/`, or drop `;parameters` and trailing dots. A request that only
//! looks like a path is refused, so every reading of an accepted request leads to the same route.
//!
//! The patterns are PCRE. They contain no quote, `$` or space, so a template needs to escape nothing.
//!
//! Normalising instead would change the path that a service gets, and no normal form fits every service.

use std::fmt::Write as _;

use serde::Serialize;

/// Characters that a service may drop around a slash. All repetitions are possessive: otherwise thousands of slashes
/// exhaust the stack of PCRE, and haproxy takes that error for "no match".
const PADDING: &str = r"(?:[\x00-\x20./\x5c]|%2[0ef]|%5c)*+";
/// Slashes, each after any dots and spaces.
const SEPARATOR: &str = r"(?:(?:[\x00-\x20.]|%2[0e])*+(?:[/\x5c]|%2f|%5c))++";
const SLASH: &str = r"(?:[/\x5c]|%2f|%5c)";
/// Text that a service may cut off after an exact path.
const SUFFIX: &str = r"(?:\z|[;?\x23]|%3[bf]|%23|%00)";
/// 6 segments and 100 characters: nginx limits a pattern to 4 KiB. The beginning of a longer path stands for all of it.
const SEGMENTS_MAX: usize = 6;
const PATH_BYTES_MAX: usize = 100;
/// Bytes of exceptions in one pattern, for the same reason.
const EXCEPTION_BYTES_MAX: usize = 800;

/// A path that a proxy matches on one host.
#[derive(Clone, Copy, Debug)]
pub struct Place<'a> {
    pub path: &'a str,
    pub exact: bool,
    /// Whether its route has a password, is closed, or requires TLS where others do not.
    pub is_protected: bool,
}

/// Refuses a request whose decoded path begins with `decoded`, unless its raw path begins with `unless_raw`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Lookalike {
    pub decoded: String,
    pub unless_raw: String,
}

impl Place<'_> {
    /// Whether only some requests of a host match.
    #[must_use]
    pub fn is_partial(&self) -> bool {
        self.exact || self.path != "/"
    }

    fn literal(&self) -> String {
        let end = if self.exact { r"(?:[?\n]|\z)" } else { "" };
        format!("{}{end}", escape(self.path))
    }

    /// Whether `other` is a more specific route that the owner of the host claimed in this spelling.
    fn is_refined_by(&self, other: &Self) -> bool {
        let is_covered = match self.exact {
            true => other.path == self.path,
            false => other.path.starts_with(self.path),
        };
        let start = other.path.get(..self.path.len());
        !is_covered && start.is_some_and(|start| start.eq_ignore_ascii_case(self.path))
    }
}

/// The rules for the places of one host.
#[must_use]
pub fn lookalikes(places: &[Place<'_>]) -> Vec<Lookalike> {
    let protected: Vec<&Place<'_>> = places.iter().filter(|place| place.is_protected).collect();
    let rule = |place: &Place<'_>| {
        if place.is_protected {
            let mut unless_raw = place.literal();
            for other in places.iter().filter(|other| place.is_refined_by(other)) {
                let literal = other.literal();
                if unless_raw.len() + literal.len() < EXCEPTION_BYTES_MAX {
                    unless_raw = format!("{unless_raw}|{literal}");
                }
            }
            let decoded = format!("(?is:{})", any_spelling(place));
            return Some(Lookalike {
                decoded,
                unless_raw: format!("(?:{unless_raw})"),
            });
        }
        // nginx decodes a path and merges its slashes before it matches. The service may do neither.
        let mut outer = protected.iter().filter(|outer| !outer.exact);
        outer
            .any(|outer| place.path.starts_with(outer.path))
            .then(|| Lookalike {
                decoded: place.literal().replace('/', "/+"),
                unless_raw: place.literal(),
            })
    };
    let partial = places.iter().filter(|place| place.is_partial());
    partial.filter_map(rule).collect()
}

/// Matches a once-decoded path that some service reads as `place`. Each segment is one group, and a `;parameter` before
/// it matches at once, so that the time to match stays linear.
fn any_spelling(place: &Place<'_>) -> String {
    let path = place.path.get(..PATH_BYTES_MAX).unwrap_or(place.path);
    let segments: Vec<&str> = path.split('/').skip(1).take(SEGMENTS_MAX).collect();
    let mut pattern = String::new();
    for segment in &segments {
        // Writing to a string does not fail.
        let _ = write!(pattern, "(?:{PADDING}(?:;|%3b).*{SLASH}|{SEPARATOR}");
        for byte in segment.bytes() {
            let _ = match byte.to_ascii_lowercase() {
                letter @ b'a'..=b'z' => {
                    write!(
                        pattern,
                        "(?:{}|%[{}{}]{:x})",
                        char::from(letter),
                        (letter >> 4) - 2,
                        letter >> 4,
                        letter & 15
                    )
                }
                _ => write!(pattern, "(?:{}|%{byte:02x})", escape_byte(byte)),
            };
        }
    }
    if place.exact && segments.join("/").len() + 1 == place.path.len() {
        pattern = format!("{pattern}{PADDING}{SUFFIX}");
    }
    pattern + &")".repeat(segments.len())
}

fn escape(path: &str) -> String {
    path.bytes().map(escape_byte).collect()
}

fn escape_byte(byte: u8) -> String {
    match byte {
        b'.' | b'+' => format!("[{}]", char::from(byte)),
        _ if byte.is_ascii_alphanumeric() || b"/-_~@=:".contains(&byte) => char::from(byte).into(),
        _ => format!(r"\x{byte:02x}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `!` marks a protected path, `=` an exact one.
    fn exceptions(places: &[&str]) -> Vec<String> {
        let places = places.iter().map(|text| Place {
            path: text.trim_start_matches(['!', '=']),
            exact: text.contains('='),
            is_protected: text.contains('!'),
        });
        let rules = lookalikes(&places.collect::<Vec<_>>());
        rules.into_iter().map(|rule| rule.unless_raw).collect()
    }

    #[test]
    fn only_paths_at_the_border_of_a_password_get_a_rule() {
        for (places, expected) in [
            (&["/", "/api"][..], &[][..]),
            (&["!/"], &[]),
            (&["/", "/api", "!/admin"], &["(?:/admin)"]),
            (&["!/", "/a.b"], &["/a[.]b"]),
            (
                &["!/admin", "/Admin/x", "/admin/y"],
                &["(?:/admin|/Admin/x)", "/admin/y"],
            ),
            (&["!=/api", "/api/"], &[r"(?:/api(?:[?\n]|\z)|/api/)"]),
            (&["!=/", "/"], &[r"(?:/(?:[?\n]|\z))"]),
        ] {
            assert_eq!(exceptions(places), expected, "{places:?}");
        }
    }

    #[test]
    fn the_longest_paths_fit_into_a_token_of_nginx() {
        for path in [
            "/.a".repeat(170),
            format!("/{}", ".".repeat(511)),
            format!("/{}", "a".repeat(15)).repeat(32),
        ] {
            for is_protected in [false, true] {
                let place = |path, exact, is_protected| Place {
                    path,
                    exact,
                    is_protected,
                };
                let rules =
                    lookalikes(&[place("/", false, true), place(&path, true, is_protected)]);
                let bytes = rules[0].decoded.len() + rules[0].unless_raw.len();
                assert!(bytes < 4_000, "{bytes} for {path}");
            }
        }
    }
}
