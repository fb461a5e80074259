//! A second project from the same file, beside production. `decide/plan/names_tests.rs` has the variations.

use end_to_end::{http, wait};

use super::recipes::recipe;
use super::site::Site;

/// A site whose host also admits the route of a second project, which it removes at its end.
struct Pair {
    site: Site,
    /// The second project.
    staging: String,
}

impl Pair {
    fn new() -> Self {
        let mut site = Site::new();
        let routes = format!("--routes={0}.test,staging.{0}.test", site.name);
        site.add_host(&["--proxy", "nginx", &routes], &[]);
        let staging = format!("{}-staging", site.name);
        Self { site, staging }
    }

    #[track_caller]
    fn await_staging(&self, version: &str) {
        let head = format!(
            "GET / HTTP/1.1\r\nHost: staging.{}.test\r\nConnection: close\r\n\r\n",
            self.site.name
        );
        wait::until(version, wait::LONG, || {
            let response = http::request_within(self.site.fronts[0], &head, http::TIMEOUT)?;
            let is_expected = response.header("x-instance") == Some(version);
            is_expected.then_some(()).ok_or(response.status.to_string())
        });
    }

    fn remove_staging(&self) {
        self.site.remove_project(&self.staging);
    }
}

impl Drop for Pair {
    fn drop(&mut self) {
        self.remove_staging();
    }
}

#[test]
fn a_second_project_joins_a_service_only_with_its_own_flag_and_needs_that_once() {
    let pair = Pair::new();
    let (site, name) = (&pair.site, &pair.site.name);
    let label = "services: {web: {labels: {muster.name: $NAME-www}}}";
    site.write("compose.override.yaml", label);
    site.begin();
    let staging = format!("-p {} INSTANCE=s1", pair.staging);
    let effect = format!(
        "would share the service {name}-www and its traffic with the Compose project {name} on h0"
    );
    let versions = site.without_loss(|| {
        for flag in ["--yes", "--dry-run"] {
            site.deploy(&format!("{staging} {flag}"), 1, &[&effect, "--share-names"]);
        }
    });
    assert_eq!(versions, ["v1"]);
    site.assert_tidy(1);

    // Compose makes no check. Afterwards, only the stopped container shows that the projects have met.
    site.compose(&format!("{staging} up --detach"));
    site.compose(&format!("{staging} stop"));
    wait::until("the end of staging's record", wait::LONG, || {
        let words = ["ctl", "get", "--prefix", "/services/"];
        let records = site.host().try_run(&words)?;
        let is_gone = !records.contains(&pair.staging);
        is_gone.then_some(()).ok_or(records)
    });
    site.deploy(&format!("{staging} --dry-run"), 0, &["web: start"]);

    pair.remove_staging();
    let accepted = format!("{staging} --share-names");
    site.deploy(&accepted, 0, &["web: it will share the service"]);
    site.compose("down --timeout=0");
    site.await_only("s1");
    site.deploy("--dry-run", 0, &["web: start"]);

    let entry = format!("shares:{name}-www:{name}:{}", pair.staging);
    let forgotten = site.host().try_run(&["undrain", &entry]);
    forgotten.expect("the entry is deleted");
    site.deploy("--dry-run", 1, &["would share the service"]);
}

#[test]
fn a_second_project_without_a_label_waits_for_the_name_and_both_can_be_updated() {
    let pair = Pair::new();
    let (site, name) = (&pair.site, &pair.site.name);
    let grant = site
        .host()
        .try_run(&["grant", "add", "app", "--connect", name]);
    grant.expect("a grant");
    site.begin();
    let staging = format!("-p {} ROUTE=staging.{name}.test", pair.staging);
    let with = |settings: &str| {
        site.write("more.yaml", &format!("services: {{web: {settings}}}"));
        format!("{staging} -f compose.yaml -f more.yaml")
    };
    let versions = site.without_loss(|| {
        let labelled = with("{labels: {muster.name: $NAME}}");
        site.deploy(&labelled, 1, &["would take the name"]);

        let unlabelled = with("{deploy: {update_config: {order: stop-first}}}");
        let fix = format!("muster services {name} --give-to {}", pair.staging);
        for version in ["s1", "s2"] {
            let line = format!("{unlabelled} INSTANCE={version}");
            site.deploy(&line, 0, &["web: note: it waits for the name", &fix]);
            pair.await_staging(version);
        }
        let output = site.deploy("INSTANCE=v2", 0, &["web: up to date"]);
        assert!(!output.contains("waits for the name"), "{output}");
    });
    assert_eq!(versions, ["v1", "v2"]);
}

#[test]
fn the_recipe_keeps_staging_and_production_apart() {
    let pair = Pair::new();
    let (site, name) = (&pair.site, &pair.site.name);
    let image = "image: $NAME\n    environment: {INSTANCE: $VERSION, DRAIN_MS: 0}";
    let file = recipe("yml staging").replace("image: app:${VERSION}", image);
    site.write("compose.yaml", &file.replace("image: redis", image));
    let commands = recipe("sh staging")
        .replace("muster deploy", "")
        .replace("shop.example.com", &format!("{name}.test"))
        .replace("staging.example.com", &format!("staging.{name}.test"))
        .replace("-p shop", &format!("-p {name}"))
        .replace("-p staging", &format!("-p {}", pair.staging));
    let (production, staging) = commands.trim().split_once('\n').expect("two commands");
    site.deploy(production, 0, &[]);
    site.await_only("41");
    let versions = site.without_loss(|| {
        let output = site.deploy(staging, 0, &[]);
        assert!(!output.contains("note: it"), "{output}");
        pair.await_staging("42");
    });
    assert_eq!(versions, ["41"]);
    let services = site.host().try_run(&["services"]).expect("the services");
    for service in ["web", "cache", "staging-web", "staging-cache"] {
        assert!(
            services.contains(&format!("{name}-{service}")),
            "{services}"
        );
    }
}
