//! The tables in `docs/design/crates.md` and `ARCHITECTURE.md`: which crate may use which, and which code is pure.
//!
//! Three Markdown tables, found by the first cell of their heads. They must agree with the manifests in both directions:
//! an unlisted dependency is a fault, and so is a listed one that does not exist.

use std::collections::BTreeSet;

use crate::manifest::Manifest;
use crate::tree::Tree;

/// The page with the tables of crates and pure files. The table of folders is in `ARCHITECTURE.md`.
pub(crate) const TABLES: &str = "docs/design/crates.md";

/// First cells in the heads of the tables.
const CRATES: &str = "crate";
const PURE_FILES: &str = "pure in";
const FOLDERS: &str = "folders";

/// The content of the tables.
#[derive(Debug)]
pub(crate) struct Architecture {
    crates: Vec<Crate>,
    /// Files and folders (with a slash at the end) that are pure, from the root.
    pure_files: Vec<String>,
    /// Top-level folders, with a slash at the end. The first row is the highest.
    rows: Vec<BTreeSet<String>>,
}

#[derive(Debug)]
struct Crate {
    name: String,
    folder: String,
    internal: BTreeSet<String>,
    /// The external dependencies of a pure crate; `None` for a shell, which may use any.
    external: Option<BTreeSet<String>>,
}

impl Architecture {
    /// Reads the tables of the repository.
    pub(crate) fn read(tree: &Tree) -> Result<Architecture, String> {
        Architecture::parse(&[tree.text(TABLES), tree.text("ARCHITECTURE.md")].join("\n"))
    }

    /// Reads the tables in `document`.
    fn parse(document: &str) -> Result<Architecture, String> {
        let mut crates = Vec::new();
        for row in table(document, CRATES)? {
            let [name, folder, _job, internal, kind] = &row[..] else {
                return Err(format!(
                    "a row of crates has {} cells, not 5: {row:?}",
                    row.len()
                ));
            };
            let external = match kind.split_once(':').unwrap_or((kind, "")) {
                ("pure", external) => Some(names(external)),
                ("shell", "") => None,
                _ => {
                    return Err(format!(
                        "{name} has the kind {kind}: expected pure or shell"
                    ));
                }
            };
            if crates.iter().any(|entry: &Crate| entry.name == *name) {
                return Err(format!("{name} is listed twice"));
            }
            let folder = folder.trim_matches('/').trim_matches('.').to_owned();
            crates.push(Crate {
                name: name.clone(),
                folder,
                internal: names(internal),
                external,
            });
        }
        let mut pure_files = Vec::new();
        for row in table(document, PURE_FILES)? {
            let [folder, files] = &row[..] else {
                return Err(format!(
                    "a row of pure files has {} cells, not 2: {row:?}",
                    row.len()
                ));
            };
            pure_files.extend(
                names(files)
                    .iter()
                    .map(|file| format!("{}/{file}", folder.trim_matches('/'))),
            );
        }
        let rows = table(document, FOLDERS)?;
        let rows = rows.iter().map(|row| names(&row[0])).collect();
        Ok(Architecture {
            crates,
            pure_files,
            rows,
        })
    }

    /// Dependencies on a crate in a higher top-level folder, and crates in a folder that has no row.
    pub(crate) fn upward_imports(&self, manifests: &[Manifest]) -> Vec<String> {
        let row = |manifest: &Manifest| {
            let top = match manifest.folder.split('/').next() {
                Some("") | None => "src/".to_owned(),
                Some(top) => format!("{top}/"),
            };
            self.rows.iter().position(|row| row.contains(&top))
        };
        let mut faults = Vec::new();
        for manifest in manifests {
            let name = &manifest.name;
            let Some(own) = row(manifest) else {
                faults.push(format!("{name} is in no folder of the layout: add a row"));
                continue;
            };
            let above = manifests.iter().filter(|used| {
                manifest.uses.contains(&used.name) && row(used).is_some_and(|row| row < own)
            });
            faults.extend(above.map(|used| {
                format!(
                    "{name} imports {} from a folder above its own: move what both need down",
                    used.name
                )
            }));
        }
        faults
    }

    /// Differences between the tables and `manifests`.
    pub(crate) fn faults(&self, manifests: &[Manifest]) -> Vec<String> {
        let mut faults = Vec::new();
        let internal: BTreeSet<&str> = manifests
            .iter()
            .map(|manifest| manifest.name.as_str())
            .collect();
        for entry in &self.crates {
            if !internal.contains(entry.name.as_str()) {
                faults.push(format!(
                    "{TABLES} lists {}, which is not in the workspace: remove its row",
                    entry.name
                ));
            }
        }
        for manifest in manifests {
            match self.crates.iter().find(|entry| entry.name == manifest.name) {
                None => faults.push(format!(
                    "{} is not in {TABLES}: add a row with its job and dependencies",
                    manifest.name
                )),
                Some(entry) => entry.compare(manifest, &internal, &mut faults),
            }
        }
        faults
    }

    /// Whether the source at `path` must be pure.
    pub(crate) fn is_pure(&self, path: &str) -> bool {
        let in_crate = |entry: &Crate| {
            path.strip_prefix(&entry.folder)
                .is_some_and(|rest| rest.starts_with("/src/"))
        };
        let is_file = |file: &String| {
            path == file || (file.ends_with('/') && path.starts_with(file.as_str()))
        };
        self.crates
            .iter()
            .any(|entry| entry.external.is_some() && in_crate(entry))
            || self.pure_files.iter().any(is_file)
    }

    /// Sources that are marked pure in their first line, but are not listed.
    pub(crate) fn pure_files_unlisted<'a>(&self, tree: &'a Tree) -> Vec<&'a str> {
        let is_marked_pure = |text: &str| {
            text.lines()
                .next()
                .is_some_and(|line| line.starts_with("//! [pure]") || line.starts_with("//! Pure:"))
        };
        let unlisted = tree
            .ending(".rs")
            .filter(|(path, text)| is_marked_pure(text) && !self.is_pure(path));
        unlisted.map(|(path, _)| path).collect()
    }

    /// Listed pure files that are not in the tree.
    pub(crate) fn pure_files_missing<'a>(&'a self, tree: &Tree) -> Vec<&'a str> {
        self.pure_files
            .iter()
            .map(String::as_str)
            .filter(|file| !tree.has(file))
            .collect()
    }
}

impl Crate {
    fn compare(&self, manifest: &Manifest, internal: &BTreeSet<&str>, faults: &mut Vec<String>) {
        let name = &self.name;
        if self.folder != manifest.folder {
            faults.push(format!(
                "{name} is in {}, but {TABLES} lists {}",
                manifest.folder, self.folder
            ));
        }
        for used in &manifest.uses {
            if internal.contains(used.as_str()) {
                if !self.internal.contains(used) {
                    faults.push(format!(
                        "{name} → {used}: {TABLES} does not allow this dependency: remove it, or list it"
                    ));
                }
            } else if self
                .external
                .as_ref()
                .is_some_and(|external| !external.contains(used))
            {
                faults.push(format!(
                    "{name} uses {used}: {TABLES} does not list this external dependency"
                ));
            }
        }
        let listed = self.internal.iter().chain(self.external.iter().flatten());
        for dependency in listed.filter(|dependency| !manifest.uses.contains(*dependency)) {
            faults.push(format!(
                "{name} → {dependency}: listed in {TABLES}, but not in the manifest: remove it from the table"
            ));
        }
    }
}

/// Rows of the first table whose head begins with `head`, cells trimmed, back quotes taken off.
fn table(document: &str, head: &str) -> Result<Vec<Vec<String>>, String> {
    let mut lines = document
        .lines()
        .skip_while(|line| cells(line).first().is_none_or(|cell| cell != head));
    if lines.next().is_none() {
        return Err(format!("there is no table that begins with | {head} |"));
    }
    let rows = lines
        .skip(1)
        .map_while(|line| line.starts_with('|').then(|| cells(line)));
    let rows: Vec<_> = rows.collect();
    if rows.is_empty() {
        Err(format!("the table | {head} | is empty"))
    } else {
        Ok(rows)
    }
}

fn cells(line: &str) -> Vec<String> {
    let inner = line
        .trim()
        .strip_prefix('|')
        .and_then(|line| line.strip_suffix('|'));
    let cells = inner.into_iter().flat_map(|inner| inner.split('|'));
    cells
        .map(|cell| cell.replace('`', "").trim().to_owned())
        .collect()
}

/// Names in a cell; a dash means no names.
fn names(cell: &str) -> BTreeSet<String> {
    let names = cell.split(',').map(str::trim);
    names
        .filter(|name| !name.is_empty() && *name != "—")
        .map(str::to_owned)
        .collect()
}

#[cfg(test)]
const EXAMPLE: &str = "
Text.

| folders | content |
|---|---|
| `src/`, `high/` | Text |
| `a/` | Text |

| crate | folder | job | uses | kind |
|---|---|---|---|---|
| `low` | `a/low/` | Text | — | pure: bytes |
| `high` | `high/` | Text | `low` | shell |

| pure in | files |
|---|---|
| `high/src/` | `plan.rs`, `agent/` |
";

#[cfg(test)]
fn manifest(path: &str, name: &str, uses: &[&str]) -> Manifest {
    let uses: String = uses.iter().map(|used| format!("{used} = '1'\n")).collect();
    let text = format!("[package]\nname = '{name}'\n[dependencies]\n{uses}");
    Manifest::parse(path, &text).unwrap()
}

#[test]
fn every_difference_is_a_fault() {
    let architecture = Architecture::parse(EXAMPLE).unwrap();
    let low = || manifest("a/low/Cargo.toml", "low", &["bytes"]);
    let high = || manifest("high/Cargo.toml", "high", &["low", "anything"]);
    assert_eq!(architecture.faults(&[low(), high()]), Vec::<String>::new());
    let upward = manifest("a/low/Cargo.toml", "low", &["bytes", "high"]);
    let impure = manifest("a/low/Cargo.toml", "low", &["bytes", "tokio"]);
    let lighter = manifest("a/low/Cargo.toml", "low", &[]);
    let moved = manifest("b/low/Cargo.toml", "low", &["bytes"]);
    let stale = manifest("high/Cargo.toml", "high", &[]);
    let new = manifest("new/Cargo.toml", "new", &[]);
    for (manifests, words) in [
        (vec![upward, high()], "low → high"),
        (vec![impure, high()], "low uses tokio"),
        (vec![lighter, high()], "low → bytes"),
        (vec![moved, high()], "low is in b/low"),
        (vec![low(), stale], "high → low"),
        (vec![low(), high(), new], "new is not in docs/design/"),
        (vec![low()], "docs/design/crates.md lists high"),
    ] {
        let faults = architecture.faults(&manifests);
        assert_eq!(faults.len(), 1, "{faults:?}");
        assert!(faults[0].starts_with(words), "{faults:?}");
    }
}

#[test]
fn an_import_from_a_higher_folder_is_a_fault() {
    let architecture = Architecture::parse(EXAMPLE).unwrap();
    let faults = architecture.upward_imports(&[
        manifest("Cargo.toml", "root", &["high", "low"]),
        manifest("high/Cargo.toml", "high", &["low"]),
        manifest("a/low/Cargo.toml", "low", &["bytes", "root"]),
        manifest("new/Cargo.toml", "new", &[]),
    ]);
    assert_eq!(faults.len(), 2, "{faults:?}");
    assert!(faults[0].starts_with("low imports root"), "{faults:?}");
    assert!(faults[1].starts_with("new is in no folder"), "{faults:?}");
}

#[test]
fn purity_follows_the_tables() {
    let architecture = Architecture::parse(EXAMPLE).unwrap();
    for (path, pure) in [
        ("a/low/src/lib.rs", true),
        ("a/low/build.rs", false),
        ("a/lowest/src/lib.rs", false),
        ("high/src/plan.rs", true),
        ("high/src/agent/input.rs", true),
        ("high/src/planner.rs", false),
        ("high/src/run.rs", false),
    ] {
        assert_eq!(architecture.is_pure(path), pure, "{path}");
    }
    let tree = Tree::of(&[("high/src/agent/input.rs", "")]);
    assert_eq!(architecture.pure_files_missing(&tree), ["high/src/plan.rs"]);
    let pure = "//! [pure] Yes.";
    let tree = Tree::of(&[
        ("high/src/plan.rs", pure),
        ("high/src/x.rs", pure),
        ("high/src/y.rs", "//! Not [pure]."),
    ]);
    assert_eq!(architecture.pure_files_unlisted(&tree), ["high/src/x.rs"]);
}

#[test]
fn a_table_that_cannot_be_read_is_an_error() {
    for (from, to) in [
        ("| crate |", "| package |"),
        ("| pure in |", "| clean |"),
        ("| folders |", "| rows |"),
        ("| pure: bytes |", "| maybe |"),
        ("| shell |", "| shell: bytes |"),
        ("| — | pure: bytes |", "| pure: bytes |"),
        ("| `plan.rs`, `agent/` |", "| a | b |"),
        ("| `high` |", "| `low` |"),
    ] {
        assert!(EXAMPLE.contains(from));
        assert!(
            Architecture::parse(&EXAMPLE.replace(from, to)).is_err(),
            "{from} → {to}"
        );
    }
}
