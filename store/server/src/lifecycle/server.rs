//! A running server: the store, its listeners and its background tasks.
//! Starts and stops them in order.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use thiserror::Error;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use transport::tls::{TlsError, TlsReloader};
use transport::{Bound, Listener, Reuse};

use crate::clients::api::{Api, Limits, Shared};
use crate::clients::auth::{Authenticator, JwtError};
use crate::clients::budget::Budget;
use crate::clients::connection::{self, ClientListener, Settings};
use crate::clients::entrance::Entrance;
use crate::clients::grpc::reflection::Reflection;
use crate::clients::grpc::snapshot;
use crate::clients::grpc::stats::CallStats;
use crate::clients::http::access::Access;
use crate::clients::http::v2::V2Stats;
use crate::clients::leader_loss::LeaderLoss;
use crate::clients::port;
use crate::clients::spans::Spans;
use crate::config::Config;
use crate::config::address::Address;
use crate::config::security::Tls;
use crate::lifecycle::compactor;
use crate::replica::handle::{Failure, Handle};
use crate::replica::peers::{Dialer, PeerListener};
use crate::replica::store::{self, Store, StoreConfig};

/// Time for requests to finish at shutdown. Equals the request timeout, so no request that could succeed is cut off.
const DRAIN: Duration = Duration::from_secs(7);

/// Polling interval while this member's attributes are being published, which takes one write.
const PUBLISH_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Timeout for publishing, which a full disk can block.
const PUBLISHED_WAIT: Duration = Duration::from_secs(5);

const LISTEN_CLIENT: &str = "listen-client-urls";
const LISTEN_PEER: &str = "listen-peer-urls";

/// Why a server failed to start. Nothing is left running.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StartError {
    #[error("listen on {address}: the port is in use{}", owner_text(.owner.as_deref()))]
    PortInUse {
        /// The flag that configured the address.
        flag: &'static str,
        address: Address,
        /// The other program and its process id, if that can be known.
        owner: Option<String>,
        #[source]
        source: io::Error,
    },
    #[error("listen on {address}")]
    Listen {
        /// The flag that configured the address.
        flag: &'static str,
        address: Address,
        #[source]
        source: io::Error,
    },
    #[error("set up TLS for {ports} ports")]
    Tls {
        /// `client` or `peer`.
        ports: &'static str,
        #[source]
        source: TlsError,
    },
    #[error(transparent)]
    Store(#[from] store::StartError),
    /// The JWT keys cannot be loaded.
    #[error(transparent)]
    Tokens(#[from] JwtError),
    #[error("set up distributed tracing")]
    Spans(#[from] opentelemetry_otlp::ExporterBuildError),
    /// Recovery was interrupted by a panic or the end of the runtime.
    #[error("start the store: recovery was interrupted")]
    Interrupted,
}

fn owner_text(owner: Option<&str>) -> String {
    owner.map_or_else(String::new, |owner| format!(" by {owner}"))
}

impl StartError {
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::PortInUse { flag, address, .. } => Some(format!(
                "stop the other program, or choose another port with --{flag} (now {address})"
            )),
            Self::Tls { source, .. } => Some(source.hint()),
            Self::Listen {
                flag,
                address,
                source,
            } if address.file().is_some() => Some(match source.kind() {
                io::ErrorKind::NotFound => "create the folder of the socket file".to_owned(),
                io::ErrorKind::AddrInUse => format!(
                    "the socket is in use, or the file is not a socket: remove it, or choose another path with \
                     --{flag}"
                ),
                _ => format!(
                    "give this process's user write access to the folder, or choose another path with --{flag}"
                ),
            }),
            Self::Listen {
                flag,
                address,
                source,
            } => Some(match source.kind() {
                io::ErrorKind::PermissionDenied => format!(
                    "choose a port above 1023 with --{flag}, or give the program the right to bind low ports"
                ),
                // The machine has no IPv6 address, or IPv6 is disabled.
                _ if address.to_string().contains('[') => {
                    "this machine may have no IPv6: use 127.0.0.1, an address of this machine, or 0.0.0.0 for all"
                        .to_owned()
                }
                io::ErrorKind::AddrNotAvailable => {
                    "use 127.0.0.1, an address of this machine, or 0.0.0.0 for all of them"
                        .to_owned()
                }
                _ => format!("choose another address with --{flag}"),
            }),
            Self::Store(error) => error.hint(),
            Self::Tokens(error) => Some(error.hint()),
            Self::Spans(_) => Some("set --distributed-tracing-address to HOST:PORT".to_owned()),
            Self::Interrupted => None,
        }
    }
}

/// A running server. Dropping it without [`Server::stop`] aborts client connections.
pub struct Server {
    api: Arc<Api>,
    settings: Settings,
    addresses: Vec<SocketAddr>,
    /// Timeout for the leadership transfer. Waiting longer than an election would gain nothing.
    election: Duration,
    /// Listeners with their connections, and the compactor.
    tasks: JoinSet<()>,
    store: Option<Store>,
}

impl Server {
    /// Binds the ports, recovers the store and starts serving. Returns before a leader is known: see [`Server::ready`].
    pub async fn start(config: Config) -> Result<Self, StartError> {
        let authenticator = Authenticator::new(&config.auth)?;
        let spans = config.traces.as_ref().map(Spans::new).transpose()?;
        // Bind first, so that a second process with the same settings fails before it touches the data.
        let reuse = Reuse {
            port: config.reuse_port,
        };
        let ports = port::client_ports(&config);
        let mut bound = Vec::new();
        let mut addresses = Vec::new();
        for port in &ports {
            let socket = listen(port.flag, &port.address, reuse)?;
            let address = socket.address();
            let refused = |source| listen_error(port.flag, &port.address, source);
            addresses.push((port.address.clone(), address.map_err(refused)?));
            bound.push(socket);
        }
        let peer_listeners = listen_peer(&config)?;
        let peer_port = !peer_listeners.is_empty();
        let client_tls = reloader("client", config.client_tls.clone()).await?;
        let peer_tls = reloader("peer", config.peer_tls.clone()).await?;
        let store_config = StoreConfig {
            dialer: Dialer {
                tls: peer_tls.clone(),
                source_ip: config.peer_source_ip,
                manager: config.manager.clone(),
            },
            ..store_config(&config, &addresses)
        };
        // A single member elects itself while the store starts.
        let started = SystemTime::now();
        let start = move || Store::start(&store_config, peer_listeners);
        let store = tokio::task::spawn_blocking(start)
            .await
            .map_err(|_| StartError::Interrupted)??;
        let handle = store.handle();
        let has_leader = move || handle.counters().leader.get() != 0;
        let (leader_loss, monitor) = LeaderLoss::new(has_leader, config.election);
        let api = Api::new(Shared {
            snapshots: snapshot::permits(),
            handle: store.handle(),
            authenticator,
            limits: Limits {
                request_bytes_max: config.request_bytes_max,
                receive_bytes_max: config.receive_bytes_max(),
                txn_ops_max: config.txn_ops_max,
                strict_reconfig: config.strict_reconfig,
            },
            peer_port,
            health_service: config.health_service,
            auth_refusal: config.auth_refusal,
            budget: Budget::new(
                config.client_bytes_max,
                config.memory_wait_max,
                config.client_timeout,
            ),
            call_stats: Arc::new(CallStats::new(config.extensive_metrics)),
            closing: CancellationToken::new(),
            upgraded: TaskTracker::new(),
            leader_loss,
            access: Access {
                hosts: config.hosts.clone(),
                known_hosts: config.known_hosts.clone(),
                origins: config.origins.clone(),
                logged: Default::default(),
                gateway: config.gateway,
                v2: config.v2,
                page: config.page.filter(|_| config.ui),
            },
            computed: config.computed.clone(),
            reflection: config.reflection.then(Reflection::new).flatten(),
            slow_call: config.slow_call,
            spans,
            reloaders: client_tls.iter().chain(&peer_tls).cloned().collect(),
            connection_stats: Arc::default(),
            v2: V2Stats::default(),
            started,
        });
        let mut tasks = JoinSet::new();
        let settings = Settings::new(&config);
        for (bound, port) in bound.into_iter().zip(ports) {
            let listener = ClientListener {
                listener: serve(bound, &port.address)?,
                url: port.address.to_string(),
                tls: client_tls.as_ref().filter(|_| port.secure).cloned(),
                plain: port.plain,
                protocols: port.protocols,
            };
            tasks.spawn(connection::accept(
                listener,
                Arc::clone(&api),
                settings.clone(),
            ));
        }
        for reloader in &api.reloaders {
            let closing = api.closing.clone();
            let follow = Arc::clone(reloader).run();
            tasks.spawn(async move {
                // Safe to cancel: it only watches files.
                closing.run_until_cancelled(follow).await;
            });
        }
        let closing = api.closing.clone();
        tasks.spawn(async move {
            // Safe to cancel: it only reads a counter.
            closing.run_until_cancelled(monitor).await;
        });
        tasks.spawn(compactor::run(
            Arc::clone(&api),
            config.auto_compaction,
            config.quota_bytes,
            config.history_bytes_max,
            config.history_check_interval,
        ));
        Ok(Self {
            api,
            settings,
            addresses: addresses
                .into_iter()
                .filter_map(|(_, bound)| bound)
                .collect(),
            election: config.election,
            tasks,
            store: Some(store),
        })
    }

    /// Waits until linearizable requests are served and this member's attributes are published. After that, the cluster
    /// can detect a restart with lost data.
    ///
    /// # Errors
    /// The store stopped during the wait.
    pub fn ready(&self) -> impl Future<Output = Result<(), Failure>> + use<> {
        let handle = self.handle();
        async move {
            loop {
                match handle.ready().await {
                    Err(Failure::TimedOut | Failure::NoLeader | Failure::LeaderChanged) => {}
                    Err(failure) => return Err(failure),
                    Ok(()) => break,
                }
            }
            handle.auth_view().set_caught_up();
            let published = async {
                while handle.counters().published.get() == 0 {
                    tokio::time::sleep(PUBLISH_POLL_INTERVAL).await;
                }
            };
            // Serving does not depend on publishing, so ignore a timeout.
            let _ = tokio::time::timeout(PUBLISHED_WAIT, published).await;
            // The linearizable read has proved it, even if publishing is blocked.
            let _ = handle.counters().caught_up.set(());
            Ok(())
        }
    }

    /// The bound client addresses, in the order of the listen URLs. Excludes Unix sockets.
    #[must_use]
    pub fn client_addrs(&self) -> &[SocketAddr] {
        &self.addresses
    }

    #[must_use]
    pub fn entrance(&self) -> Entrance {
        Entrance {
            api: Arc::clone(&self.api),
            settings: self.settings.clone(),
        }
    }

    /// Direct access to the store, for programs that embed one.
    #[must_use]
    pub fn handle(&self) -> Handle {
        self.api.handle.clone()
    }

    /// Stops accepting, ends streams with `Unavailable`, gives requests a few seconds to finish, then stops the store.
    /// Acknowledged writes are already on disk.
    ///
    /// A leader transfers leadership first, so that clients do not have to wait for an election.
    pub async fn stop(mut self) {
        self.transfer_leadership().await;
        self.api.closing.cancel();
        self.api.upgraded.close();
        let drained = async {
            while self.tasks.join_next().await.is_some() {}
            self.api.upgraded.wait().await;
        };
        if tokio::time::timeout(DRAIN, drained).await.is_err() {
            tracing::warn!("timed out waiting for requests to finish; closing client connections");
            self.tasks.shutdown().await;
        }
        if self.api.spans.is_some() {
            let api = Arc::clone(&self.api);
            let sent = move || api.spans.as_ref().map(Spans::stop);
            // A panic in the exporter has already been printed.
            let _ = tokio::task::spawn_blocking(sent).await;
        }
        if let Some(store) = self.store.take() {
            // Blocks until the log is synced and the data folder is unlocked.
            let stopped = tokio::task::spawn_blocking(move || store.stop()).await;
            if stopped.is_err() {
                tracing::error!("the store's shutdown was interrupted");
            }
        }
    }
}

impl Server {
    async fn transfer_leadership(&self) {
        let handle = &self.api.handle;
        let counters = handle.counters();
        if counters.leader.get() != handle.member_id() || counters.peers().is_empty() {
            return;
        }
        match tokio::time::timeout(self.election, handle.transfer_leadership(None)).await {
            Ok(Ok(response)) => {
                tracing::info!(
                    leader = format!("{:016x}", response.body),
                    "transferred leadership"
                );
            }
            Ok(Err(failure)) => tracing::warn!(?failure, "failed to transfer leadership"),
            Err(_) => tracing::warn!("leadership transfer timed out"),
        }
    }
}

/// Binds the peer ports. If the implicit default port is unavailable, the store runs without one and cannot add
/// members.
fn listen_peer(config: &Config) -> Result<Vec<PeerListener>, StartError> {
    let mut listeners = Vec::new();
    for address in &config.listen_peer {
        match listen(
            LISTEN_PEER,
            address,
            Reuse {
                port: config.reuse_port,
            },
        ) {
            Ok(bound) => listeners.push(PeerListener {
                bound,
                secure: address.scheme.is_secure(),
            }),
            Err(error) if !config.listen_peer_given => {
                tracing::warn!(
                    hint = "set --listen-peer-urls to be able to add members",
                    "not listening for peers: failed to {error}"
                );
                return Ok(Vec::new());
            }
            Err(error) => return Err(error),
        }
    }
    Ok(listeners)
}

/// Loads the TLS files of the client or peer listeners.
async fn reloader(
    ports: &'static str,
    tls: Option<Tls>,
) -> Result<Option<Arc<TlsReloader>>, StartError> {
    let Some(tls) = tls else {
        return Ok(None);
    };
    let load = move || TlsReloader::new(ports, tls.settings, tls.self_signed);
    let loaded = tokio::task::spawn_blocking(load)
        .await
        .map_err(|_| StartError::Interrupted)?;
    loaded
        .map(Some)
        .map_err(|source| StartError::Tls { ports, source })
}

/// Binds a TCP port or Unix socket.
fn listen(flag: &'static str, address: &Address, reuse: Reuse) -> Result<Bound, StartError> {
    let bound = match (address.file(), address.bind_ip()) {
        (Some(path), _) => Bound::unix(path),
        (None, Some(ip)) => Bound::tcp((ip, address.port).into(), reuse),
        (None, None) => Err(io::ErrorKind::AddrNotAvailable.into()),
    };
    bound.map_err(|source| listen_error(flag, address, source))
}

fn serve(bound: Bound, address: &Address) -> Result<Listener, StartError> {
    let listener = bound.listen();
    listener.map_err(|source| listen_error(LISTEN_CLIENT, address, source))
}

fn listen_error(flag: &'static str, address: &Address, source: io::Error) -> StartError {
    let address = address.clone();
    if source.kind() == io::ErrorKind::AddrInUse && address.file().is_none() {
        let owner = transport::port_owner::find(address.port).map(|found| found.to_string());
        return StartError::PortInUse {
            flag,
            address,
            owner,
            source,
        };
    }
    StartError::Listen {
        flag,
        address,
        source,
    }
}

fn store_config(config: &Config, addresses: &[(Address, Option<SocketAddr>)]) -> StoreConfig {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    StoreConfig {
        name: config.name.clone(),
        cluster_token: config.initial_cluster_token.clone(),
        members: config
            .initial_cluster
            .iter()
            .map(|member| (member.name.clone(), member.urls()))
            .collect(),
        members_given: config.initial_cluster_given,
        cluster_state: config.initial_cluster_state,
        client_urls: advertised_urls(config, addresses),
        force_new_cluster: config.force_new_cluster,
        strict_reconfig: config.strict_reconfig,
        learners_max: config.learners_max,
        heartbeat_ms: millis(config.heartbeat),
        election_ms: millis(config.election),
        snapshot_count: config.snapshot_count,
        catch_up_entries: config.catch_up_entries,
        // 0 keeps all.
        snapshots_max: match config.snapshots_max {
            0 => usize::MAX,
            snapshots => snapshots as usize,
        },
        segment_bytes: config.segment_bytes,
        quota_bytes: config.quota_bytes,
        progress_ms: millis(config.watch_progress_interval),
        slow_turn: config.slow_apply,
        short_history_folders: config.short_history_folders,
        slow_sync_ms: millis(config.slow_disk),
        check_ms: millis(config.checksum_check),
        check_contents_ms: millis(config.contents_check),
        check_at_start: config.check_at_start,
        fsync: config.sync,
        log_dir: config.wal_dir.clone(),
        ..StoreConfig::new(config.data_dir.clone())
    }
}

/// Returns the advertised client URLs. Where one equals a listen URL with port 0, substitutes the bound port.
fn advertised_urls(config: &Config, addresses: &[(Address, Option<SocketAddr>)]) -> Vec<String> {
    let advertised = |url: &String| {
        let picked = addresses.iter().find_map(|(configured, bound)| {
            let port = bound.as_ref()?.port();
            let same = configured.port == 0 && configured.to_string() == *url;
            same.then(|| Address {
                port,
                ..configured.clone()
            })
        });
        picked.map_or_else(|| url.clone(), |address| address.to_string())
    };
    config
        .advertise_client_urls
        .iter()
        .map(advertised)
        .collect()
}
