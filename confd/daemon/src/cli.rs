//! The command-line entry points: the program (`program`), its subcommands (`verb`), and the list of everything that it
//! accepts (`reference`).

pub(crate) mod program;
pub mod reference;
pub mod verb;
