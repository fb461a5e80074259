//! Pure: Compatibility with the original confd's resource files: key names are case-insensitive, and unknown keys are
//! ignored. Each ignored key produces a warning.

use serde_json::{Map, Value};
use syntax::spelling;

use super::KEYS;

/// Known sections: the resource, and the per-resource backend of confd's fork.
const SECTIONS: &[&str] = &["template", "backend"];

/// Normalizes the case of known keys and drops unknown ones.
pub(super) fn normalize_keys(document: Value, warnings: &mut Vec<String>) -> Value {
    let Value::Object(top) = document else {
        return document;
    };
    let mut top = normalize_table(top, SECTIONS, "section", warnings);
    if let Some(Value::Object(table)) = top.get_mut("template") {
        let mut keys = normalize_table(std::mem::take(table), KEYS, "key", warnings);
        // In confd, -1 means "not set".
        keys.retain(|key, value| {
            !(matches!(key.as_str(), "uid" | "gid") && value.as_i64() == Some(-1))
        });
        *table = keys;
    }
    Value::Object(top)
}

fn normalize_table(
    table: Map<String, Value>,
    known: &[&str],
    kind: &str,
    warnings: &mut Vec<String>,
) -> Map<String, Value> {
    let mut kept = Map::new();
    let (exact, others): (Vec<_>, Vec<_>) = table
        .into_iter()
        .partition(|(key, _)| known.contains(&key.as_str()));
    kept.extend(exact);
    for (key, value) in others {
        let canonical = known.iter().find(|known| known.eq_ignore_ascii_case(&key));
        if let Some(canonical) = canonical.filter(|canonical| !kept.contains_key(**canonical)) {
            kept.insert((*canonical).to_owned(), value);
            continue;
        }
        let suggestion = spelling::nearest(&key, known.iter().copied());
        let suggestion = suggestion.map_or_else(String::new, |suggestion| {
            format!("; did you mean {suggestion:?}?")
        });
        warnings.push(format!(
            "{kind} {key:?} is not known and has no effect{suggestion}"
        ));
    }
    kept
}

/// Normalizes `src` to a path relative to the template directory: ignores a leading slash and resolves `..`.
pub(super) fn source(src: &str) -> String {
    let mut names: Vec<&str> = Vec::new();
    for name in src.split('/').filter(|name| !matches!(*name, "" | ".")) {
        match names.last() {
            Some(last) if name == ".." && *last != ".." => drop(names.pop()),
            _ => names.push(name),
        }
    }
    names.join("/")
}

/// Converts a key to the form of confd's env backend: lowercase, with `/` for `_`.
pub(super) fn normalize_env_key(key: &str) -> String {
    key.to_lowercase().replace('_', "/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sources_are_paths_below_the_templates() {
        for (src, path) in [
            ("a.tmpl", "a.tmpl"),
            ("/a.tmpl", "a.tmpl"),
            ("./x//a", "x/a"),
            ("x/../a", "a"),
            ("../shared/a", "../shared/a"),
            ("../../a", "../../a"),
        ] {
            assert_eq!(source(src), path);
        }
    }
}
