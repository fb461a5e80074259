//! Pure: Puts additions into haproxy's configuration, at the comments that the template leaves for them. A backend's
//! additions follow its protections, and precede the change of the path and the settings from labels.

use std::collections::BTreeSet;

use catalog::route::ANY_HOST;

use super::{Chosen, Configuration};
use crate::decide::reload::haproxy::{is_section, split_words};
use crate::render::additions::Place;
use crate::render::directives::Fault;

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
    own: String,
    /// Further sections. They go to the end of the file, where `defaults` applies to them.
    sections: String,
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
        let mut lines = Lines::default();
        for (number, line) in (1..).zip(text.lines()) {
            let words = split_words(line).map_err(|reason| (number, reason))?;
            let words = Vec::from_iter(words.iter().map(String::as_str));
            if let Some(reason) = refusal(&words, place) {
                return Err((number, reason.to_owned()));
            }
            let (part, indent) = match words.first() {
                None => continue,
                Some(first) if is_section(first) => (&mut lines.sections, "\n"),
                Some(_) if lines.sections.is_empty() => (&mut lines.own, "    "),
                Some(_) => (&mut lines.sections, "    "),
            };
            part.extend([format!("{indent}{} # {name}:{number}\n", line.trim())]);
        }
        Ok(lines)
    }

    fn merge(self, chosen: &Chosen<Lines>) -> String {
        let mut text = String::new();
        for line in self.0.lines() {
            text.extend([line, "\n"]);
            let Some((place, host)) = mark(line) else {
                continue;
            };
            if place == Place::Route && chosen.is_closed(host) {
                text.push_str("    http-request deny\n");
            }
            // A later setting replaces an earlier one.
            let files = Vec::from_iter(chosen.at(place, host));
            text.extend(files.iter().rev().map(|one| one.own.as_str()));
            if place == Place::Frontend && !files.is_empty() {
                text.push_str(READ_AGAIN);
            }
        }
        text.extend(
            chosen
                .at(Place::Global, ANY_HOST)
                .map(|one| one.sections.as_str()),
        );
        text
    }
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
