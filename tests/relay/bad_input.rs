//! What a relay refuses, awaits or bounds. Each case is logged once, and a bystander's connection goes on.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::time::Duration;

use catalog::relay::{GREETING, HOSTS_FILE, Target};
use end_to_end::process::kill_by_pid;
use end_to_end::wait;

use super::{
    Host, Session, await_refused, echo_at, echo_through, folder, key, listen, loopback, pair,
    record, register, state,
};

fn assert_logged_once(host: &mut Host, text: &str) {
    let process = host.process.as_mut().expect("a running host");
    let count = || {
        let lines = process.lines();
        let logged = lines.iter().filter(|line| line.contains("WARN"));
        logged.filter(|line| line.contains(text)).count()
    };
    let count = wait::until(text, wait::LONG, || {
        Some(count())
            .filter(|count| *count > 0)
            .ok_or_else(|| process.tail())
    });
    assert_eq!(count, 1, "{}", process.tail());
}

fn run(program: &str, words: &[&str]) {
    let status = Command::new(program).args(words).status();
    assert!(status.expect(program).success());
}

#[test]
fn an_instance_that_is_not_known_yet_is_awaited_and_one_that_has_left_is_refused() {
    let [h1, mut h2] = pair();
    let mut bystander = Session::await_open(echo_through(&h1, "h2", b'a'));
    let late = record("h2", echo_at(loopback(), b'l'));
    let address = listen(&h1, &[&Target::of(&late)]);
    assert_eq!(
        Session::open(address).err(),
        Some(ErrorKind::ConnectionReset)
    );
    assert_logged_once(&mut h2, "not registered on this host");

    let address = listen(&h1, &[&Target::of(&late)]);
    let mut early = TcpStream::connect(address).unwrap();
    register(&h1, &late);
    let mut name = [0];
    early.read_exact(&mut name).unwrap();
    assert_eq!(&name, b"l");

    h1.try_run(&["ctl", "del", &key(&late)]).unwrap();
    await_refused(address);
    assert_eq!(bystander.echo(), Ok(()));
}

#[test]
fn the_address_of_a_container_that_has_ended_gets_no_connection() {
    let [h1, _h2] = pair();
    let mut child = Command::new("sleep").arg("600").spawn().unwrap();
    let read = |path: &str| std::fs::read_to_string(path).unwrap();
    let stat = read(&format!("/proc/{}/stat", child.id()));
    let namespace = std::fs::read_link("/proc/self/ns/pid").unwrap();
    let process = format!(
        "{}/{}/{}/{}",
        read("/proc/sys/kernel/random/boot_id").trim(),
        namespace.display(),
        child.id(),
        stat.split(' ').nth(21).unwrap()
    );
    let mut record = record("h2", echo_at(loopback(), b'c'));
    let container = serde_json::json!({"id": "1", "name": "web", "image": "", "port": 80, "started_at": "", "process": process});
    record.container = serde_json::from_value(container).unwrap();
    let address = listen(&h1, &[&register(&h1, &record)]);
    Session::await_open(address).close();
    child.kill().unwrap();
    child.wait().unwrap();
    assert_eq!(
        Session::open(address).err(),
        Some(ErrorKind::ConnectionReset)
    );
}

#[test]
fn workers_and_strangers_reach_no_instance_and_a_removal_ends_open_connections() {
    let [mut h1, h2] = pair();
    let (mut worker, mut stranger) = (Host::new("w1"), Host::new("s1"));
    worker.join(&h1.invite(&["--worker"]));
    let mut bystander = Session::await_open(echo_through(&h1, "w1", b'w'));
    let target = register(&h1, &record("h1", echo_at(loopback(), b'm')));
    let refused = Session::open(listen(&worker, &[&target])).err();
    assert_eq!(refused, Some(ErrorKind::ConnectionReset));
    assert_logged_once(&mut h1, "w1, which is a worker");

    // A host of another fleet, whose table claims that it belongs to this one.
    stranger.start();
    stranger.invite(&[]);
    state(&stranger);
    stranger.stop();
    std::fs::copy(
        folder(&h2).join(HOSTS_FILE),
        folder(&stranger).join(HOSTS_FILE),
    )
    .unwrap();
    await_refused(listen(&stranger, &[&target]));
    assert!(state(&stranger).unreached["h1"].contains("does not know this host"));
    assert_logged_once(&mut h1, "not that of a host in the fleet");
    let mut noise = TcpStream::connect((h1.address, h1.port)).unwrap();
    noise
        .write_all(&[&GREETING[..], &[7; 100]].concat())
        .unwrap();

    let outward = echo_through(&h1, "h2", b'o');
    let inward = listen(&h2, &[&target]);
    let sessions = [outward, inward].map(Session::await_open);
    // Its relay goes on, and never learns of the removal.
    let mut h2 = h2;
    h2.kill();
    h1.ask(&["hosts", "remove", "h2"]);
    for (mut session, address) in sessions.into_iter().zip([outward, inward]) {
        assert_eq!(session.end(), Err(ErrorKind::ConnectionReset));
        await_refused(address);
    }
    assert_eq!(bystander.echo(), Ok(()));
}

#[test]
fn a_relay_that_stops_reading_is_avoided_until_it_answers_again() {
    let [mut h1, h2] = pair();
    let here = register(&h1, &record("h1", echo_at(loopback(), b'h')));
    let there = register(&h1, &record("h2", echo_at(loopback(), b't')));
    let (shared, alone) = (listen(&h1, &[&there, &here]), listen(&h1, &[&there]));
    let [mut patient, mut movable] = [alone, shared].map(Session::await_open);
    assert_eq!(movable.server, b't');
    let pid = state(&h2).pid.to_string();
    run("kill", &["-STOP", &pid]);
    let moved = Session::open(shared).map(|one| one.server);
    let end = movable.end();
    await_refused(shared);
    let reason = state(&h1).unreached.remove("h2");
    run("kill", &["-CONT", &pid]);
    assert_eq!((moved, end), (Ok(b'h'), Err(ErrorKind::ConnectionReset)));
    assert!(reason.is_some());
    assert_eq!(patient.echo(), Ok(()));
    assert_eq!(Session::await_open(shared).server, b't');
    assert_logged_once(&mut h1, "the relay does not reach h2");
}

#[test]
fn readers_that_stall_hold_up_no_other_and_their_data_is_bounded() {
    let [mut h1, _h2] = pair();
    let mut bystander = Session::await_open(echo_through(&h1, "h2", b'a'));
    let server = TcpListener::bind(loopback()).unwrap();
    let target = register(&h1, &record("h2", server.local_addr().unwrap()));
    // The kernel buffers little for a Unix socket.
    let path = h1.data().join("flood.sock");
    let table = serde_json::json!({"listeners": [{"address": {"unix": path}, "target": target}]});
    std::fs::write(folder(&h1).join("listeners-flood.json"), table.to_string()).unwrap();
    let pid = state(&h1).pid;
    let data = vec![0; 1200 << 10];
    let stalled = Vec::from_iter((0..400).map(|_| {
        let client = std::os::unix::net::UnixStream::connect(&path).unwrap();
        let (mut accepted, _) = server.accept().unwrap();
        accepted.write_all(&data).unwrap();
        assert_eq!(bystander.echo(), Ok(()));
        (client, accepted)
    }));
    assert_logged_once(&mut h1, "readers do not take");
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    let kib = status
        .lines()
        .find_map(|line| line.strip_prefix("RssAnon:"));
    let kib: usize = kib.unwrap().trim_end_matches("kB").trim().parse().unwrap();
    assert!(kib < 390 << 10, "{kib} KiB");
    let read = |at: usize| (&stalled[at].0).read_exact(&mut data.clone()).is_ok();
    assert_eq!([0, 399].map(read), [false, true]);
}

#[test]
fn without_free_file_descriptors_a_connection_waits_and_the_others_go_on() {
    let [mut h1, _h2] = pair();
    let address = echo_through(&h1, "h2", b'a');
    let up = h1.process.as_ref().unwrap().pid().to_string();
    run("prlimit", &["--pid", &up, "--nofile=128:128"]);
    kill_by_pid(state(&h1).pid.cast_unsigned());
    assert_logged_once(&mut h1, "starting the relay again");
    let mut bystander = Session::await_open(address);
    let mut waiting = Vec::from_iter((0..100).map(|_| TcpStream::connect(address).unwrap()));
    assert_logged_once(&mut h1, "has used its 128 file descriptors");
    assert_eq!((bystander.echo(), state(&h1).unbound), (Ok(()), vec![]));
    let mut last = waiting.pop().unwrap();
    last.set_read_timeout(Some(Duration::from_millis(100)))
        .unwrap();
    assert_eq!(
        last.read(&mut [0]).unwrap_err().kind(),
        ErrorKind::WouldBlock
    );
    drop(waiting);
    last.set_read_timeout(Some(wait::LONG)).unwrap();
    assert_eq!(last.read(&mut [0]).unwrap(), 1);
}

#[test]
fn a_damaged_table_changes_nothing() {
    let mut hosts = pair();
    let address = echo_through(&hosts[0], "h2", b'a');
    let mut session = Session::await_open(address);
    for host in &mut hosts {
        for entry in std::fs::read_dir(folder(host)).unwrap().flatten() {
            if entry.path().extension() == Some("json".as_ref()) {
                std::fs::write(entry.path().with_extension("cut"), "{\"own\": ").unwrap();
                std::fs::rename(entry.path().with_extension("cut"), entry.path()).unwrap();
            }
        }
        state(host);
        state(host);
        assert_logged_once(host, "hosts.json is damaged");
    }
    assert_eq!(session.echo(), Ok(()));
    Session::open(address).unwrap().close();
}
