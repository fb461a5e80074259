//! Parsers for input that users type or save: durations, command lines and text files.
//! They know the syntax, never the meaning.

pub mod duration;
pub mod flags;
pub mod textfile;
