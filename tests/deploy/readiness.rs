//! What the command waits for, and what it does not. `decide/update/readiness_tests.rs` in `cli/changes` has the rules.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use end_to_end::process::Signal;
use end_to_end::wait;

use super::site::{Site, docker, ends};

#[test]
fn an_upgrade_of_data_is_left_running_until_it_listens_on_the_former_port() {
    let site = Site::with_stand_ins();
    site.write_project(
        "
services:
  db:
    <<: *app
    labels: {muster.enable: 'false'}
    command: [sh, -c, 'while [ -e /journal/hold ]; do echo upgrading; sleep 0.3; done; exec app']
    environment: [VERSION]
    volumes: ['./journal:/journal']",
    );
    site.deploy("VERSION=v1", 0, &[]);
    site.write("journal/hold", "");
    let parts = [
        "does not listen on port 8080",
        "it is left running",
        "to roll back",
    ];
    site.deploy("VERSION=v2 --yes --timeout=7s", 1, &parts);
    let upgrading = site.compose("ps --quiet db");
    std::fs::remove_file(site.path("journal/hold")).unwrap();
    site.deploy("VERSION=v2", 0, &["resuming", "db: up to date"]);
    assert_eq!(site.compose("ps --quiet db"), upgrading);
    site.assert_tidy(1);
}

#[test]
fn services_with_a_proven_image_go_together_and_no_gap_lasts_until_the_first_health_check() {
    let site = Site::with_stand_ins();
    let file = "
x-worker: &worker {<<: *app, command: [sleep, '9999'], environment: [VERSION], stop_grace_period: 0s}
services:
  a: *worker
  b: {<<: *worker, deploy: {update_config: {monitor: 1h}}}
  web:
    <<: *app
    labels: *routed
    environment: [VERSION]
    volumes: [/data]";
    site.write_project(file);
    site.deploy("VERSION=v1", 0, &[]);
    site.write_project(&format!(
        "{file}\n    healthcheck: {{test: 'test -e /data/first', interval: 1h}}\n    deploy: {{update_config: {{monitor: 1h}}}}"));
    let mut run = site.spawn("VERSION=v2 --yes");
    run.wait_line("a: up to date", wait::LONG);
    // Neither a monitoring period nor the engine's first check ends within this test.
    run.wait_line("web: monitoring", wait::LONG);
    site.await_only("v2");
    run.signal(Signal::INT);
    ends(
        run,
        1,
        &[
            "error: b: the command was interrupted",
            "the new version is ready and keeps running",
        ],
    );
    site.await_only("v2");
    // The restore point of `web` stays for the next run.
    assert_eq!(site.containers().len(), 4);
}

#[test]
fn an_update_waits_neither_for_an_idle_stream_nor_for_the_engines_first_health_check() {
    let site = Site::with_stand_ins();
    site.write_project(
        r#"
services:
  web:
    <<: *app
    labels: *routed
    environment: [VERSION]
    healthcheck: {test: 'true', interval: 1h}
    configs: [{source: stream, target: /www/cgi-bin/stream, mode: 0755}]
configs:
  stream:
    content: |
      #!/bin/sh
      sleep 0.1
      printf 'Content-Type: text/event-stream\r\nX-Accel-Buffering: no\r\n\r\ndata: 1\n\n'
      sleep 9999"#,
    );
    site.deploy("VERSION=v1", 0, &[]);
    site.await_only("v1");
    let mut stream = TcpStream::connect(site.fronts[0]).unwrap();
    stream.set_read_timeout(Some(wait::LONG)).unwrap();
    write!(
        stream,
        "GET /cgi-bin/stream HTTP/1.1\r\nHost: {}.test\r\n\r\n",
        site.name
    )
    .unwrap();
    stream.read_exact(&mut [0]).unwrap();
    site.deploy(
        "VERSION=v2 --drain-timeout=1h",
        0,
        &["idle WebSockets or event streams"],
    );
    site.await_only("v2");
    let state = &Site::inspect(&site.containers()[0])["State"];
    // Podman runs its first check at once.
    assert!(
        state["Health"]["Status"] == "starting" || docker(&["version"]).contains("Podman"),
        "{state}"
    );

    // Without the command, the registrator runs the check.
    site.compose("VERSION=v3 up --detach");
    site.await_only("v3");
    let (container, route) = (site.containers().remove(0), format!("{}.test", site.name));
    for subject in [&container, &route] {
        let words = ["explain", subject, "--node", &site.host().name];
        let explained = site.host().try_run(&words).unwrap();
        assert!(!explained.contains("not passed"), "{explained}");
    }
}
