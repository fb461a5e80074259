//! Names what the agents report as wrong: their own errors, and the files that confd cannot keep current.
//! Without `--strict`, they are notes, except for a file that leads to an instance that has gone.

use catalog::agent::{Agent, Confd, PREFIX};
use store_ctl::flags::Globals;

use super::finding::Finding;
use crate::overview::agents::name;
use crate::overview::table::printable;

/// Reports nothing without permission to read the statuses.
pub(super) async fn check(globals: &Globals, is_strict: bool) -> Vec<Finding> {
    let pairs = super::readable(PREFIX, globals).await;
    let (mut found, mut stuck) = (Vec::new(), Vec::new());
    for pair in pairs {
        let Some(agent) = Agent::from_json(&pair.value) else {
            continue;
        };
        let name = name(&String::from_utf8_lossy(&pair.key), &agent);
        if let Agent::Confd(confd) = &agent {
            stuck.extend(stuck_files(confd));
        }
        let (node, problems) = problems(agent);
        found.extend(problems.iter().map(|text| {
            let detail = format!("{name} on {node}: {text}");
            Finding::warning("agents", printable(&detail), "")
                .about("agent", printable(&format!("{node}/{name}")))
        }));
    }
    stuck.extend(super::notes_unless(is_strict, found));
    stuck
}

fn stuck_files(confd: &Confd) -> impl Iterator<Item = Finding> {
    let stuck = confd
        .listings
        .iter()
        .filter(|(_, one)| !one.gone.is_empty());
    stuck.map(|(name, listing)| {
        let gone = Vec::from_iter(listing.gone.iter().map(ToString::to_string)).join(", ");
        let detail = format!(
            "the file of {}/{name} is stuck with an instance that has gone; another container may answer at {gone}",
            confd.node
        );
        let advice = "correct the error that `muster agents` shows; an nginx upstream without instances needs \
                      `server 127.0.0.1:1 down;`";
        Finding::warning("agents", printable(&detail), advice).about("file", printable(&format!("{}/{name}", confd.node)))
    })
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
                Some(if resource.state == "rolled-back" && step == "restore" {
                    format!("{name}: {message}")
                } else {
                    format!("{name} fails to {step}: {message}")
                })
            });
            (agent.node, agent.error.into_iter().chain(files).collect())
        }
    }
}
