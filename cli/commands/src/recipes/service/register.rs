//! `service register`: registers an instance under a lease and keeps the lease alive. Registers again if the lease is
//! lost, and deregisters while its check fails, at the stop signal, and when the command exits.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use agent::shutdown::Shutdown;
use catalog::instance::{LABEL_BYTES_MAX, instance, label};
use catalog::layout::registrator_id;
use catalog::reach::Network;
use catalog::record::{Health, PRIORITY_DEFAULT, Proto, Record, State, VERSION, WEIGHT_DEFAULT};
use catalog::route::Route;
use catalog::timestamp;
use clap::Args;
use registrator::rules::check::CheckSpec;
use store_client::link::{Link, Retry};
use store_client::mirror::Follow;
use store_client::ops;
use store_client::session::Session;
use store_ctl::child::Job;
use store_ctl::connect;
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;
use store_ctl::process::{host, validate_ttl};
use store_proto::error::EtcdError;
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{sleep, timeout};
use transport::dial::Destination as Dial;

use super::PrefixArgs;
use super::check::{self, Check};
use super::granted;
use super::overridden::Overridden;
use crate::recipes::instances::{Registry, host_port};

/// 50 ms: detects the open port quickly without flooding the service's log.
const PORT_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// `--ready` says what it waits for after this time, so that a quick start prints nothing.
const PORT_NOTICE_DELAY: Duration = Duration::from_secs(1);
/// Delay before retrying a request that the store rejected.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Only `--help` lists these flags, so that `-h` fits on a screen.
const RARE_FLAGS: [&str; 7] = ["udp", "id", "tag", "meta", "weight", "priority", "prefix"];

const EXAMPLES: &str = "\
Examples:
  muster ctl service register web --port 8080 --ready -- ./web
  muster ctl service register web --port 8080 --check-http /health --retry";

/// `service register NAME --port PORT [-- COMMAND]`
#[derive(Debug, Args)]
#[command(
    after_help = EXAMPLES,
    mut_args(|flag| {
        let is_rare = flag.get_long().is_some_and(|name| RARE_FLAGS.contains(&name));
        flag.hide_short_help(is_rare)
    })
)]
pub struct Register {
    /// Name of the service
    name: String,
    /// Port of the instance
    #[arg(long)]
    port: u16,
    /// Address of the instance [default: this machine's address on the route to the store]
    #[arg(long)]
    address: Option<IpAddr>,
    /// Register a UDP port
    #[arg(long)]
    udp: bool,
    /// Name of the instance [default: derived from the host name, service and port]
    #[arg(long)]
    id: Option<String>,
    /// A tag; may be given several times
    #[arg(long = "tag")]
    tags: Vec<String>,
    /// An attribute; may be given several times
    #[arg(long = "meta", value_name = "KEY=VALUE")]
    meta: Vec<String>,
    /// Public host name and optional path, such as shop.example.com/api; may be given several times
    #[arg(long = "route", value_name = "HOST[/PATH]")]
    routes: Vec<String>,
    /// Share of traffic, 0 for none
    #[arg(long, default_value_t = WEIGHT_DEFAULT)]
    weight: u32,
    /// Priority; instances with the lowest number are preferred
    #[arg(long, default_value_t = PRIORITY_DEFAULT)]
    priority: u32,
    /// Seconds after which an unresponsive instance is deregistered
    #[arg(long, default_value_t = 10)]
    ttl: i64,
    /// Wait until the port accepts connections before registering
    #[arg(long, conflicts_with = "udp")]
    ready: bool,
    /// Stay registered only while a GET of this path succeeds
    #[arg(long, value_name = "PATH", conflicts_with = "udp")]
    check_http: Option<String>,
    /// Keep trying if the store does not answer at the start
    #[arg(long)]
    retry: bool,
    #[command(flatten)]
    prefix_args: PrefixArgs,
    /// Command that provides the service; the instance is deregistered when it stops
    #[arg(last = true)]
    command: Vec<std::ffi::OsString>,
}

/// What is known before the command starts.
struct Start {
    record: Record,
    networks: Vec<Network>,
    /// Whether the store is reached through a grant's socket.
    is_granted: bool,
    /// `None` if `--retry` found the store away.
    connected: Option<(Link, Session)>,
}

impl Register {
    pub(super) async fn run(self, globals: &Globals, json: bool) -> Result<(), Failure> {
        validate_ttl(self.ttl)?;
        agent::output::never_wait();
        let spec = self.check_http.as_deref().map(check::spec).transpose()?;
        // A container's first process ignores a stop signal that it does not handle, and `--retry` may wait for long.
        let mut early = self.retry.then(Shutdown::listen).transpose()?;
        let start = tokio::select! {
            // Safe to cancel: nothing is registered yet, and an unused lease expires.
            start = self.start(globals) => start?,
            () = requested(early.as_mut()) => return Ok(()),
        };
        let mut shutdown = early.map_or_else(Shutdown::listen, Ok)?;
        let (record, (link, mut session)) = (start.record, start.connected.unzip());
        let registered = async {
            let link = match link {
                Some(link) => link,
                None => wait_for_store(globals).await,
            };
            self.follow(&link, &record, start.networks, spec, json, &mut session)
                .await
        };
        let job = Job {
            args: &self.command,
            variables: vec![
                ("MUSTER_SERVICE", record.name.clone()),
                ("MUSTER_INSTANCE", record.instance.clone()),
                ("MUSTER_ADDRESS", host_port(&record)),
            ],
            ..Job::default()
        };
        // The job passes the stop signal on to the command. Without a command, it ends at once.
        let mut running = std::pin::pin!(job.run(std::future::pending()));
        let has_command = !self.command.is_empty();
        // Safe to cancel: the record is attached to the session's lease, which is revoked next.
        let ended = tokio::select! {
            // The job comes first, so that it listens for signals before one can end this wait.
            biased;
            done = &mut running, if has_command => Some(done),
            () = shutdown.requested() => None,
            failed = Box::pin(registered) => Some(failed),
            failure = granted::stranded(record.address), if start.is_granted && !has_command => Some(Err(failure)),
        };
        let done = async {
            match ended {
                Some(done) => done,
                None => running.await,
            }
        };
        tokio::join!(done, deregister(&mut session)).0
    }

    /// Builds the record and grants its lease, so that a service that cannot be registered is not started.
    async fn start(&self, globals: &Globals) -> Result<Start, Failure> {
        let networks = place::networks();
        let granted_on = granted::host(globals).await;
        let record = self
            .record(globals, &networks, granted_on.as_deref())
            .await?;
        let (key, value) = Registry::new(&self.prefix_args.prefix).entry(&record)?;
        let connected = async {
            let link = connect::link(globals).await?;
            let session = Session::open(&link, self.ttl, Duration::ZERO).await?;
            if granted_on.is_some() {
                // A grant evaluates both branches, so this asks for the permission and writes nothing.
                let request = ops::txn([], [], [ops::put(&key, value, session.lease())]);
                link.txn(Retry::Short, request).await?;
            }
            Ok::<_, Failure>((link, session))
        };
        let connected = match connected.await {
            Err(failure) if self.retry && !failure.is_refusal() => {
                eprintln!("waiting for the store: {}", failure.one_line());
                None
            }
            connected => Some(connected?),
        };
        Ok(Start {
            record,
            networks,
            is_granted: granted_on.is_some(),
            connected,
        })
    }

    /// Keeps the record in the store while the instance is ready. Returns only with an error. Safe to cancel.
    async fn follow(
        &self,
        link: &Link,
        record: &Record,
        mut networks: Vec<Network>,
        spec: Option<CheckSpec>,
        json: bool,
        session: &mut Option<Session>,
    ) -> Result<(), Failure> {
        let registry = Registry::new(&self.prefix_args.prefix);
        let (key, _) = registry.entry(record)?;
        let announcement = if json {
            record.to_json()
        } else {
            format!("{key}\n{}", host_port(record))
        };
        if self.ready {
            wait_for_port(SocketAddr::new(record.address, record.port)).await;
        }
        let mut announcement = Some(announcement.as_str());
        let mut check = spec.map(|spec| Check::start(spec, record));
        let mut overridden = Overridden::start(link, record).await;
        let mut health = None;
        loop {
            if let Some(check) = check.as_mut().filter(|_| health.is_none()) {
                tokio::select! {
                    // Both are safe to cancel. A drain that begins meanwhile must apply to the first record.
                    () = check.becomes(State::Up) => {}
                    () = overridden.changed(record) => continue,
                }
                health = Some(Health {
                    source: "http".to_owned(),
                    since: now(),
                    output_hash: None,
                });
            }
            let origin = place::here(&record.node).origin(record.address, &networks);
            let (_, value) = registry.entry(&overridden.apply(Record {
                origin,
                health: health.clone(),
                ..record.clone()
            }))?;
            let kept = keep_registered((&key, &value), &mut announcement, link, self.ttl, session);
            let check_failed = async {
                match &mut check {
                    Some(check) => check.becomes(State::Down).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                // All arms are safe to cancel.
                failure = kept => return Err(failure),
                found = place::reconnected(&networks) => networks = found,
                () = overridden.changed(record) => {}
                () = check_failed => {
                    health = None;
                    deregister(session).await;
                }
            }
        }
    }

    async fn record(
        &self,
        globals: &Globals,
        networks: &[Network],
        granted_on: Option<&str>,
    ) -> Result<Record, Failure> {
        if self.port == 0 {
            return Err(Failure::bad_arguments("--port must not be 0"));
        }
        let of_container = || {
            let first = place::grant::addresses_of(std::process::id().cast_signed())
                .first()
                .copied();
            networks
                .iter()
                .find(|one| one.link.is_some() && one.bridge.is_some())
                .map(|one| one.range.addr())
                .or(first)
        };
        let address = match self
            .address
            .or_else(|| granted_on.and_then(|_| of_container()))
        {
            Some(address) => address,
            None => own_address(globals, self.retry).await?,
        };
        if address.is_unspecified() || address.is_multicast() {
            let line = format!("clients cannot connect to address {address}");
            return Err(Failure::bad_arguments(line));
        }
        let (proto, port_name) = if self.udp {
            (Proto::Udp, format!("{}-udp", self.port))
        } else {
            (Proto::Tcp, self.port.to_string())
        };
        let (node, owner) = granted_on.map_or_else(
            || (host(), self.name.clone()),
            |node| (node.to_owned(), host()),
        );
        let label = match (&self.id, granted_on) {
            (Some(id), None) => label(id, LABEL_BYTES_MAX),
            (None, None) => instance(&node, &self.name, &port_name),
            // Copies of a container may share their host name, but not their address.
            (id, Some(_)) => label(
                &(catalog::grant::instance_prefix(&node, address)
                    + id.as_ref().unwrap_or(&port_name)),
                LABEL_BYTES_MAX,
            ),
        };
        if label.is_empty() {
            return Err(Failure::bad_arguments("--id has no letter or digit"));
        }
        let origin = place::here(&node).origin(address, networks);
        Ok(Record {
            version: VERSION,
            id: self
                .id
                .clone()
                .unwrap_or_else(|| registrator_id(&node, &owner, self.port, proto)),
            instance: label,
            name: self.name.clone(),
            node,
            address,
            addresses: vec![address.into()],
            port: self.port,
            proto,
            port_name,
            weight: self.weight,
            priority: self.priority,
            state: State::Up,
            health: None,
            tags: self.tags.clone(),
            meta: self.attributes()?,
            routes: self.routes()?,
            container: None,
            origin,
            updated_at: now(),
        })
    }

    fn routes(&self) -> Result<Vec<Route>, Failure> {
        let routes = self.routes.iter().map(|text| {
            let route = Route::parse(text);
            route.map_err(|reason| Failure::bad_arguments(format!("--route {text:?} {reason}")))
        });
        routes.collect()
    }

    fn attributes(&self) -> Result<BTreeMap<String, String>, Failure> {
        let pairs = self.meta.iter().map(|text| {
            let pair = text.split_once('=').filter(|(key, _)| !key.is_empty());
            let pair = pair.map(|(key, value)| (key.to_owned(), value.to_owned()));
            pair.ok_or_else(|| Failure::bad_arguments(format!("--meta {text:?} is not KEY=VALUE")))
        });
        pairs.collect()
    }
}

/// Registers the instance, and again whenever the registration is lost. Prints the first registration. Returns only if
/// writing to stdout fails. Safe to cancel: all state is in the session.
async fn keep_registered(
    (key, value): (&str, &str),
    announcement: &mut Option<&str>,
    link: &Link,
    ttl_seconds: i64,
    session: &mut Option<Session>,
) -> Failure {
    loop {
        let active = match session {
            Some(active) => active,
            None => match Session::open(link, ttl_seconds, Duration::ZERO).await {
                Ok(opened) => session.insert(opened),
                Err(failure) => {
                    warn_retry(failure);
                    sleep(RETRY_DELAY).await;
                    continue;
                }
            },
        };
        // Overwrite: an existing record with this name is stale or our own.
        let request = ops::txn(
            [],
            [
                ops::put(key, value.to_owned(), active.lease()),
                ops::get_key(key),
            ],
            [],
        );
        let put = tokio::select! {
            // Both are safe to cancel: the record is attached to the lease.
            put = link.txn(Retry::Endless, request) => put,
            () = active.lost() => {
                *session = None;
                continue;
            }
        };
        let created = match put {
            Ok(response) => ops::key_of(&response, 1).map_or(0, |kv| kv.create_revision),
            Err(failure) => {
                if failure.is(EtcdError::LeaseNotFound) {
                    *session = None;
                }
                warn_retry(failure);
                sleep(RETRY_DELAY).await;
                continue;
            }
        };
        if let Some(line) = announcement.take() {
            println!("{line}");
        }
        tokio::select! {
            // Both are safe to cancel: they only wait.
            () = active.lost() => *session = None,
            deleted = Follow::wait_deleted(link, key.as_bytes(), created) => if deleted.is_err() {
                active.lost().await;
                *session = None;
            },
        }
        eprintln!("the registration was lost; registering again");
    }
}

/// Revokes the lease, which deletes the record. If the store does not answer, the lease expires.
async fn deregister(session: &mut Option<Session>) {
    if let Some(session) = session.take() {
        session.close().await;
    }
}

/// Waits for the stop signal; forever without a listener.
async fn requested(shutdown: Option<&mut Shutdown>) {
    match shutdown {
        Some(shutdown) => shutdown.requested().await,
        None => std::future::pending().await,
    }
}

/// Connects to a store that was away at the start. Prints each new refusal, because the command may already run.
async fn wait_for_store(globals: &Globals) -> Link {
    let mut reported = None;
    loop {
        match connect::link(globals).await {
            Ok(link) => return link,
            Err(failure) if failure.is_refusal() && reported.as_ref() != Some(&failure) => {
                eprintln!("register: {}; trying again", failure.one_line());
                reported = Some(failure);
            }
            Err(_) => {}
        }
        sleep(RETRY_DELAY).await;
    }
}

fn warn_retry(error: store_client::error::Error) {
    let failure = Failure::from(error);
    eprintln!("register: {}; trying again", failure.one_line());
}

/// Waits until the address accepts TCP connections.
async fn wait_for_port(mut at: SocketAddr) {
    if at.ip().is_unspecified() {
        at.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    let mut opened = std::pin::pin!(async {
        while TcpStream::connect(at).await.is_err() {
            sleep(PORT_POLL_INTERVAL).await;
        }
    });
    if timeout(PORT_NOTICE_DELAY, &mut opened).await.is_err() {
        eprintln!("waiting for {at} to accept connections");
        opened.await;
    }
}

/// Returns the local address on the route to the store. Other clients of the store can most likely reach it.
/// With `retry`, waits until the store's name resolves: a store that is away may have no address.
async fn own_address(globals: &Globals, retry: bool) -> Result<IpAddr, Failure> {
    let unknown = |reason: String| Failure::error(reason).hint("set --address");
    let endpoint = globals.endpoints.first().map_or("", String::as_str);
    let Dial::Host(name, port) = connect::target(endpoint, globals)?.0.destination().clone() else {
        return Err(unknown(
            "cannot determine this machine's address: the endpoint is a Unix socket".into(),
        ));
    };
    let find = || async {
        let mut all = tokio::net::lookup_host((name.as_str(), port)).await?;
        let store = all.next().ok_or(std::io::ErrorKind::NotFound)?;
        let any: IpAddr = if store.is_ipv4() {
            Ipv4Addr::UNSPECIFIED.into()
        } else {
            Ipv6Addr::UNSPECIFIED.into()
        };
        // Looks up the route and sends nothing.
        let socket = UdpSocket::bind((any, 0)).await?;
        socket.connect(store).await?;
        socket.local_addr()
    };
    let mut found: std::io::Result<SocketAddr> = find().await;
    if let (true, Err(reason)) = (retry, &found) {
        eprintln!("waiting for a route to the store at {name}: {reason}");
    }
    while retry && found.is_err() {
        sleep(RETRY_DELAY).await;
        found = find().await;
    }
    let address = found.map_err(|reason| {
        unknown(format!(
            "cannot determine this machine's address on the route to {name}: {reason}"
        ))
    })?;
    Ok(address.ip())
}

fn now() -> String {
    timestamp::format_millis(agent::clock::unix_millis())
}
