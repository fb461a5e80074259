//! Protections in the labels of other containers of the engine, with Traefik as the reference.

use std::net::SocketAddr;
use std::process::Command;

use end_to_end::docker::{Container, Engine, Spec};
use end_to_end::process::Process;
use end_to_end::{http, port, programs, wait, web};

use super::Fixture;

const USERS: &str = "ann:$apr1$salt$VEpBc9VHGUKwI9.yg13Iu0";

/// An address, its status through muster, and its status through Traefik.
const ROWS: [(&str, &str, u16, u16); 9] = [
    ("wide", "/", 200, 200),
    ("wide", "/served", 401, 401),
    ("wide", "/portless", 403, 401),
    ("wide", "/blocked", 403, 418),
    ("wide", "/api", 200, 200),
    ("wide", "/api/portless", 403, 401),
    ("ranked", "/", 401, 401),
    ("ranked", "/low", 403, 401),
    ("ranked", "/high", 200, 200),
];

/// Starts the open containers first. The last one has no registered port.
fn start(number: u16) -> Vec<Container> {
    let router = |spec: Spec, name: &str, (host, path): (&str, &str), settings: &[(&str, &str)]| {
        let label = |key: &str| format!("traefik.http.routers.{name}-{number}.{key}");
        let rule = format!("Host(`{host}-{number}.localhost`) && PathPrefix(`{path}`)");
        let spec = spec.label(&label("rule"), &rule);
        settings
            .iter()
            .fold(spec, |spec, (key, value)| spec.label(&label(key), value))
    };
    let spec =
        |name: &str| Spec::web(&format!("{name}-{number}")).label("reference", &number.to_string());
    let own =
        |name, address, settings: &[(&str, &str)]| router(spec(name), name, address, settings);
    let login = format!("login-{number}");
    let guarded = ("middlewares", login.as_str());
    let nowhere = ("service", "noop@internal");
    let portless = spec("portless").label("muster.enable", "false").label(
        &format!("traefik.http.middlewares.{login}.basicauth.users"),
        USERS,
    );
    let portless = router(portless, "one", ("wide", "/portless"), &[guarded, nowhere]);
    let portless = router(
        portless,
        "two",
        ("wide", "/api/portless"),
        &[guarded, nowhere],
    );
    let specs = [
        own("wide", ("wide", "/"), &[]),
        own("api", ("wide", "/api"), &[]),
        own("low", ("ranked", "/low"), &[]),
        own("high", ("ranked", "/high"), &[("priority", "1000")]),
        own("served", ("wide", "/served"), &[guarded]),
        own("ranked", ("ranked", "/"), &[guarded, ("priority", "999")]),
        router(portless, "three", ("wide", "/blocked"), &[nowhere]),
    ];
    specs
        .iter()
        .map(|spec| web::start_with(&Engine::of_machine(), spec))
        .collect()
}

#[track_caller]
fn becomes(proxy: SocketAddr, host: &str, path: &str, status: u16) {
    let host = format!("{host}-{}.localhost", proxy.port());
    wait::until(&format!("{status} for {host}{path}"), wait::LONG, || {
        let found = http::get_from(proxy, &host, path)?.status;
        (found == status).then_some(()).ok_or(found.to_string())
    });
}

#[test]
fn a_router_of_another_container_closes_what_it_protects_while_it_runs() {
    let fixture = Fixture::with_all_labels("nginx", &[]);
    let containers = start(fixture.proxy.port());
    for (host, path, status, _) in ROWS {
        becomes(fixture.proxy, host, path, status);
    }
    let reason = "of another container outranks it";
    fixture.prints(&["registrator", "lint", containers[2].id()], 1, &[reason]);
    let address = format!("wide-{}.localhost/blocked", fixture.proxy.port());
    fixture.prints(&["explain", &address], 1, &[reason]);
    containers[6].docker(&["kill"]);
    becomes(fixture.proxy, "wide", "/blocked", 200);
    fixture.stop();
}

#[test]
fn peer_traefik_keeps_the_same_requests_from_the_open_containers() {
    let proxy = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let _containers = start(proxy.port());
    let mut command = Command::new(programs::peer("traefik/bin/traefik"));
    command.args([
        "--global.checknewversion=false",
        &format!("--entrypoints.web.address={proxy}"),
        &format!(
            "--providers.docker.constraints=Label(`reference`,`{}`)",
            proxy.port()
        ),
    ]);
    let _traefik = Process::spawn("traefik", &mut command);
    for (host, path, _, status) in ROWS {
        becomes(proxy, host, path, status);
    }
}

#[test]
fn a_protected_entry_point_of_a_running_traefik_closes_its_routers_until_it_is_applied() {
    // Other tests on the engine do not know this entry point.
    let point = format!("gate{}", port::free());
    let flags = ["--traefik-entry-points".to_owned(), format!("{point}=http")];
    let fixture = Fixture::with_all_labels("nginx", &flags);
    let name = format!("gated-{}", fixture.proxy.port());
    let start = |spec: Spec| web::start_with(&Engine::of_machine(), &spec);
    let _open = start(
        Spec::web(&name)
            .label(
                "traefik.http.routers.a.rule",
                &format!("Host(`{name}.localhost`)"),
            )
            .label("traefik.http.routers.a.entrypoints", &point),
    );
    becomes(fixture.proxy, "gated", "/", 200);
    let variable = format!(
        "TRAEFIK_ENTRYPOINTS_{}_HTTP_MIDDLEWARES",
        point.to_uppercase()
    );
    let _traefik = start(Spec::web(&point).env(&variable, "login@file"));
    becomes(fixture.proxy, "gated", "/", 403);

    // The static file is found from the folder of the dynamic one.
    let folder = tempfile::tempdir().expect("a folder");
    let dynamic = folder.path().join("dynamic");
    std::fs::create_dir(&dynamic).expect("a folder");
    for (path, text) in [
        (
            dynamic.join("login.toml"),
            format!("[http.middlewares.login.basicAuth]\nusers = ['{USERS}']"),
        ),
        (
            folder.path().join("traefik.toml"),
            format!("[entryPoints.{point}.http]\nmiddlewares = ['login@file']"),
        ),
    ] {
        std::fs::write(path, text).expect("a file");
    }
    let apply = ["policy", "apply", dynamic.to_str().expect("a path")];
    fixture.prints(&apply, 0, &["@entrypoint: created"]);
    becomes(fixture.proxy, "gated", "/", 401);
    fixture.stop();
}
