//! The entry points: the program, its verbs, and the list of what it accepts.

pub mod reference;
pub(crate) mod verb;
