//! Services of the host that several rooms use: HTTP, file notifications, GnuPG and name lookups.

pub(crate) mod file_watch;
pub(crate) mod keyring;
pub(crate) mod outside;
pub mod web;
