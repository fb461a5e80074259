//! One host with an earlier release's data grows to three, on real engines. The fleet then goes through restarts, outages and
//! a new address, under requests and with an open stream. `--nocapture` prints the counts of each drill.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use end_to_end::docker::{Container, Spec, WEB_IMAGE};
use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::own_engine::OwnEngine;
use end_to_end::process::Signal;
use end_to_end::{http, programs, wait};

use super::capture::Capture;
use super::page::Page;
use super::traffic::{EVERYWHERE, Requests, Stream};
use super::{await_instances, hosts_in, json};

const NAMES: [&str; 3] = ["h1", "h2", "h3"];
const SERVICES: [&str; 4] = ["h1", "h2", "h3", EVERYWHERE];

/// A value that is stored on one host and read on another.
const VALUE: &str = "confidential-value";

struct Fleet {
    hosts: [Host; 3],
    /// The command that started each host.
    commands: [String; 3],
    changes: usize,
    containers: Vec<Container>,
    engines: [OwnEngine; 3],
    net: Net,
}

impl Fleet {
    fn new() -> Self {
        let net = Net::new(3);
        let mut hosts: [Host; 3] = hosts_in(&net);
        let engines = std::thread::scope(|scope| {
            let starting = hosts.each_mut().map(|host| {
                scope.spawn(move || {
                    let engine = OwnEngine::start_on(host);
                    engine.engine().build_web_image().unwrap();
                    engine
                })
            });
            starting.map(|thread| thread.join().unwrap())
        });
        Self {
            hosts,
            commands: Default::default(),
            changes: 0,
            containers: Vec::new(),
            engines,
            net,
        }
    }

    fn start_again(&mut self, host: usize) {
        self.hosts[host].start(&format!("{} --proxy-keep", self.commands[host]));
    }

    /// Starts a container, and returns its address.
    fn run(&mut self, host: usize, spec: &Spec) -> String {
        let container = self.engines[host].engine().start(spec);
        let address = container.address();
        self.containers.push(container);
        address
    }

    /// Starts the host's own service, and its instance of the service that all hosts have.
    fn run_services(&mut self, host: usize) -> [String; 2] {
        let name = NAMES[host];
        [
            web(name, name),
            web(EVERYWHERE, &format!("{EVERYWHERE}-{name}")),
        ]
        .map(|spec| self.run(host, &spec))
    }

    fn await_services(&self) {
        for host in &self.hosts {
            for name in NAMES {
                await_instances(host, &format!("{name}.test"), &[name]);
            }
            await_instances(host, "all.test", &["all-h1", "all-h2", "all-h3"]);
        }
    }

    /// Changes a policy on the first of these hosts, and waits until all of them serve h3's container under it.
    #[track_caller]
    fn apply_a_change(&mut self, hosts: &[usize]) {
        self.changes += 1;
        let (number, writer) = (self.changes.to_string(), &self.hosts[hosts[0]]);
        let policy = format!("policies: {{marked: {{response-header: {{X-Change: '{number}'}}}}}}");
        std::fs::write(writer.folder().join("policy.yaml"), policy).unwrap();
        wait::until("a write", wait::LONG, || {
            writer.try_run("muster policy apply policy.yaml")
        });
        for host in hosts.iter().map(|&host| &self.hosts[host]) {
            wait::until(
                &format!("change {number} at {}", host.name),
                wait::LONG,
                || {
                    let response = http::get_from(host.front_end(), "shop.test", "/")?;
                    let is_changed =
                        response.status == 200 && response.header("x-change") == Some(&number);
                    is_changed.then_some(()).ok_or(format!("{response:?}"))
                },
            );
        }
    }

    fn make_first_host_leader(&self) {
        let status = |host| json(host, "muster ctl endpoint status -w json");
        wait::until("h1 to lead", wait::LONG, || {
            let first = &status(&self.hosts[0])?[0]["Status"];
            let id = &first["header"]["member_id"];
            if first["leader"] == *id {
                return Ok(());
            }
            let line = format!("muster ctl move-leader {:x}", id.as_u64().unwrap());
            let tried = [1, 2].map(|host| self.hosts[host].try_run(&line));
            Err(format!("{tried:?}"))
        });
    }
}

impl Drop for Fleet {
    /// Removes the containers side by side, which saves seconds.
    fn drop(&mut self) {
        self.hosts.iter_mut().for_each(Host::crash);
        std::thread::scope(|scope| {
            for container in self.containers.drain(..) {
                scope.spawn(|| drop(container));
            }
        });
    }
}

fn web(service: &str, instance: &str) -> Spec {
    let spec = Spec::web(service).env("INSTANCE", instance);
    spec.label("muster.route", &format!("{service}.test"))
}

/// How long an outage lasts. `DRILL_SECONDS=120` outlasts every lease.
fn outage() -> Duration {
    let seconds = std::env::var("DRILL_SECONDS").map_or(3, |text| text.parse().unwrap());
    Duration::from_secs(seconds)
}

/// Connections that a front end may have open to one host for one loop of requests: one for each of its workers.
fn connections_max() -> usize {
    std::thread::available_parallelism().unwrap().get().max(2)
}

fn keys(host: &Host) -> BTreeSet<String> {
    let keys = host.run("muster ctl get '' --prefix --keys-only");
    keys.lines().map(str::to_owned).collect()
}

/// Returns the token.
fn grow_to_three_hosts(fleet: &mut Fleet) -> String {
    let archive = programs::source().join("tests/cluster/faults/kept/3bd33fb.tar.gz");
    let first = &fleet.hosts[0];
    first.run("mkdir -p /var/lib/muster/store");
    first.run(&format!(
        "tar -xf '{}' -C /var/lib/muster/store --strip-components 1 data",
        archive.display()
    ));
    let mut page = Page::read(&fleet.hosts);
    let up = page.follow_to("muster up", &mut fleet.hosts);
    let addresses = fleet.run_services(0);
    fleet.run(0, &Stream::server("near"));
    let first = &fleet.hosts[0];
    await_instances(first, "h1.test", &["h1"]);
    await_instances(first, "all.test", &["all-h1"]);
    let mut stream = Stream::open(first, "near");
    first.run(&format!("muster ctl put /kept/secret {VALUE}"));
    first.run("sh -c 'muster certs trust --print >ca.pem'");
    let (old_keys, old_values) = (keys(first), first.run("muster ctl get --prefix /kept/"));
    let requests = Requests::start([first], &["h1", EVERYWHERE]);

    let join = page.follow_to("--join", &mut fleet.hosts);
    fleet.commands = [up, join.clone(), join];
    for host in [1, 2] {
        assert_eq!(fleet.run_services(host), addresses);
    }
    fleet.await_services();
    // No image can be pulled.
    fleet.hosts[2].run(&format!("docker tag {WEB_IMAGE} nginx"));
    page.follow_to("curl", &mut fleet.hosts);

    requests.assert_none_failed("growth");
    stream.assert_open();
    assert_eq!(fleet.hosts[0].muster().exited(), None);
    for host in &fleet.hosts {
        let lost: Vec<_> = old_keys.difference(&keys(host)).cloned().collect();
        assert!(lost.is_empty(), "{} lacks {lost:?}", host.name);
        assert_eq!(host.run("muster ctl get --prefix /kept/"), old_values);
    }
    page.token
}

fn certificates_and_policies_are_shared(fleet: &mut Fleet) {
    fleet.run(
        2,
        &web("shop", "shop").label("muster.route.policy", "marked"),
    );
    // The earlier release stored this policy. It allows 10.0.0.0/8 only.
    fleet.run(
        2,
        &web("office", "office").label("muster.route.policy", "office"),
    );
    fleet.apply_a_change(&[0, 1, 2]);
    let ca = fleet.hosts[0].folder().join("ca.pem");
    for host in &fleet.hosts {
        // From the host itself, so that the capture holds no client's handshake.
        let line = format!(
            "curl -sS --cacert '{}' --resolve shop.test:443:{} https://shop.test/private",
            ca.display(),
            host.address
        );
        assert_eq!(host.run(&line), "shop answers /private");
        wait::until("the address list to apply", wait::LONG, || {
            let status = http::get_from(host.front_end(), "office.test", "/")?.status;
            assert_ne!(status, 200);
            (status == 403).then_some(()).ok_or(status.to_string())
        });
    }
}

fn kill_muster(fleet: &mut Fleet) {
    let requests = Requests::start(&fleet.hosts, &SERVICES);
    fleet.hosts[2].stop(Signal::KILL);
    fleet.start_again(2);
    fleet.apply_a_change(&[2, 0, 1]);
    requests.assert_none_failed("kill -9");
}

fn lose_the_majority(fleet: &mut Fleet) {
    let requests = Requests::start(&fleet.hosts, &SERVICES);
    for host in [0, 1] {
        fleet.hosts[host].stop(Signal::KILL);
    }
    wait::stays("no write succeeds", outage(), || {
        let put = fleet.hosts[2].try_run("muster ctl put /lost x --command-timeout 1s");
        put.map_or(Ok(()), Err)
    });
    for host in [0, 1] {
        fleet.start_again(host);
    }
    fleet.apply_a_change(&[0, 1, 2]);
    requests.assert_none_failed("no majority");
}

/// The requests that do not need h1, and those that may be sent to it.
fn requests_beside_first_host(fleet: &Fleet) -> [Requests; 2] {
    [&["h2", "h3"][..], &[EVERYWHERE]].map(|services| Requests::start(&fleet.hosts[1..], services))
}

fn cut_off_the_leader(fleet: &mut Fleet) {
    fleet.make_first_host_leader();
    let [others, shared] = requests_beside_first_host(fleet);
    let [own, own_shared] =
        ["h1", EVERYWHERE].map(|service| Requests::start(&fleet.hosts[..1], &[service]));
    fleet.net.isolate(0);
    fleet.apply_a_change(&[1, 2]);
    wait::stays("h1 serves its own containers", outage(), || {
        let status = http::get_from(fleet.hosts[0].front_end(), "h1.test", "/")?.status;
        (status == 200).then_some(()).ok_or(status.to_string())
    });
    fleet.net.heal();
    fleet.apply_a_change(&[0, 1, 2]);
    own.assert_none_failed("cut off, its own service");
    others.assert_none_failed("cut off, services of the others");
    own_shared.assert_few_waited("cut off, the shared service at h1", 2 * connections_max());
    shared.assert_few_waited("cut off, the shared service elsewhere", connections_max());
    fleet.await_services();
}

/// It returns with another address, and gets its old one back while it runs.
fn kill_the_leader_and_change_its_address(fleet: &mut Fleet) {
    fleet.make_first_host_leader();
    let [others, shared] = requests_beside_first_host(fleet);
    fleet.net.unplug(0);
    fleet.hosts[0].crash();
    fleet.run(2, &web("late", "late"));
    for host in &fleet.hosts[1..] {
        await_instances(host, "late.test", &["late"]);
    }

    let old = fleet.hosts[0].address;
    fleet.hosts[0].change_address(Ipv4Addr::from(u32::from(old) + 100));
    fleet.net.heal();
    fleet.start_again(0);
    await_first_host(fleet);
    fleet.hosts[0].change_address(old);
    await_first_host(fleet);
    fleet.await_services();
    shared.assert_few_waited(
        "dead leader and new address, the shared service",
        2 * connections_max(),
    );
    others.assert_none_failed("dead leader and new address, services of the others");
}

fn await_first_host(fleet: &mut Fleet) {
    let address = format!("\"{}\"", fleet.hosts[0].address);
    wait::until("h1's address in the table", wait::LONG, || {
        let entry = fleet.hosts[1].try_run("muster ctl get /muster/fleet/hosts/h1")?;
        entry.contains(&address).then_some(()).ok_or(entry)
    });
    fleet.apply_a_change(&[0, 1, 2]);
    for host in &fleet.hosts {
        await_instances(host, "h1.test", &["h1"]);
    }
}

/// What must never pass between hosts in the clear.
fn secrets(fleet: &Fleet, token: &str) -> Vec<Vec<u8>> {
    let sealing_key = fleet.hosts[0].run("cat /var/lib/muster/sealing.key");
    // The fleet's id and the role come before the secret.
    let decoded = URL_SAFE_NO_PAD.decode(token.trim_start_matches("muster1_"));
    let secret = &decoded.unwrap()[9..25];
    let hex = format!("{:032x}", u128::from_be_bytes(secret.try_into().unwrap()));
    let texts = [
        "/kept/",
        "/muster/",
        "/services/",
        VALUE,
        "HTTP/1.1",
        "PRI * HTTP/2",
        "all.test",
        " answers /",
        "stream message",
        "PRIVATE KEY",
        &sealing_key,
        token,
    ];
    let texts = texts.into_iter().chain([&*hex]).map(str::as_bytes);
    texts.chain([secret]).map(<[u8]>::to_vec).collect()
}

#[test]
fn one_host_grows_to_three_that_serve_through_outages_and_send_nothing_in_the_clear() {
    let mut fleet = Fleet::new();
    let capture = Capture::start(&fleet.net);
    let token = grow_to_three_hosts(&mut fleet);
    certificates_and_policies_are_shared(&mut fleet);

    fleet.run(2, &Stream::server("far"));
    let mut stream = Stream::open(&fleet.hosts[1], "far");
    // The first two also restart every host with --proxy-keep.
    for drill in [
        kill_muster,
        lose_the_majority,
        cut_off_the_leader,
        kill_the_leader_and_change_its_address,
    ] {
        drill(&mut fleet);
        stream.assert_open();
    }
    capture.assert_free_of(&secrets(&fleet, &token), &fleet.hosts[1], &fleet.hosts[2]);
}
