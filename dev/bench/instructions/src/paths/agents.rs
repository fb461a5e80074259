//! confd's rendering.

use bytes::Bytes;
use confd_decide::defaults::Defaults;
use confd_decide::output::render;
use confd_decide::resource::parse;
use confd_templates::render::engine::{CompileOptions, Globals, for_file};
use confd_templates::render::kept::Kept;
use serde_json::json;
use store_client::mirror::{KeyState, Snapshot};

use super::Path;

/// Servers in the file.
const SERVERS: usize = 100;

const INSTANCES: usize = 2_000;
const SERVICES: usize = 100;

pub(crate) const RENDER: Path = Path {
    name: "render",
    about: "file of nginx with a hundred servers rendered from their keys",
    times: 100,
    prepare: |times| {
        let resource = "src: t.tera\ndest: /d\nkeys: [/upstreams]\n";
        let resource = parse("r.yaml", resource, &Defaults::default()).expect("it is sound");
        let text = "upstream web {\n\
            {% for pair in gets(pattern='/upstreams/*') %}\n\
            server {{ pair.value | nginx_quote }} weight=1; # {{ pair.key }}\n\
            {% endfor %}\n\
            }\n";
        let sources = [("t.tera".to_owned(), text.as_bytes().to_vec())].into();
        let options = CompileOptions { trim_blocks: true };
        let template = for_file("t.tera", None).compile("t.tera", &sources, &options);
        let template = template.expect("it is sound");
        let entries = (0..SERVERS).map(|server| {
            let value = format!("10.0.{}.{}:8080", server / 256, server % 256);
            let entry = KeyState {
                value: value.into(),
                create_revision: 1,
                mod_revision: 1,
            };
            (Bytes::from(format!("/upstreams/{server:03}")), entry)
        });
        let snapshot = Snapshot::from_entries(1, entries.collect());
        Box::new(move || {
            for _ in 0..times {
                let output = render(&resource, &*template, &snapshot, &Globals::default());
                let text = output.result.unwrap_or_else(|fault| panic!("{fault:?}"));
                let lines = text.split_inclusive(|byte| *byte == b'\n').count();
                assert_eq!(lines, SERVERS + 2);
            }
        })
    },
};

pub(crate) const CHANGE_TERA: Path = Path {
    name: "change-tera",
    about: "new instance among 2,000, of which a Tera template lists all",
    times: 10,
    prepare: |times| {
        let text = "{% for name, instances in services() | group_by(attribute='name') %}{% for instance in instances %}\
            {{ name }} {{ instance.hostport }}\n{% endfor %}{% endfor %}";
        changes("", text, times)
    },
};

pub(crate) const CHANGE_DIALECT: Path = Path {
    name: "change-dialect",
    about: "the same in consul-template's dialect",
    times: 10,
    prepare: |times| {
        let text = "{{range services}}{{range service .Name}}{{.Name}} {{.Address}}:{{.Port}}\n{{end}}{{end}}";
        changes("engine: consul-template", text, times)
    },
};

/// Renders once as a preparation, and then after each new instance.
fn changes(engine: &str, text: &str, times: u64) -> Box<dyn FnOnce()> {
    let resource = format!("src: t.tera\ndest: /d\nkeys: [/services/]\n{engine}\n");
    let resource = parse("r.yaml", &resource, &Defaults::default()).expect("it is sound");
    let sources = [("t.tera".to_owned(), text.as_bytes().to_vec())].into();
    let options = CompileOptions { trim_blocks: true };
    let template = for_file("t.tera", resource.engine).compile("t.tera", &sources, &options);
    let template = template.expect("it is sound");
    let globals = Globals {
        kept: Kept::between_renders(),
        ..Globals::default()
    };
    let pass = move |snapshot: &Snapshot| {
        let output = render(&resource, &*template, snapshot, &globals);
        globals.kept.sweep();
        let text = output.result.unwrap_or_else(|fault| panic!("{fault:?}"));
        assert_eq!(
            text.split_inclusive(|byte| *byte == b'\n').count(),
            snapshot.len()
        );
    };
    let mut snapshot = Snapshot::from_entries(1, (0..INSTANCES).map(record).collect());
    pass(&snapshot);
    Box::new(move || {
        for _ in 0..times {
            let (key, state) = record(snapshot.len());
            snapshot.insert(key, state);
            pass(&snapshot);
        }
        // Dropping the kept records is no part of a change.
        std::mem::forget(pass);
    })
}

fn record(number: usize) -> (Bytes, KeyState) {
    let (name, id) = (
        format!("s{:03}", number % SERVICES),
        format!("i{number:04}"),
    );
    let address = format!("10.0.{}.{}", number / 256, number % 256);
    let record = json!({
        "version": 1, "id": id, "instance": id, "name": name, "node": "n", "state": "up",
        "address": address, "addresses": [{"address": address, "family": "ipv4"}], "port": 80,
        "proto": "tcp", "port_name": "80", "weight": 100, "priority": 10, "tags": [], "meta": {}, "updated_at": "",
    });
    let state = KeyState {
        value: record.to_string().into(),
        create_revision: 1,
        mod_revision: 1,
    };
    (format!("/services/{name}/{id}").into(), state)
}
