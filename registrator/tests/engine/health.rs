//! Reasons not to register a running container: the engine's health check (here, a check for a file) and a crash loop.

use catalog::record::{Record, State};
use end_to_end::wait;

use crate::fixture::{Container, EXITS_ON_TERM, Fixture, Running};

/// Healthy as long as the file is there; the engine looks ten times a second.
const CHECKED: [&str; 6] = [
    "--health-cmd",
    "test -e /healthy",
    "--health-interval",
    "100ms",
    "--health-retries",
    "2",
];

fn checked(fixture: &Fixture, more: &[&str]) -> Container {
    fixture.container(&[&CHECKED[..], more].concat(), EXITS_ON_TERM)
}

fn inside(fixture: &Fixture, container: &Container, command: &[&str]) {
    let arguments = [&["exec", &container.id, "/bin/busybox"], command].concat();
    let answer = fixture.engine.run(&arguments);
    assert!(answer.is_ok(), "{answer:?}");
}

fn reason(agent: &Running, container: &Container, part: &str) {
    let name = container.inspect("{{.Name}}");
    wait::until("the reason", wait::LONG, || {
        let skipped = agent.status().skipped;
        let is_reported = |entry: &registrator::decide::status::Skipped| {
            name.ends_with(&entry.container) && entry.why.contains(part)
        };
        if skipped.iter().any(is_reported) {
            Ok(())
        } else {
            Err(format!("{skipped:?}"))
        }
    });
}

#[test]
fn registered_while_healthy() {
    let fixture = Fixture::new();
    let agent = fixture.agent().ready();
    let container = checked(&fixture, &[]);
    reason(&agent, &container, "health check");
    assert_eq!(fixture.keys(), []);
    inside(&fixture, &container, &["touch", "/healthy"]);
    fixture.becomes(&[&container]);
    inside(&fixture, &container, &["rm", "/healthy"]);
    fixture.becomes(&[]);
    reason(&agent, &container, "its health check fails");
    inside(&fixture, &container, &["touch", "/healthy"]);
    fixture.becomes(&[&container]);
    container.docker(&["stop"]);
    fixture.becomes(&[]);
    container.docker(&["start"]);
    fixture.becomes(&[&container]);
    // An agent that comes later finds the result without an event, and has nothing to write.
    let before = fixture.revision();
    agent.kill();
    let _agent = fixture.agent().ready();
    assert_eq!(fixture.events_since(before), []);
}

/// The engine's own first check is an hour away.
#[test]
fn the_first_check_runs_as_soon_as_the_container_listens() {
    let fixture = Fixture::new();
    let agent = fixture.agent().ready();
    let script = format!("httpd -p 80; {EXITS_ON_TERM}");
    let container = fixture.container(
        &[&CHECKED[..], &["--health-interval", "1h"]].concat(),
        &script,
    );
    reason(&agent, &container, "the engine runs it every 1h");
    inside(&fixture, &container, &["touch", "/healthy"]);
    fixture.becomes(&[&container]);
    let before = fixture.revision();
    agent.kill();
    let agent = fixture.agent().ready();
    assert_eq!(fixture.events_since(before), []);
    inside(&fixture, &container, &["rm", "/healthy"]);
    container.docker(&["restart"]);
    reason(&agent, &container, "has not passed yet");
    fixture.becomes(&[]);
    inside(&fixture, &container, &["touch", "/healthy"]);
    fixture.becomes(&[&container]);
}

#[test]
fn labels_decide_for_one_container() {
    let fixture = Fixture::new();
    let _agent = fixture.agent().ready();
    let state_becomes = |want: State| {
        wait::until("the state", wait::LONG, || {
            let keys = fixture.keys();
            let states: Vec<State> = keys
                .iter()
                .map(|(_, value)| Record::from_json(value.as_bytes()).unwrap().state)
                .collect();
            if states == [want] {
                Ok(())
            } else {
                Err(format!("{states:?}, want {want}"))
            }
        });
    };
    let marked = checked(&fixture, &["--label", "muster.gate=mark"]);
    state_becomes(State::Down);
    inside(&fixture, &marked, &["touch", "/healthy"]);
    state_becomes(State::Up);
    drop(marked);
    fixture.becomes(&[]);
    let open = checked(&fixture, &["--label", "muster.gate=off"]);
    fixture.becomes(&[&open]);
    drop(open);
    let slow = [
        "--health-interval",
        "1h",
        "--label",
        "muster.gate.timeout=1s",
    ];
    let slow = checked(&fixture, &slow);
    fixture.becomes(&[&slow]);
}

#[test]
fn a_crash_loop_is_held_back() {
    let fixture = Fixture::new();
    let agent = fixture.agent().ready();
    let loops = fixture.container(&["--restart", "always"], "sleep 0.1; exit 1");
    wait::until("the fault", wait::LONG, || {
        let faults = agent.status().faults;
        let name = loops.inspect("{{.Name}}");
        let held = "held back until it has run for 15 s";
        let is_reported = |fault: &registrator::decide::status::Fault| {
            name.ends_with(&fault.subject) && fault.text.ends_with(held)
        };
        if faults.iter().any(is_reported) {
            Ok(())
        } else {
            Err(format!("{faults:?}"))
        }
    });
    fixture.becomes(&[]);
    // Further rounds write nothing.
    let before = fixture.revision();
    let rounds = |count: &str| count.parse::<u32>().unwrap_or_default();
    let seen = rounds(&loops.inspect("{{.RestartCount}}"));
    wait::until("another round", wait::LONG, || {
        let count = loops.inspect("{{.RestartCount}}");
        if rounds(&count) > seen {
            Ok(())
        } else {
            Err(count)
        }
    });
    assert_eq!(fixture.events_since(before), []);
}

/// The agent's own check, asked often enough for a test.
fn own_check(kind: &str, what: &str) -> Vec<String> {
    let labels = [
        format!("muster.check.{kind}={what}"),
        "muster.check.interval=100ms".to_owned(),
        "muster.check.timeout=5s".to_owned(),
        "muster.check.fall=2".to_owned(),
    ];
    labels
        .into_iter()
        .flat_map(|label| ["--label".to_owned(), label])
        .collect()
}

#[test]
fn a_check_whose_program_is_missing_says_so() {
    let fixture = Fixture::new();
    let agent = fixture.agent().ready();
    let labels = own_check("exec", "/probe");
    let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
    let container = fixture.container(&labels, EXITS_ON_TERM);
    reason(&agent, &container, "the image cannot run it");
}

#[test]
fn the_agent_s_own_checks_decide() {
    let fixture = Fixture::new();
    let agent = fixture.agent().ready();
    let with = |kind, what, script| {
        let labels = own_check(kind, what);
        let labels: Vec<&str> = labels.iter().map(String::as_str).collect();
        fixture.container(&labels, script)
    };
    // A command inside the container.
    let container = with("exec", "test -e /healthy", EXITS_ON_TERM);
    reason(&agent, &container, "its exec check");
    assert_eq!(fixture.keys(), []);
    inside(&fixture, &container, &["touch", "/healthy"]);
    fixture.becomes(&[&container]);
    let health = Record::from_json(fixture.keys()[0].1.as_bytes())
        .unwrap()
        .health;
    assert_eq!(health.unwrap().source, "exec");
    inside(&fixture, &container, &["rm", "/healthy"]);
    fixture.becomes(&[]);
    reason(
        &agent,
        &container,
        "its exec check fails: the command ended with 1",
    );
    inside(&fixture, &container, &["touch", "/healthy"]);
    fixture.becomes(&[&container]);
    // An agent that comes later keeps the former one's results, and writes nothing.
    let before = fixture.revision();
    agent.kill();
    let agent = fixture.agent().ready();
    let new_container = with("tcp", "true", "exec httpd -f -p 80 -h /");
    fixture.becomes(&[&container, &new_container]);
    let other = &container.id[..12];
    assert!(
        fixture
            .events_since(before)
            .iter()
            .all(|(_, key)| !key.contains(other))
    );
    drop(new_container);
    // Over HTTP, and a server that listens and returns an error.
    let good = with(
        "http",
        "/healthy",
        "touch /healthy; exec httpd -f -p 80 -h /",
    );
    let bad = with("http", "/nothing", "exec httpd -f -p 80 -h /");
    fixture.becomes(&[&container, &good]);
    reason(
        &agent,
        &bad,
        "its http check fails: GET /nothing: 404 Not Found",
    );
    let none = with("grpc", "", EXITS_ON_TERM);
    reason(&agent, &none, "its grpc check fails: connect to");
    let script = with("script", "true", EXITS_ON_TERM);
    fixture.becomes(&[&container, &good, &script]);
    wait::until("the fault", wait::LONG, || {
        let faults = format!("{:?}", agent.status().faults);
        if faults.contains("scripts on the host need --allow-scripts") {
            Ok(())
        } else {
            Err(faults)
        }
    });
}
