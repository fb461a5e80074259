//! The read-only verbs:
//! `explain`, `list`, `events` and `doctor`.

use std::collections::BTreeMap;

use catalog::text::plural;
use serde_json::json;
pub use syntax::terminal::printable;
use tokio::sync::mpsc::Receiver;
use tokio::time::Instant;

use super::advice::{self, Advisor};
use super::inspector::{Inspector, override_store, store, stored_keys, values};
use super::{EXIT_SUCCESS, FAILED, VerbResult, running_agent};
use crate::decide::agent::Input;
use crate::observe::docker::Engine;
use crate::rules::explain::Explanation;
use crate::settings::config::{Args, Config, Registry};

/// Prints every decision about one container.
pub(super) async fn explain(config: &Config, name: &str, json: bool) -> VerbResult {
    let explanation = explanation(config, name).await?;
    print(json, &explanation, &explanation.to_text());
    Ok(EXIT_SUCCESS)
}

pub(super) async fn explanation(config: &Config, name: &str) -> Result<Explanation, String> {
    let (mut inspector, container) = Inspector::find_container(config, name).await?;
    let ready = inspector.read_overrides(config).await;
    inspector.read_neighbours(&container).await?;
    let (evaluations, stored) = inspector
        .decisions(config, std::slice::from_ref(&container))
        .await;
    let evaluation = evaluations.into_iter().next().unwrap_or_default();
    let stored = ready.and(stored);
    let current = stored.as_ref().cloned().unwrap_or_default();
    let mut explanation = Explanation::new(&container.name, &container.id, &evaluation, &current);
    // A stored key shows that an agent runs, or did until just now, whatever its id is.
    let is_stored = (evaluation.wanted.keys()).any(|key| current.contains_key(key));
    if stored.is_ok() && !is_stored {
        let missing = Box::pin(running_agent::missing(config, &inspector.rules.node));
        explanation.warnings.extend(missing.await);
    }
    if stored.is_ok() && !evaluation.withheld.is_empty() {
        let withheld = running_agent::withheld(config, &inspector.rules.node).await;
        explanation.adopt_check_failures(&inspector.evaluate_healthy(&container), &withheld);
    }
    // Only the agent knows why it could not run the health check.
    if let Some(reason) = &mut explanation.skipped
        && stored.is_ok()
        && container.setup.pending_check.is_some()
    {
        let withheld = running_agent::withheld(config, &inspector.rules.node).await;
        if let Some(own) = withheld
            .iter()
            .find(|instance| instance.container == container.name)
        {
            reason.clone_from(&own.reason);
        }
    }
    explanation
        .health_failure
        .clone_from(&container.setup.health_failure);
    let advisor = Advisor::new(config, &inspector).await;
    explanation.warnings.extend(advisor.warnings(&container));
    explanation.registry_unread = stored.is_err();
    explanation.last_error = match stored {
        Ok(_) => running_agent::refusal(config, &inspector.rules.node, &container.name).await,
        Err(error) => Some(error),
    };
    Ok(explanation)
}

/// Lists the registrations in all layouts.
pub(super) async fn list(config: &Config, json: bool) -> VerbResult {
    let engines = config.per_engine();
    // Filter by node if every engine's node name is configured.
    let nodes: Option<Vec<String>> = engines.iter().map(|part| part.node.clone()).collect();
    let mut rows = Vec::new();
    let mut text = String::new();
    for layout in &config.rules.layouts {
        let mut all = BTreeMap::new();
        if config.registry == Registry::Etcd {
            all = override_store(config)
                .await?
                .read_prefix(&layout.root())
                .await?;
        } else {
            // Consul and ZooKeeper are read per node.
            for config in &engines {
                let node = Inspector::new(config).await?.rules.node;
                all.extend(stored_keys(config, &node, &BTreeMap::new()).await?);
            }
        }
        for (key, value) in all {
            let Ok(found) = layout.read(&key, &value) else {
                continue;
            };
            let record = found.record.as_ref();
            if let (Some(nodes), Some(record)) = (&nodes, record)
                && !nodes.contains(&record.node)
            {
                continue;
            }
            let state = record.map_or_else(|| "up".to_owned(), |record| record.state.to_string());
            let at = std::net::SocketAddr::new(found.address, found.port);
            text.push_str(&format!(
                "{:<24} {:<24} {state:<12} {key}\n",
                found.name,
                at.to_string()
            ));
            rows.push(json!({"service": found.name, "id": found.id, "address": at, "state": state, "key": key,
                "layout": layout.name()}));
        }
    }
    print(json, &rows, &text);
    Ok(EXIT_SUCCESS)
}

/// Every event of every engine, until interrupted.
pub(super) async fn events(config: &Config, json: bool) -> VerbResult {
    let engines = config.per_engine();
    let several = engines.len() > 1;
    let follow = engines.iter().map(|config| {
        let (inputs, inbox) = tokio::sync::mpsc::channel(1);
        let engine = Engine::new(config, inputs);
        let host = config.docker_host.as_str();
        let show = show_events(inbox, several.then_some(host), json);
        async move {
            tokio::select! {
                // Safe to cancel: the process ends right after.
                () = engine.follow() => {}
                () = show => {}
            }
        }
    });
    tokio::select! {
        // Safe to cancel: the process ends right after.
        _ = futures::future::join_all(follow) => {}
        () = agent::shutdown::interrupted() => {}
    }
    Ok(EXIT_SUCCESS)
}

/// Prints an engine's events, followed by `host` if given.
async fn show_events(mut inbox: Receiver<Input>, host: Option<&str>, json: bool) {
    let suffix = host.map(|host| format!(" {host}")).unwrap_or_default();
    while !agent::output::has_stdout_failed()
        && let Some(input) = inbox.recv().await
    {
        match input {
            Input::EngineUp => eprintln!("the event stream is open{suffix}"),
            Input::EngineDown { reason } => {
                eprintln!("not reachable, trying again{suffix}: {reason}");
            }
            Input::Event(event) => {
                let action = event.action.name();
                let ms = u64::try_from(event.time_nanos / 1_000_000).unwrap_or(0);
                let at = catalog::timestamp::format_millis(ms);
                let id = event.id.get(..12).unwrap_or(&event.id);
                let mut output = json!({"at": at, "container": event.id, "action": action});
                if let Some(host) = host {
                    output["engine"] = json!(host);
                }
                print(json, &output, &format!("{at} {id} {action}{suffix}\n"));
            }
            _ => {}
        }
    }
}

/// The name and result of one `doctor` check.
type Line = (&'static str, Result<String, String>);

/// Checks engine, addresses, registry and agent; prints one line for each, and then the warnings about the containers.
pub(super) async fn doctor(config: &Config, args: &Args) -> VerbResult {
    let lines = checks(config).await?;
    // The checks are about this command's flags, but the containers are registered by the running agent's.
    let (config, _) = running_agent::merge(args, config.clone()).await;
    let warnings = Box::pin(advice::of_engines(&config, true, &[])).await;
    print_checks(&lines, &warnings, args.json)
}

async fn checks(config: &Config) -> Result<Vec<Line>, String> {
    let mut lines: Vec<Line> = Vec::new();
    let mut nodes = Vec::new();
    for config in config.per_engine() {
        nodes.extend(check_engine(&config, &mut lines).await);
    }
    let started = Instant::now();
    if config.registry != Registry::Etcd {
        for node in &nodes {
            let found = stored_keys(config, node, &BTreeMap::new()).await;
            let elapsed = started.elapsed().as_millis();
            let found =
                found.map(|all| format!("{} of node {node}, read in {elapsed} ms", all.len()));
            lines.push(("registry", found));
        }
        return Ok(lines);
    }
    match store(config).await {
        Ok(client) => {
            let connected = started.elapsed();
            let started = Instant::now();
            let read = client.kv_client().get("/muster/doctor", None).await;
            let elapsed = started.elapsed();
            lines.push((
                "store",
                match read {
                    Ok(_) => Ok(format!(
                        "connected in {} ms, a read takes {} µs",
                        connected.as_millis(),
                        elapsed.as_micros()
                    )),
                    Err(error) => Err(error.to_string()),
                },
            ));
            for node in nodes {
                let node = config.node_id.as_ref().unwrap_or(&node);
                let key = format!("/muster/agents/{node}");
                let agent = values(&client, [&key]).await?;
                let agent = agent
                    .get(&key)
                    .map(|value| String::from_utf8_lossy(value).into_owned());
                lines.push((
                    "agent",
                    agent.ok_or_else(|| format!("no agent is running for node {node}")),
                ));
            }
        }
        Err(reason) => lines.push(("store", Err(reason))),
    }
    Ok(lines)
}

/// Prints the results. The exit status is 0 only if all checks passed; warnings do not change it.
fn print_checks(lines: &[Line], warnings: &[String], json: bool) -> VerbResult {
    let mut text = String::new();
    for (what, found) in lines {
        match found {
            Ok(found) => text.push_str(&format!("ok     {what:<10} {found}\n")),
            Err(reason) => text.push_str(&format!("WRONG  {what:<10} {reason}\n")),
        }
    }
    let mut all: Vec<_> = lines
        .iter()
        .map(|(what, found)| json!({"what": what, "ok": found.is_ok(), "detail": found.as_ref().unwrap_or_else(|reason| reason)}))
        .collect();
    for warning in warnings {
        text.push_str(&format!("WARN   containers {}\n", printable(warning)));
        all.push(json!({"what": "containers", "ok": true, "detail": warning, "warning": true}));
    }
    print(json, &all, &text);
    Ok(if lines.iter().all(|(_, found)| found.is_ok()) {
        EXIT_SUCCESS
    } else {
        FAILED
    })
}

/// Checks one engine and returns its node's name.
async fn check_engine(config: &Config, lines: &mut Vec<Line>) -> Option<String> {
    let result = Inspector::new(config).await;
    let (inputs, _) = tokio::sync::mpsc::channel(1);
    let version = Engine::new(config, inputs).version().await;
    lines.push((
        "engine",
        version.map(|version| format!("{} at {}", version, config.docker_host)),
    ));
    let inspector = match result {
        Ok(inspector) => inspector,
        Err(reason) => {
            lines.push(("node", Err(reason)));
            return None;
        }
    };
    lines.push(("node", Ok(inspector.rules.node.clone())));
    let host = &inspector.rules.host;
    let (all, origin) = if host.configured.is_empty() {
        (&host.detected, "found")
    } else {
        (&host.configured, "configured")
    };
    let all: Vec<String> = all.iter().map(ToString::to_string).collect();
    lines.push((
        "addresses",
        match (all.is_empty(), config.rules.internal) {
            (true, false) => Err("no address of this host is known: set one with --ip".to_owned()),
            (true, true) => Ok("containers' own".to_owned()),
            (false, _) => Ok(format!("{} ({origin})", all.join(", "))),
        },
    ));
    let started = Instant::now();
    let running = inspector.engine.list_now().await;
    let elapsed = started.elapsed().as_micros();
    lines.push((
        "list",
        running.map(|all| format!("{} in {elapsed} µs", plural(all.len(), "container"))),
    ));
    Some(inspector.rules.node)
}

pub(super) fn print(json: bool, value: &impl serde::Serialize, text: &str) {
    if json {
        println!("{}", serde_json::to_string(value).unwrap_or_default());
    } else {
        print!("{text}");
    }
}
