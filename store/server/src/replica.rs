//! One running member: its driver, its disk thread, its links to peers, and the handle that leads to it.

pub(crate) mod auth_view;
pub(crate) mod disk;
pub(crate) mod driver;
pub mod handle;
pub(crate) mod peers;
pub(crate) mod roster;
pub mod store;
pub(crate) mod unsynced;
pub(crate) mod wait;
