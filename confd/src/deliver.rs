//! Puts files in place, runs checks, reloads services, and stores what was applied.

pub mod accounts;
pub(crate) mod background;
pub mod command;
pub mod disk;
pub(crate) mod drivers;
pub(crate) mod edits;
pub(crate) mod faults;
pub mod files;
pub(crate) mod generations;
pub(crate) mod mode_records;
pub(crate) mod saved_file;
pub(crate) mod side_files;
pub(crate) mod state;
pub mod supervisor;
pub mod switch;
