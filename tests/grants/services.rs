//! The sockets of services, through `muster link`.

use std::net::SocketAddr;
use std::process::Command;

use catalog::record::{Record, State};
use end_to_end::browser::Browser;
use end_to_end::process::Process;
use end_to_end::wait;

use super::store::{await_text, folder, refused, run};
use crate::fleet::Host;
use crate::relay::{Session, echo_at, listen, loopback, pair, record, register, state};

/// A link to the service `web`; with an empty name for the grant, the operator's.
pub(crate) fn link(host: &Host, grant: &str) -> (Process, SocketAddr) {
    let (mut command, address) = (Command::new(&host.program), loopback());
    command.args(["link", "web", "--listen", &address.to_string()]);
    match grant {
        "" => command.arg("--data-dir").arg(host.data()),
        _ => command.arg("--grant").arg(folder(host, grant)),
    };
    (Process::spawn("link", &mut command), address)
}

pub(crate) fn server(member: &Host, node: &str, name: u8, priority: u32) -> Record {
    let record = Record {
        priority,
        ..record(node, echo_at(loopback(), name))
    };
    register(member, &record);
    record
}

#[track_caller]
pub(crate) fn await_server(address: SocketAddr, name: u8) -> Session {
    wait::until("the server", wait::LONG, || match Session::open(address) {
        Ok(session) if session.server == name => Ok(session),
        other => Err(format!("{:?}", other.map(|one| one.server))),
    })
}

#[test]
fn a_link_that_starts_first_works_on_one_host_and_outlasts_the_founding_of_a_fleet() {
    let mut host = Host::new("h1");
    // Its socket's path is longer than the kernel allows.
    let name = "g".repeat(63);
    let (mut process, address) = link(&host, &name);
    process.wait_line("check that `muster up` runs", wait::LONG);
    link(&host, "")
        .0
        .wait_line("no grant is mounted at /muster", wait::LONG);
    host.start();
    run(&host, &format!("grant add {name} --read /a/")).unwrap();
    process.wait_line("--connect web`", wait::LONG);
    run(&host, &format!("grant add {name} --connect web")).unwrap();
    process.wait_line("the label muster.name=web", wait::LONG);
    assert!(Session::open(address).is_err());
    server(&host, "h1", 1, 10);
    let mut session = await_server(address, 1);

    let alone = state(&host).pid;
    host.invite(&[]);
    wait::until("the fleet's relay", wait::LONG, || {
        (state(&host).pid != alone)
            .then_some(())
            .ok_or_else(String::new)
    });
    host.stop();
    assert_eq!(Session::open(address).unwrap().echo(), Ok(()));
    host.start();
    await_text(
        &host,
        &format!("grant show {name}"),
        "1 connection from h1 to web",
    );
    assert_eq!(session.echo(), Ok(()));
    let browser = Browser::start();
    browser.open(&format!("{}/ui/#/grants", host.endpoint));
    browser.wait(&format!("tbody[data-key='{name}/web']"), "1 on h1");
    browser.screenshot("grants");
    browser.resize(end_to_end::browser::LARGE_PHONE);
    browser.wait_true("getComputedStyle(document.querySelector('tbody td:last-child'), '::before').content.includes('Open connections')");
    browser.screenshot("grants-phone");
    run(&host, &format!("grant remove {name}")).unwrap();
    assert_eq!(session.end(), Err(std::io::ErrorKind::ConnectionReset));
}

#[test]
fn connections_go_to_the_best_instance_that_accepts_and_a_drain_counts_them() {
    let [first, _second] = &pair();
    let (_link, address) = link(first, "");
    register(
        first,
        &Record {
            priority: 1,
            ..record("h2", loopback())
        },
    );
    await_text(
        first,
        "explain web --node h1",
        "muster grant add web --connect web\n",
    );
    server(first, "h1", 1, 20);
    await_server(address, 1);
    let far = server(first, "h2", 2, 10);
    let mut session = await_server(address, 2);
    let near = server(first, "h1", 3, 10);
    await_server(address, 3);
    assert!((0..20).all(|_| Session::open(address).unwrap().server == 3));

    run(first, "ctl del --prefix /services/").unwrap();
    register(first, &near);
    register(
        first,
        &Record {
            state: State::Draining,
            ..far
        },
    );
    await_text(
        first,
        "drain node/h2 --wait --timeout 1s",
        "h1 has 1 open connection through grants",
    );
    assert_eq!(session.echo(), Ok(()));
    session.close();
    let drained = run(first, "drain node/h2 --wait").unwrap();
    assert!(!drained.contains("grants"), "{drained}");
}

#[test]
fn the_receiver_holds_a_worker_to_its_grants() {
    let [mut member, mut worker] = ["h1", "w"].map(Host::new);
    member.start();
    worker.join(&member.invite(&["--worker"]));
    link(&worker, "").0.wait_line("--hosts w`", wait::LONG);
    server(&member, "w", 9, 1);
    run(&member, "grant add shop --connect web --hosts w").unwrap();
    refused(
        run(&member, "explain web"),
        "`muster invite --worker --services web`",
    );
    let web = server(&member, "h1", 1, 10);
    let (_link, address) = link(&worker, "shop");
    await_server(address, 1);

    // The worker's own table asks for instances past its grant's socket.
    let other = Record {
        name: "other".to_owned(),
        ..record("h1", echo_at(loopback(), 2))
    };
    let [granted, other] = [web, other].map(|one| register(&member, &one));
    assert!(Session::open(listen(&worker, &[&other])).is_err());
    member
        .process
        .as_mut()
        .unwrap()
        .wait_line("a worker without a grant for that service", wait::LONG);
    let mut session = await_server(listen(&worker, &[&granted]), 1);
    run(&member, "grant remove shop").unwrap();
    assert!(session.end().is_err());
}
