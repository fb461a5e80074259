//! Templates that run away because of a wrong key: the last file stays, other resources go on, and a correction takes
//! effect.

use std::net::SocketAddr;

use end_to_end::agents::Agent;
use end_to_end::{http, port, wait};

use super::{Fixture, GREETING, MUSTER, muster};

/// Two nested loops around `BODY`, whose bound is the key `/n`. The file ends with the bound.
const LOOPS: [(&str, &str); 2] = [
    (
        "tera",
        "{% set n = getv(key='/n') | int %}{% for a in range(end=n) %}{% for b in range(end=n) %}BODY{% endfor %}{% endfor %}{{ n }}",
    ),
    (
        "gotmpl",
        "{{$n := atoi (getv \"/n\")}}{{range seq 1 $n}}{{range seq 1 $n}}BODY{{end}}{{end}}{{$n}}",
    ),
];

#[test]
fn a_newer_key_ends_an_endless_render_and_other_resources_go_on() {
    let fixture = Fixture::new(muster());
    fixture.put("/n", "1");
    fixture.put("/name", "one");
    fixture.confdir.add("greeting", "/name", GREETING, "");
    // More than the number of concurrent passes.
    let names: Vec<String> = (0..9).map(|number| format!("loops{number}")).collect();
    for (name, (engine, template)) in names.iter().zip(LOOPS.iter().cycle()) {
        let template = template.replace("BODY", "");
        fixture
            .confdir
            .add(name, "/n", &template, &format!("engine: {engine}"));
    }
    let mut agent = fixture.agent().started();
    let all_become = |text| {
        names
            .iter()
            .for_each(|name| fixture.confdir.becomes(name, text));
    };
    all_become("1");
    fixture.put("/n", "90000");
    for name in ["two", "three"] {
        fixture.put("/name", name);
        fixture
            .confdir
            .becomes("greeting", &format!("hello {name}\n"));
    }
    assert_eq!(fixture.confdir.rendered("loops0").as_deref(), Some("1"));
    fixture.put("/n", "2");
    all_become("2");
    agent.process().wait_line("cancelled a render", wait::LONG);
}

#[test]
fn a_slow_render_finishes_under_steady_change() {
    let fixture = Fixture::new(muster());
    fixture.put("/n", "0");
    // Longer than the first grace period in a debug build.
    let template = "{{range 5000000}}{{end}}{{if getv \"/n\"}}done{{end}}";
    fixture
        .confdir
        .add("slow", "/n", template, "engine: gotmpl");
    let _agent = fixture.agent().started();
    let mut number = 0;
    wait::until("the file", wait::LONG, || {
        number += 1;
        fixture.put("/n", &number.to_string());
        fixture
            .confdir
            .rendered("slow")
            .ok_or_else(|| format!("{number} changes"))
    });
}

#[test]
fn a_render_with_too_much_output_keeps_the_file_and_is_reported() {
    for (engine, template) in LOOPS {
        let fixture = Fixture::new(muster());
        fixture.put("/n", "0");
        let template = template.replace("BODY", &"x".repeat(100_000));
        fixture
            .confdir
            .add("loops", "/n", &template, &format!("engine: {engine}"));
        let address = SocketAddr::from(([127, 0, 0, 1], port::free()));
        let flags = ["--listen", &address.to_string()];
        let endpoint = fixture.store.endpoint();
        let mut agent =
            Agent::confd_flags(MUSTER, fixture.confdir.path(), &endpoint, &flags).started();
        let shows = |path: &str, text: &str| {
            wait::until(text, wait::LONG, || {
                let body = http::get(address, path)
                    .map_err(|error| error.to_string())?
                    .body;
                body.contains(text).then_some(()).ok_or(body)
            });
        };
        fixture.confdir.becomes("loops", "0");
        // 160 MB.
        fixture.put("/n", "40");
        let message = "the output exceeds the limit of 128 MiB";
        agent.process().wait_line(message, wait::LONG);
        shows("/readyz", message);
        shows("/status", message);
        assert_eq!(fixture.confdir.rendered("loops").as_deref(), Some("0"));
        fixture.put("/n", "0");
        shows("/readyz", "ok\n");
    }
}

/// Runs `confd render` on a template and a file of keys, and returns its error.
fn refusal(template: &str, keys: &str, settings: &str) -> String {
    let folder = tempfile::tempdir().unwrap();
    let resource = format!("src: a.tera\ndest: /no/a\nkeys: [/]\n{settings}");
    for (name, text) in [
        ("templates/a.tera", template),
        ("conf.d/a.yaml", &resource),
        ("keys/a.yaml", keys),
    ] {
        let path = folder.path().join(name);
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, text).unwrap();
    }
    let mut command = std::process::Command::new(MUSTER);
    command.args([
        "confd",
        "render",
        "--confdir",
        ".",
        "--backend",
        "file",
        "--file",
        "keys",
    ]);
    let output = command.current_dir(folder.path()).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn input_beyond_a_limit_is_refused_by_its_name() {
    let (tags, comment, brackets) = (
        "{{ 1 }}".repeat(300_000),
        "#".repeat(17 << 20),
        "[".repeat(500_000),
    );
    for (error, expected) in [
        (refusal(&tags, "a: 1", ""), "the limit of 2 MiB in its tags"),
        (
            refusal("a", &comment, ""),
            "a.yaml: is larger than the limit of 16 MiB",
        ),
        (
            refusal(&brackets, "a: 1", "output_format: yaml"),
            "the limit of 128 levels",
        ),
    ] {
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_command_does_not_wait_for_an_invalid_file_of_keys() {
    let error = refusal("a", "a: [", "");
    assert!(error.contains("error: keys/a.yaml: "), "{error}");
}
