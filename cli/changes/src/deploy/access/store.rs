//! An update's two overrides in the store, and its reads.
//!
//! The project's key is under a lease. It keeps a second run out, and holds the current stages. A service's key has no lease,
//! and puts the unproven containers on standby. It applies once the lease is gone, so a killed run returns the traffic by
//! itself. A lasting drain would cause an outage if `docker compose up` then removed the old containers.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agent::Failure;
use catalog::agent::{Agent, FrontEnd, Registrator, registrator_key};
use catalog::overrides::{Override, Stage, Stages, Target};
use catalog::record::Record;
use catalog::traffic::{Query, Summary};
use registrator::node::{Node, reports};
use store_client::channel::Connection;
use store_client::link::{Link, Retry};
use store_client::mirror::KeyRange;
use store_client::ops::{self, Operation};
use store_client::session::Session;
use tokio::sync::{Mutex, RwLock};
use tokio::time::{Instant, sleep};

use crate::deploy::access::engine::Engine;
use crate::deploy::decide::container::Container;

use crate::deploy::terminal::{Interrupt, say};
use crate::store::{POLL_INTERVAL, TTL_SECONDS, patiently, unreachable};

/// A run that waits for the project's key tries four times in this span.
const HEAD_START: Duration = Duration::from_secs(1);

pub(crate) struct Registry {
    link: Link,
    node: String,
    status_key: String,
}

/// By key.
pub(crate) type Records = BTreeMap<String, Record>;

/// The downtime of one service in this run.
#[derive(Clone, Default)]
pub(crate) struct Downtime {
    /// The records that have left traffic. A rollback needs them, because a bad version may have none.
    pub(crate) leaving: Vec<Record>,
    /// The request queues; `None` while the service is up.
    pub(crate) stand_ins: Option<Records>,
    /// When requests began to wait in these queues.
    pub(crate) waits_since: Option<Instant>,
}

/// The right to update one project on this host.
pub(crate) struct Claim {
    pub(crate) registry: Registry,
    project: String,
    session: Session,
    /// The create revision of the project's key. Every write depends on it.
    revision: i64,
    /// The value in the store; `None` after a write with an unknown outcome. The lock keeps the writes in order.
    written: Mutex<Option<String>>,
    /// The leases of the notes that a health check has passed, each with the id of its container.
    checked: RefCell<Vec<(String, Session)>>,
    /// A rollback moves an image's tag for a moment. No other update may create a container then.
    pub(crate) tags: RwLock<()>,
    /// The stages that the run wants, by service.
    wanted: RefCell<BTreeMap<String, Stages>>,
    /// The ids of the request queues that this run has opened.
    pub(crate) queues: RefCell<BTreeSet<String>>,
    /// By service.
    pub(crate) downtimes: RefCell<BTreeMap<String, Downtime>>,
}

impl Registry {
    /// Fails unless the store has a majority and this host's agent can take part.
    pub(crate) async fn open(node: &Node) -> Result<Self, Failure> {
        let connection = Connection::open(&node.config.store)
            .await
            .map_err(unreachable)?;
        let registry = Self {
            link: Link::new(connection).await.map_err(unreachable)?,
            node: node.name().to_owned(),
            status_key: registrator_key(node.config.node_id.as_deref().unwrap_or(node.name())),
        };
        match registry.agent().await? {
            Some(_) => Ok(registry),
            None => Err(Failure::new(format!("no registrator runs on {}", node.name()))
                .hint("start `muster up --proxy` on this host, or pass --node with its name in `muster agents`")),
        }
    }

    pub(crate) async fn agent(&self) -> Result<Option<Registrator>, Failure> {
        Ok(
            match self
                .value(&self.status_key)
                .await?
                .and_then(|json| Agent::from_json(&json))
            {
                Some(Agent::Registrator(status)) => Some(status),
                _ => None,
            },
        )
    }

    pub(crate) async fn below(&self, prefix: &str) -> Result<BTreeMap<String, Vec<u8>>, Failure> {
        self.read(&KeyRange::prefix(prefix.as_bytes())).await
    }

    pub(crate) async fn front_ends(&self, node: &Node) -> Result<Vec<FrontEnd>, Failure> {
        let reports = reports(&node.registry, async |prefix| self.below(prefix).await).await?;
        Ok(reports.front_ends().collect())
    }

    pub(crate) async fn traffic(
        &self,
        services: Vec<String>,
        seconds: Option<u32>,
    ) -> Result<Summary, String> {
        let query = Query {
            services,
            seconds: seconds.unwrap_or(Query::default().seconds),
            ..Query::default()
        };
        store_client::traffic::read(&self.link.client().kv_client(), &query).await
    }

    pub(crate) async fn survey(&self, records: &str) -> verdict::Keys {
        registrator::survey::read_all(&self.link.client().kv_client(), records).await
    }

    async fn value(&self, key: &str) -> Result<Option<Vec<u8>>, Failure> {
        Ok(self.read(&KeyRange::key(key.as_bytes())).await?.remove(key))
    }

    async fn read(&self, range: &KeyRange) -> Result<BTreeMap<String, Vec<u8>>, Failure> {
        let found = self
            .link
            .range(Retry::Short, ops::read(range))
            .await
            .map_err(unreachable)?;
        let pairs = found.kvs.iter();
        Ok(pairs
            .map(|pair| {
                (
                    String::from_utf8_lossy(&pair.key).into_owned(),
                    pair.value.to_vec(),
                )
            })
            .collect())
    }

    /// Waits until no run updates the project, and one that was waiting for that has had its turn.
    pub(crate) async fn give_way(&self, project: &str) -> Result<(), Failure> {
        let key = self.project_key(project);
        let mut held_at = Instant::now();
        while held_at.elapsed() < HEAD_START {
            sleep(POLL_INTERVAL).await;
            if self.value(&key).await?.is_some() {
                held_at = Instant::now();
            }
        }
        Ok(())
    }

    /// The containers of a service that have not passed their monitoring period.
    pub(crate) async fn unproven(&self, project: &str, service: &str) -> Result<Stages, Failure> {
        let key = self.service_key(project, service);
        let Some(json) = self.value(&key).await? else {
            return Ok(Stages::new());
        };
        let stored = serde_json::from_slice::<Override>(&json);
        let invalid = |error| {
            Failure::during(&format!("read {key}"), &error).hint("delete it with `muster ctl del`")
        };
        Ok(stored.map_err(invalid)?.stages)
    }

    fn project_key(&self, project: &str) -> String {
        Target::update(&self.node, project).key()
    }

    fn service_key(&self, project: &str, service: &str) -> String {
        format!("{}:{service}", self.project_key(project))
    }

    /// Waits for another run for at most `limit`.
    pub(crate) async fn claim(
        self,
        project: &str,
        limit: Duration,
        interrupt: &Interrupt,
    ) -> Result<Claim, Failure> {
        let session = Session::open(&self.link, TTL_SECONDS, Duration::ZERO)
            .await
            .map_err(unreachable)?;
        let key = self.project_key(project);
        let empty = running(Stages::new());
        let put = ops::put(&key, empty.clone(), session.lease());
        let request = ops::txn([ops::absent(&key)], [put], []);
        let mut waits_since = None;
        loop {
            self.link
                .txn(Retry::Short, request.clone())
                .await
                .map_err(unreachable)?;
            // A repeated request finds its own key, so the lease tells who has it.
            let read = self
                .link
                .range(Retry::Short, ops::read(&KeyRange::key(key.as_bytes())));
            let found = read.await.map_err(unreachable)?.kvs;
            if let Some(own) = found.iter().find(|pair| pair.lease == session.lease()) {
                let (project, revision) = (project.to_owned(), own.create_revision);
                return Ok(Claim {
                    registry: self,
                    project,
                    session,
                    revision,
                    written: Mutex::new(Some(empty)),
                    checked: RefCell::default(),
                    tags: RwLock::default(),
                    wanted: RefCell::default(),
                    queues: RefCell::default(),
                    downtimes: RefCell::default(),
                });
            }
            let since = waits_since.get_or_insert_with(|| {
                say(project, "waiting for another run to end");
                Instant::now()
            });
            if since.elapsed() >= limit || *interrupt.borrow() {
                session.close().await;
                return Err(Failure::new(format!(
                    "another `muster deploy` is updating {project} on this host"
                ))
                .hint("wait for it to end; `muster registrator overrides` names its process"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl Claim {
    /// Replaces the stages of a service's containers.
    pub(crate) async fn stage(
        &self,
        service: &str,
        groups: &[(&[Container], Stage)],
    ) -> Result<(), Failure> {
        self.set_stages(service, stages(groups)).await
    }

    /// Like [`Self::stage`], and holds back any other container with one of these names.
    pub(crate) async fn hold_names(
        &self,
        service: &str,
        names: BTreeSet<String>,
        groups: &[(&[Container], Stage)],
    ) -> Result<(), Failure> {
        let mut all = stages(groups);
        all.extend(names.into_iter().map(|name| (name, Stage::Held)));
        self.set_stages(service, all).await
    }

    /// Lets these containers serve. The other stages stay.
    pub(crate) async fn lift_hold(
        &self,
        service: &str,
        containers: &[Container],
    ) -> Result<(), Failure> {
        let mut all = self
            .wanted
            .borrow()
            .get(service)
            .cloned()
            .unwrap_or_default();
        all.extend(stages(&[(containers, Stage::Serving)]));
        self.set_stages(service, all).await
    }

    /// Those of these containers that this run keeps without a record.
    pub(crate) fn held(&self, service: &str, containers: &[Container]) -> Vec<Container> {
        let wanted = self.wanted.borrow();
        let stage = |key: &str| wanted.get(service)?.get(key).copied();
        let is_held =
            |one: &&Container| stage(one.id()).or_else(|| stage(one.name())) == Some(Stage::Held);
        containers.iter().filter(is_held).cloned().collect()
    }

    /// Whether this run keeps containers of a service without a record.
    pub(crate) fn holds(&self, service: &str) -> bool {
        let wanted = self.wanted.borrow();
        wanted
            .get(service)
            .is_some_and(|stages| stages.values().any(|stage| *stage == Stage::Held))
    }

    /// Tells the registrator that a container's health check has passed. The note has its own lease, and outlasts the command
    /// until the engine has run the check too.
    pub(crate) async fn note_checked(&self, container: &Container) -> Result<(), Failure> {
        let (id, seconds) = (container.id().to_owned(), container.check_round().as_secs());
        let ttl_seconds = TTL_SECONDS.saturating_add_unsigned(seconds);
        let session = Session::open(&self.registry.link, ttl_seconds, Duration::ZERO)
            .await
            .map_err(unreachable)?;
        let note = Override {
            reason: Some(format!(
                "the health check of {} has passed for `muster deploy`; this note expires",
                container.name()
            )),
            checked: [id.clone()].into(),
            ..Override::default()
        };
        let put = ops::put(
            format!("{}:{}:{id:.12}", self.key(), container.service()),
            note.to_json(),
            session.lease(),
        );
        self.checked.borrow_mut().push((id, session));
        self.write(put).await
    }

    async fn set_stages(&self, service: &str, stages: Stages) -> Result<(), Failure> {
        self.wanted.borrow_mut().insert(service.to_owned(), stages);
        let mut written = self.written.lock().await;
        let all = Stages::from_iter(self.wanted.borrow().values().flat_map(Stages::clone));
        let all = running(all);
        if written.take().as_ref() != Some(&all) {
            let put = ops::put(self.key(), all.clone(), self.session.lease());
            patiently(async || self.write(put.clone()).await).await?;
        }
        *written = Some(all);
        Ok(())
    }

    pub(crate) async fn set_unproven(
        &self,
        service: &str,
        containers: &[Container],
    ) -> Result<(), Failure> {
        let key = self.registry.service_key(&self.project, service);
        let reason = "not proven yet; `muster deploy` removes this".to_owned();
        self.write(match containers {
            [] => ops::delete(key),
            _ => ops::put(
                key,
                value(reason, stages(&[(containers, Stage::Standby)])),
                0,
            ),
        })
        .await
    }

    /// Writes a key that outlasts this run.
    pub(crate) async fn keep(&self, key: &str, value: &str) -> Result<(), Failure> {
        let put = ops::put(key, value.to_owned(), 0);
        patiently(async || self.write(put.clone()).await).await
    }

    /// Writes a record that ends with this run, or deletes it.
    pub(crate) async fn set_record(
        &self,
        key: &str,
        record: Option<&Record>,
    ) -> Result<(), Failure> {
        self.write(match record {
            Some(record) => ops::put(key, record.to_json(), self.session.lease()),
            None => ops::delete(key),
        })
        .await
    }

    /// Also deletes the notes of health checks that the engine has run by now.
    pub(crate) async fn release(self, engine: Engine<'_>) {
        for (id, session) in self.checked.take() {
            let is_awaited =
                |container: Container| container.text("/State/Health/Status") == "starting";
            if engine
                .inspect(&id)
                .await
                .is_ok_and(|found| !found.is_some_and(is_awaited))
            {
                session.close().await;
            }
        }
        self.session.close().await;
    }

    async fn write(&self, operation: Operation) -> Result<(), Failure> {
        let request = ops::txn(
            [ops::created_at(self.key(), self.revision)],
            [operation],
            [],
        );
        match self
            .registry
            .link
            .txn(Retry::Short, request)
            .await
            .map_err(unreachable)?
            .succeeded
        {
            true => Ok(()),
            false => Err(Failure::new("this run has lost its lease in the store")),
        }
    }

    fn key(&self) -> String {
        self.registry.project_key(&self.project)
    }
}

fn stages(groups: &[(&[Container], Stage)]) -> Stages {
    let all = groups.iter();
    all.flat_map(|(containers, stage)| containers.iter().map(|one| (one.id().to_owned(), *stage)))
        .collect()
}

fn running(stages: Stages) -> String {
    value(
        format!("muster deploy, process {}", std::process::id()),
        stages,
    )
}

fn value(reason: String, stages: Stages) -> String {
    Override {
        reason: Some(reason),
        stages,
        ..Override::default()
    }
    .to_json()
}
