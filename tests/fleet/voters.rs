//! The fleet looks after its voters while hosts die, leave, move and lose their disks.

use std::fs;

use end_to_end::process::Process;
use end_to_end::wait;

use super::host::free_address;
use super::{Host, fleet_of};

#[test]
fn any_one_of_three_may_die_and_changes_still_apply() {
    let mut hosts: [Host; 3] = fleet_of();
    for dead in 0..3 {
        hosts[dead].kill();
        let key = format!("without {dead}");
        hosts[(dead + 1) % 3].put(&key, "written");
        hosts[dead].start();
        assert_eq!(hosts[dead].get(&key), "written");
    }
}

#[test]
fn a_dead_voter_is_replaced_only_when_a_substitute_exists_and_may_return() {
    let [mut h1, h2, _h3] = fleet_of();
    h2.ask(&["hosts", "voters", "--replace-after=5s"]);
    h1.kill();
    h2.await_votes("h1=voter? h2=voter h3=voter");
    let mut h4 = Host::new("h4");
    h4.join(&h2.invite(&[]));
    h2.await_votes("h1=none? h2=voter h3=voter h4=voter");
    h4.put("key", "while h1 was away");
    h1.start();
    h2.await_votes("h1=copy h2=voter h3=voter h4=voter");
    assert_eq!(h1.get("key"), "while h1 was away");
}

#[test]
fn five_members_vote_on_request() {
    let hosts: [Host; 5] = fleet_of();
    hosts[4].ask(&["hosts", "voters", "5"]);
    hosts[0].await_votes("h1=voter h2=voter h3=voter h4=voter h5=voter");
}

#[test]
fn a_voter_that_lost_its_store_or_its_whole_disk_comes_back() {
    let [h1, mut h2, mut h3] = fleet_of();
    h1.put("key", "value");
    h2.kill();
    fs::remove_dir_all(h2.data().join("store")).unwrap();
    h2.start();
    wait::until("a new copy", wait::LONG, || {
        fs::metadata(h2.data().join("store")).map_err(|error| error.to_string())
    });
    h1.await_votes("h1=voter h2=voter h3=voter");

    let token = h1.invite(&["--replace", "h3"]);
    let mut reinstalled = Host::new("h3");
    assert!(reinstalled.refused(&token).contains("h3 still answers"));
    h3.kill();
    assert!(
        reinstalled
            .refused(&h1.invite(&[]))
            .contains("muster invite --replace h3")
    );
    reinstalled.join(&token);
    h1.await_votes("h1=voter h2=voter h3=voter");
    assert_eq!(reinstalled.get("key"), "value");
    h3.spawn(&[]);
    h3.ends_as_removed();
}

#[test]
fn hosts_leave_down_to_one_and_the_first_may_go_too() {
    let [mut h1, mut h2, mut h3] = fleet_of();
    h1.put("key", "value");
    h3.kill();
    let refusal = h1.try_ask(&["hosts", "remove", "h2"]).unwrap_err();
    assert!(
        refusal.contains("no majority: no answer from h3"),
        "{refusal}"
    );
    assert!(h2.ask(&["hosts", "remove", "H3"]).starts_with("removed h3"));
    assert!(h1.ask(&["hosts", "leave"]).starts_with("removed h1"));
    h1.ends_as_removed();
    h2.await_votes("h2=voter");
    assert_eq!(h2.get("key"), "value");
    assert!(
        h2.try_ask(&["hosts", "leave"])
            .unwrap_err()
            .contains("the last member")
    );
    // A host that has left is a single host again, and can join with a new token.
    h1.start();
    assert_eq!(h1.get("key"), "");
    h1.stop();
    h1.join(&h2.invite(&[]));
    h2.await_votes("h1=copy h2=voter");
    h2.stop();
}

#[test]
fn a_removed_hosts_connections_are_closed_and_its_token_is_not_used_again() {
    let [h1] = fleet_of();
    let (token, mut h2) = (h1.invite(&[]), Host::new("h2"));
    h2.join(&token);
    let mut watch = Process::spawn(
        "watch",
        &mut h2.command(&["ctl", "watch", "--prefix", "--rev=1", "key"]),
    );
    h1.put("key", "before");
    watch.wait_line("before", wait::LONG);
    h1.ask(&["hosts", "remove", "h2"]);
    h1.put("key", "secret");
    h2.ends_as_removed();
    assert!(!watch.tail().contains("secret"), "{}", watch.tail());
    assert!(
        h2.refused(&token)
            .contains("was removed from the fleet after it had used this token")
    );
    assert_eq!(h1.names(), ["h1"]);
}

#[test]
fn voters_that_move_find_each_other_without_a_majority() {
    let [h1, mut h2, mut h3] = fleet_of();
    for host in [&mut h2, &mut h3] {
        host.kill();
        host.address = free_address();
    }
    h2.start();
    h3.start();
    h3.put("key", "value");
    wait::until("the new addresses", wait::LONG, || {
        let table = h1.entries("hosts")?;
        let has_moved = [&h2, &h3]
            .iter()
            .all(|host| table[&host.name]["address"] == host.address.to_string());
        has_moved.then_some(()).ok_or(format!("{table:?}"))
    });
}

#[test]
fn a_host_that_knows_no_member_any_more_returns_with_a_new_token() {
    let [mut h1, mut h2] = fleet_of();
    h2.stop();
    let mut h3 = Host::new("h3");
    h3.join(&h1.invite(&[]));
    h1.await_votes("h1=voter h2=copy? h3=copy");
    h1.put("key", "value");
    h1.ask(&["hosts", "leave"]);
    h1.ends_as_removed();
    h2.join(&h3.invite(&[]));
    h3.await_votes("h2=copy h3=voter");
    assert_eq!(h2.get("key"), "value");
}

/// In a network namespace of its own, as after a reboot with another address from DHCP.
#[test]
fn a_host_without_a_proxy_registers_its_new_address() {
    const SCRIPT: &str = r#"
        set -e
        address() { ip addr flush dev eth0; ip addr add "$1/24" dev eth0; ip route add default via 10.9.0.254; }
        ip link set lo up; ip link add eth0 type veth peer name eth1; ip link set eth0 up; ip link set eth1 up
        mount -t tmpfs run /run
        address 10.9.0.1
        "$0" up --data-dir "$1" --without confd --docker-host none --node h1 &
        until "$0" invite --data-dir "$1" --quiet; do sleep 0.1; done
        kill $!; wait
        address 10.9.0.2
        "$0" up --data-dir "$1" --without confd --docker-host none &
        until "$0" ctl get --prefix /muster/status/registrator/ | grep -F '"addresses":["10.9.0.2"]'; do sleep 0.2; done
    "#;
    let folder = tempfile::tempdir().unwrap();
    let mut command = std::process::Command::new("unshare");
    command.args([
        "--map-root-user",
        "--net",
        "--pid",
        "--fork",
        "--kill-child",
        "--mount-proc",
        "sh",
        "-c",
        SCRIPT,
    ]);
    let mut process = Process::spawn(
        "namespace",
        command.arg(env!("CARGO_BIN_EXE_muster")).arg(folder.path()),
    );
    assert!(
        process.wait_exit(wait::LONG).success(),
        "{}",
        process.tail()
    );
}

#[test]
fn members_that_all_moved_at_once_meet_again_with_the_token_that_invite_offers() {
    let mut hosts: [Host; 3] = fleet_of();
    hosts[0].put("key", "value");
    for host in &mut hosts {
        host.kill();
        host.address = free_address();
    }
    hosts[0].start();
    let refusal = hosts[0].try_ask(&["invite"]).unwrap_err();
    let token = refusal
        .split_whitespace()
        .find(|word| word.starts_with("muster1_"))
        .expect(&refusal);
    hosts[1].join(token);
    hosts[2].join(token);
    hosts[0].await_votes("h1=voter h2=voter h3=voter");
    assert_eq!(hosts[2].get("key"), "value");
    assert!(
        Host::new("h4")
            .refused(token)
            .contains("does not know this token")
    );
}

fn clone_of(original: &Host) -> Host {
    let clone = Host::new(&original.name);
    fs::create_dir(clone.data()).expect("a new folder");
    let mut copy = std::process::Command::new("cp");
    copy.arg("-a")
        .arg(original.data().join("fleet"))
        .arg(clone.data());
    assert!(copy.status().expect("cp runs").success());
    clone
}

fn await_address(member: &Host, host: &Host) {
    wait::until("the host's address", wait::LONG, || {
        let address = member.entries("hosts")?[&host.name]["address"].clone();
        (address == host.address.to_string())
            .then_some(())
            .ok_or(address.to_string())
    });
}

/// The kept proxy has the host's key, so the host would take it for its original at a port that it had saved.
#[test]
fn a_move_to_a_taken_port_changes_nothing() {
    let mut host = Host::new("h1");
    // The message finds a port's owner by its number alone, so no other test may have these.
    let (address, own, proxy, other) = (host.address, 6480, 6490, 5382);
    host.port = own;
    let listen = format!("--proxy-listen={address}:{proxy}");
    host = host.with(&["--without=registrator", "--proxy=nginx", &listen]);
    host.spawn(&["--proxy-keep"])
        .wait_line("muster is up", wait::LONG);
    host.invite(&[]);
    let listens = |port: u16| {
        wait::until("the port", wait::LONG, || {
            std::net::TcpStream::connect((address, port)).map_err(|error| error.to_string())
        })
    };
    listens(proxy);
    host.stop();
    let _other = std::net::TcpListener::bind((address, other)).unwrap();
    for port in [proxy, other] {
        host.port = port;
        let process = host.spawn(&["--proxy-keep"]);
        process.wait_line(&format!("other hosts on port {port}"), wait::LONG);
        assert!(!process.wait_exit(wait::LONG).success());
        assert_eq!(process.tail().contains("--proxy-stop"), port == proxy);
    }
    // The ports after the fleet's may be taken.
    host.port = other - 2;
    host.start();
    listens(other - 2);
    host.stop();
}

#[test]
fn a_copy_of_a_running_hosts_data_folder_does_not_start() {
    let [h1, mut h2] = fleet_of();
    let is_refused = |clone: &mut Host, status| {
        let process = clone.spawn(&[]);
        assert_eq!(process.wait_exit(wait::LONG).code(), Some(status));
        assert!(
            process.tail().contains("a copy of that of h2"),
            "{}",
            process.tail()
        );
    };
    let (mut clone, mut older) = (clone_of(&h2), clone_of(&h2));
    is_refused(&mut clone, 1);
    h2.stop();
    is_refused(&mut clone, 2);
    assert_eq!(
        h1.entries("hosts").unwrap()["h2"]["address"],
        h2.address.to_string()
    );

    h2.address = free_address();
    h2.start();
    await_address(&h1, &h2);
    is_refused(&mut older, 1);
}

#[test]
fn of_two_running_hosts_with_one_key_the_listed_one_stays_and_the_other_is_named() {
    let mut h1 = Host::new("h1");
    h1.start();
    let mut h2 = Host::new("h2");
    h2.join(&h1.invite(&["--worker"]));
    let mut clone = clone_of(&h2);
    h2.stop();
    clone.start();
    await_address(&h1, &clone);
    let entry = || {
        h1.try_run(&["ctl", "get", "/muster/fleet/hosts/h2", "-w", "fields"])
            .unwrap()
    };
    let version = |shown: String| {
        shown
            .lines()
            .find(|line| line.contains("ModRevision"))
            .unwrap()
            .to_owned()
    };
    let before = version(entry());
    h2.start();
    let text = format!("a second host with its key runs at {}", h2.address);
    super::commands::prints(&h1, &["hosts"], &[0], &[&text]);
    assert_eq!(version(entry()), before);
    clone.stop();
    await_address(&h1, &h2);
}

/// The first host is the hardest case: its store has the client port since before the fleet.
#[test]
fn a_voter_with_a_full_disk_uses_the_others_and_is_named() {
    let disk = end_to_end::small_disk::SmallDisk::new(256);
    let mut hosts = ["h1", "h2", "h3"].map(Host::new);
    fs::create_dir(disk.mount().join("data")).unwrap();
    std::os::unix::fs::symlink(disk.mount().join("data"), hosts[0].data()).unwrap();
    let [h1, h2, h3] = &mut hosts;
    h1.start();
    let token = h1.invite(&["--uses=2"]);
    h2.join(&token);
    h3.join(&token);
    h2.await_votes("h1=voter h2=voter h3=voter");
    disk.fill();
    let large = end_to_end::etcdctl::Etcdctl::new(end_to_end::etcdctl::Release::V3_5, &h2.endpoint);
    let value = "x".repeat(1 << 20);
    wait::until("the full disk in the list", wait::LONG, || {
        // A write may fail while the leader changes.
        (0..8).for_each(|_| drop(large.output_with_input(&["put", "large"], &value)));
        let listed = h2.try_run(&["hosts"]).unwrap_or_else(|output| output);
        listed
            .contains("the disk of its store is full")
            .then_some(())
            .ok_or(listed)
    });
    h1.put("key", "through the others");
    assert_eq!(h1.get("key"), "through the others");
    disk.empty();
    wait::until("the copy to work again", wait::LONG, || {
        let status = &h2.entries("status")?["h1"];
        (status["problem"].is_null() && status["vote"] != "none")
            .then_some(())
            .ok_or(status.to_string())
    });
}

#[test]
fn a_host_that_was_removed_while_it_was_off_joins_with_a_new_token() {
    let [h1, mut h2] = fleet_of();
    let key = h1.entries("hosts").unwrap()["h2"]["id"].clone();
    h2.stop();
    h1.ask(&["hosts", "remove", "h2"]);
    h2.spawn(&["--join", &h1.invite(&[])])
        .wait_line("joins with the new token", wait::LONG);
    h1.await_votes("h1=voter h2=copy");
    assert_ne!(h1.entries("hosts").unwrap()["h2"]["id"], key);
}
