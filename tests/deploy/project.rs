//! The project around an update: its jobs, its callers, its first start, and a plan that is refused as a whole.

use end_to_end::process::{Process, on_terminal};
use end_to_end::{programs, wait};

use super::site::{Site, docker, ends};

const MIGRATED: &str = "
services:
  migrate: {<<: *app, command: [job, migrate], volumes: ['./journal:/journal']}
  web:
    <<: *app
    labels: *routed
    environment: [VERSION]
    depends_on: {migrate: {condition: service_completed_successfully}}";

/// `web` keeps the address that `api` had at its start.
const CALLING: &str = "
services:
  api:
    image: $NAME-app
    environment: {VERSION: $API, BAD: '${BAD:-}', KEY: '${KEY:-}'}
    deploy: {update_config: {monitor: 1s, order: '${ORDER:-start-first}'}}
  web:
    <<: *app
    labels: *routed
    environment: {VERSION: '${WEB:-web}', CALLS: api, CACHE: '${CACHE:-}', CALL_KEY: '${KEY:-}'}
    depends_on: [api]";

#[test]
fn a_job_runs_before_each_update_and_one_that_still_runs_is_awaited_and_judged() {
    let site = Site::with_stand_ins();
    site.write_project(MIGRATED);
    site.deploy("VERSION=v1", 0, &["migrate: start", "web: up to date"]);
    site.write("journal/hold", "");
    let parts = [
        "run it again",
        "it has not finished",
        "left as they were: web",
    ];
    site.deploy("VERSION=v2 --timeout=1s", 1, &parts);
    site.give_up(
        "VERSION=v2",
        "waiting for its end",
        &["-migrate-1 still runs"],
    );

    let mut second = site.spawn("VERSION=v2");
    second.wait_line("waiting for its end", wait::LONG);
    site.write("journal/fail", "");
    std::fs::remove_file(site.path("journal/hold")).unwrap();
    ends(
        second,
        1,
        &[
            "exited with status 1",
            "web: not updated: it depends on migrate",
        ],
    );
    site.await_only("v1");

    std::fs::remove_file(site.path("journal/fail")).unwrap();
    let parts = ["jobs that have run, and are not undone: migrate"];
    site.write_project(&MIGRATED.replace("[VERSION]", "[VERSION, BAD=1]"));
    site.give_up("VERSION=v2", "answers 500", &parts);
    site.await_only("v1");
    assert_eq!(site.journal().len(), 3);
}

#[test]
fn a_refused_plan_names_every_obstacle_and_runs_no_job_until_a_person_agrees() {
    let site = Site::with_stand_ins();
    let file = format!("{MIGRATED}\n    container_name: $NAME-web\n    volumes: [/data]");
    site.write_project(&file);
    site.deploy("VERSION=v1", 0, &[]);
    let before = site.containers();
    let parts = [
        "container_name, and it has the writable volume /data",
        "--yes",
        "no job has run",
    ];
    site.deploy("VERSION=v2", 1, &parts);
    let proxy = format!(
        "{file}\n  traefik: {{<<: *app, ports: ['{}:80']}}",
        site.fronts[0].port()
    );
    site.write_project(&proxy);
    site.deploy("VERSION=v2 --yes", 1, &["which muster's proxy has"]);
    site.write("Dockerfile", "FROM scratch\nCOPY absent /\n");
    site.write_project(&format!("{file}\n  built: {{build: .}}"));
    site.deploy("VERSION=v2 --yes", 1, &["cannot be built"]);
    assert_eq!((site.containers(), site.journal().len()), (before, 1));

    site.write_project(&file);
    site.write("answer", "y\n");
    let host = site.host();
    let line = format!(
        "PATH={} ETCDCTL_ENDPOINTS={} VERSION=v2 {} deploy --node {}",
        programs::compose().parent().unwrap().display(),
        host.endpoint,
        env!("CARGO_BIN_EXE_muster"),
        host.name
    );
    let typed = on_terminal(&line);
    let mut command = std::process::Command::new("sh");
    command
        .args(["-c", r#"exec "$@" <answer"#, "sh"])
        .arg(typed.get_program())
        .args(typed.get_args());
    let asked = Process::spawn("deploy", command.current_dir(site.path("")));
    ends(asked, 0, &["Update with this downtime?", "web: up to date"]);
    site.await_only("v2");
}

#[test]
fn a_caller_that_keeps_an_address_is_restarted_and_a_version_that_breaks_it_goes_back() {
    let site = Site::with_stand_ins();
    site.write_project(CALLING);
    site.deploy("API=a1 CACHE=1 api", 0, &[]);
    site.deploy("API=a1 CACHE=1", 0, &[]);
    site.deploy("API=a2 CACHE=1", 0, &["restarting web"]);
    site.await_only("web(a2)");
    // No client sends a request, and the new version has no route.
    let parts = ["it may call the new version", "the old version stays"];
    site.deploy("API=a3 CACHE=1 BAD=1", 1, &parts);
    site.await_only("web(a2)");
    site.assert_tidy(2);
}

#[test]
fn a_version_that_only_the_next_version_of_its_caller_can_use_stays_unless_the_route_still_fails() {
    let site = Site::with_stand_ins();
    site.write_project(CALLING);
    site.deploy("API=a1 KEY=k1 ORDER=stop-first", 0, &[]);
    site.deploy(
        "API=a2 KEY=k2 ORDER=stop-first",
        0,
        &["a rollback stays possible"],
    );
    site.await_only("web(a2)");
    let parts = [
        "a rollback stays possible",
        "the old version runs again",
        "at the new version: web",
    ];
    site.deploy("API=a3 KEY=k2 ORDER=stop-first BAD=1 WEB=w3", 1, &parts);
    site.await_only("w3(a2)");
    site.assert_tidy(2);
}

#[test]
fn an_inner_nginx_follows_its_backend_without_a_failed_request() {
    let site = Site::with_stand_ins();
    // The machine's own nginx. muster's requests to `/` never reach the backend.
    let nginx = "
  web:
    <<: *app
    labels: *routed
    command: [/usr/sbin/nginx, -g, 'daemon off;']
    environment: [PATH=/bin]
    stop_grace_period: 1s
    volumes: ['/usr:/usr:ro', '/lib:/lib:ro', '/lib64:/lib64:ro', '/etc/passwd:/etc/passwd:ro', '/etc/group:/etc/group:ro']
    tmpfs: [/var/log/nginx, /var/lib/nginx, /run]
    configs: [{source: nginx, target: /etc/nginx/nginx.conf}]
    depends_on: [api]
configs:
  nginx:
    content: 'pid /run/nginx.pid; events {} http { server { listen 8080; location = / { return 200; } location / { proxy_pass http://api:8080/?; } } }'";
    let (api, _) = CALLING.split_once("\n  web:").unwrap();
    site.write_project(&format!("{api}{nginx}"));
    site.deploy("API=a1", 0, &[]);
    let ask = || site.ask(site.fronts[0], "GET /api");
    wait::until("the route", wait::LONG, ask);
    let web = site.compose("API=a1 ps --quiet web");
    let answers = site.under(&["GET /api"], || {
        drop(site.deploy("API=a2", 0, &["web: unchanged"]));
    });
    assert!(answers.failures.is_empty(), "{answers:?}");
    assert_eq!(
        (ask().as_deref(), site.compose("API=a1 ps --quiet web")),
        (Ok("a2"), web)
    );
}

#[test]
fn every_run_fails_while_the_clients_of_a_running_version_get_5xx() {
    let site = Site::serving("nginx", "services: {}");
    // It answers the command's own requests.
    let bad = "INSTANCE=bad STATUS=500";
    site.compose(&format!("{bad} up --detach"));
    site.under(&["POST /"], || {
        wait::until("counted errors", wait::LONG, || {
            let text = site
                .host()
                .try_run(&["traffic"])
                .unwrap_or_else(|text| text);
            text.contains("failed with 5xx").then_some(()).ok_or(text)
        });
        site.deploy(bad, 1, &["web: unchanged", "requests with 5xx"]);
    });
    // Errors that have ended do not count.
    site.deploy(bad, 0, &["web: unchanged"]);
}

#[test]
fn an_image_that_has_failed_in_one_service_goes_to_no_other() {
    let site = Site::with_stand_ins();
    site.write_project(
        "
services:
  early: {<<: *app, image: $NAME-built, command: [app]}
  data: {<<: *app, image: $NAME-built, command: [app], volumes: [/data]}
  web: {<<: *app, image: $NAME-built, labels: *routed, depends_on: [early, data]}
  worker: {<<: *app, image: $NAME-built, depends_on: {web: {condition: service_started, required: false}}}
  other: {<<: *app, environment: [VERSION], depends_on: {web: {condition: service_started, required: false}}}",
    );
    let (first, image) = (format!("{}-app", site.name), format!("{}-built", site.name));
    docker(&["tag", &first, &image]);
    site.deploy("VERSION=v1", 0, &[]);
    let source = docker(&["create", &first]);
    docker(&["commit", r#"--change=CMD ["false"]"#, source.trim(), &image]);
    docker(&["rm", source.trim()]);
    let parts = [
        "worker: not updated: its new image has failed in web",
        "left as they were: worker (runs the earlier ",
        "early: its new image has failed in web; the old version runs again",
        "the image that has failed in web runs in data;",
        "other: up to date",
    ];
    site.deploy("VERSION=v2 --yes", 1, &parts);
}

#[test]
fn a_route_that_is_held_for_an_absent_service_fails_this_run_and_the_next() {
    let site = Site::with_stand_ins();
    let lock = format!("/muster/routes/services/{}.test/", site.name);
    site.host().put(&lock, r#"{"service":"earlier"}"#);
    site.write_project("services: {web: {<<: *app, labels: *routed}}");
    for _ in 0..2 {
        site.deploy("--timeout=8s", 1, &["which is held for earlier"]);
    }
}

#[test]
fn a_dependent_whose_restart_is_cut_short_by_a_kill_runs_again() {
    let site = Site::with_stand_ins();
    let file = "
services:
  db: {<<: *app, environment: [VERSION], deploy: {update_config: {order: stop-first, monitor: 1s}}}
  worker:
    <<: *app
    command: [sh, -c, 'trap \"touch /journal/stopping\" TERM; echo start >>/journal/log; while :; do sleep 0.2; done']
    stop_grace_period: 4s
    volumes: ['./journal:/journal']
    depends_on: {db: {condition: service_started, restart: true}}";
    site.write_project(file);
    site.deploy("VERSION=v1", 0, &[]);
    let mut run = site.spawn("VERSION=v2 --yes");
    wait::until("the worker's stop", 3 * wait::LONG, || {
        (site.path("journal/stopping").exists())
            .then_some(())
            .ok_or(run.tail())
    });
    run.signal(end_to_end::process::Signal::KILL);
    run.wait_exit(wait::LONG);
    wait::until("its second start", wait::LONG, || {
        (site.journal().len() == 2)
            .then_some(())
            .ok_or_else(String::new)
    });
}

#[test]
fn a_first_start_may_restart_and_a_later_run_is_not_green_while_a_route_is_broken() {
    let site = Site::with_stand_ins();
    let file = "
services:
  a-web: {<<: *app, labels: *routed, restart: always, environment: {VERSION: web, NEEDS: db, CALLS: db}}
  a-worker: {<<: *app, depends_on: [a-web]}
  db: {<<: *app, environment: {VERSION: db}, command: [sh, -c, 'sleep 3; exec app'], stop_grace_period: 0s}
networks: {default: {labels: {of: '${NETWORK:-}'}}}";
    site.write_project(file);
    site.deploy("", 0, &["a-web: up to date", "a-worker: up to date"]);
    site.await_only("web(db)");
    site.deploy(
        "NETWORK=2",
        1,
        &["has changed, and Compose would stop its containers"],
    );
    site.deploy("NETWORK=2 --yes", 0, &["to create their network again"]);
    site.await_only("web(db)");
    site.compose("NETWORK=2 exec -T db rm /www/cgi-bin/index.cgi");
    site.deploy(
        "NETWORK=2 --timeout=1s",
        1,
        &["a-web: unchanged", "answers 502 for the route"],
    );
}

#[test]
fn a_version_is_judged_on_a_drained_host_and_by_traefiks_health_check() {
    let site = Site::serving("nginx", "services: {}");
    let node = format!("node/{}", site.host().name);
    site.host().try_run(&["drain", &node]).unwrap();
    let parts = ["h0 is draining", "the old version stays"];
    site.give_up(
        "INSTANCE=bad STATUS=500 SPARED=none",
        "answers 500 for the route",
        &parts,
    );
    site.host().try_run(&["undrain", &node]).unwrap();
    site.await_only("v1");

    // Only the check's path shows the status to muster.
    let labels = "{muster.route: $NAME.test/health, traefik.http.services.a.loadbalancer.healthcheck.path: /ready}";
    site.write(
        "compose.override.yaml",
        &format!("services: {{web: {{labels: {labels}}}}}"),
    );
    let line = "INSTANCE=v2 STATUS=503 SPARED=none --drop-routes";
    site.give_up(line, "answers 503 for the health check /ready", &[]);
    site.assert_tidy(1);
}
