//! Converts between v2 permission patterns, where a trailing `*` matches any suffix, and v3 key ranges.
//! Patterns round-trip unchanged. A range that no pattern can express is listed as a range, with the reason.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Value, json};
use store_machine::auth::{Auth, AuthChange, Permission, PermissionKind, ROOT};
use store_machine::request::{KeyRange, RangeEnd};

use crate::users::Denied;

/// Maps each pattern to `[read, write]`.
type Grants = BTreeMap<String, [bool; 2]>;

/// The JSON field names, in the same order.
const KINDS: [&str; 2] = ["read", "write"];

/// Returns the key range that `pattern` matches.
pub(crate) fn keys_of(pattern: &str) -> Result<KeyRange, Denied> {
    let Some(prefix) = pattern.strip_suffix('*') else {
        if pattern.is_empty() {
            return Err(Denied::new(
                400,
                "auth: A permission pattern must not be empty.",
            ));
        }
        return Ok(KeyRange::single(Bytes::from(pattern.to_owned())));
    };
    if prefix.is_empty() {
        // All keys. The empty key is invalid in v3, so the range starts at a zero byte.
        return Ok(KeyRange {
            start: Bytes::from_static(b"\0"),
            end: RangeEnd::Open,
        });
    }
    Ok(KeyRange {
        start: Bytes::from(prefix.to_owned()),
        end: RangeEnd::Before(prefix_end(prefix.as_bytes())),
    })
}

/// Returns the range end for `prefix`. UTF-8 never contains 0xff, so the last byte can always be incremented.
fn prefix_end(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    if let Some(last) = end.last_mut() {
        *last = last.saturating_add(1);
    }
    end.into()
}

/// Returns the pattern for a range, or the reason why no pattern can express it.
pub(crate) fn pattern_of(keys: &KeyRange) -> Result<String, &'static str> {
    if keys.start == b"\0"[..] && keys.end == RangeEnd::Open {
        return Ok("*".to_owned());
    }
    let text = std::str::from_utf8(&keys.start).map_err(|_| "the key is not UTF-8")?;
    match &keys.end {
        RangeEnd::Single if text.ends_with('*') => {
            Err("the key ends with *, which v2 reads as a wildcard")
        }
        RangeEnd::Single => Ok(text.to_owned()),
        RangeEnd::Before(end) if *end == prefix_end(&keys.start) => Ok(format!("{text}*")),
        RangeEnd::Before(_) | RangeEnd::Open => Err("the range is not a prefix"),
    }
}

/// Returns a role's v2 JSON; `None` if it does not exist.
pub(crate) fn role_json(auth: &Auth, name: &str) -> Option<Value> {
    if name == ROOT {
        let all = json!({ "read": ["/*"], "write": ["/*"] });
        return Some(json!({ "role": ROOT, "permissions": { "kv": all } }));
    }
    let (granted, unnamed) = grants(auth.role(name)?);
    let of = |kind: usize| -> Vec<&str> {
        let allowed = granted.iter().filter(|(_, granted)| granted[kind]);
        allowed.map(|(pattern, _)| &pattern[..]).collect()
    };
    let kv = json!({ "read": of(0), "write": of(1) });
    let mut role = json!({ "role": name, "permissions": { "kv": kv } });
    if !unnamed.is_empty() {
        role["unnamed"] = unnamed.into();
    }
    Some(role)
}

fn grants(permissions: &[Permission]) -> (Grants, Vec<Value>) {
    let (mut granted, mut unnamed) = (Grants::new(), Vec::new());
    for Permission { kind, keys } in permissions {
        match pattern_of(keys) {
            Ok(pattern) => {
                granted.insert(pattern, allowed(*kind));
            }
            Err(reason) => unnamed.push(json!({
                "permType": match kind {
                    PermissionKind::Read => "READ",
                    PermissionKind::Write => "WRITE",
                    PermissionKind::ReadWrite => "READWRITE",
                },
                "key": STANDARD.encode(&keys.start),
                "range_end": match &keys.end {
                    RangeEnd::Single => String::new(),
                    RangeEnd::Open => STANDARD.encode(b"\0"),
                    RangeEnd::Before(end) => STANDARD.encode(end),
                },
                "reason": reason,
            })),
        }
    }
    (granted, unnamed)
}

const fn allowed(kind: PermissionKind) -> [bool; 2] {
    match kind {
        PermissionKind::Read => [true, false],
        PermissionKind::Write => [false, true],
        PermissionKind::ReadWrite => [true, true],
    }
}

/// The read patterns and the write patterns of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Patterns([Vec<String>; 2]);

impl Patterns {
    /// Parses `{"kv": {"read": […], "write": […]}}`; `None` if the shape is wrong.
    pub(crate) fn parse(value: &Value) -> Option<Self> {
        let mut patterns = Self::default();
        if value.is_null() {
            return Some(patterns);
        }
        let kv = value.as_object()?.get("kv").unwrap_or(&Value::Null);
        if !kv.is_null() && !kv.is_object() {
            return None;
        }
        for (kind, list) in KINDS.iter().zip(&mut patterns.0) {
            *list = crate::users::names(&kv[kind])?;
        }
        Some(patterns)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.iter().all(Vec::is_empty)
    }
}

/// Returns the v3 changes that apply `grant` and `revoke` to a role whose permissions are `before`.
pub(crate) fn changes(
    role: &str,
    before: &[Permission],
    grant: &Patterns,
    revoke: &Patterns,
) -> Result<Vec<AuthChange>, Denied> {
    let (before, _) = grants(before);
    let mut after = before.clone();
    for (kind, granted) in grant.0.iter().enumerate() {
        for pattern in granted {
            keys_of(pattern)?;
            let rights = after.entry(pattern.clone()).or_default();
            if std::mem::replace(&mut rights[kind], true) {
                let name = KINDS[kind];
                let text = format!("auth: Granting duplicate {name} permission {pattern}");
                return Err(Denied::new(409, text));
            }
        }
    }
    for (kind, revoked) in revoke.0.iter().enumerate() {
        for pattern in revoked {
            if let Some(rights) = after.get_mut(pattern) {
                rights[kind] = false;
            }
        }
    }
    let changed = after
        .into_iter()
        .filter(|(pattern, rights)| before.get(pattern).copied().unwrap_or_default() != *rights);
    changed
        .map(|(pattern, rights)| {
            let (role, keys) = (role.to_owned(), keys_of(&pattern)?);
            let kind = match rights {
                [false, false] => return Ok(AuthChange::RoleRevoke { role, keys }),
                [true, false] => PermissionKind::Read,
                [false, true] => PermissionKind::Write,
                [true, true] => PermissionKind::ReadWrite,
            };
            let permission = Permission { kind, keys };
            Ok(AuthChange::RoleGrant { role, permission })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_round_trip() {
        for pattern in [
            "/a",
            "/a/*",
            "/a*",
            "/*",
            "*",
            "/a**",
            "a",
            "/ä*",
            "/a*b",
            "/\u{10ffff}*",
        ] {
            let keys = keys_of(pattern).unwrap();
            assert_eq!(pattern_of(&keys).as_deref(), Ok(pattern), "{pattern}");
        }
        assert!(keys_of("").is_err());
    }

    #[test]
    fn a_range_without_a_v2_pattern_is_refused_with_a_reason() {
        let range = |start: &'static [u8], end: RangeEnd| KeyRange {
            start: Bytes::from_static(start),
            end,
        };
        for (keys, reason) in [
            (
                range(b"/a*", RangeEnd::Single),
                "the key ends with *, which v2 reads as a wildcard",
            ),
            (range(b"\xff", RangeEnd::Single), "the key is not UTF-8"),
            (range(b"/a", RangeEnd::Open), "the range is not a prefix"),
            (
                range(b"/a", RangeEnd::Before("/c".into())),
                "the range is not a prefix",
            ),
        ] {
            assert_eq!(pattern_of(&keys), Err(reason), "{keys:?}");
        }
    }
}
