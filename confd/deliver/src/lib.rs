//! Puts files in place, runs checks, reloads services, and stores what was applied.

pub mod accounts;
pub mod background;
pub mod command;
pub mod disk;
pub mod drivers;
pub mod edits;
mod environment;
pub mod faults;
pub mod files;
pub mod generations;
pub mod mode_records;
pub mod saved_file;
mod shell;
pub mod side_files;
pub mod state;
pub mod supervisor;
pub mod switch;
