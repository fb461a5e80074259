//! Pure: Expands a `for_each` resource into one resource per name below a path, and finds the files of deleted names.
//! The manifest records the owner of each file, so leftovers are found after a crash too.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use confd_templates::render::hash::ContentHash;
use confd_templates::render::tree::{Reader, Scope};
use store_client::mirror::{KeyRange, Snapshot};

use crate::guard::Guard;
use crate::plan::{Manifest, Owner};
use crate::resource::{OnMissing, Resource, is_named};

/// The placeholders for the name.
pub const NAME: [&str; 2] = ["{{name}}", "{{ name }}"];

/// 50,000 files of one `for_each`, and as many resources: 25 times a large host's. Each costs memory, and work at every start.
pub const FILES_MAX: usize = 50_000;

/// A current or deleted name, and its file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Item {
    pub name: String,
    pub dest: PathBuf,
    /// The name was deleted, or its file has moved.
    pub deleted: bool,
    /// The guard applies to this deletion, because too many names were deleted at once.
    pub guarded: bool,
}

/// Whether the text contains a [`NAME`] placeholder.
pub fn has_placeholder(text: &str) -> bool {
    NAME.iter().any(|name| text.contains(name))
}

fn substitute(text: &str, name: &str) -> String {
    NAME.iter()
        .fold(text.to_owned(), |text, open| text.replace(open, name))
}

/// Names are inserted into paths and commands, so only letters, digits and `. _ - : @ +` are allowed, and no leading
/// `.` or `-`.
fn is_valid_name(name: &str) -> bool {
    let is_allowed = |letter: char| letter.is_alphanumeric() || "._-:@+".contains(letter);
    !name.is_empty() && !name.starts_with(['.', '-']) && name.chars().all(is_allowed)
}

/// The prefix under which names are listed. A prefix that contains the placeholder is not used.
fn prefix(base: &Resource) -> &str {
    match has_placeholder(&base.prefix) {
        true => "",
        false => &base.prefix,
    }
}

/// The ranges that are needed before any name is known.
pub fn ranges(base: &Resource) -> Vec<KeyRange> {
    let Some(path) = &base.for_each else {
        return base.scope().ranges();
    };
    let mut keys = vec![format!("{}/", path.trim_end_matches('/'))];
    if !has_placeholder(&base.prefix) {
        keys.extend(
            base.keys
                .iter()
                .filter(|key| !has_placeholder(key))
                .cloned(),
        );
    }
    Scope::in_space(&base.space(), prefix(base), &keys).ranges()
}

/// The folder that holds the names, and its scope.
fn folder(base: &Resource) -> Option<(String, Scope)> {
    let path = format!("{}/", base.for_each.as_ref()?.trim_end_matches('/'));
    let scope = Scope::in_space(&base.space(), prefix(base), std::slice::from_ref(&path));
    Some((path, scope))
}

/// Whether the snapshot has all names, and the keys that their files share.
pub fn is_read(base: &Resource, snapshot: &Snapshot) -> bool {
    base.scope().is_read(snapshot) && folder(base).is_none_or(|(_, scope)| scope.is_read(snapshot))
}

/// Lists the names; returns the valid ones and the invalid ones.
pub fn names(base: &Resource, snapshot: &Snapshot) -> (BTreeSet<String>, Vec<String>) {
    let Some((path, scope)) = folder(base) else {
        return (BTreeSet::new(), Vec::new());
    };
    let found = Reader::new(snapshot.clone(), scope).ls(&path);
    let (valid, invalid): (Vec<_>, Vec<_>) =
        found.into_iter().partition(|name| is_valid_name(name));
    (valid.into_iter().collect(), invalid)
}

/// Returns the selected items by resource name: one per current name, and one per leftover file.
pub fn desired_items(
    base: &Resource,
    snapshot: &Snapshot,
    manifest: &Manifest,
) -> BTreeMap<String, Item> {
    let mut items = all_items(base, snapshot, manifest);
    if let Some(selected) = &base.selected {
        items.retain(|_, item| is_named(&format!("{}/{}", base.name, item.name), selected));
    }
    items
}

/// Beyond [`FILES_MAX`], only names that have no file yet are left out. So the limit never deletes a file.
fn within_limit(
    base: &Resource,
    mut names: BTreeSet<String>,
    manifest: &Manifest,
) -> BTreeSet<String> {
    if names.len() > FILES_MAX {
        let known: BTreeSet<&str> = manifest
            .owned_by(&base.name)
            .map(|(_, name)| name)
            .collect();
        let is_known = |name: &String| known.contains(name.as_str());
        let mut room =
            0..FILES_MAX.saturating_sub(names.iter().filter(|name| is_known(name)).count());
        names.retain(|name| is_known(name) || room.next().is_some());
    }
    names
}

fn all_items(base: &Resource, snapshot: &Snapshot, manifest: &Manifest) -> BTreeMap<String, Item> {
    let mut wanted = BTreeMap::new();
    for name in within_limit(base, names(base, snapshot).0, manifest) {
        let item = Item {
            dest: substitute(&base.dest.to_string_lossy(), &name).into(),
            name: name.clone(),
            deleted: false,
            guarded: false,
        };
        wanted.insert(format!("{}/{name}", base.name), item);
    }
    if base.on_missing == OnMissing::Keep {
        return wanted;
    }
    let dests: BTreeSet<PathBuf> = wanted.values().map(|item| item.dest.clone()).collect();
    let guarded = loses_too_many(base, &dests, manifest);
    for (dest, name) in manifest.owned_by(&base.name) {
        if dests.contains(dest) {
            continue;
        }
        let mut part = format!("{}/{name}", base.name);
        // The name still exists, but its destination has changed.
        let moved = wanted.contains_key(&part);
        if moved {
            part = format!("{part} at {}", dest.display());
        }
        let item = Item {
            name: name.to_owned(),
            dest: dest.to_owned(),
            deleted: true,
            guarded: guarded && !moved,
        };
        wanted.insert(part, item);
    }
    wanted
}

/// Whether more files would be deleted at once than the guard allows. Each file counts as one upstream.
fn loses_too_many(base: &Resource, dests: &BTreeSet<PathBuf>, manifest: &Manifest) -> bool {
    let Some(guard) = base.guard else {
        return false;
    };
    // A file that was emptied earlier does not count.
    let empty = Some(ContentHash::of(b""));
    let is_full = |dest: &Path| {
        manifest
            .record(dest)
            .is_none_or(|record| record.applied != empty)
    };
    let owned = manifest
        .owned_by(&base.name)
        .filter(|(dest, _)| is_full(dest));
    let (existing, gone): (Vec<_>, Vec<_>) = owned.partition(|(dest, _)| dests.contains(*dest));
    !guard.allows_removal(gone.len(), existing.len() + gone.len())
}

/// Returns the items recorded in the manifest, by resource name, whose files still match `dest`.
pub fn recorded_items(base: &Resource, manifest: &Manifest) -> BTreeMap<String, Item> {
    let pattern = base.dest.to_string_lossy();
    let owned = manifest.owned_by(&base.name);
    let current = owned.filter(|(dest, name)| *dest == Path::new(&substitute(&pattern, name)));
    current
        .map(|(dest, name)| {
            let item = Item {
                name: name.to_owned(),
                dest: dest.to_owned(),
                deleted: false,
                guarded: false,
            };
            (format!("{}/{name}", base.name), item)
        })
        .collect()
}

/// Expands the resource with a dummy name, for checks that run without keys.
pub fn sample(base: &Resource) -> Resource {
    const ANY: &str = "any";
    let item = Item {
        name: ANY.to_owned(),
        dest: substitute(&base.dest.to_string_lossy(), ANY).into(),
        deleted: false,
        guarded: false,
    };
    resource(base, &base.name, &item)
}

/// The resource for one name.
pub fn resource(base: &Resource, part: &str, item: &Item) -> Resource {
    let fill = |text: &String| substitute(text, &item.name);
    let mut expanded = Resource {
        name: part.to_owned(),
        dest: item.dest.clone(),
        keys: base.keys.iter().map(fill).collect(),
        prefix: fill(&base.prefix),
        check_cmd: base.check_cmd.as_ref().map(fill),
        check_wrap: base.check_wrap.as_ref().map(fill),
        reload_cmd: base.reload_cmd.as_ref().map(fill),
        verify_cmd: base.verify_cmd.as_ref().map(fill),
        verify_url: base.verify_url.as_ref().map(fill),
        verify_hash: base.verify_hash.as_ref().map(fill),
        for_each: None,
        expanded_from: Some(Owner {
            resource: base.name.clone(),
            name: item.name.clone(),
        }),
        deleted: item.deleted,
        ..base.clone()
    };
    expanded
        .vars
        .insert("each".to_owned(), item.name.clone().into());
    if item.deleted {
        // A deleted item reads no keys. Its guard, if any, only rejects the loss of all servers.
        expanded.keys.clear();
        expanded.guard = item.guarded.then_some(Guard::ALL);
        expanded.output_format = None;
    }
    if expanded.is_removed() {
        // No file is left to be checked, or to have the service's hash.
        (expanded.check_cmd, expanded.verify_hash) = (None, None);
    }
    expanded
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use store_client::mirror::KeyState;

    use super::*;
    use crate::defaults::Defaults;
    use crate::resource::parse;

    fn snapshot(keys: &[&str]) -> Snapshot {
        let entries = keys.iter().map(|key| {
            let entry = KeyState {
                value: Bytes::new(),
                create_revision: 1,
                mod_revision: 1,
            };
            (Bytes::from((*key).to_owned()), entry)
        });
        Snapshot::from_entries(1, entries.collect())
    }

    fn base(more: &str) -> Resource {
        let text =
            format!("src: a.tera\ndest: /etc/sites/{{{{name}}}}.conf\nfor_each: /sites\n{more}\n");
        parse("sites.yaml", &text, &Defaults::default()).unwrap()
    }

    fn own(manifest: &mut Manifest, resource: &str, name: &str, dest: &Path, content: &str) {
        let owner = Owner {
            resource: resource.to_owned(),
            name: name.to_owned(),
        };
        manifest.begin_replace(dest, ContentHash::of(content.as_bytes()), 1);
        assert!(manifest.set_owner(dest, &owner) && !manifest.set_owner(dest, &owner));
    }

    fn shown(base: &Resource, keys: &[&str], manifest: &Manifest) -> Vec<String> {
        desired_items(base, &snapshot(keys), manifest)
            .iter()
            .map(|(part, item)| {
                let gone = if item.deleted { " gone" } else { "" };
                format!("{part}: {}{gone}", item.dest.display())
            })
            .collect()
    }

    #[test]
    fn each_name_gets_a_file_and_leftover_files_are_found() {
        let keys = [
            "/sites/a/port",
            "/sites/b",
            "/sites/../x",
            "/sites/-rf/x",
            "/other/c",
        ];
        let mut manifest = Manifest::default();
        let sites = base("keys: ['/sites/{{name}}']");
        let both = ["sites/a: /etc/sites/a.conf", "sites/b: /etc/sites/b.conf"];
        assert_eq!(shown(&sites, &keys, &manifest), both);
        assert_eq!(names(&sites, &snapshot(&keys)).1, ["-rf", ".."]);
        for (resource, name, dest) in [
            ("sites", "a", "/etc/sites/a.conf"),
            ("sites", "old", "/etc/sites/old.conf"),
            ("sites", "b", "/elsewhere/b.conf"),
            ("others", "x", "/etc/others/x"),
        ] {
            own(&mut manifest, resource, name, Path::new(dest), "");
        }
        assert_eq!(
            shown(&sites, &keys, &manifest),
            [
                both[0],
                both[1],
                "sites/b at /elsewhere/b.conf: /elsewhere/b.conf gone",
                "sites/old: /etc/sites/old.conf gone",
            ]
        );
        assert_eq!(shown(&base("on_missing: keep"), &keys, &manifest), both);
        let made: Vec<String> = recorded_items(&sites, &manifest).into_keys().collect();
        assert_eq!(made, ["sites/a", "sites/old"]);
    }

    #[test]
    fn a_name_that_has_a_file_keeps_it_beyond_the_limit() {
        let new = (0..FILES_MAX).map(|at| format!("new{at}"));
        let mut manifest = Manifest::default();
        own(
            &mut manifest,
            "sites",
            "old",
            Path::new("/etc/sites/old.conf"),
            "",
        );
        let kept = within_limit(
            &base(""),
            new.chain(["old".to_owned()]).collect(),
            &manifest,
        );
        assert!(kept.len() == FILES_MAX && kept.contains("old"));
    }

    #[test]
    fn a_guard_judges_the_end_of_names_if_too_many_go() {
        for (guard, there, guarded) in [
            ("true", &["a", "b", "c"][..], 1),
            ("{gone_max: 50%}", &["a", "b", "c"], 0),
            ("{gone_max: 50%}", &["a", "b"], 0),
            ("{gone_max: 50%}", &["a"], 3),
            ("{gone_max: 100%}", &["a"], 0),
            ("{gone_max: 100%}", &[], 4),
            // Its file is elsewhere now: nothing is lost.
            ("true", &["a", "b", "c", "d", "moved"], 0),
            ("false", &[], 0),
        ] {
            let mut manifest = Manifest::default();
            for (name, content) in [
                ("a", "x"),
                ("b", "x"),
                ("c", "x"),
                ("d", "x"),
                ("emptied", ""),
            ] {
                let dest = PathBuf::from(format!("/etc/sites/{name}.conf"));
                own(&mut manifest, "sites", name, &dest, content);
            }
            if there.contains(&"moved") {
                own(&mut manifest, "sites", "moved", Path::new("/old"), "x");
            }
            let keys: Vec<String> = there.iter().map(|name| format!("/sites/{name}")).collect();
            let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
            let sites = base(&format!("guard: {guard}"));
            let wanted = desired_items(&sites, &snapshot(&keys), &manifest);
            let judged = wanted
                .iter()
                .filter(|(part, item)| resource(&sites, part, item).guard.is_some() && item.deleted)
                .filter(|(_, item)| item.name != "emptied");
            assert_eq!(judged.count(), guarded, "{guard} {there:?}");
        }
    }

    #[test]
    fn a_name_is_filled_in_everywhere() {
        let sites = base(
            "keys: ['/sites/{{ name }}', /all]\ncheck_cmd: check {{name}} {{src}}\nreload_cmd: reload {{name}}",
        );
        let mut item = Item {
            name: "a".to_owned(),
            dest: "/etc/sites/a.conf".into(),
            deleted: false,
            guarded: false,
        };
        let made = resource(&sites, "sites/a", &item);
        assert_eq!(made.keys, ["/sites/a", "/all"]);
        assert_eq!(made.check_cmd.as_deref(), Some("check a {{src}}"));
        assert_eq!(made.reload_cmd.as_deref(), Some("reload a"));
        assert_eq!(made.vars["each"], "a");
        assert!(!made.is_removed());
        item.deleted = true;
        let made = resource(&sites, "sites/a", &item);
        assert!(made.is_removed() && made.check_cmd.is_none() && made.keys.is_empty());
        // Before any name is known, only the names and the shared keys are read.
        let before = ranges(&sites);
        assert!(before.iter().any(|range| range.contains(b"/sites/a")));
        assert!(before.iter().any(|range| range.contains(b"/all")));
    }
}
