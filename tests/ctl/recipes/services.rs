//! Services that scripts offer, and choosing among them.

use std::collections::BTreeMap;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::AtomicU16;
use std::sync::atomic::Ordering::SeqCst;

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::process::Signal;
use end_to_end::wait;
use serde_json::Value;

use super::{Fixture, LONG_TIMEOUT, LONG_TTL, SHORT_TTL, WHILE_HELD, assert_succeeds, on_both};

/// The arguments that register an instance of `web`.
fn web<'a>(port: &'a str, ttl: &'a str, more: &[&'a str]) -> Vec<&'a str> {
    let mut words = vec![
        "service",
        "register",
        "web",
        "--address",
        "10.0.0.1",
        "--ttl",
        ttl,
        "--port",
        port,
    ];
    words.extend(more);
    words
}

fn count(fixture: &Fixture) -> usize {
    fixture.run(&["service", "list", "web"]).lines().count()
}

#[track_caller]
fn becomes(fixture: &Fixture, wanted: usize) {
    wait::until(&format!("{wanted} instances"), wait::LONG, || {
        match count(fixture) {
            found if found == wanted => Ok(()),
            found => Err(format!("{found}")),
        }
    });
}

#[test]
fn an_instance_is_registered_while_its_command_runs() {
    on_both(|fixture| {
        let script = "trap 'echo told; exit 7' TERM; echo offered as $MUSTER_INSTANCE; while :; do sleep 0.05; done";
        let words = [
            "--id", "one", "--tag", "a", "--meta", "k=v=w", "--weight", "3",
        ];
        let mut words = web("8080", LONG_TTL, &words);
        words.extend(["--", "sh", "-c", script]);
        let mut watcher = fixture.spawn(&["service", "watch", "web"]);
        let mut offered = fixture.spawn(&words);
        offered.wait_line("offered as one", wait::LONG);
        offered.wait_line("/services/web/one", wait::LONG);
        watcher.wait_line("joined\tweb\tone\t10.0.0.1:8080\tup", wait::LONG);
        assert_eq!(
            fixture.run(&["service", "resolve", "web"]),
            "10.0.0.1:8080\n"
        );
        let record = fixture.run(&["service", "list", "web", "-w", "json"]);
        let record: Value = serde_json::from_str(&record).unwrap();
        assert_eq!(
            (&record[0]["meta"]["k"], &record[0]["weight"]),
            (&Value::from("v=w"), &Value::from(3))
        );
        // Templates see it as they see a container.
        let confdir = Confdir::new();
        let template = "{% for s in services(name='web', state='all') %}{{ s.hostport }} {{ s.state }}{% endfor %}";
        confdir.add("web", "/services", template, "");
        let flags = Agent::confd_flags(
            super::MUSTER,
            confdir.path(),
            &fixture.store.endpoint(),
            &["--onetime"],
        );
        assert!(flags.started().process().wait_exit(wait::LONG).success());
        assert_eq!(confdir.rendered("web").as_deref(), Some("10.0.0.1:8080 up"));

        offered.signal(Signal::TERM);
        offered.wait_line("told", wait::LONG);
        assert_eq!(offered.wait_exit(wait::LONG).code(), Some(7));
        watcher.wait_line("left\tweb\tone", wait::LONG);
        let (status, _, err) = fixture.outcome(&["service", "resolve", "web"]);
        assert_eq!(status, 1);
        assert!(
            err.starts_with("Error: no instance of web takes traffic\nhint: "),
            "{err}"
        );
        assert_succeeds(&mut watcher);
    });
}

#[test]
fn a_refused_registration_keeps_one_lease() {
    on_both(|fixture| {
        // Together larger than a request may be.
        let meta =
            Vec::from_iter((0..13).map(|at| format!("--meta=k{at}={}", "x".repeat(125_000))));
        let meta = Vec::from_iter(meta.iter().map(String::as_str));
        let refused = fixture.spawn(&web("1", LONG_TTL, &meta));
        wait::until("three attempts", wait::LONG, || {
            let lines = refused.lines();
            let attempts = lines.iter().filter(|line| line.contains("trying again"));
            (attempts.count() >= 3).then_some(()).ok_or(refused.tail())
        });
        let leases = fixture.run(&["lease", "list"]);
        assert!(leases.starts_with("found 1 leases"), "{leases}");
    });
}

#[test]
fn a_dead_instance_expires_and_a_lost_registration_is_restored() {
    on_both(|fixture| {
        let mut short_lived = fixture.spawn(&web("1", SHORT_TTL, &["--", "sh", "-c", WHILE_HELD]));
        let mut lasting = fixture.spawn(&web("2", LONG_TTL, &[]));
        becomes(fixture, 2);
        short_lived.kill();
        becomes(fixture, 1);
        fixture.end_leases();
        lasting.wait_line("registering again", wait::LONG);
        becomes(fixture, 1);
        fixture.restart();
        fixture.end_leases();
        becomes(fixture, 1);
        assert_succeeds(&mut lasting);
        becomes(fixture, 0);
    });
}

#[test]
fn an_instance_is_registered_when_its_port_is_open() {
    on_both(|fixture| {
        let port = end_to_end::port::free();
        let text = port.to_string();
        let words = [
            "service",
            "register",
            "late",
            "--ready",
            "--address",
            "127.0.0.1",
            "--port",
            &text,
        ];
        let mut late = fixture.spawn(&words);
        wait::until("a lease", wait::LONG, || {
            let leases = fixture.run(&["lease", "list"]);
            (leases.lines().count() > 1).then_some(()).ok_or(leases)
        });
        let notice = format!("waiting for 127.0.0.1:{port} to accept connections");
        late.wait_line(&notice, wait::LONG);
        assert_eq!(fixture.run(&["service", "list", "late"]), "");
        let _listener = TcpListener::bind(("127.0.0.1", port)).unwrap();
        late.wait_line("/services/late/", wait::LONG);
        assert_eq!(
            late.lines().iter().filter(|line| **line == notice).count(),
            1
        );
        assert_succeeds(&mut late);
    });
}

/// Answers `GET /health` with `status`, and any other request with 404. Returns its port.
fn application(status: Arc<AtomicU16>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let port = listener.local_addr().expect("an address").port();
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let lines = BufReader::new(&client).lines().map_while(Result::ok);
            let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
            let is_check = head
                .first()
                .is_some_and(|line| line.starts_with("GET /health "));
            let status = if is_check { status.load(SeqCst) } else { 404 };
            let _ = write!(client, "HTTP/1.1 {status} X\r\nContent-Length: 0\r\n\r\n");
        }
    });
    port
}

#[test]
fn an_instance_is_registered_only_while_its_check_passes() {
    on_both(|fixture| {
        let status = Arc::new(AtomicU16::new(503));
        let port = application(Arc::clone(&status));
        let line = format!(
            "service register web --address 127.0.0.1 --port {port} --ttl {LONG_TTL} --check-http /health"
        );
        let mut checked = fixture.spawn(&line.split(' ').collect::<Vec<_>>());
        checked.wait_line("to pass: GET /health: 503", wait::LONG);
        assert_eq!(count(fixture), 0);
        for _ in 0..2 {
            status.store(200, SeqCst);
            becomes(fixture, 1);
            let listed = fixture.run(&["service", "list", "web", "-w", "json"]);
            assert!(listed.contains(r#""source":"http""#), "{listed}");
            status.store(500, SeqCst);
            becomes(fixture, 0);
            // The record was removed, and has not merely expired.
            assert!(fixture.run(&["lease", "list"]).starts_with("found 0"));
        }
        let lines = checked.lines();
        let failures = lines
            .iter()
            .filter(|line| line.contains("fails: GET /health: 500"));
        assert_eq!(failures.count(), 2, "{lines:?}");
        assert_succeeds(&mut checked);
    });
}

#[test]
fn the_stop_signal_deregisters_an_instance_whose_command_still_runs() {
    on_both(|fixture| {
        for signal in [Signal::TERM, Signal::INT] {
            let done = fixture.file(&format!("done-{}", signal.as_raw()));
            let script = format!(
                "trap 'echo stopping' TERM INT; echo started; until [ -e {} ]; do sleep 0.05; done; exit 7",
                done.display()
            );
            // The lease outlasts every wait of this test.
            let mut stopping = fixture.spawn(&web("1", "600", &["--", "sh", "-c", &script]));
            stopping.wait_line("started", wait::LONG);
            becomes(fixture, 1);
            stopping.signal(signal);
            stopping.wait_line("stopping", wait::LONG);
            becomes(fixture, 0);
            assert_eq!(stopping.exited(), None);
            std::fs::write(done, "").unwrap();
            assert_eq!(stopping.wait_exit(wait::LONG).code(), Some(7));
        }
    });
}

#[test]
fn with_retry_the_command_starts_without_the_store_and_is_registered_later() {
    on_both(|fixture| {
        fixture.store.kill();
        let spawn = |port, more: &[&str]| {
            fixture.spawn(&web(port, LONG_TTL, &[&["--retry"], more].concat()))
        };
        let mut patient = spawn("1", &["--", "sh", "-c", WHILE_HELD]);
        let mut stopped = spawn("2", &[]);
        patient.wait_line("waiting for the store", wait::LONG);
        patient.wait_line("holding", wait::LONG);
        stopped.wait_line("waiting for the store", wait::LONG);
        assert_succeeds(&mut stopped);
        fixture.store.restart();
        becomes(fixture, 1);

        // Waiting does not correct a password.
        fixture.run(&["user", "add", "root:secret"]);
        fixture.run(&["user", "grant-role", "root", "root"]);
        fixture.run(&["auth", "enable"]);
        let wrong = [
            "--retry",
            "--user=root:wrong",
            LONG_TIMEOUT,
            "--",
            "echo",
            "started",
        ];
        let (status, out, err) = fixture.outcome(&web("3", LONG_TTL, &wrong));
        assert_eq!((status, out.as_str()), (2, ""), "{err}");
        assert!(err.contains("authentication failed"), "{err}");
    });
}

#[test]
fn picks_are_distributed_fairly_across_clients() {
    on_both(|fixture| {
        let weights = ["1", "2", "3"];
        let mut offered: Vec<_> = weights
            .iter()
            .map(|weight| fixture.spawn(&web(weight, LONG_TTL, &["--weight", weight])))
            .collect();
        becomes(fixture, 3);
        let tally = |output: &str| {
            let mut tally: BTreeMap<String, usize> = BTreeMap::new();
            for line in output.lines() {
                *tally.entry(line.to_owned()).or_default() += 1;
            }
            tally.into_values().collect::<Vec<_>>()
        };
        // Two that pick at the same time share the turns.
        let pick = ["balance", "pick", "web", "--count", "15"];
        let mut pickers = [fixture.spawn(&pick), fixture.spawn(&pick)];
        let mut all = String::new();
        for picker in &mut pickers {
            assert!(picker.wait_exit(wait::LONG).success());
            all.push_str(&format!("{}\n", picker.lines().join("\n")));
        }
        assert_eq!(tally(&all), [10, 10, 10]);
        let by = |by| {
            fixture.run(&[
                "balance", "pick", "web", "--count", "12", "--turns", "/mine", "--by", by,
            ])
        };
        assert_eq!(tally(&by("weighted-round-robin")), [2, 4, 6]);
        assert_eq!(by("weighted").lines().count(), 12);
        let table = fixture.run(&["balance", "table", "web"]);
        assert!(table.contains("\t10.0.0.1:3\t3\t50.0%\n"), "{table}");
        fixture.run(&["put", "/balance/web", "x"]);
        let (status, _, err) = fixture.outcome(&["balance", "pick", "web"]);
        assert_eq!(
            (status, err.as_str()),
            (
                1,
                "Error: invalid round-robin counter in /balance/web: \"x\"\n\
                 hint: delete the key, or choose another prefix with --turns\n"
            )
        );
        offered.iter_mut().for_each(assert_succeeds);
    });
}

#[test]
fn the_command_is_not_started_if_registration_fails() {
    on_both(|fixture| {
        for (words, status, line) in [
            (
                &["service", "register", "a\tb", "--port", "1"][..],
                128,
                "Error: service name \"a\\tb\" contains control characters",
            ),
            (
                &["service", "register", "a", "--port", "0"],
                128,
                "Error: --port must not be 0",
            ),
            (
                &["service", "register", "a", "--port", "1", "--ttl", "0"],
                128,
                "Error: invalid --ttl 0: expected a number of seconds above 0",
            ),
            (
                &["service", "register", "a", "--port", "1", "--meta", "x"],
                128,
                "Error: --meta \"x\" is not KEY=VALUE",
            ),
            (
                &[
                    "service",
                    "register",
                    "a",
                    "--port",
                    "1",
                    "--check-http",
                    "http://a/health",
                ],
                128,
                "Error: --check-http \"http://a/health\" is not a path",
            ),
            (
                &["service", "list", "-w", "table"],
                4,
                "Error: this command prints text and JSON only",
            ),
        ] {
            let mut words = words.to_vec();
            if words[1] == "register" {
                words.extend(["--address", "10.0.0.1", "--", "echo", "started"]);
            }
            let (code, out, err) = fixture.outcome(&words);
            assert_eq!((code, out.as_str()), (status, ""), "{words:?}: {err}");
            assert_eq!(err.lines().next(), Some(line));
        }
    });
    let words = [
        "--command-timeout=300ms",
        "service",
        "register",
        "a",
        "--port",
        "1",
        "--",
        "echo",
        "started",
    ];
    let output = super::ctl_at("127.0.0.1:1", &words).output().unwrap();
    assert_eq!(output.status.code(), Some(1));
    assert!(output.stdout.is_empty());
    let err = String::from_utf8(output.stderr).unwrap();
    assert!(
        err.starts_with("Error: context deadline exceeded\nhint: 127.0.0.1:1: "),
        "{err}"
    );
}
