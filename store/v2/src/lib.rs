//! The keys API of etcd 2 as a view of the v3 keyspace. Uses no clock or sockets: the server executes the read
//! (`lookup.rs`, `tree.rs`) and the conditional transaction (`write.rs`) that a request becomes.
//!
//! The path `/a/b` is the key `/a/b`, and the index is the revision. Any path with keys below it is a directory. A
//! directory created through v2 also has a marker key with a trailing slash (`/a/`), which no v2 path can name; the
//! marker lets it be empty or have a TTL.

mod action;
mod error;
mod event;
mod expiration;
mod lookup;
mod node;
mod params;
mod path;
mod permissions;
mod raw_keys;
mod tree;
pub mod users;
mod write;

pub use action::Action;
pub use error::{Code, Error};
pub use event::{Scope, watch_responses};
pub use expiration::Expiration;
pub use lookup::{Lookup, foreign_leases};
pub use node::{KeysResponse, LeaseTtls, Node};
pub use params::{Params, Verb};
pub use path::Path;
pub use raw_keys::RawKeys;
pub use tree::Listing;
pub use write::{Plan, decide};
