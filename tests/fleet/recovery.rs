//! `muster recover`: a lost majority, and a whole fleet from a backup.

use std::fs;
use std::process::Command;

use super::{Host, fleet_of};

#[test]
fn the_survivor_of_two_continues_with_its_copy() {
    let [mut h1, h2] = fleet_of();
    assert!(
        h2.try_ask(&["recover", "--yes"])
            .unwrap_err()
            .contains("has a majority")
    );
    h1.put("key", "value");
    // A serializable read is served by the copy only without a voter, so the leader's view is the sign of arrival.
    h1.ask(&["hosts", "voters", "--replace-after=6m"]);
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
fn a_lost_majority_that_returns_follows_the_recovered_host() {
    let [h1, mut h2, mut h3] = fleet_of();
    h1.put("key", "value");
    h2.kill();
    h3.kill();
    end_to_end::wait::until("the recovery", end_to_end::wait::LONG, || {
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
    let files = ["fleet", "sealing.key"].map(|name| h1.data().join(name));
    assert!(
        Command::new("cp")
            .arg("-a")
            .args(files)
            .arg(new.data())
            .status()
            .unwrap()
            .success()
    );
    h1.put("key", "lost");
    h1.kill();
    h2.kill();

    assert!(new.ask(&restore).contains("Its hosts are h1, h2, w"));
    new.start();
    h2.start();
    new.await_votes("h1=voter h2=copy w=none");
    assert_eq!(h2.get("key"), "in the backup");
}
