//! Resolvers and name servers in front of `muster dns`, set up as `docs/dns.md` says, each on a host of its own. All must find a
//! service, follow a change, and find no unknown name.

#![expect(clippy::unwrap_used, reason = "a fault in a test ends it")]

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
    fn start(port: u16) -> Self {
        let mut host = Self {
            processes: Vec::new(),
            net: Net::new(1),
            folder: tempfile::tempdir().unwrap(),
        };
        let up = format!(
            "MUSTER_DNS_FORWARD=off exec {MUSTER} up --without registrator,confd --data-dir data --dns=127.0.0.1:{port}"
        );
        host.run(&up);
        host.processes[0].wait_line("muster is up", wait::LONG);
        host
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
#[ignore = "run by `make peers`"]
fn go_resolves() {
    let host = Host::start(53);
    let lookup = host.build(
        Command::new("go").env("CGO_ENABLED", "0").arg("build"),
        "lookup.go",
    );
    host.resolves("127.0.0.1", &lookup, "shop");
}

#[test]
fn dnsmasq_stands_in_front() {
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
#[ignore = "run by `make peers`"]
fn coredns_stands_in_front() {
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

#[test]
#[ignore = "run by `make peers`"]
fn systemd_resolved_stands_in_front() {
    let mut host = Host::start(53);
    host.write(
        "muster.conf",
        "[Resolve]\nDNS=127.0.0.1\nDomains=~muster.internal\n",
    );
    host.write(
        "passwd",
        "root:x:0:0::/:/bin/sh\nsystemd-resolve:x:65534:65534::/:/bin/false\n",
    );
    let program = programs::peer("systemd/lib/systemd/systemd-resolved");
    host.run(&format!(
        "mount -t tmpfs none /run; mount --bind passwd /etc/passwd; install -D -m 644 -t /run/systemd/resolved.conf.d muster.conf; \
         LD_LIBRARY_PATH={} exec {}",
        program.parent().unwrap().display(),
        program.display()
    ));
    host.resolves("127.0.0.53", DIG, "shop.muster.internal");
}
