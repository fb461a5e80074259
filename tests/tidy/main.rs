//! Whether the tree matches its documents: arrows between crates, purity, messages, sizes, names, links.
//!
//! Each check is a function from text to faults and runs twice: on the tree itself, and on a bad example, which shows that it can
//! fail. Each fault includes a remedy.

#![allow(
    clippy::unwrap_used,
    reason = "all of this is a test: a panic is how it fails"
)]

mod architecture;
mod document;
mod layers;
mod manifest;
mod messages;
mod purity;
mod source;
mod tree;

use crate::architecture::{Architecture, TABLES};
use crate::manifest::Manifest;
use crate::source::Source;
use crate::tree::Tree;

/// Longest source file, in lines that hold code outside of tests. A longer one owns two nouns.
const CODE_LINES_MAX: usize = 500;

/// Files that may be longer, up to how many lines, and why. Short, and each with its reason.
const LONGER: &[(&str, usize, &str)] = &[];

/// Pure sources that may use a forbidden word, which one, and why.
const IMPURE: &[(&str, &str, &str)] = &[];

/// Names that do not describe their content: shared code needs a specific noun and an owner first.
const VAGUE_NAMES: [&str; 9] = [
    "util", "utils", "common", "core", "types", "helper", "helpers", "misc", "shared",
];

#[test]
fn the_architecture_matches_the_manifests() {
    let tree = Tree::read();
    let architecture = Architecture::read(&tree).unwrap();
    expect_none(&architecture.faults(&manifests(&tree)));
}

#[test]
fn no_top_level_folder_imports_one_above_it() {
    let tree = Tree::read();
    let architecture = Architecture::read(&tree).unwrap();
    expect_none(&architecture.upward_imports(&manifests(&tree)));
}

#[test]
fn modules_marked_pure_use_no_impure_api() {
    let tree = Tree::read();
    let architecture = Architecture::read(&tree).unwrap();
    let mut faults = purity_faults(
        &Source::all(&tree),
        |path| architecture.is_pure(path),
        IMPURE,
    );
    for file in architecture.pure_files_missing(&tree) {
        faults.push(format!(
            "{TABLES} lists {file} as pure, but it does not exist: correct the table"
        ));
    }
    for file in architecture.pure_files_unlisted(&tree) {
        faults.push(format!(
            "{file} is marked pure, but {TABLES} does not list it: add it to the table of pure files"
        ));
    }
    expect_none(&faults);
}

#[test]
fn imports_inside_large_crates_point_one_way() {
    let tree = Tree::read();
    let sources = Source::all(&tree);
    let faults = [
        "cli/changes/src/",
        "confd/daemon/src/",
        "confd/templates/src/",
        "lib/catalog/src/",
        "lib/engine/src/",
        "registrator/src/",
        "store/ctl/src/",
        "store/server/src/",
        "up/fleet/src/",
        "up/grants/src/",
        "up/proxy/src/",
        "up/relay/src/",
    ]
    .map(|folder| layers::faults(folder, tree.text(&format!("{folder}lib.rs")), &sources));
    expect_none(&faults.concat());
}

#[test]
fn imports_inside_deploy_point_one_way() {
    let tree = Tree::read();
    let mut sources = Source::all(&tree);
    for source in &mut sources {
        // The check then takes `deploy` for a crate.
        let code = source.code.replace("crate::", "outer::");
        source.code = code.replace("outer::deploy::", "crate::");
    }
    let root = tree.text("cli/changes/src/deploy.rs");
    expect_none(&layers::faults("cli/changes/src/deploy/", root, &sources));
}

#[test]
fn no_code_decides_on_the_text_of_a_message() {
    let tree = Tree::read();
    let mut sources = Source::all(&tree);
    sources.retain(|source| !source.test_only && !source.path.starts_with("dev/"));
    let scripts = tree.ending(".js");
    let scripts = scripts.filter(|(path, _)| path.starts_with("cli/commands/page/"));
    sources.extend(scripts.map(|(path, text)| messages::script(path, text)));
    expect_none(&messages::faults(&sources, tree.text(messages::TABLE)));
}

#[test]
fn source_files_are_short() {
    let sources = Source::all(&Tree::read());
    expect_none(&length_faults(&sources, LONGER));
}

#[test]
fn readers_of_labels_only_tighten_an_access() {
    expect_none(&loosening_faults(&Source::all(&Tree::read())));
    let bad = Source::new(
        "registrator/src/rules/a.rs",
        "route.options.access = more;",
        false,
    );
    assert_eq!(loosening_faults(&[bad]).len(), 1);
}

#[test]
fn modules_are_named_by_nouns() {
    expect_none(&name_faults(Tree::read().paths()));
}

#[test]
fn links_in_documents_resolve() {
    expect_none(&document::link_faults(&Tree::read()));
}

#[test]
fn the_book_has_every_page() {
    expect_none(&document::book_faults(&Tree::read()));
}

#[test]
fn paths_in_the_architecture_exist() {
    let tree = Tree::read();
    let notes = tree.paths().filter(|path| path.starts_with("docs/design/"));
    let pages = notes.chain(["ARCHITECTURE.md"]);
    let faults = pages.flat_map(|page| document::path_faults(&tree, page));
    expect_none(&Vec::from_iter(faults));
}

#[test]
fn no_file_names_a_developer_s_machine() {
    expect_none(&document::machine_faults(&Tree::read()));
}

fn manifests(tree: &Tree) -> Vec<Manifest> {
    let root = Manifest::parse("Cargo.toml", tree.text("Cargo.toml")).unwrap();
    let mut manifests = Vec::new();
    for member in &root.members {
        let path = if member == "." {
            "Cargo.toml".to_owned()
        } else {
            format!("{member}/Cargo.toml")
        };
        manifests.push(Manifest::parse(&path, tree.text(&path)).unwrap());
    }
    manifests
}

/// Forbidden words in pure sources, and exemptions that are no longer needed.
fn purity_faults(
    sources: &[Source],
    is_pure: impl Fn(&str) -> bool,
    impure: &[(&str, &str, &str)],
) -> Vec<String> {
    let mut faults = Vec::new();
    let mut needed = vec![false; impure.len()];
    for source in sources
        .iter()
        .filter(|source| !source.test_only && is_pure(&source.path))
    {
        for word in purity::forbidden_words(&source.code) {
            match impure
                .iter()
                .position(|(path, what, _)| *path == source.path && *what == word.text)
            {
                Some(permission) => needed[permission] = true,
                None => faults.push(format!(
                    "{}:{}: {} in pure code: {}",
                    source.path, word.line, word.text, word.instead
                )),
            }
        }
    }
    for ((path, what, _), _) in impure.iter().zip(needed).filter(|(_, needed)| !needed) {
        faults.push(format!(
            "{path}: is exempt for {what}, but does not use it: remove the exemption"
        ));
    }
    faults
}

/// Sources longer than they may be, and exemptions that are no longer needed.
fn length_faults(sources: &[Source], longer: &[(&str, usize, &str)]) -> Vec<String> {
    let mut faults = Vec::new();
    for source in sources.iter().filter(|source| !source.test_only) {
        let lines = source.code_lines();
        let permitted = longer.iter().find(|(path, ..)| *path == source.path);
        let max = permitted.map_or(CODE_LINES_MAX, |(_, max, _)| *max);
        if lines > max {
            faults.push(format!(
                "{}: {lines} lines of code, {max} at most: split the file by job",
                source.path
            ));
        } else if permitted.is_some() && lines <= CODE_LINES_MAX {
            faults.push(format!(
                "{}: {lines} lines of code need no exemption: remove it",
                source.path
            ));
        }
    }
    for (path, ..) in longer {
        if !sources.iter().any(|source| source.path == *path) {
            faults.push(format!(
                "{path}: is exempt from the length limit, but does not exist"
            ));
        }
    }
    faults
}

/// Modules with a vague name.
fn name_faults<'a>(paths: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut faults = Vec::new();
    for path in paths.filter(|path| path.ends_with(".rs")) {
        let names = path.trim_end_matches(".rs").split('/');
        if let Some(vague) = names.into_iter().find(|name| VAGUE_NAMES.contains(name)) {
            faults.push(format!(
                "{path}: {vague} is too vague: name the module after its job"
            ));
        }
    }
    faults
}

/// Fails with all faults, one per line.
#[track_caller]
/// No method of `Access` loosens it, but an assignment could.
fn loosening_faults(sources: &[Source]) -> Vec<String> {
    let assigns = |source: &&Source| {
        !source.test_only
            && source.path.starts_with("registrator/src/rules/")
            && [".access = ", ".access.clone_from("]
                .iter()
                .any(|text| source.code.contains(text))
    };
    let fault = |source: &Source| {
        format!(
            "{} overwrites an access: call `tighten`, `inherit` or `close`",
            source.path
        )
    };
    sources.iter().filter(assigns).map(fault).collect()
}

fn expect_none(faults: &[String]) {
    assert!(
        faults.is_empty(),
        "{} faults:\n{}\n",
        faults.len(),
        faults.join("\n")
    );
}

#[test]
fn an_impure_word_and_a_stale_exemption_are_faults() {
    let source = |path: &str, code: &str, test_only| Source::new(path, code, test_only);
    let sources = [
        source(
            "pure/a.rs",
            "let map = HashMap::new(); // Instant::now",
            false,
        ),
        source("pure/b.rs", "let now = Instant::now();", false),
        source("pure/tests.rs", "let now = Instant::now();", true),
        source("shell/c.rs", "let now = Instant::now();", false),
    ];
    let impure = [
        ("pure/a.rs", "HashMap", "why"),
        ("pure/a.rs", "tokio", "why"),
    ];
    let faults = purity_faults(&sources, |path| path.starts_with("pure/"), &impure);
    assert_eq!(faults.len(), 2, "{faults:?}");
    assert!(
        faults[0].starts_with("pure/b.rs:1: Instant::now"),
        "{faults:?}"
    );
    assert!(
        faults[1].starts_with("pure/a.rs: is exempt for tokio"),
        "{faults:?}"
    );
}

#[test]
fn a_long_file_and_a_stale_exemption_are_faults() {
    let long = |path: &str, lines| Source::new(path, &"let a = 1;\n".repeat(lines), false);
    let sources = [
        long("a.rs", 501),
        long("b.rs", 500),
        long("c.rs", 600),
        long("d.rs", 1),
    ];
    let longer = [
        ("c.rs", 600, "why"),
        ("d.rs", 600, "why"),
        ("gone.rs", 600, "why"),
    ];
    let faults = length_faults(&sources, &longer);
    assert_eq!(faults.len(), 3, "{faults:?}");
    for (fault, path) in faults.iter().zip(["a.rs", "d.rs", "gone.rs"]) {
        assert!(fault.starts_with(path), "{fault}");
    }
    let tests = [Source::new("e_tests.rs", &"let a = 1;\n".repeat(900), true)];
    assert!(length_faults(&tests, &[]).is_empty());
}

#[test]
fn a_catch_all_module_name_is_a_fault() {
    let paths = [
        "a/src/lib.rs",
        "a/src/util.rs",
        "a/src/common/mod.rs",
        "docs/core/x.md",
        "a/src/utility.rs",
    ];
    assert_eq!(name_faults(paths.into_iter()).len(), 2);
}
