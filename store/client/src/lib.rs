//! The client of the store, on top of the `etcd-client` crate. Keys and values are opaque here.
//!
//! | to | use |
//! |---|---|
//! | connect | [`connect::Connector`] for an agent, which starts over after a lost member; [`link::Link`] for a caller whose requests must outlive it. Both take [`connect::Options`] |
//! | follow keys | [`mirror::Feed`], [`mirror::Follow`] |
//! | hold a lease | [`lease::Lease`] survives a restart; [`session::Session`] reports its loss before it expires |
//! | lock, elect | [`lock`], [`elect`] |

pub mod access;
pub mod announce;
pub mod backoff;
pub mod channel;
pub mod connect;
pub mod dial;
pub mod elect;
pub mod endpoint;
pub mod error;
pub mod failure;
pub mod lease;
pub mod link;
pub mod local;
pub mod lock;
mod login;
pub mod majority;
pub mod mirror;
pub mod ops;
pub mod password;
pub mod retry;
pub mod session;
pub mod traffic;
