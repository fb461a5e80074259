//! The keys API of etcd 2 as a view of the v3 keyspace. Uses no clock or sockets: the server executes the read
//! (`lookup.rs`, `tree.rs`) and the conditional transaction (`write.rs`) that a request becomes.
//!
//! The path `/a/b` is the key `/a/b`, and the index is the revision. Any path with keys below it is a directory. A
//! directory created through v2 also has a marker key with a trailing slash (`/a/`), which no v2 path can name; the
//! marker lets it be empty or have a TTL.

mod error;
mod event;
mod expiration;
mod lookup;
mod node;
mod params;
mod path;
pub mod people;
mod permissions;
mod raw_keys;
mod tree;
mod write;

pub use error::{Code, Error};
pub use event::{Scope, told};
pub use expiration::Term;
pub use lookup::{Look, foreign_leases};
pub use node::{Answer, Lives, Node};
pub use params::{Params, Verb};
pub use path::Path;
pub use raw_keys::Nameless;
pub use tree::Listing;
pub use write::{Plan, decide};
