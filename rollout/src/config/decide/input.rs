//! [pure] Reads the wanted values from the command line or from a file.
//! Values stay as they are written, and messages quote none, since any may be a secret.

use std::collections::BTreeMap;

use agent::Failure;
use catalog::change::VALUES_PREFIX;
use catalog::grant::OWN_KEYS;
use serde_yaml::Value;
use syntax::yaml::{self, Scalars};

/// Each key is read to find the difference.
const FILE_KEYS_MAX: usize = 10_000;

/// Values by key; `None` deletes the key.
pub(crate) type Wanted = BTreeMap<String, Option<String>>;

pub(crate) fn arguments(pairs: &[String], unset: &[String]) -> Result<Wanted, Failure> {
    let mut all = Vec::from_iter(unset.iter().map(|key| (key.clone(), None)));
    for (number, pair) in (1..).zip(pairs) {
        let invalid = || {
            Failure::usage(format!("argument {number} is not KEY=VALUE"))
                .hint("write it like /shop/workers=8")
        };
        let (key, value) = pair.split_once('=').ok_or_else(invalid)?;
        all.push((key.to_owned(), Some(value.to_owned())));
    }
    collect(all).map_err(Failure::usage)
}

/// A prefix with one slash at its end.
pub(crate) fn folder(prefix: &str) -> String {
    format!("{}/", prefix.trim_end_matches('/'))
}

pub(crate) fn file(prefix: &str, name: &str, bytes: Vec<u8>) -> Result<Wanted, Failure> {
    let read = || {
        let text = syntax::textfile::decode(bytes).map_err(|reason| reason.to_string())?;
        let pairs = if is_env(name, &text) {
            variables(&text)?
        } else {
            tree(&text)?
        };
        match pairs.len() {
            0 => Err("it has no setting".to_owned()),
            1..=FILE_KEYS_MAX => collect(
                pairs
                    .into_iter()
                    .map(|(name, value)| (folder(prefix) + &name, Some(value))),
            ),
            count => Err(format!(
                "it has {count} settings, and the limit is {FILE_KEYS_MAX}"
            )),
        }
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

/// Judges by the name, or else by the first line that is no comment.
fn is_env(name: &str, text: &str) -> bool {
    match name.to_ascii_lowercase().rsplit('.').next() {
        Some("env") => true,
        Some("json" | "yaml" | "yml") => false,
        _ => text
            .lines()
            .find(|line| !is_blank(line))
            .and_then(assignment)
            .is_some(),
    }
}

fn is_blank(line: &str) -> bool {
    line.trim().is_empty() || line.trim_start().starts_with('#')
}

/// Nested names become paths, as in confd's file backend.
fn tree(text: &str) -> Result<Vec<(String, String)>, String> {
    let value =
        yaml::parse(text, &|_| Scalars::Text).map_err(|error| yaml::describe(&error, text))?;
    let mut pairs = Vec::new();
    match &value {
        Value::Null => {}
        Value::Mapping(_) => flatten("", &value, &mut pairs)?,
        _ => return Err("expected names with values, such as `workers: 8`".to_owned()),
    }
    Ok(pairs)
}

/// Unlike that backend, it refuses what it would have to skip or guess. `path` is empty or begins with a slash.
fn flatten(path: &str, value: &Value, pairs: &mut Vec<(String, String)>) -> Result<(), String> {
    let name = path.get(1..).unwrap_or_default();
    match value {
        Value::String(text) => pairs.push((name.to_owned(), text.clone())),
        Value::Sequence(list) => {
            for (index, value) in list.iter().enumerate() {
                flatten(&format!("{path}/{index}"), value, pairs)?;
            }
        }
        Value::Mapping(map) => {
            for (inner, value) in map {
                let inner = inner
                    .as_str()
                    .ok_or_else(|| format!("a name below {name:?} is not text"))?;
                flatten(&format!("{path}/{}", inner.trim_matches('/')), value, pairs)?;
            }
        }
        Value::Null => return Err(format!("{name} has no value; write \"\" for an empty one")),
        _ => return Err(format!("{name} has a tag; write its value as plain text")),
    }
    Ok(())
}

fn assignment(line: &str) -> Option<(&str, &str)> {
    let (name, value) = line.split_once('=')?;
    let name = name.trim().trim_start_matches("export ").trim_start();
    (!name.is_empty()
        && name
            .chars()
            .all(|letter| letter.is_alphanumeric() || "_-./".contains(letter)))
    .then_some((name, value))
}

/// Reads a `.env` file as Compose does, except that `$` is an ordinary character.
fn variables(text: &str) -> Result<Vec<(String, String)>, String> {
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    let (mut lines, mut pairs) = ((1..).zip(text.lines()), Vec::new());
    while let Some((number, line)) = lines.find(|(_, line)| !is_blank(line)) {
        let (name, value) =
            assignment(line).ok_or_else(|| format!("line {number} is not NAME=value"))?;
        let value = match value.trim_start().chars().next() {
            Some(quote @ ('"' | '\'')) => {
                let rest = std::iter::once(&value.trim_start()[1..])
                    .chain(lines.by_ref().map(|(_, line)| line));
                unquote(quote, rest).ok_or_else(|| {
                    format!("the value in line {number} does not end with its quote")
                })?
            }
            _ => {
                let comment = [" #", "\t#"]
                    .iter()
                    .filter_map(|mark| value.find(mark))
                    .min();
                value[..comment.unwrap_or(value.len())].trim().to_owned()
            }
        };
        pairs.push((name.to_owned(), value));
    }
    Ok(pairs)
}

/// Takes lines up to the closing quote.
fn unquote<'a>(quote: char, lines: impl Iterator<Item = &'a str>) -> Option<String> {
    let mut value = String::new();
    for line in lines {
        let mut letters = line.chars();
        while let Some(letter) = letters.next() {
            match letter {
                _ if letter == quote => return is_blank(letters.as_str()).then_some(value),
                '\\' if quote == '"' => match letters.next() {
                    Some('n') => value.push('\n'),
                    Some('t') => value.push('\t'),
                    Some(plain @ ('"' | '\\')) => value.push(plain),
                    other => value.extend(std::iter::once('\\').chain(other)),
                },
                _ => value.push(letter),
            }
        }
        value.push('\n');
    }
    None
}
