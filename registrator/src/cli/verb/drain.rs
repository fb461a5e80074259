//! The verbs for overrides: `drain`, `maintenance`, `weight`, `undrain` and `overrides`. The affected agent reads the
//! override from the store and applies it. `--wait` polls the store until the target is out of traffic and the
//! front ends have finished their requests to it.

mod instances;
mod last_instance;
mod missing;

use std::collections::BTreeSet;
use std::time::Duration;

use catalog::overrides::{Override, Target};
use catalog::record::{Record, State};
use serde_json::json;
use tokio::time::{Instant, sleep};

use self::instances::{Instance, Instances, matches_target};
use self::last_instance::Services;
use super::front_ends::DrainEnd;
use super::inspector::{Inspector, override_store, store_error};
use super::show::{print, printable};
use super::{EXIT_SUCCESS, FAILED, VerbResult, front_ends};
use crate::registry::OverrideStore;
use crate::registry::override_store::read_active;
use crate::rules::container::Container;
use crate::rules::scheme::Scheme;
use crate::settings::config::verbs::Verb;
use crate::settings::config::{Args, Config};

/// 50 ms between polls: an agent reacts within a few milliseconds.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// 30 s: an agent that has not reacted by then is not running.
const WAIT_DEFAULT: Duration = Duration::from_secs(30);

/// 90 s for requests in flight at the front ends: longer than the built-in proxy waits for a silent service.
const REQUESTS_TIMEOUT_DEFAULT: Duration = Duration::from_secs(90);

/// 60 s for requests in flight after the stop signal: as long as the shipped nginx templates let a worker finish
/// (`worker_shutdown_timeout`). Docker's own default of 10 s cuts slow downloads.
const STOP_GRACE_SECONDS: u64 = 60;

pub(super) async fn run(
    config: &Config,
    args: &Args,
    verb: Verb,
    operands: &[String],
) -> VerbResult {
    let store = match override_store(config).await {
        Ok(store) => store,
        Err(reason) => return Err(store_error(config, reason).await),
    };
    let store = &*store;
    if verb == Verb::Overrides {
        return list(store, args.json).await;
    }
    let (target, inspector) = match target(config, &operands[0]).await {
        Ok(found) => found,
        Err(reason) => {
            return without_target(config, store, (verb, &operands[0]), args.json, reason).await;
        }
    };
    check_flags(args, &target)?;
    if verb == Verb::Undrain {
        return undrain(config, store, &target, args.json).await;
    }
    let (stored, _) = read_active(&store.read().await?);
    let stored = stored.iter().find(|(stored, _)| **stored == target);
    let before = stored.map(|(_, override_value)| override_value);
    let id = inspector
        .as_ref()
        .map(|(_, container)| container.id.clone());
    let mut override_value = changed(before, verb, operands, id)?;
    override_value.reason = args.reason.clone().or(override_value.reason);
    let time = |text: &str| {
        syntax::duration::parse_setting(text)
            .ok_or_else(|| format!("--timeout: {text:?} is not a duration such as 30s"))
    };
    let limit = args.timeout.as_deref().map(time).transpose()?;
    let ttl = args.expires.as_deref().map(parse_ttl).transpose()?;
    let keys = inspector
        .as_ref()
        .map(|(inspector, container)| inspector.evaluate_healthy(container).wanted);
    let instances = Instances {
        config,
        store,
        target: &target,
        keys: keys.unwrap_or_default().into_keys().collect(),
    };
    let guarded = check_target(args, &instances, limit.unwrap_or(WAIT_DEFAULT)).await?;
    let started = Instant::now();
    // `--timeout` bounds all waits together.
    let remaining = || limit.map(|limit| limit.saturating_sub(started.elapsed()));
    store.write(&target.key(), &override_value, ttl).await?;
    // Leave internal fields out of the output.
    (override_value.until, override_value.container) = (None, None);
    // The override is already in force, so ignore a failure to read the registrations.
    let notes = notes(config, store, &target, &override_value).await;
    for note in notes.unwrap_or_default() {
        eprintln!("note: {note}");
    }
    let say = |line: String| {
        if !args.json {
            println!("{line}");
        }
    };
    say(format!("{target}: {}", override_value.to_json()));
    let mut end = DrainEnd::default();
    if args.wait || args.then.is_some() {
        await_deregistered(&instances, limit.unwrap_or(WAIT_DEFAULT)).await?;
        check_again(guarded.as_ref(), &instances, before).await?;
        let limit = remaining().unwrap_or(REQUESTS_TIMEOUT_DEFAULT);
        end = await_requests(config, store, &target, limit).await?;
        describe(&end, started.elapsed()).into_iter().for_each(say);
    }
    let stopped = args.then.as_deref().zip(inspector);
    let delay = stopped
        .as_ref()
        .and_then(|(_, (_, container))| Scheme::new(&container.labels).drain_delay_ms);
    sleep(Duration::from_millis(delay.unwrap_or(0))).await;
    check_again(guarded.as_ref(), &instances, before).await?;
    if let Some((then, (inspector, container))) = stopped {
        let grace = grace_seconds(&container, delay.is_some(), remaining());
        inspector.engine.stop_now(&container.name, grace).await?;
        // Remove the drain, so that the container gets traffic if it is started again.
        store.delete(&target.key()).await?;
        say(format!(
            "stopped after {} ms",
            started.elapsed().as_millis()
        ));
        if then == "remove" {
            inspector.engine.remove_now(&container).await?;
            say(format!("removed {}", container.name));
        }
    }
    print(
        args.json,
        &json!({"target": target.key(), "override": override_value, "unfinished": end.unfinished, "unchecked": end.unchecked, "ms": started.elapsed().as_millis()}),
        "",
    );
    // A container that `--then` has stopped has no traffic left.
    let is_done = end.unfinished.is_empty() || args.then.is_some();
    Ok(if is_done { EXIT_SUCCESS } else { FAILED })
}

/// Succeeds without an override too, if the target exists.
async fn undrain(
    config: &Config,
    store: &dyn OverrideStore,
    target: &Target,
    json: bool,
) -> VerbResult {
    let key = target.key();
    if store.read().await.is_ok_and(|all| !all.contains_key(&key)) {
        let instances = Instances {
            config,
            store,
            target,
            keys: BTreeSet::new(),
        };
        instances.check_exists().await?;
        eprintln!("note: {target} had no override; `muster registrator overrides` lists them");
    }
    store.delete(&key).await?;
    print(
        json,
        &json!({"undrained": key}),
        &format!("{target}: override removed\n"),
    );
    Ok(EXIT_SUCCESS)
}

/// Handles a name that is no target for this `reason`. It may be that of a container that no longer exists.
async fn without_target(
    config: &Config,
    store: &dyn OverrideStore,
    (verb, name): (Verb, &str),
    json: bool,
    reason: String,
) -> VerbResult {
    if verb == Verb::Undrain {
        return delete_stale_overrides(store, name, json)
            .await?
            .ok_or(reason);
    }
    if verb == Verb::Drain && missing::dismiss(config, store, name, json).await? {
        return Ok(EXIT_SUCCESS);
    }
    Err(reason + &hint_at_host(config, store, name).await.unwrap_or_default())
}

fn describe(end: &DrainEnd, elapsed: Duration) -> Vec<String> {
    let result = match end.unfinished.is_empty() {
        true => "out of traffic",
        false => "drain unfinished",
    };
    let mut lines = vec![format!("{result} after {} ms", elapsed.as_millis())];
    lines.extend(
        end.unfinished
            .iter()
            .chain(&end.unchecked)
            .map(|line| printable(line)),
    );
    lines
}

fn check_flags(args: &Args, target: &Target) -> Result<(), String> {
    let is_container = matches!(target, Target::Container { .. });
    match (args.then.as_deref(), target) {
        (Some(then), _) if !is_container || !["stop", "remove"].contains(&then) => {
            Err("--then accepts only stop and remove, and only for a container".to_owned())
        }
        (_, Target::Service(_)) if args.unless_last => {
            Err("--unless-last needs a container or a node".to_owned())
        }
        _ => Ok(()),
    }
}

/// The override that follows `before`. `id` is that of the target, if it is a container.
fn changed(
    before: Option<&Override>,
    verb: Verb,
    operands: &[String],
    id: Option<String>,
) -> Result<Override, String> {
    let mut override_value = before.cloned().unwrap_or_default();
    if override_value.container.is_some() && override_value.container != id {
        // The override belonged to an earlier container with this name.
        (
            override_value.state,
            override_value.reason,
            override_value.container,
        ) = (None, None, None);
    }
    match verb {
        // A drain is bound to the container's id, so that a replacement with the same name gets traffic.
        Verb::Drain => {
            (override_value.state, override_value.container) = (Some(State::Draining), id);
        }
        Verb::Maintenance => {
            (override_value.state, override_value.container) = (Some(State::Maintenance), None);
        }
        _ => {
            let weight = operands[1].parse().ok().filter(|weight| *weight <= 65_535);
            override_value.weight = Some(
                weight
                    .ok_or_else(|| format!("{:?} is not a weight from 0 to 65535", operands[1]))?,
            );
        }
    }
    Ok(override_value)
}

/// The checks before anything is written. With `--unless-last`, returns the services that must stay available.
async fn check_target(
    args: &Args,
    instances: &Instances<'_>,
    limit: Duration,
) -> Result<Option<Services>, String> {
    instances.check_exists().await?;
    if args.unless_last {
        return Services::await_others(instances, limit).await.map(Some);
    }
    if args.then.is_some() && !args.json {
        last_instance::confirm(instances).await?;
    }
    Ok(None)
}

/// Puts the override back to `before` if the target has become a service's last instance.
async fn check_again(
    guarded: Option<&Services>,
    instances: &Instances<'_>,
    before: Option<&Override>,
) -> Result<(), String> {
    let Some(services) = guarded else {
        return Ok(());
    };
    let Err(reason) = services.check_again(instances).await else {
        return Ok(());
    };
    let key = instances.target.key();
    match before {
        Some(before) => instances.store.write(&key, before, None).await?,
        None => instances.store.delete(&key).await?,
    }
    Err(reason)
}

/// The time between the stop signal and the kill; `None` leaves it to the engine, whose default may be longer than muster knows.
/// `remaining` is what is left of `--timeout`.
fn grace_seconds(
    container: &Container,
    was_delayed: bool,
    remaining: Option<Duration>,
) -> Option<u64> {
    // As with `docker stop`, the container always gets its own stop timeout.
    let mut grace = container.stop_timeout_seconds;
    if !was_delayed {
        // Without the label the signal comes at once, so the process needs the time for requests in flight afterwards.
        let left = remaining.map_or(u64::MAX, |left| left.as_secs());
        grace = grace.max(STOP_GRACE_SECONDS.min(left));
        eprintln!(
            "note: {} gets its stop signal now and has {grace} s to finish requests; label muster.drain.delay sets a time \
             before the signal",
            container.name
        );
    }
    // Podman stores a timeout with each container, and version 4.3 stores 0 if none was set.
    (grace > container.stop_timeout_seconds || container.is_on_podman()).then_some(grace)
}

/// Names the hosts that have registered a container with this name or id.
async fn hint_at_host(config: &Config, store: &dyn OverrideStore, name: &str) -> Option<String> {
    let name = name.strip_prefix("container/").unwrap_or(name);
    let values = store
        .read_prefix(&front_ends::registry(config)?)
        .await
        .ok()?;
    let records = values.values().flat_map(|json| Record::from_json(json));
    let records: Vec<Record> = records.collect();
    let found = records.iter().filter(|record| {
        let container = record.container.as_ref();
        container.is_some_and(|one| one.name == name || one.id.starts_with(name))
    });
    let nodes = BTreeSet::from_iter(found.map(|record| printable(&record.node)));
    let nodes = Vec::from_iter(nodes).join(" or ");
    if !nodes.is_empty() {
        return Some(format!(
            "\nhint: it is registered on {nodes}; run this there"
        ));
    }
    let is_service = records.iter().any(|record| record.name == name);
    is_service.then(|| format!("\nhint: for the service of that name, write service/{name}"))
}

/// Deletes the overrides of a container that no longer exists. Returns `None` if it has no overrides.
async fn delete_stale_overrides(
    store: &dyn OverrideStore,
    name: &str,
    json: bool,
) -> Result<Option<u8>, String> {
    let name = name.strip_prefix("container/").unwrap_or(name);
    let (stored, _) = read_active(&store.read().await?);
    let is_match = |target: &&Target| matches!(target, Target::Container { name: container, .. } if container == name);
    let targets: Vec<&Target> = stored
        .iter()
        .map(|(target, _)| target)
        .filter(is_match)
        .collect();
    for target in &targets {
        store.delete(&target.key()).await?;
        let text = format!("{target} no longer exists: override removed\n");
        print(json, &json!({"undrained": target.key()}), &text);
    }
    Ok((!targets.is_empty()).then_some(EXIT_SUCCESS))
}

/// `service/<name>`, `node/<name>`, `container/<name>` or the name of a container, which is on one of the engines.
async fn target(
    config: &Config,
    text: &str,
) -> Result<(Target, Option<(Inspector, Container)>), String> {
    match text.split_once('/') {
        Some(("service", name)) if !name.is_empty() => {
            return Ok((Target::Service(name.to_owned()), None));
        }
        Some(("node", name)) if !name.is_empty() => {
            return Ok((Target::Node(name.to_owned()), None));
        }
        Some(("container", _)) | None => {}
        Some(_) => {
            return Err(format!(
                "{text:?} is not a valid target: write service/<name>, node/<name> or a container"
            ));
        }
    }
    let name = text.strip_prefix("container/").unwrap_or(text);
    let (inspector, container) = Inspector::find_container(config, name).await?;
    let target = Target::Container {
        node: inspector.rules.node.clone(),
        name: container.name.clone(),
    };
    Ok((target, Some((inspector, container))))
}

/// Parses the value of `--for`.
fn parse_ttl(text: &str) -> Result<Duration, String> {
    let found = syntax::duration::parse_setting(text).filter(|ttl| ttl.as_secs() > 0);
    found.ok_or_else(|| format!("--for: {text:?} is not a duration such as 10m"))
}

/// Waits until no layout offers the target.
async fn await_deregistered(instances: &Instances<'_>, limit: Duration) -> Result<(), String> {
    let (target, deadline) = (instances.target, Instant::now() + limit);
    let is_offered = |one: &Instance| {
        one.is_target
            && one
                .record
                .as_ref()
                .is_none_or(|record| record.state <= State::Up)
    };
    loop {
        let all = instances.read().await?.into_iter();
        let offered = Vec::from_iter(all.filter(is_offered).map(|one| one.key));
        if offered.is_empty() {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(format!(
                "{target} is still offered after {limit:?}: {} (does its agent run?)",
                offered.join(" ")
            ));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits for the requests that front ends have sent to the target; returns those that are left.
async fn await_requests(
    config: &Config,
    store: &dyn OverrideStore,
    target: &Target,
    limit: Duration,
) -> Result<DrainEnd, String> {
    const OTHER_READERS: &str = "requests in flight were not checked for proxies that read other records than native ones in the store";
    let Some(registry) = front_ends::registry(config) else {
        return Ok(DrainEnd {
            unchecked: vec![OTHER_READERS.to_owned()],
            ..DrainEnd::default()
        });
    };
    let values = store.read_prefix(&registry).await?;
    let records = values
        .into_iter()
        .filter_map(|(key, value)| Some((key, Record::from_json(&value).ok()?)));
    let drained = records.filter(|(_, record)| {
        matches_target(record, target) && record.state != State::Down && !record.is_stand_in()
    });
    let mut end = front_ends::await_idle(store, &registry, &drained.collect(), limit).await;
    end.unchecked
        .extend((config.rules.layouts.len() > 1).then(|| OTHER_READERS.to_owned()));
    Ok(end)
}

/// Returns warnings: the target matches no instance, or a service is left without one. Only layouts with full records
/// are considered.
async fn notes(
    config: &Config,
    store: &dyn OverrideStore,
    target: &Target,
    override_value: &Override,
) -> Result<Vec<String>, String> {
    let mut records = Vec::new();
    for layout in &config.rules.layouts {
        for (key, value) in store.read_prefix(&layout.root()).await? {
            let found = layout.read(&key, &value).ok();
            records.extend(found.and_then(|found| found.record).map(|record| *record));
        }
    }
    let (ours, others): (Vec<Record>, Vec<Record>) = records
        .into_iter()
        .partition(|record| matches_target(record, target));
    if ours.is_empty() && !others.is_empty() {
        return Ok(vec![format!(
            "no registered instance matches {target}; the override will apply to future ones"
        )]);
    }
    if override_value.state.is_none() && override_value.weight != Some(0) {
        return Ok(Vec::new());
    }
    let still_up = |name: &str| {
        let mut others = others.iter().filter(|record| record.name == name);
        others.any(|record| record.takes_traffic())
    };
    let names: BTreeSet<&str> = ours.iter().map(|record| record.name.as_str()).collect();
    let remaining = names.into_iter().filter(|name| !still_up(name));
    Ok(remaining
        .map(|name| format!("no other instance of {name} is up: the service is now unavailable"))
        .collect())
}

async fn list(store: &dyn OverrideStore, json: bool) -> VerbResult {
    let (all, _) = read_active(&store.read().await?);
    let rows: Vec<_> = all
        .iter()
        .map(|(target, override_value)| json!({"target": target.to_string(), "override": override_value}))
        .collect();
    let lines: Vec<String> = all
        .iter()
        .map(|(target, override_value)| format!("{target}: {}\n", override_value.to_json()))
        .collect();
    print(json, &rows, &lines.concat());
    Ok(EXIT_SUCCESS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_engine_gets_a_stop_timeout_only_if_the_drain_extends_it() {
        let mut container = Container::running("a".to_owned(), "web".to_owned());
        for (own, was_delayed, remaining, expected) in [
            (10, true, None, None),
            (10, false, None, Some(60)),
            (10, false, Some(20), Some(20)),
            (10, false, Some(5), None),
            (90, false, None, None),
        ] {
            container.stop_timeout_seconds = own;
            let grace = grace_seconds(&container, was_delayed, remaining.map(Duration::from_secs));
            assert_eq!(grace, expected, "{own} {was_delayed} {remaining:?}");
        }
    }
}
