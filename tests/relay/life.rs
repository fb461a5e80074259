//! The relay's process: connections outlive muster, and a new relay takes the place of a killed or an earlier one.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use catalog::relay::{Address, Listener, Listeners, Target};
use end_to_end::process::kill_by_pid;
use end_to_end::{port, wait};

use super::{
    Host, Session, await_refused, echo_through, loopback, pair, record, state, try_state,
    write_table,
};

pub(super) fn await_exit(pid: i32) {
    wait::until("the relay's end", wait::LONG, || {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
        let has_ended = stat.is_empty() || stat.contains(") Z ");
        has_ended.then_some(()).ok_or(stat)
    });
}

pub(super) fn await_other_relay(host: &Host, pid: i32) {
    wait::until("another relay", wait::LONG, || {
        let is_other = try_state(host)?.pid != pid;
        is_other.then_some(()).ok_or_else(String::new)
    });
}

/// A copy of the host's program, which counts as an upgrade.
pub(super) fn other_build(host: &Host) -> PathBuf {
    let copy = host.data().with_file_name("muster");
    let copied = std::process::Command::new("cp")
        .arg(&host.program)
        .arg(&copy)
        .status();
    assert!(copied.unwrap().success());
    copy
}

#[test]
fn a_crash_a_restart_and_an_upgrade_of_both_hosts_cut_no_connection() {
    let mut hosts = pair();
    let address = echo_through(&hosts[0], "h2", b'a');
    let pids = hosts.each_ref().map(|host| state(host).pid);
    let (mut session, is_done) = (Session::await_open(address), AtomicBool::new(false));
    let copy = other_build(&hosts[0]);
    std::thread::scope(|scope| {
        let calls = scope.spawn(|| {
            let mut results = Vec::new();
            while !is_done.load(Relaxed) {
                results.push(Session::open(address).and_then(|mut one| one.echo()));
                std::thread::sleep(Duration::from_millis(2));
            }
            results
        });
        let steps = scope.spawn(|| {
            for (host, pid) in hosts.iter_mut().zip(pids) {
                for end in [Host::kill, Host::stop] {
                    end(host);
                    assert_eq!(session.echo(), Ok(()));
                    host.start();
                    assert_eq!(state(host).pid, pid);
                }
                host.stop();
                host.program.clone_from(&copy);
                host.start();
                await_other_relay(host, pid);
                assert_eq!(session.echo(), Ok(()));
            }
            session.close();
            pids.into_iter().for_each(await_exit);
        });
        let done = steps.join();
        is_done.store(true, Relaxed);
        done.unwrap();
        let results = calls.join().unwrap();
        assert_eq!(
            Vec::from_iter(results.iter().filter_map(|one| one.err())),
            []
        );
        assert!(results.len() > 20, "{}", results.len());
    });
}

#[test]
fn a_killed_relay_is_back_within_a_second_and_its_connections_are_reset() {
    let hosts = pair();
    let address = echo_through(&hosts[0], "h2", b'a');
    for host in &hosts {
        let (mut session, pid) = (Session::await_open(address), state(host).pid);
        let killed = Instant::now();
        kill_by_pid(pid.cast_unsigned());
        assert_eq!(session.end(), Err(ErrorKind::ConnectionReset));
        Session::await_open(address).close();
        let took = killed.elapsed();
        assert!(took < Duration::from_secs(1), "{took:?}");
    }
}

/// The sockets that a process has open.
fn sockets(pid: i32) -> BTreeSet<String> {
    let files = std::fs::read_dir(format!("/proc/{pid}/fd"))
        .into_iter()
        .flatten()
        .flatten();
    let names = files.flat_map(|file| file.path().read_link());
    let names = names.map(|name| name.display().to_string());
    names.filter(|name| name.starts_with("socket:")).collect()
}

pub(super) fn await_held(up: i32, relay: i32) {
    wait::until("up to hold the listener", wait::LONG, || {
        (!sockets(up).is_disjoint(&sockets(relay)))
            .then_some(())
            .ok_or_else(String::new)
    });
}

#[test]
fn the_addresses_of_a_killed_relay_refuse_no_connection() {
    let hosts = pair();
    let address = echo_through(&hosts[0], "h2", b'a');
    for _ in 0..3 {
        let (mut session, pid) = (Session::await_open(address), state(&hosts[0]).pid);
        let up = agent::process::Stat::of(pid).expect("it runs").parent;
        await_held(up, pid);
        kill_by_pid(pid.cast_unsigned());
        assert_eq!(session.end(), Err(ErrorKind::ConnectionReset));
        Session::open(address)
            .expect("the successor carries it")
            .close();
    }
}

#[test]
fn the_relay_stops_with_a_proxy_that_is_not_kept_and_with_proxy_stop() {
    let listen = format!("--proxy-listen=127.0.0.1:{}", port::free());
    let mut h1 = Host::new("h1").with(&["--without=registrator", "--proxy=nginx", &listen]);
    let mut h2 = Host::new("h2");
    h1.start();
    h2.join(&h1.invite(&[]));
    let address = echo_through(&h1, "h2", b'a');
    let (mut session, pids) = (
        Session::await_open(address),
        [&h1, &h2].map(|one| state(one).pid),
    );
    h1.stop();
    await_refused(address);
    assert_eq!(session.echo(), Ok(()));
    session.close();
    await_exit(pids[0]);
    h2.stop();
    assert_eq!(state(&h2).pid, pids[1]);
    assert!(
        h2.ask(&["up", "--proxy-stop"])
            .contains("the relay has stopped")
    );
    await_exit(pids[1]);
}

/// After a boot, the table of the last run names sockets in a folder that the proxy has yet to make.
#[test]
fn a_socket_whose_folder_comes_late_is_open_when_confd_asks() {
    let [host, mut silent] = pair();
    silent.stop();
    let sockets = host.data().with_file_name("sockets");
    let table = Listeners {
        listeners: vec![Listener {
            address: Address::Unix(sockets.join("a")),
            destination: Target::of(&record("h2", loopback())).into(),
            group: None,
            has_alternative: false,
        }],
        ..Listeners::default()
    };
    write_table(&host, "proxy", &table);
    assert_eq!(state(&host).unbound.len(), 1);
    std::fs::create_dir(&sockets).unwrap();
    assert_eq!(state(&host).unbound, []);
    assert!(sockets.join("a").exists());
}
