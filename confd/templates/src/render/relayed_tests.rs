use bytes::Bytes;
use catalog::fleet::HOSTS_PREFIX;
use certs::identity::Identity;
use serde_json::{Value, json};
use store_client::mirror::{KeyState, Snapshot};

use super::*;
use crate::render::engine::{CompileOptions, Globals, Rendered, for_file};
use crate::render::tree::{Reader, Scope};

const ALL: &str = "{% for s in services(state='all') %}{{ s.instance }} {{ s.hostport }} {{ s.state }}\n{% endfor %}";

/// The host `here`, in a fleet with `there` and the worker `edge`.
#[derive(Debug, Clone)]
struct Machine {
    files: (String, String),
    role: &'static str,
    follows_fleet: bool,
    problem: Option<String>,
    unbound: Unbound,
}

impl Host for Machine {
    fn file_exists(&self, _: &str) -> bool {
        false
    }

    fn fleet_node(&self) -> Option<&str> {
        Some("here")
    }

    fn fleet_files(&self) -> Option<(String, String)> {
        Some(self.files.clone())
    }

    fn follows_fleet(&self) -> bool {
        self.follows_fleet
    }

    fn relay_problem(&self) -> Option<String> {
        self.problem.clone()
    }

    fn unbound(&self) -> Arc<Unbound> {
        Arc::new(self.unbound.clone())
    }
}

impl Machine {
    fn new() -> Self {
        Self {
            files: Identity::generate().unwrap(),
            role: "member",
            follows_fleet: true,
            problem: None,
            unbound: Unbound::new(),
        }
    }

    fn loopback(&self, record: &Record) -> SocketAddr {
        Target::of(record).loopback(&self.files.1)
    }

    /// `source` is a Go template if it begins with `{{range`.
    fn render(&self, way: &Way, source: &str, records: &[Record]) -> Rendered {
        let other = Identity::generate().unwrap().0;
        let hosts = [
            ("here", self.role, &self.files.0),
            ("there", "member", &other),
            ("edge", "worker", &other),
        ];
        let hosts = hosts.map(|(name, role, certificate)| {
            let host = json!({"version": 1, "id": "0".repeat(32), "name": name, "role": role, "address": "10.0.0.1",
                "port": 4380, "certificate": certificate, "joined_at": ""});
            (format!("{HOSTS_PREFIX}{name}"), host.to_string())
        });
        let records = records.iter();
        let records = records.map(|one| {
            (
                format!("/services/{}/{}", one.name, one.instance),
                one.to_json(),
            )
        });
        let entries = records.chain(hosts).map(|(key, value)| {
            let state = KeyState {
                value: value.into(),
                create_revision: 1,
                mod_revision: 1,
            };
            (Bytes::from(key), state)
        });
        let snapshot = Snapshot::from_entries(1, entries.collect());
        let reader = Reader::new(snapshot, Scope::new("", &["/services".to_owned()]));
        let reader = reader
            .with_host(Arc::new(self.clone()))
            .with_way(way.clone());
        let name = if source.starts_with("{{range") {
            "t.tmpl"
        } else {
            "t.tera"
        };
        let sources = [(name.to_owned(), source.as_bytes().to_vec())].into();
        let options = CompileOptions { trim_blocks: false };
        let template = for_file(name, None).compile(name, &sources, &options);
        template.unwrap().render(reader, &Globals::default())
    }
}

/// Every engine gives out the same address.
fn record(service: &str, instance: &str, node: &str, fields: Value) -> Record {
    let mut record = json!({"version": 1, "id": instance, "instance": instance, "name": service, "node": node,
        "address": "172.17.0.2", "addresses": [{"address": "172.17.0.2", "family": "ipv4"}], "port": 80, "proto": "tcp",
        "port_name": "80", "weight": 100, "priority": 10, "state": "up", "tags": [], "meta": {}, "updated_at": "",
        "container": {"id": instance, "name": instance, "image": "", "port": 80, "started_at": "", "engine": node}});
    if let (Value::Object(all), Value::Object(fields)) = (&mut record, fields) {
        all.extend(fields);
    }
    if node == "here" {
        record["container"]["engine"] = Value::Null;
    }
    serde_json::from_value(record).unwrap()
}

fn route(host: &str) -> Value {
    json!({"routes": [{"host": host, "path": "/"}]})
}

fn listeners(rendered: &Rendered) -> Vec<Listener> {
    let read = rendered.reads.relay.as_ref();
    read.map_or(Vec::new(), |read| read.to_table().listeners)
}

#[test]
fn every_function_shows_another_host_s_instance_at_its_loopback_address() {
    let machine = Machine::new();
    let records = [
        record("web", "a", "here", route("web.test")),
        record("web", "b", "edge", route("web.test")),
    ];
    let at = machine.loopback(&records[1]);
    let expected = format!(
        "172.17.0.2 172.17.0.2 80 172.17.0.2:80;{0} {0} {1} {at};",
        at.ip(),
        at.port()
    );
    let fields = "{{ s.address }} {{ s.addresses[0].address }} {{ s.port }} {{ s.hostport }};";
    for source in [
        format!("{{% for s in services() %}}{fields}{{% endfor %}}"),
        format!("{{% for r in routes(enforces='allow') %}}{{% for s in r.instances %}}{fields}{{% endfor %}}{{% endfor %}}"),
        "{{range routes `/services` `` `` `allow`}}{{range .instances}}{{.address}} {{(index .addresses 0).address}} {{.port}} {{.hostport}};{{end}}{{end}}".to_owned(),
    ] {
        let rendered = machine.render(&Way::Loopback, &source, &records);
        assert_eq!(rendered.text(), Ok(&*expected), "{source}");
        let listener = Listener {
            address: Address::Tcp(at),
            destination: Target::of(&records[1]).into(),
            group: None,
            has_alternative: true,
        };
        assert_eq!(listeners(&rendered), [listener], "{source}");
    }
}

#[test]
fn a_go_template_gets_the_instances_that_are_up_unless_it_asks_for_others() {
    let records =
        ["up", "draining"].map(|state| record("web", state, "here", json!({"state": state})));
    for (states, expected) in [("", "up;"), (r#""all""#, "draining;up;")] {
        let source = [
            r#"{{range services "web" "#,
            states,
            "}}{{.instance}};{{end}}",
        ]
        .concat();
        let rendered = Machine::new().render(&Way::Direct, &source, &records);
        assert_eq!(rendered.text(), Ok(expected));
    }
}

#[test]
fn a_record_that_is_read_as_a_plain_key_is_down_if_its_address_is_of_another_host() {
    let published =
        json!({"address": "10.0.0.1", "addresses": [{"address": "10.0.0.1", "family": "ipv4"}]});
    let records = [
        record("web", "a", "here", json!({})),
        record("web", "b", "there", json!({})),
        record("web", "c", "there", published),
    ];
    for source in [
        r#"{{range gets "/services/web/*"}}{{(json .Value).state}} {{end}}"#,
        "{% for name in ls(path='/services/web') %}{% set record = json(key='/services/web/' ~ name) %}{{ record.state }} {% endfor %}",
        r#"{% for name, text in tree(prefix='/services/web') %}{{ 'down' if '"down"' in text else 'up' }} {% endfor %}"#,
    ] {
        for way in [Way::Direct, Way::Loopback] {
            let rendered = Machine::new().render(&way, source, &records);
            assert_eq!(rendered.text(), Ok("up down up "), "{source}");
            assert!(rendered.notes[0].contains(r#""there" are read as down"#));
            assert_eq!(listeners(&rendered), []);
        }
    }
}

/// The instances of `db` that are up, for each way to ask by name. The last two ask for ambiguous ones too, and by route.
fn instances_by_name(records: &[Record]) -> [String; 6] {
    [
        "{% for s in services(name='db') %}{{ s.instance }}{% endfor %}",
        r#"{{range services "db"}}{{.instance}}{{end}}"#,
        r#"{{range gets "/services/db/*"}}{{with json .Value}}{{if eq .state "up"}}{{.instance}}{{end}}{{end}}{{end}}"#,
        "{% for r in routes(enforces='allow', fixed=[{'host': 'f.test', 'path': '/', 'service': 'db'}]) %}{% if r.host == 'f.test' %}\
         {% for s in r.instances %}{{ s.instance }}{% endfor %}{% endif %}{% endfor %}",
        "{% for s in services(ambiguous=true) %}{{ s.instance }}{% endfor %}",
        "{% for r in routes(enforces='allow') %}{% for s in r.instances %}{{ s.instance }}{% endfor %}{% endfor %}",
    ]
    .map(|source| {
        let rendered = Machine::new().render(&Way::Direct, source, records);
        rendered.text().unwrap().to_owned()
    })
}

#[test]
fn the_name_of_an_image_that_projects_share_gives_no_instance_and_their_routes_work() {
    for (image, projects, expected) in [
        ("db:1", ["prod", "staging"], ""),
        ("db:1", ["prod", "prod"], "ab"),
        ("postgres", ["prod", "staging"], "ab"),
    ] {
        let records = [("a", projects[0]), ("b", projects[1])].map(|(instance, project)| {
            let mut record = record("db", instance, "here", route(&format!("{instance}.test")));
            let container = record.container.as_mut().unwrap();
            (container.image, container.project) = (image.into(), Some(project.into()));
            record
        });
        assert_eq!(
            instances_by_name(&records),
            [expected, expected, expected, expected, "ab", "ab"]
        );
    }
}

#[test]
fn the_name_of_a_service_gives_no_secondary_port() {
    let records = [
        record("db", "a", "here", route("a.test")),
        record("db", "b", "here", json!({"origin": {"secondary": true}})),
    ];
    assert_eq!(instances_by_name(&records), ["a", "a", "a", "a", "ab", "a"]);
}

#[test]
fn only_the_instances_that_a_resource_reads_get_a_listener() {
    let records = ["db", "web"].map(|name| record(name, name, "there", json!({})));
    let source = "{{ services(name='db') | length }}";
    let rendered = Machine::new().render(&Way::Loopback, source, &records);
    let found = listeners(&rendered);
    assert_eq!(found.len(), 1);
    assert_eq!(found[0].target(), Some(&Target::of(&records[0])));
    assert!(!found[0].has_alternative);
    let prefixes = &rendered.reads.relay.unwrap().prefixes;
    assert_eq!(Vec::from_iter(prefixes), ["/services/db/"]);
}

#[test]
fn an_instance_is_down_while_another_program_may_have_its_address() {
    let mut machine = Machine::new();
    let records = [record("web", "a", "there", json!({}))];
    let address = Address::Tcp(machine.loopback(&records[0]));
    machine.unbound.insert(address, "in use".to_owned());
    let rendered = machine.render(&Way::Loopback, ALL, &records);
    assert_eq!(rendered.text(), Ok("a 172.17.0.2:80 down\n"));
    assert!(rendered.notes[0].starts_with("instance a is left out: the relay cannot listen"));
    assert_eq!(listeners(&rendered).len(), 1);
}

#[test]
fn where_the_key_cannot_work_the_file_is_the_same_as_without_it() {
    let usual = Machine::new();
    let worker = Machine {
        role: "worker",
        ..usual.clone()
    };
    let separate = Machine {
        follows_fleet: false,
        problem: Some("cannot use the folder".to_owned()),
        ..usual.clone()
    };
    for (machine, node, proto, reason) in [
        (&worker, "there", "tcp", "this host is a worker"),
        (&separate, "there", "tcp", "cannot use the folder"),
        (&usual, "there", "udp", "not TCP"),
    ] {
        let records = ["a", "b"].map(|name| record("web", name, node, json!({"proto": proto})));
        let with = machine.render(&Way::Loopback, ALL, &records);
        let without = machine.render(&Way::Direct, ALL, &records);
        assert_eq!(with.text(), without.text(), "{reason}");
        assert_eq!(with.notes.len(), 1, "{:?}", with.notes);
        assert!(with.notes[0].contains(reason), "{:?}", with.notes);
        assert_eq!(listeners(&with), []);
    }
}

#[test]
fn without_the_key_unpublished_ports_do_not_exist_and_a_note_names_the_key() {
    let machine = Machine::new();
    let unpublished = || json!({"origin": {"unpublished": true}});
    let records = [
        record("db", "a", "here", unpublished()),
        record("db", "b", "there", unpublished()),
    ];
    let source = format!("{{{{ service_names() | join(sep=',') }}}}:{ALL}");
    let without = machine.render(&Way::Direct, &source, &records);
    assert_eq!(without.text(), Ok(":"));
    assert_eq!(without.notes.len(), 1);
    assert!(without.notes[0].contains("add `reach: fleet`"));
    let plain = "{{ ls(path='/services') | length }}{{ gets(pattern='/services/*/*') | length }}{{ exists(key='/services/db/b') }}";
    assert_eq!(
        machine.render(&Way::Direct, plain, &records).text(),
        Ok("00false")
    );
    let at = machine.loopback(&records[1]);
    let with = machine.render(&Way::Loopback, &source, &records);
    assert_eq!(
        with.text(),
        Ok(&*format!("db:a 172.17.0.2:80 up\nb {at} up\n"))
    );
}

#[test]
fn the_built_in_proxy_falls_back_only_to_instances_with_the_same_routes() {
    let with = |mut fields: Value, name: &str, value: Value| {
        fields[name] = value;
        fields
    };
    let guarded = |login: &str| {
        let options = json!({"forward_auth": {"host": login, "port": 80, "uri": "/"}});
        json!({"guarded_routes": [{"host": "web.test", "path": "/", "options": options}]})
    };
    let records = [
        record(
            "web",
            "backup",
            "edge",
            with(route("web.test"), "priority", json!(20)),
        ),
        record(
            "web",
            "local",
            "here",
            with(route("web.test"), "priority", json!(15)),
        ),
        record("web", "remote", "there", route("web.test")),
        record(
            "web",
            "leaving",
            "there",
            with(route("web.test"), "state", json!("draining")),
        ),
        record("web", "guarded", "there", guarded("gate")),
        record("web", "literal", "there", guarded("localhost")),
        record("login", "gate", "there", json!({})),
        record("db", "unrouted", "there", json!({})),
    ];
    let name = |target: &Target| {
        let found = records.iter().find(|one| Target::of(one) == *target);
        found.map_or("localhost", |one| &one.instance)
    };
    let way = Way::Sockets("/run/relay".into());
    let rendered = Machine::new().render(&way, ALL, &records);
    let table = rendered.reads.relay.as_ref().unwrap().to_table();
    let mut lines = Vec::from_iter(table.listeners.iter().map(|one| {
        assert_eq!(
            one.address.to_string(),
            format!("unix:/run/relay/{}", one.target().unwrap().instance)
        );
        let group = one.group.iter().flat_map(|group| &table.groups[group]);
        format!(
            "{}: {}",
            name(one.target().unwrap()),
            Vec::from_iter(group.map(name)).join(" ")
        )
    }));
    lines.sort();
    let expected = [
        "backup: remote local backup",
        "gate: ",
        "guarded: guarded",
        "leaving: remote local backup",
        "literal: literal",
        "localhost: ",
        "remote: remote local backup",
    ];
    assert_eq!(lines, expected);
    let socket = format!(
        "remote unix:/run/relay/{} up",
        Target::of(&records[2]).instance
    );
    assert!(rendered.text().unwrap().contains(&socket));

    let worker = Machine {
        role: "worker",
        ..Machine::new()
    };
    assert_eq!(listeners(&worker.render(&way, ALL, &records)), []);
}
