//! Reads the settings that this node's running agent has published. They fill in unset flags, so that verbs report what
//! the agent really does.

use std::time::Duration;

use catalog::agent::{self, Agent, Registrator};
use tokio::time::timeout;

use super::inspector::{Inspector, store, values};
use crate::settings::config::{Args, Config, Registry, apply};

/// 5 s, then the verb continues and reports an unreachable engine or store itself.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns `config` merged with the running agent's settings, if there is one.
pub(super) async fn with_agent_settings(args: &Args, config: Config) -> Config {
    // A configuration file is complete, and only etcd registries hold published settings.
    if args.config.is_some() || config.registry != Registry::Etcd {
        return config;
    }
    // Boxed: it holds the set-up of a connection to the engine and one to the store.
    match timeout(LOOKUP_TIMEOUT, Box::pin(agent_config(args, &config))).await {
        Ok(Some(with_agent_settings)) => with_agent_settings,
        _ => config,
    }
}

/// Why the running agent could not write a record of this container.
pub(super) async fn refusal(config: &Config, node: &str, container: &str) -> Option<String> {
    if config.registry != Registry::Etcd {
        return None;
    }
    let status = Box::pin(published(config, config.node_id.as_deref().unwrap_or(node)));
    let mut withheld = timeout(LOOKUP_TIMEOUT, status)
        .await
        .ok()??
        .withheld
        .into_iter();
    withheld
        .find(|one| one.refused && one.container == container)
        .map(|one| one.reason)
}

async fn published(config: &Config, node: &str) -> Option<Registrator> {
    let key = agent::registrator_key(node);
    let stored = values(&store(config).await.ok()?, [&key]).await.ok()?;
    match Agent::from_json(stored.get(&key)?)? {
        Agent::Registrator(status) => Some(status),
        Agent::Confd(_) | Agent::Dns(_) => None,
    }
}

async fn agent_config(args: &Args, config: &Config) -> Option<Config> {
    let node = match &config.node_id {
        Some(id) => id.clone(),
        None => Inspector::new(config).await.ok()?.rules.node,
    };
    let stored = published(config, &node).await?;
    let mut args = args.clone();
    let applied = apply(&mut args, &stored.settings);
    // Keep the endpoints just used, even if the agent's registry URI names others.
    let endpoints = config.store.endpoints.iter().map(ToString::to_string);
    args.connection.endpoints = endpoints.collect();
    let with_agent_settings = Config::resolve(&args)
        .ok()
        .filter(|_| !applied.is_empty())?;
    eprintln!(
        "note: using the running agent's settings: {}",
        applied.join(" ")
    );
    Some(with_agent_settings)
}
