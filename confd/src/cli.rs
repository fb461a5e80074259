//! The entry points: the program, its verbs, and the list of what it accepts.

pub(crate) mod program;
pub mod reference;
pub mod verb;
