//! Serves clients: connections, authentication, gRPC and HTTP.

pub(crate) mod leader_loss;
pub(crate) mod api;
pub mod auth;
pub(crate) mod body;
pub(crate) mod call;
pub(crate) mod caller;
pub(crate) mod connection;
pub mod decoding;
pub(crate) mod grpc;
pub(crate) mod http;
pub(crate) mod body_reader;
pub(crate) mod port;
pub(crate) mod spans;
pub(crate) mod upload;
