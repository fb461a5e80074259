//! Labels of caddy-docker-proxy: `caddy` with a site's addresses, and `reverse_proxy` below it, alone or inside
//! `handle`, `handle_path` or `route`. An unknown directive may restrict access, so its site is rejected.

use std::collections::BTreeMap;

use registrator_catalog::route::Route;

use super::{Claims, PortSelector, host, number};

/// Directives that are safe to ignore: they affect neither access nor content.
const IGNORABLE: [&str; 5] = ["encode", "header", "log", "request_header", "tls"];
/// Directives that take a path and contain other directives.
const GROUPS: [&str; 3] = ["handle", "handle_path", "route"];

pub(super) fn read(labels: &BTreeMap<String, String>, found: &mut Claims) {
    let sites = labels.iter().filter(|(label, _)| {
        let rest = label.strip_prefix("caddy");
        rest.is_some_and(|rest| rest.is_empty() || rest.strip_prefix('_').is_some_and(is_number))
    });
    for (label, addresses) in sites {
        // An empty address marks global options; parentheses mark a snippet.
        let addresses = addresses.trim();
        if addresses.is_empty() || addresses.starts_with('(') {
            continue;
        }
        let below = format!("{label}.");
        let site_labels = labels
            .iter()
            .filter_map(|(key, value)| Some((key.strip_prefix(&below)?, value.trim())));
        let texts = addresses.split([',', ' ']).filter(|text| !text.is_empty());
        let has_auth = site_labels.clone().any(|(key, _)| key.contains("auth"));
        let proxies = match proxies(site_labels, found, label) {
            Ok(proxies) => proxies,
            Err(reason) => {
                if has_auth {
                    let routes =
                        texts.filter_map(|text| Route::parse(text.rsplit("://").next()?).ok());
                    found.restricted.extend(routes);
                }
                found.reject(label, reason);
                continue;
            }
        };
        for text in texts {
            let name = text
                .strip_prefix("http://")
                .or(text.strip_prefix("https://"));
            let name = match host(name.unwrap_or(text)) {
                Ok(name) => name,
                Err(reason) => {
                    found.reject(label, format!("{text:?} {reason}"));
                    continue;
                }
            };
            for proxy in &proxies {
                match proxy.route(&name) {
                    Ok(route) => found.claim(route, proxy.port.clone(), label),
                    Err(reason) => found.reject(label, reason),
                }
            }
        }
    }
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// A `reverse_proxy` and the paths that it is for.
struct ReverseProxy {
    path: String,
    exact: bool,
    strip: bool,
    port: PortSelector,
}

impl ReverseProxy {
    fn route(&self, host: &str) -> Result<Route, String> {
        let route = Route::new(host, &self.path).map_err(|reason| format!("it {reason}"))?;
        match (self.exact, self.strip) {
            (true, true) => Err(format!("handle_path needs a * after {}", self.path)),
            (false, true) => Ok(route.with_strip()),
            (exact, false) => Ok(Route { exact, ..route }),
        }
    }
}

/// Strips the ordering prefix or suffix from a directive: `0_handle`, `handle_1`.
fn strip_order(name: &str) -> &str {
    let name = match name.split_once('_') {
        Some((order, rest)) if is_number(order) => rest,
        _ => name,
    };
    match name.rsplit_once('_') {
        Some((rest, order)) if is_number(order) => rest,
        _ => name,
    }
}

fn proxies<'a>(
    directives: impl Iterator<Item = (&'a str, &'a str)>,
    found: &mut Claims,
    label: &str,
) -> Result<Vec<ReverseProxy>, String> {
    let directives: BTreeMap<&str, &str> = directives.collect();
    let mut proxies = Vec::new();
    for (key, value) in &directives {
        let names: Vec<&str> = key.split('.').collect();
        let (group, rest) = match names.as_slice() {
            [first, rest @ ..] if GROUPS.contains(&strip_order(first)) => (Some(*first), rest),
            all => (None, all),
        };
        let Some(name) = rest.first().map(|name| strip_order(name)) else {
            // The group's path is read together with its nested directives.
            continue;
        };
        if IGNORABLE.contains(&name) {
            found.ignore(&format!("{label}.{key}"), "is not applied");
            continue;
        }
        match (name, rest.len()) {
            ("reverse_proxy", 1) => {}
            ("reverse_proxy", _) if strip_order(rest[1]) != "transport" => {
                found.ignore(&format!("{label}.{key}"), "is not applied");
                continue;
            }
            _ => return Err(format!("its directive {key} is not supported")),
        }
        let group_path = match group {
            Some(group) => directives.get(group).copied().unwrap_or_default(),
            None => "",
        };
        let (proxy_path, port) = upstream(value)?;
        let matcher = match (group_path, proxy_path) {
            (matcher, "") | ("", matcher) => matcher,
            _ => {
                return Err(format!(
                    "{key} has a path inside of a path, which is not supported"
                ));
            }
        };
        let strip = group.is_some_and(|group| strip_order(group) == "handle_path");
        let (path, exact) = match matcher {
            "" | "*" => ("/", false),
            path if !path.starts_with('/') => {
                return Err(format!("{path:?} is not supported, only paths are"));
            }
            path => match path.strip_suffix('*') {
                Some(path) => (path, false),
                None => (path, true),
            },
        };
        proxies.push(ReverseProxy {
            path: path.to_owned(),
            exact,
            strip,
            port,
        });
    }
    match proxies.is_empty() {
        true => Err("it has no reverse_proxy".to_owned()),
        false => Ok(proxies),
    }
}

/// Parses `[/path] {{upstreams [http] [port]}}` into path and port.
fn upstream(text: &str) -> Result<(&str, PortSelector), String> {
    let unknown = || format!("{text:?} is not supported; use the form {{{{upstreams 80}}}}");
    let (matcher, rest) = text.split_once("{{").ok_or_else(unknown)?;
    let inner = rest.strip_suffix("}}").ok_or_else(unknown)?;
    let mut words = inner.split_whitespace();
    if words.next() != Some("upstreams") {
        return Err(unknown());
    }
    let words: Vec<&str> = words.filter(|word| *word != "http").collect();
    let port = match words.as_slice() {
        [] => PortSelector::OnlyOr80,
        [port] => PortSelector::Number(number(port)?),
        _ => return Err(unknown()),
    };
    Ok((matcher.trim(), port))
}
