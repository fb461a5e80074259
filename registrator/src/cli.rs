//! The entry points: the program, its verbs, and the list of what it accepts.
//! `verb.rs` dispatches the command line.

pub mod policy_files;
pub mod reference;
pub(crate) mod verb;
