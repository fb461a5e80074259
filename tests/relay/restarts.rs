//! The records of a host outlast a slow start of its muster, as long as its relay serves them.

use std::process::Command;
use std::time::Duration;

use end_to_end::process::{Process, Signal, kill_by_pid};
use end_to_end::wait;

use super::delays::Stall;
use super::life::await_exit;
use super::{Host, key, loopback, record, state};

const TTL: Duration = Duration::from_secs(8);

/// Delays a process that opens the file for writing, by the kernel's 45 s for breaking a file lease.
const DELAY_OPEN: &str = "import fcntl, signal, sys, time
signal.signal(signal.SIGIO, lambda *_: print('delayed'))
file = open(sys.argv[1])
fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_RDLCK)
print('ready')
time.sleep(300)";

/// A voter, and the host `h2` with a registrator, whose start reads the file `boot`.
fn hosts(invitation: &[&str]) -> [Host; 2] {
    let flags = ["--without=confd", "--docker-host=none"];
    let (mut h1, mut h2) = (Host::new("h1"), Host::new("h2").with(&flags));
    h1.start();
    h2.join(&h1.invite(invitation));
    state(&h2);
    [h1, h2]
}

/// Writes a record of `node` whose lease was granted at `endpoint`, and is not renewed by the test. Returns its key.
fn leased(voter: &Host, node: &str, endpoint: &str, ttl: Duration) -> String {
    let lease = wait::until("a lease", wait::LONG, || {
        let mut grant = voter.command(&["ctl", "lease", "grant", &ttl.as_secs().to_string()]);
        let output = grant.env("ETCDCTL_ENDPOINTS", endpoint).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        let flag = text.split(' ').nth(1).map(|id| format!("--lease={id}"));
        flag.ok_or(format!("{output:?}"))
    });
    let record = record(node, loopback());
    let put = ["ctl", "put", &lease, &key(&record), &record.to_json()];
    voter.try_run(&put).unwrap();
    key(&record)
}

fn start_slowly(host: &mut Host) -> Stall {
    let file = host.data().join("boot");
    std::fs::remove_file(&file).unwrap();
    let stall = Stall::at(file);
    host.spawn(&[]);
    stall
}

fn await_expiry(voter: &Host, key: &str) {
    wait::until("the end of the lease", wait::LONG, || {
        let value = voter.get(key);
        value.is_empty().then_some(()).ok_or(value)
    });
}

fn assert_records_outlast_a_slow_start(invitation: &[&str]) {
    let [h1, mut h2] = hosts(invitation);
    let grant = ["grant", "add", "api", "--register", "web", "--hosts", "h2"];
    h1.try_run(&grant).unwrap();
    let sidecar = format!("unix://{}/grants/api/store.sock", h2.data().display());
    let own = [&sidecar, &h2.endpoint].map(|endpoint| leased(&h1, "h2", endpoint, TTL));
    h2.kill();
    let stall = start_slowly(&mut h2);
    await_expiry(&h1, &leased(&h1, "h1", &h1.endpoint, TTL + TTL / 2));
    for key in &own {
        assert_ne!(h1.get(key), "", "{key} of {own:?}");
    }
    // After the start, a lease without an owner expires.
    drop(stall);
    for key in &own {
        await_expiry(&h1, key);
    }
}

#[test]
fn the_records_of_a_member_outlast_its_slow_start() {
    assert_records_outlast_a_slow_start(&[]);
}

#[test]
fn the_records_of_a_worker_and_its_sidecars_outlast_its_slow_start() {
    assert_records_outlast_a_slow_start(&["--worker"]);
}

#[test]
fn the_records_last_while_a_muster_that_was_told_to_stop_waits_for_its_store() {
    // Python and muster must both start before the first renewal, also on a busy machine.
    let ttl = 2 * TTL;
    let [h1, mut h2] = hosts(&[]);
    h1.await_votes("h1=voter h2=copy");
    let key = leased(&h1, "h2", &h2.endpoint, ttl);
    h2.kill();
    let mut python = Command::new("python3");
    python
        .args(["-uc", DELAY_OPEN])
        .arg(h2.data().join("store/lock"));
    let mut disk = Process::spawn("disk", &mut python);
    disk.wait_line("ready", wait::LONG);
    let muster = h2.spawn(&[]);
    disk.wait_line("delayed", wait::LONG);
    muster.signal(Signal::TERM);
    await_expiry(&h1, &leased(&h1, "h1", &h1.endpoint, ttl + TTL / 2));
    assert_ne!(h1.get(&key), "");
}

#[test]
fn a_slow_start_keeps_no_record_if_the_relay_has_ended_too() {
    let [h1, mut h2] = hosts(&[]);
    let (key, relay) = (leased(&h1, "h2", &h2.endpoint, TTL), state(&h2).pid);
    h2.kill();
    kill_by_pid(relay.cast_unsigned());
    await_exit(relay);
    let _stall = start_slowly(&mut h2);
    await_expiry(&h1, &key);
}
