//! Saves copies of good content and restores them for a rollback.
//! Also applies a resource's guard to the file on disk.

use std::io;

use confd_decide::agent::Fault;
use confd_decide::bundle::{bundle, split};
use confd_decide::resource::Resource;
use confd_deliver::disk::Disk;
use confd_deliver::generations::Generations;
use confd_templates::render::hash::ContentHash;

use super::staging;

/// Fails if the file's guard rejects replacing the current content with `text`.
pub(super) fn check_guard(
    disk: &dyn Disk,
    resource: &Resource,
    part: &Resource,
    text: &[u8],
) -> Result<(), Fault> {
    // A missing or binary file has no servers to lose.
    let old = part.guard.and_then(|_| disk.read(&part.dest).ok());
    let old = old.and_then(|bytes| String::from_utf8(bytes).ok());
    let violation = part.guard.zip(old);
    // For a `for_each` item, `--resource` needs the name of the parent resource.
    let owner = resource.expanded_from.as_ref();
    let name = owner.map_or(&resource.name, |owner| &owner.resource);
    match violation.and_then(|(guard, old)| guard.violation(&old, &String::from_utf8_lossy(text))) {
        None => Ok(()),
        Some(violation) => Err(
            Fault::new(format!("guard: {violation}; keeping the old file")).with_hint(format!(
                "if this is intended, run: confd --onetime --accept-loss --resource {name}"
            )),
        ),
    }
}

/// Applies the guards of all files of a resource to its new content.
pub(super) fn check_guards(disk: &dyn Disk, resource: &Resource, text: &[u8]) -> Result<(), Fault> {
    let mut parts = split(resource, text).into_iter().flatten();
    parts.try_for_each(|(part, text)| check_guard(disk, resource, part, &text.unwrap_or_default()))
}

/// Saves the original file before confd first replaces it.
pub(super) fn save_original(
    disk: &dyn Disk,
    generations: &Generations,
    resource: &Resource,
) -> Option<ContentHash> {
    let content = read_current(disk, resource)?;
    let hash = ContentHash::of(&content);
    write(generations, resource, hash, &content).then_some(hash)
}

/// Saves the applied content. A rollback or an editor may have changed the file meanwhile, and then nothing is saved.
pub(super) fn save(
    disk: &dyn Disk,
    generations: &Generations,
    resource: &Resource,
    hash: ContentHash,
) {
    if let Some(content) = read_current(disk, resource)
        && ContentHash::of(&content) == hash
    {
        write(generations, resource, hash, &content);
    }
}

/// Returns whether the copy was saved. A failure only prevents a rollback, so it is just logged.
fn write(
    generations: &Generations,
    resource: &Resource,
    hash: ContentHash,
    content: &[u8],
) -> bool {
    let written = generations.save(hash, content);
    if let Err(error) = &written {
        let path = resource.dest.display();
        tracing::warn!(%path, %error, "cannot save a copy for rollback");
    }
    written.is_ok()
}

/// Reads the current content, bundled for a set. Returns `None` if it is missing or unreadable.
pub(super) fn read_current(disk: &dyn Disk, resource: &Resource) -> Option<Vec<u8>> {
    if !resource.is_set() {
        return disk.read(&resource.dest).ok();
    }
    let mut texts = Vec::new();
    for part in &resource.files {
        texts.push(match disk.read(&part.dest) {
            Ok(content) => Some(content),
            Err(error) if error.kind() == io::ErrorKind::NotFound => None,
            Err(_) => return None,
        });
    }
    if texts.iter().all(Option::is_none) {
        return None;
    }
    let dests = resource.files.iter().map(|part| part.dest.as_path());
    let texts = texts.iter().map(Option::as_deref);
    Some(bundle(dests.zip(texts)).into_bytes())
}

/// Restores a copy. Returns true if that content was already in place.
pub(crate) fn restore(
    disk: &dyn Disk,
    generations: &Generations,
    resource: &Resource,
    content: ContentHash,
    before: impl FnOnce(),
) -> Result<bool, Fault> {
    let content = generations.content(content).map_err(|error| {
        Fault::new(format!(
            "the copy of the last good content cannot be read: {error}"
        ))
    })?;
    staging::restore(disk, resource, &content, before)
}
