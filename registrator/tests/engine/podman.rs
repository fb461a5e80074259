//! Podman through its Docker-compatible socket, as root and rootless: containers follow from its events alone, pods are registered
//! by the containers in them, and a service that makes its socket again is found again.

#![allow(clippy::unwrap_used, reason = "a test's own harness")]

use std::process::Command;
use std::time::Duration;

use catalog::record::Record;
use end_to_end::podman::{Owner, Podman};
use end_to_end::programs;

use crate::fixture::{EXITS_ON_TERM, Fixture, IMAGE, Running};

/// Brings the image in as one layer, which is quicker there than a build.
fn import_image(podman: &Podman) {
    let folder = tempfile::tempdir().unwrap();
    let bin = folder.path().join("root/bin");
    std::fs::create_dir_all(&bin).unwrap();
    std::fs::copy(programs::busybox(), bin.join("busybox")).unwrap();
    std::os::unix::fs::symlink("busybox", bin.join("sh")).unwrap();
    let archive = folder.path().join("image.tar");
    let mut tar = Command::new(programs::system("tar"));
    tar.arg("--create").arg("--file").arg(&archive);
    tar.arg("--directory").arg(folder.path().join("root"));
    assert!(tar.arg(".").status().unwrap().success());
    let archive = archive.display().to_string();
    let changes = [
        "EXPOSE 80",
        "ENV PATH=/bin",
        "ENTRYPOINT [\"/bin/busybox\"]",
    ];
    let changes = changes.iter().flat_map(|change| ["--change", change]);
    let words: Vec<&str> = ["import"].into_iter().chain(changes).collect();
    let made = podman
        .engine()
        .run(&[&words[..], &[&archive, IMAGE]].concat());
    made.unwrap_or_else(|reason| panic!("{reason}"));
}

fn fixture(podman: &Podman) -> Fixture {
    import_image(podman);
    Fixture::on(podman.engine())
}

fn records(fixture: &Fixture) -> Vec<Record> {
    let all = fixture.keys_below("/services/");
    let read = |(_, value): &(String, String)| Record::from_json(value.as_bytes()).unwrap();
    all.iter().map(read).collect()
}

#[test]
fn events_of_podman_are_enough() {
    let podman = Podman::start(Owner::Root);
    let fixture = fixture(&podman);
    let before = fixture.container(&[], EXITS_ON_TERM);
    let mut config = fixture.config();
    // No list comes to the aid of events.
    config.resync = Duration::from_secs(3600);
    let agent = Running::start(config).ready();
    let after = fixture.container(&[], EXITS_ON_TERM);
    fixture.becomes(&[&before, &after]);
    before.docker(&["pause"]);
    fixture.becomes(&[&after]);
    before.docker(&["unpause"]);
    fixture.becomes(&[&before, &after]);
    before.docker(&["stop"]);
    fixture.becomes(&[&after]);
    before.docker(&["start"]);
    fixture.becomes(&[&before, &after]);
    after.docker(&["rm", "--force"]);
    fixture.becomes(&[&before]);

    // Podman runs health checks by systemd's timers, or on request. Version 4.3 may send a check's event before it stores the
    // result (Podman issue 19237), so only the second event is certain to follow one.
    let checked = fixture.container(&["--health-cmd", "true"], EXITS_ON_TERM);
    for _ in 0..2 {
        podman.run(&["healthcheck", "run", &checked.id]);
    }
    fixture.becomes(&[&before, &checked]);

    // The restart recreates its socket file. Later events are still received.
    podman.restart();
    checked.docker(&["rm", "--force"]);
    fixture.becomes(&[&before]);
    agent.shows("no fault", |status| status.faults.is_empty());
}

#[test]
fn a_pod_is_registered_through_its_serving_container() {
    let podman = Podman::start(Owner::Root);
    let fixture = fixture(&podman);
    let agent = fixture.agent().ready();
    podman.run(&["pod", "create", "--name", "shop", "--publish", "8080:80"]);
    let label = format!("SERVICE_NAME={}", fixture.service);
    let run = ["run", "--detach", "--pod", "shop", "--label", &label, IMAGE];
    let id = podman.run(&[&run[..], &["sh", "-c", EXITS_ON_TERM]].concat());
    let web = fixture.adopt(id);
    fixture.becomes(&[&web]);
    let infra = podman.run(&[
        "pod",
        "inspect",
        "shop",
        "--format",
        "{{.InfraContainerID}}",
    ]);
    let infra = fixture.adopt(infra);
    let address = infra.inspect("{{.NetworkSettings.IPAddress}}");
    let found = records(&fixture);
    let found: Vec<_> = found
        .iter()
        .map(|record| (&*record.name, record.address.to_string()))
        .collect();
    assert_eq!(found, [(&*fixture.service, address)]);
    let name = infra.inspect("{{.Name}}");
    agent.shows("why it skips the pod's own container", |status| {
        let mut skipped = status.skipped.iter();
        skipped.any(|one| name.ends_with(&one.container) && one.why.contains("Podman pod"))
    });
    podman.run(&["pod", "rm", "--force", "shop"]);
    fixture.becomes(&[]);
}

#[test]
fn rootless_containers_are_registered_where_they_are_published() {
    let podman = Podman::start(Owner::Nobody);
    let fixture = fixture(&podman);
    let mut config = fixture.config();
    config.rules.internal = false;
    config.rules.host.configured = vec!["10.9.9.9".parse().unwrap()];
    config.resync = Duration::from_secs(3600);
    let _agent = Running::start(config).ready();
    let web = fixture.container(&["--publish", "80"], EXITS_ON_TERM);
    fixture.becomes(&[&web]);
    let port = web.inspect("{{(index (index .NetworkSettings.Ports \"80/tcp\") 0).HostPort}}");
    let found = &records(&fixture)[0];
    assert_eq!(
        (found.address.to_string(), found.port.to_string()),
        ("10.9.9.9".to_owned(), port)
    );
    web.docker(&["kill"]);
    fixture.becomes(&[]);
}
