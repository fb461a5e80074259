//! Pure: Finds what nginx, haproxy or a reader of JSON would reject or misread in the output of a rehearsal.

use std::collections::BTreeMap;

use super::{ADDRESS, GUESS, SECOND_ADDRESS};
use crate::decide::reload::haproxy::is_section;
use crate::decide::resource::Resource;
use crate::render::directives::{self, Directive};

const NO_PORT: &str = "gives a server no port, so the proxy does not use the instance's: add the port, or use hostport";

/// `single` is the output with one instance of each service, and `pair` with two.
pub(super) fn warnings(resource: &Resource, single: &str, pair: &str) -> Vec<String> {
    let parsed = directives::parse(single, None).unwrap_or_default();
    let is_json = resource.dest.extension().is_some_and(|end| end == "json");
    let found = [
        nginx_server(&parsed),
        nginx_fragment(resource, &parsed),
        haproxy_server(pair),
        is_json.then(|| json_comma(single, pair)).flatten(),
    ];
    let found = found.into_iter().flatten();
    found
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

fn haproxy_server(pair: &str) -> Option<&'static str> {
    let mut addresses = BTreeMap::new();
    for line in pair.lines() {
        match Vec::from_iter(line.split_whitespace())[..] {
            [first, ..] if is_section(first) || first.starts_with('.') => addresses.clear(),
            ["server", _, ADDRESS, ..] => return Some(NO_PORT),
            ["server", name, address, ..]
                if address.contains(ADDRESS) || address.contains(SECOND_ADDRESS) =>
            {
                let earlier = addresses.insert(name, address);
                if name != GUESS && earlier.is_some_and(|earlier| earlier != address) {
                    return Some(
                        "gives two instances the same server name, but haproxy needs one for each: append \
                         {{ loop.index }}, or in Go the index of the range",
                    );
                }
            }
            _ => {}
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
