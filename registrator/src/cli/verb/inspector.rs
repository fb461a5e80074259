//! One-off reads of the engine and the registry for the verbs.
//! Containers are evaluated with the same rules as in the agent.

use std::collections::BTreeMap;

use agent::Failure;
use agent::clock::unix_nanos;
use catalog::layout::Layout;
use catalog::record::{Record, State};
use catalog::timestamp;
use etcd_client::{Client, GetOptions};
use store_client::connect::Connector;

use crate::daemon::backend::backend;
use crate::daemon::run::rules;
use crate::observe::docker::Engine;
use crate::registry::override_store::read_active;
use crate::registry::{Backend, LockTable, OverrideStore};
use crate::rules::check::{Check, CheckResult, CheckResults, is_key_of};
use crate::rules::container::{Container, Health, NetworkMode, Run};
use crate::rules::desired::{Conditions, Evaluation, Outcome, Rules, evaluate_at, labelled_ports};
use crate::rules::explain::STORE_HINT;
use crate::rules::routes::Claims;
use crate::rules::routes::policy::{self, Policies};
use crate::settings::config::{Config, Registry};

/// A connected engine and the rules of its node.
pub(super) struct Inspector {
    pub(super) engine: Engine,
    pub(super) rules: Rules,
}

impl Inspector {
    /// Connects to the engine.
    pub(super) async fn new(config: &Config) -> Result<Self, String> {
        let (inputs, _) = tokio::sync::mpsc::channel(1);
        let engine = Engine::new(config, inputs);
        let name = engine
            .connect_once()
            .await
            .map_err(|reason| format!("ask the engine at {}: {reason}", config.docker_host))?;
        let node = config.node.clone().or(name).ok_or(
            "GET /info did not return the host's name: if a socket proxy forbids that path, allow it; or set --node",
        )?;
        let mut rules = rules(config, &node);
        if let Some(addresses) = engine.remote_addresses() {
            rules.host.detected = addresses;
        }
        Ok(Self { engine, rules })
    }

    /// Finds a container by name or id on the first engine that has it.
    pub(super) async fn find_container(
        config: &Config,
        name: &str,
    ) -> Result<(Self, Container), String> {
        let mut reasons = Vec::new();
        for engine in config.per_engine() {
            let found = match Self::new(&engine).await {
                Ok(inspector) => inspector
                    .container(name)
                    .await
                    .map(|container| (inspector, container)),
                Err(reason) => Err(reason),
            };
            match found {
                Ok(found) => return Ok(found),
                Err(reason) if !reasons.contains(&reason) => reasons.push(reason),
                Err(_) => {}
            }
        }
        Err(reasons.join("; "))
    }

    /// Inspects a container and resolves a shared network.
    async fn container(&self, name: &str) -> Result<Container, String> {
        let Some(container) = self.engine.inspect_now(name).await? else {
            let all = self.engine.list_now().await.unwrap_or_default();
            let near = syntax::spelling::suggestion(name, all.iter().map(|listed| &listed.name));
            let near = near.map(|near| format!("; {near}")).unwrap_or_default();
            return Err(format!("there is no container {name}{near}"));
        };
        self.with_shared_network(container).await
    }

    /// Inspects all running containers.
    pub(super) async fn containers(&self) -> Result<Vec<Container>, String> {
        /// The engine gets this many calls at once.
        const INSPECTIONS_MAX: usize = 8;
        let mut found = Vec::new();
        for batch in self.engine.list_now().await?.chunks(INSPECTIONS_MAX) {
            let inspections = batch
                .iter()
                .map(|summary| self.engine.inspect_now(&summary.id));
            // Skip containers that were removed after the listing.
            for container in futures::future::try_join_all(inspections)
                .await?
                .into_iter()
                .flatten()
            {
                found.push(self.with_shared_network(container).await?);
            }
        }
        Ok(found)
    }

    pub(super) async fn with_shared_network(
        &self,
        container: Container,
    ) -> Result<Container, String> {
        let NetworkMode::Container(owner) = &container.network_mode else {
            return Ok(container);
        };
        match self.engine.inspect_now(owner).await? {
            Some(owner) if owner.run == Run::Running => {
                Ok(container.on_network_of(&owner, &labelled_ports(&container)))
            }
            _ => Ok(container),
        }
    }

    /// Evaluates the containers as a newly started agent would, and returns this node's stored keys too. No probes run:
    /// check results are taken from the registry.
    pub(super) async fn decisions(
        &self,
        config: &Config,
        containers: &[Container],
    ) -> (Vec<Evaluation>, Result<BTreeMap<String, Vec<u8>>, String>) {
        let best: Vec<Evaluation> = containers
            .iter()
            .map(|one| self.evaluate_healthy(one))
            .collect();
        let keys = best.iter().flat_map(|evaluation| evaluation.wanted.clone());
        let stored = self.stored_keys(config, &keys.collect()).await;
        let empty = BTreeMap::new();
        let known = &KeyIndex::new(stored.as_ref().unwrap_or(&empty));
        let mut rules = self.rules.clone();
        let decided = containers.iter().zip(best).map(|(container, best)| {
            // Only the registry shows that the agent has run the first health check.
            let passed = after_first_check(container);
            let (container, best) = match &passed {
                Some(passed) if best.records().any(|record| known.offers(record)) => (passed, best),
                Some(_) => (container, self.evaluate_probed(container)),
                None => (container, best),
            };
            let mut is_adopted = false;
            for verdict in &best.verdicts {
                if let Outcome::Registered(record) = &verdict.outcome
                    && record.state == State::Starting
                {
                    let stored = known.candidates(&record.instance, &record.id).into_iter();
                    is_adopted |= rules.adopt_serving_copy(record, stored);
                }
            }
            if best.checks.is_empty() && !is_adopted {
                best
            } else {
                Self::decide(
                    &rules,
                    container,
                    &stored_check_results(&best.checks, known),
                )
            }
        });
        (decided.collect(), stored)
    }

    /// Evaluates a container as if all checks that the agent runs had passed, which yields all its keys.
    pub(super) fn evaluate_healthy(&self, container: &Container) -> Evaluation {
        self.evaluate_probed(after_first_check(container).as_ref().unwrap_or(container))
    }

    /// The same without its `HEALTHCHECK`.
    fn evaluate_probed(&self, container: &Container) -> Evaluation {
        let first = Self::decide(&self.rules, container, &CheckResults::new());
        if first.checks.is_empty() {
            return first;
        }
        let up = CheckResult {
            state: State::Up,
            since: String::new(),
            reason: String::new(),
        };
        let checks = first.checks.iter();
        let check_results = checks.map(|check| (check.instance.clone(), up.clone()));
        Self::decide(&self.rules, container, &check_results.collect())
    }

    /// Evaluates a container with the given check results, without crash-loop damping.
    fn decide(rules: &Rules, container: &Container, check_results: &CheckResults) -> Evaluation {
        let now = unix_nanos();
        let stamp = timestamp::format_millis(u64::try_from(now / 1_000_000).unwrap_or(0));
        let gate = rules.gate.evaluate(container, now).during_update(
            container,
            &rules.node,
            &rules.overrides,
        );
        let conditions = Conditions {
            state: gate.state,
            check_results,
            updated_at: &stamp,
        };
        let mut evaluation = evaluate_at(container, rules, conditions);
        if let (Some(reason), None) = (gate.blocked_reason, &evaluation.skipped) {
            evaluation = Evaluation {
                skipped: Some(reason.into()),
                ..Evaluation::default()
            };
        }
        evaluation.warnings.extend(gate.warnings);
        evaluation
    }

    /// Notes the middlewares and snippets that these containers define.
    pub(super) fn share(&mut self, containers: &[Container]) {
        for container in containers.iter().filter(|one| one.run == Run::Running) {
            self.rules
                .context
                .share(&container.id, Some(&container.labels), &container.env);
        }
    }

    /// Reads the engine's other containers, if the labels of this one refer to anything.
    pub(super) async fn read_neighbours(&mut self, container: &Container) -> Result<(), String> {
        let claims = Claims::from_container(container, &self.rules.context);
        if !claims.references.names.is_empty() {
            let all = self.containers().await?;
            self.share(&all);
        }
        Ok(())
    }

    /// Loads the overrides, policies and route owners from the registry.
    pub(super) async fn read_overrides(&mut self, config: &Config) -> Result<(), String> {
        self.rules.overrides = read_active(&override_store(config).await?.read().await?).0;
        let registry = self.rules.names.registry.clone().unwrap_or_default();
        let now_ms = u64::try_from(unix_nanos() / 1_000_000).unwrap_or(0);
        self.rules
            .names
            .adopt(&self.rules.overrides.take_claims(&registry), now_ms);
        Box::pin(self.read_owners(config)).await;
        Ok(())
    }

    /// Takes the policies from the store, if it answers and this user may read them. Returns the connection.
    pub(super) async fn read_definitions(&mut self, config: &Config) -> Option<Client> {
        let client = Box::pin(store(config)).await.ok()?;
        if let Some(policies) = policies(&client).await {
            let definitions = &mut self.rules.context.definitions;
            (definitions.policies, definitions.lacks_policies) = (policies, false);
        }
        Some(client)
    }

    /// Takes the policies and the owners of routes from the store, if it answers and this user may read them.
    pub(super) async fn read_owners(&mut self, config: &Config) {
        if let Some(client) = self.read_definitions(config).await
            && let Some(layout) = catalog::layout::with_locks(&config.rules.layouts)
            && let Ok(table) = LockTable::read(&client, layout).await
        {
            self.rules.owners = table.owners();
        }
    }

    /// Reads this node's keys, and the keys in `wanted`.
    pub(super) async fn stored_keys(
        &self,
        config: &Config,
        wanted: &BTreeMap<String, String>,
    ) -> Result<BTreeMap<String, Vec<u8>>, String> {
        stored_keys(config, &self.rules.node, wanted).await
    }
}

/// The stored keys by their last name, so that finding the keys of one record does not scan all.
struct KeyIndex<'a>(BTreeMap<&'a str, Vec<(&'a str, &'a [u8])>>);

impl<'a> KeyIndex<'a> {
    fn new(stored: &'a BTreeMap<String, Vec<u8>>) -> Self {
        let mut index = Self(BTreeMap::new());
        for (key, value) in stored {
            index
                .0
                .entry(last_name(key))
                .or_default()
                .push((key, value));
        }
        index
    }

    /// Whether the instance is stored as healthy. Layouts without a state hold no others.
    fn offers(&self, record: &Record) -> bool {
        let mut stored = self.candidates(&record.instance, &record.id).into_iter();
        stored.any(|(key, value)| {
            is_key_of(key, &record.instance, &record.id)
                && Record::from_json(value)
                    .ok()
                    .is_none_or(|stored| stored.state != State::Starting)
        })
    }

    /// The keys that may belong to the record with this instance name and id.
    fn candidates(&self, instance: &str, id: &str) -> BTreeMap<&'a str, &'a [u8]> {
        let lists = [instance, id].map(|name| self.0.get(last_name(name)));
        lists.into_iter().flatten().flatten().copied().collect()
    }
}

/// The container as it is once its health check has passed. `None` if the engine has a result.
fn after_first_check(container: &Container) -> Option<Container> {
    (container.health == Some(Health::Starting)).then(|| Container {
        health: Some(Health::Healthy),
        ..container.clone()
    })
}

fn last_name(key: &str) -> &str {
    key.rsplit_once('/').map_or(key, |(_, name)| name)
}

/// Derives check results from the stored records.
fn stored_check_results(checks: &[Check], stored: &KeyIndex<'_>) -> CheckResults {
    let mut check_results = CheckResults::new();
    for check in checks {
        let stored = stored.candidates(&check.instance, &check.id);
        for (_, value) in stored.iter().filter(|(key, _)| check.matches_key(key)) {
            let (state, since) = match Record::from_json(value) {
                Ok(record) => match record.health {
                    Some(health) if record.state == State::Down => (State::Down, health.since),
                    Some(health) => (State::Up, health.since),
                    None => continue,
                },
                // Other layouts hold only healthy instances.
                Err(_) if check_results.contains_key(&check.instance) => continue,
                Err(_) => (State::Up, String::new()),
            };
            let reason = String::new();
            check_results.insert(
                check.instance.clone(),
                CheckResult {
                    state,
                    since,
                    reason,
                },
            );
        }
    }
    check_results
}

/// Reads the keys of `node`, and the keys in `wanted`.
pub(super) async fn stored_keys(
    config: &Config,
    node: &str,
    wanted: &BTreeMap<String, String>,
) -> Result<BTreeMap<String, Vec<u8>>, String> {
    let own = config
        .rules
        .custom_layouts
        .iter()
        .map(|own| own.root().to_owned());
    let roots: Vec<String> = config
        .rules
        .layouts
        .iter()
        .map(Layout::root)
        .chain(own)
        .collect();
    let id = config.node_id.as_deref().unwrap_or(node);
    let mut registry: Box<dyn Backend> = backend(config, id, node, None, None);
    Ok(registry.read_node(&roots, wanted).await?)
}

pub(super) async fn override_store(config: &Config) -> Result<Box<dyn OverrideStore>, String> {
    // Overrides do not depend on the node.
    let mut registry: Box<dyn Backend> = backend(config, "", "", None, None);
    Ok(registry.override_store().await?)
}

pub(super) async fn policies(client: &Client) -> Option<Policies> {
    let all = GetOptions::new().with_prefix();
    let found = client
        .kv_client()
        .get(policy::PREFIX, Some(all))
        .await
        .ok()?;
    Some(policy::read(
        found.kvs().iter().map(|pair| (pair.key(), pair.value())),
    ))
}

/// A connection to the store.
pub(super) async fn store(config: &Config) -> Result<Client, String> {
    if config.registry != Registry::Etcd {
        return Err("the registry does not speak etcd's protocol".to_owned());
    }
    let mut connector = Connector::new(config.store.clone());
    let connection = connector
        .connect()
        .await
        .map_err(|error| error.to_string())?;
    Ok(connection.client)
}

/// The message and hint of every command, if nothing answers at the store's address.
pub(super) async fn unanswered(config: &Config) -> Option<String> {
    if config.registry != Registry::Etcd {
        return None;
    }
    let Failure { message, hint, .. } = store_client::channel::unanswered(&config.store).await?;
    Some(format!("{message}\nhint: {}", hint.unwrap_or_default()))
}

/// The message and hint for a store that could not be opened for `reason`.
pub(super) async fn store_error(config: &Config, reason: String) -> String {
    match unanswered(config).await {
        Some(message) => message,
        None if config.registry == Registry::Etcd => format!("{reason}\nhint: {STORE_HINT}"),
        None => reason,
    }
}

/// Reads the values of those `keys` that exist.
pub(super) async fn values(
    client: &Client,
    keys: impl IntoIterator<Item = &String>,
) -> Result<BTreeMap<String, Vec<u8>>, String> {
    let mut found = BTreeMap::new();
    for key in keys {
        let response = client.kv_client().get(key.as_str(), None).await;
        let response = response.map_err(|error| format!("read {key}: {error}"))?;
        if let Some(kv) = response.kvs().first() {
            found.insert(key.clone(), kv.value().to_vec());
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_index_returns_only_the_keys_of_one_record() {
        let keys = (0..100).flat_map(|at| [format!("/a/web-{at}"), format!("/b/eu/web:{at}")]);
        let stored = keys.map(|key| (key, Vec::new())).collect();
        let found = KeyIndex::new(&stored).candidates("web-7", "eu/web:7");
        assert_eq!(
            Vec::from_iter(found.into_keys()),
            ["/a/web-7", "/b/eu/web:7"]
        );
    }
}
