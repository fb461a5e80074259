//! Reads and writes snapshots in etcd's file format. Does no I/O: input comes from a [`Source`], output is bytes.
//!
//! `page.rs` defines bbolt's page layout, `tree.rs` reads and validates a file, and `loader.rs` writes one sequentially
//! from sorted pairs. `etcd/` maps etcd's buckets to the state machine. Start reading at [`etcd::Export`] and
//! [`etcd::import`].

pub mod etcd;
mod loader;
mod page;
mod source;
#[cfg(test)]
mod tests;
mod tree;

pub use loader::{Layout, Loader};
pub use source::Source;
pub use tree::{Bucket, Tree, TreeError, Visit};
