//! Parsers for input that users type or save: durations, command lines, URLs, text files, `.env` and YAML.
//! They know the syntax, never the meaning.

pub mod depth;
pub mod dotenv;
pub mod duration;
pub mod flags;
pub mod interpolation;
pub mod percent;
pub mod secret;
pub mod spelling;
pub mod terminal;
pub mod textfile;
pub mod yaml;
