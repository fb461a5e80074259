//! A ZooKeeper client with the few requests that the registrator and confd need: nodes, transactions, recursive watches
//! and `digest` authentication. No TLS, no SASL.
//!
//! A [`Client`] is one session, which survives lost connections: requests in flight fail with
//! [`Error::ConnectionLoss`], later ones wait for the reconnect, and watches end. The session ends when the servers
//! expire it or stay unreachable beyond its timeout.
//!
//! The crate `zookeeper-client` 0.11 cannot replace this one. It queues a watch's events without a bound, limits neither
//! a frame's length nor a list's allocation, and does not report why a connection failed. Its sockets and timers run on
//! `async-io`'s thread even under tokio, and it adds 47 packages.

mod client;
mod error;
mod servers;
mod session;
mod wire;

pub use client::{Client, Committed, CreateMode, Options, Transaction, Watch};
pub use error::Error;
pub use session::State;
pub use wire::{Acl, Stat};
