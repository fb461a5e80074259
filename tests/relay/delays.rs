//! A muster, a disk or an instance that is slow for a while costs no connection between hosts.

use std::fs::{DirEntry, File};
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use catalog::relay::{HOSTS_FILE, Hosts};
use end_to_end::process::{Signal, kill_by_pid};
use end_to_end::wait;
use rustix::fs::{CWD, FileType, Mode};

use super::life::{await_exit, await_held, await_other_relay, other_build};
use super::{
    Host, Session, await_refused, echo_at, echo_through, folder, listen, loopback, pair, record,
    register, replace_file, state,
};

/// Longer than the 2.5 s for a dial and the 3 s of silence together.
const DELAY: Duration = Duration::from_secs(7);

#[track_caller]
fn assert_served_for_the_delay(address: SocketAddr) {
    let start = Instant::now();
    while start.elapsed() < DELAY {
        let echoed = Session::open(address).and_then(|mut one| one.echo());
        assert_eq!(echoed, Ok(()), "after {:?}", start.elapsed());
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn upgrade(host: &mut Host) {
    host.stop();
    host.program = other_build(host);
    host.start();
}

fn hosts_of(host: &Host) -> Hosts {
    serde_json::from_slice(&std::fs::read(folder(host).join(HOSTS_FILE)).unwrap()).unwrap()
}

/// Replaces the table of hosts, and has the relay read it.
fn set_hosts(host: &Host, hosts: &Hosts) {
    replace_file(host, HOSTS_FILE, &serde_json::json!(hosts));
    state(host);
}

fn signal_relay(pid: i32, signal: Signal) {
    let pid = rustix::process::Pid::from_raw(pid).unwrap();
    rustix::process::kill_process(pid, signal).unwrap();
}

#[test]
fn the_earlier_relay_stays_while_only_it_reaches_a_host() {
    let [mut h1, mut h2] = pair();
    let address = echo_through(&h1, "h2", b'a');
    let pid = state(&h1).pid;
    h2.stop();
    upgrade(&mut h1);
    assert_served_for_the_delay(address);
    let process = h1.process.as_mut().unwrap();
    process.wait_line("the earlier relay stays", wait::LONG);
    h2.start();
    await_other_relay(&h1, pid);
    Session::open(address).unwrap().close();
    await_exit(pid);
}

/// As after a return from etcd. No host accepts the earlier relay's key.
#[test]
fn the_earlier_relay_does_not_stay_if_its_host_has_joined_with_a_new_key() {
    let [h1, mut h2] = pair();
    let mut away = Host::new("w");
    away.join(&h1.invite(&["--worker"]));
    let target = register(&h1, &record("w", loopback()));
    away.stop();
    let pid = state(&h2).pid;
    h2.stop();
    h1.ask(&["hosts", "remove", "h2"]);
    for name in ["fleet", "store"] {
        let _ = std::fs::remove_dir_all(h2.data().join(name));
    }
    let token = h1.invite(&[]);
    let mut hosts = hosts_of(&h2);
    hosts.others.clear();
    set_hosts(&h2, &hosts);
    listen(&h2, &[&target]);
    h2.join(&token);
    await_other_relay(&h2, pid);
    let output = h2.process.as_ref().unwrap().tail();
    assert!(!output.contains("the earlier relay stays"), "{output}");
}

#[test]
fn the_earlier_relay_also_stays_for_the_service_of_a_grant() {
    let [mut h1, mut h2] = pair();
    register(&h1, &record("h2", echo_at(loopback(), b'a')));
    h1.try_run(&["grant", "add", "shop", "--connect", "web"])
        .unwrap();
    let socket = h1.data().join("grants/shop/web.sock");
    let call = || {
        let greeting = UnixStream::connect(&socket).and_then(|mut one| one.read_exact(&mut [0]));
        greeting.map_err(|error| error.to_string())
    };
    wait::until("a call through the grant", wait::LONG, call);
    h2.stop();
    upgrade(&mut h1);
    let process = h1.process.as_mut().unwrap();
    process.wait_line("the earlier relay stays", wait::LONG);
    assert_eq!(call(), Ok(()));
}

#[test]
fn a_muster_that_hangs_is_not_taken_for_a_firewall() {
    let [h1, mut h2] = pair();
    h2.process.as_mut().unwrap().signal(Signal::STOP);
    let found = wait::until("the cause", wait::LONG, || {
        let text = h1.try_run(&["doctor"]).unwrap_or_else(|text| text);
        let is_named = text.contains("is open, but muster there does not answer");
        is_named.then_some(text.clone()).ok_or(text)
    });
    assert!(!found.contains("firewall"), "{found}");
}

#[test]
fn a_worker_whose_relay_hangs_or_that_is_silent_has_a_problem_in_the_lists() {
    let [mut h1, mut w1] = ["h1", "w1"].map(Host::new);
    h1.start();
    w1.join(&h1.invite(&["--worker"]));
    echo_through(&h1, "w1", b'a');
    let strict = || h1.try_run(&["hosts", "--strict"]);
    let await_problem = |words: &str| {
        wait::until(words, wait::LONG, || {
            match (strict(), h1.try_run(&["status"])) {
                (Err(hosts), Ok(status)) if hosts.contains(words) && status.contains(words) => {
                    Ok(())
                }
                other => Err(format!("{other:?}")),
            }
        });
        h1.try_run(&["hosts"]).unwrap();
    };
    wait::until("a healthy fleet", wait::LONG, strict);
    signal_relay(state(&w1).pid, Signal::STOP);
    await_problem("no requests arrive from h1");
    wait::until("the next relay", wait::LONG, strict);
    w1.stop();
    await_problem("is closed");
}

#[test]
fn a_host_that_no_relay_reaches_delays_no_upgrade() {
    let [mut h1, mut h2] = pair();
    echo_through(&h1, "h2", b'a');
    let pids = [&h1, &h2].map(|host| state(host).pid);
    h2.stop();
    kill_by_pid(pids[1].cast_unsigned());
    upgrade(&mut h1);
    await_other_relay(&h1, pids[0]);
}

/// Upgrades the second host, whose muster gets `signal` before the first has dialled its new relay.
/// Returns the address of a server there, and the replaced relay.
fn interrupt_upgrade([h1, h2]: &mut [Host; 2], signal: Signal) -> (SocketAddr, i32) {
    let address = echo_through(h1, "h2", b'a');
    let (caller, replaced) = (state(h1).pid, state(h2).pid);
    h2.stop();
    h2.program = other_build(h2);
    // Its muster kills it after 10 s.
    signal_relay(caller, Signal::STOP);
    h2.start();
    await_other_relay(h2, replaced);
    h2.process.as_mut().unwrap().signal(signal);
    signal_relay(caller, Signal::CONT);
    (address, replaced)
}

#[test]
fn a_replaced_relay_takes_connections_until_its_successor_answers() {
    let mut hosts = pair();
    let (address, replaced) = interrupt_upgrade(&mut hosts, Signal::STOP);
    assert_served_for_the_delay(address);
    hosts[1].process.as_mut().unwrap().signal(Signal::CONT);
    await_exit(replaced);
    Session::open(address).unwrap().close();
}

#[test]
fn a_replaced_relay_takes_connections_without_muster_until_it_is_stopped() {
    let mut hosts = pair();
    let (address, replaced) = interrupt_upgrade(&mut hosts, Signal::KILL);
    assert_served_for_the_delay(address);
    let mut session = Session::open(address).unwrap();
    hosts[1].ask(&["up", "--proxy-stop"]);
    await_refused(address);
    assert_eq!(session.echo(), Ok(()));
    session.close();
    await_exit(replaced);
}

#[test]
fn the_addresses_of_an_earlier_relay_refuse_no_connection_when_it_is_killed() {
    let [mut h1, mut h2] = pair();
    echo_through(&h1, "h2", b'a');
    let (mut w1, pid) = (Host::new("w1"), state(&h1).pid);
    w1.join(&h1.invite(&["--worker"]));
    let address = echo_through(&h1, "w1", b'c');
    h2.stop();
    upgrade(&mut h1);
    let muster = h1.process.as_mut().unwrap();
    muster.wait_line("the earlier relay stays", wait::LONG);
    await_held(muster.pid().cast_signed(), pid);
    let mut session = Session::open(address).unwrap();
    kill_by_pid(pid.cast_unsigned());
    assert_eq!(session.end(), Err(ErrorKind::ConnectionReset));
    Session::open(address).unwrap().close();
}

/// A named pipe that simulates a slow disk. Opening it blocks until this value is dropped.
pub(super) struct Stall(PathBuf);

impl Stall {
    pub(super) fn at(file: PathBuf) -> Self {
        rustix::fs::mknodat(CWD, &file, FileType::Fifo, Mode::RWXU, 0).unwrap();
        Self(file)
    }

    /// Returns once a thread of the process `pid` waits, which `cause` must bring about.
    fn of(pid: u32, file: PathBuf, cause: impl FnOnce()) -> Self {
        let stall = Self::at(file);
        cause();
        wait::until("a thread that opens the pipe", wait::LONG, || {
            let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap();
            let wait = |task: DirEntry| std::fs::read_to_string(task.path().join("wchan"));
            let waits = Vec::from_iter(tasks.flatten().flat_map(wait));
            let is_opening = |name: &String| name == "wait_for_partner" || name == "fifo_open";
            (waits.iter().any(is_opening).then_some(())).ok_or(format!("{waits:?}"))
        });
        stall
    }
}

impl Drop for Stall {
    fn drop(&mut self) {
        let _other_end = File::options().read(true).write(true).open(&self.0);
        let _ = std::fs::remove_file(&self.0);
    }
}

/// Has the host dial again.
fn replace_relay(host: &Host) {
    let pid = state(host).pid;
    kill_by_pid(pid.cast_unsigned());
    await_other_relay(host, pid);
}

#[test]
fn a_host_accepts_other_relays_while_a_write_of_its_table_waits_for_the_disk() {
    let [h1, h2] = pair();
    let address = echo_through(&h1, "h2", b'a');
    let muster = h2.process.as_ref().unwrap().pid();
    let _stall = Stall::of(
        muster,
        folder(&h2).join("instances-stored.json.new"),
        || {
            register(&h1, &record("h2", loopback()));
        },
    );
    replace_relay(&h1);
    Session::open(address).unwrap().close();
}

#[test]
fn a_relay_that_waits_for_the_disk_carries_connections_and_is_not_killed() {
    let [h1, h2] = pair();
    let address = echo_through(&h1, "h2", b'a');
    let (mut session, pid) = (Session::await_open(address), state(&h2).pid);
    let file = folder(&h2).join("instances-slow.json");
    let stall = Stall::of(pid.cast_unsigned(), file, || {});
    assert_served_for_the_delay(address);
    assert_eq!(session.echo(), Ok(()));
    replace_relay(&h1);
    // Both delays together outlast the 10 s after which a relay that hangs is killed.
    assert_served_for_the_delay(address);
    drop(stall);
    assert_eq!(state(&h2).pid, pid);
}

#[test]
fn the_only_instance_gets_a_connection_for_which_it_had_no_room_at_first() {
    let [h1, _h2] = pair();
    let server = TcpListener::bind(loopback()).unwrap();
    let busy = server.local_addr().unwrap();
    let at = [busy, echo_at(loopback(), b'o')];
    let [busy_one, other] = at.map(|at| register(&h1, &record("h2", at)));
    Session::await_open(listen(&h1, &[&other]));
    rustix::net::listen(&server, 0).unwrap();
    let _queued = TcpStream::connect(busy).unwrap();
    let alone = listen(&h1, &[&busy_one]);
    std::thread::spawn(move || {
        // Longer than one attempt.
        std::thread::sleep(Duration::from_millis(1300));
        for mut stream in server.incoming().flatten() {
            let _ = stream.write_all(b"b");
        }
    });
    assert_eq!(Session::open(alone).map(|one| one.server), Ok(b'b'));
}

/// A host without a copy of the store gets the table of hosts from the leader, and so later than its confd.
#[test]
fn a_connection_waits_for_a_host_that_is_not_in_the_table_yet() {
    let [h1, _h2] = pair();
    let target = register(&h1, &record("h2", echo_at(loopback(), b'a')));
    Session::await_open(listen(&h1, &[&target]));
    let both = hosts_of(&h1);
    let mut alone = both.clone();
    alone.others.clear();

    set_hosts(&h1, &alone);
    let address = listen(&h1, &[&target]);
    let (mut early, mut name) = (TcpStream::connect(address).unwrap(), [0]);
    set_hosts(&h1, &both);
    early.read_exact(&mut name).unwrap();
    assert_eq!(&name, b"a");

    set_hosts(&h1, &alone);
    await_refused(address);
    // The wait ends for a host that never comes.
    await_refused(listen(&h1, &[&target]));
}
