//! [pure] Converts the name of a service, host or tag to DNS labels.
//!
//! A name has up to three spellings:
//! 1. lower case, if that is usable in a host name (`shop_web`);
//! 2. with a dash for each run of characters other than letters and digits (`shop-web`; `api-v2` for `API v2`);
//! 3. Punycode (`xn--mnchen-3ya` for `münchen`, RFC 5891).
//!
//! Names are never truncated, because two long names could then collide.

use catalog::instance::{LABEL_BYTES_MAX, label};
use hickory_proto::rr::Name;

/// How closely a label matches its name. If several names share a label, the closest wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum MatchQuality {
    /// The name is this label.
    Exact,
    /// They differ in case only.
    Case,
    /// Characters were replaced.
    Replaced,
}

/// The labels of a name, starting with the one used in answers. Empty if the name has no valid label.
pub(crate) fn dns_labels(name: &str) -> Vec<(MatchQuality, String)> {
    let mut all: Vec<(MatchQuality, String)> = Vec::new();
    let mut add = |quality, label: String| {
        let fits = !label.is_empty() && label.len() <= LABEL_BYTES_MAX;
        if fits && all.iter().all(|(_, known)| *known != label) {
            all.push((quality, label));
        }
    };
    let lower = name.to_ascii_lowercase();
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    // A leading underscore marks ports and protocols (RFC 8552).
    let is_valid_label =
        lower.bytes().all(plain) && !lower.starts_with(['_', '-']) && !lower.ends_with('-');
    let quality = match lower == name {
        true => MatchQuality::Exact,
        false => MatchQuality::Case,
    };
    let dashed = label(name, usize::MAX);
    if is_valid_label && dashed == lower {
        add(quality, lower);
        return all;
    }
    add(MatchQuality::Replaced, dashed);
    if is_valid_label {
        add(quality, lower);
    }
    if !name.is_ascii()
        && let Ok(wire) = Name::from_utf8(name)
        && wire.iter().len() == 1
        && let Some(Ok(label)) = wire.iter().next().map(std::str::from_utf8)
    {
        add(MatchQuality::Case, label.to_ascii_lowercase());
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_their_labels() {
        let long = "a".repeat(64);
        for (name, wanted) in [
            ("shop", &["shop"][..]),
            ("Shop", &["shop"]),
            ("shop_web", &["shop-web", "shop_web"]),
            ("API v2", &["api-v2"]),
            ("team/shop", &["team-shop"]),
            ("api.shop", &["api-shop"]),
            ("_http", &["http"]),
            ("münchen", &["m-nchen", "xn--mnchen-3ya"]),
            ("東京", &["xn--1lqs71d"]),
            ("--", &[]),
            ("", &[]),
            ("/", &[]),
            (&long[..63], &[&long[..63]]),
            (&long, &[]),
        ] {
            let labels: Vec<String> = dns_labels(name).into_iter().map(|(_, text)| text).collect();
            assert_eq!(labels, wanted, "{name:?}");
        }
        assert_eq!(dns_labels("shop")[0].0, MatchQuality::Exact);
        assert_eq!(dns_labels("Shop")[0].0, MatchQuality::Case);
    }
}
