//! Labels of caddy-docker-proxy: `caddy` with a site's addresses, and `reverse_proxy` below it, alone or inside
//! `handle`, `handle_path` or `route`. An unknown directive may restrict access, so it closes the routes of its site.

use std::collections::BTreeMap;

use catalog::route::{Route, add_header};

use super::settings::Settings;
use super::{Claims, PLAIN_HTTP, PortSelector, host, number};

/// Directives that are safe to ignore with everything below them: they affect neither access nor content.
const IGNORABLE: [&str; 6] = [
    "encode",
    "handle_errors",
    "header",
    "log",
    "request_body",
    "request_header",
];
/// Beginnings of the settings of `tls` that are safe to ignore: they obtain the certificate or tune the handshake.
const IGNORABLE_TLS: [&str; 14] = [
    "alpn",
    "ca",
    "ciphers",
    "curves",
    "dns",
    "eab",
    "force_automate",
    "get_certificate",
    "issuer",
    "key_type",
    "on_demand",
    "propagation_",
    "protocols",
    "resolvers",
];
/// Beginnings of the settings of `reverse_proxy` that are safe to ignore: balancing, checks, buffers and headers.
const IGNORABLE_PROXY: [&str; 12] = [
    "buffer_",
    "fail_duration",
    "flush_interval",
    "header_",
    "health_",
    "lb_",
    "max_",
    "request_buffers",
    "response_buffers",
    "stream_",
    "trusted_proxies",
    "unhealthy_",
];
/// Directives that take a path and contain other directives.
const GROUPS: [&str; 3] = ["handle", "handle_path", "route"];
const NOTE: &str = "Caddy's base Caddyfile and global options are not read, and a site is served over plain HTTP until the \
    proxy has a certificate for its host";

pub(super) fn read(labels: &BTreeMap<String, String>, found: &mut Claims) {
    let own = labels.iter().filter(|(label, _)| {
        let rest = label.strip_prefix("caddy");
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '_']))
    });
    let settings =
        Settings::new(own.map(|(label, value)| (label.clone(), label.as_str(), value.as_str())));
    for (rest, site) in settings.below("caddy") {
        // An empty address marks global options; parentheses mark a snippet.
        let is_site = rest.is_empty() || rest.strip_prefix('_').is_some_and(is_number);
        if is_site
            && settings
                .take(site.name)
                .is_some_and(|addresses| !addresses.is_empty() && !addresses.starts_with('('))
        {
            let directives = settings.take_below(&format!("{}.", site.name));
            let directives = directives
                .into_iter()
                .map(|(key, setting)| (key, setting.value));
            claim(site.name, site.value, &directives.collect(), found);
        }
    }
    settings.report_unread(found);
}

fn claim(label: &str, addresses: &str, directives: &BTreeMap<&str, &str>, found: &mut Claims) {
    found.notes.insert(NOTE);
    let texts = addresses.split([',', ' ']).filter(|text| !text.is_empty());
    let (proxies, unknown) = proxies(directives, found, label);
    if unknown.iter().any(|key| strip_order(key) != "redir") {
        // An address without a route must not fall to a wider site of the container.
        let unserved = texts
            .clone()
            .filter(|text| proxies.is_err() || host(without_scheme(text)).is_err());
        found.restricted.extend(unserved.filter_map(covering_route));
    }
    let reason = match unknown.as_slice() {
        [] => None,
        [key] => Some(format!("its directive {key} is not supported")),
        keys => Some(format!(
            "its directives {} are not supported",
            keys.join(", ")
        )),
    };
    let proxies = match proxies {
        Ok(proxies) => proxies,
        Err(cause) => {
            return found.reject(
                label,
                [reason, Some(cause)]
                    .into_iter()
                    .flatten()
                    .collect::<Vec<_>>()
                    .join("; "),
            );
        }
    };
    let auth = reason.map(|reason| found.closed(label, reason));
    for text in texts {
        if text.starts_with("https://") {
            found.ignore(label, PLAIN_HTTP);
        }
        let name = match host(without_scheme(text)) {
            Ok(name) => name,
            Err(reason) => {
                found.reject(label, format!("{text:?} {reason}"));
                continue;
            }
        };
        for proxy in &proxies {
            match proxy.route(&name) {
                Ok(mut route) => {
                    route.options.auth.clone_from(&auth);
                    for name in directives
                        .iter()
                        .filter_map(|(key, value)| replaced_header(key, value))
                    {
                        // An invalid name is reported with its directive.
                        let _ = add_header(&mut route.options.request_headers, name, "");
                    }
                    found.claim(route, proxy.port.clone(), label);
                }
                Err(reason) => found.reject(label, reason),
            }
        }
    }
}

fn without_scheme(address: &str) -> &str {
    let rest = address.strip_prefix("http://");
    rest.or(address.strip_prefix("https://")).unwrap_or(address)
}

/// A route that matches all requests of a site's address; `None` for another port than the proxy's.
fn covering_route(address: &str) -> Option<Route> {
    let address = without_scheme(address);
    let (name, path) = address.split_at(address.find('/').unwrap_or(address.len()));
    let name = match name.split_once(':') {
        Some((name, "80" | "443")) => name,
        Some(_) => return None,
        None => name,
    };
    let path = path.split('*').next().unwrap_or_default();
    let mut candidates = [(name, path), (name, "/"), ("", "/")].into_iter();
    candidates.find_map(|(name, path)| Route::new(name, path).ok())
}

/// The request header that a directive removes or overwrites. The service trusts it, so the client's value is dropped.
/// The proxies set the forwarding headers themselves.
fn replaced_header<'a>(key: &str, value: &'a str) -> Option<&'a str> {
    let directive = strip_order(key.rsplit('.').next()?);
    let (name, rest) = value.split_once(' ').unwrap_or((value, ""));
    let (lower, rest) = (name.to_ascii_lowercase(), rest.trim().to_ascii_lowercase());
    let is_one_value =
        !rest.contains(' ') || (rest.starts_with('"') && rest.matches('"').count() == 2);
    let is_forwarding = lower.contains("x-forwarded-") || lower.ends_with("x-real-ip");
    (["header_up", "request_header"].contains(&directive)
        && is_one_value
        && !is_forwarding
        && !rest.contains(&lower))
    .then(|| name.trim_start_matches('-'))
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
    /// `group` is the name and the path of the directive that contains it.
    fn parse(key: &str, value: &str, group: Option<(&str, Option<&str>)>) -> Result<Self, String> {
        let (proxy_path, port) = upstream(value)?;
        let matcher = match (
            group.and_then(|(_, path)| path).unwrap_or_default(),
            proxy_path,
        ) {
            (matcher, "") | ("", matcher) => matcher,
            _ => {
                return Err(format!(
                    "{key} has a path inside of a path, which is not supported"
                ));
            }
        };
        let (path, exact) = match matcher {
            "" | "*" => ("/", false),
            path if !path.starts_with('/') => {
                return Err(format!("{path:?} is not supported, only paths are"));
            }
            path => path
                .strip_suffix('*')
                .map_or((path, true), |path| (path, false)),
        };
        Ok(Self {
            path: path.to_owned(),
            exact,
            strip: group.is_some_and(|(name, _)| strip_order(name) == "handle_path"),
            port,
        })
    }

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

/// Returns the site's `reverse_proxy` directives, and the keys of those that may restrict access. Reports the rest.
fn proxies<'a>(
    directives: &BTreeMap<&'a str, &str>,
    found: &mut Claims,
    label: &str,
) -> (Result<Vec<ReverseProxy>, String>, Vec<&'a str>) {
    let (mut proxies, mut unknown) = (Vec::new(), Vec::new());
    let is_among = |name: &str, starts: &[&str]| starts.iter().any(|start| name.starts_with(start));
    for (key, value) in directives {
        let (group, rest) = match key.split_once('.').unwrap_or((key, "")) {
            (first, rest) if GROUPS.contains(&strip_order(first)) => (Some(first), rest),
            _ => (None, *key),
        };
        let has_proxy = |group: &str| {
            let mut nested = directives
                .keys()
                .filter_map(|key| key.strip_prefix(group)?.strip_prefix('.'));
            nested.any(|name| strip_order(name) == "reverse_proxy")
        };
        let is_ignorable = match rest.split('.').map(strip_order).collect::<Vec<_>>()[..] {
            // A group without a proxy takes its requests from the service.
            _ if group.is_some_and(|group| !has_proxy(group)) => false,
            // The group's path is read together with its proxy.
            [""] => continue,
            ["reverse_proxy"] => {
                proxies.push(ReverseProxy::parse(
                    key,
                    value,
                    group.map(|group| (group, directives.get(group).copied())),
                ));
                continue;
            }
            ["reverse_proxy", setting, ..] => is_among(setting, &IGNORABLE_PROXY),
            ["tls", setting, ..] => is_among(setting, &IGNORABLE_TLS),
            [name, ..] => name == "tls" || IGNORABLE.contains(&name),
            [] => false,
        };
        match is_ignorable {
            true => found.ignore(&format!("{label}.{key}"), "is not applied"),
            false => unknown.push(*key),
        }
    }
    let proxies = match proxies.is_empty() {
        true => Err("it has no reverse_proxy".to_owned()),
        false => proxies.into_iter().collect(),
    };
    (proxies, unknown)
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
