//! The agents' layer on top of the `etcd-client` crate: endpoints and connections, backoff, error classification,
//! leases that survive a restart, status keys, and a live copy of key ranges ([`mirror`]). Keys and values are opaque
//! here; the registrator's catalog and confd's templates interpret them.

pub mod access;
pub mod announce;
pub mod backoff;
pub mod channel;
pub mod connect;
pub mod dial;
pub mod endpoint;
pub mod error;
pub mod failure;
pub mod lease;
pub mod link;
mod login;
pub mod mirror;
pub mod ops;
pub mod retry;
pub mod session;
