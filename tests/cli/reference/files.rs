//! Keys of files, names in templates, and labels of containers.

use std::fmt::Write as _;
use std::path::Path;
use std::process::Output;

use end_to_end::fake_engine::{self, FakeEngine};
use end_to_end::store::{Store, StoreKind};
use serde_json::{Map, Value, json};

use super::{MUSTER, kept, run, run_in};

/// The examples for keys of a kind of file, each an object in that file.
fn examples(file: &str) -> Vec<Map<String, Value>> {
    let of_file = |entry: String| {
        let text = entry.strip_prefix(file)?.strip_prefix(' ')?.to_owned();
        Some(serde_json::from_str(&text).expect("an object"))
    };
    let found: Vec<_> = kept("key").into_iter().filter_map(of_file).collect();
    assert!(!found.is_empty(), "no key of {file} was kept");
    found
}

/// All keys of a kind of file in one; groups of the store's have names that exclude each other.
pub(super) fn settings_of(file: &str) -> Map<String, Value> {
    let all = examples(file).into_iter().flatten();
    all.filter(|(_, value)| file != "store.yaml" || !value.is_object())
        .collect()
}

/// A value in TOML, tables in one line.
fn toml(value: &Value) -> String {
    match value {
        Value::Array(list) => format!("[{}]", list.iter().map(toml).collect::<Vec<_>>().join(", ")),
        Value::Object(map) => {
            let pairs = map
                .iter()
                .map(|(key, value)| format!("{key:?} = {}", toml(value)));
            format!("{{{}}}", pairs.collect::<Vec<_>>().join(", "))
        }
        other => other.to_string(),
    }
}

fn toml_lines(map: &Map<String, Value>) -> String {
    map.iter().fold(String::new(), |mut text, (key, value)| {
        let _ = writeln!(text, "{key:?} = {}", toml(value));
        text
    })
}

fn printed(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

fn write(folder: &Path, path: &str, text: &str) {
    let path = folder.join(path);
    std::fs::create_dir_all(path.parent().expect("a folder")).expect("create the folder");
    std::fs::write(path, text).expect("written");
}

/// A resource for each key, as YAML and as TOML; none may have a fault.
#[test]
fn resources_take_their_keys() {
    for ending in ["yaml", "toml"] {
        let folder = tempfile::tempdir().expect("a folder");
        write(
            folder.path(),
            "confd.toml",
            "[backends.base]\nbackend = \"env\"\n",
        );
        for template in ["a.tera", "b.tera", "web.conf.tera"] {
            write(folder.path(), &format!("templates/{template}"), "text\n");
        }
        let examples = examples("resource");
        for (number, example) in examples.iter().enumerate() {
            // Each file belongs to one resource.
            let apart = |dest: &Value| match dest.as_str() {
                Some(dest) => json!(format!("/{number}{dest}")),
                None => json!(format!("/{number}/etc/a")),
            };
            let mut resource = example.clone();
            resource.entry("keys").or_insert_with(|| json!(["/a"]));
            match resource.get_mut("files").and_then(Value::as_array_mut) {
                Some(files) => files
                    .iter_mut()
                    .for_each(|file| file["dest"] = apart(&file["dest"])),
                None => {
                    resource.entry("src").or_insert_with(|| json!("a.tera"));
                    let dest = apart(resource.get("dest").unwrap_or(&Value::Null));
                    resource.insert("dest".to_owned(), dest);
                }
            }
            let text = match ending {
                "yaml" => Value::Object(resource).to_string(),
                _ => format!("[template]\n{}", toml_lines(&resource)),
            };
            write(folder.path(), &format!("conf.d/{number}.{ending}"), &text);
        }
        let output = run_in(
            folder.path(),
            "muster",
            &["confd", "--check-config", "--confdir", "."],
            &[],
        );
        let reported = printed(&output);
        let wanted = format!("{} resources, 0 with faults", examples.len());
        assert!(
            output.status.success() && reported.contains(&wanted),
            "{ending}: {reported}"
        );
    }
}

#[test]
fn settings_are_taken_from_files() {
    let folder = tempfile::tempdir().expect("a folder");
    let folder = folder.path();
    write(folder, "FILE", "");

    let store = settings_of("store.yaml");
    write(
        folder,
        "store.yaml",
        &Value::Object(store.clone()).to_string(),
    );
    let output = run_in(
        folder,
        "muster",
        &["store", "--config-file=store.yaml", "--print-config"],
        &[],
    );
    let shown = printed(&output);
    for (name, value) in &store {
        let has_text = value.as_str().is_some_and(|text| !text.is_empty());
        // It names this file.
        if has_text && name != "config-file" {
            let is_line = |line: &str| {
                line.starts_with(&format!("{name}: ")) && line.ends_with("# configuration file")
            };
            assert!(shown.lines().any(is_line), "{name}: {shown}");
        }
    }

    let groups = examples("store.yaml");
    let groups = groups
        .into_iter()
        .filter(|one| one.values().all(Value::is_object));
    for group in groups {
        let text = Value::Object(group).to_string();
        write(folder, "store.yaml", &text);
        let words = ["store", "--config-file=store.yaml", "--print-config"];
        let output = run_in(folder, "muster", &words, &[]);
        let shown = printed(&output);
        // An empty example sets nothing, but has to be accepted.
        let is_taken = match text.ends_with(":\"\"}}") {
            true => output.status.success(),
            false => shown.contains("# configuration file"),
        };
        assert!(is_taken, "{text}: {shown}");
    }

    std::fs::create_dir_all(folder.join("empty/conf.d")).expect("a folder");
    // These two exclude each other.
    for excluded in ["onetime", "exec"] {
        let mut confd = settings_of("confd.toml");
        confd.retain(|key, _| !key.starts_with(excluded));
        write(
            folder,
            "confd.yaml",
            &Value::Object(confd.clone()).to_string(),
        );
        write(folder, "confd.toml", &toml_lines(&confd));
        for file in ["confd.yaml", "confd.toml"] {
            let words = [
                "confd",
                "--check-config",
                "--confdir",
                "empty",
                "--config-file",
                file,
            ];
            let output = run_in(folder, "muster", &words, &[]);
            assert!(output.status.success(), "{file}: {}", printed(&output));
        }
    }

    // Names are checked before their values, and some of the examples name files that are not here.
    let mut registrator = settings_of("registrator.yaml");
    let mut refused = |more: &str| {
        registrator.insert(more.to_owned(), json!("nonsense"));
        write(
            folder,
            "registrator.yaml",
            &Value::Object(registrator.clone()).to_string(),
        );
        let words = ["registrator", "overrides", "--config", "registrator.yaml"];
        let output = run_in(folder, "muster", &words, &[]);
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        printed(&output)
    };
    let reported = refused("family");
    assert!(!reported.contains("unknown option"), "{reported}");
    let reported = refused("no-such-key");
    assert!(
        reported.contains("unknown option \"no-such-key\""),
        "{reported}"
    );
}

/// Names are looked up when a template is compiled, so a branch that is never taken shows whether they are known.
#[test]
fn all_released_template_functions_still_compile() {
    let (mut tera, mut go, mut consul) = (String::new(), String::new(), String::new());
    for kind in ["function", "filter", "test"] {
        for entry in kept(kind) {
            let (language, name) = entry.split_once(' ').expect("a language and a name");
            match (language, kind) {
                ("gotmpl", _) => go.push_str(&format!("{{{{ {name} }}}}\n")),
                ("consul-template", _) => consul.push_str(&format!("{{{{ {name} }}}}\n")),
                (_, "function") => tera.push_str(&format!("{{{{ {name}() }}}}\n")),
                (_, "filter") => tera.push_str(&format!("{{{{ 1 | {name} }}}}\n")),
                _ => tera.push_str(&format!("{{% if 1 is {name} %}}{{% endif %}}\n")),
            }
        }
    }
    let folder = tempfile::tempdir().expect("a folder");
    for (name, text) in [("all.tera", tera), ("all.tmpl", go), ("all.ctmpl", consul)] {
        let (begin, end) = match name {
            "all.tera" => ("{% if false %}", "{% endif %}"),
            _ => ("{{ if false }}", "{{ end }}"),
        };
        write(
            folder.path(),
            &format!("templates/{name}"),
            &format!("{begin}{text}{end}"),
        );
        let mut resource = json!({"src": name, "dest": format!("/etc/{name}"), "keys": ["/a"]});
        if name == "all.ctmpl" {
            resource["engine"] = json!("consul-template");
        }
        write(
            folder.path(),
            &format!("conf.d/{name}.yaml"),
            &resource.to_string(),
        );
    }
    let output = run_in(
        folder.path(),
        "muster",
        &["confd", "--check-config", "--confdir", "."],
        &[],
    );
    assert!(output.status.success(), "{}", printed(&output));
}

/// The keys that a registrator would write for the containers of an engine, one per line.
fn planned(engine: &FakeEngine, store: &Store) -> Vec<String> {
    let (engine, endpoint) = (engine.address(), store.endpoint());
    let words = [
        "registrator",
        "plan",
        "--node",
        "here",
        "--internal",
        "--docker-host",
        &engine,
        "--endpoints",
        &endpoint,
    ];
    let output = run("muster", &words, &[]);
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    printed(&output).lines().map(str::to_owned).collect()
}

#[test]
fn labels_are_read() {
    let labels = kept("label");
    let labels: Vec<(&str, &str)> = labels
        .iter()
        .filter_map(|label| label.split_once('='))
        .collect();
    let (own, others): (Vec<_>, Vec<_>) = labels
        .into_iter()
        .partition(|(name, _)| name.starts_with("muster."));
    let (upstream, engines): (Vec<_>, Vec<_>) = others
        .into_iter()
        .partition(|(name, _)| name.starts_with("SERVICE_"));
    assert!(own.len() > 30 && upstream.len() > 20 && engines.len() > 5);

    // A muster label that is unknown or has a wrong value is a fault.
    let folder = tempfile::tempdir().expect("a folder");
    let services = own.iter().enumerate().map(|(number, (name, value))| {
        let mut labels = json!({"muster.ports.web.port": "80", *name: value});
        // `muster.route.rate-limit.burst` needs `muster.route.rate-limit`.
        let parent = name.rsplit_once('.').map(|(parent, _)| parent);
        let parent = parent.filter(|parent| parent.starts_with("muster.route."));
        if let Some((name, value)) = own.iter().find(|(name, _)| Some(*name) == parent) {
            labels[*name] = json!(value);
        }
        (
            format!("service-{number}"),
            json!({"image": "web", "labels": labels}),
        )
    });
    let services: Map<String, Value> = services.collect();
    write(
        folder.path(),
        "compose.yml",
        &json!({ "services": services }).to_string(),
    );
    write(
        folder.path(),
        "policies.yaml",
        "policies: {office: {allow: [10.0.0.0/8]}}",
    );
    let output = run_in(
        folder.path(),
        "muster",
        &[
            "registrator",
            "lint",
            "compose.yml",
            "--policies",
            "policies.yaml",
        ],
        &[],
    );
    assert!(output.status.success(), "{}", printed(&output));

    // Each of upstream's labels changes the entry of its container.
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let (with, without) = (FakeEngine::start(), FakeEngine::start());
    for (number, (name, value)) in upstream.iter().enumerate() {
        // Keys have the first twelve of its characters.
        let id = format!("{:a<64}", format!("{number:02}"));
        let mut container =
            fake_engine::container(&id, &format!("box-{number}-"), "10.9.0.1", None);
        without.put(container.clone());
        container["Config"]["Labels"][*name] = json!(value);
        with.put(container);
    }
    let (with, without) = (planned(&with, &store), planned(&without, &store));
    for (number, (name, _)) in upstream.iter().enumerate() {
        let about = |lines: &[String]| -> Vec<String> {
            let name = format!("\"box-{number}-\"");
            lines
                .iter()
                .filter(|line| line.contains(&name))
                .cloned()
                .collect()
        };
        assert!(!about(&without).is_empty(), "{without:#?}");
        assert_ne!(about(&with), about(&without), "{name} changes nothing");
    }

    // Templates know the labels of Compose and Swarm by short names.
    let engine = FakeEngine::start();
    let mut container = fake_engine::container(&"e".repeat(64), "engines", "10.9.0.1", None);
    let tags = "{{ compose.project }},{{ compose.service }},{{ compose.number }},{{ swarm.service }},{{ swarm.task }},\
                {{ swarm.task_id }},{{ swarm.node_id }}";
    container["Config"]["Labels"]["muster.tags"] = json!(tags);
    for (number, (name, _)) in engines.iter().enumerate() {
        container["Config"]["Labels"][*name] = json!(format!("value-{number}"));
    }
    engine.put(container);
    let planned = planned(&engine, &store).concat();
    for (number, (name, _)) in engines.iter().enumerate() {
        assert!(
            planned.contains(&format!("\"value-{number}\"")),
            "{name}: {planned}"
        );
    }
}
