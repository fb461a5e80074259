//! Setups that come from another proxy: labels of several kinds on one container, its Compose file, and its networks.

use std::process::Command;

use end_to_end::docker::{Engine, Spec};
use end_to_end::{port, wait, web};

use super::{ALL_LABELS, Fixture, MUSTER};

const USERS: &str = "ann:$apr1$salt$VEpBc9VHGUKwI9.yg13Iu0";

#[track_caller]
fn becomes(fixture: &Fixture, host: &str, status: u16) {
    wait::until(&format!("{status} for {host}"), wait::LONG, || {
        let found = fixture.get(host, "/")?.status;
        (found == status).then_some(()).ok_or(found.to_string())
    });
}

/// A folder with these files, and the path of its `compose.yml`.
fn project(files: &[(&str, &str)]) -> (tempfile::TempDir, String) {
    let folder = tempfile::tempdir().expect("a folder");
    for (name, text) in files {
        let path = folder.path().join(name);
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("a folder");
        std::fs::write(path, text).expect("a file");
    }
    let path = folder.path().join("compose.yml").display().to_string();
    (folder, path)
}

/// Lints the `compose.yml` among these files without a store, and returns the output.
#[track_caller]
fn lint(files: &[(&str, &str)], status: i32) -> String {
    let (_folder, path) = project(files);
    let (no_policies, _) = project(&[]);
    let mut command = Command::new(MUSTER);
    command.args(["registrator", "lint", &path]);
    command.args(ALL_LABELS).arg("--policies");
    let output = command.arg(no_policies.path()).output().expect("it runs");
    assert_eq!(output.status.code(), Some(status), "{output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

/// A container with a password in Traefik's labels, and its two hosts: the router's and that of `VIRTUAL_HOST`.
fn with_two_kinds(fixture: &Fixture) -> (Spec, [String; 2]) {
    let hosts =
        ["router", "variable"].map(|name| format!("{name}-{}.localhost", fixture.proxy.port()));
    let spec = Spec::web(&format!("mixed-{}", fixture.proxy.port()))
        .label(
            "traefik.http.routers.a.rule",
            &format!("Host(`{}`)", hosts[0]),
        )
        .label("traefik.http.routers.a.middlewares", "m")
        .label("traefik.http.middlewares.m.basicauth.users", USERS)
        .env("VIRTUAL_HOST", &hosts[1]);
    (spec, hosts)
}

#[test]
fn a_password_in_traefiks_labels_also_protects_the_host_of_virtual_host() {
    let fixture = Fixture::with_all_labels("nginx", &[]);
    let (spec, [router, variable]) = with_two_kinds(&fixture);
    let container = web::start_with(&Engine::of_machine(), &spec);
    becomes(&fixture, &router, 401);
    becomes(&fixture, &variable, 401);
    fixture.prints(
        &["registrator", "lint", container.id()],
        1,
        &[&variable, "remove the settings"],
    );
    fixture.stop();
}

#[test]
fn the_labels_flag_leaves_out_the_other_proxies() {
    let fixture = Fixture::start_with("nginx", None, &["--labels=traefik".to_owned()]);
    let (spec, [router, variable]) = with_two_kinds(&fixture);
    let container = web::start_with(&Engine::of_machine(), &spec.label("traefik.enable", "true"));
    becomes(&fixture, &router, 401);
    becomes(&fixture, &variable, 404);
    let hint = "--labels traefik,nginx-proxy";
    fixture.prints(&["registrator", "lint", container.id()], 1, &[hint]);
    fixture.stop();
}

#[test]
fn policy_apply_reads_the_variables_and_labels_of_traefiks_service() {
    // Other tests on the engine do not know this entry point.
    let point = format!("gate{}", port::free());
    let flags = ["--traefik-entry-points".to_owned(), format!("{point}=http")];
    let fixture = Fixture::with_all_labels("nginx", &flags);
    let host = format!("{point}.localhost");
    let spec = Spec::web(&point)
        .label("traefik.http.routers.a.rule", &format!("Host(`{host}`)"))
        .label("traefik.http.routers.a.entrypoints", &point);
    let _container = web::start_with(&Engine::of_machine(), &spec);
    becomes(&fixture, &host, 200);
    let text = format!(
        "services: {{t: {{image: traefik, command: ['--entrypoints.{point}.http.middlewares=${{GUARD:-staff@docker}}'], \
         labels: ['traefik.http.middlewares.staff.basicauth.users={}']}}}}",
        USERS.replace('$', "$$")
    );
    let (_folder, path) = project(&[("compose.yml", &text)]);
    fixture.prints(&["policy", "apply", &path], 0, &["staff@docker: created"]);
    becomes(&fixture, &host, 401);
    fixture.stop();
}

#[test]
fn a_login_service_without_a_port_is_asked_at_the_port_of_its_url() {
    let fixture = Fixture::start("nginx");
    let (engine, name) = (
        Engine::of_machine(),
        format!("gate-{}", fixture.proxy.port()),
    );
    let host = format!("{name}.localhost");
    let spec = Spec::web(&host)
        .label("muster.route", &host)
        .label("muster.route.forward-auth", &format!("http://{name}:8080/"));
    let app = web::start_with(&engine, &spec);
    // The same server, from an image that exposes no port.
    let folder = tempfile::tempdir().expect("a folder");
    let archive = folder.path().join("root.tar").display().to_string();
    engine
        .run(&["export", "--output", &archive, app.id()])
        .expect("an archive");
    let image = engine.run(&["import", &archive]).expect("an image");
    let _image = Removed(&["rmi", "--force", &image]);
    let _gate = engine.start(
        &Spec::of(&image)
            .option(&format!("--name={name}"))
            .arg("/demo-web"),
    );
    fixture.answers(&host, "/", &app, "/");
    fixture.prints(&["explain", &name], 0, &["8080"]);
    fixture.stop();
}

/// Runs a command of the engine when it is dropped.
struct Removed<'a>(&'a [&'a str]);

impl Drop for Removed<'_> {
    fn drop(&mut self) {
        let _ = Engine::of_machine().run(self.0);
    }
}

#[test]
fn a_bridge_is_preferred_to_macvlan_and_explain_names_a_network_without_one() {
    let (fixture, engine) = (Fixture::start("nginx"), Engine::of_machine());
    // The parent is a bridge of this test, so no packet leaves the host.
    let parent = format!("lan{}", fixture.proxy.port());
    let named = format!("--opt=com.docker.network.bridge.name={parent}");
    engine
        .run(&["network", "create", "--internal", &named, &parent])
        .expect("a network");
    let _parent = Removed(&["network", "rm", &parent]);
    // It precedes `bridge` in the engine's order.
    let network = format!("a-lan-{}", fixture.proxy.port());
    engine
        .run(&[
            "network",
            "create",
            "--driver=macvlan",
            &format!("--opt=parent={parent}"),
            &network,
        ])
        .expect("a network");
    let _network = Removed(&["network", "rm", &network]);
    // As on a LAN, the host looks for the container on the parent. The route ends with that bridge.
    let format = "--format={{(index .IPAM.Config 0).Subnet}}";
    let subnet = engine
        .run(&["network", "inspect", format, &network])
        .expect("a subnet");
    let route = ["route", "add", &subnet, "dev", &parent];
    let status = Command::new("ip").args(route).status().expect("ip runs");
    assert!(status.success(), "{status}");
    let host = format!("{network}.localhost");
    let spec = Spec::web(&network)
        .label("muster.route", &host)
        .option(&format!("--network={network}"));
    let container = web::start_with(&engine, &spec);
    let cause = format!("on the macvlan network {network}");
    fixture.prints(
        &["explain", &host],
        1,
        &[&cause, "connect it to a bridge network"],
    );
    engine
        .run(&["network", "connect", "bridge", container.id()])
        .expect("connected");
    fixture.answers(&host, "/", &container, "/");
    fixture.stop();
}

#[test]
fn lint_names_the_hosts_that_files_of_nginx_proxy_protect() {
    let compose = "services:
      proxy: {volumes: ['./users:/etc/nginx/htpasswd:ro', './conf:/etc/nginx/vhost.d', './ca:/etc/nginx/certs/c.test.ca.crt']}
      app: {environment: ['VIRTUAL_HOST=a.test,b.test,c.test,d.test,open.test']}
      moved: {environment: [VIRTUAL_HOST=e.test], labels: ['muster.route.auth=ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=']}";
    let files = [
        ("compose.yml", compose),
        ("users/a.test", USERS),
        ("users/e.test", USERS),
        ("users/elsewhere.test", USERS),
        ("conf/b.test_location", "allow 10.0.0.0/8; deny all;"),
        ("conf/d.test", "client_max_body_size 1g; # deny"),
        (
            "conf/default",
            "location /.well-known/ { auth_basic off; allow all; }",
        ),
    ];
    let text = lint(&files, 1);
    for part in [
        "app: a.test would be served without the password in nginx-proxy's htpasswd/a.test",
        "app: b.test would be served without nginx-proxy's vhost.d/b.test_location",
        "nginx/b.test.location.conf in the folder of --proxy-include",
        "app: c.test would be served without nginx-proxy's certs/c.test.ca.crt",
        "may use them:\napp: nginx-proxy's vhost.d/d.test is not applied",
        "warning: nginx-proxy's htpasswd/elsewhere.test",
    ] {
        assert!(text.contains(part), "{part}: {text}");
    }
    assert!(
        !text.contains("open.test") && !text.contains("moved:"),
        "{text}"
    );
}

/// Lints a file with these services, and expects a part of the output.
#[track_caller]
fn lint_says(services: &str, status: i32, part: &str) {
    let text = lint(
        &[("compose.yml", &format!("services: {{{services}}}"))],
        status,
    );
    assert!(text.contains(part), "{text}");
}

const ROUTER: &str = "'traefik.http.routers.a.rule=Host(`a.test`)'";

#[test]
fn lint_names_a_middleware_that_ends_with_traefiks_container() {
    let services = format!(
        "t: {{image: traefik, labels: ['traefik.http.middlewares.lan.ipallowlist.sourcerange=::1']}}, \
         a: {{labels: [{ROUTER}, traefik.http.routers.a.middlewares=lan]}}"
    );
    lint_says(&services, 1, "a: lan@docker is defined in the labels of t");
}

#[test]
fn lint_names_a_router_that_traefik_never_reaches_and_a_private_port() {
    let services = format!(
        "t: {{command: [--entrypoints.web.http.redirections.entrypoint.to=websecure]}}, \
         a: {{labels: [{ROUTER}, traefik.http.routers.a.entrypoints=web]}}"
    );
    lint_says(&services, 0, "Traefik serves it nowhere");
    let services = "a: {environment: [VIRTUAL_HOST=a.test, EXTERNAL_HTTPS_PORT=9443]}";
    lint_says(services, 1, "no route from VIRTUAL_HOST: its port 9443");
}

#[test]
fn lint_names_the_flag_for_a_site_of_caddys_own_ca() {
    let services =
        "a: {labels: [caddy=box.lan, caddy.tls=internal, 'caddy.reverse_proxy={{upstreams}}']}";
    lint_says(services, 0, "--private-domains box.lan");
}

#[test]
fn lint_warns_of_a_login_service_with_other_ports() {
    let services = "a: {labels: [muster.route=a.test, 'muster.route.forward-auth=http://gate']}, gate: {expose: [9000]}";
    lint_says(services, 0, "the forward auth service gate needs port 80");
}

#[test]
fn lint_lists_ignored_settings_apart_from_the_faults() {
    let ignored = "a: {environment: [VIRTUAL_HOST=a.test, VIRTUAL_NETWORK=proxy]}";
    let list = "ignored settings, which change neither the routes nor who may use them:\na: VIRTUAL_NETWORK is not applied\n";
    lint_says(ignored, 1, &format!("only {list}"));
    let both = format!("{ignored}, b: {{labels: [muster.route=]}}");
    lint_says(&both, 1, &format!("is empty\nalso {list}"));
}

#[test]
fn policy_apply_says_that_a_compose_file_has_nothing_to_import() {
    let (_folder, path) = project(&[("compose.yml", "services: {t: {image: traefik}}")]);
    let mut command = Command::new(MUSTER);
    let output = command
        .args(["policy", "apply", &path])
        .output()
        .expect("it runs");
    let has_hint = String::from_utf8_lossy(&output.stderr).contains("nothing to import");
    assert!(has_hint && output.status.code() == Some(1), "{output:?}");
}
