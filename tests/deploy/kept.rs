//! Updates that a release left unfinished are undone or finished. `dev/scripts/kept-update.sh` kept what that release wrote into the
//! store and the engine.

use end_to_end::wait;
use serde_json::Value;

use super::site::{Site, docker};

const RELEASES: [&str; 6] = [
    include_str!("kept/b24c510.json"),
    include_str!("kept/544432e.json"),
    include_str!("kept/efe5979.json"),
    include_str!("kept/615a3b4.json"),
    include_str!("kept/6208f88.json"),
    include_str!("kept/085dc9f.json"),
];

const SINGLE: &str =
    "services: {web: {volumes: [/anonymous], deploy: {update_config: {order: stop-first}}}}";

/// The kept state, with this site's values in the place of the script's names.
fn kept(release: &str, site: &Site, values: &[(&str, &str)]) -> Value {
    let text = release.replace("PROJECT", &site.name);
    let text = values
        .iter()
        .fold(text, |text, (name, value)| text.replace(name, value));
    serde_json::from_str(&text).expect("JSON")
}

fn text(value: &Value) -> &str {
    value.as_str().expect("a text")
}

fn inspect(site: &Site, number: u8, format: &str) -> String {
    let name = format!("{}-web-{number}", site.name);
    docker(&["inspect", "--format", format, &name])
}

fn volume(site: &Site) -> String {
    inspect(site, 1, "{{range .Mounts}}{{.Name}}{{end}}")
}

/// Creates the kept spare, and lets Compose replace the old container as that release did.
fn interrupt_stop_first(release: &str, site: &Site, variables: &str) {
    let image = inspect(site, 1, "{{.Image}}");
    let values = [("IMAGE_ID", &*image), ("VOLUME_NAME", &*volume(site))];
    let spare = &kept(release, site, &values)["spare"];
    let labels = spare["labels"].as_object().expect("labels").iter();
    let mut words = vec![
        "create".to_owned(),
        "--network=none".to_owned(),
        format!("--name={}", text(&spare["name"])),
        format!("--entrypoint={}", text(&spare["entrypoint"])),
        format!("--volumes-from={}-web-1", site.name),
    ];
    words.extend(labels.map(|(name, value)| format!("--label={name}={}", text(value))));
    words.push(image.clone());
    docker(&Vec::from_iter(words.iter().map(String::as_str)));
    if !spare["point"].is_null() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&file, spare["point"].to_string()).expect("written");
        let target = format!("{}:/muster-restore-point.json", text(&spare["name"]));
        docker(&["cp", &file.path().to_string_lossy(), &target]);
    }
    site.compose(&format!("{variables} up -d"));
}

#[test]
fn the_unproven_version_of_a_release_gets_no_request_and_is_removed() {
    let site = Site::serving("nginx", "services: {}");
    for release in RELEASES {
        assert_unproven_version_is_removed(release, &site);
    }
}

fn assert_unproven_version_is_removed(release: &str, site: &Site) {
    let old = site.containers();
    site.compose("INSTANCE=new up -d --no-recreate --scale=web=2");
    wait::until("the new version to get requests", wait::LONG, || {
        let version = site.ask(site.fronts[0], "GET /")?;
        (version == "new").then_some(()).ok_or(version)
    });
    let state = kept(
        release,
        site,
        &[("UNPROVEN_ID", &inspect(site, 2, "{{.Id}}"))],
    );
    for (key, value) in state["overrides"].as_object().expect("keys") {
        site.host().put(key, text(value));
    }
    site.await_only("v1");
    let parts = ["undoing an unfinished update", "web: unchanged"];
    site.deploy("INSTANCE=v1", 0, &parts);
    assert_eq!(site.containers(), old);
    site.assert_tidy(1);
}

#[test]
fn a_stop_first_update_of_a_release_is_undone_or_finished() {
    RELEASES.into_iter().for_each(assert_undone_or_finished);
}

fn assert_undone_or_finished(release: &str) {
    let site = Site::serving("nginx", SINGLE);
    let before = volume(&site);
    // Only the spare knows the earlier route, and the version `kept`.
    let bad = format!("INSTANCE=bad ROUTE={}.test/part", site.name);
    interrupt_stop_first(release, &site, &bad);
    let lost = format!("lacks the route {}.test", site.name);
    site.deploy(&bad, 1, &["resuming", &lost, "the old version runs again"]);
    site.await_only("kept");
    site.assert_tidy(1);

    interrupt_stop_first(release, &site, "INSTANCE=good");
    site.deploy("INSTANCE=good", 0, &["resuming", "up to date"]);
    site.await_only("good");
    site.assert_tidy(1);
    assert_eq!(volume(&site), before);
}
