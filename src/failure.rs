//! The program's exit statuses, which scripts can rely on.
//! `muster --help` prints the table [`STATUSES`].

use agent::failure::{FAILED, USAGE};
use agent::shutdown::FORCED;
use store_server::process::fatal::Exit;

const SUCCESS: u8 = 0;
/// The member was removed from its cluster.
const REMOVED: u8 = Exit::Removed as u8;
/// The store violated an internal invariant.
const INVARIANT: u8 = Exit::Invariant as u8;
/// The store's disk failed a write or a sync.
const DISK_FAILED: u8 = Exit::DiskFailed as u8;

/// Every exit status, with its meaning.
pub(crate) const STATUSES: &[(u8, &str)] = &[
    (SUCCESS, "success; after SIGTERM or Ctrl-C: clean shutdown"),
    (FAILED, "failure: see the error line and the hint"),
    (
        USAGE,
        "usage error: unknown command or flag, or an invalid value",
    ),
    (
        REMOVED,
        "the store was removed from its cluster, or the host from its fleet, and stopped",
    ),
    (
        INVARIANT,
        "the store hit an internal error and stopped: please report it with the log",
    ),
    (
        DISK_FAILED,
        "the store's disk failed a write or a sync; nothing acknowledged is lost",
    ),
    (FORCED, "a second Ctrl-C or SIGTERM cut the shutdown short"),
];
