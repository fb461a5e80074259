//! A service that allows one copy only: its volumes pass to the next version, and back to the restored one.

use catalog::overrides::Target;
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
    site.under(&["POST /"], || {
        site.deploy(
            "INSTANCE=v2 START_MS=2000",
            0,
            &[
                "with a gap",
                " 0 of them with 5xx",
                "; the longest wait was about",
            ],
        );
        let parts = [
            "requests with 4xx, the old one",
            "the old version runs again",
        ];
        site.deploy("INSTANCE=v3 STATUS=404", 1, &parts);
    });

    site.await_only("v2");
    site.deploy("INSTANCE=v2 START_MS=2000", 0, &["web: unchanged"]);

    docker(&[
        "commit",
        "--change=ENV PORT=none",
        &site.containers()[0],
        &site.name,
    ]);
    site.deploy(
        "INSTANCE=v2 START_MS=2000",
        1,
        &["PORT=none", "the old version runs again"],
    );
    site.await_only("v2");
    assert_eq!(attachments(&site), before);
    assert_eq!(
        Site::inspect(&site.containers()[0])["Config"]["Image"],
        *site.name
    );
    // The tag stays with the new image, so the next run tries that again.
    site.deploy("INSTANCE=v2 START_MS=2000 --dry-run", 0, &["web: replace"]);
}

#[test]
fn a_version_that_has_failed_gets_no_second_trial_after_a_kill() {
    let site = Site::serving("nginx", SINGLE);
    let before = attachments(&site);
    // This version is slow to stop, so the kill comes before its removal.
    let slow = "  web:\n    stop_grace_period: 5s\n    environment: [DRAIN_MS=60000]\n";
    site.write("compose.override.yaml", &SINGLE.replace("  web:\n", slow));
    site.under(&["GET /"], || {
        let mut run = site.spawn("INSTANCE=v2 STATUS=500 MONITOR=60s");
        run.wait_line("restoring", wait::LONG);
        run.kill();
    });
    site.write("compose.override.yaml", SINGLE);
    let output = site.deploy("INSTANCE=v1", 0, &["restoring", "web: unchanged"]);
    assert!(!output.contains("resuming"), "{output}");
    site.await_only("v1");
    assert_eq!(attachments(&site), before);
}

#[test]
fn the_watchdog_of_a_killed_run_keeps_a_version_that_was_started_later() {
    let site = Site::serving("nginx", SINGLE);
    let mut run = site.spawn("INSTANCE=v2 MONITOR=5s");
    run.wait_line("watching", wait::LONG);
    // The watchdog waits for this key to go. Without its lease, the key stays until the user has finished.
    let key = Target::update(&site.host().name, &site.name).key();
    run.kill();
    site.host().put(&key, "{}");
    site.compose("INSTANCE=v3 up -d");
    site.await_only("v3");
    let deleted = site.host().try_run(&["ctl", "del", &key]);
    deleted.expect("deleted");
    wait::until("the watchdog's verdict", wait::LONG, || {
        let all = site.containers();
        (all.len() == 1).then_some(()).ok_or(format!("{all:?}"))
    });
    let format = "--format={{.Config.Env}}";
    let settings = docker(&["inspect", format, &site.containers()[0]]);
    assert!(settings.contains("INSTANCE=v3"), "{settings}");
}
