//! Pure: Reports which keys a render read, at which revisions and from which template lines, and lints these reads.

use std::collections::BTreeMap;

use store_client::mirror::Snapshot;
use syntax::secret::names_secret;

use crate::render::calls::{Call, Kind};
use crate::render::glob::Glob;
use crate::render::reads::{Read, ReadSet};
use crate::render::redact::{Secrets, name_of};
use crate::render::tree::Scope;

/// Longer values are truncated for display.
const VALUE_CHARS_MAX: usize = 60;

/// A key that a render has read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// The key, pattern or directory that the template requested.
    pub query: String,
    /// The key in the store; `None` if no key matched.
    pub key: Option<String>,
    /// The value, truncated and with secrets redacted.
    pub value: String,
    /// The revision of the key's last change.
    pub revision: i64,
    /// The template lines that read it, like `site.tmpl:3`.
    pub lines: Vec<String>,
}

/// Lists the keys that a render read, grouped by request.
pub fn rows(
    reads: &ReadSet,
    calls: &[Call],
    snapshot: &Snapshot,
    scope: &Scope,
    secrets: &Secrets,
) -> Vec<Row> {
    let (mut rows, calls) = (Vec::new(), by_request(calls));
    for read in reads.entries() {
        let lines = lines(&read, &calls);
        let before = rows.len();
        for (key, entry) in snapshot.prefix(scope.key(&read.literal_prefix()).as_bytes()) {
            let Some(path) = scope.path(key).filter(|path| read.covers(path)) else {
                continue;
            };
            let value = String::from_utf8_lossy(&entry.value);
            let value = truncate(&secrets.redact_key(&name_of("", path, &value), &value));
            rows.push(Row {
                query: describe_read(&read),
                key: Some(String::from_utf8_lossy(key).into_owned()),
                value,
                revision: entry.mod_revision,
                lines: lines.clone(),
            });
        }
        if rows.len() == before {
            rows.push(Row {
                query: describe_read(&read),
                key: None,
                value: String::new(),
                revision: 0,
                lines,
            });
        }
    }
    rows
}

fn describe_read(read: &Read<'_>) -> String {
    match read {
        Read::Key(path) => (*path).to_owned(),
        Read::Pattern(glob) => glob.text().to_owned(),
        Read::Names(path) => format!("names below {path}/"),
        Read::Tree(path) => format!("all below {path}/"),
    }
}

/// The calls by their kind and their literal path, in the form that a [`Read`] has.
type Requests<'a> = BTreeMap<(Kind, Option<String>), Vec<&'a Call>>;

fn by_request(calls: &[Call]) -> Requests<'_> {
    let mut requests = Requests::new();
    for call in calls {
        let path = call.path.as_deref().map(|path| match call.kind {
            Kind::Names | Kind::Tree => absolute(path).trim_end_matches('/').to_owned(),
            _ => absolute(path),
        });
        requests.entry((call.kind, path)).or_default().push(call);
    }
    requests
}

/// The lines of the calls whose literal path equals this read. Falls back to the calls with computed paths.
fn lines(read: &Read<'_>, calls: &Requests<'_>) -> Vec<String> {
    let (kind, path) = match *read {
        Read::Key(path) => (Kind::Key, path),
        Read::Pattern(glob) => (Kind::Pattern, glob.text()),
        Read::Names(path) => (Kind::Names, path),
        Read::Tree(path) => (Kind::Tree, path),
    };
    let literal = calls.get(&(kind, Some(path.to_owned())));
    let found = literal
        .or_else(|| calls.get(&(kind, None)))
        .map_or(&[][..], Vec::as_slice);
    let mut lines: Vec<String> = found
        .iter()
        .map(|call| format!("{}:{}", call.file, call.line))
        .collect();
    lines.dedup();
    lines
}

fn absolute(path: &str) -> String {
    format!("/{}", path.trim_start_matches('/'))
}

fn truncate(text: &str) -> String {
    let line = text.replace('\n', "\\n");
    match line.char_indices().nth(VALUE_CHARS_MAX) {
        Some((at, _)) => format!("{}…", &line[..at]),
        None => line,
    }
}

/// The first call that decrypts a value or reads a key whose name suggests a secret.
pub fn first_secret_call(calls: &[Call]) -> Option<&Call> {
    let is_named = |call: &Call| {
        call.path
            .as_deref()
            .is_some_and(|path| names_secret(path, "?"))
    };
    calls
        .iter()
        .find(|call| call.function.starts_with("cget") || is_named(call))
}

/// Checks a template's calls against the resource's `keys`. Returns `(is_error, message)` pairs.
pub fn lint_calls(calls: &[Call], keys: &[String]) -> Vec<(bool, String)> {
    let clean = |path: &str| absolute(path).trim_end_matches('/').to_owned();
    let keys: Vec<String> = keys.iter().map(|key| clean(key)).collect();
    let overlaps = |key: &str, call: &Call| {
        let Some(path) = &call.path else { return true };
        let start = match call.kind {
            Kind::Pattern => Glob::parse(&absolute(path))
                .map_or_else(|_| clean(path), |glob| glob.literal_prefix()),
            _ => clean(path),
        };
        let within = |inner: &str, outer: &str| {
            inner
                .strip_prefix(outer)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
        };
        match call.kind {
            Kind::Key => within(&start, key),
            // `/up*` may match `/upstream`.
            Kind::Pattern => start.starts_with(key) || key.starts_with(&start),
            _ => within(&start, key) || within(key, &start),
        }
    };
    let mut findings = Vec::new();
    for call in calls {
        let location = format!("{}:{}", call.file, call.line);
        if call.lacks_states {
            let text = "services returns only the instances that are up, but the template reads their state; to get the others \
                        too, pass state=\"all\", or \"all\" after the name in a Go template";
            findings.push((false, format!("{location}: {text}")));
        }
        if call.kind == Kind::Host {
            findings.push((
                false,
                format!(
                    "{location}: the result of {} can change without triggering a render",
                    call.function
                ),
            ));
        } else if let Some(path) = &call.path
            && !keys.iter().any(|key| overlaps(key, call))
        {
            findings.push((
                true,
                format!(
                    "{location}: {} reads {path}, which is not within keys",
                    call.function
                ),
            ));
        }
    }
    for key in &keys {
        let reads = |call: &Call| call.kind != Kind::Host && overlaps(key, call);
        if !calls.iter().any(reads) {
            let display_text = if key.is_empty() { "/" } else { key };
            findings.push((
                false,
                format!("keys has {display_text}, which no template reads"),
            ));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use crate::render::engine::EngineName;
    use bytes::Bytes;
    use store_client::mirror::KeyState;

    use super::*;
    use crate::render::calls::calls;
    use crate::render::tree::Reader;

    #[test]
    fn rows_name_key_revision_and_line() {
        let entries = [
            ("/p/a", "1", 3),
            ("/p/db/password", "hunter22", 5),
            ("/p/up/x", "2", 4),
        ];
        let entries = entries.map(|(key, value, revision)| {
            let entry = KeyState {
                value: Bytes::from(value),
                create_revision: revision,
                mod_revision: revision,
            };
            (Bytes::from(key), entry)
        });
        let snapshot = Snapshot::from_entries(9, entries.to_vec());
        let scope = Scope::new("/p", &["/".to_owned()]);
        let mut reader = Reader::new(snapshot.clone(), scope.clone());
        assert!(reader.get("/a").is_ok() && reader.get("/none").is_err());
        assert!(reader.get("/db/password").is_ok());
        assert_eq!(reader.gets("/up/*").unwrap().len(), 1);
        let reads = reader.finish().reads;
        let text =
            "{{getv \"/a\"}}\n{{getv \"/db/password\"}}{{getv $x}}\n{{range gets \"/up/*\"}}";
        let calls = calls(EngineName::GoTemplates, [("t.tmpl", text)]);
        let shown: Vec<String> = rows(&reads, &calls, &snapshot, &scope, &Secrets::default())
            .iter()
            .map(|row| {
                let key = row.key.as_deref().unwrap_or("-");
                format!(
                    "{} {key} {} {} {}",
                    row.query,
                    row.value,
                    row.revision,
                    row.lines.join(",")
                )
            })
            .collect();
        assert_eq!(
            shown,
            [
                "/a /p/a 1 3 t.tmpl:1",
                "/db/password /p/db/password [redacted] 5 t.tmpl:2",
                "/none -  0 t.tmpl:2",
                "/up/* /p/up/x 2 4 t.tmpl:3",
            ]
        );
    }

    #[test]
    fn lint_checks_calls_with_literal_arguments() {
        let text = "{{getv \"/a/x\"}}{{getv \"/b\"}}{{range gets \"/up*\"}}{{lookupIP \"h\"}}";
        let calls = calls(EngineName::GoTemplates, [("t.tmpl", text)]);
        let keys = ["/a", "/upstream", "/c"].map(str::to_owned);
        assert_eq!(
            lint_calls(&calls, &keys),
            [
                (
                    true,
                    "t.tmpl:1: getv reads /b, which is not within keys".to_owned()
                ),
                (
                    false,
                    "t.tmpl:1: the result of lookupIP can change without triggering a render"
                        .to_owned()
                ),
                (false, "keys has /c, which no template reads".to_owned()),
            ]
        );
        assert!(
            lint_calls(&calls, &["/".to_owned()])
                .iter()
                .all(|(fault, _)| !fault)
        );
    }
}
