//! Invitations and joins, with bad tokens, bad hosts and interruptions.

use std::fs;
use std::time::Duration;

use end_to_end::wait;

use super::{Host, fleet_of};

/// The join fails with this reason, and leaves nothing on either side.
fn assert_refused(member: &Host, host: &Host, token: &str, reason: &str) {
    let before = member.names();
    let output = host.refused(token);
    assert!(output.contains(reason), "no {reason:?} in: {output}");
    assert!(
        !host.data().exists(),
        "{:?}",
        fs::read_dir(host.data()).map(Iterator::collect::<Vec<_>>)
    );
    assert_eq!(member.names(), before);
}

#[test]
fn a_new_token_on_a_joined_worker_says_how_to_change_its_limits() {
    let [mut member, mut worker] = ["h1", "w"].map(Host::new);
    member.start();
    worker.join(&member.invite(&["--worker", "--services", "shop"]));
    worker.stop();
    let wider = ["--worker", "--services", "shop,blog"];
    let started = worker.spawn(&["--join", &member.invite(&wider)]);
    started.wait_line("`muster hosts remove w`", wait::LONG);
    started.wait_line("muster is up", wait::LONG);

    member.ask(&["hosts", "remove", "w"]);
    worker.ends_as_removed();
    worker.join(&member.invite(&wider));
    let entry = member.entries("hosts").expect("the hosts")["w"].to_string();
    assert!(entry.contains("blog"), "{entry}");
}

#[test]
fn a_running_host_opens_no_port_until_it_invites_and_then_shares_its_keys() {
    let (mut h1, mut h2) = (Host::new("h1"), Host::new("h2"));
    h1.start();
    h1.put("old", "kept");
    assert!(std::net::TcpStream::connect((h1.address, 4380)).is_err());
    let printed = h1.ask(&["invite"]);
    assert!(printed.contains("Open TCP port 4380 between"), "{printed}");
    assert!(printed.contains("MUSTER_JOIN"), "{printed}");
    let token = printed
        .split_whitespace()
        .find(|word| word.starts_with("muster1_"))
        .unwrap();
    // As an editor saves it.
    let file = h1.data().join("token.txt");
    fs::write(&file, format!("\u{feff}{token}\r\n")).unwrap();
    h2.join(&format!("@{}", file.display()));
    assert_eq!(h2.get("old"), "kept");
    let sealing_key = |host: &Host| fs::read(host.data().join("sealing.key")).unwrap();
    assert_eq!(sealing_key(&h2), sealing_key(&h1));
    // The flag is harmless later, also after the token was revoked.
    h2.ask(&["invite", "remove", token]);
    h2.stop();
    h2.join(token);
    h2.put("new", "value");
    assert_eq!(h1.get("new"), "value");
    assert_eq!(h1.names(), ["h1", "h2"]);
}

#[test]
fn a_host_that_ran_alone_is_told_to_trust_the_new_authority() {
    let ([h1], mut h2) = (fleet_of(), Host::new("h2"));
    h2.start();
    h2.stop();
    h2.spawn(&["--join", &h1.invite(&[])])
        .wait_line("`muster certs trust` again", wait::LONG);
}

#[test]
fn a_bad_token_is_refused_with_its_reason() {
    let ([h1], [other]) = (fleet_of(), fleet_of());
    let mut h2 = Host::new("h2");
    let (once, revoked, brief) = (h1.invite(&[]), h1.invite(&[]), h1.invite(&["--for=1ms"]));
    assert_refused(&h1, &h2, "SWMTKN-1-abc", "not a token");
    assert_refused(&h1, &h2, &once[..once.len() - 3], "cut off");
    assert_refused(&h1, &h2, &brief, "the token expired at");
    assert_eq!(h1.ask(&["invite", "list"]).lines().count(), 4);
    h1.ask(&["invite", "remove", &revoked]);
    assert_refused(&h1, &h2, &revoked, "wrong, or was revoked");
    assert_refused(&h1, &Host::new("H1"), &once, "already has a host called h1");
    let taken = std::net::TcpListener::bind(h2.endpoint.trim_start_matches("http://")).unwrap();
    assert_refused(&h1, &h2, &once, "--listen-client-urls");
    drop(taken);
    h2.join(&once);
    assert_refused(&h1, &Host::new("h3"), &once, "used as often as it allows");
    assert_eq!(h1.ask(&["invite", "list"]).lines().count(), 2);
    h2.stop();
    assert!(
        h2.refused(&other.invite(&[]))
            .contains("this host is in another fleet")
    );
}

#[test]
fn the_secret_is_not_sent_to_another_host_at_the_members_address() {
    let [mut h1] = fleet_of();
    let token = h1.invite(&[]);
    h1.stop();
    let mut other = Host::new("other");
    other.address = h1.address;
    other.start();
    other.invite(&[]);
    assert_refused(
        &other,
        &Host::new("h2"),
        &token,
        "belongs to another host or program",
    );
}

#[test]
fn repeated_wrong_tokens_are_slowed_down() {
    let [h1] = fleet_of();
    let (token, host) = (h1.invite(&[]), Host::new("h2"));
    h1.ask(&["invite", "remove", &token]);
    let answers: Vec<bool> = (0..10)
        .map(|_| host.refused(&token).contains("too many wrong tokens"))
        .collect();
    assert!(
        !answers[..4].contains(&true) && answers.contains(&true),
        "{answers:?}"
    );
}

#[test]
fn of_joins_at_once_all_succeed_unless_they_share_a_name_or_the_last_use() {
    let [h1] = fleet_of();
    let (open, once) = (
        h1.invite(&["--worker", "--uses=4"]),
        h1.invite(&["--worker"]),
    );
    let joins = [
        ("a", &open),
        ("b", &open),
        ("same", &open),
        ("same", &open),
        ("x", &once),
        ("y", &once),
    ];
    let mut hosts = joins.map(|(name, token)| {
        let mut host = Host::new(name);
        host.spawn(&["--join", token]);
        host
    });
    let joined = hosts.each_mut().map(|host| {
        let process = host.process.as_mut().unwrap();
        wait::until("the join's outcome", wait::LONG, || {
            match process.exited() {
                Some(_) => Ok(false),
                None => process
                    .tail()
                    .contains("muster is up")
                    .then_some(true)
                    .ok_or(process.tail()),
            }
        })
    });
    assert!(
        joined[0] && joined[1] && joined[2] != joined[3] && joined[4] != joined[5],
        "{joined:?}"
    );
    assert_eq!(h1.names().len(), 5);
}

#[test]
fn a_host_with_keys_of_its_own_is_refused_and_keeps_them() {
    let [h1] = fleet_of();
    let (token, mut h2) = (h1.invite(&[]), Host::new("h2"));
    h2.start();
    h2.put("mine", "value");
    h2.stop();
    assert!(
        h2.refused(&token)
            .contains("keys of its own, such as \"mine\"")
    );
    h2.start();
    assert_eq!(h2.get("mine"), "value");
    h2.try_run(&["ctl", "del", "mine"]).unwrap();
    h2.stop();
    h2.join(&token);
    h1.await_votes("h1=voter h2=copy");
    let mut folders = fs::read_dir(h2.data().join("set-aside")).unwrap();
    assert!(folders.any(|folder| folder.unwrap().path().join("sealing.key").exists()));
}

/// Each host is killed as soon as one more of its files exists, and then started without the token if it has saved it.
#[test]
fn a_join_that_is_killed_at_any_step_is_finished_by_the_next_start() {
    let [h1] = fleet_of();
    let steps = [
        "fleet/host.key",
        "fleet/host.pem",
        "fleet/token",
        "sealing.key",
        "fleet/state.json",
        "store",
    ];
    for (at, step) in steps.iter().enumerate() {
        let (token, mut host) = (h1.invite(&[]), Host::new(&format!("n{at}")));
        let data = host.data();
        let process = host.spawn(&["--join", &token]);
        while !data.join(step).exists() && !data.join("store").exists() {
            assert!(process.exited().is_none(), "{}", process.tail());
            std::thread::sleep(Duration::from_micros(200));
        }
        host.kill();
        match ["fleet/token", "fleet/state.json"]
            .iter()
            .any(|file| data.join(file).exists())
        {
            true => host.start(),
            false => host.join(&token),
        }
        h1.await_votes(&format!("h1=voter n{at}=copy"));
        assert_eq!(
            fs::read(data.join("sealing.key")).unwrap(),
            fs::read(h1.data().join("sealing.key")).unwrap()
        );
        h1.ask(&["hosts", "remove", &host.name]);
    }
}

#[test]
fn the_table_is_written_again_after_all_keys_were_deleted() {
    let [h1, h2] = fleet_of();
    h2.try_run(&["ctl", "del", "--prefix", "/"]).unwrap();
    h1.await_votes("h1=voter h2=copy");
    assert_eq!(h2.names(), ["h1", "h2"]);
}

#[test]
fn a_removed_host_is_refused_every_invitation_that_is_older_than_its_removal() {
    let mut h1 = Host::new("h1");
    h1.start();
    let (used, unused, mut h2) = (h1.invite(&["--uses=3"]), h1.invite(&[]), Host::new("h2"));
    h2.join(&used);
    h1.ask(&["hosts", "remove", "h2", "--keep-invitations"]);
    h2.ends_as_removed();
    // As its last message advises.
    fs::remove_dir_all(h2.data()).unwrap();
    let reason = "was removed from the fleet after this token was made";
    assert_refused(&h1, &h2, &used, reason);
    // The invitation still admits others, and their removal does not end the refusal.
    let mut h3 = Host::new("h3");
    h3.join(&used);
    h1.ask(&["hosts", "remove", "h3", "--keep-invitations"]);
    assert_refused(&h1, &Host::new("H2"), &unused, reason);

    let later = h1.invite(&[]);
    h2.join(&later);
    for token in [&used, &unused, &later] {
        h1.ask(&["invite", "remove", token]);
    }
    h1.ask(&["hosts", "remove", "h2"]);
    assert_eq!(h1.entries("removed").unwrap().len(), 0);
}

#[test]
fn a_removal_revokes_the_invitations_that_the_host_may_hold() {
    let mut h1 = Host::new("h1");
    h1.start();
    let [of_worker, spare, of_member] =
        [&["--worker", "--uses=2"][..], &["--worker"], &["--uses=2"]].map(|terms| h1.invite(terms));
    let (mut worker, mut h2, renamed) = (Host::new("w"), Host::new("h2"), Host::new("other"));
    worker.join(&of_worker);
    let printed = h1.ask(&["hosts", "remove", "w"]);
    assert_eq!(
        printed.matches("revoked the invitation").count(),
        1,
        "{printed}"
    );
    worker.ends_as_removed();
    assert_refused(&h1, &renamed, &of_worker, "was revoked");

    h2.join(&of_member);
    let successor = h1.invite(&["--replace", "h2"]);
    h1.ask(&["hosts", "remove", "h2"]);
    h2.ends_as_removed();
    for token in [&of_member, &spare] {
        assert_refused(&h1, &renamed, token, "was revoked");
    }
    Host::new("h2").join(&successor);
}
