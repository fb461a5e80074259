//! Templates of consul-template, records in Go templates, and the manual's conversions.
//! Each case is a fixture of `muster confd test` over `consul_template/data.yaml`.

use std::path::Path;
use std::process::Command;

use end_to_end::confdir::Confdir;
use serde_json::{Value, json};

use super::{Fixture, MUSTER, muster};

const CONSUL: &str = "consul-template";

fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).unwrap()
}

fn yaml(name: &str) -> Value {
    syntax::yaml::from_str(&read(&format!("tests/confd/consul_template/{name}.yaml"))).unwrap()
}

/// The manual's text from this heading to the next.
fn section(heading: &str) -> String {
    let page = read("docs/migrate/from-confd.md");
    let (_, rest) = page.split_once(&format!("# {heading}\n")).unwrap();
    rest.split("\n##").next().unwrap().to_owned()
}

/// The code spans of each cell of a section's table.
fn rows(heading: &str) -> Vec<Vec<Vec<String>>> {
    let spans = |cell: &str| {
        Vec::from_iter(
            cell.split('`')
                .skip(1)
                .step_by(2)
                .map(|code| code.replace("\\|", "|")),
        )
    };
    let text = section(heading);
    let lines = text.lines().filter(|line| line.starts_with('|')).skip(2);
    let rows = Vec::from_iter(lines.map(|line| line.split(" | ").map(spans).collect()));
    assert!(!rows.is_empty(), "{heading}");
    rows
}

/// Completes a record, and returns its key and value.
fn record(fields: &Value) -> (String, String) {
    let mut record = json!({
        "version": 1, "instance": fields["id"], "addresses": [{"address": fields["address"], "family": "ipv4"}],
        "port": 80, "proto": "tcp", "port_name": "80", "weight": 100, "priority": 10, "tags": [], "meta": {},
        "updated_at": "2026-01-01T00:00:00.000Z",
    });
    record
        .as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    let [name, id] = ["name", "id"].map(|field| fields[field].as_str().unwrap());
    (format!("/services/{name}/{id}"), record.to_string())
}

fn run(folder: &Confdir, words: &[&str]) -> (bool, String) {
    let mut command = Command::new(MUSTER);
    let output = command
        .arg("confd")
        .args(words)
        .arg("--confdir")
        .arg(folder.path())
        .output()
        .unwrap();
    (
        output.status.success(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

/// A case has a `template`, optionally further `records`, and the expectation of a fixture.
fn check(engine: &str, cases: &Value) {
    let (folder, data) = (Confdir::new(), yaml("data"));
    let cases = cases.as_array().unwrap();
    for (number, case) in cases.iter().enumerate() {
        let (name, mut fixture) = (format!("case{number}"), case.clone());
        fixture
            .as_object_mut()
            .unwrap()
            .retain(|field, _| field != "template" && field != "records");
        fixture["resource"] = name.as_str().into();
        fixture["name"] = case["template"].clone();
        (fixture["keys"], fixture["env"]) = (data["keys"].clone(), data["env"].clone());
        let records = [&data, case]
            .into_iter()
            .filter_map(|part| part["records"].as_array());
        for (key, value) in records.flatten().map(record) {
            fixture["keys"][key] = value.into();
        }
        folder.add(
            &name,
            "/",
            case["template"].as_str().unwrap(),
            &format!("engine: {engine}"),
        );
        std::fs::create_dir_all(folder.path().join("tests")).unwrap();
        folder.write(&format!("tests/{name}.yaml"), &json!([fixture]).to_string());
    }
    let (is_ok, printed) = run(&folder, &["test"]);
    assert!(
        is_ok && printed.contains(&format!("{} passed", cases.len())),
        "{printed}"
    );
}

#[test]
fn the_functions_give_the_results_of_consul_template() {
    check(CONSUL, &yaml("recorded"));
}

#[test]
fn early_forms_work_and_the_unsupported_is_refused() {
    check(CONSUL, &yaml("own")[CONSUL]);
}

#[test]
fn go_templates_list_records() {
    check("gotmpl", &yaml("own")["gotmpl"]);
}

#[test]
fn the_manuals_conversions_give_the_same_text_in_both_languages() {
    for (column, engine) in [CONSUL, "tera"].into_iter().enumerate() {
        let rows = rows("Convert a template to Tera").into_iter();
        check(
            engine,
            &rows
                .map(|row| json!({"template": row[column][0], "expect": row[2][0]}))
                .collect(),
        );
    }
}

#[test]
fn the_manuals_settings_exist() {
    let folder = Confdir::new();
    folder.write("templates/a.ctmpl", "a");
    let mut resource = "keys: [/]\n".to_owned();
    for code in rows("consul-template settings")
        .iter()
        .flat_map(|row| &row[1])
    {
        match code.strip_prefix("muster confd ") {
            Some(line) => {
                let (is_ok, printed) =
                    run(&folder, &Vec::from_iter(line.split(' ').chain(["--help"])));
                assert!(is_ok, "{code}: {printed}");
            }
            None => resource.extend([code, "\n"]),
        }
    }
    folder.write("conf.d/a.yaml", &resource);
    let (is_ok, printed) = run(&folder, &["lint"]);
    assert!(is_ok, "{resource}{printed}");
}

#[test]
fn the_manuals_conversion_from_docker_gen_lists_the_serving_instances() {
    let text = section("docker-gen");
    let (_, template) = text.split("```").nth(3).unwrap().split_once('\n').unwrap();
    let contains = [
        "server 10.0.0.1:80;",
        "server_name shop.test;",
        "server 127.0.0.1:1 down;",
    ];
    check(
        "gotmpl",
        &json!([{"template": template, "contains": contains, "lacks": ["10.0.0.4", "10.0.0.6", "<no value>"]}]),
    );
}

#[test]
fn a_ctmpl_file_that_fails_without_the_engine_gets_it_as_a_hint() {
    for (file, resource) in [
        ("a.yaml", "src: a.ctmpl\ndest: /a\nkeys: [/]"),
        (
            "a.yaml",
            "src: a.ctmpl\ndest: /a\nkeys: [/]\nengine: gotmpl",
        ),
        (
            "a.toml",
            "[template]\nsrc = 'a.ctmpl'\ndest = '/a'\nkeys = ['/']",
        ),
    ] {
        // The second is valid with confd's functions, and fails only when it runs.
        for template in [
            r#"{{range service "web"}}{{.Port}}{{end}}"#,
            r#"{{range ls "app"}}{{.Key}}{{end}}"#,
        ] {
            let folder = Confdir::new();
            folder.write(&format!("conf.d/{file}"), resource);
            folder.write("templates/a.ctmpl", template);
            folder.write("keys.yaml", "app: {color: blue}");
            let keys = format!("--file={}/keys.yaml", folder.path().display());
            let (is_ok, printed) = run(&folder, &["render", "a", "--backend=file", &keys]);
            assert!(
                !is_ok && printed.contains("`engine: consul-template`"),
                "{resource} {template}: {printed}"
            );
        }
    }
}

#[test]
fn a_running_confd_follows_records_and_keys() {
    let fixture = Fixture::new(muster());
    let template = r#"{{range services}}{{range service .Name}}{{scratch.SetX "a" .Address}}{{end}}{{end -}}
        {{or (scratch.Get "a") "none"}}{{range ls "app"}} {{.Value}}{{end}}"#;
    fixture.confdir.add(
        "a",
        "/services/, /app/",
        template,
        "engine: consul-template",
    );
    let _agent = fixture.agent().started();
    let mut fields = yaml("data")["records"][1].take();
    for (state, text) in [("up", "10.0.0.2"), ("draining", "none")] {
        fields["state"] = state.into();
        let (key, value) = record(&fields);
        fixture.put(&key, &value);
        fixture.confdir.becomes("a", text);
    }
    for color in ["blue", "red"] {
        fixture.put("/app/color", color);
        fixture.confdir.becomes("a", &format!("none {color}"));
    }
}

#[test]
fn lint_names_an_unsupported_function_and_a_key_outside_keys() {
    let folder = Confdir::new();
    for (template, message) in [
        (r#"{{secret "a"}}"#, r#"does not support "secret""#),
        (
            r#"{{if false}}{{plugin "a"}}{{end}}"#,
            r#"does not support "plugin""#,
        ),
        (r#"{{getv "/a"}}"#, r#"does not support "getv""#),
        (r#"{{servce "a"}}"#, r#"did you mean "service""#),
        (
            r#"{{keyOrDefault "b/c" "1"}}"#,
            "reads b/c, which is not within keys",
        ),
    ] {
        folder.add("a", "/a", template, "engine: consul-template");
        let (is_ok, printed) = run(&folder, &["lint"]);
        assert!(!is_ok && printed.contains(message), "{printed}");
    }
}
