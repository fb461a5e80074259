//! Pure: the agents of the web UI's report, with the states of their files as in `muster agents`.

use catalog::agent::{Agent, Resource};
use serde_json::{Value, json};

use crate::overview::agents::file_tone;

/// `key` is that of the agent's status.
pub(super) fn agent(key: &str, agent: &Agent) -> Value {
    let mut value = match agent {
        Agent::Registrator(agent) => {
            json!({"agent": "registrator", "node": agent.node, "program": agent.program,
            "since": agent.since, "revision": agent.revision, "error": agent.error, "containers": agent.containers,
            "services": agent.services, "instances": agent.instances, "pending": agent.pending, "files": []})
        }
        Agent::Dns(agent) => {
            json!({"agent": "dns", "node": agent.node, "program": agent.program, "since": agent.since,
            "revision": agent.revision, "error": agent.error, "services": agent.services, "files": []})
        }
        Agent::Confd(agent) => {
            json!({"agent": "confd", "node": agent.node, "program": agent.program, "since": agent.since,
            "revision": agent.revision, "error": agent.error, "confdir": agent.confdir, "left_out": agent.left_out,
            "files": agent.resources.iter().map(file).collect::<Value>()})
        }
    };
    value["key"] = key.into();
    value
}

fn file(resource: &Resource) -> Value {
    let failure = resource.failure.as_ref().map(|failure| {
        // An operator has asked for the older file.
        let outcome = if resource.state == "rolled-back" && failure.step == "restore" {
            "rolled back".to_owned()
        } else {
            format!("{} fails", failure.step)
        };
        json!({"outcome": outcome, "since": failure.since, "message": failure.message})
    });
    json!({"name": resource.name, "dest": resource.dest, "state": resource.state, "tone": file_tone(resource),
        "revision": resource.revision, "content": resource.content, "succeeded": resource.succeeded, "failure": failure})
}
