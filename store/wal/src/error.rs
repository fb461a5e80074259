//! Errors from opening and writing the log.
//! Each has a `hint` method with advice for the operator.

use std::io;
use std::path::{Path, PathBuf};

use crate::wal::Identity;

/// Why a data folder could not be opened. Its contents are unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    #[error("data folder {} is in use by another process", .dir.display())]
    Locked { dir: PathBuf },
    /// The folder contains etcd's data, which a new store would ignore.
    #[error("data folder {} contains etcd data", .dir.display())]
    EtcdData { dir: PathBuf },
    #[error("data folder {} has format version {found}, this program reads version {supported}", .dir.display())]
    Version {
        dir: PathBuf,
        found: u32,
        supported: u32,
    },
    #[error(
        "data folder {} belongs to member {:016x} of cluster {:016x}, not to member {:016x} of cluster {:016x}",
        .dir.display(), .found.member, .found.cluster, .expected.member, .expected.cluster
    )]
    OtherIdentity {
        dir: PathBuf,
        found: Identity,
        expected: Identity,
    },
    #[error("data folder {} contains an interrupted restore", .dir.display())]
    IncompleteRestore { dir: PathBuf },
    /// A file or a part of the log is missing.
    #[error("data folder {}: {what} is missing", .dir.display())]
    Missing { dir: PathBuf, what: String },
    /// The identity file exists, but no log segment does.
    #[error("log folder {}: every log file is missing", .dir.display())]
    NoLog { dir: PathBuf },
    /// Data that had been synced is corrupt.
    #[error("{}: record {record} at offset {offset} is damaged: {reason}", .file.display())]
    Damaged {
        file: PathBuf,
        /// Number of the record in the file, from 0.
        record: u64,
        offset: u64,
        reason: &'static str,
    },
    #[error("create {}", .dir.display())]
    CreateFolder { dir: PathBuf, source: io::Error },
    #[error("{operation} {}", .file.display())]
    Io {
        /// A verb for the message, such as "open".
        operation: &'static str,
        file: PathBuf,
        #[source]
        source: io::Error,
    },
}

impl OpenError {
    pub(crate) fn io(operation: &'static str, file: &Path, source: io::Error) -> Self {
        Self::Io {
            operation,
            file: file.to_owned(),
            source,
        }
    }

    /// Returns advice for the operator.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        Some(match self {
            Self::EtcdData { dir } => format!(
                "stop etcd cleanly (restart it first if it was killed), then import its data into a new folder: \
                 muster utl snapshot restore {}/member/snap/db --skip-hash-check --data-dir NEW; \
                 for clusters, see docs/migrate/from-etcd.md",
                dir.display()
            ),
            Self::Locked { .. } => "stop the other process, or use a different data folder".to_owned(),
            Self::Version { found, supported, .. } if found > supported => {
                "use the newer release that wrote the folder, or restore a snapshot into an empty folder".to_owned()
            }
            Self::Version { .. } => {
                "save a snapshot with the older release that wrote the folder, then restore it with this one".to_owned()
            }
            Self::OtherIdentity { .. } => {
                "use this member's own data folder, or the member name and cluster settings that the folder \
                 was created with"
                    .to_owned()
            }
            Self::IncompleteRestore { .. } => {
                "restore again into the same folder (it is cleared first), or remove the folder".to_owned()
            }
            Self::NoLog { .. } => {
                "if the log is in a separate folder, pass it with --wal-dir; when moving the log, move all *.wal \
                 files; if they are lost, remove this member and add it again with an empty folder, or restore a \
                 single-member store from a snapshot or backup"
                    .to_owned()
            }
            Self::Missing { .. } | Self::Damaged { .. } => {
                "keep a copy of the folder; then remove this member and add it again with an empty folder, or \
                 restore a single-member store from a snapshot or backup"
                    .to_owned()
            }
            Self::CreateFolder { dir, source } => return create_hint(dir, source),
            Self::Io { file, source, .. } => return io_hint(file, source),
        })
    }
}

/// Why a write failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WalError {
    /// There is no space for another segment. Nothing was written and the log is intact: call
    /// [`crate::Wal::prepare_reserve`] until it succeeds, then retry.
    #[error("allocate {}: no space left", .file.display())]
    NoSpace { file: PathBuf },
    /// One record does not fit into a segment. Nothing was written.
    #[error("append a record of {bytes} bytes: exceeds the segment capacity of {bytes_max} bytes")]
    TooLarge { bytes: u64, bytes_max: u64 },
    /// A write or sync failed. The state on disk is unknown, so the process must exit.
    #[error("{operation} {}", .file.display())]
    Io {
        /// A verb for the message, such as "sync".
        operation: &'static str,
        file: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error("the log is unusable because an earlier write or sync failed")]
    Poisoned,
}

impl WalError {
    /// Maps a full disk or exceeded disk quota to `NoSpace`, and other errors to `Io`.
    pub(crate) fn io(operation: &'static str, file: &Path, source: io::Error) -> Self {
        match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::NoSpace {
                file: file.to_owned(),
            },
            _ => Self::Io {
                operation,
                file: file.to_owned(),
                source,
            },
        }
    }

    /// Whether the process must exit, because the state on disk is unknown until the log is reopened.
    #[must_use]
    pub const fn is_fatal(&self) -> bool {
        matches!(self, Self::Io { .. } | Self::Poisoned)
    }

    /// Returns advice for the operator.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::NoSpace { .. } => {
                Some("free some disk space; writes resume automatically".to_owned())
            }
            Self::TooLarge { .. } => {
                Some("lower the maximum request size or raise the segment size".to_owned())
            }
            Self::Io { file, source, .. } => io_hint(file, source),
            Self::Poisoned => Some("restart the member; the log is checked at startup".to_owned()),
        }
    }
}

fn create_hint(dir: &Path, source: &io::Error) -> Option<String> {
    if source.kind() != io::ErrorKind::PermissionDenied || dir.exists() {
        return io_hint(dir, source);
    }
    // The parent folder belongs to another user, so do not suggest changing its owner.
    let user = rustix::process::geteuid().as_raw();
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    Some(image_hint(user).unwrap_or_else(|| {
        format!(
            "create the folder for this user (install -d -o {user} {}), or choose another folder",
            dir.display()
        )
    }))
}

/// Advice for the user of muster's image, which has no shell in which to change an owner.
fn image_hint(user: u32) -> Option<String> {
    const IMAGE_USER: u32 = 65532;
    (user == IMAGE_USER).then(|| {
        format!(
            "add `user: root` to this service in the Compose file (docker run --user root), or mount a folder that \
             belongs to the image's user (on the host: chown -R {user}:{user} FOLDER)"
        )
    })
}

/// Returns advice for an I/O error, based on its kind and path.
fn io_hint(file: &Path, source: &io::Error) -> Option<String> {
    match source.kind() {
        io::ErrorKind::PermissionDenied => {
            let user = rustix::process::geteuid().as_raw();
            let file = std::path::absolute(file).unwrap_or_else(|_| file.to_owned());
            let folder = file.parent().unwrap_or(&file).display();
            Some(image_hint(user).unwrap_or_else(|| {
                format!(
                    "run as the owner of {folder}, or change its owner (chown -R {user} {folder})"
                )
            }))
        }
        io::ErrorKind::NotADirectory => {
            Some("part of the path is a file, not a folder; choose another path".to_owned())
        }
        io::ErrorKind::NotFound => Some(
            "the folder cannot be created there; choose another path, or create it manually"
                .to_owned(),
        ),
        io::ErrorKind::StorageFull => Some("free some disk space".to_owned()),
        io::ErrorKind::ReadOnlyFilesystem => Some(
            "remount the file system read-write, or mount a writable volume at this path"
                .to_owned(),
        ),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_folder_is_to_be_created_by_hand() {
        let denied = || io::ErrorKind::PermissionDenied.into();
        let dir = PathBuf::from("/nowhere/data");
        let file = WalError::io("create", &dir.join("1.wal"), denied());
        assert!(file.hint().unwrap().contains("chown"));
        let folder = OpenError::CreateFolder {
            dir,
            source: denied(),
        };
        assert!(folder.hint().unwrap().contains("install -d"));
    }

    #[test]
    fn the_image_s_user_gets_a_line_for_compose() {
        assert!(image_hint(65532).unwrap().contains("`user: root`"));
        assert_eq!(image_hint(1000), None);
    }
}
