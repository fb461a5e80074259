//! Plays the life of a simulated host to the agent, and compares the warnings with what an operator would expect. The single
//! cases are in `alerts.txt`.

#[path = "alerts_tests.rs"]
mod alerts;
#[path = "protected_tests.rs"]
mod protected;

use std::collections::BTreeSet;

use catalog::agent::Registrator;
use catalog::expected::{self, Expectations as SavedList};
use catalog::layout::Kind as Layout;
use catalog::overrides::Overrides;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use super::*;
use crate::decide::agent::tests::{SETTINGS, rules, web};
use crate::decide::agent::{Agent, Effect, Input, Inspected, Summary};
use crate::rules::container::{Binding, PODMAN_VARIABLE, Port};
use crate::rules::setup::Exit;

/// All containers have the same image. The name says how one is run.
fn described(name: &str, id: &str) -> Container {
    let mut container = web(id, 0);
    let mut label = |key: &str, value: &str| container.labels.insert(key.into(), value.into());
    if name.contains("site") {
        let route = format!("{}.test", name.trim_end_matches("-replica"));
        label("muster.route", &route);
    }
    if name.contains("weightless") {
        label("muster.weight", "0");
    }
    if name.contains("closed") {
        label("muster.route.allow", "nobody");
    }
    if name.contains("protected") {
        label("muster.route.allow", "::1");
    }
    if name.contains("compose") {
        label("com.docker.compose.project", "shop");
        label("com.docker.compose.service", name);
        label(
            "com.docker.compose.oneoff",
            if name.contains("run") {
                "True"
            } else {
                "False"
            },
        );
    }
    if name.contains("hook") {
        label("com.docker.compose.hook", "pre_start");
    }
    if name.contains("disabled") {
        label("muster.enable", "false");
    }
    container.exposed.retain(|_| !name.contains("worker"));
    container.name = name.into();
    container.process = Some("visible".into());
    container.setup.is_auto_removed = name.contains("rm");
    container.setup.is_interactive = name.contains("tty");
    if name.contains("always") {
        container.setup.restart = Restart::Always;
    }
    if name.contains("published") {
        let binding = Binding {
            address: [0, 0, 0, 0].into(),
            port: 8888,
        };
        container.published = [(Port::parse("80").unwrap(), vec![binding])].into();
    }
    container
}

#[derive(Default)]
struct Host {
    /// `None` while muster is off.
    agent: Option<Agent>,
    /// By name.
    containers: BTreeMap<String, Container>,
    /// The engine's events since its start.
    events: Vec<Event>,
    saved: Vec<Expected>,
    saved_logins: expected::OwnLogins,
    overrides: BTreeMap<String, String>,
    /// The containers that do not listen, by name.
    deaf: BTreeSet<String>,
    has_rebooted: bool,
    is_shutting_down: bool,
    is_podman: bool,
    created: usize,
    now: Now,
}

impl Host {
    fn new(is_podman: bool) -> Self {
        let mut host = Self {
            is_podman,
            ..Self::default()
        };
        host.wait(1000);
        host.start_muster();
        host
    }

    fn step(&mut self, input: Input) {
        let Some(agent) = &mut self.agent else { return };
        let mut effects = Vec::new();
        agent.step(self.now, input, &mut effects);
        for effect in effects {
            let mut all = self.containers.values();
            let answer = match effect {
                Effect::Inspect { token, id } => {
                    let result = match all.find(|container| container.id == id) {
                        _ if self.is_shutting_down => Inspected::Failed("refused".into()),
                        Some(container) => Inspected::Found(Box::new(container.clone())),
                        None => Inspected::NotFound,
                    };
                    Input::Inspected { token, id, result }
                }
                Effect::List { token } => {
                    let listed =
                        all.filter(|container| container.run != Run::Stopped)
                            .map(|container| Summary {
                                id: container.id.clone(),
                                name: container.name.clone(),
                                running: container.run == Run::Running,
                                fingerprint: String::new(),
                            });
                    Input::Listed {
                        token,
                        containers: listed.collect(),
                    }
                }
                Effect::CheckPorts { token, check } => {
                    let is_deaf = all.any(|container| {
                        container.id == check.id && self.deaf.contains(&container.name)
                    });
                    let dead = is_deaf.then(|| crate::decide::agent::DeadPort {
                        number: 80,
                        reason: "listens on no TCP port".to_owned(),
                        fix: None,
                    });
                    Input::PortsChecked {
                        token,
                        check,
                        dead: dead.into_iter().collect(),
                    }
                }
                _ => continue,
            };
            self.step(answer);
        }
    }

    /// Lets time pass, in which the timers and the shell do their work.
    fn wait(&mut self, ms: u64) {
        let end_ms = self.now.mono_ms + ms;
        if !self.is_shutting_down {
            self.step(Input::EngineAccepted {
                attempt_nanos: self.now.wall_nanos,
            });
        }
        while self.now.mono_ms < end_ms {
            let due_ms = self.agent.as_ref().and_then(Agent::next_deadline);
            self.now.mono_ms = due_ms.unwrap_or(end_ms).clamp(self.now.mono_ms + 1, end_ms);
            self.now.wall_nanos = self.now.mono_ms as i64 * 1_000_000;
            self.step(Input::Tick);
        }
    }

    fn emit(&mut self, id: &str, action: Action, exit_status: Option<i64>) {
        self.now.wall_nanos += 1;
        let event = Event {
            time_nanos: self.now.wall_nanos,
            id: id.into(),
            action,
            exit_status,
        };
        if !(self.is_podman && matches!(action, Action::Stop | Action::Kill { .. })) {
            self.events.push(event.clone());
            self.step(Input::Event(event));
        }
    }

    fn start_muster(&mut self) {
        self.agent = Some(Agent::new(rules(Layout::Native), SETTINGS));
        self.step(Input::OwnLogins(self.saved_logins.clone()));
        self.step(Input::EngineUp);
        self.send_overrides();
        let stopped = self
            .containers
            .values()
            .filter(|container| container.run == Run::Stopped);
        let recalled = Recalled {
            expected: std::mem::take(&mut self.saved),
            stopped: stopped.cloned().collect(),
            events: self.events.clone(),
            has_rebooted: std::mem::take(&mut self.has_rebooted),
        };
        self.step(Input::Recalled(Box::new(recalled)));
    }

    fn expected(&self) -> Vec<Expected> {
        let expected = self.agent.as_ref().unwrap().status().expected.unwrap();
        expected
            .iter()
            .map(|saved| Expected::clone(saved))
            .collect()
    }

    fn stop_muster(&mut self) {
        self.saved_logins = (*self.agent.as_ref().unwrap().status().own_logins).clone();
        let json = serde_json::to_vec(&self.expected()).unwrap();
        (self.saved, self.agent) = (serde_json::from_slice(&json).unwrap(), None);
    }

    fn send_overrides(&mut self) {
        let all = self
            .overrides
            .iter()
            .map(|(key, value)| (key.as_str(), value.as_bytes()));
        self.step(Input::Overrides(Overrides::read(all)));
    }

    fn is_running(&self, name: &str) -> bool {
        self.containers
            .get(name)
            .is_some_and(|container| container.run == Run::Running)
    }

    fn create(&mut self, name: &str) -> &mut Container {
        self.created += 1;
        let mut container = described(
            name,
            &format!("{:020}", self.created)
                .chars()
                .rev()
                .collect::<String>(),
        );
        container
            .env
            .extend(self.is_podman.then(|| PODMAN_VARIABLE.to_owned()));
        container.run = Run::Stopped;
        self.containers.entry(name.into()).or_insert(container)
    }

    fn start(&mut self, name: &str) {
        let started_nanos = Some(self.now.wall_nanos);
        let container = self.create(name);
        (container.run, container.started_nanos, container.setup.exit) =
            (Run::Running, started_nanos, None);
        let id = container.id.clone();
        self.emit(&id, Action::Start, None);
    }

    fn exit(&mut self, name: &str, run: Run, status: i64, signal: Option<i32>, is_stop: bool) {
        let id = self.containers[name].id.clone();
        if let Some(signal) = signal {
            self.emit(&id, Action::Kill { signal }, None);
        }
        let container = self.containers.get_mut(name).unwrap();
        container.run = run;
        container.setup.exit = Some(Exit {
            status,
            fault: None,
            at_nanos: Some(self.now.wall_nanos),
        });
        // The engine is faster than the agent's inspection.
        let is_removed = container.setup.is_auto_removed && self.containers.remove(name).is_some();
        let action = if (1..128).contains(&status) {
            Action::Fail
        } else {
            Action::Die
        };
        self.emit(&id, action, Some(status));
        if is_stop {
            self.emit(&id, Action::Stop, None);
        }
        if is_removed {
            self.emit(&id, Action::Destroy, None);
        }
    }

    fn stop_engine(&mut self) {
        self.is_shutting_down = true;
        for name in self.containers.keys().cloned().collect::<Vec<_>>() {
            if self.is_running(&name) {
                self.exit(&name, Run::Stopped, 0, Some(15), true);
            }
        }
        self.events.clear();
    }

    /// `word` is `VERB` or `VERB=NUMBER`.
    fn play(&mut self, name: &str, word: &str) {
        let (verb, number) = word.split_once('=').unwrap_or((word, "0"));
        let number: i64 = number.parse().unwrap();
        match verb {
            "wait" => self.wait(number as u64 * 1000),
            "start" => self.start(name),
            "run" => ["start", "wait=11"]
                .iter()
                .for_each(|word| self.play(name, word)),
            "exit" => self.exit(name, Run::Stopped, number, None, false),
            "restarting" => self.exit(name, Run::Restarting, number, None, false),
            "kill" => self.exit(name, Run::Stopped, 137, Some(9), false),
            "stop" => self.exit(name, Run::Stopped, number, Some(15), true),
            "remove" => {
                if self.is_running(name) {
                    self.play(name, "kill");
                }
                if let Some(container) = self.containers.remove(name) {
                    self.emit(&container.id, Action::Destroy, None);
                }
            }
            "create" => {
                let container = self.create(name).clone();
                self.step(Input::Unstarted(Box::new(container)));
            }
            "prune" => {
                let stopped = self
                    .containers
                    .extract_if(.., |_, container| container.run == Run::Stopped);
                for (_, container) in stopped.collect::<Vec<_>>() {
                    self.emit(&container.id, Action::Destroy, None);
                }
                self.emit("", Action::Prune, None);
            }
            "attach" => {
                let id = self.create(name).id.clone();
                self.emit(&id, Action::Attach, None);
            }
            "pause" => {
                let container = self.create(name);
                container.run = Run::Paused;
                let id = container.id.clone();
                self.emit(&id, Action::Pause, None);
            }
            "mistype" => {
                let labels = &mut self.create(name).labels;
                let route = labels.remove("muster.route").unwrap();
                labels.insert("muster.rout".into(), route);
            }
            "healthy" | "unhealthy" => {
                let container = self.create(name);
                container.health = Some(if verb == "healthy" {
                    Health::Healthy
                } else {
                    Health::Unhealthy
                });
                let id = container.id.clone();
                self.emit(&id, Action::Health, None);
            }
            "rename" => {
                let container = self.create(name);
                container.name = "renamed".into();
                let id = container.id.clone();
                self.emit(&id, Action::Rename, None);
            }
            "deaf" => drop(self.deaf.insert(name.into())),
            "listen" => drop(self.deaf.remove(name)),
            "drain" | "drain-host" => {
                let target = if verb == "drain" {
                    format!("container/n/{name}")
                } else {
                    "node/n".to_owned()
                };
                self.overrides.insert(
                    format!("/muster/overrides/{target}"),
                    r#"{"state":"draining"}"#.into(),
                );
                self.send_overrides();
            }
            "undrain" => {
                self.overrides.clear();
                self.send_overrides();
            }
            "off" => self.stop_muster(),
            "on" => self.start_muster(),
            "engine-off" | "engine" => {
                self.stop_engine();
                self.step(Input::EngineDown {
                    reason: "gone".into(),
                });
                if verb == "engine" {
                    self.is_shutting_down = false;
                    self.step(Input::EngineUp);
                }
            }
            // With 1, muster still sees how the engine stops the containers.
            "reboot" => {
                if number == 1 {
                    self.stop_engine();
                }
                self.stop_muster();
                self.stop_engine();
                (self.has_rebooted, self.is_shutting_down) = (true, false);
                self.start_muster();
            }
            _ => panic!("{word}"),
        }
        self.wait(500);
    }

    fn keys(&self) -> verdict::Keys {
        let (status, mut keys) = (
            self.agent.as_ref().unwrap().status(),
            verdict::Keys::default(),
        );
        for record in &status.records {
            keys.add("/services/", record, 1);
        }
        keys.registrators.push(Registrator {
            node: status.node,
            withheld: status.withheld,
            unrouted: status.unrouted,
            report: Some(Box::new(status.report)),
            ..Registrator::default()
        });
        keys
    }

    /// The hint of each warning, by the name of its container.
    fn warnings(&self) -> BTreeMap<String, String> {
        let findings = verdict::judge(&self.keys()).findings.into_iter();
        let name = |subject: &str| {
            subject
                .trim_start_matches("n/")
                .trim_end_matches(".test")
                .to_owned()
        };
        findings
            .filter(verdict::Finding::is_warning)
            .map(|finding| (name(&finding.subject), finding.hint))
            .collect()
    }
}

fn lived(is_podman: bool, name: &str, words: &str) -> Host {
    let mut host = Host::new(is_podman);
    words.split(' ').for_each(|word| host.play(name, word));
    host
}

#[test]
fn the_trace_of_a_held_route_names_the_mistyped_label_of_its_new_container() {
    let mut keys = lived(false, "site", "run stop=0 remove mistype run").keys();
    let lock = br#"{"service":"web"}"#;
    keys.add("/muster/routes/services/site.test/", lock, 1);
    let found = verdict::judge(&keys);
    let trace = found.trace(&found.routes["site.test/"]).text;
    assert!(
        trace.contains("muster.rout:") && !trace.contains("ctl del"),
        "{trace}"
    );
}

#[test]
fn a_successful_job_in_the_list_of_version_0_6_is_forgotten() {
    for (end, count) in [
        ("has stopped with status 0", 0),
        ("has stopped with status 1", 1),
    ] {
        let mut host = lived(false, "rm-published", "run exit=1 off");
        host.saved[0].end = Some(end.to_owned());
        host.events.clear();
        host.start_muster();
        assert_eq!(
            (host.warnings().len(), host.expected().len()),
            (count, count)
        );
    }
}

#[test]
fn a_prune_of_many_containers_keeps_the_warning_of_the_oldest() {
    let mut host = lived(false, "site", "run exit=1 wait=900");
    for number in 0..3 * RECENT_MAX {
        for word in ["start", "exit=0"] {
            host.play(&format!("task-{number}"), word);
        }
    }
    host.play("site", "prune");
    assert_eq!(host.warnings().into_keys().collect::<Vec<_>>(), ["site"]);
}

#[test]
fn the_errors_of_a_removed_site_stay_intended_after_a_restart() {
    let mut keys = lived(false, "site", "run remove off on").keys();
    keys.add(
        "/muster/routes/services/site.test/",
        br#"{"service":"web"}"#,
        1,
    );
    let found = verdict::judge(&keys);
    assert!(found.routes["site.test/"].is_intended());
}

#[test]
fn an_unrelated_container_with_the_same_image_does_not_replace_that_of_a_lost_host() {
    let list = SavedList {
        node: "h2".into(),
        registry: "/services/".into(),
        containers: lived(false, "database", "run").expected(),
        ..SavedList::default()
    };
    let mut keys = lived(false, "blog", "run").keys();
    keys.add(&expected::key("h2"), &serde_json::to_vec(&list).unwrap(), 1);
    assert!(verdict::judge(&keys).findings[0].is_warning());
}

#[test]
fn the_short_list_of_the_last_version_makes_a_dead_container_expected() {
    let mut host = lived(false, "site", "off run exit=137");
    host.saved = vec![Expected {
        id: host.containers["site"].id.clone(),
        ..Expected::default()
    }];
    host.events.clear();
    host.start_muster();
    assert!(host.warnings().contains_key("site"));
}

#[test]
fn previews_and_jobs_that_come_and_go_leave_no_warning_and_no_growth() {
    let mut host = lived(false, "site", "run exit=1");
    for number in 0..600 {
        let (name, words) = match number % 5 {
            0 => ("compose-site", "start stop=1 remove"),
            1 => ("rm-site", "start remove"),
            2 => ("rm-compose-run-worker", "start exit=1"),
            3 => ("rm-published", "start wait=11 exit=0"),
            _ => ("rm-job", "start exit=0"),
        };
        words
            .split(' ')
            .for_each(|word| host.play(&format!("{name}-{number}"), word));
        // No store answers here, so the agent would keep each container for its pending write.
        host.agent.as_mut().unwrap().containers.clear();
        host.events.clear();
        host.wait(30_000);
    }
    assert_eq!(host.warnings().into_keys().collect::<Vec<_>>(), ["site"]);
    assert_eq!(host.expected().len(), 1);
    assert!(host.agent.unwrap().expectations.by_id.len() <= 2 * RECENT_MAX);
}

#[test]
fn among_500_old_containers_the_dead_site_is_kept() {
    let mut host = lived(false, "site", "run exit=1 off");
    for number in 0..500 {
        ["start", "exit=1"]
            .iter()
            .for_each(|word| host.play(&format!("site-{number}"), word));
    }
    host.start_muster();
    assert_eq!(host.warnings().into_keys().collect::<Vec<_>>(), ["site"]);
    assert!(host.agent.unwrap().expectations.by_id.len() <= ENTRIES_MAX);
}

/// The model knows only whether the operator wants a container to run.
fn compare_with_model(is_podman: bool, choices: &[(usize, usize, usize)]) {
    const NAMES: [&str; 6] = [
        "site",
        "other-site",
        "rm-site",
        "compose-site",
        "compose-worker",
        "always-worker",
    ];
    let (mut host, mut wanted, mut story) = (Host::new(is_podman), BTreeSet::new(), Vec::new());
    for &(name, action, variant) in choices {
        let name = NAMES[name];
        let (is_running, exists) = (host.is_running(name), host.containers.contains_key(name));
        // On Podman, only the status tells a stop from a crash. A worker that exits with 0 may be a job.
        let (stop, crash) = if is_podman {
            ([0, 2, 137, 143][variant], [1, 3, 134, 139][variant])
        } else {
            (
                [0, 1, 2, 143][variant],
                [i64::from(name == "compose-worker"), 2, 137, 143][variant],
            )
        };
        let (words, is_wanted) = match action {
            0..=2 if !is_running => ("run".to_owned(), Some(true)),
            3 if is_running => (format!("stop={stop}"), Some(false)),
            4 if exists => ("remove".to_owned(), Some(false)),
            5 if is_running => (format!("exit={crash}"), None),
            6 if is_running && name.contains("compose") => {
                (format!("stop={stop} remove create"), None)
            }
            7 if !exists => ("drain undrain".to_owned(), Some(false)),
            8 if is_running => (format!("off stop={stop} on"), Some(false)),
            9 if is_running => (format!("off exit={crash} on"), None),
            10 if is_running => (format!("stop={stop} run"), None),
            11 => ("off on".to_owned(), None),
            12 if !is_podman => ("engine".to_owned(), None),
            13 => (
                format!("reboot={}", usize::from(!is_podman) * (variant % 2)),
                None,
            ),
            _ => ("wait=400".to_owned(), None),
        };
        words.split(' ').for_each(|word| host.play(name, word));
        story.push(format!("{name}: {words}"));
        match is_wanted {
            Some(true) => drop(wanted.insert(name)),
            Some(false) => drop(wanted.remove(name)),
            None => {}
        }
        let down: Vec<&str> = wanted
            .iter()
            .copied()
            .filter(|name| !host.is_running(name))
            .collect();
        assert_eq!(
            host.warnings().into_keys().collect::<Vec<_>>(),
            down,
            "{story:#?}"
        );
    }
}

#[test]
fn the_warnings_are_the_containers_that_are_down_and_not_on_purpose() {
    let config = Config {
        cases: 200,
        failure_persistence: None,
        ..Config::default()
    };
    let mut runner =
        TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let choices = prop::collection::vec((0..6_usize, 0..15_usize, 0..4_usize), 1..60);
    let result = runner.run(
        &(prop::bool::weighted(0.25), choices),
        |(is_podman, choices)| {
            compare_with_model(is_podman, &choices);
            Ok(())
        },
    );
    result.unwrap();
}
