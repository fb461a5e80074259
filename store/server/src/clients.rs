//! Serves clients: connections, authentication, gRPC and HTTP.
//! Requests enter in `connection.rs` and reach the store through `replica::handle`.

pub(crate) mod api;
pub mod auth;
pub(crate) mod body;
pub(crate) mod body_reader;
pub(crate) mod budget;
pub(crate) mod call;
pub(crate) mod caller;
pub(crate) mod catch_up;
pub(crate) mod computed;
pub(crate) mod connection;
pub mod decoding;
pub mod entrance;
pub(crate) mod grpc;
pub mod guard;
pub(crate) mod http;
pub(crate) mod leader_loss;
pub(crate) mod outgoing;
pub(crate) mod port;
pub(crate) mod spans;
pub(crate) mod stall;
pub(crate) mod upload;
