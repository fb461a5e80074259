//! Named policies and the middlewares of other containers, from the command to the proxy's answer.

use end_to_end::docker::{Engine, Spec};
use end_to_end::{wait, web};

use super::Fixture;

const USERS: &str = "ann:$apr1$salt$VEpBc9VHGUKwI9.yg13Iu0";

#[track_caller]
fn becomes(fixture: &Fixture, host: &str, status: u16) {
    wait::until(&format!("{status} for {host}"), wait::LONG, || {
        let found = fixture.get(host, "/")?.status;
        (found == status).then_some(()).ok_or(found.to_string())
    });
}

fn router(host: &str, middlewares: &str) -> Spec {
    Spec::web(host.trim_end_matches(".localhost"))
        .label("traefik.http.routers.a.rule", &format!("Host(`{host}`)"))
        .label("traefik.http.routers.a.middlewares", middlewares)
}

#[test]
fn a_route_follows_its_policy_as_it_is_applied_changed_and_deleted() {
    let fixture = Fixture::with_all_labels("nginx", &[]);
    let host = format!("policy-{}.localhost", fixture.proxy.port());
    let container = web::start_with(&Engine::of_machine(), &router(&host, "staff@file"));
    becomes(&fixture, &host, 403);
    fixture.prints(&["explain", &host], 1, &["there is no policy staff"]);

    let folder = tempfile::tempdir().expect("a folder");
    let write =
        |name: &str, text: &str| std::fs::write(folder.path().join(name), text).expect("a file");
    let apply = ["policy", "apply", folder.path().to_str().expect("a path")];
    write("users", USERS);
    write(
        "dynamic.toml",
        "\u{feff}[http.middlewares.staff.basicAuth]\r\nusersFile = '/etc/traefik/users'\r\n",
    );
    fixture.prints(&apply, 0, &["staff: created"]);
    becomes(&fixture, &host, 401);
    fixture.prints(
        &["registrator", "lint", container.id()],
        0,
        &["no label is invalid"],
    );
    fixture.prints(&["policy", "list"], 0, &["staff basicauth"]);

    // One file that does not parse keeps the others from changing anything.
    write("dynamic.toml", "[http.middlewares.staff.compress]\n");
    write("more.yaml", "http: [");
    fixture.prints(&apply, 1, &[]);
    fixture.prints(
        &["policy", "show", "staff@file", "--json"],
        0,
        &["ann:[redacted]"],
    );

    write("more.yaml", "");
    fixture.prints(&apply, 0, &["staff: changed"]);
    fixture.answers(&host, "/", &container, "/");
    fixture.prints(&["policy", "delete", "staff"], 0, &["staff: deleted"]);
    becomes(&fixture, &host, 403);
    fixture.prints(&["policy", "delete", "staff"], 1, &[]);

    let compose = tempfile::NamedTempFile::new().expect("a file");
    let text = "services: {a: {labels: [muster.route=a.test, muster.route.policy=staff]}}";
    std::fs::write(&compose, text).expect("a file");
    let lint = [
        "registrator",
        "lint",
        compose.path().to_str().expect("a path"),
    ];
    fixture.prints(&lint, 1, &["there is no policy staff"]);
    fixture.prints(
        &[&lint[..], &["--policies", apply[2]]].concat(),
        0,
        &["nothing is wrong"],
    );
    fixture.stop();
}

#[test]
fn a_middleware_of_another_container_applies_while_that_one_runs() {
    let fixture = Fixture::with_all_labels("nginx", &[]);
    let name = format!("shared-{}", fixture.proxy.port());
    let host = format!("{name}.localhost");
    let start = |spec: &Spec| web::start_with(&Engine::of_machine(), spec);
    let user = start(&router(&host, &format!("{name}@docker")));
    becomes(&fixture, &host, 403);
    let label = format!("traefik.http.middlewares.{name}.basicauth.users");
    let definer = start(&Spec::web(&name).label(&label, USERS));
    becomes(&fixture, &host, 401);
    fixture.prints(&["explain", user.id()], 0, &["ok auth 1 user with"]);
    definer.docker(&["kill"]);
    becomes(&fixture, &host, 403);
    fixture.stop();
}

#[test]
fn explain_says_how_to_register_a_login_service_that_is_not_found() {
    let fixture = Fixture::with_all_labels("nginx", &[]);
    let login = format!("login-{}", fixture.proxy.port());
    let host = format!("{login}.localhost");
    let spec = Spec::web(&host).label("muster.route", &host).label(
        "muster.route.forward-auth",
        &format!("http://{login}:8080/verify"),
    );
    let _user = web::start_with(&Engine::of_machine(), &spec);
    let hint = format!("muster.port=8080 and muster.name={login}");
    fixture.prints(&["explain", &host], 1, &["FAILED login", &hint]);
    fixture.prints(
        &["routes", &host, "--json"],
        0,
        &[r#""protected":true"#, r#""uri":"/verify""#],
    );
    fixture.stop();
}

#[test]
fn explain_follows_redirects_address_lists_and_logins_through_each_proxy() {
    for (proxy, status, login) in [
        ("nginx", 0, "ok login 1 instance of"),
        ("haproxy", 1, "is haproxy"),
    ] {
        let fixture = Fixture::with_all_labels(proxy, &[]);
        let name = |part: &str| format!("{part}-{}", fixture.proxy.port());
        let host = |part: &str| format!("{}.localhost", name(part));
        let routed = |part: &str| Spec::web(&name(part)).label("muster.route", &host(part));
        let specs = [
            routed("old").label("muster.route.redirect", "https://new.test"),
            routed("lan").label("muster.route.allow", "192.0.2.0/24"),
            routed("app").label(
                "muster.route.forward-auth",
                &format!("http://{}:8080/", name("gate")),
            ),
            Spec::web(&name("gate")),
        ];
        let _containers = specs.map(|spec| web::start_with(&Engine::of_machine(), &spec));
        fixture.prints(
            &["explain", &host("old")],
            0,
            &["ok redirect to https://new.test", "ok response 302"],
        );
        fixture.prints(
            &["explain", &host("lan")],
            0,
            &["only clients from 192.0.2.0/24", "note response 403"],
        );
        fixture.prints(&["explain", &host("app")], status, &[login]);
        fixture.stop();
    }
}
