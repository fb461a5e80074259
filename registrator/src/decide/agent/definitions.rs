//! Follows what route labels refer to: the store's policies, and the middlewares and snippets of the engine's containers.
//! Until both have been read, a container that refers to them keeps the routes of its stored records.

use std::collections::BTreeMap;
use std::sync::Arc;

use catalog::record::Record;
use catalog::route::Route;

use super::Agent;
use super::effect::Effect;
use super::input::{Now, Restricted};
use super::stored::CompactStoredKey;
use crate::rules::container::{Container, Port};
use crate::rules::desired::{Conditions, Evaluation, Rules, evaluate_at, evaluate_with_routes};
use crate::rules::routes::policy::{Policies, References};

impl Agent {
    pub(super) fn policies_changed(
        &mut self,
        now: Now,
        policies: Policies,
        effects: &mut Vec<Effect>,
    ) {
        self.denied.remove(&Restricted::Policies);
        let definitions = &mut self.rules.context.definitions;
        let was_in_doubt = std::mem::take(&mut definitions.lacks_policies);
        if definitions.policies != policies {
            definitions.policies = policies;
            self.evaluate_all(now, effects);
        } else if was_in_doubt {
            self.evaluate_where(now, effects, |references| references.is_in_doubt);
        }
    }

    /// Notes what a container defines for the others. As in Traefik, only a running one counts.
    pub(super) fn share_definitions(&mut self, id: &str, container: Option<&Container>) {
        let is_running = self
            .containers
            .get(id)
            .is_some_and(|tracked| tracked.is_running());
        let labels = container
            .filter(|_| is_running)
            .map(|container| &container.labels);
        let env = container.map_or(&[][..], |container| &container.env);
        self.changed_definitions
            .extend(self.rules.context.share(id, labels, env));
    }

    /// Evaluates the containers whose definitions have changed in this step, or have become certain.
    pub(super) fn follow_definitions(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let is_certain =
            self.synced && std::mem::take(&mut self.rules.context.definitions.lacks_containers);
        let changed = std::mem::take(&mut self.changed_definitions);
        if is_certain || !changed.is_empty() {
            self.evaluate_where(now, effects, |references| {
                (is_certain && references.is_in_doubt) || !references.names.is_disjoint(&changed)
            });
        }
    }

    /// Called when the stored records have been read.
    pub(super) fn keep_stored_routes(&mut self, now: Now, effects: &mut Vec<Effect>) {
        self.evaluate_where(now, effects, |references| references.is_in_doubt);
    }

    fn evaluate_where(
        &mut self,
        now: Now,
        effects: &mut Vec<Effect>,
        is_affected: impl Fn(&References) -> bool,
    ) {
        let all = self.containers.iter();
        let affected = all.filter(|(_, tracked)| {
            tracked
                .evaluation
                .references
                .as_deref()
                .is_some_and(&is_affected)
        });
        for id in affected.map(|(id, _)| Arc::clone(id)).collect::<Vec<_>>() {
            self.evaluate(now, &id, effects);
        }
    }
}

/// Evaluates a container, with its stored routes if its definitions are in doubt. Without stored routes, it fails while
/// another container may still bring a definition.
pub(super) fn evaluate_in_doubt(
    container: &Container,
    rules: &Rules,
    conditions: Conditions<'_>,
    stored: &BTreeMap<Arc<str>, CompactStoredKey>,
) -> Result<Evaluation, Box<References>> {
    let evaluation = evaluate_at(container, rules, conditions);
    if !evaluation.references.is_in_doubt {
        return Ok(evaluation);
    }
    let values = evaluation
        .wanted
        .keys()
        .filter_map(|key| stored.get(key.as_str()));
    let records = values.filter_map(|stored| Record::from_json(&stored.value).ok());
    let kept: BTreeMap<Port, Vec<Route>> = records
        .filter_map(|record| routes_of(record, container))
        .collect();
    match kept.is_empty() {
        true if evaluation.references.awaits_containers => Err(Box::new(evaluation.references)),
        true => Ok(evaluation),
        false => Ok(evaluate_with_routes(
            container,
            rules,
            conditions,
            Some(kept),
        )),
    }
}

fn routes_of(record: Record, container: &Container) -> Option<(Port, Vec<Route>)> {
    let port = Port {
        number: record.container.filter(|own| own.id == container.id)?.port,
        proto: record.proto,
    };
    // The owners are marked again.
    let routes = record.routes.into_iter().map(|route| Route {
        owned_by: None,
        ..route
    });
    Some((port, routes.collect()))
}

#[cfg(test)]
mod tests {
    use catalog::layout::Kind;

    use super::*;
    use crate::decide::agent::tests::{SETTINGS, rules, web};
    use crate::decide::agent::{Action, Event, Input, Inspected, RegistryRequest, Summary};
    use crate::decide::plan::StoredKey;
    use crate::rules::routes::policy;

    /// An agent with the container `a`, which uses a middleware, and `b`, which defines `lan`.
    struct Host {
        agent: Agent,
        middleware: &'static str,
        stored: BTreeMap<String, StoredKey>,
        /// The route of `a` in each write.
        written: Vec<String>,
    }

    impl Host {
        fn start(
            middleware: &'static str,
            stored: BTreeMap<String, StoredKey>,
            policies: Input,
        ) -> Self {
            let mut rules = rules(Kind::Native);
            rules.context = crate::rules::routes::Context::for_all_proxies();
            rules.context.definitions.lacks_policies = true;
            let leased = Input::Leased {
                lease: 7,
                adopted: true,
                stored: stored.clone().into_iter().collect(),
            };
            let mut host = Self {
                agent: Agent::new(rules, SETTINGS),
                middleware,
                stored,
                written: Vec::new(),
            };
            for input in [policies, leased, Input::EngineUp] {
                host.step(input);
            }
            host
        }

        fn container(&self, id: &str) -> Container {
            let labels: &[_] = match id {
                "a" => &[
                    ("routers.a.rule", "Host(`a.test`)"),
                    ("routers.a.middlewares", self.middleware),
                ],
                _ => &[("middlewares.lan.ipallowlist.sourcerange", "10.0.0.0/8")],
            };
            let labels = labels
                .iter()
                .map(|(key, value)| (format!("traefik.http.{key}"), (*value).to_owned()));
            Container {
                labels: labels.collect(),
                ..web(id, 0)
            }
        }

        /// Answers each request at once, so `a` is evaluated and written before `b` is known.
        fn step(&mut self, input: Input) {
            let mut effects = Vec::new();
            self.agent.step(Now::default(), input, &mut effects);
            for effect in effects {
                let input = match effect {
                    Effect::List { token } => {
                        let summary = |id: &str| Summary {
                            id: id.to_owned(),
                            name: id.to_owned(),
                            running: true,
                            fingerprint: String::new(),
                        };
                        let containers = ["a", "b"].map(summary).into();
                        Input::Listed { token, containers }
                    }
                    Effect::Inspect { token, id } => {
                        let result = Inspected::Found(Box::new(self.container(&id)));
                        Input::Inspected { token, id, result }
                    }
                    Effect::Registry(RegistryRequest::Commit { token, txn }) => {
                        for write in txn.writes {
                            let value = write.value.unwrap_or_default().into_bytes();
                            let routes = Record::from_json(&value).map(|record| record.routes);
                            self.written
                                .extend(routes.iter().flatten().map(Route::notes));
                            let key = StoredKey {
                                value,
                                mod_revision: 1,
                                leased: true,
                            };
                            self.stored.insert(write.key, key);
                        }
                        Input::Committed { token, revision: 1 }
                    }
                    _ => continue,
                };
                self.step(input);
            }
        }
    }

    fn policies(value: Option<&str>) -> Input {
        let stored = value.map(|value| (&b"/muster/policies/p"[..], value.as_bytes()));
        Input::Policies(policy::read(stored))
    }

    fn denied() -> Input {
        Input::ReadDenied {
            data: Restricted::Policies,
            reason: "denied".to_owned(),
        }
    }

    #[test]
    fn a_route_follows_its_policy_and_stays_as_it_is_while_that_cannot_be_read() {
        let mut host = Host::start("p@file", BTreeMap::new(), denied());
        host.step(policies(Some(r#"{"options":{"allow":"10.0.0.1"}}"#)));
        host.step(denied());
        assert_eq!(host.written, [" (closed)", " (IP allowlist)"]);

        let mut restarted = Host::start("p@file", host.stored, denied());
        assert_eq!(restarted.written, [""; 0]);
        restarted.step(policies(None));
        assert_eq!(restarted.written, [" (closed)"]);
    }

    #[test]
    fn a_middleware_of_another_container_counts_from_the_first_write_until_that_one_is_removed() {
        let host = Host::start("lan@docker", BTreeMap::new(), policies(None));
        assert_eq!(host.written, [" (IP allowlist)"]);

        let mut restarted = Host::start("lan@docker", host.stored, policies(None));
        assert_eq!(restarted.written, [""; 0]);
        restarted.step(Input::Event(Event {
            exit_status: None,
            time_nanos: 1,
            id: "b".to_owned(),
            action: Action::Destroy,
        }));
        assert_eq!(restarted.written, [" (closed)"]);
    }
}
