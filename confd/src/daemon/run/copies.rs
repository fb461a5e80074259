//! Copies of good content, taken before it goes and put back when it is wanted again.

use std::io;

use super::staging;
use crate::decide::agent::Fault;
use crate::decide::bundle::bundle;
use crate::decide::resource::Resource;
use crate::deliver::disk::Disk;
use crate::deliver::generations::Generations;
use crate::render::hash::ContentHash;

/// Whether older content may be put back for it, if only by hand. A file that no service runs on may change all the time, and
/// a copy would be a second read and write of it for each change.
pub(super) fn goes_back(resource: &Resource) -> bool {
    resource.is_served()
}

/// Whether the guard of a file lets the text take the place of what stands there.
pub(super) fn guarded(
    disk: &dyn Disk,
    resource: &Resource,
    part: &Resource,
    text: &[u8],
) -> Result<(), Fault> {
    // Where nothing stands, or something that is no text, nothing is lost.
    let old = part.guard.and_then(|_| disk.read(&part.dest).ok());
    let old = old.and_then(|bytes| String::from_utf8(bytes).ok());
    let objection = part.guard.zip(old);
    // As people name it, who may have written one resource for many files.
    let owner = resource.owner_of.as_ref();
    let name = owner.map_or(&resource.name, |owner| &owner.resource);
    match objection.and_then(|(guard, old)| guard.objection(&old, &String::from_utf8_lossy(text))) {
        None => Ok(()),
        Some(objection) => Err(Fault {
            message: format!("guard: {objection}; the old file stays in force"),
            hint: Some(format!(
                "if that is meant: confd --onetime --accept-loss --resource {name}"
            )),
        }),
    }
}

/// Keeps what stands there before anything of ours does.
pub(super) fn keep_found(
    disk: &dyn Disk,
    generations: &Generations,
    resource: &Resource,
) -> Option<ContentHash> {
    let content = in_place(disk, resource)?;
    let hash = ContentHash::of(&content);
    write(generations, resource, hash, &content).then_some(hash)
}

/// Keeps what was put in place. It is not hashed once more: that is done if it is ever needed.
pub(super) fn keep(
    disk: &dyn Disk,
    generations: &Generations,
    resource: &Resource,
    hash: ContentHash,
) {
    if let Some(content) = in_place(disk, resource) {
        write(generations, resource, hash, &content);
    }
}

/// Without a copy there is nothing to go back to, which is no reason to stop.
fn write(
    generations: &Generations,
    resource: &Resource,
    hash: ContentHash,
    content: &[u8],
) -> bool {
    let written = generations.keep(hash, content);
    if let Err(error) = &written {
        let path = resource.dest.display();
        tracing::warn!(%path, %error, "no copy kept to go back to");
    }
    written.is_ok()
}

/// What stands there, of a set as one text; `None` where nothing does, or something that cannot be kept.
fn in_place(disk: &dyn Disk, resource: &Resource) -> Option<Vec<u8>> {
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

/// Puts a copy in place; true if it stood there already.
pub(crate) fn restore(
    disk: &dyn Disk,
    generations: &Generations,
    resource: &Resource,
    content: ContentHash,
    before: impl FnOnce(),
) -> Result<bool, Fault> {
    let content = generations.content(content).map_err(|error| Fault {
        message: format!("the copy of the last good content cannot be read: {error}"),
        hint: None,
    })?;
    staging::restore(disk, resource, &content, before)
}
