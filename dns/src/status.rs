//! The DNS server's status.
//! Served at `/status` and shown by `muster up`.

use std::net::SocketAddr;

use serde::Serialize;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Status {
    /// Whether the server answers queries for services.
    pub ready: bool,
    pub domains: Vec<String>,
    pub listening: Vec<SocketAddr>,
    /// Upstream servers; empty if nothing is forwarded.
    pub forward: Vec<SocketAddr>,
    /// Networks that may query.
    pub clients: Vec<String>,
    pub store: Store,
    /// Services in the registry.
    pub services: usize,
    /// Instances in any state.
    pub instances: usize,
    /// Hosts with a name.
    pub hosts: usize,
    /// Services without a DNS name: the name is too long or taken by another service.
    pub nameless: Vec<String>,
    /// A message for each service that joins Compose projects by the name of their image.
    #[serde(skip)]
    pub merged: Vec<String>,
}

/// Status of the store connection.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Store {
    /// The connected member; `None` while disconnected.
    pub endpoint: Option<String>,
    /// The last connection error.
    pub error: Option<String>,
    pub hint: Option<String>,
}
