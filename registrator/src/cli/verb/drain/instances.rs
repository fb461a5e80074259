//! Reads the registered instances and hosts, and tells which of them an override's target means.

use std::collections::{BTreeMap, BTreeSet};

use catalog::agent::{Agent, registrator_key};
use catalog::fleet::HOSTS_PREFIX;
use catalog::instance::label;
use catalog::overrides::Target;
use catalog::record::Record;

use crate::cli::verb::inspector::stored_keys;
use crate::cli::verb::show::printable;
use crate::registry::{OverrideStore, PRESENCE_PREFIX};
use crate::settings::config::{Config, Registry};

/// One key of one layout.
pub(super) struct Instance {
    pub(super) key: String,
    pub(super) service: String,
    /// `None` in a layout without states, which holds only instances that are up.
    pub(super) record: Option<Box<Record>>,
    pub(super) is_target: bool,
}

/// The registry, seen from one target.
pub(super) struct Instances<'a> {
    pub(super) config: &'a Config,
    pub(super) store: &'a dyn OverrideStore,
    pub(super) target: &'a Target,
    /// The keys that the target is expected to have, if it is a container.
    pub(super) keys: BTreeSet<String>,
}

impl Instances<'_> {
    pub(super) async fn read(&self) -> Result<Vec<Instance>, String> {
        let on_node = match self.target {
            // Consul and ZooKeeper record each entry's owner; in etcd the id shows it.
            Target::Node(node) if self.config.registry != Registry::Etcd => {
                stored_keys(self.config, node, &BTreeMap::new()).await?
            }
            _ => BTreeMap::new(),
        };
        let mut all = Vec::new();
        for layout in &self.config.rules.layouts {
            for (key, value) in self.store.read_prefix(&layout.root()).await? {
                let Ok(found) = layout.read(&key, &value) else {
                    continue;
                };
                if found.record.as_deref().is_some_and(Record::is_stand_in) {
                    continue;
                }
                // The ids of the other layouts usually name node and container.
                let is_target = match (&found.record, self.target) {
                    (Some(record), target) => matches_target(record, target),
                    (None, Target::Service(name)) => *name == found.name,
                    (None, Target::Node(node)) => {
                        on_node.contains_key(&key) || found.id.starts_with(&format!("{node}:"))
                    }
                    (None, Target::Container { node, name }) => {
                        self.keys.contains(&key) || found.id.starts_with(&format!("{node}:{name}:"))
                    }
                };
                all.push(Instance {
                    key,
                    service: found.name,
                    record: found.record,
                    is_target,
                });
            }
        }
        Ok(all)
    }

    /// Fails if the target is a node or a service that the registry does not know. A target with an override exists, because
    /// most layouts drop drained instances. Passes if the instances cannot be read, as without the permission.
    pub(super) async fn check_exists(&self) -> Result<(), String> {
        if matches!(self.target, Target::Container { .. }) {
            return Ok(());
        }
        let (Ok(overrides), Ok(all)) = (self.store.read().await, self.read().await) else {
            return Ok(());
        };
        if overrides.contains_key(&self.target.key()) || all.iter().any(|one| one.is_target) {
            return Ok(());
        }
        match self.target {
            Target::Node(node) => self.check_node_exists(node).await,
            // Consul lists only the services of one agent.
            Target::Service(name) if !matches!(self.config.registry, Registry::Consul(_)) => {
                check_service_exists(name, &all)
            }
            _ => Ok(()),
        }
    }

    /// A node exists if it has an agent, an instance or a place in a fleet. Passes if the agents cannot be listed, as in
    /// Consul's catalogue or without the permission.
    async fn check_node_exists(&self, node: &str) -> Result<(), String> {
        let Some(nodes) = self.nodes().await else {
            return Ok(());
        };
        if nodes.contains(node) {
            return Ok(());
        }
        let hint = match syntax::spelling::nearest(node, nodes.iter().map(String::as_str)) {
            Some(name) => format!("did you mean node/{}?", printable(name)),
            None => "`muster hosts` and `muster agents` list the names".to_owned(),
        };
        Err(format!(
            "no host is called {node:?}, so nothing was changed\nhint: {hint}"
        ))
    }

    async fn nodes(&self) -> Option<BTreeSet<String>> {
        let root = match self.config.registry {
            Registry::Consul(_) => return None,
            // Its listing has the nodes two levels below the root.
            Registry::ZooKeeper(_) => "/muster/",
            Registry::Etcd | Registry::ConsulKv(_) => PRESENCE_PREFIX,
        };
        let mut listed = self.store.read_prefix(root).await.ok()?;
        listed.retain(|key, _| key.contains(PRESENCE_PREFIX.trim_start_matches('/')));
        let mut nodes = BTreeSet::new();
        if self.config.registry == Registry::Etcd {
            // These add a fleet's silent hosts, and agents whose id is not their host's name.
            listed.extend(
                self.store
                    .read_prefix(HOSTS_PREFIX)
                    .await
                    .unwrap_or_default(),
            );
            let statuses = self.store.read_prefix(&registrator_key("")).await;
            for value in statuses.unwrap_or_default().values() {
                if let Some(Agent::Registrator(status)) = Agent::from_json(value) {
                    nodes.insert(status.node);
                }
            }
        }
        let names = listed.keys().filter_map(|key| key.rsplit('/').next());
        nodes.extend(names.map(str::to_owned));
        Some(nodes)
    }
}

/// A layout without records has the name as a DNS label.
fn check_service_exists(name: &str, all: &[Instance]) -> Result<(), String> {
    let as_label = label(name, usize::MAX);
    if all
        .iter()
        .any(|one| one.record.is_none() && one.service == as_label)
    {
        return Ok(());
    }
    let hint = match syntax::spelling::nearest(name, all.iter().map(|one| one.service.as_str())) {
        Some(name) => format!("did you mean service/{}?", printable(name)),
        None => "`muster services` lists the names".to_owned(),
    };
    Err(format!(
        "the service {name:?} has no instance, so nothing was changed\nhint: {hint}"
    ))
}

pub(super) fn matches_target(record: &Record, target: &Target) -> bool {
    match target {
        Target::Service(name) => record.name == *name,
        Target::Node(node) => record.node == *node,
        Target::Container { node, name } => {
            record.node == *node
                && record
                    .container
                    .as_ref()
                    .is_some_and(|container| container.name == *name)
        }
    }
}
