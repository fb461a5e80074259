//! Follows the agents' statuses and the registry during a change.
//! A worker or a container can claim anything in its status, so it counts only for the keys that it may read.

use std::collections::{BTreeMap, BTreeSet};

use agent::Failure;
use catalog::agent::{Agent, CONFD_PREFIX, FrontEnd};
use catalog::fleet::{HOSTS_PREFIX, Host, Role};
use catalog::grant::{Grants, RECORDS, RIGHTS_PREFIX};
use catalog::record::{Record, State};
use catalog::served::Served;
use catalog::usage;
use registrator::node::{drain_waits, reports};
use store_client::mirror::{Event, Follow, KeyRange, Snapshot};

use super::decide::observation::{AgentStatus, Observation};
use super::report::Report;
use super::store::{Store, failure};

pub(super) struct Survey {
    pub(super) observation: Observation,
    keys: Vec<String>,
    grants: Grants,
    workers: BTreeSet<String>,
    statuses: Follow,
    latest: Snapshot,
    /// The prefix of the records that the front ends serve.
    registry: String,
    records: Option<Follow>,
}

impl Survey {
    pub(super) async fn start(
        store: &Store,
        keys: Vec<String>,
        report: &mut Report,
    ) -> Result<Self, Failure> {
        let hosts = store.all::<Host>(HOSTS_PREFIX).await?.into_values();
        let mut survey = Self {
            observation: Observation::default(),
            keys,
            grants: store.all(RIGHTS_PREFIX).await?,
            workers: hosts
                .filter(|host| host.role == Role::Worker)
                .map(|host| host.name)
                .collect(),
            statuses: Follow::new(&store.link, KeyRange::prefix(CONFD_PREFIX.as_bytes())),
            latest: Snapshot::default(),
            registry: RECORDS.to_owned(),
            records: None,
        };
        survey.changed().await?;
        survey.find_registry();
        let mut records = Follow::new(&store.link, KeyRange::prefix(survey.registry.as_bytes()));
        match records.next().await {
            Ok(event) => {
                survey.take_records(&event);
                survey.records = Some(records);
            }
            Err(error) => report.note(format!(
                "copies stay in traffic while they restart: read {}: {error}",
                survey.registry
            )),
        }
        Ok(survey)
    }

    /// Safe to cancel.
    pub(super) async fn changed(&mut self) -> Result<(), Failure> {
        let records = async { Some(self.records.as_mut()?.next().await) };
        tokio::select! {
            // An event stays in its channel until it is returned.
            event = self.statuses.next() => self.take_statuses(&event.map_err(|error| failure(error, &format!("read {CONFD_PREFIX}")))?),
            Some(event) = records => self.take_records(&event.map_err(|error| failure(error, "read the registry"))?),
        }
        Ok(())
    }

    /// Updates [`Observation::idle`], and notes what a drain does not prove.
    pub(super) async fn count(
        &mut self,
        store: &Store,
        drained: &BTreeMap<String, Record>,
        report: &mut Report,
    ) {
        let out = drained
            .keys()
            .filter_map(|key| self.observation.records.get_key_value(key))
            .filter(|(_, record)| record.state != State::Up);
        let out = BTreeMap::from_iter(out.map(|(key, record)| (key.clone(), record.clone())));
        let below = async |prefix: &str| {
            let pairs = store.read(&KeyRange::prefix(prefix.as_bytes())).await?;
            let pairs = pairs.into_iter().flatten().map(|pair| {
                let key = String::from_utf8_lossy(&pair.key).into_owned();
                (key, pair.value.to_vec())
            });
            Ok::<_, Failure>(pairs.collect())
        };
        let mut is_idle = false;
        if !out.is_empty()
            && let Ok(reports) = reports(&self.registry, &below).await
        {
            is_idle = drain_waits(&reports, &out, &below).await.is_empty();
            for caveat in reports.caveats(&out) {
                report.note_once(caveat.to_string());
            }
        }
        self.observation.idle = out.keys().filter(|_| is_idle).cloned().collect();
    }

    pub(super) fn served(&self) -> Served {
        Served::from_statuses(self.latest.values().map(|(_, status)| status))
    }

    pub(super) fn has_front_end(&self) -> bool {
        let mut statuses = self.latest.values();
        statuses.any(|(_, status)| !FrontEnd::from_status(status, &self.registry).is_empty())
    }

    /// Keeps the usual registry unless the front ends serve only another.
    fn find_registry(&mut self) {
        let other = |status| match Agent::from_json(status)? {
            Agent::Confd(confd) => confd.resources.into_iter().find_map(|one| one.proxy),
            _ => None,
        };
        if !self.has_front_end()
            && let Some(proxy) = self.latest.values().find_map(|(_, status)| other(status))
        {
            self.registry = proxy.registry;
        }
    }

    fn take_statuses(&mut self, event: &Event) {
        for change in event.changes() {
            let key = String::from_utf8_lossy(&change.key);
            let [before, after] = [&change.before, &change.after]
                .map(|state| self.reader(&key, &state.as_ref()?.value));
            if let Some((run, _)) = before {
                self.observation.agents.remove(&run);
            }
            self.observation.agents.extend(after);
        }
        self.latest = event.snapshot().clone();
    }

    fn take_records(&mut self, event: &Event) {
        for change in event.changes() {
            let key = String::from_utf8_lossy(&change.key).into_owned();
            match change
                .after
                .as_ref()
                .and_then(|state| Record::from_json(&state.value).ok())
                .filter(|record| !record.is_stand_in())
            {
                Some(record) => self.observation.records.insert(key, record),
                None => self.observation.records.remove(&key),
            };
        }
    }

    /// The agent of a status, if it may read a changed key.
    fn reader(&self, key: &str, status: &[u8]) -> Option<(String, AgentStatus)> {
        let Agent::Confd(confd) = Agent::from_json(status)? else {
            return None;
        };
        let grant = usage::grant_of_status(key).map(|name| self.grants.get(name));
        let may_read = |key: &&String| match grant {
            Some(grant) => {
                grant.is_some_and(|grant| grant.readable().any(|prefix| key.starts_with(prefix)))
            }
            None => !self.workers.contains(&confd.node),
        };
        let is_only_built_in = confd
            .resources
            .iter()
            .all(|one| one.proxy.as_ref().is_some_and(|proxy| proxy.http.is_some()));
        let reader = confd.settings.map(|reader| *reader);
        self.keys.iter().filter(may_read).find(|key| {
            reader
                .as_ref()
                .map_or(!is_only_built_in, |reader| reader.covers(key))
        })?;
        let run = reader.as_ref().map_or(key, |reader| &reader.run).to_owned();
        Some((
            run,
            AgentStatus {
                host: confd.node,
                confdir: confd.confdir,
                is_granted: grant.is_some(),
                reader,
            },
        ))
    }
}
