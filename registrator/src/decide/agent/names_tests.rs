//! Several agents around one store. A story is a list of events, each followed by the containers that readers then get by the name.
//!
//! A container is `PROJECT[.SUFFIX][@HOST]`. The project `run` stands for no project, the suffix `label` for `muster.name`, and `client`
//! for one that does not listen. On one host, `@HOST` is ignored.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use catalog::layout::Kind;
use catalog::merged::Shared;
use catalog::names::{self, Entries, Entry};
use catalog::overrides::{Overrides, Target};
use catalog::record::{Record, State};

use super::REMOVED_MAX;
use crate::decide::agent::tests::{SETTINGS, rules, web};
use crate::decide::agent::{
    Action, Agent, Effect, Event, Input, Inspected, NameInput, NameRequest, Now, RegistryRequest,
    Restricted, Summary,
};
use crate::decide::plan::StoredKey;
use crate::decide::status::SavedClaims;
use crate::rules::container::{Container, Run};
use crate::rules::desired::{Rules, evaluate};

const HOLD_MS: u64 = 300_000;
const REGISTRY: &str = "/s/";

#[derive(Default)]
struct Host {
    agent: Option<Agent>,
    containers: BTreeMap<String, Container>,
    file: Option<SavedClaims>,
    is_cut_off: bool,
    /// Its user may neither read nor write the overrides.
    is_denied: bool,
}

#[derive(Default)]
struct World {
    hosts: [Host; 2],
    has_one_host: bool,
    keys: BTreeMap<String, String>,
    inputs: VecDeque<(usize, Input)>,
    now_ms: u64,
    /// What readers have got after each write of the current event.
    seen: Vec<BTreeSet<String>>,
}

fn rules_of(host: usize) -> Rules {
    let mut rules = rules(Kind::Native);
    rules.node = format!("h{host}");
    (rules.names.registry, rules.names.host) = (Some(REGISTRY.into()), rules.node.clone());
    rules.names.hold = Duration::from_millis(HOLD_MS);
    rules
}

fn served<'a>(values: impl Iterator<Item = &'a [u8]>) -> BTreeSet<String> {
    let records: Vec<Record> = values.flat_map(Record::from_json).collect();
    let shared = Shared::of_records(records.iter());
    let served = records.iter().filter(|record| !shared.is_ambiguous(record));
    served
        .map(|record| record.container.clone().unwrap().name)
        .collect()
}

impl World {
    fn now(&self) -> Now {
        Now {
            mono_ms: self.now_ms,
            wall_nanos: self.now_ms.cast_signed() * 1_000_000,
        }
    }

    fn served(&self) -> BTreeSet<String> {
        served(self.keys.values().map(String::as_bytes))
    }

    fn overrides(&self, host: usize) -> Input {
        if self.hosts[host].is_denied {
            return Input::ReadDenied {
                data: Restricted::Overrides,
                reason: "denied".into(),
            };
        }
        Input::Overrides(Overrides::read(
            self.keys
                .iter()
                .map(|(key, value)| (key.as_str(), value.as_bytes())),
        ))
    }

    fn announce_overrides(&mut self) {
        for host in (0..2).filter(|host| !self.hosts[*host].is_cut_off) {
            self.inputs.push_back((host, self.overrides(host)));
        }
    }

    fn connect(&mut self, host: usize) {
        self.hosts[host].is_cut_off = false;
        let own = self
            .keys
            .iter()
            .filter(|(key, _)| key.starts_with(&format!("{REGISTRY}web/h{host}-")));
        let stored = own.map(|(key, value)| {
            (
                key.clone(),
                StoredKey {
                    value: value.clone().into(),
                    mod_revision: 1,
                    leased: true,
                },
            )
        });
        let leased = Input::Leased {
            lease: 1,
            adopted: true,
            stored: stored.collect(),
        };
        self.inputs
            .extend([(host, self.overrides(host)), (host, leased)]);
    }

    fn boot(&mut self, host: usize, has_store: bool) {
        self.hosts[host].agent = Some(Agent::new(rules_of(host), SETTINGS));
        let saved = self.hosts[host].file.clone();
        self.inputs
            .extend(saved.map(|saved| (host, Input::Name(NameInput::Saved(saved)))));
        self.inputs.push_back((host, Input::EngineUp));
        self.hosts[host].is_cut_off = true;
        if has_store {
            self.connect(host);
        }
    }

    fn respond(&mut self, host: usize, effect: Effect) -> Option<Input> {
        let containers = &self.hosts[host].containers;
        Some(match effect {
            Effect::List { token } => {
                let running = containers
                    .values()
                    .filter(|container| container.run == Run::Running);
                let summary = |container: &Container| Summary {
                    id: container.id.clone(),
                    name: container.name.clone(),
                    running: true,
                    fingerprint: String::new(),
                };
                Input::Listed {
                    token,
                    containers: running.map(summary).collect(),
                }
            }
            Effect::Inspect { token, id } => {
                let found = containers.values().find(|container| container.id == id);
                let result = found.map_or(Inspected::NotFound, |container| {
                    Inspected::Found(container.clone().into())
                });
                Input::Inspected { token, id, result }
            }
            Effect::FindListener { id, process, .. } => Input::Name(NameInput::Listens {
                id,
                listens: Some(!process.ends_with("client")),
            }),
            Effect::Registry(RegistryRequest::Commit { token, txn }) => {
                for write in txn.writes {
                    match write.value {
                        Some(value) => self.keys.insert(write.key, value),
                        None => self.keys.remove(&write.key),
                    };
                }
                self.seen.push(self.served());
                Input::Committed { token, revision: 1 }
            }
            Effect::Registry(RegistryRequest::Name(request)) => {
                Input::Name(self.name_request(*request))
            }
            _ => return None,
        })
    }

    fn name_request(&mut self, request: NameRequest) -> NameInput {
        match request {
            NameRequest::Survey { service, .. } => {
                let records = self
                    .keys
                    .values()
                    .flat_map(|value| Record::from_json(value.as_bytes()));
                NameInput::Surveyed {
                    service,
                    records: Some(records.collect()),
                }
            }
            NameRequest::Store {
                service,
                key,
                before,
                entry,
            } => {
                if self
                    .keys
                    .get(&key)
                    .and_then(|value| Entry::from_json(value.as_bytes()))
                    == before
                {
                    match entry {
                        Some(entry) => self.keys.insert(key, entry.to_json()),
                        None => self.keys.remove(&key),
                    };
                    self.announce_overrides();
                }
                NameInput::Stored {
                    service,
                    refusal: None,
                }
            }
        }
    }

    /// Delivers all inputs, and lets this much time pass.
    fn run_for(&mut self, span_ms: u64) {
        let end_ms = self.now_ms + span_ms;
        loop {
            while let Some((host, input)) = self.inputs.pop_front() {
                let (now, mut effects) = (self.now(), Vec::new());
                if let Some(agent) = &mut self.hosts[host].agent {
                    agent.step(now, input, &mut effects);
                }
                for effect in effects {
                    let response = self.respond(host, effect);
                    self.inputs.extend(response.map(|input| (host, input)));
                }
            }
            let deadlines = (0..2)
                .filter_map(|host| Some((self.hosts[host].agent.as_ref()?.next_deadline()?, host)));
            match deadlines.min().filter(|(at_ms, _)| *at_ms <= end_ms) {
                Some((at_ms, host)) => {
                    self.now_ms = self.now_ms.max(at_ms);
                    self.inputs.push_back((host, Input::Tick));
                }
                None => break,
            }
        }
        self.now_ms = end_ms;
    }

    fn start(&mut self, host: usize, name: &str) -> Container {
        self.now_ms += 1;
        let (project, suffix) = name.split_once('.').unwrap_or((name, ""));
        let known = self.hosts[host]
            .containers
            .get(name)
            .map(|container| container.id.clone());
        let mut container = web(
            &known.unwrap_or_else(|| format!("{:012x}", self.now_ms)),
            self.now_ms.cast_signed(),
        );
        (container.name, container.process) = (name.into(), Some(name.into()));
        container.labels.extend(
            (project != "run").then(|| ("com.docker.compose.project".into(), project.into())),
        );
        container
            .labels
            .extend((suffix == "label").then(|| ("muster.name".into(), "web".into())));
        self.hosts[host]
            .containers
            .insert(name.into(), container.clone());
        container
    }

    fn emit(&mut self, host: usize, id: String, action: Action) {
        self.now_ms += 1;
        let event = Event {
            exit_status: None,
            time_nanos: self.now().wall_nanos,
            id,
            action,
        };
        self.inputs.push_back((host, Input::Event(event)));
    }

    fn act(&mut self, verb: &str, target: &str) {
        let (name, host) = target.split_once('@').unwrap_or((target, "0"));
        let host = if self.has_one_host {
            0
        } else {
            host.parse().unwrap()
        };
        match verb {
            "up" => {
                let id = self.start(host, name).id;
                self.emit(host, id, Action::Start);
            }
            "stop" | "down" => {
                let container = self.hosts[host].containers.get_mut(name).unwrap();
                container.run = Run::Stopped;
                let id = container.id.clone();
                self.emit(host, id.clone(), Action::Die);
                if verb == "down" {
                    self.run_for(10);
                    self.hosts[host].containers.remove(name);
                    self.emit(host, id, Action::Destroy);
                }
            }
            // A record as version 0.8 writes it, with that version's key if the project has met another.
            "old" | "old-shared" => {
                let mut rules = rules_of(host);
                if verb == "old-shared" {
                    let key = Target::shared(&rules.node, "web").key();
                    rules.overrides = Overrides::read([(key.as_str(), &b"{}"[..])]);
                    self.keys.insert(key, "{}".into());
                    self.announce_overrides();
                }
                let container = self.start(host, name);
                self.keys
                    .extend(evaluate(&container, &rules, State::Up, "").wanted);
            }
            "off" | "kill" => {
                let agent = self.hosts[host].agent.take();
                self.hosts[host].file =
                    agent.map(|agent| SavedClaims::clone(&agent.status().claims));
                self.keys.retain(|key, _| {
                    verb == "kill" || !key.starts_with(&format!("{REGISTRY}web/h{host}-"))
                });
            }
            "lose-file" => self.hosts[host].file = None,
            "boot" | "boot-alone" => self.boot(host, verb == "boot"),
            "cut" => {
                self.hosts[host].is_cut_off = true;
                self.inputs.push_back((
                    host,
                    Input::StoreDown {
                        reason: "cut".into(),
                        standby: false,
                    },
                ));
            }
            "connect" => self.connect(host),
            "deny" => self.hosts[host].is_denied = true,
            "wait" => self.run_for(HOLD_MS),
            "settle" => self.run_for(15_000),
            "give" => {
                let key = |host: &str| names::key(host, REGISTRY, "web");
                let stored = ["h0", "h1"].into_iter().filter_map(|host| {
                    Some((
                        host.to_owned(),
                        Entry::from_json(self.keys.get(&key(host))?.as_bytes())?,
                    ))
                });
                let mut entries: Entries = stored.collect();
                assert!(names::give(&mut entries, name));
                self.keys.extend(
                    entries
                        .iter()
                        .map(|(host, entry)| (key(host), entry.to_json())),
                );
                self.keys.retain(|key, _| !key.contains("shared:"));
                self.announce_overrides();
            }
            _ => panic!("{verb}"),
        }
    }

    /// Events that `+` joins happen at once. While the expectation stays the same, it must hold after every single write.
    fn tell(&mut self, story: &str) {
        let mut before = self.served();
        for step in story.split(';') {
            let (events, expected) = step.split_once('=').unwrap();
            for event in events.split('+').map(str::trim) {
                let (verb, target) = event.split_once(' ').unwrap_or((event, ""));
                self.act(verb, target);
            }
            self.run_for(1000);
            let expected: BTreeSet<String> =
                expected.split_whitespace().map(str::to_owned).collect();
            let context = format!(
                "at{step} in {story}; one host: {}\n{:#?}",
                self.has_one_host, self.keys
            );
            assert_eq!(self.served(), expected, "{context}");
            for seen in self.seen.drain(..).filter(|_| before == expected) {
                assert_eq!(seen, expected, "for a moment {context}");
            }
            before = expected;
        }
    }

    fn reason_of(&self, name: &str) -> String {
        let mut records = self
            .keys
            .values()
            .flat_map(|value| Record::from_json(value.as_bytes()));
        let record = records
            .find(|record| record.container.as_ref().unwrap().name == name)
            .unwrap();
        format!("{:?}", record.wait().unwrap().reason)
    }
}

fn world(has_one_host: bool, story: &str) -> World {
    let mut world = World {
        has_one_host,
        now_ms: 1_000_000,
        ..World::default()
    };
    world.tell(story);
    world
}

/// Tells the story on one host and on two.
fn everywhere(story: &str) -> [World; 2] {
    [
        world(true, &format!("boot =; {story}")),
        world(false, &format!("boot + boot @1 =; {story}")),
    ]
}

fn assert_waits(story: &str, name: &str, reason: &str) {
    for world in everywhere(story) {
        assert_eq!(world.reason_of(name), reason, "{story}");
    }
}

#[test]
fn a_newcomer_changes_nothing_for_the_owner() {
    everywhere("up prod = prod; up staging@1 = prod; down staging@1 = prod; wait = prod");
    everywhere("up run = run; up staging@1 = run; up run.2@1 = run run.2");
    assert_waits("up prod = prod; up run@1 = prod", "run", "Taken");
}

#[test]
fn a_project_that_has_run_beside_the_owner_never_inherits_the_name() {
    const BOTH: &str = "up prod = prod; up staging@1 = prod";
    everywhere(&format!(
        "{BOTH}; stop prod =; wait =; up prod = prod; down prod =; wait =; wait =; up prod = prod"
    ));
    let story =
        format!("{BOTH}; down staging@1 = prod; down prod =; wait =; wait =; up staging@1 =");
    assert_waits(&story, "staging", "Undecided");
    everywhere(&format!("{story}; up new = new"));
}

#[test]
fn the_hosts_reboot_in_any_order() {
    const BOTH: &str =
        "boot + boot @1 =; up prod = prod; up staging@1 = prod; off + off @1 =; wait =";
    for lost in ["", "lose-file + lose-file @1 +"] {
        world(
            false,
            &format!("{BOTH}; {lost} boot @1 =; wait =; boot = prod"),
        );
        world(
            false,
            &format!("{BOTH}; {lost} boot = prod; boot @1 = prod"),
        );
        world(
            true,
            &format!(
                "boot =; up prod = prod; up staging = prod; off + stop prod + up staging =; {lost} boot =; wait =; up prod = prod"
            ),
        );
    }
}

#[test]
fn a_stopped_owner_or_a_silent_host_frees_nothing() {
    everywhere("up prod = prod; stop prod =; wait =; up staging@1 =; wait =; up prod = prod");
    everywhere(
        "up prod = prod; stop prod =; kill + lose-file + boot =; wait =; up staging@1 =; wait =",
    );
    world(
        false,
        "boot + boot @1 =; up prod = prod; off =; wait =; up staging@1 =; wait =; boot = prod",
    );
}

#[test]
fn a_removed_owner_keeps_the_name_for_the_hold() {
    assert_waits(
        "up prod = prod; down prod =; up staging@1 =",
        "staging",
        "Held",
    );
    everywhere(
        "up prod = prod; down prod =; up staging@1 =; up prod = prod; wait = prod; down prod =; wait =",
    );
    everywhere(
        "up prod = prod; up prod.2@1 = prod prod.2; down prod = prod.2; wait = prod.2; up new = prod.2; stop prod.2@1 =; wait =",
    );
}

#[test]
fn a_new_project_gets_a_free_name_and_keeps_it() {
    assert_waits(
        "up old = old; down old =; up new@1 =; wait = new; up old = new; wait = new",
        "old",
        "Former",
    );
    assert_waits(
        "up old = old; down old =; wait =; up new@1 = new; up old = new",
        "old",
        "Former",
    );
    everywhere("up old = old; down old =; up job@1 =; down job@1 =; wait =; up new = new");
}

#[test]
fn an_operator_gives_the_name_to_another_project() {
    assert_waits(
        "up prod = prod; up next@1 = prod; give next = next; wait = next",
        "prod",
        "Taken",
    );
    everywhere(
        "up old = old; down old =; up new@1 =; give new = new; up old = new; down new@1 =; wait =",
    );
}

#[test]
fn of_two_projects_that_start_at_once_one_gets_the_name() {
    everywhere("up a + up b@1 = a; wait = a; stop a =; wait =");
    world(
        false,
        "boot + boot @1 =; up b + up a@1 = a; wait = a; stop a@1 =; wait =",
    );
}

#[test]
fn a_label_displaces_the_owner_for_as_long_as_it_exists() {
    const DISPLACED: &str = "up prod = prod; up blue.label@1 = blue.label";
    assert_waits(DISPLACED, "prod", "Displaced");
    everywhere(&format!(
        "{DISPLACED}; up blue@1 = blue.label blue; wait = blue.label blue; down blue.label@1 = prod"
    ));
    everywhere(
        "up blue.label = blue.label; up green.label@1 = blue.label green.label; up staging = blue.label green.label",
    );
    everywhere("up prod.label = prod.label; stop prod.label =; up staging@1 =; wait =");
    everywhere("up prod.label = prod.label; down prod.label =; up prod = prod");
    for newcomer in ["staging", "run"] {
        let story = format!(
            "up run.label = run.label; up {newcomer}@1 = run.label; down run.label =; wait ="
        );
        everywhere(&story);
    }
}

#[test]
fn a_container_that_does_not_listen_claims_nothing() {
    everywhere("up run.client = run.client; settle = run.client; up prod@1 = prod");
    everywhere("up run.client = run.client; up prod@1 = run.client; settle = prod");
    everywhere("up run.client = run.client; stop run.client =; up prod@1 = prod");
    everywhere(
        "up prod@1 = prod; up run.client = prod; down run.client = prod; down prod@1 =; wait =; up run = run",
    );
    everywhere(
        "up run = run; down run =; wait =; up run.client = run.client; settle = run.client; up prod@1 = prod",
    );
}

#[test]
fn without_the_store_the_owner_keeps_the_name_and_a_newcomer_waits() {
    let local = |world: &World| {
        served(
            world.hosts[0]
                .agent
                .as_ref()
                .unwrap()
                .status()
                .records
                .iter()
                .map(|json| &**json),
        )
    };
    for (story, expected) in [
        ("cut = prod; up staging = prod", Some("prod")),
        (
            "up staging = prod; off + up prod + boot-alone =",
            Some("prod"),
        ),
        ("up staging = prod; off + stop prod + boot-alone =", None),
        ("off + stop prod + boot-alone =; up new =", None),
    ] {
        let world = world(true, &format!("boot =; up prod = prod; {story}"));
        assert_eq!(
            local(&world),
            expected.map(str::to_owned).into_iter().collect(),
            "{story}"
        );
    }
    world(
        true,
        "boot =; up prod = prod; cut = prod; up staging = prod; connect = prod",
    );
}

#[test]
fn the_first_format_of_the_file_names_the_owner() {
    const ENTRY: &str = r#"{"version":1,"decisions":0,"serial":2,"claims":[{"project":"prod","since":1,"containers":["c1"],"owned":true}]}"#;
    let file = format!(r#"{{"own":{{"web":{ENTRY}}},"stored":{{"web":{{"h0":{ENTRY}}}}}}}"#);
    let mut world = world(true, "settle =");
    world.hosts[0].file = Some(serde_json::from_str(&file).unwrap());
    world.tell("boot =; up staging =; up prod = prod");
}

#[test]
fn a_missing_right_costs_the_owner_nothing() {
    for denied in ["deny", "deny @1", "deny + deny @1"] {
        for has_one_host in [true, false] {
            let second = if has_one_host { "" } else { "+ boot @1" };
            let story = "up prod = prod; up staging@1 = prod; wait = prod; up prod = prod; kill + lose-file + boot = prod";
            world(
                has_one_host,
                &format!("{denied} + boot {second} =; {story}"),
            );
        }
    }
}

#[test]
fn the_first_owner_is_the_project_that_readers_served_before_the_upgrade() {
    for (before, served) in [
        ("old run + old prod@1", "prod"),
        ("old run + old run.2@1", "run run.2"),
        ("old run.label + old prod@1", "run.label prod"),
        ("old run + old run.label@1", "run run.label"),
        ("old-shared staging + old prod.label@1", "prod.label"),
        ("old-shared staging + old-shared prod@1", ""),
        ("old-shared staging", ""),
    ] {
        for (first, second) in [("", "@1"), ("@1", "")] {
            let upgrade = format!(
                "{before} = {served}; boot {first} = {served}; wait = {served}; boot {second} = {served}"
            );
            world(
                false,
                &format!("{upgrade}; wait = {served}; up new@1 = {served}"),
            );
        }
        world(
            true,
            &format!("{before} = {served}; boot = {served}; up new = {served}"),
        );
        world(true, &format!("{before} + off =; boot = {served}"));
    }
    world(
        false,
        "old-shared staging + old-shared prod@1 + boot + boot @1 =; give prod = prod",
    );
}

#[test]
fn a_host_that_is_not_upgraded_yet_neither_loses_nor_takes_a_name() {
    world(
        false,
        "old prod + boot @1 = prod; up staging@1 = prod; boot = prod",
    );
    world(
        false,
        "old run + boot @1 = run; up staging@1 = run; boot = run",
    );
    world(
        false,
        "boot =; up prod = prod; old-shared staging@1 = prod; boot @1 = prod; stop prod =; wait =",
    );
}

#[test]
fn a_plain_container_that_only_its_own_host_saw_before_the_upgrade_stays_in_that_hosts_templates() {
    let mut world = world(false, "old run + old prod@1 = prod");
    for value in world.keys.values_mut() {
        let mut record = Record::from_json(value.as_bytes()).unwrap();
        record.origin.get_or_insert_default().unpublished = true;
        *value = record.to_json();
    }
    world.tell("boot = prod; boot @1 = prod; wait = prod");
    let local = world
        .keys
        .iter()
        .filter(|(key, _)| key.contains("/web/h0-"));
    assert_eq!(
        served(local.map(|(_, value)| value.as_bytes())),
        ["run".to_owned()].into()
    );
}

#[test]
fn a_host_that_joins_another_store_yields_to_its_owner() {
    let mut world = world(false, "boot =; up lab = lab; off =");
    world.keys.clear();
    world.tell("boot @1 =; up prod@1 = prod; boot = prod");
}

#[test]
fn a_host_forgets_the_oldest_of_many_removed_projects() {
    let mut world = world(true, "boot =; up prod = prod");
    for job in 0..REMOVED_MAX + 10 {
        for verb in ["up", "down"] {
            world.act(verb, &format!("job{job}"));
            world.run_for(1);
        }
    }
    world.tell("settle = prod");
    let entry =
        Entry::from_json(world.keys[&names::key("h0", REGISTRY, "web")].as_bytes()).unwrap();
    assert_eq!(entry.claims.len(), REMOVED_MAX + 1);
    assert_eq!(
        [&entry.claims[0].project, &entry.claims[1].project],
        ["prod", "job10"]
    );
}
