//! Whether the engine does what Go does: `table.rs` compares it with what Go made of the templates in `tests/table/`,
//! `differential.rs` with a Go that is installed, on templates made from a seed.

#![allow(clippy::unwrap_used, reason = "all of this is a test")]

mod differential;
mod functions;
mod table;
