//! Members whose data is lost or outdated: they take no part, so that acknowledged writes survive. Also cases that must not be
//! mistaken for lost data: first starts, and lists of members that were brought up to date.

use std::path::Path;

use end_to_end::cluster::Cluster;
use end_to_end::wait;

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// A member that does not start, or stops, reports that its data is lost, with a hint.
#[track_caller]
fn refuses(cluster: &mut Cluster, member: usize) -> String {
    let process = cluster.process(member);
    let status = process.wait_exit(wait::LONG);
    let log = process.lines().join("\n");
    assert_eq!(status.code(), Some(1), "{log}");
    assert!(log.contains("member remove"), "{log}");
    log
}

/// Puts a key through a member, however long it takes until one leads.
#[track_caller]
fn put(cluster: &Cluster, member: usize, key: &str) {
    let client = cluster.client(member);
    wait::until("a write", wait::LONG, || client.try_run(&["put", key, "x"]));
}

#[track_caller]
fn has(cluster: &Cluster, member: usize, key: &str) {
    wait::until("a read", wait::LONG, || {
        match cluster.client(member).value(key)? {
            Some(_) => Ok(()),
            None => panic!("{key} is lost"),
        }
    });
}

fn delete(cluster: &Cluster, member: usize) {
    std::fs::remove_dir_all(cluster.data(member)).expect("the data folder");
}

/// `old` was down when a write was acknowledged by `lost` and `kept`; then all went down, and `lost` has lost its disk.
/// `old` and `lost` are a majority without the write.
#[test]
fn an_acknowledged_write_survives_a_lost_disk() {
    for at_once in [false, true] {
        let mut cluster = Cluster::prepare(Path::new(MUSTER), 3).without_reconfig_check();
        cluster.start_all();
        let lost = cluster.leader_among(&cluster.all());
        let (old, kept) = ((lost + 1) % 3, (lost + 2) % 3);
        let key = format!("acked-{at_once}");
        cluster.kill(old);
        put(&cluster, lost, &key);
        cluster.kill(lost);
        cluster.kill(kept);
        delete(&cluster, lost);
        cluster.spawn(old);
        if !at_once {
            cluster.wait_ready_to_elect(old);
        }
        cluster.spawn(lost);
        refuses(&mut cluster, lost);
        cluster.spawn(kept);
        cluster.wait_ready(old);
        cluster.wait_ready(kept);
        for member in [old, kept] {
            has(&cluster, member, &key);
        }
        // It is replaced as the message advises.
        let id = wait::until("its id", wait::LONG, || cluster.id_of(lost, kept));
        wait::until("it to be removed", wait::LONG, || {
            cluster.client(kept).try_run(&["member", "remove", &id])
        });
        if cluster.data(lost).exists() {
            delete(&cluster, lost);
        }
        cluster.join(lost, kept, &[]);
        cluster.wait_ready(lost);
        has(&cluster, lost, &key);
        // Its flags may stay those of the first start.
        cluster.kill(lost);
        cluster.restart(lost);
    }
}

#[test]
fn a_leader_that_comes_back_without_its_data_is_refused_and_nothing_is_written() {
    let mut cluster = Cluster::start(Path::new(MUSTER), 3);
    let lost = cluster.leader_among(&cluster.all());
    put(&cluster, lost, "a");
    cluster.kill(lost);
    delete(&cluster, lost);
    let others = cluster.others(lost);
    let _ = cluster.leader_among(&others);
    cluster.spawn(lost);
    let output = refuses(&mut cluster, lost);
    assert!(output.contains("has been started before"), "{output}");
    assert!(!cluster.data(lost).exists());
    has(&cluster, others[0], "a");
}

#[test]
fn members_of_a_new_cluster_may_come_one_after_the_other() {
    let mut cluster = Cluster::prepare(Path::new(MUSTER), 3);
    cluster.spawn(0);
    cluster.wait_ready_to_elect(0);
    cluster.spawn(1);
    let waits = "is waiting for other members before it joins";
    for member in [0, 1] {
        let log = cluster.process(member).wait_line(waits, wait::LONG);
        assert!(log.contains("members="), "{log}");
    }
    // One of them is killed meanwhile.
    cluster.kill(0);
    cluster.spawn(2);
    cluster.spawn(0);
    for member in cluster.all() {
        cluster.wait_ready(member);
    }
}

#[test]
fn two_lost_disks_do_not_outvote_the_third() {
    let mut cluster = Cluster::start(Path::new(MUSTER), 3);
    put(&cluster, 0, "a");
    has(&cluster, 2, "a");
    for member in cluster.all() {
        cluster.kill(member);
    }
    for member in [0, 1] {
        delete(&cluster, member);
        cluster.spawn(member);
    }
    let waits = "is waiting for other members before it joins";
    for member in [0, 1] {
        cluster.process(member).wait_line(waits, wait::LONG);
    }
    cluster.spawn(2);
    for member in [0, 1] {
        refuses(&mut cluster, member);
    }
    cluster.kill(2);
    cluster.spawn_with(2, &["--force-new-cluster"]);
    cluster.wait_ready(2);
    has(&cluster, 2, "a");
}

#[test]
fn members_restart_with_an_updated_initial_cluster_list() {
    let mut cluster = Cluster::prepare(Path::new(MUSTER), 4).without_reconfig_check();
    cluster.list(3, false);
    cluster.start_some(&[0, 1, 2]);
    let id = wait::until("its id", wait::LONG, || cluster.id_of(2, 0));
    cluster.kill(2);
    wait::until("it to be removed", wait::LONG, || {
        cluster.client(0).try_run(&["member", "remove", &id])
    });
    cluster.list(2, false);
    cluster.join(3, 0, &[]);
    cluster.wait_ready(3);
    put(&cluster, 0, "a");
    for member in [0, 1, 3] {
        cluster.kill(member);
    }
    // With the new list, and still as members of a new cluster by their flags.
    cluster.start_some(&[0, 1, 3]);
    has(&cluster, 3, "a");
}

#[test]
fn an_old_copy_of_a_folder_and_half_of_one_are_refused() {
    let mut cluster = Cluster::start(Path::new(MUSTER), 3);
    let leader = cluster.leader_among(&cluster.all());
    let member = (leader + 1) % 3;
    put(&cluster, leader, "a");
    cluster.kill(member);
    let copy = cluster.data(member).with_extension("copy");
    let copied = |from: &Path, to: &Path| {
        let mut command = std::process::Command::new("cp");
        let status = command.arg("-a").args([from, to]).status();
        assert!(status.is_ok_and(|status| status.success()));
    };
    copied(&cluster.data(member), &copy);
    cluster.restart(member);
    for number in 0..10 {
        put(&cluster, member, &format!("later-{number}"));
    }
    cluster.kill(member);
    delete(&cluster, member);
    copied(&copy, &cluster.data(member));
    cluster.spawn(member);
    let output = refuses(&mut cluster, member);
    assert!(
        output.contains("knows that this member acknowledged entry"),
        "{output}"
    );

    // Without its log, or without its identity file.
    for gone in ["wal", "identity"] {
        delete(&cluster, member);
        copied(&copy, &cluster.data(member));
        for file in std::fs::read_dir(cluster.data(member)).expect("the folder") {
            let path = file.expect("a file").path();
            if path.to_string_lossy().ends_with(gone) {
                std::fs::remove_file(path).expect("remove the file");
            }
        }
        cluster.spawn(member);
        let process = cluster.process(member);
        let status = process.wait_exit(wait::LONG);
        let output = process.lines().join("\n");
        assert!(!status.success() && output.contains("hint"), "{output}");
    }
    has(&cluster, leader, "later-9");
}
