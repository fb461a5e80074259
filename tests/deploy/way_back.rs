//! After a bad stop-first update, the engine describes the old version as it did before, and no volume loses its holder.

use end_to_end::wait;
use serde_json::Value;

use super::site::{Site, docker, ends};

const FILE: &str = "
services:
  web:
    image: $NAME-app
    labels: *routed
    environment: [VERSION, PASSWORD=swordfish]
    volumes: [/data, './journal:/journal']
    ulimits: {nofile: 512, nproc: 1000}
    networks: {default: {mac_address: '02:00:00:00:00:01'}, second: {aliases: [other]}}
    configs: [note, extra]
    secrets: [key]
    deploy: {update_config: {order: stop-first, failure_action: rollback, monitor: '${MONITOR:-1s}'}}
networks: {second: {}}
configs: {note: {content: good}, extra: {content: more}}
secrets: {key: {file: ./key}}";

/// The description of the only container and its files, without ids, times and addresses.
fn description(site: &Site) -> (Value, String) {
    site.assert_tidy(1);
    let id = &site.containers()[0];
    let mut all = Site::inspect(id);
    let mut networks = all["NetworkSettings"]["Networks"].take();
    for (name, one) in networks.as_object_mut().expect("networks") {
        let fixed = name.ends_with("_default").then(|| one["MacAddress"].take());
        *one = Value::from([one["Aliases"].take(), fixed.into()].to_vec());
    }
    let mut mounts = all["Mounts"].as_array().cloned().expect("mounts");
    mounts.sort_by_key(|one| one["Destination"].to_string());
    // Podman lists them in any order.
    let variables = all["Config"]["Env"].as_array_mut().expect("variables");
    variables.sort_by_key(|one| one.to_string().replace(&id[..12], "ID"));
    // An anonymous volume is now given by its name.
    all["HostConfig"]["Mounts"].take();
    let kept = ["Name", "Image", "Config", "HostConfig"].map(|key| all[key].take());
    let text = serde_json::json!([kept, networks, mounts])
        .to_string()
        .replace(&id[..12], "ID");
    let files = "cat /data/first /note /extra /run/secrets/key; stat -c '%a %u' /note";
    (
        serde_json::from_str(&text).expect("JSON"),
        docker(&["exec", id, "sh", "-c", files]),
    )
}

#[test]
fn the_old_version_returns_with_its_settings_and_files_and_nothing_of_the_new_file_runs() {
    let site = Site::with_stand_ins();
    site.write("key", "secret\n");
    site.write_project(FILE);
    site.deploy("VERSION=v1", 0, &[]);
    let before = description(&site);
    let hook = "    pre_start: [{command: [job, hook]}]\n    configs: [note]";
    site.write_project(
        &FILE
            .replace("content: good", "content: rejected")
            .replace("    configs: [note, extra]", hook),
    );
    site.deploy("VERSION=v2 MONITOR=60s", 1, &["the old version runs again"]);
    let after = description(&site);
    assert!(
        after == before,
        "{:#}\n{:#}\n{} {}",
        before.0,
        after.0,
        before.1,
        after.1
    );
    assert_eq!(
        site.journal(),
        Vec::from_iter(site.has_pre_start().then_some("hook v2"))
    );
    site.await_only("v1");

    // The old version cannot return without its secret's file, so the new one keeps the volume.
    std::fs::rename(site.path("key"), site.path("moved")).unwrap();
    let moved = FILE.replace("./key", "./moved");
    site.write_project(&moved);
    let mut run = site.spawn("VERSION=v3 MONITOR=10m");
    run.wait_line("monitoring the", wait::LONG);
    assert_eq!(site.containers().len(), 2);
    for id in site.containers() {
        assert!(
            !Site::inspect(&id)["Config"]["Labels"]
                .to_string()
                .contains("swordfish")
        );
    }
    site.compose("VERSION=v3 kill web");
    let is_podman = docker(&["version"]).contains("Podman");
    let expected = match is_podman {
        true => [
            "mounts an empty folder in place of",
            "the old version runs again",
        ],
        false => ["no rollback is possible", "the old one cannot be created"],
    };
    ends(run, 1, &expected);
    site.deploy("VERSION=v4", 0, &[]);
    assert!(description(&site).1.starts_with("v1\n"));
}
