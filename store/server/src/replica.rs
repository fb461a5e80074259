//! One running member: its driver, disk thread and peer connections.
//! `store` starts them, and request handlers reach them through `handle`.

pub(crate) mod auth_view;
pub(crate) mod disk;
pub(crate) mod driver;
pub mod handle;
pub(crate) mod member_info;
pub(crate) mod peers;
pub mod store;
pub(crate) mod unsynced;
pub(crate) mod wait;
