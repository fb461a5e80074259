//! Pure: How the original confd reads a resource file: names of keys without regard to capitals, and what it does not know
//! has no effect. Here each such key is a warning.

use serde_json::{Map, Value};

use super::KEYS;
use crate::render::spelling;

/// Sections that have a meaning: the resource, and its own backend as in the original's fork.
const SECTIONS: &[&str] = &["template", "backend"];

/// The document with the names that `KEYS` has and nothing else in it.
pub(super) fn known(document: Value, warnings: &mut Vec<String>) -> Value {
    let Value::Object(top) = document else {
        return document;
    };
    let mut top = renamed(top, SECTIONS, "section", warnings);
    if let Some(Value::Object(table)) = top.get_mut("template") {
        let mut keys = renamed(std::mem::take(table), KEYS, "key", warnings);
        // What the original has for an owner that was not given.
        keys.retain(|key, value| {
            !(matches!(key.as_str(), "uid" | "gid") && value.as_i64() == Some(-1))
        });
        *table = keys;
    }
    Value::Object(top)
}

fn renamed(
    table: Map<String, Value>,
    known: &[&str],
    what: &str,
    warnings: &mut Vec<String>,
) -> Map<String, Value> {
    let mut kept = Map::new();
    let (exact, others): (Vec<_>, Vec<_>) = table
        .into_iter()
        .partition(|(key, _)| known.contains(&key.as_str()));
    kept.extend(exact);
    for (key, value) in others {
        let meant = known.iter().find(|known| known.eq_ignore_ascii_case(&key));
        if let Some(meant) = meant.filter(|meant| !kept.contains_key(**meant)) {
            kept.insert((*meant).to_owned(), value);
            continue;
        }
        let near = spelling::nearest(&key, known.iter().copied());
        let near = near.map_or_else(String::new, |near| format!("; did you mean {near:?}?"));
        warnings.push(format!(
            "{what} {key:?} is not known and has no effect{near}"
        ));
    }
    kept
}

/// The source of a template as a path below the template directory: a slash in front counts for nothing, and `..` leads out
/// of a folder.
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

/// A key as the original's backend env has it: `/app/name` for `APP_NAME`, however the resource writes it.
pub(super) fn of_variable(key: &str) -> String {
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
