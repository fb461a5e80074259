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
                "with downtime",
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
    run.wait_line("monitoring the", wait::LONG);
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

/// A service that runs this script, and has a volume with these options of its driver.
fn write_database(site: &Site, script: &str, options: &str) {
    site.write_project(&format!(
        "
services:
  web: {{<<: *app, labels: *routed, environment: [VERSION], command: [sh, -c, '{script}'], volumes: ['data:/data']}}
volumes: {{data: {{driver_opts: {{{options}}}}}}}"
    ));
}

#[test]
fn the_old_version_starts_on_changed_data_only_when_it_is_asked_to() {
    let site = Site::with_stand_ins();
    let project = |script: &str| write_database(&site, script, "");
    project(r#"trap "echo stop >>/data/log; exit" TERM; app & wait"#);
    site.deploy("VERSION=v1", 0, &[]);
    site.deploy(
        "--rollback web",
        1,
        &["has no unfinished stop-first update"],
    );
    // What the old version writes at its stop is no change.
    project("exit 1");
    site.deploy("VERSION=v2 --yes", 1, &["the old version runs again"]);
    site.await_only("v1");

    let stays = [
        "the new version stays, because the data in /data has changed",
        "`muster deploy --rollback web`",
    ];
    let at_stop = r#"trap "echo converted >/data/log; exit" TERM; sleep 999 & wait"#;
    for (run, flags, state) in [
        ("echo converted >/data/log; exit 1", "", "exited"),
        (at_stop, "--timeout=1s", "running"),
    ] {
        project(run);
        site.deploy(&format!("VERSION=v2 --yes {flags}"), 1, &stays);
        let new = Site::inspect(&format!("{}-web-1", site.name));
        assert!(new["Config"]["Env"].to_string().contains("VERSION=v2"));
        assert_eq!(
            (&new["State"]["Status"], site.containers().len()),
            (&state.into(), 2)
        );
        if state == "exited" {
            site.deploy("VERSION=v2 --yes", 1, &stays);
        }
        site.deploy("--rollback web", 0, &["the old version runs again"]);
        site.await_only("v1");
        site.assert_tidy(1);
    }
}

#[test]
fn a_rollback_starts_neither_a_stale_version_nor_one_whose_data_a_job_has_converted() {
    let site = Site::with_stand_ins();
    let project = |script: &str| write_database(&site, script, "");
    project("exec app");
    site.deploy("VERSION=v1", 0, &[]);
    project("echo converted >/data/log; exit 1");
    site.deploy("VERSION=v2 --yes", 1, &["the data in /data has changed"]);
    project("exec app");
    site.compose("VERSION=v3 up --detach");
    site.await_only("v3");
    project("exit 1");
    site.deploy("VERSION=v4 --yes", 1, &["the old version runs again"]);
    site.await_only("v3");

    site.write_project(
        "
services:
  migrate: {<<: *app, command: [sh, -c, 'echo again >/data/log'], volumes: ['data:/data']}
  web:
    {<<: *app, labels: *routed, command: [sh, -c, 'exit 1'], volumes: ['data:/data'],
     depends_on: {migrate: {condition: service_completed_successfully}}}
volumes: {data: {driver_opts: {}}}",
    );
    site.deploy(
        "--yes",
        1,
        &["migrate-1 may have changed the data in /data"],
    );
}

#[test]
fn a_log_does_not_prevent_a_rollback() {
    let site = Site::with_stand_ins();
    let project = |script: &str| {
        site.write_project(&format!(
            "
services:
  job: {{<<: *app, command: [sh, -c, 'echo done >>/logs/job'], volumes: ['./logs:/logs']}}
  web:
    {{<<: *app, labels: *routed, environment: [VERSION], command: [sh, -c, '{script}'], volumes: ['./logs:/logs'],
     depends_on: {{job: {{condition: service_completed_successfully}}}}}}"
        ));
    };
    project("exec app");
    site.deploy("VERSION=v1", 0, &[]);
    project("echo failed >>/logs/app.log; exit 1");
    site.deploy("VERSION=v2 --yes", 1, &["the old version runs again"]);
    site.await_only("v1");
}

/// A user other than root cannot read any volume on the host.
#[test]
fn the_engine_shows_the_changes_of_a_volume_that_has_no_folder_on_the_host() {
    let site = Site::with_stand_ins();
    let options = format!(
        "type: none, o: bind, device: {}",
        site.path("journal").display()
    );
    let project = |script: &str| write_database(&site, script, &options);
    project("exec app");
    site.deploy("VERSION=v1", 0, &[]);
    project("exit 1");
    site.deploy("VERSION=v2 --yes", 1, &["the old version runs again"]);
    project("echo converted >/data/first; exit 1");
    site.deploy("VERSION=v2 --yes", 1, &["the data in /data has changed"]);
}
