//! Resolvers and name servers in front of `muster dns`, set up as `docs/guides/dns.md` describes, each on a host of its own. All must find
//! a service, follow a change, and find no unknown name.

use std::path::Path;
use std::process::Command;

use end_to_end::net::Net;
use end_to_end::process::Process;
use end_to_end::{programs, wait};

use super::{MUSTER, resolving};

const DIG: &str = "dig -r +short +time=1 +tries=1";

struct Host {
    processes: Vec<Process>,
    net: Net,
    folder: tempfile::TempDir,
}

impl Host {
    fn new() -> Self {
        Self {
            processes: Vec::new(),
            net: Net::new(1),
            folder: tempfile::tempdir().unwrap(),
        }
    }

    fn start(port: u16) -> Self {
        let mut host = Self::new();
        host.up(
            "export MUSTER_DNS_FORWARD=off",
            &format!("--dns=127.0.0.1:{port}"),
        );
        host
    }

    /// Starts muster after the shell command `setup`.
    fn up(&mut self, setup: &str, flag: &str) {
        self.run(&format!(
            "{setup}; exec {MUSTER} up --without registrator,confd --data-dir data --listen-client-urls http://127.0.0.1:2379 {flag}"
        ));
        self.processes
            .last_mut()
            .unwrap()
            .wait_line("muster is up", wait::LONG);
    }

    /// A shell command in the host's network and folder, with mounts of its own.
    fn shell(&self, line: &str) -> Command {
        let mut command = programs::as_root("nsenter");
        command.arg(format!("--net={}", self.net.namespace(0).display()));
        command
            .args(["unshare", "--mount", "sh", "-ec", line])
            .current_dir(self.folder.path());
        command
    }

    fn run(&mut self, line: &str) {
        self.processes
            .push(Process::spawn(line, &mut self.shell(line)));
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.folder.path().join(name), text).unwrap();
    }

    /// Compiles a source of this folder; `compiler` takes `-o PROGRAM SOURCE`.
    fn build(&self, compiler: &mut Command, source: &str) -> String {
        let program = self.folder.path().join("lookup");
        let source = programs::source().join("tests/dns").join(source);
        assert!(
            compiler
                .arg("-o")
                .arg(&program)
                .arg(source)
                .status()
                .unwrap()
                .success()
        );
        program.display().to_string()
    }

    /// `lookup` is a command that prints the addresses of a name, and asks `server`.
    fn resolves(&self, server: &str, lookup: &str, name: &str) {
        self.write(
            "resolv.conf",
            &format!("nameserver {server}\nsearch muster.internal\n"),
        );
        let ask = |name: &str| {
            resolving(
                &self.net,
                &self.folder.path().join("resolv.conf"),
                &format!("{lookup} {name}"),
            )
        };
        for address in ["10.0.0.1", "10.0.0.2"] {
            let mut put = self.net.command(0, Path::new(MUSTER));
            put.args([
                "ctl",
                "put",
                "/services/shop/h:a:80",
                &format!("{address}:80"),
            ]);
            assert!(put.output().unwrap().status.success());
            wait::until(address, wait::LONG, || {
                let found = ask(name);
                (found.trim() == address).then_some(()).ok_or(found)
            });
        }
        assert_eq!(ask("none.muster.internal"), "");
    }
}

#[test]
fn musl_resolves() {
    let host = Host::start(53);
    let lookup = host.build(
        Command::new(programs::system("musl-gcc")).arg("-static"),
        "lookup.c",
    );
    host.resolves("127.0.0.1", &lookup, "shop");
}

#[test]
fn go_resolves() {
    let host = Host::start(53);
    let lookup = host.build(
        Command::new("go").env("CGO_ENABLED", "0").arg("build"),
        "lookup.go",
    );
    host.resolves("127.0.0.1", &lookup, "shop");
}

#[test]
fn dnsmasq_forwards_to_muster() {
    let mut host = Host::start(5353);
    host.write(
        "dnsmasq.conf",
        "no-resolv\nstop-dns-rebind\nserver=/muster.internal/127.0.0.1#5353\nno-negcache\nrebind-domain-ok=/muster.internal/\n",
    );
    host.run(&format!(
        "exec {} --no-daemon --conf-file=dnsmasq.conf",
        programs::system("dnsmasq").display()
    ));
    host.resolves("127.0.0.1", DIG, "shop.muster.internal");
}

#[test]
fn coredns_forwards_to_muster() {
    let mut host = Host::start(5353);
    host.write(
        "Corefile",
        "muster.internal {\n    forward . 127.0.0.1:5353\n}\n",
    );
    host.run(&format!(
        "exec {}",
        programs::peer("coredns/bin/coredns").display()
    ));
    host.resolves("127.0.0.1", DIG, "shop.muster.internal");
}

/// With the manual's drop-in, and muster's default listen addresses and forwarding.
#[test]
fn systemd_resolved_forwards_to_muster_without_a_loop() {
    let mut host = Host::new();
    let manual = include_str!("../../docs/guides/dns.md");
    let row = manual
        .lines()
        .find(|line| line.contains("resolved.conf.d/muster.conf"))
        .unwrap();
    let settings: Vec<&str> = row.split('`').skip(3).step_by(2).collect();
    host.write("muster.conf", &settings.join("\n"));
    host.write(
        "passwd",
        "root:x:0:0::/:/bin/sh\nsystemd-resolve:x:65534:65534::/:/bin/false\n",
    );
    host.write("stub.conf", "nameserver 127.0.0.53\n");
    // The host's own network: an interface with a name server, as systemd-networkd announces it.
    let uplink = "ip link add uplink type veth peer name far; ip addr add 192.0.2.53/24 dev uplink; \
        ip link set uplink up; ip link set far up; mkdir -p -m 755 run/systemd/netif/links; \
        printf 'ADMIN_STATE=configured\\nOPER_STATE=routable\\nDNS=192.0.2.53\\n' \
        > run/systemd/netif/links/$(ip -o link show uplink | cut -d: -f1); chmod -R a+rX .";
    assert!(host.shell(uplink).status().unwrap().success());
    host.run(&format!(
        "exec {} --no-daemon --conf-file=/dev/null --no-resolv --bind-interfaces --listen-address=192.0.2.53 \
         --address=/known.example.com/192.0.2.1 --address=/#/",
        programs::system("dnsmasq").display()
    ));
    host.processes[0].wait_line("started", wait::LONG);
    let mounts = "mount --bind stub.conf /etc/resolv.conf; mount --bind run /run";
    let program = programs::systemd_resolved();
    host.run(&format!(
        "{mounts}; mount --bind passwd /etc/passwd; install -D -m 644 -t /run/systemd/resolved.conf.d muster.conf; \
         LD_LIBRARY_PATH={} exec {}",
        program.parent().unwrap().display(),
        program.display()
    ));
    wait::until("resolved to list its servers", wait::LONG, || {
        let listed =
            std::fs::read_to_string(host.folder.path().join("run/systemd/resolve/resolv.conf"));
        let listed = listed.map_err(|error| format!("{error}: {}", host.processes[1].tail()))?;
        listed.contains("192.0.2.53").then_some(()).ok_or(listed)
    });
    host.up(mounts, "--dns");
    host.resolves("127.0.0.53", DIG, "shop.muster.internal");
    for server in ["127.0.0.53", "127.0.0.1"] {
        for (name, expected) in [("known", "192.0.2.1"), ("none", "status: NXDOMAIN")] {
            let output = host
                .shell(&format!(
                    "dig -r +time=3 +tries=1 @{server} {name}.example.com"
                ))
                .output();
            let printed = String::from_utf8(output.unwrap().stdout).unwrap();
            assert!(printed.contains(expected), "{server}: {printed}");
        }
    }
}
