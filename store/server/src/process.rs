//! Process-wide facilities shared by all threads:
//! logging, counters, fatal errors, versions and ids.

pub mod counters;
pub(crate) mod delays;
pub mod fatal;
pub mod identity;
pub mod logging;
pub mod manager;
pub mod version;
