//! Imports inside a large crate point one way. Its `lib.rs` states the order of its modules.

use crate::source::Source;

const ORDER: &str = "//! Each module imports only from those before it:";

/// Imports against the order that `lib` states for the sources in `folder`, and modules that it does not name.
pub(crate) fn faults(folder: &str, lib: &str, sources: &[Source]) -> Vec<String> {
    let line = lib.lines().find_map(|line| line.strip_prefix(ORDER));
    let order: Vec<&str> = line
        .unwrap_or_default()
        .split('`')
        .skip(1)
        .step_by(2)
        .collect();
    let first_word = |text: &str| {
        text.chars()
            .take_while(|char| char.is_alphanumeric() || *char == '_')
            .collect::<String>()
    };
    let mut faults = Vec::new();
    for Source { path, code, .. } in sources.iter().filter(|source| !source.test_only) {
        let Some(module) = path
            .strip_prefix(folder)
            .map(first_word)
            .filter(|module| module != "lib")
        else {
            continue;
        };
        let Some(rank) = order.iter().position(|name| *name == module) else {
            faults.push(format!("{path}: {folder}lib.rs does not list {module}"));
            continue;
        };
        let used = code.split("crate::").skip(1).map(first_word);
        for used in used.filter(|used| !order[..=rank].contains(&used.as_str())) {
            faults.push(format!("{path}: {module} may not import crate::{used}"));
        }
    }
    faults
}

#[test]
fn an_import_against_the_order_is_a_fault() {
    let sources = [
        ("a/low.rs", "use crate::high::A;"),
        ("a/high/b.rs", "use crate::low;"),
        ("a/new.rs", ""),
    ];
    let sources = sources.map(|(path, code)| Source::new(path, code, false));
    assert_eq!(
        faults("a/", &format!("{ORDER} `low`, `high`."), &sources),
        [
            "a/low.rs: low may not import crate::high",
            "a/new.rs: a/lib.rs does not list new"
        ]
    );
}
