//! A single service whose container has several ports, and so several names; and the exit status of a move.

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::played_engine::PlayedEngine;
use end_to_end::process::Process;
use end_to_end::wait;
use serde_json::json;

use super::holderless::engine_with_label;
use crate::grants::containers::await_text;
use crate::hosts::hosts_in;

/// Joins the hosts with an invitation that has these flags. Returns a link to `db:8080` on the first.
fn start([first, second]: &mut [Host; 2], flags: &str) -> Process {
    first.start("muster up");
    first.muster().wait_line("muster is up", wait::LONG);
    let token = first.run(&format!("muster invite --quiet {flags}"));
    second.start(&format!("muster up --join {token}"));
    second.muster().wait_line("muster is up", wait::LONG);
    first.run("muster grant add app --connect db:8080");
    first.spawn("muster link db:8080 --listen 127.0.0.1:7000")
}

/// Waits until the link reaches only this instance.
#[track_caller]
fn await_only(host: &Host, instance: &str) {
    wait::until(instance, wait::LONG, || {
        let answers =
            host.try_run("curl -fsS -H 'Connection: close' 'http://127.0.0.1:7000/[1-20]'")?;
        let is_only = answers.matches(instance).count() == 20;
        is_only.then_some(()).ok_or(answers)
    });
}

#[test]
fn a_copy_with_other_ports_is_a_second_copy() {
    // Whether the first copy is the one with two ports, and which copies have the label.
    for (is_first_wider, labels) in [
        (true, [true, true]),
        (false, [true, true]),
        (false, [false, true]),
        (false, [true, false]),
    ] {
        let net = Net::new(2);
        let mut hosts = hosts_in(&net);
        let mut engines = hosts.each_mut().map(PlayedEngine::start);
        for (engine, label) in engines.iter_mut().zip(labels) {
            engine.labels["muster.single"] = label.to_string().into();
        }
        engines[usize::from(!is_first_wider)].further_ports = vec![9000];
        let _link = start(&mut hosts, "");
        engines[0].run("db");
        await_only(&hosts[0], "h1");
        engines[1].run("db");
        for line in ["muster explain db:8080", "muster doctor"] {
            await_text(&hosts[0], line, "db-1 on h2 is a second copy");
        }
        await_only(&hosts[0], "h1");
    }
}

#[test]
fn a_name_that_ends_in_a_number_is_a_service_of_its_own() {
    let net = Net::new(2);
    let mut hosts = hosts_in(&net);
    let mut engines = hosts.each_mut().map(engine_with_label);
    let _link = start(&mut hosts, "");
    let holders = "muster ctl get --prefix /muster/overrides/single/";
    engines[0].run("cache");
    await_text(&hosts[0], holders, "cache-1");
    engines[1].run("cache-8080");
    await_text(&hosts[0], holders, "cache-8080-1");
    engines[1].remove(1);
    hosts[0].run("muster services cache --forget-holder");
    assert!(hosts[0].run(holders).contains("cache-8080-1"));

    engines[1].run("db-9000");
    await_text(&hosts[0], holders, "db-9000-2");
    await_text(&hosts[0], "muster ctl get --prefix /services/", "db-9000-2");
    let refusal = hosts[0].try_run("muster services db --forget-holder");
    assert!(refusal.unwrap_err().contains("similar names: db-9000"));
    engines[0].further_ports = vec![9000];
    engines[0].run("db");
    await_only(&hosts[0], "h1");
    await_text(&hosts[0], "muster doctor", "only its other services get");
}

#[test]
fn a_move_takes_all_ports_along() {
    let net = Net::new(2);
    let mut hosts = hosts_in(&net);
    let mut engines = hosts.each_mut().map(engine_with_label);
    let _link = start(&mut hosts, "");
    let member = &hosts[0];
    for engine in &mut engines {
        engine.further_ports = vec![9000];
        engine.run("db");
        await_only(member, "h1");
    }
    let holders = || member.run("muster ctl get --prefix /muster/overrides/single/");
    engines[0].remove(1);
    member.run("muster services db-8080 --move-to h2");
    assert_eq!(holders().matches("h2").count(), 2, "{}", holders());
    await_only(member, "h2");

    // The copy that takes it back has one port, and so another name.
    engines[0].further_ports.clear();
    engines[0].run("db");
    let refusal = member.try_run("muster services db --move-to h1");
    assert!(refusal.unwrap_err().contains("still runs in h2/db-1"));
    engines[1].remove(1);
    member.run("muster services db --move-to h1");
    assert_eq!(holders().matches("h1").count(), 3, "{}", holders());
    await_only(member, "h1");

    engines[0].remove(2);
    await_text(member, "muster services", "0 instances");
    member.run("muster services db --forget-holder");
    assert_eq!(holders().trim(), "");
}

#[test]
fn a_move_fails_if_the_links_do_not_reach_the_new_copy() {
    let net = Net::new(2);
    let mut hosts = hosts_in(&net);
    let mut engines = hosts.each_mut().map(engine_with_label);
    let _link = start(&mut hosts, "--worker");
    let member = &hosts[0];
    engines[1].further_ports = vec![9000];
    engines[1].run("db");
    for name in ["db-8080", "db"] {
        let refusal = member.try_run(&format!("muster services {name} --move-to h2"));
        let refusal = refusal.unwrap_err();
        assert!(refusal.contains("do not reach db-8080 on h2"), "{refusal}");
    }

    member.run("muster grant add app --connect wiki:5432");
    engines[0].run("wiki");
    let failure = member.try_run("muster services wiki --move-to h1");
    let failure = failure.unwrap_err();
    assert!(failure.contains("it has the port 8080"), "{failure}");
}

#[test]
fn a_move_refuses_a_worker_that_may_not_register_every_port() {
    let net = Net::new(2);
    let mut hosts = hosts_in(&net);
    let mut engines = hosts.each_mut().map(engine_with_label);
    let _link = start(&mut hosts, "--worker --services db-8080");
    let member = &hosts[0];
    for engine in &mut engines {
        engine.further_ports = vec![9000];
        engine.run("db");
        await_only(member, "h1");
    }
    engines[0].remove(1);
    let refusal = member.try_run("muster services db --move-to h2");
    let refusal = refusal.unwrap_err();
    assert!(refusal.contains("h2 may not register db-9000"), "{refusal}");
    assert!(refusal.contains("has db-8080,db-9000"), "{refusal}");
    engines[0].restart("db", 1);
    await_only(member, "h1");
}

#[test]
fn a_move_fails_if_the_route_is_taken_closed_or_rejected() {
    let net = Net::new(2);
    let mut hosts = hosts_in(&net);
    let mut engines = hosts.each_mut().map(engine_with_label);
    let _link = start(&mut hosts, "");
    let member = &hosts[0];
    for engine in &mut engines {
        engine.run("db");
        await_only(member, "h1");
    }
    engines[0].remove(1);
    // Host names ignore the letter case, so this service claims db.test too.
    engines[0].run("DB");
    await_text(member, "muster ctl get --prefix /services/DB/", "DB-2");
    let assert_fails = |line: &str, reason: &str| {
        let failure = member.try_run(line).unwrap_err();
        assert!(failure.contains("does not serve"), "{failure}");
        assert!(failure.contains(reason), "{failure}");
    };
    let move_db = "muster services db --move-to h2";
    assert_fails(move_db, "service DB had it before");
    member.run(r#"muster ctl put /muster/routes/services/db.test/ '{"service":"db"}'"#);
    member.run(move_db);

    engines[0].labels["muster.route.allow"] = "nobody".into();
    engines[0].run("wiki");
    assert_fails("muster services wiki --move-to h1", "allow");

    let proxy = json!({"registry": "/services/", "left_out": {"db.test/": "too long"}});
    let status = json!({"agent": "confd", "version": 1, "node": "h3", "program": "", "since": "", "confdir": "", "revision": 1,
        "resources": [{"name": "a", "dest": "", "state": "current", "revision": 1, "proxy": proxy}]});
    member.run(&format!(
        "muster ctl put /muster/status/confd/h3 '{status}'"
    ));
    assert_fails(move_db, "too long");
}

#[test]
fn a_similar_service_that_a_link_keeps_out_is_reached_by_its_own_name() {
    let net = Net::new(2);
    let mut hosts = hosts_in(&net);
    let mut engines = hosts.each_mut().map(engine_with_label);
    drop(start(&mut hosts, ""));
    let member = &hosts[0];
    member.run(r#"muster ctl put /muster/overrides/single/db '{"host":"h1","container":"db"}'"#);
    engines[1].run("db-8080");
    await_text(member, "muster doctor", "grant and link it as db-8080:8080");
    member.run("muster grant add app --connect db");
    await_text(member, "muster doctor", "no instance of db is registered");
    member.run("muster grant add app --connect db-8080:8080");
    let _link = member.spawn("muster link db-8080:8080 --listen 127.0.0.1:7000");
    await_only(member, "h2");
}

#[test]
fn a_move_names_the_route_that_the_new_copy_lacks() {
    let net = Net::new(2);
    let mut hosts = hosts_in(&net);
    let mut engines = hosts.each_mut().map(engine_with_label);
    let _link = start(
        &mut hosts,
        "--worker --services db,db-8080,db-9000 --routes other.test",
    );
    let member = &hosts[0];
    let assert_fails = |host: &str, reason: &str| {
        let failure = member
            .try_run(&format!("muster services db --move-to {host}"))
            .unwrap_err();
        assert!(failure.contains(reason), "{failure}");
    };
    engines[0].run("db");
    await_only(member, "h1");
    engines[0].remove(1);

    engines[0].labels["muster.route.timeout"] = "soon".into();
    engines[0].run("db");
    assert_fails("h1/db-2", "is not a duration");
    await_text(member, "muster explain db.test", "is not a duration");
    engines[0].remove(2);

    engines[1].run("db");
    assert_fails("h2", "only for other.test");
    // Now it is the holder, and so neither registered nor a second copy.
    assert_fails("h2", "only for other.test");
    engines[1].remove(1);

    // This copy has no route label.
    engines[1].further_ports = vec![9000];
    engines[1].run("db");
    assert_fails("h2/db-2", "does not claim db.test");
    member.run("muster ctl del /muster/routes/services/db.test/");
    member.run("muster services db --move-to h2");
}

#[test]
fn a_suggested_link_has_the_port_of_the_instance_that_it_reaches() {
    let net = Net::new(2);
    let mut hosts = hosts_in(&net);
    let mut engines = hosts.each_mut().map(PlayedEngine::start);
    let _link = start(&mut hosts, "");
    engines[0].run("db");
    await_only(&hosts[0], "h1");
    engines[1].further_ports = vec![7000];
    engines[1].run("db");
    await_text(&hosts[0], "muster ctl get --prefix /services/", "db-7000");
    let shown = hosts[0].run("muster grant add other --connect db");
    assert!(shown.contains("link db --listen :8080"), "{shown}");
}
