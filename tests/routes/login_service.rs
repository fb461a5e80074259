//! Forward auth with a real login service, oauth2-proxy, in a real browser. Traefik is the reference.

use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use end_to_end::browser::{Browser, key};
use end_to_end::docker::{Engine, Spec};
use end_to_end::etcdctl::{Etcdctl, Release};
use end_to_end::nginx::Nginx;
use end_to_end::process::Process;
use end_to_end::{http, port, programs, wait, web};
use serde_json::json;

use super::held::becomes;
use super::{Fixture, echo};

/// Browsers resolve it to the loopback address.
const HOST: &str = "app.localhost";
const PAGE: &str = "/reports/a%20b?year=2026&sort=name";
/// The login service has no groups for its user, so it never sends the second one.
const HEADERS: [&str; 2] = ["x-auth-request-user", "x-auth-request-groups"];

/// The user `ann` with the password `secret`.
const USERS: &str = "ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n";

/// An OAuth provider at which `ann` is already logged in.
const PROVIDER: &str = r#"pid pid; events {} http { access_log off; client_body_temp_path .; proxy_temp_path .;
    fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .; default_type application/json;
    server {
        listen 127.0.0.1:PORT;
        location /login { return 302 SITE/oauth2/callback?code=c&state=$arg_state; }
        location /redeem { return 200 '{"access_token": "t"}'; }
        location /validate { return 200 '{"user": "ann", "email": "ann@example.com"}'; }
    }
}"#;

/// How the login service answers a request without a session.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Flow {
    /// With 403 and its own form.
    Form,
    /// With a redirect to the provider, and a cookie that the callback needs.
    Redirect,
}

/// The ports of the services behind a proxy.
struct Ports {
    app: u16,
    open: u16,
    login: u16,
}

impl Ports {
    fn new() -> Self {
        Self {
            app: echo::service("app"),
            open: echo::service("open"),
            login: port::free(),
        }
    }
}

fn start_login_service(port: u16, provider: SocketAddr, users: &str, flow: Flow) -> Process {
    let mut command = Command::new(programs::peer("oauth2-proxy/bin/oauth2-proxy"));
    command.args([
        "--reverse-proxy",
        "--upstream=static://202",
        "--set-xauthrequest",
        "--email-domain=*",
        "--cookie-secure=false",
        "--cookie-secret=0123456789abcdef",
        "--provider=keycloak",
        "--client-id=app",
        "--client-secret=secret",
    ]);
    command.args(
        ["login", "redeem", "validate"]
            .map(|step| format!("--{step}-url=http://{provider}/{step}")),
    );
    command.arg(format!("--http-address=127.0.0.1:{port}"));
    match flow {
        Flow::Form => command.args(["--htpasswd-file", users]),
        Flow::Redirect => command.arg("--skip-provider-button"),
    };
    let process = Process::spawn("oauth2-proxy", &mut command);
    wait::until("oauth2-proxy to listen", wait::LONG, || {
        TcpStream::connect(("127.0.0.1", port)).map_err(|cause| cause.to_string())
    });
    process
}

fn assert_login(proxy: SocketAddr, ports: &Ports, flow: Flow) {
    let folder = tempfile::tempdir().expect("a folder");
    let (site, users) = (
        format!("http://{HOST}:{}", proxy.port()),
        folder.path().join("users"),
    );
    std::fs::write(&users, USERS).expect("written");
    let provider = Nginx::start(
        folder.path(),
        &PROVIDER.replace("SITE", &site),
        port::free(),
    );
    let mut login = start_login_service(
        ports.login,
        provider.address(),
        &users.to_string_lossy(),
        flow,
    );

    let host = format!("Host: {HOST}");
    let anonymous = [host.as_str(), "X-Auth-Request-User: ann"];
    let refusal = if flow == Flow::Form { 403 } else { 302 };
    assert_eq!(echo::send(proxy, PAGE, &anonymous).err(), Some(refusal));

    let browser = Browser::start();
    browser.open(&format!("{site}{PAGE}"));
    if flow == Flow::Form {
        for (field, text) in [("#username", "ann"), ("#password", "secret")] {
            browser.click(field);
            browser.press(text);
        }
        browser.press(key::ENTER.to_string());
    }
    browser.wait("body", &format!("app GET {PAGE} HTTP/1.1"));
    assert_eq!(browser.run("return location.href"), format!("{site}{PAGE}"));

    // Requests with the browser's session, and with forged headers.
    let send = |method: &str| {
        let script = format!(
            "const request = new XMLHttpRequest(); request.open('{method}', '/data', false);
            for (const name of {HEADERS:?}) request.setRequestHeader(name, 'forged');
            request.send(); return request.status + ' ' + request.responseText"
        );
        browser
            .run(&script)
            .as_str()
            .expect("a text")
            .to_lowercase()
    };
    for method in ["get", "delete"] {
        let seen = send(method);
        assert!(
            seen.starts_with(&format!("200 app\n{method} /data ")),
            "{seen}"
        );
        let identity = seen.lines().filter(|line| line.starts_with("x-auth-"));
        assert_eq!(identity.collect::<Vec<_>>(), ["x-auth-request-user: ann"]);
    }

    login.kill();
    let seen = send("get");
    assert!(seen.starts_with("50"), "{seen}");
    let open = echo::send(proxy, "/", &["Host: open.localhost"]);
    assert_eq!(open.expect("served").service, "open");
}

#[test]
fn a_browser_logs_in_through_nginx_and_arrives_at_its_page() {
    let (fixture, ports) = (Fixture::without_engine("nginx", &[]), Ports::new());
    let login = json!({"host": "127.0.0.1", "port": ports.login, "uri": "/", "headers": HEADERS});
    let record = json!({"version": 1, "id": "app", "instance": "app", "name": "app", "node": "n", "address": "127.0.0.1",
        "addresses": [{"address": "127.0.0.1", "family": "ipv4"}], "port": ports.app, "proto": "tcp", "port_name": "80",
        "weight": 100, "priority": 10, "state": "up", "tags": [], "meta": {}, "updated_at": "",
        "protected_routes": [{"host": HOST, "path": "/", "options": {"forward_auth": login}}]});
    let _ = Etcdctl::new(Release::V3_5, &fixture.store).run(&[
        "put",
        "/services/app/app",
        &record.to_string(),
    ]);
    echo::register(
        &fixture.store,
        "login",
        ports.login,
        &[&format!("{HOST}/oauth2")],
    );
    echo::register(&fixture.store, "open", ports.open, &["open.localhost/"]);
    echo::wait_until_served(&fixture.store, fixture.proxy);
    for flow in [Flow::Form, Flow::Redirect] {
        assert_login(fixture.proxy, &ports, flow);
    }
    fixture.stop();
}

#[test]
fn a_browser_logs_in_through_traefik_in_the_same_way() {
    let (folder, ports) = (tempfile::tempdir().expect("a folder"), Ports::new());
    let url = |port: u16| format!("http://127.0.0.1:{port}/");
    let service = |port| json!({"loadBalancer": {"servers": [{"url": url(port)}]}});
    let config = json!({"http": {
        "routers": {
            "app": {"rule": format!("Host(`{HOST}`)"), "service": "app", "middlewares": ["login"]},
            "login": {"rule": format!("Host(`{HOST}`) && PathPrefix(`/oauth2`)"), "service": "login"},
            "open": {"rule": "Host(`open.localhost`)", "service": "open"},
        },
        "middlewares": {"login": {"forwardAuth": {"address": url(ports.login), "authResponseHeaders": HEADERS}}},
        "services": {"app": service(ports.app), "login": service(ports.login), "open": service(ports.open)},
    }});
    let file = folder.path().join("dynamic.yaml");
    std::fs::write(&file, config.to_string()).expect("written");
    let proxy = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let mut command = Command::new(programs::peer("traefik/bin/traefik"));
    command.arg("--global.checknewversion=false");
    command.arg(format!("--entrypoints.web.address={proxy}"));
    command.arg(format!("--providers.file.filename={}", file.display()));
    let _traefik = Process::spawn("traefik", &mut command);
    wait::until("the routes", wait::LONG, || {
        let response = http::get_from(proxy, "open.localhost", "/")?;
        (response.status == 200).then_some(()).ok_or(response.body)
    });
    for flow in [Flow::Form, Flow::Redirect] {
        assert_login(proxy, &ports, flow);
    }
}

#[test]
fn a_project_never_gets_the_forward_auth_service_of_another() {
    let mut fixture = Fixture::start("nginx");
    let number = fixture.proxy.port();
    let login = format!("login-{number}");
    let host = |project: &str| format!("{project}-{number}.localhost");
    let start = |project: &str, service: &str, spec: Spec| {
        let spec = spec
            .label("com.docker.compose.project", &format!("{project}-{number}"))
            .label("com.docker.compose.service", service);
        web::start_with(&Engine::of_machine(), &spec)
    };
    let app = |project: &str| {
        let spec = Spec::web(&host(project))
            .label("muster.route", &host(project))
            .label(
                "muster.route.forward-auth",
                &format!("http://{login}:8080/"),
            );
        start(project, "app", spec)
    };
    // Project a has its own service of that name. Project b offers its own to every project that has none, such as c.
    let (app_a, app_c) = (app("a"), app("c"));
    becomes(fixture.proxy, &host("a"), "/", 503);
    let login_a = start("a", &login, Spec::web(&format!("gate-{number}")));
    fixture.answers(&host("a"), "/", &app_a, "/");
    becomes(fixture.proxy, &host("c"), "/", 503);
    login_a.docker(&["kill"]);
    fixture.prints(
        &["explain", &host("a")],
        1,
        &["FAILED login", "own Compose project"],
    );
    let _login_b = start("b", &login, Spec::web(&login));
    fixture.answers(&host("c"), "/", &app_c, "/");
    becomes(fixture.proxy, &host("a"), "/", 503);
    fixture.prints(&["doctor"], 1, &[&format!("{} is not served", host("a"))]);

    fixture.restart(|| app_a.docker(&["restart", "--time=0"]));
    fixture.answers(&host("c"), "/", &app_c, "/");
    fixture.prints(
        &["explain", &host("a")],
        1,
        &["FAILED login", "own Compose project"],
    );
    becomes(fixture.proxy, &host("a"), "/", 503);
    login_a.docker(&["start"]);
    fixture.answers(&host("a"), "/", &app_a, "/");
    fixture.stop();
}
