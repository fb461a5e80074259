//! `muster recover`: a lost majority, and a whole fleet from a backup.

use std::fs;
use std::io::Read as _;
use std::process::Command;
use std::time::Duration;

use end_to_end::process::Process;
use end_to_end::wait;

use super::{Host, fleet_of};

/// Waits until a value is in the log of a host that keeps a copy. Its clients would read from the voter.
fn await_copy(host: &Host, value: &str) {
    wait::until("the value in the copy", wait::LONG, || {
        let mut log = Vec::new();
        for file in fs::read_dir(host.data().join("store"))
            .expect("the store's folder")
            .flatten()
        {
            // Folders have nothing to read.
            let _ = fs::File::open(file.path())
                .and_then(|file| file.take(1 << 18).read_to_end(&mut log));
        }
        String::from_utf8_lossy(&log)
            .contains(value)
            .then_some(())
            .ok_or_else(String::new)
    });
}

/// Gives a new machine what the manual puts into `keys.tar`.
fn copy_keys(from: &Host, to: &Host) {
    let files = ["fleet", "sealing.key"].map(|name| from.data().join(name));
    let copied = Command::new("cp")
        .arg("-a")
        .args(files)
        .arg(to.data())
        .status();
    assert!(copied.expect("cp runs").success());
}

#[test]
fn the_survivor_of_two_continues_with_its_copy() {
    let [mut h1, h2] = fleet_of();
    assert!(
        h2.try_ask(&["recover", "--yes"])
            .unwrap_err()
            .contains("has a majority")
    );
    h1.put("key", "value");
    await_copy(&h2, "value");
    h1.stop();
    let asked = h2.try_ask(&["recover"]).unwrap_err();
    assert!(
        asked.contains("only h1 had are lost") && asked.contains("nothing was changed"),
        "{asked}"
    );
    h2.ask(&["recover", "--yes"]);
    assert_eq!(h2.get("key"), "value");
    h2.put("key", "after");
    // The old voter returns, and follows.
    h1.start();
    h2.await_votes("h1=copy h2=voter");
    assert_eq!(h1.get("key"), "after");
}

#[test]
fn a_host_without_a_store_leads_to_the_recovery() {
    let [mut h1] = fleet_of();
    h1.invite(&[]);
    h1.stop();
    fs::remove_dir_all(h1.data().join("store")).unwrap();
    h1.spawn(&[]);
    for command in ["hosts", "status", "services", "doctor"] {
        wait::until("the hint", wait::LONG, || {
            let text = h1.try_run(&[command, "--command-timeout=1s"]).unwrap_err();
            assert!(!text.contains("shown without"), "{text}");
            text.contains("`muster recover`").then_some(()).ok_or(text)
        });
    }
    let text = h1.try_ask(&["invite"]).unwrap_err();
    assert!(text.contains("run `muster recover`"), "{text}");
    let text = h1.try_ask(&["recover"]).unwrap_err();
    assert!(text.contains("set up a new fleet"), "{text}");
    h1.stop();
    let text = h1.try_ask(&["recover"]).unwrap_err();
    assert!(text.contains("--from FILE"), "{text}");
}

#[test]
fn the_only_voter_says_that_it_has_lost_its_store_and_the_copy_is_told_to_recover() {
    let [mut h1, h2] = fleet_of();
    let backup = h1.data().join("store.db");
    let backup = backup.to_str().unwrap();
    h1.try_run(&["ctl", "snapshot", "save", backup]).unwrap();
    h1.put("key", "value");
    await_copy(&h2, "value");
    h1.stop();
    fs::remove_dir_all(h1.data().join("store")).unwrap();
    wait::until("the warning before a restore", wait::LONG, || {
        let text = h1.try_ask(&["recover", "--from", backup]).unwrap_err();
        let warning = "A copy of the store still runs on h2";
        text.contains(warning).then_some(()).ok_or(text)
    });
    (h1.spawn(&[])).wait_line("this host has no copy of the store", wait::LONG);
    wait::until("the hint", wait::LONG, || {
        let text = h2.try_run(&["status"]).unwrap_or_else(|text| text);
        let hint = "has lost its store, run `muster recover` on h2";
        text.contains(hint).then_some(()).ok_or(text)
    });
    h2.ask(&["recover", "--yes"]);
    assert_eq!(h2.get("key"), "value");
}

#[test]
fn a_lost_majority_that_returns_follows_the_recovered_host() {
    let [h1, mut h2, mut h3] = fleet_of();
    h1.put("key", "value");
    h2.kill();
    h3.kill();
    wait::until("the recovery", wait::LONG, || {
        h1.try_ask(&["recover", "--yes"])
    });
    h1.await_votes("h1=voter h2=none? h3=none?");
    h1.put("key", "after");
    h2.start();
    h3.start();
    h1.await_votes("h1=voter h2=voter h3=voter");
    assert_eq!([h2.get("key"), h3.get("key")], ["after", "after"]);
}

#[test]
fn a_backup_restores_the_fleet_on_a_new_machine_and_no_host_needs_a_token() {
    let [mut h1, mut h2] = fleet_of();
    let mut worker = Host::new("w");
    worker.join(&h1.invite(&["--worker"]));
    h1.put("key", "in the backup");
    let mut new = Host::new("h1");
    let snapshot = new.data().join("store.db");
    fs::create_dir(new.data()).unwrap();
    let snapshot = snapshot.to_str().unwrap();
    h2.try_run(&["ctl", "snapshot", "save", snapshot]).unwrap();
    let restore = ["recover", "--yes", "--from", snapshot];
    assert!(
        new.try_ask(&restore)
            .unwrap_err()
            .contains("not the data folder of a member")
    );
    assert!(h1.try_ask(&restore).unwrap_err().contains("stop it first"));
    copy_keys(&h1, &new);
    let rehearsal = new.try_ask(&restore).unwrap_err();
    assert!(
        rehearsal.contains("the fleet is running, on h1") && !rehearsal.contains("restored"),
        "{rehearsal}"
    );
    assert!(rehearsal.contains("no revision is reused"), "{rehearsal}");
    h1.put("key", "lost");
    h1.kill();
    h2.kill();

    assert!(new.ask(&restore).contains("Its hosts are h1, h2, w"));
    new.start();
    h2.start();
    new.await_votes("h1=voter h2=copy w=none");
    assert_eq!(h2.get("key"), "in the backup");
}

/// `kept/N.tar.gz` has the data folders of two members in format N, and an invitation's token.
#[test]
fn data_folders_of_the_first_format_open_whole() {
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fleet/kept/1.tar.gz");
    let [mut h1, mut h2] = ["h1", "h2"].map(|name| {
        let host = Host::new(name);
        fs::create_dir(host.data()).unwrap();
        let mut tar = Command::new("tar");
        tar.args([
            "--no-same-owner",
            "--strip-components=1",
            "-xzf",
            archive,
            "-C",
        ]);
        assert!(tar.arg(host.data()).arg(name).status().unwrap().success());
        host
    });
    h1.start();
    assert!(h1.ask(&["hosts", "voters"]).ends_with("after 7m"));
    assert_eq!(
        h1.entries("invitations").unwrap()["701c158a"]["terms"]["routes"][0],
        "*.example.com"
    );
    // Both hosts have moved, so the second needs to be told where the first is.
    h2.join(&h1.invite(&[]));
    assert_eq!(h2.get("kept"), "value");
    h1.put("new", "written");
    await_copy(&h2, "written");
    h1.await_votes("h1=voter h2=copy");
    assert!(!h2.data().join("set-aside").exists());
}

#[test]
fn a_host_with_a_damaged_store_is_told_to_move_it_away_and_gets_a_new_copy() {
    let [h1, mut h2] = fleet_of();
    h1.put("/kept", "before the damage");
    await_copy(&h2, "before the damage");
    h2.stop();
    let store = h2.data().join("store");
    let files = || {
        fs::read_dir(&store)
            .unwrap()
            .map(|file| file.unwrap().path())
    };
    let is_told = || {
        let mut process = Process::spawn("h2", &mut h2.up(&[]));
        assert!(!process.wait_exit(wait::LONG).success());
        let shown = process.lines().join("\n");
        assert!(
            shown.contains(&format!("move {} away", store.display())),
            "{shown}"
        );
    };
    files()
        .filter(|file| file.extension().is_some_and(|end| end == "wal"))
        .for_each(|file| fs::remove_file(file).unwrap());
    is_told();
    files()
        .filter(|file| file.is_file())
        .for_each(|file| fs::write(file, [7; 100]).unwrap());
    is_told();

    fs::rename(&store, h2.data().join("damaged")).unwrap();
    h2.spawn(&[]).wait_line("serving, data in", wait::LONG);
    assert_eq!(h2.get("/kept"), "before the damage");
}

/// Restores the backup of a running host on a new machine, and writes to the fleet in between.
fn rehearse(h1: &Host) -> Host {
    let spare = Host::new("h1");
    fs::create_dir(spare.data()).expect("a new folder");
    let snapshot = spare.data().join("store.db");
    let snapshot = snapshot.to_str().expect("text");
    h1.try_run(&["ctl", "snapshot", "save", snapshot])
        .expect("a backup");
    copy_keys(h1, &spare);
    h1.put("key", "after the backup");
    // Without a network, the fleet is out of reach.
    let restore = spare.command(&["recover", "--yes", "--from", snapshot, "--data-dir"]);
    let mut isolated = Command::new("unshare");
    isolated
        .args(["--map-root-user", "--net"])
        .arg(restore.get_program());
    let output = isolated
        .args(restore.get_args())
        .arg(spare.data())
        .output()
        .expect("unshare runs");
    assert!(output.status.success(), "{output:?}");
    spare
}

#[test]
fn members_that_start_after_the_restored_host_follow_it() {
    let mut hosts: [Host; 3] = fleet_of();
    hosts[0].put("key", "in the backup");
    let mut new = rehearse(&hosts[0]);
    hosts.iter_mut().for_each(Host::kill);
    new.start();
    // These two are a majority of the old store.
    for host in &mut hosts[1..] {
        host.spawn(&[]);
    }
    for host in &hosts[1..] {
        wait::until("the backup's value", wait::LONG, || {
            let value = host.get("key");
            (value == "in the backup").then_some(()).ok_or(value)
        });
    }
}

#[test]
fn a_fleet_that_has_restarted_since_a_rehearsal_refuses_it() {
    let mut hosts: [Host; 3] = fleet_of();
    let mut spare = rehearse(&hosts[0]);
    hosts.iter_mut().for_each(Host::kill);
    for host in &mut hosts {
        host.spawn(&[]);
    }
    let keeps_its_key = |host: &Host| {
        let value = host.get("key");
        (value == "after the backup").then_some(()).ok_or(value)
    };
    keeps_its_key(&hosts[1]).unwrap();
    // Longer than a restored host needs to call.
    let span = Duration::from_secs(8);
    wait::stays("the key", span, || keeps_its_key(&hosts[1]));

    // A copy of a running host does not start.
    hosts[0].stop();
    spare.start();
    super::commands::prints(&spare, &["hosts"], &[0], &["refuses this restore"]);
    for host in &mut hosts[1..] {
        let process = host.process.as_mut().unwrap();
        process.wait_line("restored from a backup", wait::LONG);
        keeps_its_key(host).unwrap();
    }
}

#[test]
fn a_restore_that_could_not_see_the_running_fleet_is_refused_by_it() {
    let [mut h1, mut h2, mut h3] = fleet_of();
    let mut spare = rehearse(&h1);
    // The others tell it since when the fleet works.
    h3.stop();
    h3.start();
    h1.put("other", "key");
    let mut worker = Host::new("w");
    worker.join(&h1.invite(&["--worker"]));
    h1.await_votes("h1=voter h2=voter h3=voter w=none");

    h1.stop();
    spare.start();
    super::commands::prints(&spare, &["hosts"], &[0], &["refuses this restore"]);
    for host in [&mut h2, &mut h3] {
        let process = host.process.as_mut().unwrap();
        process.wait_line("restored from a backup", wait::LONG);
    }
    h2.stop();
    h2.start();
    h1.start();
    assert_eq!(h2.get("key"), "after the backup");
    assert_eq!(
        h1.entries("hosts").unwrap()["h1"]["address"],
        h1.address.to_string()
    );
}

#[test]
fn a_single_host_with_a_fleets_backup_reports_no_fleet() {
    let [h1, _h2] = fleet_of();
    let mut spare = Host::new("spare");
    let (snapshot, store) = (h1.data().join("store.db"), spare.data().join("store"));
    let (snapshot, store) = (snapshot.to_str().unwrap(), store.to_str().unwrap());
    h1.try_run(&["ctl", "snapshot", "save", snapshot]).unwrap();
    spare
        .try_run(&["utl", "snapshot", "restore", snapshot, "--data-dir", store])
        .unwrap();
    spare.start();
    for command in ["hosts", "status"] {
        let shown = spare.try_run(&[command]).unwrap();
        assert!(!shown.contains("h2"), "{shown}");
    }
}
