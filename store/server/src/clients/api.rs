//! What every request handler, gRPC or HTTP, can reach.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use store_transport::tls::Keeper;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::clients::leader_loss::LeaderLoss;
use crate::clients::auth::Authenticator;
use crate::clients::connection::ConnectionStats;
use crate::clients::grpc::stats::CallStats;
use crate::clients::grpc::large::Budget;
use crate::clients::grpc::reflection::Reflection;
use crate::clients::http::access::Access;
use crate::clients::http::v2::V2Stats;
use crate::clients::body_reader::BodyReader;
use crate::clients::spans::Spans;
use crate::replica::handle::Handle;

/// Shared by all connections of a server.
pub(crate) struct Api {
    /// The way to the driver.
    pub(crate) handle: Handle,
    /// Who calls.
    pub(crate) guard: Authenticator,
    /// See [`Limits`].
    pub(crate) limits: Limits,
    /// What has been served.
    pub(crate) call_stats: Arc<CallStats>,
    /// Cancelled when the server begins to stop: streams end then, requests are still finished.
    pub(crate) closing: CancellationToken,
    /// What goes on after its HTTP connection has become something else.
    pub(crate) upgraded: TaskTracker,
    /// Other members could reach this one.
    pub(crate) peer_port: bool,
    /// How bodies of requests come in.
    pub(crate) body_reader: BodyReader,
    /// Memory for answers to large ranges.
    pub(crate) ranges: Budget,
    /// Places for snapshots on their way out.
    pub(crate) snapshots: Arc<Semaphore>,
    /// For streams that want a leader.
    pub(crate) leader_loss: LeaderLoss,
    /// Who may use plain HTTP.
    pub(crate) access: Access,
    /// The protos on request, if that is allowed.
    pub(crate) reflection: Option<Reflection>,
    /// Calls that take longer are logged; zero = none.
    pub(crate) slow_call: Duration,
    /// Who is told of requests, if anybody.
    pub(crate) spans: Option<Spans>,
    /// TLS on the ports, as far as there is any.
    pub(crate) keepers: Vec<Arc<Keeper>>,
    /// Who came to the ports for clients.
    pub(crate) connection_stats: Arc<ConnectionStats>,
    /// What was asked in the words of etcd 2.
    pub(crate) v2: V2Stats,
    /// When the server started.
    pub(crate) started: SystemTime,
}

/// Bounds on what clients may ask.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Largest request that is proposed, in bytes: `--max-request-bytes`.
    pub(crate) request_bytes_max: usize,
    /// Largest message that is read at all. Above `request_bytes_max` by
    /// [`crate::config::RECEIVE_OVERHEAD_BYTES`].
    pub(crate) receive_bytes_max: usize,
    /// Operations per level of a transaction: `--max-txn-ops`.
    pub(crate) txn_ops_max: usize,
    /// Refuse changes of the members that would cost the cluster its quorum:
    /// `--strict-reconfig-check`.
    pub(crate) strict_reconfig: bool,
}
