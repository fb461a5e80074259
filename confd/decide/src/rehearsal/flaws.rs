//! Pure: Finds what nginx, haproxy or a reader of JSON would reject or misread in the output of a rehearsal.

use std::collections::{BTreeMap, BTreeSet};

use confd_templates::render::directives::{self, Directive};
use confd_templates::render::engine::EngineName;

use super::{ADDRESS, GUESS, SECOND_ADDRESS};
use crate::reload::haproxy::is_section;
use crate::resource::Resource;

const NO_PORT: &str = "gives a server no port, so the proxy does not use the instance's: add the port, or use hostport";

/// `pair` is the output with two instances of each service, and `alone` has the output with each of the two.
pub(super) fn warnings(resource: &Resource, alone: [&str; 2], pair: &str) -> Vec<String> {
    let [single, _] = alone;
    let parsed = directives::parse(single, None).unwrap_or_default();
    let is_json = resource.dest.extension().is_some_and(|end| end == "json");
    let found = [
        nginx_server(&parsed),
        nginx_fragment(resource, &parsed),
        haproxy_servers(pair)
            .any(|server| server.address == ADDRESS)
            .then_some(NO_PORT),
        is_json.then(|| json_comma(single, pair)).flatten(),
    ];
    let found = found.into_iter().flatten().map(str::to_owned);
    found
        .chain(haproxy_names(resource, alone, pair))
        .map(|text| format!("{} {text}", resource.src))
        .collect()
}

fn nginx_server(block: &[Directive]) -> Option<&'static str> {
    // Without its `;`, a directive takes the next one as arguments.
    let is_directive = |word: &String| {
        word.chars()
            .all(|char| char.is_ascii_lowercase() || char == '_')
            && !["down", "backup", "resolve", "drain"].contains(&word.as_str())
    };
    block.iter().find_map(|one| {
        if let Some(inner) = &one.block {
            return nginx_server(inner);
        }
        let at = (0..one.words.len()).find(|at| one.word(*at) == "server" && one.word(at + 1).starts_with(ADDRESS))?;
        if at > 0 || one.words.iter().skip(2).any(is_directive) {
            return Some("joins a server line with its neighbour, which nginx rejects: end each directive with ;");
        }
        (one.word(1) == ADDRESS).then_some(NO_PORT)
    })
}

fn nginx_fragment(resource: &Resource, parsed: &[Directive]) -> Option<&'static str> {
    let check = resource
        .check_cmd
        .as_ref()?
        .replace([' ', '.', '"', '\''], "");
    let is_checked_alone = check.contains("nginx-") && check.contains("c{{src}}");
    let has_any = |names: &[&str]| parsed.iter().any(|one| names.contains(&one.name()));
    // An included file may have the `events` of a whole configuration.
    let is_fragment = has_any(&["upstream", "server", "location"])
        || !(parsed.is_empty() || has_any(&["events", "include"]));
    (is_checked_alone && is_fragment && !has_any(&["events"])).then_some(
        "has no events block, so check_cmd always fails: nginx -c takes a whole configuration. For an included file, \
         replace check_cmd with `reload: {driver: nginx}`, or add check_wrap and pass {{wrap}}",
    )
}

/// A line of haproxy's file with a made-up instance.
struct Server<'a> {
    /// Counts the sections and the preprocessor's directives.
    section: usize,
    name: &'a str,
    address: &'a str,
    cookie: Option<&'a str>,
}

fn haproxy_servers(text: &str) -> impl Iterator<Item = Server<'_>> {
    let mut section = 0;
    text.lines().filter_map(move |line| {
        let words: Vec<&str> = line
            .split_whitespace()
            .take_while(|word| !word.starts_with('#'))
            .collect();
        match words[..] {
            ["server", name, address, ref options @ ..]
                if address.contains(ADDRESS) || address.contains(SECOND_ADDRESS) =>
            {
                let cookie = options
                    .iter()
                    .copied()
                    .skip_while(|word| *word != "cookie")
                    .nth(1);
                Some(Server {
                    section,
                    name,
                    address,
                    cookie,
                })
            }
            [first, ..] if is_section(first) || first.starts_with('.') => {
                section += 1;
                None
            }
            _ => None,
        }
    })
}

/// Warns of a name or cookie that two instances share, or that an instance changes when another one goes.
fn haproxy_names(resource: &Resource, alone: [&str; 2], pair: &str) -> Option<String> {
    let (instance, address) = match EngineName::select(&resource.src, resource.engine) {
        EngineName::Tera => (
            "{{ instance.instance }}",
            "{{ instance.address }}:{{ instance.port }}",
        ),
        EngineName::ConsulTemplate => ("{{.ID}}", "{{.Address}}:{{.Port}}"),
        EngineName::GoTemplates => ("{{.instance}}", "{{.address}}:{{.port}}"),
    };
    let pair: Vec<Server<'_>> = haproxy_servers(pair).collect();
    // The only instance of a section has no position there.
    let sections = pair.chunk_by(|one, next| one.section == next.section);
    let sections = sections.filter(|servers| {
        servers
            .iter()
            .any(|server| server.address != servers[0].address)
    });
    let alone: Vec<Server<'_>> = alone.into_iter().flat_map(haproxy_servers).collect();
    let listed: BTreeSet<_> = alone.iter().map(|server| server.address).collect();
    let names: BTreeSet<_> = alone
        .iter()
        .map(|server| (server.address, server.name))
        .collect();
    let cookies: BTreeSet<_> = alone
        .iter()
        .map(|server| (server.address, server.cookie))
        .collect();
    let mut addresses = BTreeMap::new();
    for server in sections.flatten() {
        let earlier = addresses.insert((server.section, server.name), server.address);
        if server.name != GUESS && earlier.is_some_and(|earlier| earlier != server.address) {
            return Some(format!(
                "gives two instances the same server name, but haproxy needs one for each: write {instance}-{address}"
            ));
        }
        if !listed.contains(server.address) {
            continue;
        }
        if !names.contains(&(server.address, server.name)) {
            return Some(format!(
                "names haproxy's servers by position, so when an instance goes, its name and saved state pass to another one, \
                 which always needs a reload: write {instance}-{address}"
            ));
        }
        if !cookies.contains(&(server.address, server.cookie)) {
            return Some(format!(
                "numbers the servers' cookies by position, so the clients of other instances move when one goes: write \
                 cookie {instance}"
            ));
        }
    }
    None
}

/// Other errors may come from a guessed value, or be allowed by the file's reader, as comments are by some.
fn json_comma(single: &str, pair: &str) -> Option<&'static str> {
    let [single, pair] = [single, pair].map(|text| {
        let error =
            serde_json::from_str::<serde_json::Value>(text.trim_start_matches('\u{feff}')).err();
        error.map(|error| error.to_string()).unwrap_or_default()
    });
    let is_wrong = pair.starts_with("trailing comma")
        || (single.is_empty() && pair.starts_with("expected `,`"));
    is_wrong.then_some(
        "gives invalid JSON, which needs a comma between items and none after the last: write \
         {% if not loop.last %},{% endif %} after an item, or in Go {{if $i}},{{end}} before it",
    )
}
