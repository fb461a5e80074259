//! The units of the single parts under a systemd that has booted: their sandboxing, their users, the restart of one that
//! hangs, and an upgrade from the package of the last release.

use std::process::Command;

use end_to_end::docker::Engine;
use end_to_end::{programs, wait};

use crate::packaging::machine::{Machine, System};
use crate::packaging::{MUSTER, TIMEOUT, output_of, package};

/// The release whose package is upgraded.
const EARLIER: &str = "085dc9f";

fn only_the_proxy_outlives_confd(machine: &Machine) {
    let shell = |line: &str| machine.until(line);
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
    // systemd allows five starts in ten seconds, and a quick machine gets to the sixth.
    machine.run(&["systemctl", "reset-failed", "muster-confd"]);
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
fn the_units_run_and_a_store_that_hangs_is_started_again() {
    let machine = Machine::with_package();
    // As shipped but for the time after which one hangs.
    let short_timeout = "[Service]\nWatchdogSec=2s\n";
    machine.write(
        "/etc/systemd/system/muster-store.service.d/hasty.conf",
        short_timeout,
    );
    machine.write("/etc/confd/templates/a.tera", "{{ getv(key='/a') }}");
    let resource = "src: a.tera\ndest: /etc/app/a.conf\nkeys: [/a]\n";
    machine.write("/etc/confd/conf.d/a.yaml", resource);
    machine.write("/etc/app/readme", "");
    machine.run(&["systemctl", "daemon-reload"]);
    // Returns when the unit reports that it is ready.
    machine.run(&["systemctl", "start", "muster-store"]);
    machine.run(&["muster", "ctl", "put", "/a", "kept"]);
    for unit in ["muster-confd", "muster-dns", "muster-registrator"] {
        machine.run(&["systemctl", "start", unit]);
    }
    wait::until("confd to have written the file", TIMEOUT, || {
        let text = machine.try_run(&["cat", "/etc/app/a.conf"])?;
        if text == "kept" { Ok(()) } else { Err(text) }
    });
    // Users that exist as long as they run.
    for unit in ["muster-store", "muster-dns", "muster-registrator"] {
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
    machine.shell("systemd-run muster ctl service register db --address 192.0.2.7 --port 5432");
    machine.resolves("db.muster.internal", "192.0.2.7");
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
    for unit in [
        "muster-confd",
        "muster-dns",
        "muster-registrator",
        "muster-store",
    ] {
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

/// The earlier package is made by its own script from its own files, and the data was written by its program. That program
/// takes minutes to build, so the package holds the current one unless `MUSTER_EARLIER` names it (`dev/scripts/earlier.sh`).
#[test]
fn an_installed_earlier_release_upgrades_with_its_data_and_settings() {
    let work = tempfile::tempdir().unwrap();
    let program = std::env::var("MUSTER_EARLIER").unwrap_or_else(|_| MUSTER.to_owned());
    let earlier = package::build_earlier(EARLIER, &program, work.path());
    let machine = Machine::boot(&System::import(&Engine::of_machine()));
    machine.install(&earlier);

    let data = work.path().join("data");
    let kept = programs::source().join(format!("tests/cluster/faults/kept/{EARLIER}.tar.gz"));
    output_of(Command::new("tar").arg("-xf").arg(kept).current_dir(&work));
    machine.copy(&data, "/var/lib/muster-store");
    machine.shell("sed -i s/:2379/:2399/ /etc/muster/*");
    let variables = "MUSTER_ENDPOINTS=127.0.0.1:2399\nCONFD_PROXY=nginx\n";
    machine.write("/etc/default/muster-confd", variables);
    machine.write("/etc/confd/templates/a.tera", "{{ getv(key='/a') }}");
    let resource = "src: a.tera\ndest: /etc/a.conf\nkeys: [/a]\n";
    machine.write("/etc/confd/conf.d/a.yaml", resource);
    let units = ["muster-store", "muster-registrator", "muster-confd"];
    machine.run(&[&["systemctl", "enable", "--now"], &units[..]].concat());
    let ctl =
        |words: &str| machine.until(&format!("muster ctl --endpoints 127.0.0.1:2399 {words}"));
    ctl("put /a before");
    machine.until("grep before /etc/a.conf && curl -s localhost");
    let settings =
        "cat /etc/muster/store.yml /etc/muster/registrator.yaml /etc/default/muster-confd";
    let before = machine.shell(settings);
    let processes = units.map(|unit| machine.main_process(unit));

    machine.install(&package::build(work.path()));
    let version = output_of(Command::new(MUSTER).arg("version"));
    assert_eq!(machine.shell("muster version"), version);
    assert_eq!(machine.shell(settings), before);
    let states = |unit| ["UnitFileState", "ActiveState"].map(|name| machine.property(unit, name));
    for (unit, process) in units.into_iter().zip(processes) {
        assert_eq!(states(unit), ["enabled", "active"], "{unit}");
        assert_ne!(machine.main_process(unit), process, "{unit}");
    }
    for unit in ["muster", "muster-dns"] {
        assert_eq!(states(unit), ["disabled", "inactive"], "{unit}");
    }
    assert_eq!(ctl("get --print-value-only /kept/versions"), "second");
    assert_eq!(ctl("get --print-value-only /a"), "before");
    ctl("put /a after");
    machine.until("grep after /etc/a.conf && curl -s localhost");
    machine.until("systemctl status muster-registrator | grep 'containers registered'");
}
