//! Renders the template examples of the manual against the sample data in `docs/reference/functions.md`.
//!
//! An example is a row of a table with a column such as "Tera example", or a `jinja` or `gotmpl` block that is followed by a `text`
//! block with its output. A new function, filter or test needs a row on that page. A recipe's block such as `jinja server.tera` is a
//! file that the examples can include.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use store_client::mirror::{KeyState, Snapshot};
use tera::{Kwargs, State};

use super::{
    CompileOptions, EngineName, Globals, Host, Lookup, Sources, SrvRecord, filters, for_file,
    functions, names,
};
use crate::render::hash::HASH_PLACEHOLDER;
use crate::render::tree::{Reader, Scope};

const FUNCTIONS: &str = include_str!("../../../../../docs/reference/functions.md");
const RECIPES: &str = include_str!("../../../../../docs/guides/template-recipes.md");
const GUIDE: &str = include_str!("../../../../../docs/guides/templates.md");

/// A Tera function that the manual leaves out, because `routing()` does its job.
const UNDOCUMENTED: &str = "route_certificates";

struct Example {
    /// The function, filter or test of a table row; empty for a block.
    name: String,
    engine: EngineName,
    template: String,
    /// A final `…` stands for any further text.
    output: String,
}

/// The first YAML block of the reference.
#[derive(Deserialize)]
struct SampleData {
    keys: BTreeMap<String, String>,
    records: Vec<Map<String, Value>>,
    env: BTreeMap<String, String>,
}

/// The host that the reference describes.
#[derive(Debug)]
struct SampleHost;

impl Host for SampleHost {
    fn file_exists(&self, _: &str) -> bool {
        false
    }

    fn addresses(&self, host: &str) -> Lookup<IpAddr> {
        assert_eq!(host, "db.test");
        Lookup::Answered(self.interface("eth0"))
    }

    fn interface(&self, name: &str) -> Vec<IpAddr> {
        assert_eq!(name, "eth0");
        vec!["10.0.0.9".parse().unwrap(), "fd00::9".parse().unwrap()]
    }

    fn services(&self, record: &str) -> Lookup<SrvRecord> {
        assert_eq!(record, "_pg._tcp.test");
        Lookup::Answered(vec![SrvRecord {
            target: "db.test.".to_owned(),
            port: 5432,
            priority: 10,
            weight: 100,
        }])
    }

    fn open(&self, _: &str) -> Result<String, String> {
        Ok("s3cret".to_owned())
    }
}

/// The info string and the text of each fenced block.
fn blocks(page: &str) -> Vec<(&str, &str)> {
    let fenced = page.split("```").skip(1).step_by(2);
    fenced.filter_map(|block| block.split_once('\n')).collect()
}

fn block_examples(page: &str) -> Vec<Example> {
    let mut examples = Vec::new();
    for pair in blocks(page).windows(2) {
        let engine = match (pair[0].0, pair[1].0) {
            ("jinja", "text") => EngineName::Tera,
            ("gotmpl", "text") => EngineName::GoTemplates,
            _ => continue,
        };
        examples.push(Example {
            name: String::new(),
            engine,
            template: pair[0].1.to_owned(),
            output: pair[1].1.to_owned(),
        });
    }
    examples
}

/// The recipes' blocks that have a file name in their info string.
fn included_files() -> Sources {
    let mut files = Sources::new();
    for (info, text) in blocks(RECIPES) {
        if let Some(name) = info.strip_prefix("jinja ") {
            files.insert(name.to_owned(), text.as_bytes().to_vec());
        }
    }
    files
}

/// The first code span of a table cell.
fn code(cell: &str) -> String {
    cell.split('`').nth(1).expect(cell).replace("\\|", "|")
}

/// The rows of the reference's tables. The first cell has the signature, and the last two have the example and its output.
fn table_examples() -> Vec<Example> {
    let mut examples = Vec::new();
    for table in FUNCTIONS.split("\n\n").filter(|text| text.starts_with('|')) {
        let mut rows = table
            .lines()
            .map(|row| row.split(" | ").collect::<Vec<_>>());
        let engine = match rows.next().unwrap()[..] {
            [.., "Tera example", _] => EngineName::Tera,
            [.., "Go example", _] => EngineName::GoTemplates,
            [.., "consul-template example", _] => EngineName::ConsulTemplate,
            _ => continue,
        };
        examples.extend(rows.skip(1).map(|cells| Example {
            name: code(cells[0]).split([' ', '(']).next().unwrap().to_owned(),
            engine,
            template: code(cells[cells.len() - 2]),
            output: code(cells[cells.len() - 1]),
        }));
    }
    examples
}

/// Adds the required fields that the page leaves out, and returns the record's key and value.
fn complete_record(fields: Map<String, Value>) -> (String, String) {
    let [name, instance] = ["name", "instance"].map(|field| fields[field].as_str().unwrap());
    let key = format!("/services/{name}/{instance}");
    let mut record = json!({
        "version": 1, "id": instance, "node": "host1", "addresses": [{"address": fields["address"], "family": "ipv4"}],
        "proto": "tcp", "port_name": fields["port"].to_string(), "weight": 100, "priority": 10, "tags": [], "meta": {},
        "updated_at": "2026-01-01T00:00:00.000Z",
    });
    record.as_object_mut().unwrap().extend(fields);
    (key, record.to_string())
}

/// Returns the output, or the error as text.
fn render(example: &Example) -> String {
    let mut blocks = blocks(FUNCTIONS).into_iter();
    let (_, yaml) = blocks.find(|(info, _)| *info == "yaml").unwrap();
    let data: SampleData = serde_yaml::from_str(yaml).unwrap();
    let records = data.records.into_iter().map(complete_record);
    let entries = data.keys.into_iter().chain(records).map(|(key, value)| {
        let state = KeyState {
            value: Bytes::from(value),
            create_revision: 1,
            mod_revision: 1,
        };
        (Bytes::from(key), state)
    });
    let snapshot = Snapshot::from_entries(42, entries.collect());
    let reader = Reader::new(snapshot, Scope::new("", &["/".to_owned()]));
    let noon: jiff::Timestamp = "2026-01-01T12:00:00Z".parse().unwrap();
    let globals = Globals {
        env: Arc::new(data.env),
        hostname: "host1".to_owned(),
        now: noon.to_zoned_datetime(jiff::tz::TimeZone::UTC),
        host: Arc::new(SampleHost),
        ..Globals::default()
    };
    let mut sources = Sources::from([
        ("example".to_owned(), example.template.clone().into_bytes()),
        ("part.tmpl".to_owned(), b"{{.}}!".to_vec()),
    ]);
    sources.extend(included_files());
    let result = for_file("example", Some(example.engine))
        .compile("example", &sources, &CompileOptions { trim_blocks: true })
        .and_then(|template| template.render(reader, &globals).result);
    match result {
        Ok(text) => String::from_utf8_lossy(&text).replace(HASH_PLACEHOLDER, "HASH"),
        Err(error) => error.to_string(),
    }
}

#[test]
fn the_included_server_line_is_valid_for_nginx_with_any_weight() {
    for (weight, expected) in [(0, "server a:1 down;\n"), (5, "server a:1 weight=5;\n")] {
        let instance = json!({"hostport": "a:1", "weight": weight});
        let example = Example {
            name: String::new(),
            engine: EngineName::Tera,
            template: format!("{{% set instance = {instance} %}}{{% include \"server.tera\" %}}"),
            output: expected.to_owned(),
        };
        assert_eq!(render(&example), example.output);
    }
}

#[test]
fn every_example_gives_its_output() {
    let (recipes, guide) = (block_examples(RECIPES), block_examples(GUIDE));
    let templates = RECIPES.matches("```jinja\n").count() + RECIPES.matches("```gotmpl").count();
    assert_eq!(recipes.len(), templates, "a recipe shows no output");
    assert!(!guide.is_empty());
    let mut failures = Vec::new();
    for example in table_examples().iter().chain(&recipes).chain(&guide) {
        let output = render(example);
        let is_right = match example.output.strip_suffix('…') {
            Some(start) => output.starts_with(start),
            None => output == example.output,
        };
        if !is_right {
            failures.push(format!("{}\n  gives: {output}", example.template));
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

/// How a Tera template uses a function, filter or test.
fn tera_usage(kind: &str, name: &str) -> String {
    match kind {
        "function" => format!("{name}("),
        "filter" => format!("| {name}"),
        _ => format!("is {name}"),
    }
}

/// Whether Tera has this name without muster. It rejects unknown names when it compiles a template.
fn is_built_into_tera(kind: &str, name: &str) -> bool {
    let usage = tera_usage(kind, name);
    let source = if kind == "function" {
        format!("{{{{ {usage}) }}}}")
    } else {
        format!("{{{{ 1 {usage} }}}}")
    };
    tera::Tera::new().add_raw_template("t", &source).is_ok()
}

#[test]
fn every_function_filter_and_test_has_an_example() {
    let examples = table_examples();
    let mut missing = Vec::new();
    for (kind, entry) in names() {
        let (language, name) = entry.split_once(' ').unwrap();
        let is_built_into_go = gotemplate::Template::builtins().any(|builtin| builtin == name);
        let (engine, usage, is_built_in) = match language {
            "tera" => (
                EngineName::Tera,
                tera_usage(kind, name),
                is_built_into_tera(kind, name),
            ),
            "gotmpl" => (EngineName::GoTemplates, name.to_owned(), is_built_into_go),
            _ => (
                EngineName::ConsulTemplate,
                name.to_owned(),
                is_built_into_go,
            ),
        };
        let has_example = examples.iter().any(|example| {
            example.engine == engine && example.name == name && example.template.contains(&usage)
        });
        // The languages have their own manuals, so the page only names what they bring.
        let is_named = is_built_in && FUNCTIONS.contains(&format!("`{name}`"));
        if !has_example && !is_named && name != UNDOCUMENTED {
            missing.push(format!("{kind} {entry}"));
        }
    }
    assert!(
        missing.is_empty(),
        "add a row to docs/reference/functions.md for {missing:?}"
    );
}

#[test]
fn the_undocumented_function_works() {
    assert!(!FUNCTIONS.contains(UNDOCUMENTED));
    let example = Example {
        name: UNDOCUMENTED.to_owned(),
        engine: EngineName::Tera,
        template: "{% set all = routes() %}{{ route_certificates() | keys }}".to_owned(),
        output: r#"["default", "list"]"#.to_owned(),
    };
    assert_eq!(render(&example), example.output);
}

/// Go's names come from the registration itself. Tera reveals only how many names it has, in its `Debug` output.
#[test]
fn the_listed_names_of_tera_are_the_registered_ones() {
    let mut registered = tera::Tera::new();
    functions::register(&mut registered);
    filters::register(&mut registered);
    let mut listed = tera::Tera::new();
    for name in functions::NAMES {
        listed.register_function(*name, |_: Kwargs, _: &State| true);
    }
    for name in filters::NAMES {
        listed.register_filter(*name, |_: &str, _: Kwargs, _: &State| true);
    }
    for name in filters::tests() {
        listed.register_test(name, |_: &str, _: Kwargs, _: &State| true);
    }
    assert_eq!(
        format!("{listed:?}"),
        format!("{registered:?}"),
        "add the new name to `NAMES` or `tests()`"
    );
}
