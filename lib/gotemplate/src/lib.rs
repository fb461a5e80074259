//! Go's `text/template` with the formatting of `fmt`, compatible byte for byte, including error messages.
//!
//! Written from Go's public documentation and tested against Go: `tests/table/` holds templates with Go's results,
//! which the program in `tests/judge/` generates. `parser.rs` builds the syntax tree, `executor.rs` walks it,
//! `evaluation.rs` computes values and `printer.rs` formats them. The crate is independent of confd; the caller
//! supplies the functions, and the limits through `meter.rs`.

mod builtins;
mod characters;
mod comparison;
mod evaluation;
mod executor;
mod fault;
mod float;
mod format;
mod function;
mod lexer;
mod meter;
mod node;
mod number;
mod parser;
mod printer;
mod quoted;
mod template;
mod value;

pub use fault::{Failure, Fault, Stage};
pub use function::{Function, Functions};
pub use meter::{ELEMENT_BYTES, FORMATTED_BYTES_MAX, Meter, Size, Usage};
pub use node::Call;
pub use printer::print_value;
pub use quoted::quote;
pub use template::{Options, Template};
pub use value::{Layout, List, Map, Object, Struct, Text, Type, Value, Width};
