//! A fleet that runs the package of the last release under systemd is upgraded as the manual says, under requests and with an
//! open link. It keeps its data, certificates and hosts, and can then change settings, grants and hosts. Last, it is downgraded.

use std::net::{SocketAddr, UdpSocket};
use std::path::Path;

use end_to_end::docker::{Container, Engine, Spec};
use end_to_end::{port, wait, web};

use crate::packaging::machine::{Machine, System};
use crate::packaging::package;
use crate::relay::{Session, echo_at, record};
use crate::routes::node::{Ask, Loop, assert_none_lost};

const EARLIER: &str = "085dc9f";
const EARLIER_VERSION: &str = "0.8.0";
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// Three members, then a worker.
const HOSTS: [&str; 4] = ["h1", "h2", "h3", "w1"];

/// What a member must keep: its keys, the store's data, and the certificates that its proxy presents.
const KEPT: &str = "cat /var/lib/muster/sealing.key /etc/default/muster | sha256sum
    muster ctl get /shop/ --prefix
    muster ctl get /muster/policies/ --prefix
    muster certs trust --print
    for name in h1.localhost w1.localhost h1.example.com; do
        openssl s_client -connect 127.0.0.1:443 -servername $name </dev/null 2>/dev/null | openssl x509 -noout -fingerprint -issuer
    done";

fn routes(name: &str) -> String {
    format!("{name}.test,{name}.localhost,{name}.example.com")
}

/// The machines share one engine, so each may claim only the routes of its own container.
fn install(machine: &Machine, package: &Path, name: &str, token: Option<&str>) {
    machine.install(package);
    machine.add_flags(&format!("--node {name} --routes {}", routes(name)));
    if let Some(token) = token {
        machine.shell(&format!("echo MUSTER_JOIN={token} >>/etc/default/muster"));
    }
    machine.shell("systemctl enable --now muster");
}

fn start_service(name: &str) -> Container {
    let spec = Spec::web(name).label("muster.route", &routes(name));
    web::start_with(&Engine::of_machine(), &spec.env("INSTANCE", name))
}

/// A GET and a POST from each front end to each host's container, once they are answered.
fn loops(front_ends: &[Machine]) -> Vec<Loop> {
    let mut loops = Vec::new();
    for machine in front_ends {
        for name in HOSTS {
            machine.until(&format!("curl -fsS -H 'Host: {name}.test' 127.0.0.1"));
            loops.extend([Ask::Get, Ask::Post].map(|ask| Loop {
                front_end: SocketAddr::new(machine.address(), 80),
                ask,
                service: name.to_owned(),
                expected: format!("{name} answers /"),
            }));
        }
    }
    loops
}

fn add_data(first: &Machine) {
    first.write("/policy.yaml", "policies: {office: {allow: [10.0.0.0/8]}}");
    first.write("/etc/confd/templates/a.tera", "{{ getv(key='/shop/a') }}");
    let resource = "src: a.tera\ndest: /etc/a.conf\nkeys: [/shop/]\n";
    first.write("/etc/confd/conf.d/a.yaml", resource);
    first.shell(
        "muster ctl put /shop/a before; muster policy apply /policy.yaml; muster certs trust
        openssl req -config /dev/null -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=imported \
            -addext subjectAltName=DNS:h1.example.com -addext basicConstraints=CA:FALSE -keyout /own.key -out /own.pem
        muster certs import /own.pem /own.key",
    );
    first.until("grep before /etc/a.conf");
}

/// Opens a connection through a link on `first`, to a server that is registered for h3.
fn open_link(first: &Machine) -> Session {
    let link = SocketAddr::new(first.address(), 7000);
    // Sends nothing. It only shows the address of this machine on the engine's bridge.
    let route = UdpSocket::bind("0.0.0.0:0").unwrap();
    route.connect(link).unwrap();
    let server = echo_at(
        (route.local_addr().unwrap().ip(), port::free()).into(),
        b'a',
    );
    let mut record = record("h3", server);
    record.name = "echo".to_owned();
    let key = format!("/services/echo/{}", record.instance);
    first.run(&["muster", "ctl", "put", &key, &record.to_json()]);
    first.shell(&format!(
        "muster link echo --listen {link} >/link.log 2>&1 &"
    ));
    Session::await_open(link)
}

/// The next start takes longer than the records' TTL, as on a saturated disk: it needs 35 s to read the file `boot`.
fn delay_start(machine: &Machine) {
    machine.shell(
        "cd /var/lib/muster; mv boot boot.saved; mkfifo boot
        sh -c 'exec 3>boot; sleep 35; mv boot.saved boot; cat boot >&3' >/dev/null 2>&1 &",
    );
}

/// Waits until the proxy presents the imported certificate and those of the local CA.
fn kept(member: &Machine) -> String {
    member.until("muster certs trust --print >/ca.pem; curl -fsS --cacert /ca.pem https://h1.localhost https://w1.localhost");
    wait::until("the imported certificate", wait::LONG, || {
        let found = member.shell(KEPT);
        match found.contains("CN = imported") || found.contains("CN=imported") {
            true => Ok(found),
            false => Err(found),
        }
    })
}

#[test]
fn an_installed_fleet_keeps_its_data_certificates_and_hosts() {
    let released =
        std::env::var("MUSTER_EARLIER").expect("MUSTER_EARLIER names the last release's binary");
    let work = tempfile::tempdir().unwrap();
    let earlier = package::build_earlier(EARLIER, &released, work.path());
    let current = package::build(work.path());
    let system = System::import(&Engine::of_machine());
    let machines = HOSTS.map(|_| Machine::boot(&system));
    let (first, members) = (&machines[0], &machines[..3]);
    for (machine, name) in machines.iter().zip(HOSTS) {
        let token = match name {
            "h1" => None,
            "w1" => Some(first.shell("muster invite --quiet --worker")),
            _ => Some(first.shell("muster invite --quiet")),
        };
        install(machine, &earlier, name, token.as_deref());
    }
    first.until(&format!(
        "test $(muster hosts | grep -cE ' (leader|voter) +{EARLIER_VERSION}') = 3"
    ));
    let _containers = HOSTS.map(start_service);
    add_data(first);
    let before = Vec::from_iter(members.iter().map(kept));
    assert!(before[0].contains("10.0.0.0/8"), "{}", before[0]);

    first.copy(&current, "/new.deb");
    first.shell("dpkg-deb --extract /new.deb /new; /new/usr/bin/muster upgrade --check");
    let mut link = open_link(first);
    delay_start(first);
    delay_start(&machines[3]);
    let mut replace = |machine: &Machine, name: &str, package: &Path, version: &str| {
        let process = machine.main_process("muster");
        machine.install(package);
        // Both packages have the same version number until the next release raises it.
        assert_ne!(machine.main_process("muster"), process, "{name}");
        machine.until("muster status");
        first.until(&format!(
            "muster hosts --strict && muster hosts | grep '^{name} .* {version} .* now'"
        ));
        assert_eq!(link.echo(), Ok(()), "the link after {name}");
    };
    let sent = assert_none_lost(&loops(members), || {
        for (machine, name) in machines.iter().zip(HOSTS) {
            replace(machine, name, &current, VERSION);
        }
    });
    for machine in [first, &machines[3]] {
        machine.shell("test ! -e /var/lib/muster/boot.saved");
    }
    println!("the packages of four hosts were upgraded: {sent} requests, none failed");
    assert_eq!(Vec::from_iter(members.iter().map(kept)), before);
    // The system has trusted this CA since the earlier release.
    first.shell("curl -fsS https://w1.localhost");

    first.shell("muster config set /shop/a=after --watch 0s; grep after /etc/a.conf");
    first.shell("muster grant add shop --connect h2");
    first.until("curl -fsS --unix-socket /var/lib/muster/grants/shop/h2.sock http://h2/");
    let later = Machine::boot(&system);
    let token = machines[1].shell("muster invite --quiet");
    install(&later, &current, "h4", Some(&token));
    assert_eq!(kept(&later).lines().last(), before[0].lines().last());

    let before: Vec<_> = members.iter().map(kept).collect();
    // Status 1 is the warning about a downgrade.
    first.shell(&format!(
        "muster upgrade --check --to {EARLIER_VERSION} || test $? = 1"
    ));
    let sent = assert_none_lost(&loops(members), || {
        for (machine, name) in machines.iter().zip(HOSTS).chain([(&later, "h4")]) {
            replace(machine, name, &earlier, EARLIER_VERSION);
        }
    });
    println!("the packages of five hosts were downgraded: {sent} requests, none failed");
    assert_eq!(members.iter().map(kept).collect::<Vec<_>>(), before);
    first.shell("muster config set /shop/a=back --watch 0s; grep back /etc/a.conf");
    first.until("curl -fsS --unix-socket /var/lib/muster/grants/shop/h2.sock http://h2/");
}
