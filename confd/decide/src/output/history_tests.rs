//! Renders with kept results on a host outside a fleet, while the keys change as a mirror changes them. `mirror/machine_tests.rs`
//! of the store's client shows that a mirror arrives at these snapshots.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use catalog::reach::{Network, Place};
use confd_templates::render::engine::Host;
use confd_templates::render::kept::Kept;
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::{Config, RngSeed, TestRunner};
use serde_json::json;
use store_client::mirror::KeyState;

use super::kept_tests::{compiled, record, snapshot};
use super::*;
use crate::saved_keys::with_ended_down;

const TEMPLATES: [[&str; 2]; 3] = [
    [
        "{src: t.tera, dest: /d, keys: [/services/]}",
        "{{ services(state='all') | group_by(attribute='name') }} {{ services(name='web', state='up') }}",
    ],
    [
        "{src: t.tmpl, dest: /d, keys: [/services/]}",
        r#"{{services "" "all"}} {{services "api"}} {{getvs "/services/web/*"}}"#,
    ],
    [
        "{src: t.ctmpl, dest: /d, keys: [/services/], engine: consul-template}",
        r#"{{range services}}{{.}} {{service .Name "any"}}{{end}} {{service "new.web"}}"#,
    ],
];

/// Includes keys that are not in a service's folder, and names that sort differently from their folders.
const KEYS: [&str; 9] = [
    "web/a", "web/b", "web/c", "web-2/a", "api/a", "api/b", "api/", "api/x/a", "stray",
];

/// The host `here` in the boot `now`.
#[derive(Debug, Clone, Default)]
struct Machine {
    /// Whether the records' addresses are in a container network of this host.
    has_network: bool,
    /// Whether a grant says that confd runs in a container on `there`.
    is_granted: bool,
}

impl Host for Machine {
    fn file_exists(&self, _: &str) -> bool {
        false
    }

    fn place(&self) -> Place {
        Place {
            node: "here".to_owned(),
            boot: "now".to_owned(),
            granted_on: self.is_granted.then(|| "there".to_owned()),
            ..Place::default()
        }
    }

    fn networks(&self) -> Vec<Network> {
        let network = Network {
            range: "10.1.0.1/16".parse().unwrap(),
            bridge: None,
            link: None,
        };
        self.has_network.then_some(network).into_iter().collect()
    }
}

/// A key, and its value or `None` for a deletion.
type Write = (String, Option<String>);

#[derive(Debug, Clone)]
enum Step {
    Watched(Write),
    /// The watch was lost, and resumes with the writes that it has missed.
    Resumed(Vec<Write>),
    /// The missed writes were compacted, so the mirror lists all keys into new buffers.
    Compacted(Vec<Write>),
    /// The store returns to an earlier state, and these writes repeat its revisions.
    Restored(Index, Vec<Write>),
    ProcessEnded(&'static str),
    Host(Machine),
    /// The resource now lists only the folder of one service, or all again.
    Narrowed(bool),
}

fn writes() -> impl Strategy<Value = Write> {
    let fields = select(vec![
        json!({}),
        json!({"state": "draining"}),
        json!({"port": 81}),
        json!({"weight": 0}),
        json!({"tags": ["new"], "meta": {"a": "b"}}),
        json!({"name": "web"}),
        json!({"port": "damaged"}),
    ]);
    let content = (fields, select(&["here", "here", "there"][..]));
    (select(&KEYS[..]), prop::option::weighted(0.8, content)).prop_map(|(key, content)| {
        let value = content.map(|(fields, node)| {
            let (service, instance) = key.split_once('/').unwrap_or((key, key));
            let boot = if node == "here" { "now" } else { "other" };
            let container = json!({"container": {"id": key, "name": key, "image": "", "port": 80, "started_at": "",
                "engine": boot, "process": format!("{boot}/{key}")}});
            record(service, instance, node, &[container, fields])
        });
        (format!("/services/{key}"), value)
    })
}

fn steps() -> impl Strategy<Value = Step> {
    let missed = || prop::collection::vec(writes(), 0..4);
    let machines = (any::<bool>(), prop::bool::weighted(0.2));
    prop_oneof![
        8 => writes().prop_map(Step::Watched),
        1 => missed().prop_map(Step::Resumed),
        1 => missed().prop_map(Step::Compacted),
        1 => (any::<Index>(), missed()).prop_map(|(to, writes)| Step::Restored(to, writes)),
        1 => select(&KEYS[..]).prop_map(Step::ProcessEnded),
        2 => machines.prop_map(|(has_network, is_granted)| Step::Host(Machine { has_network, is_granted })),
        1 => prop::bool::weighted(0.3).prop_map(Step::Narrowed),
    ]
}

#[derive(Default)]
struct World {
    /// The mirror's keys.
    live: Snapshot,
    /// The keys before each write. Its length is the store's revision.
    history: Vec<Snapshot>,
    ended: BTreeSet<String>,
    machine: Machine,
    is_narrowed: bool,
}

impl World {
    fn apply(&mut self, step: Step) {
        match step {
            Step::Watched(write) => self.write(vec![write]),
            Step::Resumed(writes) => self.write(writes),
            Step::Compacted(writes) => {
                self.write(writes);
                let copies = self.live.iter().map(|(key, state)| {
                    let value = Bytes::copy_from_slice(&state.value);
                    (Bytes::copy_from_slice(key), KeyState { value, ..*state })
                });
                self.live = Snapshot::from_entries(self.live.revision(), copies.collect());
            }
            Step::Restored(to, writes) => {
                self.history.push(self.live.clone());
                self.live = self
                    .history
                    .drain(to.index(self.history.len())..)
                    .next()
                    .unwrap();
                self.apply(Step::Compacted(writes));
            }
            Step::ProcessEnded(key) => drop(self.ended.insert(format!("now/{key}"))),
            Step::Host(machine) => self.machine = machine,
            Step::Narrowed(is_narrowed) => self.is_narrowed = is_narrowed,
        }
    }

    fn write(&mut self, writes: Vec<Write>) {
        for (key, value) in writes {
            self.history.push(self.live.clone());
            let revision = i64::try_from(self.history.len()).unwrap();
            let Some(value) = value else {
                self.live.remove(key.as_bytes());
                continue;
            };
            let old = self.live.get(key.as_bytes());
            let state = KeyState {
                value: value.into(),
                create_revision: old.map_or(revision, |old| old.create_revision),
                mod_revision: revision,
            };
            self.live.insert(key.into(), state);
        }
    }

    /// The keys in which the records of ended processes are down.
    fn checked(&self) -> Option<Snapshot> {
        let is_running = |process: &str| Some(!self.ended.contains(process));
        let keys = with_ended_down("now", self.live.clone(), is_running);
        (!keys.is_clone_of(&self.live)).then_some(keys)
    }
}

#[test]
fn restores_compactions_lost_watches_and_ended_processes_give_the_file_of_a_fresh_render() {
    let templates = TEMPLATES.map(compiled);
    let mut runner = TestRunner::new(Config {
        cases: 12,
        rng_seed: RngSeed::Fixed(1),
        ..Config::default()
    });
    let steps_with_ended_process = std::cell::Cell::new(0);
    let result = runner.run(&prop::collection::vec(steps(), 40), |history| {
        let kept = templates.each_ref().map(|_| Kept::between_renders());
        let mut world = World::default();
        for step in history {
            world.apply(step);
            let checked = world.checked();
            steps_with_ended_process.update(|count| count + usize::from(checked.is_some()));
            let keys = checked.as_ref().unwrap_or(&world.live);
            for ((resource, template), kept) in templates.iter().zip(&kept) {
                let mut resource = resource.clone();
                if world.is_narrowed {
                    resource.keys = vec!["/services/web/".to_owned()];
                }
                let [found, expected] = [kept.clone(), Kept::default()].map(|kept| {
                    let globals = Globals {
                        kept,
                        host: Arc::new(world.machine.clone()),
                        ..Globals::default()
                    };
                    let output = render(&resource, &**template, keys, &globals);
                    let text = String::from_utf8(output.result.unwrap().to_vec()).unwrap();
                    (text, output.reads, output.notes)
                });
                kept.sweep();
                prop_assert_eq!(found, expected);
            }
        }
        Ok(())
    });
    result.unwrap();
    assert!(steps_with_ended_process.get() > 0);
}

/// Renders twice, so that the second render uses kept results.
fn rendered(resource: &str, text: &str, records: &[(&str, &str, &str)]) -> String {
    let (resource, template) = compiled([resource, text]);
    let keys: BTreeMap<_, _> = (records.iter())
        .map(|(key, service, id)| (format!("/services/{key}"), record(service, id, "here", &[])))
        .collect();
    let globals = Globals {
        kept: Kept::between_renders(),
        ..Globals::default()
    };
    let [first, second] = [(); 2].map(|()| {
        render(&resource, &*template, &snapshot(&keys), &globals)
            .result
            .unwrap()
    });
    assert_eq!(first, second);
    String::from_utf8(second.to_vec()).unwrap()
}

#[test]
fn records_are_sorted_by_service_whatever_their_keys() {
    let text = "{% for instance in services(state='all') %}{{ instance.name }}.{{ instance.id }} {% endfor %}";
    let mut records = vec![("a-b/1", "a-b", "1"), ("a/1", "a", "1"), ("a/3", "a", "3")];
    assert_eq!(rendered(TEMPLATES[0][0], text, &records), "a.1 a.3 a-b.1 ");
    records.extend([("z/2", "a", "2"), ("stray", "a", "0"), ("a/", "a", "4")]);
    assert_eq!(
        rendered(TEMPLATES[0][0], text, &records),
        "a.0 a.1 a.2 a.3 a.4 a-b.1 "
    );
}

#[test]
fn each_call_of_service_returns_instances_with_pointers_of_their_own() {
    let text =
        r#"{{$one := index (service "a") 0}}{{eq $one $one}} {{eq $one (index (service "a") 0)}}"#;
    assert_eq!(
        rendered(TEMPLATES[2][0], text, &[("a/1", "a", "1")]),
        "true false"
    );
}
