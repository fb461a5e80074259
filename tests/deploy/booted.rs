//! The units under a systemd that has booted, in a container: their sandboxing, their users, and the restart of one that hangs.

use std::process::Command;

use end_to_end::docker::Engine;
use end_to_end::{programs, wait};

use crate::deploy::{MUSTER, TIMEOUT};

/// A container in which systemd runs.
struct Machine {
    engine: Engine,
    image: String,
    id: String,
}

impl Machine {
    fn boot() -> Self {
        let engine = Engine::of_machine();
        let image = format!("muster-test-systemd:{}", std::process::id());
        let script = programs::source().join("tests/deploy/booted.sh");
        let output = Command::new(script).args([&image, MUSTER]).output();
        let output = output.unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "booted.sh: {stderr}");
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
            &image,
        ];
        let id = engine.run(&words).unwrap().trim().to_owned();
        let machine = Self { engine, image, id };
        wait::until("systemd to have booted", TIMEOUT, || {
            machine.try_run(&["systemctl", "is-system-running"])
        });
        machine
    }

    fn try_run(&self, words: &[&str]) -> Result<String, String> {
        self.engine.run(&[&["exec", &self.id], words].concat())
    }

    #[track_caller]
    fn run(&self, words: &[&str]) -> String {
        self.try_run(words)
            .unwrap_or_else(|output| panic!("{words:?}: {output}\n{}", self.journal()))
    }

    fn journal(&self) -> String {
        let words = ["journalctl", "--no-pager", "--lines=40"];
        self.try_run(&words).unwrap_or_else(|output| output)
    }

    fn write(&self, path: &str, text: &str) {
        self.run(&[
            "sh",
            "-c",
            "mkdir -p \"${0%/*}\"; printf %s \"$1\" >\"$0\"",
            path,
            text,
        ]);
    }

    fn main_process(&self, unit: &str) -> String {
        let shown = self.run(&["systemctl", "show", "--property=MainPID", "--value", unit]);
        shown.trim().to_owned()
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        let _ = self.engine.run(&["rm", "--force", "--volumes", &self.id]);
        let _ = self.engine.run(&["rmi", "--force", &self.image]);
    }
}

fn only_the_proxy_outlives_confd(machine: &Machine) {
    let shell = |line: &str| {
        wait::until(line, TIMEOUT, || {
            let printed = machine.try_run(&["sh", "-c", line]);
            printed.map_err(|output| output + &machine.journal())
        })
    };
    let crash = || {
        let confd = machine.main_process("muster-confd");
        shell(&format!("kill -KILL {confd}"));
        shell(&format!(
            "! test -e /proc/{confd} && systemctl is-active muster-confd"
        ));
    };
    machine.write("/etc/default/muster-confd", "CONFD_PROXY=nginx\n");
    machine.run(&["systemctl", "restart", "muster-confd"]);
    let master = shell("cat /run/muster/proxy-*/master.pid");
    let is_running = format!("kill -0 {}", master.trim());
    machine.run(&["systemctl", "restart", "muster-confd"]);
    crash();
    machine.run(&["systemctl", "stop", "muster-confd"]);
    shell(&is_running);
    machine.run(&["muster", "confd", "--proxy-stop"]);
    shell(&format!("! {is_running}"));

    machine.write("/etc/app/run", "echo $$ >/etc/app/pid; exec sleep 600");
    machine.write("/etc/default/muster-confd", "CONFD_EXEC=sh /etc/app/run\n");
    machine.run(&["systemctl", "start", "muster-confd"]);
    let child = shell("test -s /etc/app/pid && cat /etc/app/pid");
    crash();
    shell(&format!("! kill -0 {}", child.trim()));
}

#[test]
#[ignore = "run by `make long`"]
fn the_units_run_and_a_store_that_hangs_is_started_again() {
    let machine = Machine::boot();
    // As shipped but for the time after which one hangs.
    let short_timeout = "[Service]\nWatchdogSec=2s\n";
    machine.write(
        "/etc/systemd/system/muster-store.service.d/hasty.conf",
        short_timeout,
    );
    machine.write(
        "/etc/default/muster-registrator",
        "DOCKER_HOST=unix:///engine.sock\n",
    );
    machine.write("/etc/confd/templates/a.tera", "{{ getv(key='/a') }}");
    let resource = "src: a.tera\ndest: /etc/app/a.conf\nkeys: [/a]\n";
    machine.write("/etc/confd/conf.d/a.yaml", resource);
    machine.write("/etc/app/readme", "");
    machine.run(&["systemctl", "daemon-reload"]);
    // Returns when the unit reports that it is ready.
    machine.run(&["systemctl", "start", "muster-store"]);
    machine.run(&["muster", "ctl", "put", "/a", "kept"]);
    for unit in ["muster-confd", "muster-registrator"] {
        machine.run(&["systemctl", "start", unit]);
    }
    wait::until("confd to have written the file", TIMEOUT, || {
        let text = machine.try_run(&["cat", "/etc/app/a.conf"])?;
        if text == "kept" { Ok(()) } else { Err(text) }
    });
    // Users that exist as long as they run.
    for unit in ["muster-store", "muster-registrator"] {
        let process = format!("/proc/{}", machine.main_process(unit));
        let user = machine.run(&["stat", "--format=%U", &process]);
        assert_eq!(user.trim(), unit);
    }
    wait::until("the registrator to have found the engine", TIMEOUT, || {
        let words = [
            "systemctl",
            "show",
            "--property=StatusText",
            "muster-registrator",
        ];
        let text = machine.run(&words);
        match text.contains("containers registered") {
            true => Ok(()),
            false => Err(text + &machine.journal()),
        }
    });
    let first = machine.main_process("muster-store");
    machine.run(&["systemctl", "kill", "--signal=STOP", "muster-store"]);
    wait::until("systemd to have started another one", TIMEOUT, || {
        let state = machine.try_run(&["systemctl", "is-active", "muster-store"])?;
        match machine.main_process("muster-store") {
            now if now != first && state.trim() == "active" => Ok(()),
            now => Err(format!("{now} {state}")),
        }
    });
    let words = ["muster", "ctl", "get", "/a", "--print-value-only"];
    assert_eq!(machine.run(&words).trim(), "kept");
    only_the_proxy_outlives_confd(&machine);
    for unit in ["muster-confd", "muster-registrator", "muster-store"] {
        machine.run(&["systemctl", "stop", unit]);
        let words = ["systemctl", "show", "--property=Result", "--value", unit];
        assert_eq!(
            machine.run(&words).trim(),
            "success",
            "{}",
            machine.journal()
        );
    }
}
