//! [pure] One observation of the agents and the registry during a change,
//! and the records that belong to an agent's service.

use std::collections::{BTreeMap, BTreeSet};

use catalog::change::{Reader, Restarts};
use catalog::record::{Record, State};

#[derive(Clone, Debug, Default)]
pub struct Observation {
    /// The agents that may read a changed key, by [`Reader::run`]. An agent without a reader has the key of its status instead.
    pub agents: BTreeMap<String, AgentStatus>,
    /// By key.
    pub records: BTreeMap<String, Record>,
    /// The drained records to which no front end has a request in flight.
    pub idle: BTreeSet<String>,
}

#[derive(Clone, Debug, Default)]
pub struct AgentStatus {
    pub host: String,
    pub confdir: String,
    /// It writes its status through a grant, so it speaks only for its own host.
    pub is_granted: bool,
    /// `None` if the agent's status has none.
    pub reader: Option<Reader>,
}

impl Observation {
    /// The instances that are up, and that this agent would restart.
    pub(super) fn instances(
        &self,
        agent: &AgentStatus,
        restarts: &Restarts,
    ) -> BTreeMap<String, Record> {
        let is_own = |record: &Record| match &record.container {
            Some(container) => {
                restarts.containers.contains(&container.id)
                    && (!agent.is_granted || record.node == agent.host)
            }
            None => {
                record.node == agent.host
                    && restarts.addresses.contains(&record.address)
                    && restarts.ports.contains(&record.port)
            }
        };
        let own = self
            .records
            .iter()
            .filter(|(_, record)| record.state == State::Up && is_own(record));
        own.map(|(key, record)| (key.clone(), record.clone()))
            .collect()
    }

    pub(super) fn is_up(&self, key: &str) -> bool {
        self.records
            .get(key)
            .is_some_and(|record| record.state == State::Up)
    }
}
