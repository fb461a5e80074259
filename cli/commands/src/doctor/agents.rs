//! Names what the agents report as wrong: their own errors, and the files that confd cannot keep current.
//! Without `--strict`, `doctor.rs` turns them into notes.

use catalog::agent::{Agent, PREFIX};
use store_ctl::flags::Globals;

use super::finding::Finding;
use crate::overview::agents::name;
use crate::overview::table::printable;

/// Reports nothing without permission to read the statuses.
pub(super) async fn check(globals: &Globals) -> Vec<Finding> {
    let pairs = super::readable(PREFIX, globals).await;
    let mut found = Vec::new();
    for pair in pairs {
        let Some(agent) = Agent::from_json(&pair.value) else {
            continue;
        };
        let name = name(&String::from_utf8_lossy(&pair.key), &agent);
        let (node, problems) = problems(agent);
        found.extend(problems.iter().map(|text| {
            let detail = format!("{name} on {node}: {text}");
            Finding::warning("agents", printable(&detail), "")
        }));
    }
    found
}

/// The agent's host, and its problems.
fn problems(agent: Agent) -> (String, Vec<String>) {
    match agent {
        Agent::Registrator(agent) => (agent.node, Vec::from_iter(agent.error)),
        Agent::Dns(agent) => (agent.node, Vec::from_iter(agent.error)),
        Agent::Confd(agent) => {
            let files = agent.resources.into_iter().filter_map(|resource| {
                let (name, failure) = (resource.name, resource.failure?);
                let (step, message) = (failure.step, failure.message);
                Some(format!("{name} fails to {step}: {message}"))
            });
            (agent.node, agent.error.into_iter().chain(files).collect())
        }
    }
}
