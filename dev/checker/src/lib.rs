//! Checks the store's responses to its clients against etcd's API guarantees.
//!
//! `history.rs` holds the requests and responses, `model.rs` is the store written a second time and as plainly as possible,
//! `invariants.rs` compares the two. The simulator feeds it from inside its world; `recorded.rs` takes the history of real clients of
//! real members.

pub mod example;
pub mod history;
pub mod invariants;
pub mod model;
pub mod recorded;
