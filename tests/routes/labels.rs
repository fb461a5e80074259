//! What muster does not publish with default settings: the sites of another proxy, and routes with a mistyped label.

use end_to_end::docker::{Engine, Spec};
use end_to_end::{programs, wait, web};

use super::{Fixture, MUSTER};

const USERS: &str = "ann:$apr1$salt$VEpBc9VHGUKwI9.yg13Iu0";

#[track_caller]
fn becomes(fixture: &Fixture, host: &str, path: &str, status: u16) {
    wait::until(&format!("{status} for {host}{path}"), wait::LONG, || {
        let found = fixture.get(host, path)?.status;
        (found == status).then_some(()).ok_or(found.to_string())
    });
}

fn router(spec: Spec, rule: &str) -> Spec {
    spec.label("traefik.enable", "true")
        .label("traefik.http.routers.a.rule", rule)
}

fn with_password(spec: Spec) -> Spec {
    spec.label("traefik.http.routers.a.middlewares", "m")
        .label("traefik.http.middlewares.m.basicauth.users", USERS)
}

#[test]
fn labels_of_an_unnamed_proxy_publish_nothing_and_still_protect() {
    let fixture = Fixture::start("nginx");
    let host = |name: &str| format!("{name}-{}.localhost", fixture.proxy.port());
    let spec = |name: &str| Spec::web(&host(name));
    let own = |name: &str| spec(name).label("muster.route", &host(name));
    let rule = |name: &str| format!("Host(`{}`)", host(name));
    let admin = format!("{} && PathPrefix(`/admin`)", rule("own"));
    let [variable, _router, _both, _admin, control] = [
        spec("variable").env("VIRTUAL_HOST", &host("variable")),
        router(spec("router"), &rule("router")),
        with_password(router(own("both"), &rule("old"))),
        with_password(router(spec("admin"), &admin)),
        own("own"),
    ]
    .map(|spec| web::start_with(&Engine::of_machine(), &spec));
    fixture.answers(&host("own"), "/", &control, "/");
    becomes(&fixture, &host("both"), "/", 401);
    becomes(&fixture, &host("own"), "/admin", 403);
    let flag = "start muster with --labels nginx-proxy";
    let listed = ["containers with a missing route", flag, "--labels traefik"];
    fixture.prints(&["routes"], 0, &listed);
    becomes(&fixture, &host("old"), "/", 403);
    for name in ["variable", "router"] {
        becomes(&fixture, &host(name), "/", 404);
    }
    // The text names only five containers, and the engine also has those of other tests.
    fixture.prints(&["doctor", "--json"], 1, &[flag]);
    fixture.prints(&["explain", &host("variable")], 1, &[flag]);
    fixture.prints(&["explain", variable.id()], 1, &[flag]);
    fixture.prints(&["registrator", "lint", variable.id()], 1, &[flag]);
    fixture.stop();
}

#[test]
fn explain_names_the_container_that_lacks_the_requested_route() {
    let fixture = Fixture::start("nginx");
    let host = format!("shop-{}.localhost", fixture.proxy.port());
    let name = |service: &str| format!("{service}-{}", fixture.proxy.port());
    let spec = |service: &str| {
        Spec::web(&name(service))
            .option("--name")
            .option(&name(service))
    };
    let start = |spec: Spec| web::start_with(&Engine::of_machine(), &spec);
    let rule = |path: &str| format!("Host(`{host}`) && PathPrefix(`{path}`)");
    let _containers = [
        router(spec("api"), &rule("/api")),
        with_password(router(spec("admin"), &rule("/admin"))),
        router(spec("site"), &format!("Host(`{host}`)")),
    ]
    .map(start);
    let fails = |path: &str, service: &str| {
        let step = format!("FAILED label {} on ", name(service));
        let texts = [&step, "start muster with --labels traefik"];
        fixture.prints(&["explain", &format!("{host}{path}")], 1, &texts);
    };
    fails("/", "site");
    fails("/api/orders", "api");

    // Neither the hold of an earlier container nor a wider route hides the cause.
    let lock = format!("/muster/routes/services/{host}/api");
    fixture.prints(&["ctl", "put", &lock, r#"{"service":"api"}"#], 0, &[]);
    fails("/api", "api");
    let wider = start(spec("new").label("muster.route", &host));
    fixture.answers(&host, "/", &wider, "/");
    fails("/api", "api");
    fixture.prints(&["ctl", "del", &lock], 0, &[]);
    fixture.answers(&host, "/api", &wider, "/api");
    fails("/api", "api");
    fixture.prints(&["explain", &host], 0, &["ok response 200"]);
    fixture.stop();
}

#[test]
fn a_mistyped_label_closes_the_route_and_the_commands_name_the_fix() {
    let fixture = Fixture::start("nginx");
    let host = |name: &str| format!("{name}-{}.localhost", fixture.proxy.port());
    let start = |name: &str, label: &str, value: &str| {
        let spec = Spec::web(&host(name)).label("muster.route", &host(name));
        web::start_with(&Engine::of_machine(), &spec.label(label, value))
    };
    let control = start("control", "muster.enable", "true");
    fixture.answers(&host("control"), "/", &control, "/");
    for (name, label, value, fix) in [
        (
            "case",
            "Muster.route.auth",
            USERS,
            "mean muster.route.auth?",
        ),
        ("value", "muster.enable", "flase", "is not true or false"),
    ] {
        let _container = start(name, label, value);
        becomes(&fixture, &host(name), "/", 403);
        fixture.prints(&["routes", &host(name)], 0, &["(closed)", label, fix]);
        fixture.prints(&["explain", &host(name)], 1, &[label, fix]);
        fixture.prints(&["doctor", "--json"], 1, &[label, fix]);
    }
    fixture.stop();
}

#[test]
fn the_image_refuses_the_mounts_and_variables_of_nginx_proxy() {
    let folder = tempfile::tempdir().expect("a folder");
    std::fs::create_dir(folder.path().join("htpasswd")).expect("a folder");
    // The invalid address ends a start that gets past the check.
    let start = |variables: &[&str]| {
        let mut command = programs::as_root("unshare");
        let script = r#"mount --bind "$0" /etc/nginx; exec env "$@""#;
        command.args(["--mount", "sh", "-ec", script]);
        command.arg(folder.path()).arg("MUSTER_IN_IMAGE=1");
        command.args(variables).args([MUSTER, "up", "--proxy"]);
        command.arg("--proxy-listen=invalid");
        let output = command.output().expect("muster runs");
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        String::from_utf8(output.stderr).expect("text")
    };
    let text = start(&[]);
    assert!(text.contains("--proxy-listen"), "{text}");

    std::fs::write(folder.path().join("htpasswd/a.test"), USERS).expect("a file");
    let text = start(&["DEFAULT_HOST=a.test"]);
    let names = "/etc/nginx/htpasswd (nginx-proxy), DEFAULT_HOST (nginx-proxy)";
    assert!(
        text.contains(names) && text.contains("muster.route.auth"),
        "{text}"
    );
}

#[test]
fn a_virtual_path_with_a_final_slash_gets_the_redirect_of_nginx() {
    for proxy in ["nginx", "haproxy"] {
        let fixture = Fixture::with_all_labels(proxy, &[]);
        let host = format!("shop-{}.localhost", fixture.proxy.port());
        let start = |name: &str, path: &str, dest: &str| {
            let service = format!("{name}-{}", fixture.proxy.port());
            let spec = Spec::web(&service).env("VIRTUAL_HOST", &host);
            let spec = spec.env("VIRTUAL_PATH", path).env("VIRTUAL_DEST", dest);
            web::start_with(&Engine::of_machine(), &spec)
        };
        let (kept, cut, plain) = (
            start("a", "/kept/", ""),
            start("b", "/cut/", "/"),
            start("c", "/plain", ""),
        );
        fixture.answers(&host, "/kept/", &kept, "/kept/");
        fixture.answers(&host, "/cut/", &cut, "/");
        fixture.answers(&host, "/plain", &plain, "/plain");
        for (path, target) in [("/kept", "/kept/"), ("/cut?a=1", "/cut/?a=1")] {
            becomes(&fixture, &host, path, 301);
            let response = fixture.get(&host, path).expect("a response");
            let location = response.header("location").unwrap_or_default();
            assert!(
                location.contains(&host) && location.ends_with(target),
                "{proxy}: {location}"
            );
        }
        fixture.prints(
            &["registrator", "lint", "--labels=nginx-proxy", cut.id()],
            0,
            &["Strict-Transport-Security"],
        );
        fixture.stop();
    }
}
