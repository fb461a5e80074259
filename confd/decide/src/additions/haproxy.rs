//! Pure: Puts additions into haproxy's configuration, at the comments that the template leaves for them. A backend's
//! additions follow its protections, and precede the change of the path and the settings from labels.
//! `conflicts.rs` finds the lines that are refused alone.

mod conflicts;

use std::collections::BTreeSet;
use std::sync::Arc;

use catalog::hash::fnv_1a;
use catalog::route::ANY_HOST;
use confd_templates::render::additions::Place;
use confd_templates::render::directives::Fault;

use self::conflicts::Proxy;
use super::{Chosen, Configuration, Refused};
use crate::reload::haproxy::{is_section, split_words};

/// Followed by `global`, `frontend`, or `backend` and the host.
const MARK: &str = "    # Additions: ";
/// A rewritten request gets the route, and so the protections, of its new host and path.
const READ_AGAIN: &str = "    http-request set-var(txn.host) req.fhdr(host),field(1,:)\n    http-request set-var(txn.path) path\n";
/// The actions that change a request's path.
const REWRITES: [&str; 6] = [
    "set-path",
    "set-pathq",
    "set-uri",
    "replace-path",
    "replace-pathq",
    "replace-uri",
];

pub(super) struct Haproxy<'a>(pub(super) &'a str);

#[derive(Default)]
pub(super) struct Lines {
    own: Vec<Line>,
    /// Further sections. They go to the end of the file, where `defaults` applies to them.
    sections: Vec<Line>,
}

struct Line {
    text: String,
    /// Never empty.
    words: Vec<String>,
    file: Arc<str>,
    number: usize,
    /// `None` in a section of the operator's.
    place: Option<Place>,
}

impl Configuration for Haproxy<'_> {
    type Content = Lines;

    fn hosts(&self) -> BTreeSet<String> {
        let marks = self.0.lines().filter_map(mark);
        marks
            .filter(|(place, _)| *place == Place::Route)
            .map(|(_, host)| host.to_owned())
            .collect()
    }

    fn parse(name: &str, place: Place, text: &str) -> Result<Lines, Fault> {
        let (mut lines, file, mut current) = (Lines::default(), Arc::from(name), Some(place));
        for (number, text) in (1..).zip(text.lines()) {
            let words = split_words(text).map_err(|reason| (number, reason))?;
            if let Some(reason) = refusal(&Vec::from_iter(words.iter().map(String::as_str)), place)
            {
                return Err((number, reason.to_owned()));
            }
            let part = match words.first() {
                None => continue,
                Some(first) if is_section(first) => {
                    current = (first == "global").then_some(Place::Global);
                    &mut lines.sections
                }
                Some(_) if lines.sections.is_empty() => &mut lines.own,
                Some(_) => &mut lines.sections,
            };
            part.push(Line {
                text: text.trim().to_owned(),
                words,
                file: Arc::clone(&file),
                number,
                place: current,
            });
        }
        Ok(lines)
    }

    fn merge(self, chosen: &Chosen<Lines>, refused: &mut Refused) -> String {
        let all = chosen.files.iter().map(|(.., one)| one);
        let proxy = Proxy::new(
            self.0,
            all.flat_map(|one| one.own.iter().chain(&one.sections)),
        );
        let lines = without_replaced_blocks(self.0, &proxy);
        let sections = lines.chunk_by(|_, next| !next.starts_with(char::is_alphabetic));
        let mut text = String::new();
        for section in sections {
            merge_section(section, (chosen, &proxy), &mut text, refused);
        }
        for one in chosen.at(Place::Global, ANY_HOST) {
            let added = Vec::from_iter(&one.sections);
            print(&added, &[], &proxy, &mut text, refused);
        }
        text
    }
}

/// A conditional block of the template changes one default of a newer haproxy, which takes that setting only once. So the block
/// gives way to an addition.
fn without_replaced_blocks<'a>(text: &'a str, proxy: &Proxy<'_>) -> Vec<&'a str> {
    let (mut kept, mut block) = (Vec::new(), None);
    for line in text.lines() {
        if line.starts_with(".if ") {
            block = Some(kept.len());
        }
        kept.push(line);
        if let Some(start) = block.take_if(|_| line == ".endif")
            && kept[start..].iter().any(|line| proxy.is_replaced(line))
        {
            kept.truncate(start);
        }
    }
    kept
}

fn merge_section(
    section: &[&str],
    (chosen, proxy): (&Chosen<Lines>, &Proxy<'_>),
    text: &mut String,
    refused: &mut Refused,
) {
    let marked = section.iter().find_map(|line| mark(line));
    let files = Vec::from_iter(
        marked
            .iter()
            .flat_map(|(place, host)| chosen.at(*place, host)),
    );
    // A later setting replaces an earlier one.
    let added = Vec::from_iter(files.iter().rev().flat_map(|one| &one.own));
    let shared = shared_acls(section, &added);
    let has_cookies = added.iter().any(|one| conflicts::is_dynamic_cookie(one));
    for line in section {
        let line = &conflicts::without_defaults(line, &added);
        match shared.is_empty() {
            true => text.push_str(line),
            false => text.push_str(&rename_acls(line, &shared)),
        }
        // haproxy derives a dynamic cookie only from an IP address.
        if let Some(path) =
            conflicts::socket(line).filter(|_| has_cookies && !line.contains(" cookie "))
        {
            let instance = path.rsplit('/').next().unwrap_or_default();
            text.push_str(&format!(" cookie {:016x}", fnv_1a(instance.bytes())));
        }
        text.push('\n');
        let Some((place, host)) = mark(line) else {
            continue;
        };
        if place == Place::Route && chosen.is_closed(host) {
            text.push_str("    http-request deny\n");
        }
        print(&added, section, proxy, text, refused);
        if place == Place::Frontend && !files.is_empty() {
            text.push_str(READ_AGAIN);
        }
    }
}

/// Writes the lines that are `added` to a `section` of the template.
fn print(
    added: &[&Line],
    section: &[&str],
    proxy: &Proxy<'_>,
    text: &mut String,
    refused: &mut Refused,
) {
    for line in added {
        let Line { file, number, .. } = line;
        match proxy.admit(line, section, added) {
            Ok(own) => {
                let indent = if is_section(&line.words[0]) {
                    "\n"
                } else {
                    "    "
                };
                text.push_str(&format!("{indent}{own} # {file}:{number}\n"));
            }
            Err(reason) => {
                refused.insert((Arc::clone(file), *number, reason));
            }
        }
    }
}

/// The names that the template and the operator both give to an ACL. haproxy would join the two, so that the operator's
/// `acl trusted` let clients forge their address.
fn shared_acls<'a>(section: &[&'a str], added: &[&Line]) -> BTreeSet<&'a str> {
    let names = section
        .iter()
        .filter_map(|line| line.trim_start().strip_prefix("acl "));
    let names = names.filter_map(|rest| rest.split(' ').next());
    let is_added = |name: &&str| {
        added
            .iter()
            .any(|one| matches!(&one.words[..], [first, own, ..] if first == "acl" && own == name))
    };
    names.filter(is_added).collect()
}

/// Gives those ACLs other names in a line of the template.
fn rename_acls(line: &str, names: &BTreeSet<&str>) -> String {
    let (mut before, mut expects_name) = ("", false);
    let words = line.split(' ').map(|word| {
        let name = word.trim_start_matches('!');
        let is_acl = (expects_name || before == "acl") && names.contains(name);
        expects_name = matches!(name, "if" | "unless" | "}") || (expects_name && name != "{");
        before = word;
        match is_acl {
            true => word.replacen(name, &format!("muster_{name}"), 1),
            false => word.to_owned(),
        }
    });
    Vec::from_iter(words).join(" ")
}

fn mark(line: &str) -> Option<(Place, &str)> {
    match line.strip_prefix(MARK)? {
        "global" => Some((Place::Global, ANY_HOST)),
        "frontend" => Some((Place::Frontend, ANY_HOST)),
        rest => Some((Place::Route, rest.strip_prefix("backend ")?)),
    }
}

fn refusal(words: &[&str], place: Place) -> Option<&'static str> {
    match (words, place) {
        (_, Place::Global) => None,
        ([first, ..], _) if is_section(first) => Some("only global.cfg may begin a section"),
        (["http-request", "allow", ..], _) => {
            Some("this would skip muster's later rules; write `http-request deny unless`")
        }
        (["http-request", "cache-use", ..], Place::Frontend) => {
            Some("the cache would answer before a route's protections; put this into backend.cfg")
        }
        (["http-request", action, ..], Place::Route) if REWRITES.contains(action) => {
            Some("the new path could be that of a protected route; put this into frontend.cfg")
        }
        (["use_backend" | "default_backend", ..], _) => Some(
            "routes choose the backend, which has their protections; register the server with a route",
        ),
        (["mode", mode], _) if *mode != "http" => Some("routes need `mode http`"),
        _ if words.contains(&"track-sc2") => {
            Some("muster.route.rate-limit uses this counter; write track-sc0 or track-sc1")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_addition_replaces_the_setting_for_a_newer_haproxy_unless_it_is_refused() {
        let template = "global\n.if version_atleast(3.4)\n    chroot /\n.endif\n    # Additions: global\n\
            .if version_atleast(3.5)\nhttp-hardening untrusted\n    all off\n.endif\nbackend a\n    server a ADDRESS\n";
        for (addition, address, expected) in [
            (
                "maxconn 5",
                "10.0.0.1:80",
                "chroot /, http-hardening untrusted, all off",
            ),
            (
                "chroot /srv",
                "10.0.0.1:80",
                "chroot /srv, http-hardening untrusted, all off",
            ),
            (
                "chroot /srv",
                "unix@/run/a",
                "chroot /, http-hardening untrusted, all off",
            ),
            (
                "http-hardening untrusted\nall on",
                "10.0.0.1:80",
                "chroot /, http-hardening untrusted, all on",
            ),
        ] {
            let lines = Haproxy::parse("global.cfg", Place::Global, addition).unwrap();
            let chosen = Chosen {
                files: vec![(Place::Global, ANY_HOST.to_owned(), lines)],
                closed: Vec::new(),
            };
            let text =
                Haproxy(&template.replace("ADDRESS", address)).merge(&chosen, &mut Refused::new());
            let settings: Vec<String> = (text
                .lines()
                .map(|line| split_words(line).unwrap().join(" ")))
            .filter(|line| {
                ["chroot", "http-hardening", "all"]
                    .iter()
                    .any(|word| line.starts_with(word))
            })
            .collect();
            assert_eq!(settings.join(", "), expected, "{text}");
        }
    }
}
