//! Shows in `/proc` that the `--exec` service is failing, as the name of an empty file in memory.
//! `muster health` thus needs neither a status port nor a writable folder, and the mark ends with the process.

use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{MemfdFlags, memfd_create};

const PREFIX: &str = "muster-failure:";
/// The kernel's limit for the name (memfd_create(2)).
const NAME_BYTES_MAX: usize = 249;

/// Visible until it is dropped.
pub(crate) struct Mark {
    _file: OwnedFd,
}

impl Mark {
    pub(crate) fn new(message: &str) -> Option<Self> {
        let mut name = format!("{PREFIX}{message}");
        while name.len() > NAME_BYTES_MAX {
            name.pop();
        }
        let file = memfd_create(name, MemfdFlags::CLOEXEC).ok()?;
        Some(Self { _file: file })
    }
}

/// The failure that a process shows; `process` is its folder in `/proc`.
pub fn service_failure(process: &Path) -> Option<String> {
    let mut files = std::fs::read_dir(process.join("fd")).ok()?.flatten();
    files.find_map(|file| {
        let target = file.path().read_link().ok()?;
        let name = target.to_str()?.strip_prefix("/memfd:")?;
        let message = name.strip_prefix(PREFIX)?.trim_end_matches(" (deleted)");
        Some(message.to_owned())
    })
}
