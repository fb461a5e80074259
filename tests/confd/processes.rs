//! A custom template drops an instance whose process has ended, although no registrator deletes its record. As a container's
//! first process, confd reaps orphans.

use std::process::Command;

use agent::process::run_name;
use end_to_end::process::Process;
use end_to_end::{programs, wait};
use serde_json::{Value, json};

use super::init::{record, run};
use super::{Fixture, MUSTER, muster};

/// The ports of the instances that are up, through each function that lists instances.
const TEMPLATES: [(&str, &str); 3] = [
    (
        "services.tera",
        "{% for instance in services(name='web', state='up') %}{{ instance.port }};{% endfor %}",
    ),
    (
        "routes.tera",
        "{% for route in routes() %}{% for server in route.servers %}\
         {% if server.serves %}{{ server.hostport | split(pat=':') | last }};{% endif %}{% endfor %}{% endfor %}",
    ),
    (
        "service.ctmpl",
        "{{ range service \"web\" }}{{ .Port }};{{ end }}",
    ),
];

/// Port 1 belongs to the returned process, and port 2 to a process in another PID namespace.
fn two_instances() -> (Fixture, Process) {
    let fixture = Fixture::new(muster());
    let process = Process::spawn("a container's process", Command::new("sleep").arg("1d"));
    let visible = run_name(process.pid().cast_signed()).expect("it runs");
    for (port, run) in [
        (1, visible.clone()),
        (2, visible.replace("pid:[", "pid:[1")),
    ] {
        let (id, mut value) = (
            format!("i{port}"),
            record(port).parse::<Value>().expect("JSON"),
        );
        (value["id"], value["instance"]) = (json!(id), json!(id));
        value["routes"] = json!([{"host": "web.example", "path": "/"}]);
        value["container"] = json!({"id": id, "name": id, "image": "", "port": port, "started_at": "", "process": run});
        fixture.put(&format!("/services/web/{id}"), &value.to_string());
    }
    for (name, text) in TEMPLATES {
        let (confdir, dest) = (&fixture.confdir, fixture.confdir.output(name));
        confdir.write(&format!("templates/{name}"), text);
        let mut resource = json!({"src": name, "dest": dest, "keys": ["/services/"]});
        if name == "service.ctmpl" {
            resource["engine"] = json!("consul-template");
        }
        confdir.write(&format!("conf.d/{name}.yaml"), &resource.to_string());
    }
    (fixture, process)
}

fn lists(fixture: &Fixture, ports: &str) {
    for (name, _) in TEMPLATES {
        fixture.confdir.becomes(name, ports);
    }
}

#[test]
fn an_instance_goes_when_its_process_ends_also_without_the_store() {
    let (mut fixture, mut process) = two_instances();
    let mut agent = fixture.agent().started();
    lists(&fixture, "1;2;");
    fixture.store.kill();
    process.kill();
    lists(&fixture, "2;");
    agent.stop();

    fixture.store.restart();
    let endpoint = fixture.store.endpoint();
    let render = format!("muster confd render services.tera --confdir . --endpoints {endpoint}");
    assert_eq!(run(fixture.confdir.path(), &render), (0, "2;".to_owned()));
}

#[test]
fn the_records_of_this_machine_s_last_boot_are_down() {
    let (fixture, _process) = two_instances();
    let enter = r#"mount --bind "$0/boot" /proc/sys/kernel/random/boot_id; mount --bind "$0/machine" /etc/machine-id; exec "$@""#;
    let this_boot = agent::process::boot_id();
    for (machine, boot, ports) in [
        ("a", this_boot, "1;2;"),
        ("a", "second", ""),
        ("a", "second", ""),
        // The state folder has moved to another machine.
        ("b", this_boot, "1;2;"),
        ("c", "third", "1;2;"),
    ] {
        fixture.confdir.write("machine", machine);
        fixture.confdir.write("boot", boot);
        let once = fixture.agent().with(&["--onetime"]).command();
        let mut confd = programs::as_root("unshare");
        confd
            .args(["--mount", "sh", "-ec", enter])
            .arg(fixture.confdir.path());
        let output = confd.arg(MUSTER).args(once.get_args()).output();
        assert!(output.expect("confd runs").status.success());
        lists(&fixture, ports);
    }
}

#[test]
fn a_hidden_process_counts_as_running() {
    let (fixture, _process) = two_instances();
    // As with systemd's `ProtectProc=invisible`.
    let hide = "mount -t proc -o hidepid=2,gid=65533 proc /proc && exec setpriv --bounding-set -sys_ptrace \"$@\"";
    let mut confd = programs::as_root("unshare");
    confd.args(["--mount", "sh", "-c", hide, "sh", MUSTER]);
    confd.args(["confd", "--onetime", "--endpoints"]);
    confd.arg(fixture.store.endpoint());
    confd.arg("--confdir").arg(fixture.confdir.path());
    confd.arg("--state-dir").arg(fixture.confdir.path());
    let output = confd.output().expect("confd runs");
    assert!(output.status.success(), "{output:?}");
    lists(&fixture, "1;2;");
}

#[test]
fn as_the_first_process_confd_reaps_what_a_reload_command_leaves_behind() {
    let fixture = Fixture::new(muster());
    // The orphan logs its own id. It stays in /proc until it is reaped, which the second orphan waits for.
    let script = "sh -c 'echo $$ > orphan' &\n\
                  (until [ -s orphan ] && [ ! -e /proc/$(cat orphan) ]; do sleep 0.1; done; echo reaped > log) >/dev/null 2>&1 &\n\
                  exec true\n";
    fixture
        .confdir
        .write("reload", &format!("cd \"$(dirname \"$0\")\"\n{script}"));
    let more = format!(
        "reload_cmd: exec sh {}/reload",
        fixture.confdir.path().display()
    );
    fixture.confdir.add("app", "/app", "text", &more);
    let mut confd = programs::as_root("unshare");
    confd.args(["--pid", "--mount-proc", "--kill-child", MUSTER]);
    let _confd = Process::spawn("confd", confd.args(fixture.agent().command().get_args()));
    wait::until("the orphan to be reaped", wait::LONG, || {
        (fixture.log() == "reaped\n")
            .then_some(())
            .ok_or_else(String::new)
    });
}
