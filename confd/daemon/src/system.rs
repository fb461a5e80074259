//! Services of the host that several modules use: GnuPG, name lookups and the relay.

pub(crate) mod host;
pub(crate) mod keyring;
pub(crate) mod listeners;
pub(crate) mod lookups;
pub(crate) mod nginx_files;
pub(crate) mod relay;
