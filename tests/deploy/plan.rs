//! What the plan knows before a container starts: faulty labels, the order of later updates, and the engine.

use end_to_end::{programs, wait};

use super::site::{Site, docker};

const RULE: &str = "traefik.http.routers.$NAME.rule=Host(`$NAME.test`)";

#[test]
fn labels_that_leave_no_open_route_fail_every_run_also_without_clients() {
    let site = Site::with_stand_ins();
    let write = |settings: &str| {
        site.write_project(&format!(
            "services: {{web: {{image: $NAME-app, {settings}}}}}"
        ));
    };
    for (labels, cause) in [
        (
            format!("'{RULE} && !PathPrefix(`/a`)'"),
            "it would get no route",
        ),
        (
            format!("'{RULE}', traefik.http.routers.$NAME.middlewares=headers@file"),
            "there is no policy headers",
        ),
    ] {
        write(&format!("labels: [{labels}]"));
        wait::until("the front end's status", wait::LONG, || {
            let agents = site.host().try_run(&["agents"])?;
            agents.contains("confd").then_some(()).ok_or(agents)
        });
        for _ in 0..2 {
            site.deploy("", 1, &[cause, "no container was changed"]);
        }
        site.assert_tidy(0);
        site.compose("up --detach");
        let id = site.containers().remove(0);
        wait::until("its record", wait::LONG, || {
            let all = site
                .host()
                .try_run(&["ctl", "get", "--prefix", "/services/"])?;
            all.contains(&id).then_some(()).ok_or(all)
        });
        site.deploy("", 1, &["web: unchanged", "web: warning: "]);
        site.compose("down --timeout=0");
    }

    write("labels: [muster.rout=$NAME.test]");
    site.deploy(
        "--dry-run",
        1,
        &["it would get no route", "did you mean muster.route?"],
    );
    site.write_project("services: {web: {image: '$NAME-app:${TAG:-}'}}");
    site.deploy("", 1, &["has no tag", "variable"]);
    // The clients of a host port need no route.
    write(&format!(
        "ports: ['127.0.0.1:{}:80'], labels: ['{RULE}', traefik.http.routers.$NAME.middlewares=headers@file]",
        end_to_end::port::free()
    ));
    site.deploy("--dry-run", 0, &["web: start", "web: warning: "]);

    write(&format!("deploy: {{labels: ['{RULE}']}}"));
    site.deploy("--dry-run", 0, &["deploy.labels is not read"]);
    write(
        "labels: [muster.route=$NAME.test, 'muster.route.auth=a:$$apr1$$salt$$VEpBc9VHGUKwI9.yg13Iu0']",
    );
    let output = site.deploy("--dry-run", 0, &["web: start"]);
    assert!(!output.contains("web: warning"), "{output}");
}

#[test]
fn a_new_host_is_told_the_later_orders_and_an_unchanged_project_takes_three_calls_of_compose() {
    let mut site = Site::with_stand_ins();
    let file = "
services:
  web: {<<: *app, labels: *routed, environment: [VERSION], volumes: ['./journal:/code']}
  cron: {<<: *app, command: [app, cron], volumes: ['./journal:/code'], depends_on: [web]}";
    site.write_project(&file.replace("depends_on: [web]", "labels: *routed"));
    site.deploy(
        "--dry-run",
        0,
        &["cron: warning: it asks for the route", "muster.route=none"],
    );

    site.write_project(file);
    let inferred = "without downtime; two copies then write to /code";
    let output = site.deploy(
        "--dry-run --yes",
        0,
        &[inferred, "cron: start; it can be updated with downtime"],
    );
    assert!(!output.contains("refused"), "{output}");
    site.compose("up --detach");
    site.deploy(
        "VERSION=v2 --dry-run",
        0,
        &["web: replace", inferred, "cron: unchanged"],
    );
    let output = site.deploy("VERSION=v2 --dry-run --json", 0, &[]);
    let plan = output.lines().find(|line| line.starts_with('{'));
    let plan: serde_json::Value = serde_json::from_str(plan.expect("JSON")).expect("JSON");
    let steps = plan["steps"].as_array().expect("steps").iter();
    let mut steps: Vec<String> = steps
        .map(|step| {
            format!(
                "{} {} {}",
                step["service"], step["action"], step["downtime"]
            )
        })
        .collect();
    steps.sort();
    assert_eq!(steps, [r#""cron" "keep" false"#, r#""web" "update" false"#]);

    // Nothing connects to this engine.
    let (client, other) = (
        site.path("client").display().to_string(),
        site.path("other.sock"),
    );
    let endpoint = format!("--docker=host=unix://{}", other.display());
    docker(&["--config", &client, "context", "create", "other", &endpoint]);
    docker(&["--config", &client, "context", "use", "other"]);
    let output = site.deploy(&format!("DOCKER_CONFIG={client} --dry-run"), 0, &[]);
    let is_chosen = std::env::var_os("DOCKER_HOST").is_some();
    assert!(
        is_chosen || output.contains("but Docker's context other is"),
        "{output}"
    );

    let script = format!(
        "#!/bin/sh\necho \"$*\" >>journal/log\nexec {} \"$@\"\n",
        programs::compose().display()
    );
    site.write_program("docker-compose", &script);
    site.compose_program = site.path("docker-compose");
    site.deploy("", 0, &["web: unchanged", "cron: unchanged"]);
    assert_eq!(site.journal().len(), 3, "{:?}", site.journal());
}
