//! A firewall drops one port in one direction, while a host joins or later.

use std::time::Duration;

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::played_engine::PlayedEngine;
use end_to_end::process::Signal;
use end_to_end::{wait, web};

use super::{await_instances, hosts_in};

/// The chain and port that each joining host blocks.
const BLOCKED: [(&str, u16); 2] = [("INPUT", 4380), ("OUTPUT", 4380)];

#[test]
fn a_join_through_a_blocked_port_names_it_and_leaves_nothing_behind() {
    let net = Net::new(1 + BLOCKED.len());
    let [mut first, mut others @ ..]: [Host; 1 + BLOCKED.len()] = hosts_in(&net);
    let mut engine = PlayedEngine::start(&mut first);
    engine.run("shop");
    first.start("muster up --proxy");
    await_instances(&first, "shop.test", &["h1"]);
    // A refused join must not use the invitation up.
    let token = first.run(&format!("muster invite --quiet --uses {}", BLOCKED.len()));
    let join = format!("muster up --proxy --join {token}");
    let traces = || {
        let keys = first.run("muster ctl get '' --prefix --keys-only");
        let is_trace = |key: &&str| key.split('/').any(|part| ["h2", "h3"].contains(&part));
        let keys: Vec<_> = keys.lines().filter(is_trace).map(str::to_owned).collect();
        (keys, first.run("muster ctl member list"))
    };
    let before = traces();

    let attempts = others.iter().zip(BLOCKED).map(|(host, (chain, port))| {
        host.run(&format!(
            "iptables --wait -A {chain} -p tcp --dport {port} -j DROP"
        ));
        host.spawn(&join)
    });
    let attempts: Vec<_> = attempts.collect();
    for ((mut attempt, host), (chain, port)) in attempts.into_iter().zip(&others).zip(BLOCKED) {
        let status = attempt.wait_exit(wait::LONG);
        let output = attempt.tail();
        println!("{chain} {port}:\n{output}");
        assert!(matches!(status.code(), Some(1 | 2)), "{status}");
        let unreachable = if chain == "INPUT" { host } else { &first };
        assert!(output.contains(&unreachable.address.to_string()));
        assert!(output.contains(&format!("open TCP port {port}")));
        assert_eq!(host.run("find /var/lib -type f"), "");
        assert_eq!(host.proxy(), [0; 0]);
    }
    assert_eq!(traces(), before);

    for host in &mut others {
        host.run("iptables --wait --flush");
        host.start(&join);
    }
    for host in &others {
        await_instances(host, "shop.test", &["h1"]);
    }
}

#[test]
fn a_port_that_is_blocked_in_one_direction_is_named_with_both_hosts() {
    let net = Net::new(3);
    let mut hosts: [Host; 3] = hosts_in(&net);
    let mut engine = PlayedEngine::start(&mut hosts[2]);
    engine.run("shop");
    let [first, second, third] = &mut hosts;
    first.start("muster up --proxy");
    first.muster().wait_line("muster is up", wait::LONG);
    for (host, role) in [(&mut *second, ""), (&mut *third, "--worker")] {
        let token = first.run(&format!("muster invite --quiet {role}"));
        host.start(&format!("muster up --proxy --join {token}"));
    }
    await_instances(first, "shop.test", &["h3"]);
    await_instances(second, "shop.test", &["h3"]);

    // The leader and the host that asks both reach the port.
    let to = third.address;
    second.run(&format!(
        "iptables --wait -A OUTPUT -d {to} -p tcp --dport 4380 -j DROP"
    ));
    let cause = format!("the relay of h2 does not reach h3 at {to}:4380");
    for command in ["muster doctor", "muster explain shop.test"] {
        wait::until(command, wait::LONG, || {
            let printed = first.try_run(command).err().unwrap_or_default();
            let is_named = printed.contains(&cause) && printed.contains("port 4380 from h2 to h3");
            is_named.then_some(()).ok_or(printed)
        });
    }
    second.run("iptables --wait --flush");
    wait::until("the way to open", wait::LONG, || {
        first.try_run("muster explain shop.test")
    });

    // To the leader alone, the host looks dead.
    first.run(&format!(
        "iptables --wait -A OUTPUT -d {to} -p tcp --dport 4380 -j DROP"
    ));
    wait::until("the leader's doctor", wait::LONG, || {
        let printed = first.try_run("muster doctor").err().unwrap_or_default();
        let is_named = printed.contains("port 4380 from h1 to h3");
        is_named.then_some(()).ok_or(printed)
    });
}

fn start_three_voters(hosts: &mut [Host; 3]) {
    let [first, second, third] = hosts;
    first.start("muster up --proxy");
    first.muster().wait_line("muster is up", wait::LONG);
    for host in [second, &mut *third] {
        let token = first.run("muster invite --quiet");
        host.start(&format!("muster up --proxy --join {token}"));
    }
    wait::until("three voters", wait::LONG, || {
        let members = third.try_run("muster ctl member list")?;
        let voters = members.lines().filter(|line| line.ends_with("false"));
        (voters.count() == 3).then_some(()).ok_or(members)
    });
}

#[test]
fn a_voter_that_only_the_leader_cannot_reach_still_registers() {
    let net = Net::new(3);
    let mut hosts: [Host; 3] = hosts_in(&net);
    let mut engine = PlayedEngine::start(&mut hosts[2]);
    start_three_voters(&mut hosts);
    let [first, second, third] = &hosts;
    let to = third.address;
    first.run(&format!(
        "iptables --wait -A OUTPUT -d {to} -p tcp --dport 4380 -j DROP"
    ));
    wait::until("a write through the third host", wait::LONG, || {
        third.try_run("muster ctl put /a b")
    });
    engine.run("shop");
    await_instances(second, "shop.test", &["h3"]);
}

/// Restarts the worker `second` with its connections to `port` rejected. Its route must outlast the TTL of its records.
fn cut_off_worker(first: &mut Host, second: &mut Host, port: u16) -> PlayedEngine {
    let mut engine = PlayedEngine::start(second);
    engine.run("shop");
    first.start("muster up --proxy");
    first.muster().wait_line("muster is up", wait::LONG);
    let token = first.run("muster invite --quiet --worker");
    let up = format!("muster up --listen-client-urls http://127.0.0.1:2379 --join {token}");
    second.start(&up);
    await_instances(first, "shop.test", &["h2"]);
    wait::until("the registrator's status", wait::LONG, || {
        let agents = first.try_run("muster agents h2")?;
        agents.contains("1 instance").then_some(()).ok_or(agents)
    });

    second.run(&format!(
        "iptables --wait -A OUTPUT -p tcp --dport {port} -j REJECT --reject-with tcp-reset"
    ));
    second.stop(Signal::KILL);
    second.start(&up);
    wait::stays("the route", Duration::from_secs(35), || {
        let found = web::instances_of(first.front_end(), "shop.test", 1)?;
        found
            .contains("h2")
            .then_some(())
            .ok_or(format!("{found:?}"))
    });
    engine
}

#[test]
fn the_leader_keeps_the_records_of_a_worker_whose_own_store_port_is_blocked() {
    let net = Net::new(2);
    let [mut first, mut second]: [Host; 2] = hosts_in(&net);
    let mut engine = cut_off_worker(&mut first, &mut second, 2379);
    let hosts = first.try_run("muster hosts --strict").unwrap_err();
    assert!(hosts.contains("its records are not updated"), "{hosts}");
    assert!(first.run("muster agents h2").contains("no session"));

    second.run("iptables --wait --flush");
    engine.run("blog");
    await_instances(&first, "blog.test", &["h2"]);
    wait::until("a green view", wait::LONG, || {
        first.try_run("muster hosts --strict")
    });
}

#[test]
fn a_worker_that_reaches_no_voter_is_called_back_and_reported() {
    let net = Net::new(2);
    let [mut first, mut second]: [Host; 2] = hosts_in(&net);
    let mut engine = cut_off_worker(&mut first, &mut second, 4380);
    let hosts = first.try_run("muster hosts --strict").unwrap_err();
    assert!(
        hosts.contains("calls it back; check its outgoing firewall: port 4380"),
        "{hosts}"
    );

    // Its records stay current, and its clients keep a worker's rights.
    engine.run("blog");
    await_instances(&first, "blog.test", &["h2"]);
    first.run("muster drain node/h2 --docker-host=none --wait");
    first.run("muster undrain node/h2 --docker-host=none");
    assert!(
        second
            .run("muster ctl get --prefix /services/")
            .contains("blog")
    );
    let refusal = second
        .try_run("muster ctl put /muster/fleet/x y")
        .unwrap_err();
    assert!(refusal.contains("permission denied"), "{refusal}");

    second.run("iptables --wait --flush");
    wait::until("a green view", wait::LONG, || {
        first.try_run("muster hosts --strict")
    });
}

#[test]
fn a_voter_that_reaches_no_other_host_is_called_back() {
    let net = Net::new(3);
    let mut hosts: [Host; 3] = hosts_in(&net);
    let mut engine = PlayedEngine::start(&mut hosts[2]);
    start_three_voters(&mut hosts);
    let [_, second, third] = &hosts;
    third.run("iptables --wait -A OUTPUT -p tcp --dport 4380 -j REJECT --reject-with tcp-reset");
    wait::until("a write through the third host", wait::LONG, || {
        third.try_run("muster ctl put /a b")
    });
    engine.run("shop");
    await_instances(second, "shop.test", &["h3"]);
}
