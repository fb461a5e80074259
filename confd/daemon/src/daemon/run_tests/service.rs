//! A service that confd supervises: it is started when its files are in place, and signalled when they change.

use confd_decide::child::Settings;
use confd_deliver::supervisor::{SupervisorCommand, link, supervise};

use super::names::sites;
use super::*;

/// Supervises a service whose loaded configuration is in `running`: it copies the files in `out` at its start and at SIGUSR2.
async fn enable_exec(fixture: &Fixture) -> (Agent, mpsc::Sender<SupervisorCommand>) {
    let script = "cd \"$1\"; read_all() { cat out/* > running; }\n\
                  trap read_all USR2\ntrap 'exit 0' TERM\nsleep 0.1; read_all\nwhile :; do sleep 0.02; done\n";
    supervise_script(fixture, script, Some("USR2")).await
}

/// The script gets the fixture's folder as its argument.
pub(super) async fn supervise_script(
    fixture: &Fixture,
    script: &str,
    reload_signal: Option<&'static str>,
) -> (Agent, mpsc::Sender<SupervisorCommand>) {
    fixture.write("service", script);
    let settings = Settings {
        command: format!(
            "/bin/sh {} {}",
            fixture.path("service").display(),
            fixture.path("").display()
        ),
        reload_signal,
        stop_signal: "TERM",
        kill_timeout: LONG,
        stop_timeout: LONG,
        env_file: None,
        env_from_file: None,
        only: None,
    };
    let (change, changes) = link();
    let (order, orders) = mpsc::channel(1);
    tokio::spawn(supervise(settings, changes, orders));
    let backend = Box::new(fixture.memory.clone());
    let agent = Agent::start_with_exec(fixture.config(), backend, Some(change)).await;
    (agent.unwrap(), order)
}

#[tokio::test]
async fn a_supervised_service_is_started_and_signalled_before_verification() {
    let fixture = Fixture::new();
    let proof = format!(
        "verify_cmd: for i in $(seq 200); do cat {out}/* | cmp -s - {running} && exit; sleep 0.05; done; exit 1\n",
        out = fixture.path("out").display(),
        running = fixture.path("running").display(),
    );
    for (name, extra) in [("web", proof.as_str()), ("users", "")] {
        fixture.template(name, "{{ getv(key='/a') }}");
        fixture.resource(name, extra);
    }
    fixture.memory.put(&[("/a", "1")]);
    let (agent, order) = enable_exec(&fixture).await;
    wait_for(&agent, "start", |status| status.ready).await;
    assert_eq!(fixture.read("running"), "11");
    fixture.memory.put(&[("/a", "2")]);
    let status = wait_for(&agent, "change", |status| {
        resource(status, "web").reloads == 1 && resource(status, "web").state == Phase::Current
    })
    .await;
    assert_eq!(fixture.read("running"), "22");
    assert_eq!(resource(&status, "web").rolled_back, 0);
    order.send(SupervisorCommand::Stop).await.unwrap();
    agent.stop().await;
}

#[tokio::test]
async fn a_supervised_service_is_signalled_when_a_name_is_replaced() {
    let fixture = Fixture::new();
    sites(&fixture, "");
    let text = std::fs::read_to_string(fixture.path("confd/conf.d/sites.yaml")).unwrap();
    let text: Vec<&str> = text
        .lines()
        .filter(|line| !line.starts_with("reload_cmd"))
        .collect();
    fixture.write("confd/conf.d/sites.yaml", &text.join("\n"));
    fixture
        .memory
        .put(&[("/sites/a/port", "1"), ("/sites/b/port", "2")]);
    let (agent, order) = enable_exec(&fixture).await;
    wait_for(&agent, "start", |status| status.ready).await;
    fixture.memory.keys.send_modify(|(revision, keys)| {
        *revision += 1;
        keys.remove("/sites/a/port");
        keys.insert("/sites/c/port".to_owned(), "3".to_owned());
    });
    let reloads = async {
        while fixture.read("running") != "b=2c=3" {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    assert!(
        tokio::time::timeout(LONG, reloads).await.is_ok(),
        "{}",
        fixture.read("running")
    );
    order.send(SupervisorCommand::Stop).await.unwrap();
    agent.stop().await;
}
