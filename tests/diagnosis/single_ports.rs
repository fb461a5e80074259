//! A single service whose container has several ports, and so several names.

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::played_engine::PlayedEngine;
use end_to_end::process::Process;
use end_to_end::wait;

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
