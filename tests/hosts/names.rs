//! Which project gets a name that only its image gives, as a template, DNS, a link and the commands show it.
//! The registrator's unit tests have the variations.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread;

use end_to_end::confdir::Confdir;
use end_to_end::host::Host;
use end_to_end::net::Net;
use end_to_end::played_engine::PlayedEngine;
use end_to_end::process::Signal;
use end_to_end::{wait, web};
use serde_json::json;

use super::{await_instances, hosts_in};
use crate::grants::containers::await_text;

const CLAIMS: &str = "muster ctl get --prefix /muster/overrides/container/";
/// Outlasts each test.
const LONG_HOLD: &str = "10m";

/// One host with a proxy, DNS and a template that reads `db`. Its containers are numbered from 1.
struct Machine {
    engine: PlayedEngine,
    host: Host,
    confdir: Confdir,
    up: String,
    _net: Net,
}

impl Machine {
    fn start(hold: &str) -> Self {
        let net = Net::new(1);
        let [mut host] = hosts_in(&net);
        let (engine, confdir) = (PlayedEngine::start(&mut host), Confdir::new());
        let template =
            "{% for instance in services(name='db') %}{{ instance.address }}\n{% endfor %}";
        confdir.add("db", "/services/", template, "");
        let up = format!(
            "muster up --proxy --dns=127.0.0.1:5353 --route-hold {hold} --confdir {}",
            confdir.path().display()
        );
        host.start(&up);
        host.muster().wait_line("muster is up", wait::LONG);
        Self {
            engine,
            host,
            confdir,
            up,
            _net: net,
        }
    }

    /// Starts a container of the image `db`, and waits for its record. Each project has its own route.
    fn run(&mut self, project: &str) {
        self.run_with(
            project,
            &json!({"muster.route": format!("{project}x.test")}),
        );
        await_instances(&self.host, &format!("{project}x.test"), &["h1"]);
    }

    fn run_with(&mut self, project: &str, labels: &serde_json::Value) {
        self.engine.labels = labels.clone();
        self.engine.run_unnamed(project, "db");
    }

    /// Checks that the file and DNS have the addresses of exactly these containers.
    fn leads_to(&self, numbers: &[u32]) -> Result<(), String> {
        let expected: BTreeSet<String> = numbers
            .iter()
            .map(|number| format!("172.17.0.{}", number + 1))
            .collect();
        let file = self.confdir.rendered("db").ok_or("no file")?;
        let answer = self
            .host
            .try_run("dig +short -p 5353 @127.0.0.1 db.muster.internal")?;
        for (reader, text) in [("the file", file), ("DNS", answer)] {
            if text
                .split_whitespace()
                .map(str::to_owned)
                .collect::<BTreeSet<_>>()
                != expected
            {
                return Err(format!("{reader} has {text:?}"));
            }
        }
        Ok(())
    }

    #[track_caller]
    fn await_name(&self, numbers: &[u32]) {
        wait::until(
            &format!("the name to lead to {numbers:?}"),
            wait::LONG,
            || self.leads_to(numbers),
        );
    }

    /// Starts and removes a newcomer, while clients ask for the name and the route of the first container.
    fn survives(&mut self, route: &str, newcomer: &str) {
        self.await_name(&[1]);
        let is_done = AtomicBool::new(false);
        let machine = &*self;
        thread::scope(|scope| {
            let client = scope.spawn(|| {
                while !is_done.load(Relaxed) {
                    machine.leads_to(&[1])?;
                    web::instances_of(machine.host.front_end(), route, 1)?;
                }
                Ok::<(), String>(())
            });
            let events = scope.spawn(|| {
                machine.engine.restart_unnamed(newcomer, "db", 2);
                for command in ["services", "explain db", "doctor"] {
                    await_text(
                        &machine.host,
                        &format!("muster {command}"),
                        "`muster services db --give-to ",
                    );
                }
                assert_eq!(machine.severity(), "note");
                machine.engine.remove(2);
                await_text(&machine.host, CLAIMS, "free_at");
            });
            let events = events.join();
            is_done.store(true, Relaxed);
            events.unwrap();
            assert_eq!(client.join().unwrap(), Ok(()));
        });
    }

    /// The severity of what `doctor` says about the name.
    fn severity(&self) -> String {
        let findings = self.host.run("sh -c 'muster doctor --json || true'");
        let findings: Vec<serde_json::Value> = serde_json::from_str(&findings).unwrap();
        let own = findings
            .iter()
            .find(|finding| finding.to_string().contains("waits for the name db"));
        own.map(|finding| finding["severity"].as_str().unwrap().to_owned())
            .unwrap_or_default()
    }

    #[track_caller]
    fn await_warning(&self, text: &str) {
        await_text(&self.host, "muster doctor", text);
        wait::until("a warning", wait::LONG, || {
            let severity = self.severity();
            (severity == "warning").then_some(()).ok_or(severity)
        });
    }
}

fn newcomer_changes_nothing(owner: &str, newcomer: &str) {
    let mut machine = Machine::start(LONG_HOLD);
    machine.run(owner);
    machine.engine.labels = json!({});
    machine.survives(&format!("{owner}x.test"), newcomer);
}

#[test]
fn production_keeps_its_name_while_staging_comes_and_goes() {
    newcomer_changes_nothing("prod", "staging");
}

#[test]
fn a_plain_container_keeps_its_name_beside_a_compose_project() {
    newcomer_changes_nothing("", "staging");
}

#[test]
fn a_compose_project_keeps_its_name_beside_a_plain_container() {
    newcomer_changes_nothing("prod", "");
}

#[test]
fn staging_never_inherits_the_name_but_an_operator_can_give_it() {
    let mut machine = Machine::start("5s");
    machine.run("prod");
    machine.run("staging");
    await_text(&machine.host, CLAIMS, r#""waits":true"#);
    machine.engine.remove(1);
    machine.await_warning("another project has used it too");
    machine.host.stop(Signal::TERM);
    machine.host.start(&machine.up.clone());
    await_instances(&machine.host, "stagingx.test", &["h1"]);
    machine.await_name(&[]);
    machine.run("prod");
    machine.await_name(&[3]);

    let refusal = machine
        .host
        .try_run("muster services db --give-to stagin")
        .unwrap_err();
    assert!(
        refusal.contains("choose one of: prod, staging"),
        "{refusal}"
    );
    machine.host.run("muster services db --give-to staging");
    machine.await_name(&[2]);
}

#[test]
fn a_stopped_owner_keeps_its_name() {
    let mut machine = Machine::start("5s");
    machine.run("prod");
    machine.engine.stop(1);
    machine.await_name(&[]);
    machine.run("staging");
    machine.await_warning("the Compose project prod has it, as long as");
    machine.await_name(&[]);
    machine.engine.restart_unnamed("prod", "db", 1);
    machine.await_name(&[1]);
}

#[test]
fn an_owner_that_returns_within_the_hold_has_its_name_and_its_route_again() {
    let mut machine = Machine::start(LONG_HOLD);
    let (labels, lock) = (
        json!({"muster.route": "app.test"}),
        "muster ctl get /muster/routes/services/app.test/",
    );
    machine.run_with("prod", &labels);
    await_text(&machine.host, lock, r#""project":"prod""#);
    machine.engine.remove(1);
    machine.await_name(&[]);
    machine.run_with("staging", &labels);
    machine.await_warning("it is held for the Compose project prod until");
    await_text(&machine.host, lock, r#""project":"staging""#);
    assert_eq!(machine.leads_to(&[]), Ok(()));
    machine.run_with("prod", &labels);
    machine.await_name(&[3]);
    await_text(&machine.host, lock, r#""project":"prod""#);
    await_text(
        &machine.host,
        "muster doctor",
        "the Compose project staging waits for the route app.test",
    );
}

#[test]
fn a_new_project_gets_the_name_after_the_hold_and_keeps_it_when_the_old_one_returns() {
    let mut machine = Machine::start("5s");
    machine.run("old");
    machine.engine.remove(1);
    machine.await_name(&[]);
    machine.run("new");
    machine.await_name(&[2]);
    machine.run("old");
    machine.await_warning("it was the owner, but the Compose project new took the name");
    assert_eq!(machine.leads_to(&[2]), Ok(()));
}

#[test]
fn a_label_displaces_the_owner_until_it_goes() {
    let mut machine = Machine::start(LONG_HOLD);
    machine.run("prod");
    machine.run_with("blue", &json!({"muster.name": "db"}));
    machine.await_name(&[2]);
    machine.await_warning("the Compose project blue has taken it with a label");
    let refusal = machine
        .host
        .try_run("muster services db --give-to prod")
        .unwrap_err();
    assert!(refusal.contains("has the name db by a label"), "{refusal}");
    machine.engine.remove(2);
    machine.await_name(&[1]);
}

#[test]
fn a_member_and_a_worker_agree_on_one_owner_and_a_link_follows_only_the_label() {
    const UP: &str = "muster up --proxy";
    let net = Net::new(2);
    let mut hosts = hosts_in::<2>(&net);
    let mut engines = hosts.each_mut().map(PlayedEngine::start);
    let [member, worker] = &mut hosts;
    member.start(UP);
    member.muster().wait_line("muster is up", wait::LONG);
    let token = member.run("muster invite --quiet --worker");
    worker.start(&format!("muster up --internal --join {token}"));
    worker.muster().wait_line("muster is up", wait::LONG);
    let await_marks = |service: &str, expected: &[&[(&str, bool)]]| {
        wait::until(&format!("the marks of {service}"), wait::LONG, || {
            let listed = member.run(&format!("muster services {service} --json"));
            let listed: Vec<serde_json::Value> = serde_json::from_str(&listed).unwrap();
            let marks = listed.iter().map(|row| {
                let record = &row["record"];
                (
                    record["node"].as_str().unwrap(),
                    record["origin"]["waits"].is_null(),
                )
            });
            let marks: Vec<_> = marks.collect();
            expected
                .contains(&&marks[..])
                .then_some(())
                .ok_or(format!("{marks:?}"))
        });
    };

    engines[0].run_unnamed("a", "cache");
    engines[1].run_unnamed("b", "cache");
    await_marks(
        "cache",
        &[
            &[("h1", true), ("h2", false)],
            &[("h1", false), ("h2", true)],
        ],
    );

    engines[1].run_unnamed("prod", "queue");
    await_text(member, CLAIMS, "h2/name:/services/queue");
    engines[0].run_unnamed("staging", "queue");
    await_marks("queue", &[&[("h1", false), ("h2", true)]]);
    member.run("muster services queue --give-to staging");
    await_marks("queue", &[&[("h1", true), ("h2", false)]]);

    engines[0].labels = json!({"muster.name": "db"});
    engines[0].run_unnamed("prod", "db");
    await_marks("db", &[&[("h1", true)]]);
    member.run("muster grant add app --connect db:8080");
    let _link = member.spawn("muster link db:8080 --listen 127.0.0.1:7000");
    let through_link =
        || member.try_run("curl -fsS -H 'Connection: close' 'http://127.0.0.1:7000/[1-8]'");
    wait::until("the link", wait::LONG, through_link);
    engines[1].run_unnamed("staging", "db");
    await_marks("db", &[&[("h1", true), ("h2", false)]]);
    let answers = through_link().unwrap();
    assert!(
        answers.contains("h1") && !answers.contains("h2"),
        "{answers}"
    );
}
