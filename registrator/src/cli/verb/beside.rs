//! The agent that runs for this node, as verbs find it in the store: what it was told decides where the command line says
//! nothing, so that they tell what it does.

use std::time::Duration;

use registrator_catalog::agent::{self, Agent};
use tokio::time::timeout;

use super::look::{Look, store, values};
use crate::settings::config::{Args, Config, Registry, apply};

/// 5 s: a verb says by itself what cannot be reached.
const PATIENCE: Duration = Duration::from_secs(5);

/// The settings with those of the running agent, if there is one.
pub(super) async fn settled(args: &Args, config: Config) -> Config {
    // A file that is named has them all; other registries have no place for them.
    if args.config.is_some() || config.registry != Registry::Etcd {
        return config;
    }
    // Boxed: it holds the set-up of a connection to the engine and one to the store.
    match timeout(PATIENCE, Box::pin(of_agent(args, &config))).await {
        Ok(Some(settled)) => settled,
        _ => config,
    }
}

async fn of_agent(args: &Args, config: &Config) -> Option<Config> {
    let node = match &config.node_id {
        Some(id) => id.clone(),
        None => Look::new(config).await.ok()?.rules.node,
    };
    let key = agent::registrator_key(&node);
    let said = values(&store(config).await.ok()?, [&key]).await.ok()?;
    let Agent::Registrator(said) = Agent::from_json(said.get(&key)?)? else {
        return None;
    };
    let mut args = args.clone();
    let taken = apply(&mut args, &said.settings);
    // A registry among them names a place, which is the one that was asked just now.
    let endpoints = config.store.endpoints.iter().map(ToString::to_string);
    args.endpoints = Some(endpoints.collect::<Vec<_>>().join(","));
    let settled = Config::resolve(&args).ok().filter(|_| !taken.is_empty())?;
    eprintln!("note: as the running agent was told: {}", taken.join(" "));
    Some(settled)
}
