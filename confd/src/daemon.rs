//! The running agent: its loop, and what it reports about itself.

pub(crate) mod announce;
pub(crate) mod api;
pub mod run;
pub mod status;
pub(crate) mod systemd;
