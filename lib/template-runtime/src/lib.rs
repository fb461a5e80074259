//! What the templates of confd and of the registrator share: the limits of a render in both languages, and Go's time
//! values.
//!
//! `limits.rs` keeps the account of the current render. The Go engine reports to it directly. Tera has no such
//! interface, so `instrument.rs` inserts calls of the filters in `hooks.rs` into a template's source.

pub mod conditions;
mod hooks;
mod instrument;
pub mod limits;
pub mod tags;
pub mod time;

pub use hooks::{compile, compile_trusted, compile_with_conditions, render};
pub use instrument::{Insertions, check_nesting};
