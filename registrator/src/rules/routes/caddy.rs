//! Labels of caddy-docker-proxy: `caddy` with a site's addresses, and its directives below it. An unknown directive may
//! restrict access, so it closes the routes of its site. `caddy/directive.rs` builds the tree of directives,
//! `caddy/block.rs` turns it into routes, `caddy/options.rs` reads single directives, and `caddy/neighbours.rs`
//! those of other containers.

mod block;
pub(super) mod directive;
mod matcher;
mod neighbours;
mod options;

use std::collections::BTreeMap;

use catalog::route::{Options, Route, Tls};

use super::mixed::Binds;
use super::policy::{CHAINS_MAX, Definitions, Policy};
use super::settings::Settings;
use super::{Claims, host, tls};
use crate::rules::scheme::spelling::is_typo;
use block::Site;
use directive::Directive;

const NETWORK: &str = "caddy_ingress_network";
const NOTE: &str = "Caddy's base Caddyfile and global options are not read";
/// Directives and matchers that restrict access, and that are no global options.
const PROTECTIONS: [&str; 4] = ["basic_auth", "basicauth", "forward_auth", "remote_ip"];

/// A label `caddy` or `caddy_N`, with its value and the directives below it.
type Section<'a> = (&'a str, &'a str, Vec<Directive>);

fn settings(labels: &BTreeMap<String, String>) -> Settings<'_> {
    let own = labels.iter().filter(|(label, _)| {
        let rest = label.strip_prefix("caddy");
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '_']))
    });
    Settings::new(own.map(|(label, value)| (label.clone(), label.as_str(), value.as_str())))
}

/// Reads the sites and snippets. An empty address marks global options, which stay unread.
fn sections<'a>(settings: &Settings<'a>) -> Vec<Section<'a>> {
    let mut all = Vec::new();
    for (rest, site) in settings.below("caddy") {
        let is_section =
            rest.is_empty() || rest.strip_prefix('_').is_some_and(directive::is_number);
        if is_section
            && settings
                .take(site.name)
                .is_some_and(|text| !text.is_empty())
        {
            let below = settings.take_below(&format!("{}.", site.name));
            let below = below.into_iter().map(|(key, setting)| (key, setting.value));
            all.push((site.name, site.value, directive::from_labels(below)));
        }
    }
    all
}

/// A label that is meant to protect one of the sites, but has a mistyped prefix or the number of no site.
fn stray_protection<'a>(
    labels: &'a BTreeMap<String, String>,
    sections: &[Section<'_>],
) -> Option<&'a str> {
    let is_stray = |label: &&String| {
        let section = label.split('.').next().unwrap_or_default();
        let label = label.to_ascii_lowercase();
        let (prefix, key) = label.split_once(['.', '_', '-']).unwrap_or_default();
        (prefix == "caddy" || is_typo(prefix, "caddy"))
            && sections.iter().all(|(name, ..)| *name != section)
            && (PROTECTIONS.iter().any(|word| key.contains(word)) || key.ends_with("import"))
    };
    let has_site = sections
        .iter()
        .any(|(_, addresses, _)| !addresses.starts_with('('));
    labels
        .keys()
        .find(is_stray)
        .filter(|_| has_site)
        .map(String::as_str)
}

/// The snippets among the sections, by `(name)`.
fn snippets(sections: &[Section<'_>]) -> BTreeMap<String, Policy> {
    let all = sections
        .iter()
        .filter(|(_, value, _)| value.starts_with('('));
    all.map(|(_, value, directives)| {
        let policy = Policy {
            snippet: Some(directives.clone()),
            ..Policy::default()
        };
        (value.to_ascii_lowercase(), policy)
    })
    .collect()
}

/// The snippets that the labels define for all containers of the engine, and the protections of their sites.
pub(super) fn shared(labels: &BTreeMap<String, String>) -> BTreeMap<String, Policy> {
    let sections = sections(&settings(labels));
    let mut all = snippets(&sections);
    all.extend(neighbours::shared(&sections));
    all
}

pub(super) fn read(
    labels: &BTreeMap<String, String>,
    names: &[String],
    definitions: &Definitions,
    found: &mut Claims,
) {
    let settings = settings(labels);
    let sections = sections(&settings);
    if let Some(label) = stray_protection(labels, &sections) {
        let reason =
            "it belongs to no site, and may be a mistyped protection; correct or remove it";
        found.close_all(label, reason);
    }
    let own = snippets(&sections);
    let shared = neighbours::shared(&sections);
    for (label, addresses, directives) in sections {
        if addresses.starts_with('(') {
            continue;
        }
        found.notes.insert(NOTE.to_owned());
        if let Some(name) = settings.take(NETWORK) {
            found.network = Some((name.to_owned(), NETWORK.to_owned()));
        }
        let mut site = Site::new(label, names, definitions, found);
        let directives = imported(directives, &own, &mut site, 0);
        for address in addresses.split([',', ' ']).filter(|text| !text.is_empty()) {
            claim(address, addresses, &directives, &shared, &mut site);
        }
    }
    tls::join_schemes(&mut found.claims);
    settings.report_unread(found);
}

/// The options that a snippet gives to a route of another kind of label.
pub(super) fn options_of(
    name: &str,
    snippet: &[Directive],
    definitions: &Definitions,
    found: &mut Claims,
    depth: usize,
) -> Result<Options, String> {
    let mut site = Site::new(name, &[], definitions, found);
    site.depth = depth;
    let directives = imported(snippet.to_vec(), &BTreeMap::new(), &mut site, depth);
    site.options(&directives)
}

/// Reports what a site that imports the snippet would report.
pub(super) fn review(
    name: &str,
    snippet: &[Directive],
    definitions: &Definitions,
    found: &mut Claims,
) {
    let mut site = Site::new(name, &[], definitions, found);
    let directives = imported(snippet.to_vec(), &BTreeMap::new(), &mut site, 0);
    if let Ok(root) = Route::new("example.com", "/") {
        site.routes(&root, &directives);
    }
    for reason in site.faults {
        found.closed(name, reason);
    }
}

/// Replaces each `import` of a snippet with its directives. An `import` of another kind of policy stays.
fn imported(
    directives: Vec<Directive>,
    own: &BTreeMap<String, Policy>,
    site: &mut Site<'_>,
    depth: usize,
) -> Vec<Directive> {
    let mut all = Vec::new();
    for mut one in directives {
        one.block = imported(one.block, own, site, depth);
        let Some((name, arguments)) = one.arguments.split_first().filter(|_| one.name == "import")
        else {
            all.push(one);
            continue;
        };
        let key = format!("({})", name.to_ascii_lowercase());
        let policy = match own.get(&key) {
            _ if depth > CHAINS_MAX || !site.found.references.count_use() => {
                Err("imports itself, or too many others".to_owned())
            }
            Some(policy) => Ok(policy),
            None => site.definitions.shared(&key, name, site.found),
        };
        match policy.map(|policy| &policy.snippet) {
            Ok(Some(snippet)) => {
                let snippet = snippet.iter().map(|one| one.with_arguments(arguments));
                all.extend(imported(snippet.collect(), own, site, depth + 1));
            }
            Ok(None) => all.push(one),
            Err(reason) => site.fault(format!(
                "its import {name} may restrict access and {reason}"
            )),
        }
    }
    all
}

fn claim(
    address: &str,
    addresses: &str,
    directives: &[Directive],
    shared: &BTreeMap<String, Policy>,
    site: &mut Site<'_>,
) {
    let label = site.label;
    let name = without_scheme(address);
    let name = name
        .strip_suffix(":80")
        .or(name.strip_suffix(":443"))
        .unwrap_or(name);
    let whole =
        host(if name.is_empty() { "*" } else { name }).and_then(|name| Route::new(&name, "/"));
    let covering = covering_route(address);
    let Some(root) = whole.clone().ok().or(covering.clone()) else {
        hide(address, directives, site);
        return site
            .found
            .reject(label, format!("{address:?} must not have a port"));
    };
    let mut outcome = site.routes(&root, directives);
    let mut faults = site.faults.join("; ");
    if whole.is_ok() && !outcome.routes.is_empty() {
        neighbours::guard(
            &root,
            (addresses, directives),
            shared,
            &mut outcome.routes,
            site,
        );
        let closed = (!faults.is_empty()).then(|| site.found.closed(label, &faults));
        for (mut route, port) in outcome.routes {
            if let Some(reason) = &closed {
                route.options.access.close(reason);
            }
            set_tls(&mut route, address, &root, outcome.upgrades, site);
            site.found.claim(route, port, label);
        }
        return site.found.restricted.extend(outcome.unserved);
    }
    // An address without a route must not fall to a wider site of the container.
    let is_protected = outcome
        .routes
        .iter()
        .any(|(route, _)| route.options.access.is_protected());
    if is_protected || !faults.is_empty() || !outcome.unserved.is_empty() {
        if root.path == "/" {
            hide(address, directives, site);
        }
        site.found.restricted.extend(covering);
    }
    if !faults.is_empty() {
        faults.push_str("; ");
    }
    match whole {
        Err(reason) => site.found.reject(label, format!("{address:?} {reason}")),
        Ok(_) if outcome.upgrades && faults.is_empty() => {}
        Ok(_) => site.found.reject(
            label,
            format!("{faults}it has no reverse_proxy to this container"),
        ),
    }
}

/// Keeps other kinds of label from serving everyone in place of a site that gets no route.
fn hide(address: &str, directives: &[Directive], site: &mut Site<'_>) {
    let Ok(all) = Route::new("", "/") else {
        return;
    };
    let mut scratch = Claims::default();
    let mut alone = Site::new(site.label, site.names, site.definitions, &mut scratch);
    let routes = alone.routes(&all, directives).routes;
    let has_fault = !site.faults.is_empty() || !alone.faults.is_empty();
    let is_protected = |(route, _): &(Route, _)| has_fault || route.options.access.is_protected();
    let binds = match routes.iter().any(is_protected) {
        true => Binds::All,
        false => Binds::Foreign,
    };
    let reason = format!("the site {address} may be private");
    site.found.hide(Vec::new(), &reason, binds);
}

/// Caddy serves a site over HTTPS and redirects to it, unless its address asks for plain HTTP (Caddy documentation,
/// "Automatic HTTPS"). The hosts of a wildcard site share its certificate.
fn set_tls(route: &mut Route, address: &str, root: &Route, upgrades: bool, site: &Site<'_>) {
    let is_plain = site.is_tls_off || address.starts_with("http://") || address.ends_with(":80");
    if is_plain && !upgrades && route.options.tls != Tls::Required {
        tls::serve_plain(&mut route.options);
    } else {
        route.options.tls = Tls::Required;
        route.options.certificate = tls::wildcard(&root.host);
    }
    site.tls.apply(route);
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
