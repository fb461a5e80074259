//! Reads the settings that this node's running agent has published. They fill in unset flags, so that verbs report what
//! the agent really does.

use std::collections::BTreeSet;
use std::time::Duration;

use catalog::agent::{self, Agent, Registrator, Withheld};
use catalog::record::Record;
use tokio::sync::watch;
use tokio::time::timeout;

use super::front_ends;
use super::inspector::{Inspector, override_store, store, values};
use crate::daemon::local_proxy::{node_names, node_of_proxy};
use crate::registry::{PRESENCE_PREFIX, RegistryError};
use crate::rules::desired::Demand;
use crate::settings::config::{Args, Config, Registry, apply};

/// 5 s, then the verb continues and reports an unreachable engine or store itself.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns `config` merged with the running agent's settings, if there is one.
pub(super) async fn with_agent_settings(args: &Args, config: Config) -> Config {
    let (config, applied) = merge(args, config).await;
    if !applied.is_empty() {
        eprintln!(
            "note: using the running agent's settings: {}",
            applied.join(" ")
        );
    }
    config
}

/// Like [`with_agent_settings`], but returns the flags that it took over.
pub(super) async fn merge(args: &Args, config: Config) -> (Config, Vec<String>) {
    let merged = settings(args, &config).await;
    merged.unwrap_or((config, Vec::new()))
}

/// Like [`merge`]; `None` if no running agent has published its settings.
pub(super) async fn settings(args: &Args, config: &Config) -> Option<(Config, Vec<String>)> {
    // A configuration file is complete, and only etcd registries hold published settings.
    if args.config.is_some() || config.registry != Registry::Etcd {
        return None;
    }
    // Boxed: it holds the set-up of a connection to the engine and one to the store.
    let lookup = timeout(LOOKUP_TIMEOUT, Box::pin(agent_config(args, config)));
    lookup.await.ok()?
}

/// The instances that the running agent does not register; empty if its status cannot be read.
pub(super) async fn withheld(config: &Config, node: &str) -> Vec<Withheld> {
    if config.registry != Registry::Etcd {
        return Vec::new();
    }
    let status = Box::pin(published(config, config.node_id.as_deref().unwrap_or(node)));
    let status = timeout(LOOKUP_TIMEOUT, status).await.ok().flatten();
    status.map(|status| status.withheld).unwrap_or_default()
}

/// Why the running agent could not write a record of this container.
pub(super) async fn refusal(config: &Config, node: &str, container: &str) -> Option<String> {
    let withheld = withheld(config, node).await;
    withheld
        .into_iter()
        .find(|one| one.refused && one.container == container)
        .map(|one| one.reason)
}

/// Warns if the store knows no agent for the node. A command then evaluates containers with its own flags.
pub(super) async fn missing(config: &Config, node: &str) -> Option<String> {
    let id = config.node_id.as_deref().unwrap_or(node);
    let keys = [format!("{PRESENCE_PREFIX}{id}"), agent::registrator_key(id)];
    let found = values(&store(config).await.ok()?, &keys).await.ok()?;
    found.is_empty().then(|| {
        format!(
            "no registrator of the node {id} is connected to this store, so the lines below assume this command's flags; start \
             the registrator and read its log, or pass its --node and --endpoints"
        )
    })
}

/// Whether the agent's flags may differ from `config`, because no status of the agent can be read.
pub(super) async fn has_unknown_flags(config: &Config, node: &str) -> bool {
    let id = config.node_id.as_deref().unwrap_or(node);
    config.registry == Registry::Etcd && published(config, id).await.is_none()
}

async fn published(config: &Config, node: &str) -> Option<Registrator> {
    let key = agent::registrator_key(node);
    let stored = values(&store(config).await.ok()?, [&key]).await.ok()?;
    match Agent::from_json(stored.get(&key)?)? {
        Agent::Registrator(status) => Some(status),
        Agent::Confd(_) | Agent::Dns(_) => None,
    }
}

/// The one node under which this engine's containers are registered, unless a flag names it. A host of a fleet keeps its
/// name when the machine gets another.
async fn registered_node(config: &Config) -> Option<String> {
    if config.node.is_some() || config.node_id.is_some() || config.per_engine().len() > 1 {
        return None;
    }
    let running = Inspector::new(config)
        .await
        .ok()?
        .engine
        .list_now()
        .await
        .ok()?;
    let ids: BTreeSet<String> = running.into_iter().map(|one| one.id).collect();
    let (store, registry) = (
        override_store(config).await.ok()?,
        front_ends::registry(config)?,
    );
    let values = store.read_prefix(&registry).await.ok()?;
    let records = values.values().flat_map(|json| Record::from_json(json));
    let own = records.filter(|record| {
        record
            .container
            .as_ref()
            .is_some_and(|one| ids.contains(&one.id))
    });
    let mut nodes: BTreeSet<String> = own.map(|record| record.node).collect();
    nodes.pop_first().filter(|_| nodes.is_empty())
}

async fn agent_config(args: &Args, config: &Config) -> Option<(Config, Vec<String>)> {
    let node = match &config.node_id {
        Some(id) => id.clone(),
        None => Inspector::new(config).await.ok()?.rules.node,
    };
    let mut args = args.clone();
    let mut applied = Vec::new();
    let stored = match published(config, &node).await {
        Some(stored) => stored,
        None => {
            let node = registered_node(config).await?;
            applied.push(format!("--node={node}"));
            published(config, args.node.insert(node)).await?
        }
    };
    applied.extend(apply(&mut args, &stored.settings));
    // Keep the endpoints just used, even if the agent's registry URI names others.
    let endpoints = config.store.endpoints.iter().map(ToString::to_string);
    args.connection.endpoints = endpoints.collect();
    let mut with_agent_settings = Config::resolve(&args).ok()?;
    // The agent lists its address in a fleet first. Without a fleet, this is the default route's anyway.
    with_agent_settings.fleet_address = watch::channel(stored.addresses.first().copied()).1;
    if stored.unpublished || stored.on_demand {
        let mut demand = demand(config, &stored.node).await.unwrap_or_default();
        demand.is_local = !stored.unpublished;
        with_agent_settings.unpublished = watch::channel(Some(demand)).1;
    } else if with_agent_settings.rules.internal {
        with_agent_settings.rules.has_proxy = has_proxy(config, &stored.node).await == Some(true);
    }
    Some((with_agent_settings, applied))
}

/// What the store asks for now, and what the agent has registered for an earlier demand.
async fn demand(config: &Config, node: &str) -> Option<Demand> {
    let (store, mut demand) = (override_store(config).await.ok()?, Demand::default());
    for prefix in Demand::PREFIXES {
        for (key, value) in store.read_prefix(prefix).await.unwrap_or_default() {
            demand.add_key(&key, &value);
            if let Ok(record) = Record::from_json(&value)
                && record.node == node
                && record.is_unpublished()
            {
                demand.add_name(&record.name);
            }
        }
    }
    Some(demand)
}

pub(super) async fn has_proxy(config: &Config, node: &str) -> Option<bool> {
    let store = override_store(config).await.ok()?;
    let statuses = match store.read_prefix(agent::CONFD_PREFIX).await {
        Err(RegistryError::Denied(_)) => return Some(true),
        read => read.ok()?,
    };
    let proxies = BTreeSet::from_iter(statuses.values().filter_map(|status| node_of_proxy(status)));
    if proxies.is_empty() || proxies.contains(node) {
        return Some(!proxies.is_empty());
    }
    let running = Inspector::new(config).await.ok()?.containers().await.ok()?;
    let mut names = running.iter().flat_map(node_names);
    Some(names.any(|name| proxies.contains(name)))
}
