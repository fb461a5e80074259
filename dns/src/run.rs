//! Starts and stops the DNS server: sockets, store mirror, forwarder and status API.
//! Query handling is in `handler.rs`.

use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use agent::clock::unix_millis;
use agent::shutdown::{FORCED, Shutdown};
use agent::{Failure, systemd};
use store_client::announce::Announcer;
use store_client::mirror::FeedStatus;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{interval, sleep};

use crate::access::Access;
use crate::announce::Announcement;
use crate::api;
use crate::args::Args;
use crate::config::Config;
use crate::copy_file::CopyFile;
use crate::follow::follow;
use crate::forward::Forwarder;
use crate::handler::Handler;
use crate::host::Host;
use crate::isolation::Isolation;
use crate::local::Local;
use crate::sockets::{BindError, Sockets};
use crate::status::{Status, Store};
use crate::table::Table;

/// 3 s between polls of the host's addresses and name servers, so a new container network is served by the time its
/// first program starts.
const HOST_POLL_INTERVAL: Duration = Duration::from_secs(3);
/// 100 ms between status updates: fast enough for users and tests, and at most ten per second during a burst.
const STATUS_INTERVAL: Duration = Duration::from_millis(100);

/// A running server. Stops when dropped.
#[derive(Debug)]
pub struct Agent {
    status: watch::Receiver<Status>,
    tasks: JoinSet<()>,
    handler: Arc<Handler>,
    file: Option<Arc<CopyFile>>,
    announcer: Announcer,
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Bind(#[from] BindError),
    #[error("list the addresses of this host: {0}")]
    Host(#[source] std::io::Error),
    #[error("listen on {address} for the status of the DNS server: {source}")]
    Status {
        address: SocketAddr,
        source: std::io::Error,
    },
}

impl StartError {
    #[must_use]
    pub fn hint(&self, listen_flag: &str) -> Option<String> {
        match self {
            Self::Bind(error) => Some(error.hint(listen_flag)),
            Self::Host(_) => None,
            Self::Status { .. } => Some("choose another address with --status-listen".to_owned()),
        }
    }
}

impl Agent {
    /// Binds the sockets and spawns the tasks on the current tokio runtime. Connects to the store in the background and
    /// retries forever.
    pub fn start(config: Config) -> Result<Self, StartError> {
        let mut table = Table::new(config.settings.clone());
        table.reach.place = place::here(&config.settings.node);
        let forwarder = config.forward.clone().map(Forwarder::new);
        let access = Access::new(
            config.allow.clone(),
            config.allow_local,
            Isolation::new(config.engine.clone()),
        );
        let handler = Handler::new(table, access, config.rate, config.stale_max, forwarder);
        let handler = Arc::new(handler);
        let file = CopyFile::new(&config);
        let saved = file.as_ref().and_then(|file| file.load(&config));
        let local = Local::restore(&config, &handler, saved);
        let file = file.map(|file| Arc::new(file.with_boots(local.boots())));
        let mut listeners = Listeners {
            sockets: Sockets::new(config.listen.clone()),
            handler: handler.clone(),
        };
        listeners.refresh()?;
        if let Some(forwarder) = &handler.forwarder
            && forwarder.servers().is_empty()
        {
            tracing::warn!(
                "no upstream name server found, so queries for other names fail; set --forward 192.0.2.53 or --forward off"
            );
        }
        let mut tasks = JoinSet::new();
        let (publish, status) = watch::channel(Status::default());
        if let Some(address) = config.status_listen {
            let listener =
                listen(address).map_err(|source| StartError::Status { address, source })?;
            tasks.spawn(api::serve(listener, handler.clone(), status.clone()));
        }
        let (announcement, announcer) = Announcement::start(&config);
        let (feed_sender, feed) = watch::channel(FeedStatus::default());
        let prefix = config.settings.prefix.trim_end_matches('/').to_owned();
        tasks.spawn(follow(
            handler.clone(),
            (config.store, config.follows_fleet),
            prefix,
            feed_sender,
            file.clone(),
            local,
        ));
        if let Some(file) = file.clone() {
            let handler = handler.clone();
            tasks.spawn(async move {
                loop {
                    sleep(save(&file, &handler, false).await).await;
                }
            });
        }
        tasks.spawn(listeners.run(feed, publish, announcement));
        Ok(Self {
            status,
            tasks,
            handler,
            file,
            announcer,
        })
    }

    /// Subscribes to the status.
    #[must_use]
    pub fn status(&self) -> watch::Receiver<Status> {
        self.status.clone()
    }

    /// Returns when the server's tasks have stopped and the copy of the registry is saved.
    pub async fn stop(mut self) {
        self.tasks.shutdown().await;
        self.announcer.stop().await;
        if let Some(file) = &self.file {
            save(file, &self.handler, true).await;
        }
    }
}

/// Runs [`CopyFile::save`] on the blocking pool.
async fn save(file: &Arc<CopyFile>, handler: &Arc<Handler>, is_last: bool) -> Duration {
    let (file, handler) = (file.clone(), handler.clone());
    let saved = tokio::task::spawn_blocking(move || file.save(&handler.freshness, is_last));
    // Fails only during shutdown.
    saved.await.unwrap_or(HOST_POLL_INTERVAL)
}

/// The sockets and their handler.
struct Listeners {
    sockets: Sockets,
    handler: Arc<Handler>,
}

impl Listeners {
    /// Applies the host's current addresses and name servers.
    fn refresh(&mut self) -> Result<(), StartError> {
        let host = Host::read().map_err(StartError::Host)?;
        self.handler.access.update(&host);
        let bridges = place::networks();
        let mut table = self.handler.table_mut();
        table.set_networks(bridges, host.clients.clone());
        table.apply_pending(unix_millis());
        drop(table);
        self.sockets.refresh(&host, &self.handler)?;
        if let Some(forwarder) = &self.handler.forwarder {
            forwarder.refresh(|server| self.sockets.listens_on(server));
        }
        Ok(())
    }

    /// Polls the host and publishes the status, forever.
    async fn run(
        mut self,
        feed: watch::Receiver<FeedStatus>,
        publish: watch::Sender<Status>,
        announcement: Announcement,
    ) {
        let mut polls = interval(HOST_POLL_INTERVAL);
        // Skip the immediate first tick: `start` has just polled.
        polls.tick().await;
        loop {
            let status = self.status(&feed.borrow());
            announcement.update(&status, self.handler.table().revision);
            publish.send_if_modified(|known| {
                let changed = *known != status;
                *known = status;
                changed
            });
            tokio::select! {
                // Both arms are cancel-safe.
                _ = polls.tick() => if let Err(error) = self.refresh() {
                    tracing::warn!("{error}");
                },
                () = self.handler.changed.notified() => sleep(STATUS_INTERVAL).await,
            }
        }
    }

    fn status(&self, feed: &FeedStatus) -> Status {
        let table = self.handler.table();
        let counts = table.counts();
        let domains = table.settings.domains.iter();
        let domains = domains.map(|name| name.to_utf8().trim_end_matches('.').to_owned());
        let forwarder = self.handler.forwarder.as_ref();
        Status {
            ready: self.handler.is_ready(),
            domains: domains.collect(),
            listening: self.sockets.addresses(),
            forward: forwarder.map(Forwarder::servers).unwrap_or_default(),
            clients: self.handler.access.networks(),
            store: Store {
                endpoint: feed.endpoint.clone(),
                error: feed.error.clone(),
                hint: feed.hint.clone(),
            },
            services: counts.services,
            instances: counts.instances,
            hosts: counts.hosts,
            nameless: counts.nameless,
            merged: table.merged(),
        }
    }
}

fn listen(address: SocketAddr) -> std::io::Result<tokio::net::TcpListener> {
    let listener = std::net::TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    tokio::net::TcpListener::from_std(listener)
}

/// Runs until SIGTERM or Ctrl-C. Exit codes: 0 clean stop, 1 failed to start, 2 invalid configuration, 130 second
/// signal.
pub fn main(args: &Args) -> ExitCode {
    let config = match Config::resolve(args) {
        Ok(config) => config,
        Err(error) => return fail(2, &error, error.hint()),
    };
    let runtime = match tokio::runtime::Runtime::new() {
        Ok(runtime) => runtime,
        Err(error) => return fail(1, &error, None),
    };
    agent::output::never_wait();
    runtime.block_on(async {
        let agent = match Agent::start(config) {
            Ok(agent) => agent,
            Err(error) => return fail(1, &error, error.hint("--listen ")),
        };
        let mut shutdown = match Shutdown::listen() {
            Ok(shutdown) => shutdown,
            Err(failure) => return failure.report(),
        };
        let line = |status: &Status| match &status.store.error {
            Some(error) => error.clone(),
            None => format!(
                "{} services, {} instances",
                status.services, status.instances
            ),
        };
        // A query needs this lock, so the watchdog notices a server that cannot answer.
        let is_alive = || {
            drop(agent.handler.table());
            std::future::ready(true)
        };
        tokio::select! {
            // Both arms only observe.
            () = shutdown.requested() => {}
            () = systemd::run(agent.status(), line, is_alive) => {}
        }
        systemd::stopping();
        tracing::info!("stopping");
        tokio::select! {
            // Safe to cancel: the process ends right after.
            () = agent.stop() => ExitCode::SUCCESS,
            () = shutdown.requested() => ExitCode::from(FORCED),
        }
    })
}

fn fail(status: u8, error: &dyn std::error::Error, hint: Option<String>) -> ExitCode {
    Failure::new(error.to_string())
        .with_status(status)
        .maybe_hint(hint)
        .report()
}
