//! State and limits shared by all gRPC and HTTP handlers.
//! `call.rs` adds the caller's identity.

use std::ops::Deref;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use transport::tls::TlsReloader;

use crate::clients::auth::Authenticator;
use crate::clients::budget::{Account, Budget};
use crate::clients::connection::ConnectionStats;
use crate::clients::grpc::reflection::Reflection;
use crate::clients::grpc::stats::CallStats;
use crate::clients::guard::Guard;
use crate::clients::http::access::Access;
use crate::clients::http::v2::V2Stats;
use crate::clients::leader_loss::LeaderLoss;
use crate::clients::spans::Spans;
use crate::replica::handle::Handle;

/// The server as one connection sees it.
pub(crate) struct Api {
    shared: Arc<Shared>,
    pub(crate) account: Arc<Account>,
    /// `None` unless the connection is restricted.
    pub(crate) guard: Option<Arc<dyn Guard>>,
}

impl Api {
    pub(crate) fn new(shared: Shared) -> Arc<Self> {
        Self::with_account(Arc::new(shared), None)
    }

    /// Returns the view of a new connection.
    pub(crate) fn connect(&self) -> Arc<Self> {
        self.connect_with(None)
    }

    pub(crate) fn connect_with(&self, guard: Option<Arc<dyn Guard>>) -> Arc<Self> {
        Self::with_account(Arc::clone(&self.shared), guard)
    }

    fn with_account(shared: Arc<Shared>, guard: Option<Arc<dyn Guard>>) -> Arc<Self> {
        let account = Account::new(&shared.budget);
        Arc::new(Self {
            shared,
            account,
            guard,
        })
    }
}

impl Deref for Api {
    type Target = Shared;

    fn deref(&self) -> &Shared {
        &self.shared
    }
}

/// Shared by all connections of a server.
pub(crate) struct Shared {
    pub(crate) handle: Handle,
    pub(crate) authenticator: Authenticator,
    pub(crate) limits: Limits,
    pub(crate) call_stats: Arc<CallStats>,
    /// Cancelled when shutdown begins. Streams then end, while unary requests may finish.
    pub(crate) closing: CancellationToken,
    /// Tasks of connections that were upgraded to WebSocket.
    pub(crate) upgraded: TaskTracker,
    /// Whether this member listens for peers.
    pub(crate) peer_port: bool,
    /// See [`crate::config::Config::health_service`].
    pub(crate) health_service: Option<&'static str>,
    /// See [`crate::config::Config::auth_refusal`].
    pub(crate) auth_refusal: Option<&'static str>,
    pub(crate) budget: Arc<Budget>,
    /// Limits the threads that build snapshots.
    pub(crate) snapshots: Arc<Semaphore>,
    /// Ends streams that require a leader.
    pub(crate) leader_loss: LeaderLoss,
    /// Host and origin rules for plain HTTP.
    pub(crate) access: Access,
    pub(crate) computed: Option<Arc<dyn crate::config::Computed>>,
    /// `None` unless gRPC reflection is enabled.
    pub(crate) reflection: Option<Reflection>,
    /// Calls longer than this are logged. Zero disables the warning.
    pub(crate) slow_call: Duration,
    /// `None` unless distributed tracing is enabled.
    pub(crate) spans: Option<Spans>,
    /// TLS state of the client and peer listeners, if configured.
    pub(crate) reloaders: Vec<Arc<TlsReloader>>,
    pub(crate) connection_stats: Arc<ConnectionStats>,
    /// Request counters of the v2 API.
    pub(crate) v2: V2Stats,
    pub(crate) started: SystemTime,
}

/// Limits on client requests.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Limits {
    /// Largest request that is proposed, in bytes: `--max-request-bytes`.
    pub(crate) request_bytes_max: usize,
    /// Maximum size of a received message: `request_bytes_max` plus [`crate::config::RECEIVE_OVERHEAD_BYTES`].
    pub(crate) receive_bytes_max: usize,
    /// Operations per level of a transaction: `--max-txn-ops`.
    pub(crate) txn_ops_max: usize,
    /// Reject membership changes that would lose the quorum: `--strict-reconfig-check`.
    pub(crate) strict_reconfig: bool,
}
