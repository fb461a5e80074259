//! Reads `muster.route` and its options,
//! for the whole container or for one named port.

use std::collections::BTreeMap;

use registrator_catalog::route::{Auth, Route, TIMEOUT_SECONDS_MAX, Tls, add_header};

use super::{Claims, NONE, PortSelector, is_https};
use crate::rules::labels::boolean;
use crate::rules::scheme::PREFIX;

/// Labels of a route, below `route.`.
pub(crate) const OF_ROUTE: [&str; 7] = [
    "auth", "priority", "strip", "timeout", "body-max", "tls", "scheme",
];
/// Route labels that are followed by a header name.
pub(crate) const OF_HEADERS: [&str; 2] = ["request-header.", "response-header."];

/// Returns false if the labels disable all routes of the container.
pub(super) fn read(labels: &BTreeMap<String, String>, found: &mut Claims) -> bool {
    found.default_auth = auth(&format!("{PREFIX}route"), labels, found);
    for (label, value) in labels {
        let Some(key) = label.strip_prefix(PREFIX) else {
            continue;
        };
        let of_port = key
            .strip_prefix("ports.")
            .and_then(|rest| rest.split_once('.'));
        let (port, key) = match of_port {
            Some((name, key)) => (PortSelector::Named(name.to_owned()), key),
            None => (PortSelector::Only, key),
        };
        if key == "route.auth"
            && of_port.is_some()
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
                Err(why) => {
                    found.refuse(label, format!("{text:?} {why}"));
                    continue;
                }
            };
            route.options.auth.clone_from(&auth);
            match with_options(route.clone(), label, labels) {
                Ok(route) => found.claim(route, port.clone(), label),
                Err(why) => {
                    found.restricted.extend(auth.is_some().then_some(route));
                    found.refuse(label, why);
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
        !OF_ROUTE.contains(&name) && !OF_HEADERS.iter().any(|kind| name.starts_with(kind))
    };
    let mut keys = labels.keys();
    if let Some(key) = keys.find(|key| key.strip_prefix(&prefix).is_some_and(is_unknown)) {
        return Some(found.closed(key, "an unknown option may be a misspelled auth"));
    }
    let key = format!("{prefix}auth");
    Some(Auth::parse(labels.get(&key)?).unwrap_or_else(|why| found.closed(&key, why)))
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
    let wrong =
        |key: &str, text: &str, want: &str| format!("its option {key}: {text:?} is not {want}");
    if let Some(text) = option("timeout") {
        let seconds = syntax::duration::setting(text)
            .and_then(|duration| u32::try_from(duration.as_secs()).ok());
        let seconds = seconds.filter(|seconds| (1..=TIMEOUT_SECONDS_MAX).contains(seconds));
        let want = "a duration from 1s to 24h";
        route.timeout_seconds = Some(seconds.ok_or_else(|| wrong("timeout", text, want))?);
    }
    if let Some(text) = option("body-max") {
        let want = "a size such as 64m, or 0 for no limit";
        route.body_bytes_max = Some(size(text).ok_or_else(|| wrong("body-max", text, want))?);
    }
    if let Some(text) = option("priority") {
        route.options.priority = text
            .parse()
            .map_err(|_| wrong("priority", text, "an integer"))?;
    }
    let options = &mut route.options;
    options.tls = match option("tls").map(str::to_ascii_lowercase).as_deref() {
        None | Some("auto") => Tls::Auto,
        Some("optional") => Tls::Optional,
        Some("required") => Tls::Required,
        Some(text) => return Err(wrong("tls", text, "auto, optional or required")),
    };
    options.https =
        is_https(option("scheme")).map_err(|why| format!("its option scheme: {why}"))?;
    for (kind, headers) in OF_HEADERS
        .iter()
        .zip([&mut options.request_headers, &mut options.response_headers])
    {
        let prefix = format!("{label}.{kind}");
        for (key, value) in labels {
            if let Some(name) = key.strip_prefix(&prefix) {
                add_header(headers, name, value).map_err(|why| why.to_string())?;
            }
        }
    }
    match option("strip").map(|text| (text, boolean(text))) {
        Some((_, Some(true))) => Ok(route.stripped()),
        Some((text, None)) => Err(wrong("strip", text, "true or false")),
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
