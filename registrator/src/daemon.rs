//! The running agent: its loop, and what it reports about itself.
//! `run.rs` is the loop, and `program.rs` starts it; the other files serve its status.

pub(crate) mod api;
pub(crate) mod backend;
mod drains;
mod engine_down;
mod expected;
pub(crate) mod file_sd;
pub(crate) mod journal;
pub(crate) mod local_proxy;
pub(crate) mod metrics;
pub(crate) mod program;
pub(crate) mod run;
mod saved_claims;
mod single;
pub(crate) mod systemd;
