//! Replaces one file atomically and durably: compare, stage next to the target, let the caller check it, rename.
//!
//! The existing mode and owner are kept unless the resource sets them, or `confd/decide/src/modes.rs` has a reason. A symlink is
//! followed and stays a symlink; it must not dangle or point into a world-writable directory. A target that is a mount
//! point cannot be renamed over, so it is overwritten in place and a note reports that.

use std::io;
use std::path::{Path, PathBuf};

use confd_decide::modes::{Content, ModePlan, ModeRecord, describe};
use confd_decide::resource::{Account, Resource};
use confd_templates::render::hash::ContentHash;

use crate::accounts::{self, AccountError};
use crate::disk::{Attributes, Disk, Kind, Stat};
use crate::mode_records::RecordFile;

/// The result of [`stage`].
#[derive(Debug)]
pub enum Staging {
    /// The file is up to date; nothing was written.
    Unchanged,
    /// The new content has been written and synced next to the target.
    Staged(Staged),
}

#[derive(Debug, Clone)]
pub struct Staged {
    /// The destination it was staged for.
    pub dest: PathBuf,
    /// The staged file.
    pub path: PathBuf,
    /// The file to replace: `dest` with symlinks resolved.
    pub target: PathBuf,
    attributes: Attributes,
    /// Present if the record of the mode changes with the file.
    mode_record: Option<Box<(RecordFile, ModeRecord)>>,
    notes: Vec<String>,
}

/// Why a file was not staged or replaced.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    #[error("{verb} {}", path.display())]
    Io {
        /// The operation that failed.
        verb: &'static str,
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    /// The destination is not a regular file, or is an unsafe symlink.
    #[error("dest {} {problem}", path.display())]
    InvalidDest {
        path: PathBuf,
        problem: &'static str,
    },
    /// The owner or group does not exist.
    #[error("set owner")]
    Account(#[source] Box<dyn std::error::Error + Send + Sync>),
}

impl FileError {
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Io { source, .. } => match source.kind() {
                io::ErrorKind::PermissionDenied => Some(
                    "give confd write access to the directory of the file, or run it as another user (in a Compose file, `user: root`)"
                        .to_owned(),
                ),
                io::ErrorKind::StorageFull => {
                    Some("the disk is full; the old file is unchanged".to_owned())
                }
                io::ErrorKind::ReadOnlyFilesystem => Some(
                    "mount the directory read-write, or move dest to a writable volume".to_owned(),
                ),
                _ => None,
            },
            Self::InvalidDest { .. } => Some("set dest to the path of a regular file".to_owned()),
            Self::Account(_) => Some("create the account, or set a numeric uid or gid".to_owned()),
        }
    }
}

pub(crate) fn io_error<'a>(
    verb: &'static str,
    path: &'a Path,
) -> impl FnOnce(io::Error) -> FileError + 'a {
    move |source| FileError::Io {
        verb,
        path: path.to_owned(),
        source,
    }
}

impl From<AccountError> for FileError {
    fn from(error: AccountError) -> Self {
        Self::Account(Box::new(error))
    }
}

/// The destination with symlinks resolved, and its metadata if it exists.
struct Target {
    path: PathBuf,
    stat: Option<Stat>,
}

fn target(disk: &dyn Disk, dest: &Path) -> Result<Target, FileError> {
    let invalid = |problem| {
        Err(FileError::InvalidDest {
            path: dest.to_owned(),
            problem,
        })
    };
    let mut path = dest.to_owned();
    let mut stat = disk.stat(&path).map_err(io_error("stat", dest))?;
    if stat.is_some_and(|stat| stat.kind == Kind::Link) {
        path = match disk.resolve(dest) {
            Ok(path) => path,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return invalid("is a dangling symlink");
            }
            Err(error) => return Err(io_error("follow", dest)(error)),
        };
        let parent = path.parent().unwrap_or(Path::new("/"));
        let parent_stat = disk.stat(parent).map_err(io_error("stat", parent))?;
        if parent_stat.is_some_and(|stat| stat.mode & 0o002 != 0) {
            return invalid("is a symlink into a world-writable directory");
        }
        stat = disk.stat(&path).map_err(io_error("stat", &path))?;
    }
    match stat.map(|stat| stat.kind) {
        Some(Kind::Directory) => invalid("is a directory"),
        Some(Kind::Special | Kind::Link) => invalid("is not a regular file"),
        Some(Kind::File) | None => Ok(Target { path, stat }),
    }
}

/// Whether the destination does not exist.
pub fn is_missing(disk: &dyn Disk, dest: &Path) -> Result<bool, FileError> {
    let stat = disk.stat(dest).map_err(io_error("stat", dest))?;
    Ok(stat.is_none())
}

/// Removes a file durably. For a symlink, only the link is removed. Fails for directories and special files.
pub fn remove(disk: &dyn Disk, dest: &Path) -> Result<(), FileError> {
    let stat = disk.stat(dest).map_err(io_error("stat", dest))?;
    if stat.is_some_and(|stat| matches!(stat.kind, Kind::Directory | Kind::Special)) {
        return Err(FileError::InvalidDest {
            path: dest.to_owned(),
            problem: "is not a regular file",
        });
    }
    disk.remove(dest).map_err(io_error("remove", dest))?;
    let folder = dest.parent().unwrap_or(Path::new("/"));
    disk.sync_dir(folder).map_err(io_error("sync", folder))
}

/// Resolves the configured owner or group. The original confd writes the file even if the account is missing or `chown`
/// is not permitted, so for a TOML resource both cases only produce a note.
fn resolve_id(
    resource: &Resource,
    account: Option<&Account>,
    look_up: fn(&Account) -> Result<u32, AccountError>,
    own: u32,
    notes: &mut Vec<String>,
) -> Result<Option<u32>, FileError> {
    let id = match account.map(look_up).transpose() {
        Err(error @ AccountError::Unknown { .. }) if resource.lenient => {
            notes.push(format!("{error}; the setting is ignored"));
            return Ok(None);
        }
        id => id?,
    };
    let may_chown = !resource.lenient || rustix::process::geteuid().is_root();
    if let Some(id) = id.filter(|id| !may_chown && *id != own) {
        notes.push(format!(
            "only root can change the file's owner or group to {id}"
        ));
        return Ok(None);
    }
    Ok(id)
}

/// Combines the configured owner with that of the existing file.
fn attributes(
    resource: &Resource,
    stat: Option<Stat>,
    mode: u32,
    notes: &mut Vec<String>,
) -> Result<Attributes, FileError> {
    let (user, group) = (resource.owner.as_ref(), resource.group.as_ref());
    let (own, own_group) = (rustix::process::geteuid(), rustix::process::getegid());
    let uid = resolve_id(resource, user, accounts::user, own.as_raw(), notes)?;
    let gid = resolve_id(resource, group, accounts::group, own_group.as_raw(), notes)?;
    Ok(Attributes {
        mode,
        uid: uid.or(stat.map(|stat| stat.uid)),
        gid: gid.or(stat.map(|stat| stat.gid)),
        owner_required: uid.is_some() || gid.is_some(),
    })
}

fn mode_record(resource: &Resource) -> ModeRecord {
    (RecordFile::of(resource).map(|file| file.read())).unwrap_or_default()
}

/// The mode that the file would get with the render that has marked `resource`.
pub fn plan_mode(disk: &dyn Disk, resource: &Resource) -> Result<ModePlan, FileError> {
    let current = target(disk, &resource.dest)?.stat.map(|stat| stat.mode);
    Ok(mode_record(resource).plan(resource, current, Content::of_render(resource)))
}

fn mode_note(resource: &Resource, plan: &ModePlan) -> Option<String> {
    let (dest, mode) = (resource.dest.display(), plan.mode);
    if plan.opens {
        return Some(format!(
            "{dest} has no secret any more, so its mode is {mode:04o} again"
        ));
    }
    (plan.closes && plan.current.is_some()).then(|| {
        format!(
            "there is {}, so its mode is now {mode:04o}; if another user reads the file, set owner, group or mode",
            describe(resource)
        )
    })
}

fn is_up_to_date(
    disk: &dyn Disk,
    target: &Target,
    content: &[u8],
    wanted: Attributes,
) -> Result<bool, FileError> {
    let Some(stat) = target.stat else {
        return Ok(false);
    };
    // Preserved attributes equal the existing ones, so only configured attributes can differ.
    let attributes_same = stat.mode == wanted.mode
        && wanted.uid.is_none_or(|uid| uid == stat.uid)
        && wanted.gid.is_none_or(|gid| gid == stat.gid);
    Ok(attributes_same
        && stat.len == content.len() as u64
        && disk
            .read(&target.path)
            .map_err(io_error("read", &target.path))?
            == content)
}

/// Writes and syncs the content next to the destination, unless the destination is up to date. An error leaves the
/// destination unchanged but may leave a staged file.
pub fn stage(disk: &dyn Disk, resource: &Resource, content: &[u8]) -> Result<Staging, FileError> {
    let known = Content::of_render(resource);
    stage_as(disk, resource, (content, known), ".staged")
}

/// Like [`stage`], for a process that only checks. Its `suffix` keeps it apart from a running confd, whose records stay unchanged.
pub fn stage_apart(
    disk: &dyn Disk,
    resource: &Resource,
    content: &[u8],
    suffix: &str,
) -> Result<Staging, FileError> {
    let known = Content::of_render(resource);
    let unrecorded = Resource {
        state_dir: None,
        ..resource.clone()
    };
    stage_as(
        disk,
        &unrecorded,
        (content, known),
        &format!(".staged{suffix}"),
    )
}

/// Like [`stage`], for a rollback. The name differs, because a check may still be reading newer content.
pub fn stage_old(
    disk: &dyn Disk,
    resource: &Resource,
    content: &[u8],
) -> Result<Staging, FileError> {
    let exists = !is_missing(disk, &resource.dest)?;
    let known = mode_record(resource).of_rollback(resource, content, exists);
    stage_as(disk, resource, (content, known), ".revert")
}

fn stage_as(
    disk: &dyn Disk,
    resource: &Resource,
    (content, known): (&[u8], Content),
    suffix: &str,
) -> Result<Staging, FileError> {
    let target = target(disk, &resource.dest)?;
    let record = mode_record(resource);
    let plan = record.plan(resource, target.stat.map(|stat| stat.mode), known);
    let replaced = || Some(ContentHash::of(&disk.read(&target.path).ok()?));
    let next = Some(record.after(&plan, content, replaced)).filter(|next| *next != record);
    let mode_record = next.and_then(|next| Some(Box::new((RecordFile::of(resource)?, next))));
    let mut notes: Vec<String> = mode_note(resource, &plan).into_iter().collect();
    let attributes = attributes(resource, target.stat, plan.mode, &mut notes)?;
    if is_up_to_date(disk, &target, content, attributes)? {
        if let Some((file, record)) = mode_record.as_deref() {
            file.write(record);
        }
        return Ok(Staging::Unchanged);
    }
    let directory = target.path.parent().unwrap_or(Path::new("/"));
    if disk
        .stat(directory)
        .map_err(io_error("stat", directory))?
        .is_none()
    {
        disk.create_dir_all(directory)
            .map_err(io_error("create directory", directory))?;
        notes.push(format!("directory {} was created", directory.display()));
    }
    let path = staged_path(&target.path, suffix);
    let written = match disk.write_new(&path, content, attributes) {
        // Left over from a crash.
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
            disk.remove(&path).map_err(io_error("remove", &path))?;
            disk.write_new(&path, content, attributes)
        }
        written => written,
    };
    if written.is_ok()
        && let Some(stat) = target.stat
    {
        // An ACL would bring the old mode back.
        let keeps_access = resource.mode.is_none() && stat.mode == attributes.mode;
        let copied = disk.copy_xattrs(&target.path, &path, keeps_access);
        if let Err(error) = copied {
            notes.push(format!(
                "extended attributes of the old file could not be kept: {error}"
            ));
        }
    }
    match written {
        Ok(true) => {}
        Ok(false) => notes.push("the owner of the old file could not be kept".to_owned()),
        Err(error) => {
            // Best effort: the next pass removes it too.
            let _ = disk.remove(&path);
            return Err(io_error("write", &path)(error));
        }
    }
    Ok(Staging::Staged(Staged {
        dest: resource.dest.clone(),
        path,
        target: target.path,
        attributes,
        mode_record,
        notes,
    }))
}

/// The name is fixed per target so that leftovers can be found. It starts with a dot because programs that load whole
/// directories skip such names.
fn staged_path(target: &Path, suffix: &str) -> PathBuf {
    let mut name = std::ffi::OsString::from(".");
    name.push(target.file_name().unwrap_or_default());
    name.push(suffix);
    target.with_file_name(name)
}

/// Moves a staged file into place durably. Returns warnings.
///
/// After an error the destination is the old file, or the new one if only the sync failed. A file that was overwritten
/// in place has its old content, unless the error reports otherwise.
pub fn replace(disk: &dyn Disk, staged: &Staged) -> Result<Vec<String>, FileError> {
    let mut notes = staged.notes.clone();
    // The record of a closed file is there for as long as the file, so that a crash does not leave it closed for good.
    let write_record = |is_closing: bool| {
        if let Some((file, record)) = staged.mode_record.as_deref()
            && record.closing.is_some() == is_closing
        {
            file.write(record);
        }
    };
    write_record(true);
    let is_renamed = rename_over(disk, &staged.path, &staged.target, staged.attributes)?;
    write_record(false);
    if !is_renamed {
        notes.push(format!(
            "{} is a mount point: written in place, a reader may see it half written; mount its directory instead",
            staged.target.display()
        ));
    }
    Ok(notes)
}

/// Renames durably. Returns false if `to` had to be overwritten in place, with `attributes`. Fails like [`replace`].
pub(crate) fn rename_over(
    disk: &dyn Disk,
    from: &Path,
    to: &Path,
    attributes: Attributes,
) -> Result<bool, FileError> {
    let moved = match disk.rename(from, to) {
        Ok(()) => true,
        Err(error)
            if matches!(
                error.kind(),
                io::ErrorKind::ResourceBusy | io::ErrorKind::CrossesDevices
            ) =>
        {
            let content = disk.read(from).map_err(io_error("read", from))?;
            disk.overwrite(to, &content, attributes)
                .map_err(io_error("write", to))?;
            disk.remove(from).map_err(io_error("remove", from))?;
            false
        }
        Err(error) => return Err(io_error("replace", to)(error)),
    };
    let directory = to.parent().unwrap_or(Path::new("/"));
    disk.sync_dir(directory)
        .map_err(io_error("sync directory", directory))?;
    Ok(moved)
}

/// Removes a staged file that will not be used.
pub fn discard(disk: &dyn Disk, staged: &Staged) {
    if let Err(error) = disk.remove(&staged.path) {
        tracing::warn!(path = %staged.path.display(), %error, "staged file could not be removed");
    }
}

/// A unified diff from the destination to `content`; `None` if the destination is up to date.
pub fn diff(
    disk: &dyn Disk,
    resource: &Resource,
    content: &[u8],
) -> Result<Option<String>, FileError> {
    let target = target(disk, &resource.dest)?;
    let mode = plan_mode(disk, resource)?.mode;
    let attributes = attributes(resource, target.stat, mode, &mut Vec::new())?;
    if is_up_to_date(disk, &target, content, attributes)? {
        return Ok(None);
    }
    let old = match target.stat {
        Some(_) => disk
            .read(&target.path)
            .map_err(io_error("read", &target.path))?,
        None => Vec::new(),
    };
    let (old, content) = (
        String::from_utf8_lossy(&old),
        String::from_utf8_lossy(content),
    );
    let dest = resource.dest.display().to_string();
    let mut text = similar::TextDiff::from_lines(old.as_ref(), content.as_ref())
        .unified_diff()
        .context_radius(3)
        .header(&dest, &format!("{dest} (rendered)"))
        .to_string();
    if let Some(stat) = target.stat.filter(|stat| stat.mode != attributes.mode) {
        text.push_str(&format!(
            "mode {:04o} -> {:04o} for {dest}\n",
            stat.mode, attributes.mode
        ));
    }
    Ok(Some(text))
}

#[cfg(test)]
#[path = "files_tests.rs"]
mod tests;
