//! The running agent: its event loop (`run`) and its status (`status`), which it publishes over HTTP, in the store and
//! to systemd.

pub(crate) mod announce;
pub(crate) mod api;
pub mod mark;
pub mod run;
pub mod status;
pub(crate) mod systemd;

#[cfg(test)]
mod contract_tests;
