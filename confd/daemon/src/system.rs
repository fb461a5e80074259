//! Services of the host that several modules use: GnuPG, name lookups, nginx's files, the registrator and the relay.

pub mod demand;
pub(crate) mod host;
pub(crate) mod keyring;
pub(crate) mod listeners;
pub(crate) mod lookups;
pub(crate) mod nginx_files;
pub(crate) mod relay;
