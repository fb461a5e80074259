//! Plays a container's life to the agent, and compares the verdict on its report.

use catalog::agent::Registrator;
use catalog::layout::Kind;

use super::*;
use crate::decide::agent::tests::{SETTINGS, rules, web};
use crate::decide::agent::{Agent, Effect, Input, Inspected};
use crate::rules::setup::Exit;

struct Life {
    agent: Agent,
    container: Container,
    now: Now,
}

impl Life {
    /// `label` is `NAME=VALUE`. Only a site has a port.
    fn new(label: &str) -> Self {
        let (mut container, (name, value)) = (web("a", 0), label.split_once('=').unwrap());
        container.labels.insert(name.into(), value.into());
        container.exposed.retain(|_| name == "muster.route");
        let mut life = Self {
            agent: Agent::new(rules(Kind::Native), SETTINGS),
            container,
            now: Now::default(),
        };
        life.step(Input::EngineUp);
        life
    }

    fn step(&mut self, input: Input) {
        let mut effects = Vec::new();
        self.agent.step(self.now, input, &mut effects);
        for effect in effects {
            match effect {
                Effect::Inspect { token, id } => {
                    let result = Inspected::Found(Box::new(self.container.clone()));
                    self.step(Input::Inspected { token, id, result });
                }
                Effect::List { token } => self.step(Input::Listed {
                    token,
                    containers: Vec::new(),
                }),
                _ => {}
            }
        }
    }

    fn play(&mut self, word: &str) {
        let (verb, number) = word.split_once('=').unwrap_or((word, "0"));
        let number: i32 = number.parse().unwrap();
        self.now.mono_ms += if verb == "wait" {
            number as u64 * 1000
        } else {
            10
        };
        self.now.wall_nanos = self.now.mono_ms as i64 * 1_000_000;
        let (container, time_nanos) = (&mut self.container, self.now.wall_nanos);
        if ["exit", "restarting", "found"].contains(&verb) {
            container.run = if verb == "restarting" {
                Run::Restarting
            } else {
                Run::Stopped
            };
            container.setup.exit = Some(Exit {
                status: number.into(),
                fault: None,
                at_nanos: Some(time_nanos),
            });
        }
        let action = match verb {
            "start" => {
                (container.run, container.started_nanos, container.setup.exit) =
                    (Run::Running, Some(time_nanos), None);
                Action::Start
            }
            "exit" | "restarting" if number == 1 => Action::Fail,
            "exit" | "restarting" => Action::Die,
            "signal" => Action::Kill { signal: number },
            "stop" => Action::Stop,
            "remove" => Action::Destroy,
            "always" => return container.setup.restart = Restart::Always,
            "found" => return self.step(Input::Stopped(Box::new(self.container.clone()), None)),
            "rediscovered" => {
                let seen = self.agent.outages.0.pop_front().map(|one| one.ending);
                self.agent = Agent::new(rules(Kind::Native), SETTINGS);
                self.step(Input::EngineUp);
                return self.step(Input::Stopped(Box::new(self.container.clone()), seen));
            }
            "away" => {
                return self.step(Input::EngineDown {
                    reason: "gone".into(),
                });
            }
            "back" => return self.step(Input::EngineUp),
            _ => return self.step(Input::Tick),
        };
        self.step(Input::Event(Event {
            time_nanos,
            id: "a".into(),
            action,
        }));
    }

    /// The kinds of the warnings, and `note` for a note.
    fn verdict(&self) -> String {
        let (status, mut keys) = (self.agent.status(), verdict::Keys::default());
        for record in &status.records {
            keys.add("/services/", record, 1);
        }
        keys.registrators.push(Registrator {
            node: status.node,
            withheld: status.withheld,
            report: Some(Box::new(status.report)),
            ..Registrator::default()
        });
        let findings = verdict::judge(&keys).findings.into_iter();
        let kinds = findings.map(|one| {
            if one.is_warning() {
                one.kind.into()
            } else {
                "note"
            }
        });
        Vec::from_iter(BTreeSet::from_iter(kinds)).join(" ")
    }
}

#[test]
fn a_dead_container_is_a_warning_and_an_operators_act_is_none() {
    const LOOP: &str = "start wait=30 restarting=1 start wait=30 restarting=137 start";
    // The life, and the verdict on a site and on a worker.
    for (words, site, worker) in [
        ("start", "", ""),
        ("start exit=1 wait=9000", "route", "container"),
        ("start exit=1 start", "", ""),
        ("start exit=1 remove", "", ""),
        ("start exit=0", "route", ""),
        (
            "always start signal=9 exit=137 wait=60",
            "route",
            "container",
        ),
        ("start signal=15 exit=1 wait=60", "note", ""),
        ("start signal=15 signal=9 exit=137 stop", "note", ""),
        ("start exit=143 stop", "note", ""),
        (
            "start signal=15 exit=0 stop start exit=1",
            "route",
            "container",
        ),
        ("start restarting=1", "route", "container"),
        ("start restarting=1 start", "", ""),
        ("start restarting=0 start restarting=0 start", "", ""),
        (&format!("{LOOP} wait=40"), "route", "container"),
        (&format!("{LOOP} wait=61"), "", ""),
        (&format!("{LOOP} signal=15 exit=0 stop"), "note", ""),
        ("start signal=15 exit=0 stop away", "engine", "engine"),
        (
            "start signal=15 exit=0 stop away back",
            "route",
            "container",
        ),
        ("start signal=15 exit=0 stop away back start", "", ""),
        ("start signal=15 exit=0 stop wait=60 away back", "note", ""),
        (
            "always start signal=9 exit=137 wait=9000 rediscovered",
            "route",
            "container",
        ),
        ("start exit=0 wait=9000 rediscovered", "route", ""),
        (
            "start signal=15 exit=0 stop away back wait=9000 rediscovered",
            "route",
            "container",
        ),
        ("found=1", "route", "container"),
        ("found=143", "note", ""),
        ("always found=1", "note", ""),
    ] {
        let ignored = if worker == "engine" { worker } else { "" };
        for (label, expected) in [
            ("muster.route=a.test", site),
            ("com.docker.compose.oneoff=False", worker),
            ("com.docker.compose.oneoff=True", ignored),
            ("muster.enable=false", ignored),
        ] {
            let mut life = Life::new(label);
            words.split(' ').for_each(|word| life.play(word));
            assert_eq!(life.verdict(), expected, "{label}: {words}");
        }
    }
}

#[test]
fn among_500_old_containers_the_dead_site_is_kept() {
    let mut life = Life::new("muster.route=a.test");
    for number in 0..500 {
        life.container.id = number.to_string();
        life.play(if number == 7 { "found=1" } else { "found=0" });
    }
    assert_eq!(life.verdict(), "route");
    assert!(life.agent.outages.0.len() <= ENTRIES_MAX);
}
