//! A route passes at once to the renamed service of a removed owner, and to no other claim.

use std::time::Duration;

use end_to_end::agents::Agent;
use end_to_end::docker::{Container, Engine, Spec};
use end_to_end::etcdctl::{Etcdctl, Release};
use end_to_end::{wait, web};

use super::{Fixture, MUSTER};

/// A front end, and a host name that no other test uses.
struct Site {
    fixture: Fixture,
    host: String,
}

impl Site {
    fn new() -> Self {
        let fixture = Fixture::start("nginx");
        let host = format!("renamed-{}.localhost", fixture.proxy.port());
        Self { fixture, host }
    }

    fn service(&self, name: &str) -> String {
        format!("{name}-{}", self.fixture.proxy.port())
    }

    /// Starts a container of the Compose service `compose`.
    fn start(&self, name: &str, compose: &str) -> Container {
        let spec = Spec::web(&self.service(name))
            .label("muster.route", &self.host)
            .label("com.docker.compose.project", &self.service("project"))
            .label("com.docker.compose.service", compose);
        web::start_with(&Engine::of_machine(), &spec)
    }

    /// The keys and values that start with the name of the route's lock.
    fn lock(&self) -> String {
        let key = format!("/muster/routes/services/{}/", self.host);
        Etcdctl::new(Release::V3_5, &self.fixture.store).run(&["get", "--prefix", &key])
    }

    fn is_owner(&self, name: &str) -> Result<(), String> {
        let (lock, value) = (
            self.lock(),
            format!(r#"{{"service":"{}""#, self.service(name)),
        );
        lock.contains(&value).then_some(()).ok_or(lock)
    }

    #[track_caller]
    fn serves(&self, name: &str, container: &Container) {
        self.fixture.answers(&self.host, "/", container, "/");
        wait::until("its lock", wait::LONG, || self.is_owner(name));
    }

    #[track_caller]
    fn waits(&self, name: &str, owner: &str) {
        let row = format!("{} 1 up does not count", self.service(name));
        self.fixture.prints(&["routes", &self.host], 0, &[&row]);
        wait::stays("the owner", Duration::from_secs(1), || self.is_owner(owner));
    }
}

#[test]
fn a_new_claim_succeeds_a_removed_owner_and_a_waiting_claim_does_not() {
    let site = Site::new();
    let old = site.start("old", "old");
    site.serves("old", &old);
    old.docker(&["kill"]);
    let waiting = site.start("waiting", "waiting");
    site.waits("waiting", "old");
    drop(old);
    waiting.docker(&["restart", "--time", "0"]);
    site.waits("waiting", "old");
    site.fixture
        .prints(&["routes", &site.host], 0, &["none (held)"]);
    assert_eq!(
        site.fixture
            .get(&site.host, "/")
            .expect("a response")
            .status,
        503
    );

    let new = site.start("new", "web");
    site.serves("new", &new);

    // Compose 1 starts a service's new container before it removes the old one.
    new.docker(&["kill"]);
    let other_image = site.start("other-image", "web");
    site.waits("other-image", "new");
    drop(new);
    site.serves("other-image", &other_image);
    site.fixture.stop();
}

#[test]
fn an_owner_on_another_host_keeps_its_route_even_without_a_record() {
    let site = Site::new();
    let old = site.start("old", "old");
    site.serves("old", &old);
    let folder = tempfile::tempdir().expect("a folder");
    let (name, host) = (site.service("old"), &site.host);
    let text = format!("services: [{{name: {name}, address: 127.0.0.1, port: 1, route: {host}}}]");
    let mut other =
        Agent::registrator_of_file(MUSTER, folder.path(), &site.fixture.store, &text).started();
    wait::until("the other host's mark", wait::LONG, || {
        let lock = site.lock();
        lock.contains("/#n1\n").then_some(()).ok_or(lock)
    });
    other.stop();
    drop(old);
    let _new = site.start("new", "new");
    site.waits("new", "old");
    site.fixture.stop();
}

#[test]
fn a_reserved_route_never_passes() {
    let site = Site::new();
    let key = format!("/muster/routes/services/{}/", site.host);
    let value = format!(r#"{{"service":"{}"}}"#, site.service("old"));
    site.fixture
        .prints(&["ctl", "put", &key, &value], 0, &["OK"]);
    let old = site.start("old", "old");
    site.serves("old", &old);
    drop(old);
    let _new = site.start("new", "new");
    site.waits("new", "old");
    site.fixture.stop();
}

#[test]
fn a_route_stays_with_one_compose_project_unless_a_name_joins_them() {
    let site = Site::new();
    let (fixture, host) = (&site.fixture, site.host.as_str());
    let start = |project: &str, labels: &[(&str, &str)]| {
        let mut spec = Spec::of("muster-demo-web")
            .label("com.docker.compose.project", project)
            .label("muster.route", host);
        for (key, value) in labels {
            spec = spec.label(key, value);
        }
        web::start_with(&Engine::of_machine(), &spec)
    };
    // Any answer of another container fails the test at once.
    let ten_answers = |container: &Container| {
        (0..10).try_for_each(|_| {
            let response = fixture.get(host, "/").expect("a response");
            let body = response.body;
            if response.status != 200 {
                return Err(body);
            }
            assert!(body.starts_with(container.short_id()), "{body}");
            Ok(())
        })
    };
    let serves_only = |project: &str, container: &Container| {
        wait::until("the project in the lock", wait::LONG, || {
            let lock = site.lock();
            lock.contains(&format!(r#""project":"{project}""#))
                .then_some(())
                .ok_or(lock)
        });
        fixture.answers(host, "/", container, "/");
        // An old worker, which has no instance, accepts connections for a moment after a reload.
        wait::until("the old workers' end", wait::LONG, || {
            ten_answers(container)
        });
    };
    let prod = start("prod", &[]);
    serves_only("prod", &prod);
    let staging = start("staging", &[]);
    let refusal = "another Compose project with the image of muster-demo-web had it before";
    fixture.prints(&["routes", host], 0, &[refusal]);
    fixture.prints(&["explain", host], 0, &[refusal, "muster.name"]);
    assert_eq!(ten_answers(&prod), Ok(()));
    serves_only("prod", &prod);

    // The record of staging is now the older one.
    prod.docker(&["kill"]);
    fixture.prints(&["routes", host], 0, &["none (held)"]);
    prod.docker(&["start"]);
    serves_only("prod", &prod);

    drop((prod, staging));
    let renamed = start("renamed", &[]);
    serves_only("renamed", &renamed);
    let _joined = start("other", &[("muster.name", "muster-demo-web")]);
    fixture.prints(&["routes", host], 0, &["2 up"]);
    site.fixture.stop();
}
