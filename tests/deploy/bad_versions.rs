//! Bad versions go back by themselves, and the old containers stay the same ones.

use std::time::Duration;

use end_to_end::wait;

use super::site::{Site, docker, ends};

const STAYS: &str = "the old version stays";
const CHECKED: &str = "services: {web: {labels: {muster.check.http: '${CHECK:-/health}'}}}";

#[test]
fn a_version_that_crashes_or_is_never_ready_costs_no_request() {
    let site = Site::serving("nginx", CHECKED);

    site.write("absent.yaml", "services: {web: {entrypoint: [/absent]}}");
    let before = site.containers();
    let versions = site.without_loss(|| {
        for (line, cause) in [
            (
                "CRASH_MS=300 MONITOR=60s",
                "exiting because CRASH_MS has elapsed",
            ),
            ("STATUS=500 CHECK=/ --timeout=3s", "is not registered"),
            ("-f compose.yaml -f absent.yaml", "/absent"),
        ] {
            site.deploy(&format!("INSTANCE=bad {line}"), 1, &[cause, STAYS]);
            assert_eq!(site.containers(), before);
        }
    });
    assert_eq!(versions, ["v1"]);
    site.assert_tidy(1);
}

#[test]
fn the_old_version_answers_for_one_that_dies_during_the_watch() {
    let site = Site::serving("nginx", "services: {}");
    let answers = site.under(&["GET /"], || {
        let mut run = site.spawn("INSTANCE=v2 MONITOR=100s");
        run.wait_line("monitoring the", wait::LONG);
        site.await_only("v2");
        docker(&["kill", &format!("{}-web-2", site.name)]);
        ends(run, 1, &[STAYS]);
    });
    assert!(answers.failures.is_empty(), "{answers:?}");
    site.await_only("v1");
    site.assert_tidy(1);
}

#[test]
fn a_version_that_passes_its_check_and_answers_500_is_out_within_five_seconds() {
    let site = Site::serving("nginx", CHECKED);
    let answers = site.under(&["GET /", "POST /"], || {
        site.deploy(
            "INSTANCE=bad STATUS=500 MONITOR=60s",
            1,
            &["with 5xx", "bad listens on port", STAYS],
        );
    });
    let span = answers.failures.last().expect("a 500").0 - answers.failures[0].0;
    assert!(span < Duration::from_secs(5), "{span:?}");
    site.await_only("v1");
    site.assert_tidy(1);
}
