//! Pure: says what another binary would change on this host, from the results of `registrator plan` and `confd diff`.
//! A change is a warning, and so is a comparison that fails. No line has a secret.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use catalog::record::Record;
use catalog::route::Route;
use catalog::text::plural;
use registrator::plan::Change;
use registrator::rules::explain::comparable_record;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use syntax::secret::{hide, hide_credentials};
use verdict::{Finding, Severity};

const RECORDS_HINT: &str = "the new binary's `explain CONTAINER` says why, and CHANGELOG.md has the upgrade steps. The files that \
                            list these services will change too";
const FILES_HINT: &str = "--diff shows the lines, and CHANGELOG.md has the upgrade steps";

/// A [`Finding`] that one process can pass to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Line {
    check: Check,
    severity: Severity,
    /// The service, route or file; empty if the line is about the agent as a whole.
    subject: String,
    text: String,
    hint: String,
    /// For `--diff`.
    pub(super) difference: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Check {
    Agents,
    Services,
    Routes,
    Files,
}

impl Line {
    fn new(check: Check, severity: Severity, text: impl Into<String>) -> Self {
        Self {
            check,
            severity,
            subject: String::new(),
            text: hide_credentials(&text.into()),
            hint: String::new(),
            difference: String::new(),
        }
    }

    pub fn skipped(check: Check, text: impl Into<String>) -> Self {
        Self::new(check, Severity::Skipped, text)
    }

    pub fn warning(check: Check, text: impl Into<String>) -> Self {
        Self::new(check, Severity::Warning, text)
    }

    /// A comparison that has failed.
    #[must_use]
    pub fn failed(check: Check, what: &str, reason: &str) -> Self {
        let reason = reason.trim().replace('\n', "; ");
        Self::warning(check, format!("{what} could not be checked: {reason}"))
    }

    /// Flags or a configuration file that this binary does not accept.
    #[must_use]
    pub fn refused(reason: &str) -> Self {
        let text = format!("this binary would not start with its settings: {reason}");
        Self::new(Check::Agents, Severity::Error, text)
    }

    /// `difference` is a unified diff, and then a sentence for each other change, such as that of the mode. The file of
    /// the built-in proxy is muster's own and changes with most versions, so that is only a note.
    #[must_use]
    pub fn changed_file(file: &str, difference: String, is_built_in: bool) -> Self {
        let hunks = difference
            .lines()
            .skip_while(|line| !line.starts_with("@@"));
        let count = |sign| hunks.clone().filter(|line| line.starts_with(sign)).count();
        let mut parts = Vec::new();
        if let (added, removed) = (count('+'), count('-'))
            && added + removed > 0
        {
            parts.push(format!(
                "{} added, {removed} removed",
                plural(added, "line")
            ));
        }
        let is_sentence = |line: &&str| !line.starts_with([' ', '+', '-', '@', '\\']);
        let sentences = difference.lines().rev().take_while(is_sentence);
        parts.extend(sentences.map(|line| line.replace(&format!(" for {file}"), "")));
        if parts.is_empty() {
            parts.push("it would be created, or get another owner or group".to_owned());
        }
        let parts = parts.join("; ");
        let line = if is_built_in {
            let text =
                format!("the built-in proxy would reload, because {file} would change: {parts}");
            Self::new(Check::Files, Severity::Note, text)
        } else {
            Self::warning(Check::Files, format!("{file} would change: {parts}"))
        };
        Self {
            difference,
            ..line.about(file)
        }
    }

    #[must_use]
    pub fn about(self, subject: &str) -> Self {
        let subject = subject.to_owned();
        Self { subject, ..self }
    }

    #[must_use]
    pub fn with_hint(self, hint: impl Into<String>) -> Self {
        let hint = hint.into();
        Self { hint, ..self }
    }

    /// Names the agent in a line that has no other subject.
    #[must_use]
    pub fn of_agent(mut self, agent: &str) -> Self {
        if self.subject.is_empty() {
            self.text = format!("{agent}: {}", self.text);
        }
        self
    }

    pub(super) fn to_finding(&self) -> Finding {
        let (check, kind) = match self.check {
            Check::Agents => ("agents", "agent"),
            Check::Services => ("services", "service"),
            Check::Routes => ("routes", "route"),
            Check::Files => ("files", "file"),
        };
        Finding {
            severity: self.severity,
            ..Finding::warning(check, &self.text, &self.hint).about(kind, &self.subject)
        }
    }
}

/// Completes the lines about those of `total` files that are not up to date.
#[must_use]
pub fn of_files(total: usize, mut lines: Vec<Line>) -> Vec<Line> {
    if let Some(last) = lines.iter_mut().rfind(|line| !line.difference.is_empty()) {
        FILES_HINT.clone_into(&mut last.hint);
    }
    let same = total.saturating_sub(lines.len());
    let text = if lines.is_empty() {
        format!(
            "no file or mode would change ({} compared)",
            plural(total, "file")
        )
    } else {
        format!("{} would stay the same", plural(same, "other file"))
    };
    if lines.is_empty() || same > 0 {
        lines.push(Line::new(Check::Files, Severity::Ok, text));
    }
    lines
}

/// The lines about a plan that has compared this many keys.
#[must_use]
pub fn of_records(keys: usize, changes: &[Change]) -> Vec<Line> {
    if changes.is_empty() {
        let text = format!(
            "no service or route would change ({} compared)",
            plural(keys, "key")
        );
        return vec![Line::new(Check::Services, Severity::Ok, text)];
    }
    let mut lines = Vec::new();
    // A record that gets another name has another key, and keeps its id.
    let mut records: BTreeMap<String, [Option<Record>; 2]> = BTreeMap::new();
    for Change { key, old, new } in changes {
        let parsed = [old, new].map(|value| comparable_record(value.as_ref()?.as_bytes()));
        if parsed.iter().all(Option::is_none) {
            let verb = match (old, new) {
                (None, _) => "be added",
                (_, None) => "be deleted",
                _ => "get another value",
            };
            lines.push(
                Line::warning(Check::Services, format!("the key {key} would {verb}")).about(key),
            );
        }
        for (side, record) in parsed.into_iter().enumerate() {
            if let Some(record) = record {
                let pair = records.entry(record.id.clone()).or_default();
                pair[side] = Some(record);
            }
        }
    }
    for [old, new] in records.values() {
        lines.extend(of_instance(old.as_ref(), new.as_ref()));
        lines.extend(of_routes(old.as_ref(), new.as_ref()));
    }
    if lines.is_empty() {
        let text = format!(
            "{} would move to other keys",
            plural(records.len(), "record")
        );
        lines.push(Line::warning(Check::Services, text));
    }
    lines.sort_by(|one, other| (one.check, &one.subject).cmp(&(other.check, &other.subject)));
    // A long list of routes is shortened at its end.
    let last = lines.iter().rposition(|line| line.check == Check::Services);
    if let Some(line) = lines.get_mut(last.unwrap_or(0)) {
        RECORDS_HINT.clone_into(&mut line.hint);
    }
    lines
}

fn of_instance(old: Option<&Record>, new: Option<&Record>) -> Option<Line> {
    let record = old.or(new)?;
    let (service, instance) = (&record.name, instance(record));
    let text = match (old, new) {
        (Some(old), Some(new)) if old.wait().is_none() && new.wait().is_some() => {
            format!("{instance} would wait for the name {}", new.name)
        }
        (Some(old), Some(new)) => {
            let [old, new] = [old, new].map(|record| Record {
                routes: Vec::new(),
                ..record.clone()
            });
            let show = |(name, values): (String, [Option<Value>; 2])| {
                let [old, new] = values.map(|value| match value {
                    Some(Value::String(text)) => hide(&name, &text),
                    Some(value) => hide(&name, &value.to_string()),
                    None => "unset".to_owned(),
                });
                format!("{name} {old} -> {new}")
            };
            let fields: Vec<_> = changed_fields(&old, &new).map(show).collect();
            if fields.is_empty() {
                return None;
            }
            format!(
                "{service} would change for {instance}: {}",
                fields.join(", ")
            )
        }
        (Some(_), None) => format!("{service} would lose {instance}"),
        (None, _) => format!("{service} would get {instance}"),
    };
    Some(Line::warning(Check::Services, text).about(service))
}

/// Names a changed option without its values, which may be secret.
fn of_routes<'a>(old: Option<&'a Record>, new: Option<&'a Record>) -> Vec<Line> {
    let instance = old.or(new).map(instance).unwrap_or_default();
    let mut routes: BTreeMap<_, [Option<&Route>; 2]> = BTreeMap::new();
    for (side, record) in [old, new].into_iter().enumerate() {
        for route in record.iter().flat_map(|record| &record.routes) {
            routes.entry(route.match_key()).or_default()[side] = Some(route);
        }
    }
    let describe = |[old, new]: [Option<&Route>; 2]| {
        let route = old.or(new).filter(|_| old != new)?;
        let text = match (old, new, new.and_then(Route::closed_reason)) {
            (_, None, _) => format!("{route} would no longer lead to {instance}"),
            (.., Some(reason)) => format!("{route} would be closed for {instance}: {reason}"),
            (None, ..) => format!("{route} would lead to {instance}"),
            (Some(old), Some(new), None) => {
                let option = |(name, _): (String, _)| {
                    let name = name.trim_start_matches("options.");
                    name.split('.').next().unwrap_or(name).to_owned()
                };
                let options: BTreeSet<_> = changed_fields(old, new).map(option).collect();
                let options: Vec<_> = options.into_iter().collect();
                format!(
                    "{route} would change for {instance}: {}",
                    options.join(", ")
                )
            }
        };
        Some(Line::warning(Check::Routes, text).about(&route.to_string()))
    };
    routes.into_values().filter_map(describe).collect()
}

/// Such as `shop-web-1 at 172.17.0.2:80`.
fn instance(record: &Record) -> String {
    let container = record.container.as_ref();
    let name = container.map_or(&record.id, |container| &container.name);
    format!("{name} at {}", SocketAddr::new(record.address, record.port))
}

/// The JSON fields that differ, by names such as `meta.zone`, with both values.
fn changed_fields<T: Serialize>(
    old: &T,
    new: &T,
) -> impl Iterator<Item = (String, [Option<Value>; 2])> + use<T> {
    let mut fields: BTreeMap<String, [Option<Value>; 2]> = BTreeMap::new();
    for (side, whole) in [old, new].into_iter().enumerate() {
        let mut open = vec![(
            String::new(),
            serde_json::to_value(whole).unwrap_or_default(),
        )];
        while let Some((path, value)) = open.pop() {
            if let Value::Object(object) = value {
                let prefix = if path.is_empty() { path } else { path + "." };
                open.extend(
                    object
                        .into_iter()
                        .map(|(name, value)| (format!("{prefix}{name}"), value)),
                );
            } else {
                fields.entry(path).or_default()[side] = Some(value);
            }
        }
    }
    fields.into_iter().filter(|(_, [old, new])| old != new)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The key and the value of a record with these further fields.
    fn record(fields: &Value) -> (String, String) {
        let mut record = json!({
            "version": 1, "id": "h1:web-1:80", "instance": "a", "name": "web", "node": "h1", "address": "10.0.0.2",
            "addresses": [{"address": "10.0.0.2", "family": "ipv4"}], "port": 80, "proto": "tcp", "port_name": "80",
            "weight": 100, "priority": 10, "state": "up", "tags": [], "meta": {}, "updated_at": "",
            "container": {"id": "1", "name": "web-1", "image": "web", "port": 80, "started_at": ""},
        });
        for (name, value) in fields.as_object().unwrap() {
            record[name] = value.clone();
        }
        (
            format!("/services/{}/a", record["name"].as_str().unwrap()),
            record.to_string(),
        )
    }

    fn texts(lines: &[Line]) -> String {
        let texts: Vec<_> = lines.iter().map(|line| line.text.as_str()).collect();
        texts.join("\n").replace("web-1 at 10.0.0.2:80", "IT")
    }

    #[test]
    fn each_change_of_a_record_is_named_without_its_secrets() {
        let route = |options: Value| json!({"routes": [{"host": "shop.test", "path": "/", "options": options}]});
        let user = |hash: &str| {
            route(json!({"auth": {"users": {"ann": format!("{{SHA}}{}=", hash.repeat(27))}}}))
        };
        let (plain, routed) = (json!({}), route(json!({})));
        for (old, new, expected) in [
            (
                Value::Null,
                routed.clone(),
                "web would get IT\nshop.test would lead to IT",
            ),
            (
                routed.clone(),
                Value::Null,
                "web would lose IT\nshop.test would no longer lead to IT",
            ),
            (
                routed.clone(),
                plain.clone(),
                "shop.test would no longer lead to IT",
            ),
            (
                routed,
                route(json!({"auth": {"reason": "a label is mistyped"}})),
                "shop.test would be closed for IT: a label is mistyped",
            ),
            (user("a"), user("b"), "shop.test would change for IT: auth"),
            (
                plain.clone(),
                json!({"origin": {"waits": {"reason": "taken"}, "secondary": true}}),
                "IT would wait for the name web",
            ),
            (
                plain.clone(),
                json!({"name": "shop"}),
                "web would change for IT: name web -> shop",
            ),
            (
                json!({"origin": {"bridge": "02:42"}, "updated_at": "earlier"}),
                json!({"origin": {"secondary": true, "owns_name": true}}),
                "web would change for IT: origin.secondary unset -> true",
            ),
            (
                json!({"meta": {"password": "hunter2hunter2"}}),
                plain,
                "web would change for IT: meta.password [redacted] -> unset",
            ),
        ] {
            let mut changes: BTreeMap<String, [Option<String>; 2]> = BTreeMap::new();
            for (side, fields) in [old, new]
                .iter()
                .enumerate()
                .filter(|(_, fields)| !fields.is_null())
            {
                let (key, value) = record(fields);
                changes.entry(key).or_default()[side] = Some(value);
            }
            let changes: Vec<_> = changes
                .into_iter()
                .map(|(key, [old, new])| Change { key, old, new })
                .collect();
            let lines = of_records(1, &changes);
            assert_eq!(texts(&lines), expected);
            assert!(lines.iter().all(|line| line.severity == Severity::Warning));
            assert_eq!(lines[0].hint, RECORDS_HINT);
        }
    }

    #[test]
    fn a_key_of_another_layout_is_named_without_its_value() {
        let (key, old) = ("/web/a".to_owned(), Some("10.0.0.2:80".to_owned()));
        let lines = of_records(
            1,
            &[Change {
                key,
                old,
                new: None,
            }],
        );
        assert_eq!(texts(&lines), "the key /web/a would be deleted");
    }

    #[test]
    fn lines_modes_and_removals_of_a_file_are_named() {
        let lines = "--- /a\n+++ /a (rendered)\n@@ -1,2 +1,3 @@\n x\n--- y\n+z\n+\n";
        let mode = "mode 0644 -> 0600 for /a\n";
        for (difference, expected) in [
            (lines.to_owned(), "2 lines added, 1 removed"),
            (mode.to_owned(), "mode 0644 -> 0600"),
            (
                format!("{lines}{mode}"),
                "2 lines added, 1 removed; mode 0644 -> 0600",
            ),
            ("/a is removed\n".to_owned(), "/a is removed"),
            (
                String::new(),
                "it would be created, or get another owner or group",
            ),
        ] {
            let line = Line::changed_file("/a", difference, false);
            assert_eq!(line.text, format!("/a would change: {expected}"));
            assert_eq!(line.severity, Severity::Warning);
        }
    }

    #[test]
    fn neither_no_change_nor_a_reload_of_the_built_in_proxy_is_a_warning() {
        let reload = Line::changed_file("/a", "@@ -1 +1 @@\n-x\n+y\n".to_owned(), true);
        let lines = [
            of_records(3, &[]),
            of_files(1, Vec::new()),
            of_files(3, vec![reload]),
        ]
        .concat();
        assert_eq!(
            texts(&lines),
            "no service or route would change (3 keys compared)\nno file or mode would change (1 file compared)\n\
             the built-in proxy would reload, because /a would change: 1 line added, 1 removed\n2 other files would stay the same"
        );
        assert!(!lines.iter().any(|line| line.to_finding().is_warning()));
    }
}
