//! Pure: Keeps the operator's settings from defeating the relay, the counting or a label. A setting is switched off only in
//! the locations where it would, and the operator's own servers are left alone.

use std::collections::BTreeSet;

use confd_templates::render::additions::{Place, target};
use confd_templates::render::directives::{Directive, find};
use confd_templates::render::engine::spellings_of;

use super::{Block, Chosen, Refused, contains, refuse};

const BINDS: [(&str, &str); 2] = [("proxy_pass", "proxy_bind"), ("grpc_pass", "grpc_bind")];
const DRY_RUN: &str = "limit_req_dry_run";

/// The usual line for WebSockets would also pass an upgrade to HTTP/2, inside which requests skip every protection.
pub(super) fn filter_upgrades(block: &mut Block) {
    for one in block.iter_mut().filter(|one| one.name() != "server") {
        if one.name() == "proxy_set_header"
            && one.word(1).eq_ignore_ascii_case("upgrade")
            && one.word(2).eq_ignore_ascii_case("$http_upgrade")
        {
            "$muster_upgrade".clone_into(&mut one.words[2]);
        }
        one.block.iter_mut().for_each(filter_upgrades);
    }
}

/// Whether only an addition lets headers with `_` pass. The template then relies on nginx to drop them.
pub(super) fn admits_underscores(http: &[Directive], chosen: &Chosen<Block>) -> bool {
    let admits = |one: &Directive| {
        matches!(
            (one.name(), one.word(1)),
            ("underscores_in_headers", "on") | ("ignore_invalid_headers", "off")
        )
    };
    !http.iter().any(admits)
        && chosen
            .files
            .iter()
            .any(|(.., file)| contains(file, &admits))
}

/// Removes a client's `Remote_User` wherever a label or login service sets `Remote-User`.
pub(super) fn remove_spellings(route: &mut Block) {
    let mut removals = Block::new();
    for one in route
        .iter()
        .filter(|one| one.name().ends_with("_set_header"))
    {
        let removal = |name: String| Directive::new(&format!("{} {name} \"\"", one.name()));
        removals.extend(spellings_of(one.word(1)).into_iter().map(removal));
    }
    route.append(&mut removals);
}

/// Call this once all additions are in the block.
pub(super) fn resolve(http: &mut Block, is_counted: bool, refused: &mut Refused) {
    let has_socket = |one: &&Directive| {
        one.name() == "upstream"
            && one.file.is_none()
            && one
                .children()
                .iter()
                .any(|server| server.word(1).starts_with("unix:"))
    };
    let mut sockets = BTreeSet::new();
    for name in http.iter().filter(has_socket).map(|one| one.word(1)) {
        // A sticky route chooses by a variable among upstreams that are named by its id and 16 digits.
        let id = name.strip_prefix("sticky_");
        let id = id.and_then(|rest| rest.get(..rest.len().checked_sub(16)?));
        sockets.insert(id.map_or_else(|| name.to_owned(), |id| format!("$muster_upstream_{id}")));
    }
    resolve_in(http, &[], (&sockets, is_counted), refused);
}

/// `outer` has the operator's settings of the enclosing blocks, the innermost first.
fn resolve_in(
    block: &mut Block,
    outer: &[Directive],
    (sockets, is_counted): (&BTreeSet<String>, bool),
    refused: &mut Refused,
) {
    let counts_twice =
        |one: &mut Directive| is_counted && one.name() == "log_subrequest" && one.word(1) == "on";
    for one in block.extract_if(.., counts_twice) {
        let reason = "each subrequest, as for forward auth, would count as a request; --proxy-no-count allows it";
        refuse(&one, reason, refused);
    }
    let is_watched = |one: &&Directive| {
        one.name() == DRY_RUN || BINDS.iter().any(|(_, bind)| one.name() == *bind)
    };
    let settings = Vec::from_iter(block.iter().filter(is_watched).chain(outer).cloned());
    for (pass, bind) in BINDS {
        let uses_socket = |one: &Directive| {
            let name = one.word(1).split('/').nth(2).unwrap_or_default();
            one.name() == pass && sockets.contains(name.trim_end_matches("$request_uri"))
        };
        if let Some(setting) = find(&settings, bind).filter(|_| block.iter().any(uses_socket)) {
            let reason = "it fails for a route whose instances are reached through Unix sockets, so it is off there";
            switch_off(block, setting, reason, refused);
        }
    }
    // Only a location that the operator writes overrides a label.
    let is_overridden = find(block, DRY_RUN)
        .and_then(|one| target(one.file.as_deref()?))
        .is_some_and(|(place, _)| place == Place::Host);
    if let Some(setting) = find(&settings, DRY_RUN).filter(|_| !is_overridden)
        && find(block, "limit_req").is_some_and(|one| one.file.is_none())
    {
        let reason = "it would end the limit of muster.route.rate-limit, so it is off on routes with that label";
        switch_off(block, setting, reason, refused);
    }
    for one in block {
        let is_entered = one.name() == "location" || (one.name() == "server" && one.file.is_none());
        if let Some(inner) = one.block.as_mut().filter(|_| is_entered) {
            resolve_in(inner, &settings, (sockets, is_counted), refused);
        }
    }
}

fn switch_off(block: &mut Block, setting: &Directive, reason: &'static str, refused: &mut Refused) {
    if setting.word(1) != "off" {
        refuse(setting, reason, refused);
        block.retain(|one| one.name() != setting.name());
        block.push(Directive::new(&format!("{} off", setting.name())));
    }
}
