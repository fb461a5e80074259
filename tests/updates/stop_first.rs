//! A service that allows one copy only: its volumes pass to the next version, and back to the restored one.

use end_to_end::wait;

use super::site::{Site, docker};

const SINGLE: &str = "
services:
  web:
    container_name: $NAME-single
    volumes: [/anonymous, 'data:/named']
    networks: [default, second]
    deploy: {update_config: {order: stop-first}}
volumes: {data: {}}
networks: {second: {}}";

/// The volumes and networks of the only container.
fn attachments(site: &Site) -> Vec<String> {
    site.assert_tidy(1);
    let format = "{{range .Mounts}}{{.Name}}:{{.Destination}} {{end}}{{range $name, $_ := .NetworkSettings.Networks}}{{$name}} {{end}}";
    let text = docker(&[
        "inspect",
        "--format",
        format,
        &format!("{}-single", site.name),
    ]);
    let mut all = Vec::from_iter(text.split_whitespace().map(str::to_owned));
    all.sort();
    all
}

#[test]
fn a_bad_version_is_replaced_by_the_old_one_with_its_volumes_even_if_the_tag_has_moved() {
    let site = Site::serving("nginx", SINGLE);
    let before = attachments(&site);
    site.deploy("INSTANCE=v2", 0, &["with a gap"]);
    site.deploy(
        "INSTANCE=v3 CRASH_MS=0 MONITOR=60s",
        1,
        &["the old version runs again"],
    );
    site.await_only("v2");
    site.deploy("INSTANCE=v2", 0, &["web: unchanged"]);

    docker(&[
        "commit",
        "--change=ENV PORT=none",
        &site.containers()[0],
        &site.name,
    ]);
    site.deploy(
        "INSTANCE=v2",
        1,
        &["PORT=none", "the old version runs again"],
    );
    site.await_only("v2");
    assert_eq!(attachments(&site), before);
    docker(&["rmi", "--force", &format!("{}:before-deploy", site.name)]);
}

#[test]
#[ignore = "run by `make long`"]
fn the_run_after_a_killed_one_can_still_restore_the_old_version() {
    let site = Site::serving("nginx", SINGLE);
    let before = attachments(&site);
    let mut run = site.spawn("START_MS=999999");
    run.wait_line("does not listen", wait::LONG);
    run.kill();
    site.deploy(
        "START_MS=999999 --timeout=3s",
        1,
        &["resuming", "the old version runs again"],
    );
    site.await_only("v1");
    assert_eq!(attachments(&site), before);
}
