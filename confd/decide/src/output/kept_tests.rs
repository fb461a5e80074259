//! Renders with the results of earlier renders. Every key keeps revision 1, as if a restored store repeated it.

use std::collections::BTreeMap;

use catalog::certificate::SERVED_PREFIX;
use catalog::fleet::HOSTS_PREFIX;
use certs::identity::Identity;
use certs::{SealingKey, Supply};
use confd_templates::render::engine::{CompileOptions, Host, RouteDefaults, for_file};
use confd_templates::render::kept::Kept;
use confd_templates::render::relayed::Way;
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::{Config, RngSeed, TestRunner};
use serde_json::{Value, json};
use store_client::mirror::KeyState;

use super::*;
use crate::defaults::Defaults;
use crate::resource::parse;

const NGINX: [&str; 2] = [
    include_str!("../../../../templates/nginx/nginx.yaml"),
    include_str!("../../../../templates/nginx/nginx.conf.tera"),
];
const HAPROXY: [&str; 2] = [
    include_str!("../../../../templates/haproxy/haproxy.yaml"),
    include_str!("../../../../templates/haproxy/haproxy.cfg.tera"),
];
const TERA: [&str; 2] = [
    "{src: t.tera, dest: /d, keys: [/services/]}",
    "{{ services(state='all') }} {{ services(protected=false) }} {{ routes(held=true) }} {{ routes(per_host=true, enforces='allow') }}",
];
const GO: [&str; 2] = [
    "{src: t.tmpl, dest: /d, keys: [/services/]}",
    r#"{{services "" "all"}} {{routes}} {{getvs "/services/*/*"}}"#,
];

/// The host `here`, with a local CA.
#[derive(Debug)]
struct Machine {
    identity: (String, String),
    supply: Supply,
}

impl Host for Machine {
    fn file_exists(&self, _: &str) -> bool {
        false
    }

    fn certificates(&self) -> Option<&Supply> {
        Some(&self.supply)
    }

    fn place(&self) -> catalog::reach::Place {
        catalog::reach::Place {
            node: "here".to_owned(),
            boot: "boot".to_owned(),
            ..Default::default()
        }
    }

    fn fleet_node(&self) -> Option<&str> {
        Some("here")
    }

    fn fleet_files(&self) -> Option<(String, String)> {
        Some(self.identity.clone())
    }
}

#[derive(Debug, Clone)]
enum Change {
    /// `None` deletes the key.
    Key(String, Option<String>),
    Settings(Way, Option<u32>),
}

fn sealing_key() -> SealingKey {
    SealingKey::parse(&"1".repeat(64)).unwrap()
}

pub(super) fn compiled([resource, text]: [&str; 2]) -> (Resource, Box<dyn Template>) {
    let mut resource = parse("r.yaml", resource, &Defaults::default()).unwrap();
    let more = json!({"listen_tls": ["0.0.0.0:443"], "built_in": true, "additions": true, "guarded": true,
        "access_log": "/log", "log_containers": true, "count_mark": "m", "temp_dir": "/t"});
    resource.vars.extend(more.as_object().unwrap().clone());
    let sources = [(resource.src.clone(), text.as_bytes().to_vec())].into();
    let options = CompileOptions { trim_blocks: true };
    let template =
        for_file(&resource.src, resource.engine).compile(&resource.src, &sources, &options);
    (resource, template.unwrap())
}

pub(super) fn snapshot(keys: &BTreeMap<String, String>) -> Snapshot {
    let entries = keys.iter().map(|(key, value)| {
        let state = KeyState {
            value: value.clone().into(),
            create_revision: 1,
            mod_revision: 1,
        };
        (key.clone().into(), state)
    });
    Snapshot::from_entries(1, entries.collect())
}

pub(super) fn record(service: &str, instance: &str, node: &str, more: &[Value]) -> String {
    let mut record = json!({"version": 1, "id": instance, "instance": instance, "name": service, "node": node,
        "address": "10.1.0.2", "addresses": [{"address": "10.1.0.2", "family": "ipv4"}], "port": 80, "proto": "tcp",
        "port_name": "80", "weight": 100, "priority": 10, "state": "up", "tags": [], "meta": {}, "updated_at": ""});
    let fields = more.iter().flat_map(|one| one.as_object().unwrap().clone());
    record.as_object_mut().unwrap().extend(fields);
    record.to_string()
}

fn record_changes() -> impl Strategy<Value = Change> {
    let fields = select(vec![
        json!({}),
        json!({"state": "draining"}),
        json!({"port": 81}),
        json!({"weight": 5}),
        json!({"container": {"id": "c", "name": "c", "image": "i", "port": 80, "started_at": "", "process": "boot/n/1/2"}}),
        json!({"tags": ["new"]}),
        json!({"origin": {"protected_paths": ["/admin"]}}),
        json!({"port": "damaged"}),
    ]);
    let routes = select(vec![
        json!({"host": "a.test", "path": "/"}),
        json!({"host": "a.test", "path": "/", "timeout_seconds": 7}),
        json!({"host": "a.test", "path": "/api", "strip": true}),
        json!({"host": "*.test", "path": "/any"}),
        json!({"host": "shop.example.com", "path": "/"}),
        json!({"host": "b.test", "path": "/", "options": {"sticky": {"cookie": "id"}}}),
        json!({"host": "b.test", "path": "/admin", "options": {"allow": ["10.0.0.0/8"]}}),
        json!({"host": "a.test", "path": "/", "options": {"auth": {"users": {"ann": "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ="}}}}),
        json!({"host": "_", "path": "/"}),
    ]);
    let place = (
        select(&["web", "api", "shop"][..]),
        select(&["a", "b"][..]),
        select(&["here", "there"][..]),
    );
    (place, prop::option::weighted(0.8, (fields, routes))).prop_map(
        |((service, instance, node), content)| {
            let value = content.map(|(fields, route)| {
                record(
                    service,
                    instance,
                    node,
                    &[fields, json!({"protected_routes": [route]})],
                )
            });
            Change::Key(format!("/services/{service}/{instance}"), value)
        },
    )
}

/// Puts one of the values, or deletes the key.
fn key_changes(key: String, values: Vec<String>) -> impl Strategy<Value = Change> {
    prop::option::weighted(0.8, select(values))
        .prop_map(move |value| Change::Key(key.clone(), value))
}

fn host_changes(name: &str, certificate: &str) -> impl Strategy<Value = Change> + use<> {
    let hosts = ["member", "worker"].map(|role| {
        json!({"version": 1, "id": "0".repeat(32), "name": name, "role": role, "address": "10.0.0.1", "port": 4380,
            "certificate": certificate, "joined_at": ""})
        .to_string()
    });
    key_changes(format!("{HOSTS_PREFIX}{name}"), hosts.into())
}

fn changes(machine: &Machine) -> impl Strategy<Value = Change> + use<> {
    let signer = Supply::new(Some(sealing_key()), vec!["example.com".to_owned()]);
    let signed = signer.sign(&["shop.example.com"], signer.now());
    let stored = signed.unwrap().unwrap().leaves[0].seal(&sealing_key());
    let certificate = serde_json::to_string(&stored.unwrap()).unwrap();
    let lock = json!({"service": "web"}).to_string();
    let ways = vec![Way::Direct, Way::Loopback, Way::Sockets("/relay".into())];
    prop_oneof![
        8 => record_changes(),
        2 => host_changes("here", &machine.identity.0),
        2 => host_changes("there", &Identity::generate().unwrap().0),
        2 => key_changes(format!("{SERVED_PREFIX}shop.example.com"), vec![certificate]),
        1 => key_changes("/muster/routes/services/a.test/".to_owned(), vec![lock]),
        2 => (select(ways), prop::option::of(1..3_u32)).prop_map(|(way, timeout)| Change::Settings(way, timeout)),
    ]
}

#[test]
fn a_render_with_kept_results_equals_a_fresh_one() {
    let machine = Arc::new(Machine {
        identity: Identity::generate().unwrap(),
        supply: Supply::new(Some(sealing_key()), Vec::new()),
    });
    let templates = [NGINX, HAPROXY, TERA, GO].map(compiled);
    // With a comment, a shipped template is a user's, whose loops are not kept.
    let edit = |[resource, text]: [&str; 2]| compiled([resource, &format!("{text}{{# #}}")]).1;
    let edited = [Some(edit(NGINX)), Some(edit(HAPROXY)), None, None];
    let mut runner = TestRunner::new(Config {
        cases: 6,
        rng_seed: RngSeed::Fixed(1),
        ..Config::default()
    });
    let histories = prop::collection::vec(changes(&machine), 30);
    let result = runner.run(&histories, |history| {
        let kept = templates.each_ref().map(|_| Kept::between_renders());
        let (mut keys, mut reach) = (BTreeMap::new(), Way::Direct);
        let mut fresh = Globals {
            host: machine.clone(),
            ..Globals::default()
        };
        for change in history {
            match change {
                Change::Key(key, Some(value)) => drop(keys.insert(key, value)),
                Change::Key(key, None) => drop(keys.remove(&key)),
                Change::Settings(way, timeout_seconds) => {
                    reach = way;
                    fresh.route_defaults = Arc::new(RouteDefaults {
                        timeout_seconds,
                        ..RouteDefaults::default()
                    });
                }
            }
            for (((resource, template), kept), whole) in templates.iter().zip(&kept).zip(&edited) {
                let resource = Resource {
                    reach: reach.clone(),
                    ..resource.clone()
                };
                let keeping = Globals {
                    kept: kept.clone(),
                    ..fresh.clone()
                };
                let [found, expected] = [&keeping, &fresh].map(|globals| {
                    let output = render(&resource, &**template, &snapshot(&keys), globals);
                    let text = String::from_utf8(output.result.unwrap().to_vec()).unwrap();
                    (text, output.reads, output.notes)
                });
                kept.sweep();
                prop_assert_eq!(&found, &expected);
                if let Some(whole) = whole {
                    let output = render(&resource, &**whole, &snapshot(&keys), &fresh);
                    let text = output.result.unwrap();
                    prop_assert_eq!(str::from_utf8(&text).unwrap(), found.0);
                }
            }
        }
        Ok(())
    });
    result.unwrap();
}

#[test]
fn an_unchanged_record_is_decoded_once_and_one_that_has_gone_is_dropped() {
    for source in [NGINX, TERA, GO] {
        let (resource, template) = compiled(source);
        let globals = Globals {
            kept: Kept::between_renders(),
            ..Globals::default()
        };
        let entry = |name: &str| {
            let routes = json!({"routes": [{"host": format!("{name}.test"), "path": "/"}]});
            let value = record(name, "a", "here", &[routes]);
            (format!("/services/{name}/a"), value)
        };
        let pass = |names: &[&str]| {
            let keys = snapshot(&names.iter().copied().map(entry).collect());
            assert!(
                render(&resource, &*template, &keys, &globals)
                    .result
                    .is_ok()
            );
            globals.kept.sweep();
            globals.kept.count()
        };
        let decoded = || {
            let reader = Reader::new(snapshot(&[entry("stays")].into()), resource.scope());
            let mut reader = reader.with_kept(globals.kept.clone());
            reader.services("/services", None).remove(0).record
        };
        let (at_start, first) = (pass(&["stays"]), decoded());
        for number in 0..20 {
            assert!(pass(&["stays", &format!("s{number}")]) > at_start);
        }
        assert_eq!(pass(&["stays"]), at_start);
        assert!(Arc::ptr_eq(&first, &decoded()));
    }
}
