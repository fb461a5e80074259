//! What `muster drain` and `muster doctor` say about a user's files that are no well-behaved proxy's.
//! `own_proxy.rs` has those that are.

use std::process::Command;

use end_to_end::agents::Agent;
use end_to_end::process::Process;
use end_to_end::{programs, wait};

use super::{Fixture, MUSTER, muster};

const SERVERS: &str =
    "{% for one in services(name='web', state='up') %}server {{ one.hostport }};{% endfor %}";

impl Fixture {
    /// The status that confd has published.
    pub(super) fn status(&self) -> String {
        self.client.run(&[
            "get",
            "--prefix",
            "--print-value-only",
            "/muster/status/confd/",
        ])
    }

    #[track_caller]
    pub(super) fn await_status(&self, text: &str) {
        wait::until(text, wait::LONG, || {
            let status = self.status();
            status.contains(text).then_some(()).ok_or(status)
        });
    }

    /// Its reload stays due if the service does not run yet.
    #[track_caller]
    pub(super) fn await_first_file(&self) {
        wait::until("the first file", wait::LONG, || {
            let status = self.status();
            let is_written = status.contains(r#""state":"current""#)
                || (status.contains(r#""state":"waiting""#)
                    && status.contains(r#""reload_due":true"#));
            is_written.then_some(()).ok_or(status)
        });
    }

    pub(super) fn muster_command(&self, words: &str) -> Command {
        let mut command = Command::new(MUSTER);
        command
            .args(words.split(' '))
            .args(["--endpoints", &self.store.endpoint()]);
        command
    }

    #[track_caller]
    pub(super) fn prints(&self, words: &str, parts: &[&str]) {
        let output = self.muster_command(words).output().expect("muster runs");
        let text = String::from_utf8_lossy(&output.stdout);
        assert!(parts.iter().all(|part| text.contains(part)), "{output:?}");
    }
}

/// The registrator of one instance, and a confd with this resource.
fn start(template: &str, more: &str) -> (Fixture, Agent, Agent) {
    let fixture = Fixture::new(muster());
    let services = "services: [{name: web, address: 192.0.2.9, port: 80, meta: {metrics_path: /}}]";
    let registrator = Agent::registrator_of_file(
        MUSTER,
        fixture.confdir.path(),
        &fixture.store.endpoint(),
        services,
    )
    .started();
    wait::until("the record", wait::LONG, || {
        fixture
            .client
            .keys("/services/")?
            .pop()
            .ok_or_else(String::new)
    });
    fixture.confdir.add("app", "/services/", template, more);
    let confd = fixture.agent().started();
    fixture.await_first_file();
    (fixture, registrator, confd)
}

#[test]
fn a_list_of_targets_delays_a_drain_only_until_it_is_written() {
    let template =
        std::fs::read_to_string(programs::source().join("templates/prometheus/targets.json.tera"));
    let more = "check_cmd: sleep 1";
    let (fixture, _registrator, mut confd) = start(&template.expect("the template"), more);
    confd.process().wait_line("none is configured", wait::LONG);
    fixture.prints(
        "drain service/web --wait",
        &["out of traffic", "were not checked"],
    );
    assert!(
        fixture
            .confdir
            .rendered("app")
            .is_some_and(|text| text.contains("draining"))
    );
}

#[test]
fn a_throttled_list_delays_no_drain() {
    let more = "reload_cmd: 'true'\nmin_reload_interval: 1h";
    let (fixture, _registrator, _confd) = start(&SERVERS.replace("server ", ""), more);
    fixture.prints(
        "drain service/web --wait",
        &["out of traffic", "/app has not applied its file"],
    );
}

#[test]
fn a_drain_without_a_confd_says_that_no_proxy_was_checked() {
    let (fixture, _registrator, mut confd) = start(SERVERS, "reload_cmd: 'true'");
    confd.stop();
    fixture.prints(
        "drain service/web --wait",
        &["reads web, so no proxy was checked"],
    );
}

#[test]
fn a_drain_waits_for_a_file_of_consul_template() {
    let template = r#"{{range service "web"}}server {{.Address}}:{{.Port}};{{end}}#"#;
    let (fixture, _registrator, _confd) =
        start(template, "engine: consul-template\ncheck_cmd: sleep 1");
    fixture.prints("drain service/web --wait", &["out of traffic"]);
    assert_eq!(fixture.confdir.rendered("app").as_deref(), Some("#"));
}

#[test]
fn the_file_of_a_stopped_haproxy_stays_current() {
    let folder = tempfile::tempdir().expect("a folder");
    let socket = folder.path().join("master.sock");
    drop(std::os::unix::net::UnixListener::bind(&socket).expect("a socket"));
    let more = format!("reload: {{driver: haproxy_master, socket: {socket:?}, absent: fine}}");
    let (fixture, _registrator, mut confd) = start(SERVERS, &more);
    confd
        .process()
        .wait_line("the service does not run", wait::LONG);
    fixture.confdir.becomes("app", "server 192.0.2.9:80;");
}

#[test]
fn a_template_that_keeps_a_drained_server_is_named() {
    let (fixture, _registrator, _confd) =
        start(&SERVERS.replace("'up'", "'all'"), "reload_cmd: 'true'");
    let output = fixture.muster_command("drain service/web --wait").output();
    let output = output.expect("muster runs");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(
        text.contains("drain unfinished") && text.contains("/app still sends requests"),
        "{output:?}"
    );
    assert_eq!(output.status.code(), Some(1));
}

#[test]
fn a_dead_confd_delays_a_drain_until_its_status_expires() {
    let (fixture, _registrator, mut confd) = start(SERVERS, "reload_cmd: 'true'");
    confd.kill();
    let mut drain = Process::spawn(
        "drain",
        &mut fixture.muster_command("drain service/web --wait"),
    );
    drain.wait_line("out of traffic", wait::LONG);
    assert_eq!(fixture.status().trim(), "");
    drain.wait_line(
        "/app has stopped, so its requests were not checked",
        wait::LONG,
    );
}

#[test]
fn doctor_warns_of_a_frozen_proxy_file_whose_instances_all_exist() {
    let template = format!("{SERVERS}{{{{ getv(key='/services/mark', default='') }}}}");
    let (fixture, _registrator, _confd) =
        start(&template, "check_cmd: test -z \"$(grep bad {{src}})\"");
    let _ = fixture.client.run(&["put", "/services/mark", "bad"]);
    fixture.await_status(r#""is_frozen_proxy":true"#);
    fixture.prints(
        "doctor",
        &["WARN   agents       confd on ", "app fails to check"],
    );
}

#[test]
fn doctor_warns_of_a_file_that_is_stuck_with_an_instance_that_has_gone() {
    let (fixture, mut registrator, mut confd) = start(SERVERS, "check_cmd: grep -q server {{src}}");
    let warns = || {
        fixture.await_status(r#""gone""#);
        fixture.prints(
            "doctor",
            &[
                "WARN   agents       the file of",
                "may answer at 192.0.2.9:80",
            ],
        );
    };
    registrator.stop();
    warns();
    confd.stop();
    confd.start();
    warns();
    registrator.start();
    fixture.await_status(r#""state":"current""#);
    assert!(!fixture.status().contains(r#""gone""#));
}
