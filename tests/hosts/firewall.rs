//! A firewall drops one port in one direction while a host joins.

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::played_engine::PlayedEngine;
use end_to_end::wait;

use super::{await_instances, hosts_in};

/// The chain and port that each joining host blocks.
const BLOCKED: [(&str, u16); 6] = [
    ("INPUT", 4380),
    ("OUTPUT", 4380),
    ("INPUT", 4381),
    ("OUTPUT", 4381),
    ("INPUT", 4382),
    ("OUTPUT", 4382),
];

#[test]
#[ignore = "run by `make long`"]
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
        let is_trace = |key: &&str| {
            key.split('/')
                .any(|part| ["h2", "h3", "h4", "h5", "h6", "h7"].contains(&part))
        };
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
