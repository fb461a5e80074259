//! Services of the host that several modules use: file notifications, GnuPG and name lookups.

pub(crate) mod file_watch;
pub(crate) mod host;
pub(crate) mod keyring;
