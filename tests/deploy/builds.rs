//! Images that the project builds. On the current engine, BuildKit builds them, under each of two releases of Compose.

use end_to_end::programs;

use super::site::{Site, builders, docker};

/// `base` only builds the image of `web`. The build of `assets` comes first, and includes that of `base`.
const FILE: &str = "
services:
  assets:
    scale: 0
    build:
      dockerfile_inline: FROM $NAME-app
      additional_contexts: {base: 'service:base'}
  base: {build: {args: [NAME]}, image: $NAME-built, pull_policy: never, deploy: {replicas: 0}}
  db: {build: {dockerfile_inline: FROM $NAME-app}, volumes: [/data]}
  web:
    image: $NAME-built
    pull_policy: never
    labels: *routed
    deploy: {update_config: {order: stop-first, monitor: 1s}}";

#[test]
fn a_build_replaces_only_what_it_changes_and_keeps_the_way_back() {
    let mut site = Site::with_stand_ins();
    let is_known = |line: &&str| builders().is_some() || !line.contains("additional_contexts");
    site.write_project(&Vec::from_iter(FILE.lines().filter(is_known)).join("\n"));
    // Compose then joins the parts of a name with `_`.
    let variables = std::fs::read_to_string(site.path(".env")).unwrap();
    site.write(".env", &(variables + "COMPOSE_COMPATIBILITY=true\n"));
    let older = builders().map(|folder| folder.join("compose/docker-compose"));
    for compose in older.into_iter().chain([programs::compose()]) {
        println!("{}", compose.display());
        site.compose_program = compose;
        update(&site);
        site.compose("down --volumes --rmi=all");
    }
}

fn update(site: &Site) {
    let edit = |variable: &str| {
        site.write(
            "Dockerfile",
            &format!("ARG NAME\nFROM $NAME-app\nENV {variable}\n"),
        );
    };
    edit("VERSION=v1");
    // The second build deletes the images of the first, whose containers a current Compose keeps.
    for _ in 0..2 {
        site.compose("up --detach --build");
    }
    let db = site.compose("ps --quiet db");
    let output = site.deploy("", 0, &["db: unchanged", "web: unchanged"]);
    assert!(!output.contains("building"), "{output}");

    // It exits at its start.
    edit("NEEDS=127.0.0.1");
    site.deploy(
        "--build",
        1,
        &["db: unchanged", "the old version runs again"],
    );
    site.await_only("v1");

    edit("VERSION=v2");
    let output = site.deploy("--build", 0, &["db: unchanged", "web: up to date"]);
    assert!(
        builders().is_none() || output.contains("exporting attestation"),
        "{output}"
    );
    site.await_only("v2");
    assert_eq!(site.compose("ps --quiet db"), db);
    let rehearsal = site.compose("--dry-run up --no-start");
    assert!(!rehearsal.contains("Recreate"), "{rehearsal}");
    assert_eq!(
        docker(&[
            "images",
            "--quiet",
            &format!("{}_db:before-deploy", site.name)
        ]),
        ""
    );
}
