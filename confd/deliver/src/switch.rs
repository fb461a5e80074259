//! Replaces the files of a set all-or-nothing, even across errors and crashes.
//!
//! Several renames are not atomic, so a journal is first written next to the first destination. It lists each staged
//! file and a backup of each old one. Recovery rolls forward if all new files still exist, and rolls back otherwise.
//! Without a journal, no switch is in progress.

use std::io;
use std::path::{Path, PathBuf};

use confd_decide::resource::Resource;
use confd_templates::render::hash::ContentHash;
use serde::{Deserialize, Serialize};

use crate::disk::{Attributes, Disk, Stat};
use crate::files::{self, FileError, Staged};

/// The journal record of one file.
#[derive(Debug, Serialize, Deserialize)]
struct Step {
    staged: PathBuf,
    target: PathBuf,
    /// Backup of the old file; `None` if there was no file.
    before: Option<PathBuf>,
    /// Hash of the new content.
    hash: ContentHash,
}

/// The outcome of crash recovery.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recovery {
    /// No switch had been interrupted.
    Nothing,
    /// The new files are all in place now.
    Completed,
    /// The old files are all in place again.
    RolledBack,
}

/// The journal of a set is stored next to its first file.
fn journal_path(resource: &Resource) -> PathBuf {
    sibling_path(&resource.dest, "switch")
}

/// The directory in which the set is assembled for its check. [`crate::files`] explains the leading dot.
pub fn check_folder(resource: &Resource, suffix: &str) -> PathBuf {
    sibling_path(&resource.dest, &format!("set{suffix}"))
}

fn sibling_path(path: &Path, suffix: &str) -> PathBuf {
    let mut name = std::ffi::OsString::from(".");
    name.push(path.file_name().unwrap_or_default());
    name.push(".");
    name.push(suffix);
    path.with_file_name(name)
}

fn failed<'a>(verb: &'static str, path: &'a Path) -> impl FnOnce(io::Error) -> FileError + 'a {
    files::io_error(verb, path)
}

fn has_content(disk: &dyn Disk, path: &Path, hash: ContentHash) -> bool {
    disk.read(path)
        .is_ok_and(|content| ContentHash::of(&content) == hash)
}

fn sync_folder(disk: &dyn Disk, path: &Path) -> Result<(), FileError> {
    let folder = path.parent().unwrap_or(Path::new("/"));
    disk.sync_dir(folder)
        .map_err(failed("sync directory", folder))
}

/// Writes and syncs a file, replacing any leftover of the same name.
fn write(
    disk: &dyn Disk,
    path: &Path,
    content: &[u8],
    attributes: Attributes,
) -> Result<(), FileError> {
    disk.remove(path).map_err(failed("remove", path))?;
    disk.write_new(path, content, attributes)
        .map(drop)
        .map_err(failed("write", path))
}

/// Moves all staged files into place and returns warnings. [`recover`] must run before staging, because it removes staged
/// files.
///
/// An error rolls all destinations back. If the rollback fails too, the next [`recover`] repairs the set.
pub fn replace_all(
    disk: &dyn Disk,
    resource: &Resource,
    staged: &[Staged],
) -> Result<Vec<String>, FileError> {
    let journal = journal_path(resource);
    let mut steps = Vec::new();
    for one in staged {
        let read = |path: &Path| disk.read(path).map_err(failed("read", path));
        let stat = disk
            .stat(&one.target)
            .map_err(failed("stat", &one.target))?;
        let before = match stat {
            Some(stat) => {
                let copy = sibling_path(&one.target, "before");
                write(disk, &copy, &read(&one.target)?, attributes_of(stat))?;
                // Best effort: for a rollback the content is what matters.
                let _ = disk.copy_xattrs(&one.target, &copy, true);
                Some(copy)
            }
            None => None,
        };
        steps.push(Step {
            staged: one.path.clone(),
            target: one.target.clone(),
            before,
            hash: ContentHash::of(&read(&one.path)?),
        });
    }
    let text = serde_json::to_string(&steps).unwrap_or_default();
    let private = Attributes {
        mode: 0o600,
        uid: None,
        gid: None,
        owner_required: false,
    };
    write(disk, &journal, text.as_bytes(), private)?;
    sync_folder(disk, &journal)?;
    let mut notes = Vec::new();
    for (index, one) in staged.iter().enumerate() {
        match files::replace(disk, one) {
            Ok(extra) => notes.extend(extra),
            Err(error) => {
                let rolled_back = steps[..=index]
                    .iter()
                    .try_for_each(|step| restore(disk, step));
                if rolled_back
                    .and_then(|()| clean_up(disk, &journal, &steps))
                    .is_err()
                {
                    tracing::error!(
                        resource = resource.name,
                        "only some files of the set were replaced, and the rollback failed"
                    );
                }
                return Err(error);
            }
        }
    }
    if let Err(error) = clean_up(disk, &journal, &steps) {
        notes.push(format!(
            "failed to remove the journal or backups of the set: {error}"
        ));
    }
    Ok(notes)
}

/// Moves a file over another and keeps its attributes.
fn rename_over(disk: &dyn Disk, from: &Path, to: &Path) -> Result<(), FileError> {
    // A missing source has already been moved.
    match disk.stat(from).map_err(failed("stat", from))? {
        Some(stat) => files::rename_over(disk, from, to, attributes_of(stat)).map(drop),
        None => Ok(()),
    }
}

fn attributes_of(stat: Stat) -> Attributes {
    Attributes {
        mode: stat.mode,
        uid: Some(stat.uid),
        gid: Some(stat.gid),
        owner_required: false,
    }
}

/// Rolls back one file: restores its backup, or removes it if it was newly created.
fn restore(disk: &dyn Disk, step: &Step) -> Result<(), FileError> {
    match &step.before {
        Some(before) => rename_over(disk, before, &step.target),
        None if has_content(disk, &step.target, step.hash) => {
            disk.remove(&step.target)
                .map_err(failed("remove", &step.target))?;
            sync_folder(disk, &step.target)
        }
        None => Ok(()),
    }
}

/// Finishes a switch: removes the journal first, then the backups.
fn clean_up(disk: &dyn Disk, journal: &Path, steps: &[Step]) -> Result<(), FileError> {
    disk.remove(journal).map_err(failed("remove", journal))?;
    sync_folder(disk, journal)?;
    for before in steps.iter().filter_map(|step| step.before.as_ref()) {
        disk.remove(before).map_err(failed("remove", before))?;
    }
    Ok(())
}

/// Completes or rolls back an interrupted switch. After an error the journal remains for the next attempt.
pub fn recover(disk: &dyn Disk, resource: &Resource) -> Result<Recovery, FileError> {
    let journal = journal_path(resource);
    let text = match disk.read(&journal) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Recovery::Nothing),
        Err(error) => return Err(failed("read", &journal)(error)),
    };
    // An incomplete journal means that no file had been replaced yet.
    let Ok(steps) = serde_json::from_slice::<Vec<Step>>(&text) else {
        disk.remove(&journal).map_err(failed("remove", &journal))?;
        return Ok(Recovery::Nothing);
    };
    let done = |step: &Step| has_content(disk, &step.target, step.hash);
    let on = steps
        .iter()
        .all(|step| done(step) || has_content(disk, &step.staged, step.hash));
    for step in &steps {
        if !on {
            restore(disk, step)?;
        } else if !done(step) {
            rename_over(disk, &step.staged, &step.target)?;
        }
    }
    for step in &steps {
        disk.remove(&step.staged)
            .map_err(failed("remove", &step.staged))?;
    }
    clean_up(disk, &journal, &steps)?;
    Ok(if on {
        Recovery::Completed
    } else {
        Recovery::RolledBack
    })
}

#[cfg(test)]
#[path = "switch_tests.rs"]
mod tests;
