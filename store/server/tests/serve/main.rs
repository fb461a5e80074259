//! The server at its boundary: a real one in this process on a port of its own, asked over gRPC and
//! HTTP as clients do.

#![allow(
    clippy::unwrap_used,
    reason = "the helpers are tests too, which clippy cannot know"
)]

mod bad_input;
mod cluster;
mod compaction;
mod gateway;
mod http;
mod integrity;
mod kubernetes;
mod kv;
mod large;
mod lease;
mod lifecycle;
mod locks;
mod logins;
mod maintenance;
mod memory_budget;
mod metrics;
mod raw;
mod readers;
mod reflection;
mod running;
mod snapshot;
mod spans;
mod streams;
mod timeouts;
mod tls;
mod watch;
mod websocket;
