//! The ports in the URLs of login services. Another proxy connects to such a port whether or not the container
//! exposes it, so a container without any port is registered with it. `catalog::route::ForwardAuth` then finds the record.

use std::collections::{BTreeMap, BTreeSet};

use catalog::route::Headers;

use super::caddy::directive::Directive;
use super::policy::{Definitions, Fields, Policy};
use super::{Claims, number, options};

/// Endings of the labels and fields that have the address of a login service.
const KEYS: [&str; 3] = ["forward-auth", "forwardauth.address", "forward_auth"];

fn key(host: &str) -> String {
    format!("login {}", host.to_ascii_lowercase())
}

/// The host and port in a URL, or in the last argument of Caddy's directive.
fn address(text: &str) -> Option<(String, u16)> {
    let url = text.split_whitespace().next_back()?;
    let scheme = if url.contains("://") { "" } else { "http://" };
    let options = options::forward_auth(&format!("{scheme}{url}"), "", Headers::new()).ok()?;
    let login = options.access.login()?;
    Some((login.host.clone(), login.port))
}

fn in_fields(fields: &Fields) -> impl Iterator<Item = (String, u16)> {
    fields.iter().filter_map(|(key, value)| {
        let key = key.to_ascii_lowercase();
        // Caddy's labels may end with a number.
        let key = key.trim_end_matches(|char: char| char == '_' || char.is_ascii_digit());
        KEYS.iter()
            .find(|end| key.ends_with(**end))
            .and_then(|_| address(value))
    })
}

fn in_directives(all: &[Directive]) -> Vec<(String, u16)> {
    let own = all.iter().filter(|one| one.name == "forward_auth");
    let own = own.filter_map(|one| address(one.arguments.last()?));
    own.chain(all.iter().flat_map(|one| in_directives(&one.block)))
        .collect()
}

/// The login services that a container's labels name, for all containers of the engine. The ports are the option names.
pub(super) fn shared(labels: &Fields) -> BTreeMap<String, Policy> {
    let mut all: BTreeMap<String, Policy> = BTreeMap::new();
    for (host, port) in in_fields(labels) {
        let ports = &mut all.entry(key(&host)).or_default().options;
        ports.insert(port.to_string(), String::new());
    }
    all
}

/// The ports at which labels and policies ask a login service with one of these names.
pub(super) fn of(names: &[String], definitions: &Definitions, found: &mut Claims) -> BTreeSet<u16> {
    let mut ports = BTreeSet::new();
    for name in names {
        found.references.names.insert(key(name));
        // Most containers are no login service, so none waits until all others have been inspected.
        let named = definitions.of_containers(&key(name), &mut Claims::default());
        let texts = named.into_iter().flat_map(|one| one.options.keys());
        ports.extend(texts.filter_map(|text| number(text).ok()));
    }
    for policy in definitions.policies.values().flatten() {
        let all = in_fields(&policy.options)
            .chain(in_fields(&policy.middleware))
            .chain(in_directives(policy.snippet.as_deref().unwrap_or_default()));
        let own = all.filter(|(host, _)| names.iter().any(|name| name.eq_ignore_ascii_case(host)));
        ports.extend(own.map(|(_, port)| port));
    }
    ports
}
