//! Three real members in network namespaces, under traffic, while they are killed, paused, cut off from each other, run out of disk
//! and are restarted. All requests and responses are recorded and checked against the store's promises by the simulator's checker:
//! nothing acknowledged is lost, nothing stale is read, no watcher misses anything.
//!
//! Needs root, as itself or through sudo. `make torture MINUTES=10` repeats each scenario for so long. Packets are lost by rules
//! and delayed by a token bucket, not by the kernel's netem, which not every kernel has. Power cannot be cut here: the writes of a
//! killed process survive. The simulator cuts it. confd on such a store is tested in `faults/files.rs`, upgrades in
//! `faults/versions.rs`, and the data of earlier versions in `faults/kept.rs`.

mod files;
mod kept;
mod versions;

use std::net::SocketAddr;
use std::path::Path;
use std::time::{Duration, Instant};

use end_to_end::cluster::Cluster;
use end_to_end::net::Net;
use end_to_end::process::Signal;
use end_to_end::small_disk::SmallDisk;
use end_to_end::traffic::{LEASE_SECONDS, Traffic};
use end_to_end::{http, programs, wait};

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// Longer than a lease's TTL and an election.
const LONG_PAUSE: Duration = Duration::from_secs(LEASE_SECONDS.unsigned_abs() + 1);

/// Acknowledged writes between two faults: about a second of traffic.
const WRITES_BETWEEN_FAULTS: usize = 60;

/// Room for the log, its next segment and a snapshot, 64 MiB each.
const DISK_MEBIBYTES: u64 = 256;

/// A cluster and its traffic.
struct Scenario {
    cluster: Cluster,
    traffic: Traffic,
    /// The members that should be up when there is no fault.
    members: Vec<usize>,
    /// Unmounted when the members are gone.
    disk: Option<SmallDisk>,
}

impl Scenario {
    fn start(cluster: Cluster) -> Self {
        let members = cluster.all();
        Self::start_of(cluster, &members)
    }

    /// Starts some of the members; clients know these only.
    fn start_of(mut cluster: Cluster, members: &[usize]) -> Self {
        cluster.start_some(members);
        let endpoints: Vec<SocketAddr> = members
            .iter()
            .map(|&member| cluster.address(member))
            .collect();
        let traffic = Traffic::start(&endpoints);
        traffic.more(WRITES_BETWEEN_FAULTS);
        let disk = None;
        Self {
            cluster,
            traffic,
            members: members.to_vec(),
            disk,
        }
    }

    fn keep(mut self, disk: SmallDisk) -> Self {
        self.disk = Some(disk);
        self
    }

    /// Makes a member lead, or another.
    fn lead(&self, member: usize, leads: bool) {
        wait::until("the lead where it is wanted", wait::LONG, || {
            let leader = self.leader();
            if (leader == member) == leads {
                return Ok(());
            }
            let wanted = if leads {
                member
            } else {
                self.cluster.others(member)[0]
            };
            let id = format!("{:x}", self.cluster.status(wanted)?.member);
            self.cluster.client(leader).try_run(&["move-leader", &id])?;
            Err(format!("member {leader} led"))
        });
    }

    fn leader(&self) -> usize {
        self.cluster.leader_among(&self.members)
    }

    /// The other members survive a fault: they elect a leader, and writes continue.
    fn others_keep_serving(&self, without: usize) -> usize {
        let leader = self.cluster.leader_among(&self.cluster.others(without));
        self.traffic.more(WRITES_BETWEEN_FAULTS);
        leader
    }

    /// Everything is repaired: all members serve.
    fn all_recover(&self) {
        let _ = self.leader();
        for member in 0..self.traffic.members() {
            self.traffic.more_of(member, 20);
        }
        self.traffic.more(WRITES_BETWEEN_FAULTS);
    }

    fn check_history(self, scenario: &str) {
        let gap = self.traffic.history().longest_gap();
        let account = self.traffic.check_history();
        eprintln!("{scenario}: longest time without an acknowledged write {gap:?}; {account:?}");
        assert!(account.acknowledged > 0 && account.reads > 0 && account.shown > 0);
    }
}

/// Runs a scenario once, or again and again for `FAULT_MINUTES`.
fn scenario(name: &str, run: impl Fn() -> Scenario) {
    let minutes = std::env::var("FAULT_MINUTES")
        .map_or(0, |text| text.parse().expect("FAULT_MINUTES is a number"));
    let (began, long) = (Instant::now(), Duration::from_secs(60 * minutes));
    loop {
        run().check_history(name);
        if began.elapsed() >= long {
            return;
        }
    }
}

fn three() -> Cluster {
    Cluster::prepare_in(Net::new(3), Path::new(MUSTER))
}

fn hold(span: Duration) {
    wait::stays("the fault", span, || Ok(()));
}

#[test]
fn members_that_are_killed() {
    scenario("killed", || {
        let mut run = Scenario::start(three());
        for _ in 0..2 {
            let leader = run.leader();
            run.cluster.kill(leader);
            let next = run.others_keep_serving(leader);
            run.cluster.restart(leader);
            // A follower, and then all of them at once.
            let follower = run.cluster.others(next)[0];
            run.cluster.kill(follower);
            run.others_keep_serving(follower);
            run.cluster.restart(follower);
            for member in run.cluster.all() {
                run.cluster.kill(member);
            }
            run.cluster.start_all();
            run.all_recover();
        }
        run
    });
}

#[test]
fn members_that_are_paused() {
    scenario("paused", || {
        let mut run = Scenario::start(three());
        for _ in 0..2 {
            let leader = run.leader();
            run.cluster.process(leader).signal(Signal::STOP);
            let next = run.others_keep_serving(leader);
            hold(LONG_PAUSE);
            run.cluster.process(leader).signal(Signal::CONT);
            run.all_recover();
            let follower = run.cluster.others(next)[0];
            run.cluster.process(follower).signal(Signal::STOP);
            run.traffic.more(WRITES_BETWEEN_FAULTS);
            run.cluster.process(follower).signal(Signal::CONT);
            run.all_recover();
        }
        // All at once: no clock may be taken for granted.
        for signal in [Signal::STOP, Signal::CONT] {
            for member in run.cluster.all() {
                run.cluster.process(member).signal(signal);
            }
            if signal == Signal::STOP {
                hold(LONG_PAUSE);
            }
        }
        run.all_recover();
        run
    });
}

#[test]
fn members_that_are_cut_off() {
    scenario("cut off", || {
        let run = Scenario::start(three());
        let net = run.cluster.net();
        let leader = run.leader();
        // Clients still reach it.
        net.isolate(leader);
        let next = run.others_keep_serving(leader);
        hold(LONG_PAUSE);
        net.heal();
        run.all_recover();
        // First it can send but not receive; then it can receive but not send.
        for is_reachable in [true, false] {
            let leader = run.leader();
            for other in run.cluster.others(leader) {
                if is_reachable {
                    net.cut(other, leader);
                } else {
                    net.cut(leader, other);
                }
            }
            run.others_keep_serving(leader);
            net.heal();
            run.all_recover();
        }
        // Two of three that cannot reach each other.
        let leader = run.leader();
        let followers = run.cluster.others(leader);
        net.cut(followers[0], followers[1]);
        net.cut(followers[1], followers[0]);
        run.traffic.more(WRITES_BETWEEN_FAULTS);
        net.heal();
        net.unplug(next);
        run.others_keep_serving(next);
        net.heal();
        run.all_recover();
        run
    });
}

/// Closes all connections between a member and its peers, with a TCP reset.
fn reset_peer_connections(cluster: &Cluster, member: usize) {
    for other in cluster.others(member) {
        let peer = cluster.peer_address(other).ip().to_string();
        let mut reset = cluster.net().command(member, &programs::system("ss"));
        let output = reset.args(["--kill", "-Htn", "dst", &peer]).output();
        let output = output.expect("ss runs");
        assert!(output.status.success(), "{output:?}");
    }
}

/// The values of two metrics of a member: its leader changes, and the sum of its failed connections to peers.
fn changes_and_failures(cluster: &Cluster, member: usize) -> [u64; 2] {
    let metrics = http::get(cluster.address(member), "/metrics").expect("its metrics");
    [
        "etcd_server_leader_changes_seen_total",
        "etcd_network_peer_sent_failures_total",
    ]
    .map(|name| {
        let lines = metrics.body.lines().filter(|line| line.starts_with(name));
        let values = lines.filter_map(|line| line.rsplit(' ').next()?.parse::<u64>().ok());
        values.sum()
    })
}

#[test]
fn connections_that_are_reset_every_second() {
    scenario("resets", || {
        // Room for a stall of the machine. A longer timeout would raise the TTL of the traffic's leases.
        let mut run = Scenario::start(three().with_option("--election-timeout=2000"));
        let (cluster, leader) = (&run.cluster, run.leader());
        let follower = cluster.others(leader)[0];
        let [changes, failures] = changes_and_failures(cluster, follower);
        for victim in [follower, leader] {
            for _ in 0..5 {
                reset_peer_connections(cluster, victim);
                hold(Duration::from_secs(1));
            }
        }
        // The firewall also refuses the follower's new connections, so that it takes the leader for dead.
        for _ in 0..5 {
            cluster.net().refuse(follower, leader);
            cluster.net().refuse(leader, follower);
            reset_peer_connections(cluster, follower);
            hold(Duration::from_millis(500));
            cluster.net().heal();
            hold(Duration::from_millis(500));
        }
        let follower_process = run.cluster.process(follower);
        follower_process.wait_line("refuses new ones", wait::LONG);
        run.all_recover();
        assert_eq!(run.leader(), leader);
        let [changes_now, failures_now] = changes_and_failures(&run.cluster, follower);
        assert_eq!(changes_now, changes);
        assert!(failures_now >= failures + 15, "{failures_now} resets");
        run
    });
}

#[test]
fn links_that_lose_and_delay() {
    scenario("lossy", || {
        let run = Scenario::start(three());
        let net = run.cluster.net();
        net.lose(10);
        run.traffic.more(WRITES_BETWEEN_FAULTS);
        run.traffic.more(WRITES_BETWEEN_FAULTS);
        net.heal();
        run.all_recover();
        for member in run.cluster.all() {
            net.slow(member, 500);
        }
        run.traffic.more(WRITES_BETWEEN_FAULTS);
        net.heal();
        run.all_recover();
        run
    });
}

/// Whether a member reports that its disk is full.
fn reports_full_disk(cluster: &Cluster, member: usize) -> Result<bool, String> {
    let metrics = http::get(cluster.address(member), "/metrics")?.body;
    Ok(metrics.lines().any(|line| line == "muster_disk_full 1"))
}

/// Writes until a member reports that its disk is full, and fills any space that it frees.
fn until_full(run: &Scenario, member: usize, disk: &SmallDisk) {
    wait::until("a full disk", wait::LONG * 3, || {
        disk.fill();
        run.traffic.pad_log(8);
        match reports_full_disk(&run.cluster, member)? {
            true => Ok(()),
            false => Err("room".to_owned()),
        }
    });
}

#[test]
fn a_member_whose_disk_is_full() {
    const SMALL: usize = 0;
    scenario("full disk", || {
        let disk = SmallDisk::new(DISK_MEBIBYTES);
        let mut cluster = three();
        cluster.put_data(SMALL, disk.mount().join("data"));
        let mut run = Scenario::start(cluster);
        for leads in [false, true] {
            run.lead(SMALL, leads);
            until_full(&run, SMALL, &disk);
            run.others_keep_serving(SMALL);
            // Its data is durable even on a full disk.
            run.cluster.kill(SMALL);
            run.others_keep_serving(SMALL);
            disk.empty();
            run.cluster.restart(SMALL);
            run.all_recover();
        }
        until_full(&run, SMALL, &disk);
        disk.empty();
        run.all_recover();
        run.keep(disk)
    });
}

/// Adds a member as a learner, and promotes it when it has caught up.
fn join(run: &mut Scenario, member: usize, at: usize) {
    let cluster = &mut run.cluster;
    cluster.join(member, at, &["--learner"]);
    let id = wait::until("its id", wait::LONG, || cluster.id_of(member, at));
    ask(run, at, &["member", "promote", &id]);
    run.cluster.wait_ready(member);
    run.members.push(member);
}

fn remove(run: &mut Scenario, member: usize, at: usize) {
    run.members.retain(|other| *other != member);
    let id = wait::until("its id", wait::LONG, || run.cluster.id_of(member, at));
    ask(run, at, &["member", "remove", &id]);
    run.cluster.list(member, false);
}

/// Retries until it succeeds: a change waits for the previous one, and for members to be active.
fn ask(run: &Scenario, at: usize, words: &[&str]) {
    let client = run.cluster.client(at);
    wait::until(&format!("{words:?}"), wait::LONG, || client.try_run(words));
}

#[test]
fn members_that_come_and_go() {
    let [first, second, third, fourth, fifth] = [0, 1, 2, 3, 4];
    scenario("come and go", || {
        let mut cluster =
            Cluster::prepare_in(Net::new(5), Path::new(MUSTER)).without_reconfig_check();
        cluster.list(fourth, false);
        cluster.list(fifth, false);
        let mut run = Scenario::start_of(cluster, &[first, second, third]);
        join(&mut run, fourth, first);
        run.traffic.more(WRITES_BETWEEN_FAULTS);
        join(&mut run, fifth, second);
        run.all_recover();
        // The leader goes, then one that is dead.
        run.lead(fourth, true);
        remove(&mut run, fourth, first);
        run.cluster.process(fourth).wait_exit(wait::LONG);
        run.all_recover();
        run.cluster.kill(fifth);
        run.traffic.more(WRITES_BETWEEN_FAULTS);
        remove(&mut run, fifth, third);
        run.all_recover();
        // A dead one is replaced by one without data, in its place.
        run.cluster.kill(first);
        remove(&mut run, first, second);
        std::fs::remove_dir_all(run.cluster.data(first)).expect("remove its data");
        join(&mut run, first, second);
        run.all_recover();
        run
    });
}
