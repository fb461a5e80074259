//! Reads `muster.route` and its options,
//! for the whole container or for one named port.

use std::collections::BTreeMap;

use catalog::route::{Auth, Route, TIMEOUT_SECONDS_MAX, Tls, add_header};

use super::{Claims, NONE, PortSelector, is_https};
use crate::rules::labels::boolean;
use crate::rules::scheme::PREFIX;

/// Labels of a route, below `route.`.
pub(crate) const ROUTE_LABELS: [&str; 7] = [
    "auth", "priority", "strip", "timeout", "body-max", "tls", "scheme",
];
/// Route labels that are followed by a header name.
pub(crate) const HEADER_LABELS: [&str; 2] = ["request-header.", "response-header."];

/// Returns false if the labels disable all routes of the container.
pub(super) fn read(labels: &BTreeMap<String, String>, found: &mut Claims) -> bool {
    found.default_auth = auth(&format!("{PREFIX}route"), labels, found);
    for (label, value) in labels {
        let Some(key) = label.strip_prefix(PREFIX) else {
            continue;
        };
        let port_label = key
            .strip_prefix("ports.")
            .and_then(|rest| rest.split_once('.'));
        let (port, key) = match port_label {
            Some((name, key)) => (PortSelector::Named(name.to_owned()), key),
            None => (PortSelector::Only, key),
        };
        if key == "route.auth"
            && port_label.is_some()
            && !labels.contains_key(label.trim_end_matches(".auth"))
        {
            found.default_auth = Some(found.closed(label, "its port has no route label"));
        }
        if key != "route" {
            continue;
        }
        if value.trim() == NONE && port == PortSelector::Only {
            return false;
        }
        let auth = auth(label, labels, found);
        for text in value.split(',') {
            let mut route = match Route::parse(text) {
                Ok(route) => route,
                Err(reason) => {
                    found.reject(label, format!("{text:?} {reason}"));
                    continue;
                }
            };
            route.options.auth.clone_from(&auth);
            match with_options(route.clone(), label, labels) {
                Ok(route) => found.claim(route, port.clone(), label),
                Err(reason) => {
                    found.restricted.extend(auth.is_some().then_some(route));
                    found.reject(label, reason);
                }
            }
        }
    }
    true
}

/// Reads the option `auth` of a route label.
fn auth(label: &str, labels: &BTreeMap<String, String>, found: &mut Claims) -> Option<Auth> {
    let prefix = format!("{label}.");
    let is_unknown = |name: &str| {
        !ROUTE_LABELS.contains(&name) && !HEADER_LABELS.iter().any(|kind| name.starts_with(kind))
    };
    let mut keys = labels.keys();
    if let Some(key) = keys.find(|key| key.strip_prefix(&prefix).is_some_and(is_unknown)) {
        return Some(found.closed(key, "an unknown option may be a misspelled auth"));
    }
    let key = format!("{prefix}auth");
    Some(Auth::parse(labels.get(&key)?).unwrap_or_else(|reason| found.closed(&key, reason)))
}

fn with_options(
    mut route: Route,
    label: &str,
    labels: &BTreeMap<String, String>,
) -> Result<Route, String> {
    let option = |key: &str| {
        labels
            .get(&format!("{label}.{key}"))
            .map(|text| text.trim())
    };
    let invalid = |key: &str, text: &str, expected: &str| {
        format!("its option {key}: {text:?} is not {expected}")
    };
    if let Some(text) = option("timeout") {
        let seconds = syntax::duration::parse_setting(text)
            .and_then(|duration| u32::try_from(duration.as_secs()).ok());
        let seconds = seconds.filter(|seconds| (1..=TIMEOUT_SECONDS_MAX).contains(seconds));
        let expected = "a duration from 1s to 24h";
        route.timeout_seconds = Some(seconds.ok_or_else(|| invalid("timeout", text, expected))?);
    }
    if let Some(text) = option("body-max") {
        let expected = "a size such as 64m, or 0 for no limit";
        route.body_bytes_max = Some(size(text).ok_or_else(|| invalid("body-max", text, expected))?);
    }
    if let Some(text) = option("priority") {
        route.options.priority = text
            .parse()
            .map_err(|_| invalid("priority", text, "an integer"))?;
    }
    let options = &mut route.options;
    options.tls = match option("tls").map(str::to_ascii_lowercase).as_deref() {
        None | Some("auto") => Tls::Auto,
        Some("optional") => Tls::Optional,
        Some("required") => Tls::Required,
        Some(text) => return Err(invalid("tls", text, "auto, optional or required")),
    };
    options.https =
        is_https(option("scheme")).map_err(|reason| format!("its option scheme: {reason}"))?;
    for (kind, headers) in HEADER_LABELS
        .iter()
        .zip([&mut options.request_headers, &mut options.response_headers])
    {
        let prefix = format!("{label}.{kind}");
        for (key, value) in labels {
            if let Some(name) = key.strip_prefix(&prefix) {
                add_header(headers, name, value).map_err(|reason| reason.to_string())?;
            }
        }
    }
    match option("strip").map(|text| (text, boolean(text))) {
        Some((_, Some(true))) => Ok(route.with_strip()),
        Some((text, None)) => Err(invalid("strip", text, "true or false")),
        _ => Ok(route),
    }
}

/// `64m`, `1G`, `1000` as bytes.
fn size(text: &str) -> Option<u64> {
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
