//! The running components of `muster up`: starts them in order and stops them in reverse dependency order.
//! Builds the board from their statuses.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use agent::Failure;
use catalog::layout;
use confd_decide::own_containers::OwnContainers;
use confd_templates::render::reads::HttpsRead;
use fleet::Fleet;
use grants::{Grants, Keeper, StoreServer};
use registrator::{Agent as Registrator, Status as RegistratorStatus};
use tokio::sync::watch;

use crate::board::{StatusBoard, problem};
use crate::causes::{self, Causes};
use crate::counts::Counts;
use crate::leftovers::Leftovers;
use crate::metrics;
use crate::relay::Relay;
use crate::report::{add_confd, add_dns, add_registrator, add_store, addresses};
use crate::settings::{Kind, Settings};
use crate::store_socket::{Served, Sockets};

/// Each component stops before those it depends on. confd must not see registrations disappear, and the registrator
/// needs the store during shutdown.
const STOP_ORDER: [Kind; 3] = [Kind::Confd, Kind::Registrator, Kind::Store];
/// 1 s between polls of the store's status, because the store has no status channel.
const STORE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Each poll builds the whole status display again, so each further this many records add an interval.
const RECORDS_PER_INTERVAL: usize = 250;
/// How long the proxy waits for a connected registrator's first writes. A write that takes longer is being refused.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a new proxy's ports stay closed for them. They usually take a few milliseconds.
const FIRST_REGISTRATION_WAIT: Duration = Duration::from_secs(3);
/// The same for DNS, which also forwards the queries of the whole host.
const DNS_REGISTRATION_WAIT: Duration = Duration::from_millis(300);
/// A registrator that has no lease by then stands by, or is refused.
const LEASE_WAIT: Duration = Duration::from_secs(60);

pub(crate) struct Parts {
    store: Option<(Fleet, String)>,
    sockets: Option<Served>,
    registrator: Option<(
        Registrator,
        watch::Receiver<RegistratorStatus>,
        registrator::StopPolicy,
    )>,
    confd: Option<(confd::Agent, watch::Receiver<confd::Status>, String)>,
    dns: Option<(dns::Agent, watch::Receiver<dns::Status>)>,
    orderer: Option<acme::Orderer>,
    relay: Option<Relay>,
    grants: Option<Grants>,
    /// These two exist only with an external store.
    leftovers: Option<Leftovers>,
    counts: Option<Counts>,
    causes: Option<watch::Receiver<Causes>>,
    metrics: Option<metrics::Server>,
    missing_confdir: Option<PathBuf>,
    notes: Vec<String>,
    /// An example command that starts a first service.
    example: &'static str,
    /// Port of the proxy that confd runs.
    front: Option<u16>,
    front_tls: Option<u16>,
}

impl Parts {
    /// Starts the store, waits until it serves, then starts the agents. On failure, stops the components that had
    /// started.
    pub(crate) async fn start(
        settings: &Settings,
        sockets: Option<Sockets>,
    ) -> Result<Self, Failure> {
        let mut parts = Self {
            store: None,
            sockets: None,
            registrator: None,
            confd: None,
            dns: None,
            orderer: None,
            relay: None,
            grants: None,
            leftovers: None,
            counts: None,
            causes: None,
            metrics: None,
            missing_confdir: settings.missing_confdir.clone(),
            notes: settings.notes.clone(),
            example: settings.example(),
            front: settings.front_port(),
            front_tls: settings.front_tls_port(),
        };
        match parts.start_all(settings, sockets).await {
            Ok(()) => Ok(parts),
            Err(failure) => {
                parts.stop().await?;
                Err(failure)
            }
        }
    }

    async fn start_all(
        &mut self,
        settings: &Settings,
        sockets: Option<Sockets>,
    ) -> Result<(), Failure> {
        let mut grants = None;
        let is_worker = settings.store.as_ref().is_some_and(|one| one.is_worker());
        if let Some(store) = &settings.store {
            let data = store.config.store.data_dir.display().to_string();
            let fleet = Box::pin(Fleet::start(
                store.config.clone(),
                store.state.clone(),
                Arc::new(StoreServer::default()),
            ))
            .await?;
            grants = (settings.relay.clone()).map(|relay| {
                Keeper::new(
                    relay.data_dir,
                    relay.store,
                    &fleet,
                    store.config.name.clone(),
                )
            });
            self.sockets = sockets.map(|sockets| sockets.serve(&fleet, &store.config.name));
            self.store = Some((fleet, data));
        } else {
            self.leftovers = Leftovers::end_grants(&settings.data_dir).await?;
        }
        if let Some(config) = &settings.registrator {
            let policy = config.on_stop;
            let mut config = config.clone();
            config.rules.has_proxy = settings.front.is_some() || settings.has_unused_proxy;
            // After a power cut, the embedded store still names the last boot's registrator. Its lease would delay this one.
            config.takeover |= self.store.is_some() && is_first_start_of_boot(&settings.data_dir);
            config.state_dir = Some(settings.data_dir.clone());
            config.is_in_fleet = self.store.is_some();
            config.rules.has_stand_ins = settings.relay.is_some();
            let mut demands = None;
            if let Some((fleet, _)) = &self.store {
                config.fleet_address = fleet.own_address();
                if let (Some(grants), Some(relay)) = (&grants, &settings.relay)
                    && !config.rules.has_proxy
                {
                    let has_relay = grants.unpublished.subscribe();
                    let followed = super::demand::follow(relay, settings.dns.is_some(), has_relay);
                    (demands, config.unpublished) = (Some(followed.0), followed.1);
                }
            }
            let agent = Registrator::start(config)
                .map_err(|error| Failure::from_error(&error).maybe_hint(error.hint()))?;
            let status = agent.status();
            if let Some(demands) = demands {
                demands.serve(&settings.data_dir, status.clone());
            }
            if let Some(store) = &settings.store {
                tokio::spawn(report_cut_off(
                    status.clone(),
                    Arc::clone(&store.config.is_cut_off),
                ));
            }
            let is_alone = settings
                .store
                .as_ref()
                .is_some_and(|store| store.state.is_none());
            if let Some(relay) = settings.relay.clone().filter(|_| is_alone) {
                tokio::spawn(crate::rename::follow(
                    relay.data_dir,
                    relay.store,
                    status.clone(),
                ));
            }
            self.registrator = Some((agent, status, policy));
        }
        let port = (self.store.as_mut()).and_then(|(fleet, _)| fleet.take_relay_port());
        if let Some(((relay, port), grants)) = settings.relay.clone().zip(port).zip(grants) {
            let status = self.registrator.as_ref().map(|(agent, ..)| agent.status());
            let store = relay.store.clone();
            self.causes = Some(causes::follow(store.clone(), status.clone()));
            let relay = Relay::start(
                relay,
                port,
                grants.relay_need.subscribe(),
                status.clone(),
                is_worker,
            );
            let report = self.relay.insert(relay).report();
            if let Some(address) = &settings.metrics_listen {
                self.metrics = Some(metrics::Server::start(address, store, report).await?);
            }
            self.grants = Some(grants.start(status));
        }
        let registrator = self.registrator.as_ref();
        let registrator =
            registrator.map(|(_, status, _)| (status.clone(), registered(status.clone())));
        let node = registrator.as_ref().map(|(_, node)| node.clone());
        if let Some(((fleet, _), node)) = self.store.as_ref().zip(node.clone()) {
            fleet.follow_name(node);
        }
        if let Some(config) = &settings.confd {
            let location = config.confdir.display().to_string();
            let mut config = config.clone();
            config.registered.clone_from(&node);
            config.is_in_fleet = self.store.is_some();
            config.own_containers = self.own_containers(settings);
            let starts_proxy = config
                .built_in
                .as_ref()
                .is_some_and(|one| !one.is_adopted());
            if let (true, Some((status, node))) = (starts_proxy, registrator.clone()) {
                first_registration(status, node, FIRST_REGISTRATION_WAIT).await;
            }
            let agent = confd::Agent::start(config).await.map_err(|error| {
                Failure::from_error(&error).maybe_hint(error.hint("--confd-listen"))
            })?;
            let status = agent.status();
            self.confd = Some((agent, status, location));
        }
        self.counts = Counts::start(settings)?;
        if settings.has_unused_proxy {
            stop_kept_proxy(settings.data_dir.join("confd"));
        }
        confd::record_confd_of_up(&settings.data_dir, settings.confd.as_ref());
        self.orderer = settings.acme.clone().map(acme::Orderer::start);
        if let Some(config) = &settings.dns {
            let mut config = config.clone();
            config.registered = node;
            if let Some((status, node)) = registrator {
                first_registration(status, node, DNS_REGISTRATION_WAIT).await;
            }
            let agent = dns::Agent::start(config)
                .map_err(|error| Failure::from_error(&error).maybe_hint(error.hint("--dns=")))?;
            let status = agent.status();
            self.dns = Some((agent, status));
        }
        Ok(())
    }

    /// Reports the records that the registrator wants to write, and `None` while it does not know the containers.
    fn own_containers(
        &self,
        settings: &Settings,
    ) -> Option<watch::Receiver<Option<OwnContainers>>> {
        let mut layouts = settings.registrator.as_ref()?.rules.layouts.iter();
        let layout = layouts
            .find(|one| one.kind() == layout::Kind::Native)?
            .clone();
        let mut status = self.registrator.as_ref()?.1.clone();
        let (sender, receiver) = watch::channel(None);
        tokio::spawn(async move {
            loop {
                let own = Some(status.borrow_and_update())
                    .filter(|status| status.engine.up && status.synced)
                    .map(|status| OwnContainers {
                        layout: layout.clone(),
                        records: status.records.clone(),
                    });
                sender.send_if_modified(|last| std::mem::replace(last, own) != *last);
                if status.changed().await.is_err() {
                    return;
                }
            }
        });
        Some(receiver)
    }

    /// Completes when the host has been removed from its fleet, or has a new address that its settings depend on. Returns
    /// whether the parts should start again.
    pub(crate) fn outdated(&self, settings: &Settings) -> impl Future<Output = bool> + use<> {
        let events = self
            .store
            .as_ref()
            .map(|(fleet, _)| (fleet.removed(), fleet.moved()));
        let follows = settings
            .store
            .as_ref()
            .is_some_and(|store| store.gives_address);
        async move {
            let Some((removed, moved)) = events else {
                return std::future::pending().await;
            };
            tokio::select! {
                // Both only observe.
                () = removed => false,
                () = moved, if follows => true,
            }
        }
    }

    /// Completes when the registrator renews its lease itself, or is not expected to.
    pub(crate) fn has_lease(&self) -> impl Future<Output = ()> + use<> {
        let status = self.registrator.as_ref().map(|(agent, ..)| agent.status());
        async move {
            if let Some(mut status) = status {
                drop(tokio::time::timeout(LEASE_WAIT, status.wait_for(|one| one.store.up)).await);
            }
        }
    }

    pub(crate) fn has_new_token(&self) -> bool {
        self.store
            .as_ref()
            .is_some_and(|(fleet, _)| fleet.has_new_token())
    }

    /// Stops everything in [`STOP_ORDER`]. Fails if the host has been removed from its fleet.
    pub(crate) async fn stop(&mut self) -> Result<(), Failure> {
        // No component depends on the DNS server, and it needs none to shut down.
        if let Some((agent, _)) = self.dns.take() {
            agent.stop().await;
        }
        if let Some(orderer) = self.orderer.take() {
            orderer.stop().await;
        }
        if let Some(counts) = self.counts.take() {
            counts.stop().await;
        }
        (self.grants, self.causes, self.metrics) = (None, None, None);
        for kind in STOP_ORDER {
            match kind {
                Kind::Confd => {
                    if let Some((agent, ..)) = self.confd.take() {
                        agent.stop().await;
                    }
                }
                Kind::Registrator => {
                    if let Some((agent, _, policy)) = self.registrator.take() {
                        agent.stop(policy).await;
                    }
                }
                Kind::Store => {
                    if let Some((fleet, _)) = self.store.take() {
                        if let Some(relay) = self.relay.take() {
                            relay.stop(fleet.is_removed()).await;
                        }
                        let stopped = fleet.stop().await;
                        if let Some(sockets) = self.sockets.take() {
                            sockets.stop().await;
                        }
                        stopped?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Waits until an agent's status changes or the next store poll is due. Cancel-safe.
    pub(crate) async fn changed(&mut self) {
        let records =
            (self.registrator.as_ref()).map_or(0, |(_, status, _)| status.borrow().records.len());
        let intervals = 1 + records / RECORDS_PER_INTERVAL;
        let registrator = async {
            match &mut self.registrator {
                Some((_, status, _)) => drop(status.changed().await),
                None => std::future::pending().await,
            }
        };
        let confd = async {
            match &mut self.confd {
                Some((_, status, _)) => drop(status.changed().await),
                None => std::future::pending().await,
            }
        };
        let dns = async {
            match &mut self.dns {
                Some((_, status)) => drop(status.changed().await),
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            // All arms are cancel-safe.
            () = registrator => {}
            () = confd => {}
            () = dns => {}
            () = tokio::time::sleep(STORE_POLL_INTERVAL * intervals as u32) => {}
        }
    }

    /// Whether the loops of the registrator and of confd still respond. Does not return while one hangs.
    pub(crate) async fn are_alive(&self) -> bool {
        if let Some((agent, ..)) = &self.registrator
            && !agent.is_alive().await
        {
            return false;
        }
        match &self.confd {
            Some((agent, ..)) => agent.ping().await,
            None => true,
        }
    }

    /// Whether every component has finished its initial work.
    pub(crate) fn ready(&self) -> bool {
        let registrator = self
            .registrator
            .as_ref()
            .is_none_or(|(_, status, _)| status.borrow().is_ready());
        let confd = self
            .confd
            .as_ref()
            .is_none_or(|(_, status, _)| status.borrow().ready);
        let dns = self.dns.as_ref();
        registrator && confd && dns.is_none_or(|(_, status)| status.borrow().ready)
    }

    /// What the built-in proxy serves over HTTPS.
    fn https(&self) -> Option<Arc<HttpsRead>> {
        let status = self.confd.as_ref()?.1.borrow();
        let proxy = status.resources.iter().find(|one| one.name == proxy::NAME);
        proxy?.routing.as_ref()?.read.https.clone()
    }

    /// Collects the status of all components.
    pub(crate) async fn board(&self) -> StatusBoard {
        let mut board = StatusBoard {
            example: self.example,
            ..StatusBoard::default()
        };
        if let Some((server, data)) = &self.store {
            let socket = self.sockets.as_ref().map(|sockets| &*sockets.path);
            add_store(&mut board, server, socket, data).await;
        }
        if let Some((_, status, _)) = &self.registrator {
            add_registrator(&mut board, &status.borrow());
            if let Some(port) = self.front {
                let https = self.front_tls.zip(self.https());
                board.routes = addresses(&status.borrow(), port, https.as_ref());
            }
        }
        if let Some((_, status, location)) = &self.confd {
            add_confd(&mut board, &status.borrow(), location);
        }
        let causes = self.causes.as_ref();
        let causes = causes.map_or_else(Causes::without_store, |causes| causes.borrow().clone());
        let report = self.relay.as_ref().map(Relay::report);
        let unreached = report.and_then(|report| report.borrow().clone().ok());
        board
            .problems
            .extend(causes.failing_requests(&unreached.unwrap_or_default()));
        if let Some(grants) = &self.grants {
            for text in grants.problems() {
                board.problems.push(problem(cli::printable(&text), None));
            }
        }
        for (message, hint) in self.leftovers.iter().flat_map(Leftovers::steps) {
            board.problems.push(problem(message, Some(hint)));
        }
        if let Some(relay) = &self.relay {
            relay.show(&mut board);
        }
        if let Some((_, status)) = &self.dns {
            add_dns(&mut board, &status.borrow());
        }
        if let Some(folder) = self.missing_confdir.as_ref().filter(|path| path.is_dir()) {
            board.problems.push(problem(
                format!(
                    "{} was created after the start, so nothing is rendered from it",
                    folder.display()
                ),
                Some("restart muster".to_owned()),
            ));
        }
        board.notes.extend_from_slice(&self.notes);
        board.notes.extend(causes.notes);
        board.problems.sort();
        board.problems.splice(..0, causes.problems);
        board
    }
}

/// Keeps [`fleet::Config::is_cut_off`] current until the registrator ends.
async fn report_cut_off(mut status: watch::Receiver<RegistratorStatus>, flag: Arc<AtomicBool>) {
    while status.changed().await.is_ok() {
        flag.store(status.borrow_and_update().is_cut_off, Ordering::Relaxed);
    }
    flag.store(false, Ordering::Relaxed);
}

/// A worker runs no proxy, but `--proxy-keep` may have left one from before the host joined.
fn stop_kept_proxy(state_dir: PathBuf) {
    tokio::task::spawn_blocking(move || {
        if let Err(error) = proxy::stop(Some(&state_dir)) {
            tracing::debug!(%error, "cannot look for a kept proxy");
        }
    });
}

/// Whether the data folder was last used in another boot. Records this one. A host that is itself a container keeps the
/// kernel's boot id, and gets another PID namespace.
fn is_first_start_of_boot(data_dir: &Path) -> bool {
    let (file, boot) = (data_dir.join("boot"), agent::process::boot_id());
    let mark = format!("{boot} {}", agent::process::namespace());
    let last = std::fs::read_to_string(&file);
    // Without the file, the next registrator only starts later.
    let _ = std::fs::write(&file, &mark);
    last.is_ok_and(|last| last != mark)
}

/// Waits until the records are current, unless the engine or the store is away. Until then, a container whose process is not
/// visible gets no traffic.
async fn first_registration(
    mut status: watch::Receiver<RegistratorStatus>,
    mut node: watch::Receiver<Option<String>>,
    limit: Duration,
) {
    let is_cut_off = |status: &RegistratorStatus| {
        [&status.engine, &status.store]
            .iter()
            .any(|connection| connection.has_failed)
    };
    tokio::select! {
        // All arms only observe.
        _ = node.wait_for(Option::is_some) => {}
        _ = status.wait_for(is_cut_off) => {}
        () = tokio::time::sleep(limit) => {}
    }
}

/// Reports the registrator's node once the running containers are registered, and `None` while the engine is lost.
fn registered(mut status: watch::Receiver<RegistratorStatus>) -> watch::Receiver<Option<String>> {
    let (sender, node) = watch::channel(None);
    tokio::spawn(async move {
        let is_connected =
            |status: &RegistratorStatus| status.engine.up && status.store.up && status.synced;
        while status.wait_for(is_connected).await.is_ok() {
            let ready = status.wait_for(RegistratorStatus::is_ready);
            drop(tokio::time::timeout(REGISTRATION_TIMEOUT, ready).await);
            sender.send_replace(Some(status.borrow().node.clone()));
            if status.wait_for(|status| !status.engine.up).await.is_err() {
                return;
            }
            sender.send_replace(None);
        }
    });
    node
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_kernel_or_pid_namespace_is_another_boot() {
        let (folder, boot) = (tempfile::tempdir().unwrap(), agent::process::boot_id());
        assert!(!is_first_start_of_boot(folder.path()));
        for last in ["another".to_owned(), format!("{boot} pid:[1]")] {
            std::fs::write(folder.path().join("boot"), &last).unwrap();
            assert!(is_first_start_of_boot(folder.path()), "{last}");
            assert!(!is_first_start_of_boot(folder.path()), "{last}");
        }
    }
}
