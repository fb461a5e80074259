//! Real parts as values: a store process, a Docker engine, a container, an nginx, an etcdctl. The suites (the
//! folders beside this crate, tests of the root package, which is how they get the binary under test) and the demo put
//! them together. Each part owns its resources and removes them when dropped: processes by pid, containers by id.
//!
//! Two habits: a test waits for a state with a deadline and reports the last state when the deadline passes ([`wait`]), and a
//! missing tool is a failure with its reason, never a skip ([`programs`]).

pub mod agents;
pub mod authority;
pub mod browser;
pub mod cluster;
pub mod confdir;
pub mod consul;
pub mod dns;
pub mod error_output;
pub mod etcdctl;
pub mod fake_engine;
pub mod haproxy;
pub mod history;
pub mod host;
pub mod lines;
pub mod load;
pub mod neighbours;
pub mod net;
pub mod own_engine;
pub mod pebble;
pub mod pinned;
pub mod played_engine;
pub mod podman;
pub mod redis;
pub mod registry;
pub mod segment;
pub mod small_disk;
pub mod sshd;
pub mod store;
pub mod traffic;
pub mod vault;
pub mod vault_server;
pub mod wire;
pub mod zookeeper;

pub use parts::{docker, http, lock, nginx, port, process, programs, wait, web};
