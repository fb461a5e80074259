//! Recognises mistyped `muster.*` labels, and suggests the right name.
//! Such a label may be meant as a protection, so `routes/native.rs` closes the container's routes.

use syntax::spelling::nearest;

use super::{CHECK_LABELS, CONTAINER_LABELS, PORT_LABELS, PREFIX};
use crate::rules::routes::{HEADER_LABELS, ROUTE_LABELS};

const NAME: &str = "muster";
/// Words in the names of labels that give a route, protect it or keep a container from being registered, in any proxy.
const PROTECTING: [&str; 12] = [
    "allow",
    "auth",
    "authentication",
    "authorization",
    "basicauth",
    "disable",
    "enable",
    "forwardauth",
    "password",
    "policy",
    "route",
    "whitelist",
];
/// The first words of the keys that are followed by further words.
const GROUPS: [&str; 3] = ["check", "meta", "ports"];

/// Whether two words are the same apart from one added, missing, changed or swapped letter.
pub(crate) fn is_typo(word: &str, known: &str) -> bool {
    let (word, known) = (word.as_bytes(), known.as_bytes());
    let same = word.iter().zip(known).take_while(|(a, b)| a == b).count();
    match (&word[same..], &known[same..]) {
        ([], []) => false,
        ([a, b, rest @ ..], [c, d, other @ ..]) if (a, b, rest) == (d, c, other) => true,
        (word, known) => {
            let (shorter_word, shorter_known) = (word.get(1..), known.get(1..));
            shorter_word == Some(known)
                || shorter_known == Some(word)
                || shorter_word == shorter_known
        }
    }
}

/// A label's name for a message. A colon in place of `=` makes the value, which may be a secret, a part of the name.
pub(crate) fn without_value(label: &str) -> String {
    let split = label.split_once(':');
    split.map_or_else(|| label.to_owned(), |(name, _)| format!("{name}:…"))
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    let all = text.split(|char: char| !char.is_alphanumeric());
    all.filter(|word| !word.is_empty())
}

/// For a label without the exact prefix: the key that follows its attempt at that prefix, with dots between the words.
/// A protection counts without any prefix. `None` if the label belongs to another program, like `master.name`, or `muster-deploy.copy-of` of `muster deploy`.
pub(super) fn intended_key(label: &str) -> Option<String> {
    let label = label.to_ascii_lowercase();
    if let Some(key) = label.trim_start().strip_prefix(PREFIX) {
        return Some(key.to_owned());
    }
    if [
        "route.auth",
        "route.allow",
        "route.forward-auth",
        "route.policy",
    ]
    .contains(&label.as_str())
    {
        return Some(label);
    }
    let all: Vec<&str> = words(&label).collect();
    all.iter().enumerate().find_map(|(index, word)| {
        let is_mistyped = *word != "master" && is_typo(word, NAME);
        let joined = is_mistyped.then_some("").or(word.strip_prefix(NAME))?;
        let rest = words(joined).chain(all[index + 1..].iter().copied());
        let rest: Vec<&str> = rest.collect();
        let next = *rest.first()?;
        let is_known = if index == 0 {
            let keys = CONTAINER_LABELS.iter().chain(&PORT_LABELS);
            let mut known = keys.chain(&ROUTE_LABELS).chain(&GROUPS);
            known.any(|key| {
                words(key)
                    .next()
                    .is_some_and(|first| first == next || is_typo(next, first))
            }) || next.starts_with("route")
        } else {
            // As in `com.muster.route.auth`. Other labels have the name of a router or a project at this place.
            ["enable", "route"].contains(&next)
        };
        is_known.then(|| rest.join("."))
    })
}

/// The known key that is meant by `key`, which may be known itself.
fn suggestion(key: &str) -> Option<String> {
    let plain = CONTAINER_LABELS.iter().chain(&PORT_LABELS);
    let mut known: Vec<String> = plain.map(ToString::to_string).collect();
    known.extend(ROUTE_LABELS.map(|option| format!("route.{option}")));
    known.extend(CHECK_LABELS.map(|option| format!("check.{option}")));
    let key = key.to_ascii_lowercase();
    // An option may lack its group.
    let grouped = format!("route.{key}");
    let exact = [&key, &grouped]
        .into_iter()
        .find(|name| known.contains(name));
    let near = || nearest(&key, known.iter().map(String::as_str)).map(str::to_owned);
    exact.cloned().or_else(near)
}

/// Whether an unknown key may be meant as a protection, a route or `enable`.
pub(super) fn resembles_protection(key: &str) -> bool {
    let name = key
        .split(':')
        .next()
        .unwrap_or_default()
        .to_ascii_lowercase();
    // A port may have any name.
    let of_port = name
        .strip_prefix("ports.")
        .and_then(|rest| rest.split_once('.'));
    let name = of_port.map_or(name.as_str(), |(_, rest)| rest);
    let resembles = |word: &str| {
        // `author` is no `auth`.
        let is_part = |known: &str| word == known || (known != "auth" && word.contains(known));
        PROTECTING
            .into_iter()
            .any(|known| is_part(known) || is_typo(word, known))
    };
    words(name).any(resembles)
}

/// Returns the hint for a label whose prefix is mistyped. `key` is its [`intended_key`].
pub(super) fn wrong_prefix(key: &str) -> String {
    match suggestion(key) {
        Some(name) => format!("did you mean {PREFIX}{name}?"),
        None => format!("muster's labels begin with {PREFIX} in lower case"),
    }
}

/// Returns the hint for an unknown key, with a suggestion if one is close. `prefix` precedes the key in its label.
pub(super) fn unknown(prefix: &str, key: &str) -> String {
    if key.contains(':') {
        return "write = between the name and the value".to_owned();
    }
    if let Some(option) = key.strip_prefix("route.") {
        return match nearest(option, ROUTE_LABELS.into_iter()) {
            Some(name) => format!("did you mean {prefix}route.{name}?"),
            None => format!(
                "expected one of {}, {}<name>",
                ROUTE_LABELS.join(", "),
                HEADER_LABELS.join("<name>, ")
            ),
        };
    }
    let last = key.rsplit_once("check.").map_or(key, |(_, last)| last);
    let known = CONTAINER_LABELS
        .iter()
        .chain(&PORT_LABELS)
        .chain(&CHECK_LABELS);
    let near = nearest(last, known.copied()).map(str::to_owned);
    let whole = suggestion(key)
        .filter(|_| last == key)
        .map(|name| format!("{prefix}{name}"));
    match whole.or(near) {
        Some(name) => format!("did you mean {name}?"),
        None => format!(
            "expected one of {}, {}, meta.<key>, check.<key>, ports.<name>.<key>",
            CONTAINER_LABELS.join(", "),
            PORT_LABELS.join(", ")
        ),
    }
}
