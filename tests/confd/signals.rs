//! The signals that confd gets and sends do what the program behind it needs, and its log says what happened.

use std::fs::Permissions;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;

use end_to_end::agents::Agent;
use end_to_end::process::Signal;
use end_to_end::{http, port, wait};

use super::{Fixture, MUSTER, muster};

const VALUE: &str = "{{ getv(key='/n') }}";
const NGINX: (&str, &str) = (
    "nginx -e stderr -c HERE/out/app",
    "daemon off; pid HERE/pid; error_log stderr notice; events {} http { access_log off; server { listen ADDRESS; return VALUE; } }\n",
);
const HAPROXY: &str = "global\n maxconn 9\nfrontend web\n mode http\n bind ADDRESS\n http-request return status VALUE\n";

/// A proxy under `--exec` that answers with the status in the key `/n`.
fn proxy((command, template): (&str, &str)) -> (Fixture, Agent, SocketAddr) {
    let fixture = Fixture::new(muster());
    let address = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let here = |text: &str| text.replace("HERE", &fixture.confdir.path().to_string_lossy());
    let template = template
        .replace("VALUE", VALUE)
        .replace("ADDRESS", &address.to_string());
    fixture.confdir.add("app", "/n", &here(&template), "");
    fixture.put("/n", "200");
    let agent = fixture.agent().with(&["--exec", &here(command)]).started();
    answers(address, 200);
    (fixture, agent, address)
}

#[track_caller]
fn answers(address: SocketAddr, expected: u16) {
    wait::until("the proxy's answer", wait::LONG, || {
        let status = http::get(address, "/")?.status;
        (status == expected).then_some(()).ok_or(status.to_string())
    });
}

fn count_lines(agent: &mut Agent, text: &str) -> usize {
    agent
        .process()
        .lines()
        .iter()
        .filter(|line| line.contains(text))
        .count()
}

#[track_caller]
fn ends_at(agent: &mut Agent, signal: Signal) {
    let process = agent.process();
    process.signal(signal);
    assert!(
        process.wait_exit(wait::LONG).success(),
        "{}",
        process.tail()
    );
}

#[test]
fn a_haproxy_without_a_master_serves_the_new_file() {
    for (command, starts) in [
        ("haproxy -db -f HERE/out/app", 1),
        ("sh -c 'exec haproxy -db -f HERE/out/app'", 2),
    ] {
        let (fixture, mut agent, address) = proxy((command, HAPROXY));
        fixture.put("/n", "201");
        answers(address, 201);
        agent.process().wait_line("reloaded", wait::LONG);
        assert_eq!(count_lines(&mut agent, "service started"), starts);
        assert_eq!(count_lines(&mut agent, "not_checked"), 0);
        ends_at(&mut agent, Signal::USR1);
    }
}

#[test]
fn a_file_that_a_supervised_proxy_rejects_is_rolled_back() {
    for way in [NGINX, ("haproxy -W -db -f HERE/out/app", HAPROXY)] {
        let (fixture, mut agent, address) = proxy(way);
        fixture.await_status(r#""state":"current""#);
        let good = fixture.confdir.rendered("app");
        fixture.put("/n", "no such status");
        fixture.await_status("rolled-back");
        assert_eq!(fixture.confdir.rendered("app"), good);
        answers(address, 200);
        fixture.put("/n", "201");
        answers(address, 201);
        agent.stop();
    }
}

#[test]
fn reopening_the_logs_of_nginx_ends_nothing() {
    let (fixture, mut agent, address) = proxy(NGINX);
    agent.process().signal(Signal::USR1);
    agent.process().wait_line("reopening logs", wait::LONG);
    let mut stop = std::process::Command::new(end_to_end::programs::system("nginx"));
    stop.args(["-e", "stderr", "-s", "stop", "-c"])
        .arg(fixture.confdir.output("app"));
    assert!(stop.output().expect("nginx runs").status.success());
    agent.process().wait_line("the service ended", wait::LONG);
    answers(address, 200);
    ends_at(&mut agent, Signal::QUIT);
}

#[test]
fn a_second_signal_leaves_no_worker_on_the_port() {
    let (fixture, mut agent, address) = proxy(NGINX);
    // A master that does not act on the first signal, as one does while it is slow.
    let master = std::fs::read_to_string(fixture.confdir.path().join("pid")).expect("the pid file");
    let master = rustix::process::Pid::from_raw(master.trim().parse().expect("a number"));
    rustix::process::kill_process(master.expect("a pid"), Signal::STOP).expect("nginx runs");
    agent.process().signal(Signal::INT);
    agent.process().wait_line("sending SIGTERM", wait::LONG);
    agent.process().signal(Signal::INT);
    assert_eq!(agent.process().wait_exit(wait::LONG).code(), Some(130));
    wait::until("the port to close", wait::LONG, || {
        let connection = std::net::TcpStream::connect(address);
        connection.err().ok_or("a worker listens".to_owned())
    });
}

#[test]
fn a_stop_signal_ends_a_confd_whose_proxy_has_not_started() {
    for (command, signal) in [
        ("nginx", Signal::QUIT),
        ("docker-entrypoint.sh haproxy -f none", Signal::USR1),
    ] {
        let fixture = Fixture::new(muster());
        fixture.confdir.add("app", "/n", VALUE, "");
        let mut agent = fixture.agent().with(&["--exec", command]).started();
        fixture.await_status(r#""step":"render""#);
        ends_at(&mut agent, signal);
    }
}

/// The script has the name and the signals of php-fpm(8).
#[test]
fn php_fpm_gets_its_own_signals() {
    let fixture = Fixture::new(muster());
    let script = "#!/bin/sh\ntrap 'echo pools renewed' USR2\ntrap 'exit 0' QUIT\necho pools ready\nwhile :; do sleep 0.05; done\n";
    fixture.confdir.write("php-fpm", script);
    let program = fixture.confdir.path().join("php-fpm");
    std::fs::set_permissions(&program, Permissions::from_mode(0o755)).expect("executable");
    fixture.confdir.add("app", "/n", VALUE, "");
    fixture.put("/n", "1");
    let mut agent = fixture
        .agent()
        .with(&["--exec", &program.to_string_lossy()])
        .started();
    agent.process().wait_line("pools ready", wait::LONG);
    fixture.put("/n", "2");
    agent.process().wait_line("pools renewed", wait::LONG);
    agent.process().wait_line("not_checked", wait::LONG);
    ends_at(&mut agent, Signal::QUIT);
}

#[test]
fn sighup_renders_and_compares_every_file() {
    let fixture = Fixture::new(muster());
    let confdir = &fixture.confdir;
    let outside = tempfile::tempdir().expect("a folder");
    let flag = outside.path().join("flag");
    confdir.add("deleted", "/n", "a", "");
    confdir.add("edited", "/n", "b", "");
    confdir.add(
        "asking",
        "/n",
        &format!("{{{{ file_exists(path='{}') }}}}", flag.display()),
        "",
    );
    let mut agent = fixture.agent().started();
    let become_right = |answer| {
        for (name, text) in [("deleted", "a"), ("edited", "b"), ("asking", answer)] {
            confdir.becomes(name, text);
        }
    };
    become_right("false");
    std::fs::remove_file(confdir.output("deleted")).expect("removed");
    confdir.write("out/edited", "by hand");
    std::fs::write(flag, "").expect("written");
    agent.process().signal(Signal::HUP);
    become_right("true");
}

#[test]
fn the_logs_name_a_manual_rollback_and_a_snapshot_s_revision() {
    let (mut fixture, mut agent, address) = proxy(NGINX);
    fixture.await_status(r#""state":"current""#);
    fixture.put("/n", "201");
    agent.process().wait_line("reloaded", wait::LONG);
    let rollback = Agent::confd_flags(
        MUSTER,
        fixture.confdir.path(),
        &fixture.store.endpoint(),
        &["rollback", "app"],
    );
    let output = rollback.command().output().expect("muster runs");
    assert!(output.status.success(), "{output:?}");
    answers(address, 200);
    agent.process().wait_line("rollback: restored", wait::LONG);
    assert_eq!(count_lines(&mut agent, "rejected"), 0);
    agent.stop();
    fixture.store.restart();
    fixture
        .store
        .process()
        .wait_line("snapshot_revision", wait::LONG);
}

#[test]
fn a_rejected_file_does_not_keep_another_one_from_a_supervised_proxy() {
    let template = NGINX.1.replace("events", "include HERE/out/par[t]; events");
    let (fixture, mut agent, address) = proxy((NGINX.0, &template));
    let part = "{{ 'nonsense;' if getv(key='/n') == '201' else '' }}";
    fixture.confdir.add("part", "/n", part, "");
    agent.process().wait_line("reloaded", wait::LONG);
    fixture.put("/n", "201");
    answers(address, 201);
    agent.stop();
}
