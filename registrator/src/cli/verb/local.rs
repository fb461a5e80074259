//! This host's containers with the records that they have, or get as soon as a template names their services.
//! confd's commands read them here, because a preview must not make the agent register anything.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::agent::{Agent, CONFD_PREFIX, REGISTRATOR_PREFIX};
use catalog::record::Record;
use tokio::time::timeout;

use super::inspector::{Inspector, override_store};
use super::running_agent;
use crate::daemon::run::rules;
use crate::rules::container::Container;
use crate::rules::desired::Demand;
use crate::settings::config::{Args, Config};

/// 2 s, then the caller continues and reports an unreachable store itself.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub struct Local {
    pub containers: Vec<Container>,
    /// The native records, by key.
    pub records: BTreeMap<String, Record>,
    /// Without an agent, the records are those of a new `muster up` without flags.
    pub has_agent: bool,
    /// The folders that the running confds of this host read.
    pub confdirs: Vec<String>,
}

/// Whether a registrator of this store leaves out the ports that nobody has asked for.
pub async fn registers_on_demand(args: &Args) -> bool {
    let Ok(config) = Config::resolve(args) else {
        return false;
    };
    let agents = statuses(&config, REGISTRATOR_PREFIX).await;
    (agents.iter()).any(|agent| matches!(agent, Agent::Registrator(status) if status.on_demand))
}

/// Fails if the engine does not answer.
pub async fn read(args: &Args) -> Result<Local, String> {
    let config = Config::resolve(args).map_err(|error| error.to_string())?;
    let mut of_agent = running_agent::settings(args, &config).await;
    if of_agent.is_none()
        && let Some(node) = node_at_own_address(&config).await
    {
        let args = Args {
            node: Some(node),
            ..args.clone()
        };
        let config = Config::resolve(&args).map_err(|error| error.to_string())?;
        of_agent = running_agent::settings(&args, &config).await;
    }
    let has_agent = of_agent.is_some();
    let config = of_agent.map_or(config, |(config, _)| config);
    let mut inspector = Inspector::new(&config).await?;
    let mut local = Local {
        containers: inspector.containers().await?,
        has_agent,
        ..Local::default()
    };
    if has_agent {
        Box::pin(inspector.read_overrides(&config)).await?;
    } else {
        inspector.rules.unpublished = Some(Demand {
            is_local: true,
            ..Demand::default()
        });
    }
    if let Some(demand) = &mut inspector.rules.unpublished {
        demand.all = true;
    }
    inspector.share(&local.containers);
    for container in &local.containers {
        let wanted = inspector.evaluate_healthy(container).wanted.into_iter();
        let records = wanted
            .filter_map(|(key, value)| Some((key, Record::from_json(value.as_bytes()).ok()?)));
        local.records.extend(records);
    }
    for agent in statuses(&config, CONFD_PREFIX).await {
        if let Agent::Confd(confd) = agent
            && confd.node == inspector.rules.node
        {
            local.confdirs.push(confd.confdir);
        }
    }
    Ok(local)
}

/// The name of the only agent with this host's address. One with `--node` and no record yet is found in no other way.
async fn node_at_own_address(config: &Config) -> Option<String> {
    let own = rules(config, "").host.detected;
    let mut nodes = Vec::new();
    for agent in statuses(config, REGISTRATOR_PREFIX).await {
        if let Agent::Registrator(status) = agent
            && status.addresses.iter().any(|address| own.contains(address))
        {
            nodes.push(status.node);
        }
    }
    nodes.pop().filter(|_| nodes.is_empty())
}

/// Empty if the store cannot be read.
async fn statuses(config: &Config, prefix: &str) -> Vec<Agent> {
    let read = async {
        let store = override_store(config).await.ok()?;
        store.read_prefix(prefix).await.ok()
    };
    let values = timeout(STORE_TIMEOUT, Box::pin(read)).await.ok().flatten();
    let values = values.iter().flat_map(BTreeMap::values);
    values.filter_map(|json| Agent::from_json(json)).collect()
}
