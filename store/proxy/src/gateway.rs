//! `etcd gateway start`: a TCP proxy that forwards connections to members without inspecting them. It tracks the member
//! list and SRV records; `balancer.rs` picks the endpoint for each connection.

pub(crate) mod balancer;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use agent::{Failure, chain, shutdown};
use clap::{Parser, Subcommand};
use parking_lot::Mutex;
use store_proto::etcdserverpb::MemberListRequest;
use store_proto::etcdserverpb::cluster_client::ClusterClient;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use transport::Socket;
use transport::dial::Target;

use self::balancer::{Candidate, Endpoints};
use crate::clients::ClientListener;
use crate::outcome::go_duration;
use crate::upstream::{self, UpstreamArgs, UpstreamTls};

/// 512: each connection needs two file descriptors, and the limit is often 1,024.
const CONNECTIONS_MAX: usize = 512;
/// Timeout of a member list request.
const LIST_TIMEOUT: Duration = Duration::from_secs(5);

/// The command line of the gateway.
#[derive(Debug, Parser)]
#[command(
    name = "gateway",
    about = "Forward TCP connections to the members of a cluster",
    arg_required_else_help = true,
    max_term_width = 100
)]
pub(crate) struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Start the gateway
    Start(Box<Start>),
}

#[derive(Clone, Debug, clap::Args)]
struct Start {
    #[command(flatten)]
    upstream: UpstreamArgs,
    /// Listen address: host:port, or unix:///path for a Unix socket
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:23790")]
    listen_addr: String,
    /// Maximum backoff for an unreachable endpoint; the backoff starts at 500ms
    #[arg(long, value_name = "TIME", default_value = "1m0s", value_parser = go_duration)]
    retry_delay: Duration,
    /// CA certificates for verifying members, used to check endpoints from SRV records and to read the member list
    #[arg(long, value_name = "FILE")]
    trusted_ca_file: Option<PathBuf>,
    /// Interval for refreshing the endpoints from the member list and SRV records; 0 = never
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = go_duration)]
    endpoints_auto_sync_interval: Duration,
    /// Maximum number of concurrent connections; further clients wait
    #[arg(long, value_name = "COUNT", default_value_t = CONNECTIONS_MAX)]
    max_connections: usize,
}

/// Runs the gateway until a signal ends it.
pub(crate) async fn run(cli: Cli) -> Result<ExitCode, Failure> {
    let Command::Start(start) = cli.command;
    let gateway = Arc::new(Gateway::new(*start).await?);
    let listener = ClientListener::open(&gateway.start.listen_addr).await?;
    tracing::info!(address = listener.name, endpoints = ?gateway.urls(), "ready to proxy client requests");
    tokio::select! {
        // Safe to cancel: clients see the same disconnect as when a member stops.
        () = gateway.accept(&listener) => {}
        // Safe to cancel: it only reads.
        () = gateway.sync_endpoints() => {}
        // Safe to cancel: the program ends.
        () = shutdown::interrupted() => {}
    }
    Ok(ExitCode::SUCCESS)
}

struct Gateway {
    start: Start,
    trust: UpstreamTls,
    endpoints: Mutex<Endpoints>,
    started_at: Instant,
}

impl Gateway {
    async fn new(start: Start) -> Result<Self, Failure> {
        let trust = UpstreamTls {
            authorities: start.trusted_ca_file.clone(),
            ..UpstreamTls::default()
        };
        let candidates = start.upstream.candidates().await?;
        let gateway = Self {
            endpoints: Mutex::new(Endpoints::new(Vec::new(), start.retry_delay)),
            trust,
            start,
            started_at: Instant::now(),
        };
        let candidates = gateway.filter_verified(candidates).await?;
        gateway.with_endpoints(|endpoints| endpoints.replace(candidates));
        Ok(gateway)
    }

    fn with_endpoints<T>(&self, f: impl FnOnce(&mut Endpoints) -> T) -> T {
        f(&mut self.endpoints.lock())
    }

    fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    fn urls(&self) -> Vec<String> {
        let all = self.with_endpoints(|endpoints| endpoints.candidates());
        all.into_iter().map(|candidate| candidate.url).collect()
    }

    /// With SRV discovery and `--trusted-ca-file`, drops the TLS endpoints that fail verification.
    async fn filter_verified(&self, candidates: Vec<Candidate>) -> Result<Vec<Candidate>, Failure> {
        if self.start.upstream.discovery_srv.is_none() || self.trust.authorities.is_none() {
            return Ok(candidates);
        }
        let config = self.trust.client()?;
        let mut verified = Vec::new();
        for candidate in candidates {
            let target = upstream::target(&candidate.url)?;
            if target.secure != Some(true) {
                verified.push(candidate);
                continue;
            }
            match self.trust.open(&target, config.clone()).await {
                Ok(_) => verified.push(candidate),
                Err(error) => {
                    tracing::warn!(endpoint = candidate.url, %error, "ignoring an SRV endpoint that failed verification");
                }
            }
        }
        if verified.is_empty() {
            return Err(Failure::new("no endpoint has a valid certificate")
                .hint("check the warnings above and --trusted-ca-file"));
        }
        Ok(verified)
    }

    async fn accept(self: &Arc<Self>, listener: &ClientListener) {
        let permits = Arc::new(Semaphore::new(self.start.max_connections.max(1)));
        let mut connections = JoinSet::new();
        loop {
            // Above the limit, clients wait in the listen backlog.
            let Ok(permit) = Arc::clone(&permits).acquire_owned().await else {
                return;
            };
            let (client, _) = listener.next().await;
            let gateway = Arc::clone(self);
            connections.spawn(async move {
                gateway.forward(client).await;
                drop(permit);
            });
            while connections.try_join_next().is_some() {}
        }
    }

    async fn forward(&self, mut client: Socket) {
        if let Some(mut member) = self.connect().await {
            // If one side fails, the other sees its connection close.
            let _ = tokio::io::copy_bidirectional(&mut client, &mut member).await;
        }
    }

    /// Connects to the first reachable endpoint.
    async fn connect(&self) -> Option<Socket> {
        let mut tried = BTreeSet::new();
        while let Some(url) = self.with_endpoints(|endpoints| endpoints.pick(self.now(), &tried)) {
            match upstream::open_raw(&url).await {
                Ok(socket) => {
                    if self.with_endpoints(|endpoints| endpoints.record_success(&url)) {
                        tracing::info!(endpoint = url, "endpoint is reachable again");
                    }
                    return Some(socket);
                }
                Err(error) => {
                    let rest =
                        self.with_endpoints(|endpoints| endpoints.record_failure(&url, self.now()));
                    tracing::warn!(endpoint = url, %error, ?rest, "endpoint is unreachable; backing off");
                    tried.insert(url);
                }
            }
        }
        tracing::warn!("no endpoint can be reached; closing the client connection");
        None
    }

    /// Periodically refreshes the endpoints from the SRV records and the member list.
    async fn sync_endpoints(&self) {
        let interval = self.start.endpoints_auto_sync_interval;
        if interval.is_zero() {
            return std::future::pending().await;
        }
        let mut warned = false;
        // Refresh soon after the start, because the flags may name only one of the members.
        let mut pause = interval.min(Duration::from_secs(1));
        loop {
            tokio::time::sleep(pause).await;
            pause = interval;
            let mut candidates = match self.start.upstream.candidates().await {
                Ok(found) => self.filter_verified(found).await.unwrap_or_default(),
                Err(error) => {
                    tracing::warn!(error = %chain(&error), "failed to read the SRV records; keeping the current endpoints");
                    continue;
                }
            };
            match self.members().await {
                Ok(members) => candidates.extend(members),
                Err(reason) if !warned => {
                    warned = true;
                    tracing::warn!(why = %reason, "failed to read the member list; using the configured endpoints");
                }
                Err(_) => continue,
            }
            if self.with_endpoints(|endpoints| endpoints.replace(candidates)) {
                tracing::info!(endpoints = ?self.urls(), "the endpoints have changed");
            }
        }
    }

    /// Returns the members' client URLs. The caller lists them after the configured endpoints, which take precedence.
    async fn members(&self) -> Result<Vec<Candidate>, String> {
        let mut last_error = String::from("no endpoint is available");
        for url in self.urls() {
            let call = async {
                let channel = self.trust.channel(&url).await;
                let channel = channel.map_err(|error| chain(&error))?;
                let request = MemberListRequest {
                    linearizable: false,
                };
                let list = ClusterClient::new(channel).member_list(request).await;
                list.map_err(|status| format!("{url}: {}", status.message()))
            };
            // Safe to cancel: it only reads.
            match tokio::time::timeout(LIST_TIMEOUT, call).await {
                Ok(Ok(list)) => {
                    let members = list.into_inner().members.into_iter();
                    let urls = members.flat_map(|member| member.client_ur_ls);
                    let urls = urls.filter(|url| Target::parse(url).is_ok());
                    return Ok(urls
                        .map(|url| Candidate {
                            url,
                            priority: 0,
                            weight: 1,
                        })
                        .collect());
                }
                Ok(Err(reason)) => last_error = reason,
                Err(_) => last_error = format!("{url} does not answer"),
            }
        }
        Err(last_error)
    }
}
