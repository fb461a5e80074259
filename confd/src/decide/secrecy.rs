//! Pure: Finds the files whose render has read a secret. `deliver/files.rs` closes them to other users.

use std::collections::BTreeSet;
use std::path::PathBuf;

use bstr::ByteSlice as _;
use store_client::mirror::Snapshot;
use syntax::secret::{credentials, has_secret};

use crate::decide::resource::{Resource, Secrecy};
use crate::render::reads::{Read, ReadSet};
use crate::render::redact::is_instance;

/// Whether the mode depends on a render, and this one has read or written a secret.
pub(super) fn is_secret(
    resource: &Resource,
    snapshot: &Snapshot,
    reads: &ReadSet,
    text: &[u8],
) -> bool {
    resource.mode.is_none()
        && resource.secrecy == Secrecy::Undecided
        && (reads.has_secret
            || resource
                .vars
                .iter()
                .any(|(name, value)| has_secret_text(name, value))
            || has_secret_key(resource, snapshot, reads)
            || !credentials(&text.to_str_lossy()).is_empty())
}

/// Only texts count: `pass_credentials: true` is a switch.
fn has_secret_text(path: &str, value: &serde_json::Value) -> bool {
    match value {
        serde_json::Value::String(text) => has_secret(path, text),
        serde_json::Value::Array(list) => list.iter().any(|item| has_secret_text(path, item)),
        serde_json::Value::Object(map) => map
            .iter()
            .any(|(name, item)| has_secret_text(&format!("{path}/{name}"), item)),
        _ => false,
    }
}

/// Instances do not count, or one container's password would close every list of addresses.
fn has_secret_key(resource: &Resource, snapshot: &Snapshot, reads: &ReadSet) -> bool {
    let scope = resource.scope();
    reads.entries().any(|read| {
        let start = match read {
            Read::Tree(_) if !reads.has_tree_of_keys => return false,
            Read::Key(path) | Read::Tree(path) => path.to_owned(),
            Read::Pattern(glob) => glob.literal_prefix(),
            Read::Names(_) => return false,
        };
        let start = scope.key(&start);
        let limit = if matches!(read, Read::Key(_)) {
            1
        } else {
            usize::MAX
        };
        snapshot
            .prefix(start.as_bytes())
            .take(limit)
            .filter(|(_, entry)| !str::from_utf8(&entry.value).is_ok_and(is_instance))
            .any(|(key, entry)| {
                let value = String::from_utf8_lossy(&entry.value);
                let path = scope.path(key).filter(|path| read.covers(path));
                path.is_some_and(|path| has_secret(&format!("{}{path}", resource.prefix), &value))
            })
    })
}

/// The resource with [`Secrecy::Secret`] for those of its files that [`ReadSet::secret_files`] names.
pub fn marked(resource: &Resource, secret_files: &BTreeSet<PathBuf>) -> Resource {
    let mut marked = resource.clone();
    marked.files = resource
        .files
        .iter()
        .map(|file| self::marked(file, secret_files))
        .collect();
    if secret_files.contains(&resource.dest) {
        marked.secrecy = Secrecy::Secret;
    }
    marked
}
