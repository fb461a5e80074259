//! [pure] Reads the wanted values from the command line or from a file.
//! Values stay as they are written, and messages quote none, since any may be a secret.

use std::collections::{BTreeMap, BTreeSet};

use agent::Failure;
use catalog::change::VALUES_PREFIX;
use catalog::grant::OWN_KEYS;
use serde_yaml::Value;
use syntax::dotenv::{self, Dialect};
use syntax::yaml::{self, Scalars, Size};

/// Each key is read to find the difference.
const FILE_KEYS_MAX: usize = 10_000;
/// Ten items for each key, and twice the longest file. Reading that much takes about 70 MiB.
const FILE_SIZE_MAX: Size = Size {
    items: 10 * FILE_KEYS_MAX,
    bytes: 16 << 20,
};

/// Values by key; `None` deletes the key.
pub(crate) type Wanted = BTreeMap<String, Option<String>>;

/// What a file asks for.
#[derive(Debug, Default)]
pub(crate) struct File {
    pub(crate) wanted: Wanted,
    /// The key of each list, below which its positions are.
    pub(super) lists: BTreeSet<String>,
}

impl File {
    /// Names each value in which a backslash has probably become a control character by mistake.
    pub(crate) fn escape_warnings(&self) -> impl Iterator<Item = String> {
        self.wanted.iter().filter_map(|(key, value)| {
            let char = unintended_control(value.as_ref()?)?;
            Some(format!(
                "the value of {key} has the control character U+{:04X}. In double quotes, a backslash starts an escape; \
                 to keep it, use single quotes or write it twice",
                u32::from(char)
            ))
        })
    }
}

/// A file's names, each with a slash before it.
#[derive(Default)]
struct Names {
    values: Vec<(String, String)>,
    lists: Vec<String>,
}

impl Names {
    fn add(&mut self, path: String, value: String) -> Result<(), String> {
        if self.values.len() == FILE_KEYS_MAX {
            return Err(format!("it exceeds the limit of {FILE_KEYS_MAX} settings"));
        }
        self.values.push((path, value));
        Ok(())
    }
}

pub(crate) fn arguments(pairs: &[String], unset: &[String]) -> Result<Wanted, Failure> {
    let mut all = Vec::from_iter(unset.iter().map(|key| (key.clone(), None)));
    for (number, pair) in (1..).zip(pairs) {
        let invalid = || {
            Failure::usage(format!("argument {number} is not KEY=VALUE"))
                .hint("write it like /shop/workers=8; --from-file KEY=- reads a value from standard input")
        };
        let (key, value) = pair.split_once('=').ok_or_else(invalid)?;
        all.push((key.to_owned(), Some(value.to_owned())));
    }
    collect(all).map_err(Failure::usage)
}

/// Turns `KEY=FILE` into `KEY=VALUE`. A single line loses its line end, and a longer text such as a PEM key keeps it.
pub(crate) fn pair_from_file(
    argument: &str,
    read: impl FnOnce(&str) -> Result<Vec<u8>, Failure>,
) -> Result<String, Failure> {
    let (key, path) = argument.split_once('=').ok_or_else(|| {
        Failure::usage("--from-file takes KEY=FILE")
            .hint("write it like /shop/API_KEY=key.txt, or with - for standard input")
    })?;
    let text = syntax::textfile::decode(read(path)?)
        .map_err(|reason| Failure::new(format!("the value for {key} {reason}")))?;
    let value = match text.lines().collect::<Vec<_>>()[..] {
        // The command before a pipe has probably failed.
        [] | [""] => {
            return Err(
                Failure::new(format!("the value for {key} is empty")).hint(format!(
                    "no key was changed; for an empty value, write {key}="
                )),
            );
        }
        [line] => line,
        _ => &text,
    };
    Ok(format!("{key}={value}"))
}

/// A prefix with one slash at its end.
pub(crate) fn folder(prefix: &str) -> String {
    format!("{}/", prefix.trim_end_matches('/'))
}

pub(crate) fn file(prefix: &str, name: &str, bytes: Vec<u8>) -> Result<File, Failure> {
    let read = || {
        let text = syntax::textfile::decode(bytes).map_err(|reason| reason.to_string())?;
        let Names { values, lists } = if is_env(name, &text) {
            variables(text)?
        } else {
            tree(&text)?
        };
        if values.is_empty() && lists.is_empty() {
            return Err("it has no setting".to_owned());
        }
        let key = |path: String| format!("{}{path}", prefix.trim_end_matches('/'));
        Ok(File {
            wanted: collect(
                values
                    .into_iter()
                    .map(|(path, value)| (key(path), Some(value))),
            )?,
            lists: lists.into_iter().map(key).collect(),
        })
    };
    read().map_err(|reason| Failure::new(format!("{name}: {reason}")).hint("no key was changed"))
}

pub(crate) fn collect(
    pairs: impl IntoIterator<Item = (String, Option<String>)>,
) -> Result<Wanted, String> {
    let mut wanted = Wanted::new();
    for (key, value) in pairs {
        let problem = match () {
            () if !key.starts_with('/') => {
                "does not begin with a slash, so no template can read it"
            }
            () if key.ends_with('/') || key.contains("//") => "has an empty name in its path",
            () if key.contains(char::is_control) || key.trim() != key => {
                "has a control character, or a space at its end"
            }
            () if key.starts_with(OWN_KEYS) || key.starts_with(VALUES_PREFIX) => {
                "is one of muster's own"
            }
            () if wanted.insert(key.clone(), value).is_some() => "is given twice",
            () => continue,
        };
        return Err(format!("the key {key:?} {problem}"));
    }
    Ok(wanted)
}

/// Tabs and line breaks are usually intended, except in a Windows path such as `"C:\temp\new"`.
fn unintended_control(value: &str) -> Option<char> {
    let is_path = match value.as_bytes() {
        [b'\\', ..] => true,
        // Indented text after a name of one letter is no path.
        [_, b':', b'\n', b' ' | b'-', ..] => false,
        [b'A'..=b'Z' | b'a'..=b'z', b':', next, ..] | [b'.', b'.', next, ..] | [b'.', next, ..] => {
            *next == b'\\' || next.is_ascii_control()
        }
        _ => false,
    };
    value
        .chars()
        .find(|char| char.is_control() && (is_path || !"\t\n\r".contains(*char)))
}

/// Judges by the name, or else by the first line that is no comment.
fn is_env(name: &str, text: &str) -> bool {
    match name.to_ascii_lowercase().rsplit('.').next() {
        Some("env") => true,
        Some("json" | "yaml" | "yml") => false,
        _ => {
            let mut lines = text
                .lines()
                .flat_map(|line| line.split('\r'))
                .map(str::trim);
            let first = lines.find(|line| !line.is_empty() && !line.starts_with('#'));
            // `NAME: value` alone is more likely YAML.
            let name = first.and_then(|line| line.split_inclusive('=').next());
            name.filter(|name| name.ends_with('=') && !name.contains(':') && !name.starts_with('['))
                .and_then(|name| dotenv::entries(name, Dialect::Settings).next())
                .is_some_and(|entry| entry.is_ok())
        }
    }
}

/// Nested names become paths, as in confd's file backend. Unlike that, it refuses what it would have to skip or guess.
fn tree(text: &str) -> Result<Names, String> {
    yaml::check(text, FILE_SIZE_MAX)?;
    let document =
        yaml::parse(text, &|_| Scalars::Text).map_err(|error| yaml::describe(&error, text))?;
    let mut names = Names::default();
    match document {
        Value::Null => return Ok(names),
        Value::Mapping(_) => {}
        _ => return Err("expected names with values, such as `workers: 8`".to_owned()),
    }
    yaml::walk(&document, FILE_SIZE_MAX.bytes, &mut |path, _, value| {
        let name = path.get(1..).unwrap_or_default();
        match value {
            Value::String(text) => names.add(path.to_owned(), text.clone())?,
            Value::Sequence(_) => names.lists.push(path.to_owned()),
            Value::Mapping(_) => {}
            Value::Null => return Err(format!("{name} has no value; write \"\" for an empty one")),
            _ => return Err(format!("{name} has a tag; write its value as plain text")),
        }
        Ok(())
    })?;
    Ok(names)
}

/// A stored value does not depend on the line ends of the system that saved the file.
fn variables(mut text: String) -> Result<Names, String> {
    if text.contains('\r') {
        text = text.replace("\r\n", "\n");
        text = text.replace('\r', "\n");
    }
    let mut names = Names::default();
    for entry in dotenv::entries(&text, Dialect::Settings) {
        let entry = entry.map_err(|error| error.to_string())?;
        names.add(format!("/{}", entry.name), entry.value.unwrap_or_default())?;
    }
    Ok(names)
}
