//! A machine for the Debian package: a container in which systemd has booted. It has a network namespace of its own, and
//! reaches this machine's engine and its containers.

use std::net::IpAddr;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use end_to_end::docker::Engine;
use end_to_end::wait;

use crate::packaging::{MUSTER, TIMEOUT, output_of, package, shipped};

/// The image of `system.sh`, which is removed with this value.
pub(crate) struct System {
    engine: Engine,
    pub(crate) tag: String,
}

impl System {
    pub(crate) fn import(engine: &Engine) -> Arc<Self> {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        let tag = format!("muster-test-system:{}-{number}", std::process::id());
        let archive = tempfile::NamedTempFile::new().unwrap();
        let mut script = Command::new(shipped("../tests/packaging/system.sh"));
        output_of(script.arg(MUSTER).stdout(archive.reopen().unwrap()));
        let archive = archive.path().to_str().unwrap();
        engine.run(&["import", archive, &tag]).unwrap();
        let engine = engine.clone();
        Arc::new(Self { engine, tag })
    }
}

impl Drop for System {
    fn drop(&mut self) {
        let _ = self.engine.run(&["rmi", "--force", &self.tag]);
    }
}

pub(crate) struct Machine {
    system: Arc<System>,
    id: String,
}

impl Machine {
    /// A machine on which the package of the program under test is installed.
    pub(crate) fn with_package() -> Self {
        let machine = Self::boot(&System::import(&Engine::of_machine()));
        machine.install(&package::build(tempfile::tempdir().unwrap().path()));
        machine
    }

    pub(crate) fn boot(system: &Arc<System>) -> Self {
        // The privileges that systemd needs to mount and to isolate units. No more, because not every machine can grant all privileges.
        let words = [
            "run",
            "--detach",
            "--cap-add=SYS_ADMIN",
            "--cap-add=SYS_PTRACE",
            "--cap-add=NET_ADMIN",
            "--security-opt=seccomp=unconfined",
            "--security-opt=apparmor=unconfined",
            "--cgroupns=private",
            "--tmpfs=/run",
            "--tmpfs=/tmp",
            "--volume=/var/run/docker.sock:/engine.sock",
            "--env=container=docker",
            &system.tag,
            "/boot",
        ];
        let machine = Self {
            id: system.engine.run(&words).unwrap(),
            system: Arc::clone(system),
        };
        machine.until("systemctl is-system-running");
        machine
    }

    /// Cuts the power, and boots again.
    pub(crate) fn reboot(&self) {
        self.system
            .engine
            .run(&["restart", "--time=0", &self.id])
            .unwrap();
        self.until("systemctl is-system-running | grep -e running -e degraded");
    }

    /// Fails if dpkg asks a question, such as about a changed settings file.
    pub(crate) fn install(&self, package: &Path) {
        self.copy(package, "/muster.deb");
        self.shell("dpkg --install /muster.deb");
    }

    pub(crate) fn copy(&self, file: &Path, to: &str) {
        let words = ["cp", file.to_str().unwrap(), &format!("{}:{to}", self.id)];
        self.system.engine.run(&words).unwrap();
    }

    pub(crate) fn try_run(&self, words: &[&str]) -> Result<String, String> {
        let exec = ["exec", &self.id];
        self.system.engine.run(&[&exec, words].concat())
    }

    #[track_caller]
    pub(crate) fn run(&self, words: &[&str]) -> String {
        self.try_run(words)
            .unwrap_or_else(|output| panic!("{output}\n{}", self.journal()))
    }

    #[track_caller]
    pub(crate) fn shell(&self, line: &str) -> String {
        self.run(&["sh", "-ec", line])
    }

    /// Repeats a shell command until it succeeds, and returns its output.
    #[track_caller]
    pub(crate) fn until(&self, line: &str) -> String {
        let found = wait::try_until(line, TIMEOUT, || self.try_run(&["sh", "-ec", line]));
        found.unwrap_or_else(|reason| panic!("{reason}\n{}", self.journal()))
    }

    pub(crate) fn journal(&self) -> String {
        let words = ["journalctl", "--no-pager", "--lines=40"];
        self.try_run(&words).unwrap_or_else(|output| output)
    }

    pub(crate) fn write(&self, path: &str, text: &str) {
        let script = "mkdir -p \"${0%/*}\"; printf %s \"$1\" >\"$0\"";
        self.run(&["sh", "-c", script, path, text]);
    }

    /// Adds flags to those of `muster.service`.
    pub(crate) fn add_flags(&self, flags: &str) {
        let edit = format!("s/^MUSTER_FLAGS=\"/&{flags} /");
        self.run(&["sed", "-i", &edit, "/etc/default/muster"]);
    }

    pub(crate) fn address(&self) -> IpAddr {
        let format = "--format={{.NetworkSettings.Networks.bridge.IPAddress}}";
        let address = self.system.engine.run(&["inspect", format, &self.id]);
        address.unwrap().parse().unwrap()
    }

    pub(crate) fn property(&self, unit: &str, name: &str) -> String {
        self.run(&["systemctl", "show", "--value", "--property", name, unit])
    }

    pub(crate) fn main_process(&self, unit: &str) -> String {
        self.property(unit, "MainPID")
    }

    /// Waits until the DNS server on port 53 resolves `name` to `address`.
    #[track_caller]
    pub(crate) fn resolves(&self, name: &str, address: &str) {
        self.write("/etc/resolv.conf", "nameserver 127.0.0.1\n");
        self.until(&format!("getent hosts {name} | grep -w {address}"));
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let journal =
                "grep -v : /etc/hosts; journalctl --no-pager --output=short-unix --unit='muster*'";
            let journal = self.try_run(&["sh", "-c", journal]);
            println!("{}", journal.unwrap_or_else(|output| output));
        }
        let words = ["rm", "--force", "--volumes", &self.id];
        let _ = self.system.engine.run(&words);
    }
}
