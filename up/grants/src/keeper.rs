//! The grants of `muster up`. Each round compares what `sources.rs` has read with this host: it binds the sockets for the
//! store, gives the relay those for services, fills the folders, and reports. `plan.rs` decides.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use catalog::fleet::Role;
use catalog::grant::{FOLDER, Grant, SOCKETS_FOLDER, USAGE_PREFIX, VERSION};
use catalog::relay::State;
use catalog::relay::services::{Counts, ServiceSocket, socket_file};
use catalog::traffic::Connections;
use catalog::usage::{Notice, Usage, Use};
use fleet::{Fleet, GrantPort};
use parking_lot::Mutex;
use store_client::announce::{self, Announcer, StatusValue};
use store_client::connect;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::folders::{self, Folders};
use crate::history::History;
use crate::plan::Plan;
use crate::sources::Sources;
use crate::store_socket::{CONNECTIONS_MAX, StoreSocket};

/// Between two looks at the folders and at the relay's counts.
const ROUND: Duration = Duration::from_millis(250);
/// Between two looks for [`Usage::template`].
const TEMPLATE_PAUSE: Duration = Duration::from_secs(5);

/// It belongs to the process, like the counter of the proxy's requests, and starts at that instant.
static HISTORY: LazyLock<(Instant, Mutex<History>)> =
    LazyLock::new(|| (Instant::now(), Mutex::default()));

fn with_history<T>(work: impl FnOnce(&mut History, Duration) -> T) -> T {
    let (start, history) = &*HISTORY;
    work(&mut history.lock(), start.elapsed())
}

/// The connections through this host's sockets for services within the last `seconds`, or else since muster started.
#[must_use]
pub fn connections(seconds: Option<u32>) -> Vec<Connections> {
    with_history(|history, now| history.connections(now, seconds))
}

/// The part before it runs. The registrator needs [`Keeper::unpublished`] for its start.
pub struct Keeper {
    data_dir: PathBuf,
    store: connect::Options,
    root: PathBuf,
    port: GrantPort,
    /// This host's name and role.
    host: (String, Role),
    sources: Sources,
    folders: Folders,
    sockets: BTreeMap<String, StoreSocket>,
    /// What the relay's table holds; `None` until this process has written it.
    plan: Option<Plan>,
    /// The last report, and the task that stores it.
    announced: Option<(watch::Sender<StatusValue>, Announcer)>,
    /// [`Usage::template`], and when it was read.
    template: Option<(bool, Instant)>,
    /// See [`Fleet::is_listed`].
    is_listed: watch::Receiver<bool>,
    /// Whether the registrator should add the ports that are not published.
    pub unpublished: watch::Sender<bool>,
    /// This host's name, while a grant needs its relay.
    pub relay_need: watch::Sender<Option<String>>,
    problems: watch::Sender<Vec<String>>,
}

/// Dropping it closes the sockets for the store. Those for services stay with the relay.
pub struct Grants {
    problems: watch::Receiver<Vec<String>>,
    task: JoinHandle<()>,
}

impl Grants {
    /// One line for each grant that this host cannot serve.
    #[must_use]
    pub fn problems(&self) -> Vec<String> {
        self.problems.borrow().clone()
    }
}

impl Drop for Grants {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Keeper {
    /// `name` is the host's until the registrator or a fleet knows better.
    pub fn new(data_dir: PathBuf, store: connect::Options, fleet: &Fleet, name: String) -> Self {
        let root = data_dir.join(FOLDER);
        let root = std::path::absolute(&root).unwrap_or(root);
        let sources = Sources::new(store.clone(), root.join(SOCKETS_FOLDER));
        let mut keeper = Self {
            folders: Folders::new(root.clone(), sources.grants.keys().cloned()),
            // Without a relay's table from an earlier run, there is nothing to replace.
            plan: (!root.exists()).then(Plan::default),
            data_dir,
            store,
            root,
            port: fleet.grant_port(),
            host: (name, Role::Member),
            sources,
            sockets: BTreeMap::new(),
            announced: None,
            template: None,
            is_listed: fleet.is_listed(),
            unpublished: watch::Sender::default(),
            relay_need: watch::Sender::default(),
            problems: watch::Sender::default(),
        };
        keeper.follow_host(None);
        keeper
    }

    pub fn start(mut self, registrator: Option<watch::Receiver<registrator::Status>>) -> Grants {
        let problems = self.problems.subscribe();
        let task = tokio::spawn(async move {
            loop {
                let name = registrator
                    .as_ref()
                    .map(|status| status.borrow().node.clone());
                self.sources.refresh();
                self.follow_host(name.filter(|name| !name.is_empty()));
                self.round().await;
                tokio::select! {
                    // All arms are safe to cancel.
                    () = self.sources.changed() => {}
                    Ok(()) = self.is_listed.changed() => {}
                    () = tokio::time::sleep(ROUND) => {}
                }
            }
        });
        Grants { problems, task }
    }

    /// Takes the host's name, and tells the registrator and the relay what the grants need.
    fn follow_host(&mut self, registered: Option<String>) {
        let (in_fleet, has_services) = (self.port.host(), self.sources.has_services());
        let is_unpublished = *self.is_listed.borrow() || (in_fleet.is_none() && has_services);
        let host = in_fleet.or(registered.zip(Some(Role::Member)));
        if let Some(host) = host.filter(|host| *host != self.host) {
            (self.host, self.announced) = (host, None);
            self.sockets.clear();
        }
        self.unpublished
            .send_if_modified(|last| is_unpublished && !std::mem::replace(last, true));
        let need = has_services.then(|| self.host.0.clone());
        self.relay_need
            .send_if_modified(|last| std::mem::replace(last, need) != *last);
    }

    async fn round(&mut self) {
        let mut own = self.sources.grants.clone();
        own.retain(|_, grant| grant.is_on(&self.host.0, self.host.1));
        self.sockets
            .retain(|name, socket| own.contains_key(name) && !socket.is_lost());
        let relay = self.follow_relay().await;
        if let Some((plan, (_, counts))) = self.plan.as_ref().zip(relay.as_ref().ok()) {
            with_history(|history, now| history.update(now, &plan.table, counts));
        }
        let mut grants = BTreeMap::from_iter(
            own.iter()
                .map(|(name, grant)| (name.clone(), self.serve(name, grant, &relay))),
        );
        let notice = |(name, one): (&String, &Use)| Notice {
            grant: name.clone(),
            host: self.host.0.clone(),
            services: one
                .services
                .iter()
                .map(|(service, calls)| (service.clone(), calls.problem.clone()))
                .collect(),
        };
        let notices = Vec::from_iter(grants.iter().map(notice));
        for (name, problem) in self.folders.arrange(&notices) {
            grants.entry(name).or_default().problem = Some(problem);
        }
        for name in self.sources.grants.keys() {
            if !own.contains_key(name) && self.folders.is_awaited(name) {
                let (host, folder) = (&self.host.0, self.root.join(name));
                grants.entry(name.clone()).or_default().problem = Some(format!(
                    "a container has mounted this grant, but {host} is not among its hosts; run `muster grant add {name} --hosts {host}` \
                     on a member, or delete {} if no container needs it",
                    folder.display()
                ));
            }
        }
        let problems = grants
            .iter()
            .filter_map(|(name, one)| Some(format!("grant {name}: {}", one.problem.as_ref()?)));
        let damaged = self.sources.damaged.iter().map(|(name, reason)| {
            format!("grant {name}: its stored value is damaged ({reason}); write it again with `muster grant add --replace`")
        });
        self.problems
            .send_replace(problems.chain(damaged).collect());
        // While the relay does not answer, no drain is confirmed.
        let mut drains = self
            .plan
            .as_ref()
            .map(|plan| plan.drains(relay.as_ref().map_or(&Counts::default(), |one| &one.1)))
            .unwrap_or_default();
        drains.open.retain(|_, _| relay.is_ok());
        let idle = self.plan.as_ref().zip(relay.as_ref().ok());
        let idle = idle.map(|(plan, (_, counts))| plan.idle(counts));
        let is_in_force = self.sources.registry.is_some() && relay.is_ok();
        let revision = if is_in_force {
            self.sources.revision
        } else {
            0
        };
        let template = self.has_template();
        self.announce(&Usage {
            version: VERSION,
            revision,
            folder: self.root.display().to_string(),
            grants,
            drains,
            idle: idle.unwrap_or_default(),
            template,
        });
    }

    fn has_template(&mut self) -> bool {
        if (self.template).is_none_or(|(_, at)| at.elapsed() >= TEMPLATE_PAUSE) {
            let found = relay::Folder::has_template_listeners(&self.data_dir);
            self.template = Some((found, Instant::now()));
        }
        let mark = self
            .data_dir
            .join(catalog::relay::FOLDER)
            .join(catalog::relay::TEMPLATE_FILE);
        self.template.is_some_and(|(found, _)| found) || mark.exists()
    }

    /// Gives the relay its table, and returns what it reports. Without the records, it keeps the table that it has.
    async fn follow_relay(&mut self) -> io::Result<(State, Counts)> {
        let (sources, sockets) = (&self.sources, self.root.join(SOCKETS_FOLDER));
        let folder = || relay::Folder::create(&self.data_dir);
        if let Some((places, records)) = sources.registry.as_ref().filter(|_| sources.revision > 0)
        {
            let plan = Plan::new(
                (&self.host.0, self.host.1),
                &sockets,
                &sources.grants,
                places,
                records,
            );
            if self
                .plan
                .as_ref()
                .is_none_or(|last| last.table != plan.table)
            {
                // The folders report this failure, which must not keep a revoked socket open.
                let _ = folders::create(&self.root);
                tokio::task::block_in_place(|| folder()?.set_services(&plan.table))?;
            }
            self.plan = Some(plan);
        }
        match sources.has_services() {
            true => relay::counts(&folder()?).await,
            false => Ok(Default::default()),
        }
    }

    /// Binds the grant's socket for the store unless it has one, and describes all of its sockets.
    fn serve(&mut self, name: &str, grant: &Grant, relay: &io::Result<(State, Counts)>) -> Use {
        let mut found = Use::default();
        if !name.is_empty() && !self.sockets.contains_key(name) {
            let path = self.root.join(SOCKETS_FOLDER).join(socket_file(name, ""));
            let bind = |()| {
                StoreSocket::bind(
                    &path,
                    self.port.clone(),
                    name.to_owned(),
                    self.host.0.clone(),
                )
            };
            match folders::create(&self.root).and_then(bind) {
                Ok(socket) => drop(self.sockets.insert(name.to_owned(), socket)),
                Err(error) => {
                    found.problem = Some(format!("cannot listen on {}: {error}", path.display()));
                }
            }
        }
        found.open = self.sockets.get(name).map_or(0, StoreSocket::open);
        if found.open >= CONNECTIONS_MAX {
            found.problem = Some(format!(
                "it has {CONNECTIONS_MAX} connections to the store, and further ones wait; close some, or give some containers another grant"
            ));
        }
        for service in &grant.connect {
            let calls = found.services.entry(service.clone()).or_default();
            let socket = ServiceSocket {
                grant: name.to_owned(),
                service: service.clone(),
            };
            match relay {
                Ok((state, counts)) => {
                    *calls = self.plan.as_ref().unwrap_or(&Plan::default()).calls(
                        &socket,
                        counts,
                        &state.unreached,
                    );
                    with_history(|history, now| history.complete(now, &socket, calls));
                }
                Err(error) => {
                    calls.problem = Some(format!("this host's relay is not ready: {error}"));
                }
            }
        }
        found
    }

    fn announce(&mut self, usage: &Usage) {
        if usage.grants.is_empty() && !usage.template {
            self.announced = None;
            return;
        }
        let value = serde_json::to_string(usage).unwrap_or_default();
        let drained = usage.drains.open.iter();
        let has_calls = drained.map(|(key, open)| (key, open > usage.idle.get(key).unwrap_or(&0)));
        let status = StatusValue {
            stable_part: value.clone(),
            value,
            // A drain does not wait for a host that names no prefix of the instance, nor for idle connections.
            // `muster grant` waits for the revision.
            urgent_part: format!(
                "{} {:?} {:?}",
                usage.revision,
                usage.drains.prefixes,
                Vec::from_iter(has_calls)
            ),
            drained: usage.drains.open.keys().cloned().collect(),
        };
        let (latest, _) = self.announced.get_or_insert_with(|| {
            let (latest, followed) = watch::channel(status.clone());
            let key = format!("{USAGE_PREFIX}{}", self.host.0);
            let options = announce::Options {
                connect: self.store.clone(),
                key,
                seed: std::process::id().into(),
            };
            (latest, Announcer::start(options, followed))
        });
        latest.send_if_modified(|last| std::mem::replace(last, status) != *last);
    }
}
