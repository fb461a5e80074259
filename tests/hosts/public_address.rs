//! The recipes of `docs/operate/public-address.md`, taken from the page, in front of three hosts with haproxy.

use std::net::Ipv4Addr;
use std::process::Command;
use std::time::Instant;

use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::played_engine::PlayedEngine;
use end_to_end::process::{Process, Signal};
use end_to_end::{http, programs, wait};

use super::{await_instances, await_voters, hosts_in};
use crate::guides::script::{document, fences};

/// The page's network, and the last byte of its floating address.
const EXAMPLE_NETWORK: &str = "192.0.2.";
const FLOATING: u8 = 80;

/// The page's block that contains `text`, with the addresses of this network.
fn recipe(text: &str, net: &Net) -> String {
    let page = document("operate/public-address.md");
    let mut blocks = fences(&page).into_iter().map(|(_, _, block)| block);
    let block = blocks.find(|block| block.contains(text)).unwrap();
    let [first, second, third, _] = net.outside().octets();
    block.replace(EXAMPLE_NETWORK, &format!("{first}.{second}.{third}."))
}

/// A killed keepalived would leave its child running.
struct Keepalived(Process);

impl Keepalived {
    fn start(host: &Host, configuration: &str) -> Self {
        std::fs::write(host.folder().join("keepalived.conf"), configuration).unwrap();
        let line = r#"keepalived --dont-fork --log-console --use-file "$PWD/keepalived.conf""#;
        Self(host.spawn(line))
    }
}

impl Drop for Keepalived {
    fn drop(&mut self) {
        self.0.signal(Signal::TERM);
        let _ = wait::try_until("keepalived to end", wait::LONG, || {
            self.0.exited().ok_or_else(String::new)
        });
    }
}

/// Waits until exactly one of `candidates` has the address and serves at it; returns that one.
fn await_holder(hosts: &[Host], candidates: &[usize], address: Ipv4Addr) -> usize {
    let started = Instant::now();
    let holder = wait::until("one host to serve at the address", wait::LONG, || {
        let line = format!("ip -oneline address show to {address}");
        let has_it = |host: &usize| !hosts[*host].run(&line).is_empty();
        let holders: Vec<_> = candidates.iter().copied().filter(has_it).collect();
        let [holder] = holders[..] else {
            return Err(format!("the holders are {holders:?}"));
        };
        let route = format!("{}.test", hosts[holder].name);
        let status = http::get_from((address, 80).into(), &route, "/")?.status;
        (status == 200).then_some(holder).ok_or(status.to_string())
    });
    println!(
        "{} serves at the address after {:.1?}",
        hosts[holder].name,
        started.elapsed()
    );
    holder
}

/// Fetches with curl, which gets the addresses of the records in this order of hosts. The second host has the service.
fn assert_client_finds_a_front_end(net: &Net, order: [usize; 3]) {
    let records = recipe(" A ", net);
    let addresses = records
        .lines()
        .filter_map(|line| line.split(' ').next_back());
    let addresses: Vec<_> = addresses.collect();
    let route = format!("h{}.test", order[1] + 1);
    let resolved = format!("{route}:80:{}", order.map(|host| addresses[host]).join(","));
    let started = Instant::now();
    let output = Command::new(programs::system("curl"))
        .args("--silent --show-error --fail --noproxy * --connect-timeout 8 --resolve".split(' '))
        .args([&resolved, &route])
        .output()
        .unwrap();
    assert!(output.stdout.ends_with(b" answers /\n"), "{output:?}");
    println!("curl with {resolved} took {:.1?}", started.elapsed());
}

#[test]
fn clients_reach_a_living_front_end_by_a_floating_address_and_by_several_records() {
    let net = Net::new(3);
    let mut hosts: [Host; 3] = hosts_in(&net);
    let mut engines = hosts.each_mut().map(PlayedEngine::start);
    for (engine, host) in engines.iter_mut().zip(&hosts) {
        engine.run("shop");
        engine.run(&host.name);
    }
    hosts[0].start("muster up --proxy haproxy");
    await_instances(&hosts[0], "shop.test", &["h1"]);
    let configuration = recipe("vrrp_instance", &net);
    let _keepalived = hosts
        .each_ref()
        .map(|host| Keepalived::start(host, &configuration));
    let [first, second, third, _] = net.outside().octets();
    let floating = Ipv4Addr::new(first, second, third, FLOATING);
    // The others have no proxy yet. h1 thus founds the fleet while it has the address, and must not announce it.
    assert_eq!(await_holder(&hosts, &[0, 1, 2], floating), 0);
    let token = hosts[0].run("muster invite --quiet --uses 2");
    for host in &mut hosts[1..] {
        host.start(&format!("muster up --proxy haproxy --join {token}"));
    }
    for host in &hosts {
        await_instances(host, "shop.test", &["h1", "h2", "h3"]);
    }
    await_voters(&hosts[0]);
    let table = hosts[0].run("muster ctl get --prefix /muster/fleet/hosts/");
    assert!(
        table.contains(&format!("\"{}\"", hosts[0].address)),
        "{table}"
    );
    assert!(!table.contains(&floating.to_string()), "{table}");

    // A host whose proxy is gone refuses connections, and gives the address up.
    hosts[0].crash();
    let holder = await_holder(&hosts, &[1, 2], floating);
    assert_client_finds_a_front_end(&net, [0, 1, 2]);

    // A host that is gone answers nothing.
    let last = 3 - holder;
    net.unplug(holder);
    std::thread::scope(|scope| {
        scope.spawn(|| assert_client_finds_a_front_end(&net, [holder, last, 0]));
        assert_eq!(await_holder(&hosts, &[0, last], floating), last);
    });
}
