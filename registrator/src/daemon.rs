//! The running agent: its loop, and what it reports about itself.

pub(crate) mod api;
pub(crate) mod file_sd;
pub(crate) mod journal;
pub(crate) mod metrics;
pub(crate) mod run;
pub(crate) mod systemd;
