//! The relay of `muster up`. It starts once the host is in a fleet, a grant names a service, or an update needs a stand-in.
//! It gets the hosts from the fleet, this host's instances from the registrator and the store, and its listeners from confd and the grants.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use agent::Failure;
use catalog::record::{Proto, Record, State};
use catalog::relay::{Hosts, Instance, Instances, instance_id, logins_of};
use fleet::{RelayCallers, RelayPort, RelayReport};
use registrator::Status as RegistratorStatus;
use registrator::settings::config::PREFIX_DEFAULT;
use relay::{Folder, Supervisor};
use store_client::access::ConnectionArgs;
use store_client::connect;
use store_client::mirror::{Feed, FeedOptions, KeyRange};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::board::{StatusBoard, problem};
use crate::settings::Args;
use crate::stand_ins::StandIns;

/// This program, also after an upgrade has replaced its file.
const PROGRAM: &str = "/proc/self/exe";
/// The sources of instances. The relay prefers the later name, and the registrator knows more than the store.
const STORED: &str = "stored";
const WANTED: &str = "wanted";
/// Before a step that failed, as on a full disk, is repeated.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long open connections delay the end of a container. Docker waits 10 s.
const CONTAINER_WAIT: Duration = Duration::from_secs(5);

/// What the relay's process takes over from this one.
#[derive(Clone)]
pub(crate) struct Program {
    pub(crate) build: &'static str,
    pub(crate) log_flags: Vec<String>,
}

/// See [`grants::Keeper::relay_need`].
type Need = watch::Receiver<Option<String>>;

#[derive(Clone)]
pub(crate) struct RelaySettings {
    pub(crate) data_dir: PathBuf,
    pub(crate) store: connect::Options,
    /// It stops with the built-in proxy. Without one it stays, because a stop of muster ends no container's traffic.
    keep: bool,
    program: Program,
}

pub(crate) struct Relay {
    settings: RelaySettings,
    report: watch::Receiver<RelayReport>,
    need: Need,
    tasks: JoinSet<()>,
}

impl RelaySettings {
    pub(crate) fn new(
        args: &Args,
        connection: &ConnectionArgs,
        program: &Program,
    ) -> Result<Self, Failure> {
        let endpoints = connection.parse_endpoints();
        let endpoints = endpoints.map_err(|error| Failure::usage_error(&error))?;
        let store = connection.clone().load(endpoints);
        Ok(Self {
            data_dir: args.data_dir()?,
            store: store.map_err(|error| Failure::usage_error(&error).maybe_hint(error.hint()))?,
            keep: args.proxy.is_none() || args.proxy_keep,
            program: program.clone(),
        })
    }
}

impl Relay {
    pub(crate) fn start(
        settings: RelaySettings,
        (port, mut callers): (RelayPort, RelayCallers),
        need: Need,
        registrator: Option<watch::Receiver<RegistratorStatus>>,
        is_worker: bool,
    ) -> Self {
        let (report, mut tasks) = (port.report.subscribe(), JoinSet::new());
        let data_dir = settings.data_dir.clone();
        // A task of its own, because the other one waits for the disk.
        tasks.spawn(async move {
            while let Some(socket) = callers.recv().await {
                relay::pass(&data_dir, socket).await;
            }
        });
        let stand_ins = StandIns::default();
        if let Some(status) = registrator.clone() {
            tasks.spawn(
                stand_ins
                    .clone()
                    .run(settings.store.clone(), status, is_worker),
            );
        }
        tasks.spawn(Box::pin(run(
            settings.clone(),
            port,
            need.clone(),
            registrator,
            stand_ins,
        )));
        Self {
            settings,
            report,
            need,
            tasks,
        }
    }

    /// A host that was removed from its fleet keeps no relay.
    pub(crate) async fn stop(mut self, is_removed: bool) {
        self.tasks.shutdown().await;
        let ends_container = proxy::ends_container();
        // Connections through grants outlast a restart.
        let is_kept = self.settings.keep || self.need.borrow().is_some();
        if is_removed || ends_container || !is_kept {
            let wait = ends_container.then_some(CONTAINER_WAIT);
            relay::stop(&self.settings.data_dir, wait.unwrap_or_default()).await;
        }
    }

    pub(crate) fn report(&self) -> watch::Receiver<RelayReport> {
        self.report.clone()
    }

    pub(crate) fn show(&self, board: &mut StatusBoard) {
        let messages = match &*self.report.borrow() {
            Ok(unreached) => Vec::from_iter(unreached.iter().map(|(name, reason)| {
                format!("the instances on {name} get no connections from here: {reason}")
            })),
            Err(reason) => vec![format!("the relay between hosts does not run: {reason}")],
        };
        let problems = messages.into_iter().map(|message| problem(message, None));
        board.problems.extend(problems);
    }
}

async fn run(
    settings: RelaySettings,
    mut port: RelayPort,
    mut need: Need,
    registrator: Option<watch::Receiver<RegistratorStatus>>,
    stand_ins: StandIns,
) {
    let (mut table, mut need_of_update) = (port.hosts.clone(), stand_ins.need.subscribe());
    let (id, hosts) = loop {
        if let Some(found) = table.borrow_and_update().clone() {
            break found;
        }
        let own = need.borrow_and_update().clone();
        let own = own.or(need_of_update.borrow_and_update().clone());
        let is_idle = own.is_none();
        let alone = async {
            if let Some(own) = own {
                let hosts = Hosts {
                    own,
                    ..Hosts::default()
                };
                serve(
                    &settings,
                    &mut port,
                    ("", &hosts),
                    registrator.clone(),
                    &stand_ins,
                )
                .await;
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            // These only observe.
            Ok(()) = table.changed() => {}
            Ok(()) = need.changed() => {}
            Ok(()) = need_of_update.changed(), if is_idle => {}
            // Cancelling it leaves the relay as it is. The fleet's relay takes over from it.
            () = Box::pin(alone) => {}
        }
    };
    serve(&settings, &mut port, (&id, &hosts), registrator, &stand_ins).await;
}

/// `id` is that of the host's key; empty outside a fleet.
async fn serve(
    settings: &RelaySettings,
    port: &mut RelayPort,
    (id, hosts): (&str, &Hosts),
    registrator: Option<watch::Receiver<RegistratorStatus>>,
    stand_ins: &StandIns,
) {
    let supervisor = loop {
        match supervisor(settings, id, hosts).await {
            Ok(supervisor) => break supervisor,
            Err(error) => drop(
                port.report
                    .send_replace(Err(format!("write its table: {error}"))),
            ),
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    };
    let pass_hosts = async {
        while port.hosts.changed().await.is_ok() {
            let write = || {
                port.hosts
                    .borrow()
                    .iter()
                    .try_for_each(|(_, hosts)| supervisor.set_hosts(hosts))
            };
            persist(write).await;
        }
    };
    let pass_state = async {
        let mut state = supervisor.state.subscribe();
        while state.changed().await.is_ok() {
            let known = state.borrow().clone();
            stand_ins
                .relay
                .send_replace(known.clone().and_then(Result::ok).unwrap_or_default());
            let report = known.map_or(Ok(BTreeMap::new()), |known| Ok(known?.unreached));
            drop(port.report.send_replace(report));
        }
    };
    let pass_stand_ins = async {
        let mut table = stand_ins.table.subscribe();
        table.mark_changed();
        while table.changed().await.is_ok() {
            let latest = table.borrow().clone();
            persist(|| supervisor.set_stand_ins(&latest)).await;
        }
    };
    tokio::join!(
        supervisor.run(),
        pass_hosts,
        pass_state,
        pass_stand_ins,
        follow_store(&supervisor, settings, &hosts.own, registrator.is_some()),
        follow_registrator(&supervisor, registrator.clone()),
    );
}

async fn supervisor(
    settings: &RelaySettings,
    id: &str,
    hosts: &Hosts,
) -> std::io::Result<Supervisor> {
    let folder = Folder::create(&settings.data_dir)?;
    let (output, data_dir) = (folder.path().to_owned(), settings.data_dir.clone());
    // A relay is replaced when the program's file or the host's key is another.
    let file = std::fs::metadata(PROGRAM).map(|file| (file.size(), file.mtime()));
    let (size, time) = file.unwrap_or_default();
    let build = format!("{}-{size}-{time}-{id}", settings.program.build);
    let (name, pipes, is_alone) = (build.clone(), output.clone(), id.is_empty());
    let log_flags = settings.program.log_flags.clone();
    let command = move || {
        let mut command = Command::new(PROGRAM);
        command.arg0("muster").args(["relay", "--build", &name]);
        command.arg("--data-dir").arg(&data_dir);
        command.args(is_alone.then_some("--alone"));
        command.args(&log_flags);
        command.stderr(proxy::error_pipe(&pipes)?);
        Ok(command)
    };
    let supervisor = Supervisor::new(folder, build, command).await;
    supervisor.set_hosts(hosts)?;
    proxy::show_errors(&output);
    Ok(supervisor)
}

/// Until the registrator knows the containers, the relay keeps what it has.
async fn follow_registrator(
    supervisor: &Supervisor,
    status: Option<watch::Receiver<RegistratorStatus>>,
) {
    let Some(mut status) = status else {
        return persist(|| supervisor.set_instances(WANTED, &Instances::new())).await;
    };
    let mut last = None::<Vec<Arc<[u8]>>>;
    loop {
        let is_news = |status: &RegistratorStatus| {
            status.engine.up && status.synced && last.as_ref() != Some(&status.records)
        };
        let Ok(records) = status
            .wait_for(is_news)
            .await
            .map(|one| one.records.clone())
        else {
            return;
        };
        let parsed = records.iter().filter_map(|one| Record::from_json(one).ok());
        let instances = parsed.flat_map(instances_of).collect();
        persist(|| supervisor.set_instances(WANTED, &instances)).await;
        last = Some(records);
    }
}

/// Passes on the records that others have written for this host.
async fn follow_store(
    supervisor: &Supervisor,
    settings: &RelaySettings,
    node: &str,
    has_registrator: bool,
) {
    let mut feed = Feed::start(FeedOptions {
        connect: settings.store.clone(),
        ranges: vec![KeyRange::prefix(format!("{PREFIX_DEFAULT}/").as_bytes())],
        seed: std::process::id().into(),
    });
    // A record may outlive its container. Only its process or the registrator can show that the address is still its own.
    let is_checked = |record: &Record| {
        !has_registrator || (record.container.as_ref()).is_none_or(|one| one.process.is_some())
    };
    let (mut own, mut has_changed) = (BTreeMap::new(), true);
    while let Some(event) = feed.next().await {
        for change in event.changes() {
            let record = change
                .after
                .as_ref()
                .and_then(|after| Record::from_json(&after.value).ok());
            let found = record.filter(|record| record.node == node && is_checked(record));
            has_changed |= match found.map(instances_of) {
                Some(found) => own.insert(change.key.clone(), found.clone()) != Some(found),
                None => own.remove(&change.key).is_some(),
            };
        }
        if std::mem::take(&mut has_changed) {
            let instances = own.values().flatten().cloned().collect();
            persist(|| supervisor.set_instances(STORED, &instances)).await;
        }
    }
}

/// The record's own instance, and the login services that its routes name by address.
fn instances_of(record: Record) -> Vec<(String, Instance)> {
    let logins = Vec::from_iter(logins_of(&record));
    let all = logins.into_iter().chain([record]);
    all.filter_map(|one| instance(&one)).collect()
}

fn instance(record: &Record) -> Option<(String, Instance)> {
    let id = (record.proto == Proto::Tcp).then(|| instance_id(record))?;
    let address = match (record.is_stand_in(), record.state) {
        (true, State::Starting) => return None,
        (true, _) => (Ipv4Addr::LOCALHOST, record.port).into(),
        (false, _) => SocketAddr::new(record.address, record.port),
    };
    let process = record.evidence(&record.node);
    Some((id, Instance { address, process }))
}

/// Repeats a write until it succeeds.
async fn persist(write: impl Fn() -> std::io::Result<()>) {
    let mut is_reported = false;
    while let Err(error) = write() {
        if !std::mem::replace(&mut is_reported, true) {
            tracing::warn!(%error, "cannot write the relay's table; retrying");
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}
