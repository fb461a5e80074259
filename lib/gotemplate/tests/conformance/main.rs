//! Checks that the engine behaves like Go. `table.rs` compares it with Go's results for the templates in `tests/table/`.
//! `differential.rs` compares it with an installed Go, on templates generated from a seed.

#![allow(clippy::unwrap_used, reason = "all of this is a test")]

mod differential;
mod functions;
mod table;
