//! Finds cluster members without a static list: through DNS SRV records (`srv.rs`), etcd's v3 discovery protocol
//! (`registry.rs`) or its v2 discovery URL (`service.rs`).
//!
//! It returns names and addresses, and never contacts the members that it finds.

pub mod registry;
pub mod service;
pub mod srv;
