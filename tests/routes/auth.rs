//! Passwords and priorities from labels, through each real proxy.

use std::net::SocketAddr;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::docker::{Container, Engine, Spec};
use end_to_end::process::Process;
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, port, programs, wait, web};

use super::{Fixture, MUSTER};

/// Each user is named after the kind of the hash. The password is `secret`.
const USERS: [&str; 4] = [
    "bcrypt:$2y$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a",
    "apr1:$apr1$salt$VEpBc9VHGUKwI9.yg13Iu0",
    "sha1:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=",
    "sha-crypt:$5$salt$kpa26zwgX83BPSR8d7w93OIXbFt/d3UOTZaAu5vsTM6",
];

/// The containers behind one host name.
pub(super) struct Site {
    host: String,
    containers: [Container; 5],
}

impl Site {
    pub(super) fn start(host: &str) -> Self {
        let spec = |name: &str| Spec::web(&format!("{name}-{host}"));
        let routed = |name: &str| spec(name).label("muster.route", &format!("{host}/{name}"));
        let rule = |path: &str| format!("Host(`{host}`) && PathPrefix(`{path}`)");
        let specs = [
            routed("admin").label("muster.route.auth", &USERS.join(",")),
            // The newest instance lacks the password.
            routed("admin"),
            routed("plain").label("muster.route.auth", "bcrypt:secret"),
            routed("first"),
            spec("rest")
                .label("traefik.http.routers.all.rule", &rule("/"))
                .label("traefik.http.routers.all.priority", "1000")
                .label("traefik.http.routers.low.rule", &rule("/low"))
                .label("traefik.http.routers.low.middlewares", "cut")
                .label("traefik.http.middlewares.cut.stripprefix.prefixes", "/low")
                .label("traefik.http.routers.md5.rule", &rule("/md5"))
                .label("traefik.http.routers.md5.middlewares", "login")
                .label("traefik.http.middlewares.login.basicauth.users", USERS[1])
                .label(
                    "traefik.http.middlewares.login.basicauth.removeheader",
                    "true",
                ),
        ];
        Self {
            host: host.to_owned(),
            containers: specs.map(|spec| web::start_with(&Engine::of_machine(), &spec)),
        }
    }

    /// `kinds` are the hashes that the proxy checks, and `closed` is its status for a closed route.
    pub(super) fn is_served_by(&self, proxy: SocketAddr, kinds: &[&str], closed: u16) {
        let get = |path: &str, login: &str| {
            let header = match login {
                "" => String::new(),
                _ => format!("Authorization: Basic {}\r\n", STANDARD.encode(login)),
            };
            let host = &self.host;
            http::request(
                proxy,
                &format!(
                    "GET {path} HTTP/1.1\r\nHost: {host}\r\n{header}Connection: close\r\n\r\n"
                ),
            )
        };
        // The priority hides the container's own route, and takes nothing from another container.
        for (path, container) in [("/low/x", 4), ("/first", 3)] {
            let expected = format!("{} answers {path}\n", self.containers[container].short_id());
            wait::until(&expected, wait::LONG, || {
                let body = get(path, "")?.body;
                (body == expected).then_some(()).ok_or(body)
            });
        }
        // After a reload, a worker that lacks the route still accepts connections for a moment.
        let status = |path: &str, login: &str| {
            wait::until(&format!("a route for {path}"), wait::LONG, || {
                match get(path, login).expect("a response") {
                    response if response.status == 404 => Err(response.body),
                    response => Ok(response.status),
                }
            })
        };
        for kind in USERS.iter().filter_map(|user| user.split(':').next()) {
            let expected = if kinds.contains(&kind) { 200 } else { 401 };
            assert_eq!(
                status("/admin", &format!("{kind}:secret")),
                expected,
                "{kind}"
            );
            assert_eq!(status("/admin", &format!("{kind}:wrong")), 401, "{kind}");
            assert_eq!(status("/admin", ""), 401);
        }
        for login in ["", "bcrypt:secret", "closed:closed"] {
            assert_eq!(status("/plain", login), closed, "{login}");
        }
        let expected = if kinds.contains(&"apr1") { 200 } else { closed };
        assert_eq!(status("/md5", "apr1:secret"), expected);
        assert_ne!(
            status("/md5", "bcrypt:secret"),
            200,
            "a user of another route"
        );
        for path in [
            "/md5",
            "//md5",
            "/x/../md5",
            "/x/%2e%2e/md5",
            "/%6dd5",
            "/%6dd5/%zz",
        ] {
            assert!([400, 401, 403].contains(&status(path, "")), "{path}");
        }
    }
}

fn built_in(proxy: &str, kinds: &[&str]) {
    let fixture = Fixture::with_all_labels(proxy, &[]);
    let host = format!("auth-{}.localhost", fixture.proxy.port());
    let site = Site::start(&host);
    site.is_served_by(fixture.proxy, kinds, 403);
    let explains = |path: &str, status, text| {
        fixture.prints(&["explain", &format!("{host}{path}")], status, &[text]);
    };
    explains("/admin", 0, "ok auth 4 users");
    explains("/plain", 1, "FAILED auth");
    explains("/first", 0, "note priority");
    explains("/md5", i32::from(!kinds.contains(&"apr1")), "response 40");
    fixture.prints(
        &["routes", &host],
        0,
        &["/admin (password)", "/plain (closed)"],
    );
    fixture.prints(
        &["registrator", "lint", site.containers[2].id()],
        1,
        &["has no supported hash"],
    );
    let words = ["ctl", "--endpoints", &fixture.store, "get", "--prefix", "/"];
    let stored = Command::new(MUSTER)
        .args(words)
        .output()
        .expect("it runs")
        .stdout;
    let written = fixture.process.lines().concat() + &String::from_utf8_lossy(&stored);
    assert!(written.contains("protected_routes") && !written.contains("bcrypt:secret"));
    fixture.stop();
}

#[test]
fn nginx_checks_passwords() {
    built_in("nginx", &["bcrypt", "apr1", "sha1", "sha-crypt"]);
}

#[test]
fn haproxy_checks_passwords() {
    built_in("haproxy", &["bcrypt", "sha-crypt"]);
}

#[test]
fn envoy_checks_passwords_and_limits_internal_names() {
    let (store, confdir) = (
        Store::start(StoreKind::Muster(MUSTER.into())),
        Confdir::new(),
    );
    let _registrator = Agent::registrator(MUSTER, &Engine::of_machine(), &store.endpoint())
        .with(&super::ALL_LABELS)
        .started();
    let folder = confdir.path().display().to_string();
    for (name, file) in [("envoy-routes", "rds.yaml"), ("envoy-clusters", "cds.yaml")] {
        let shipped = programs::source().join("templates").join(name);
        let read =
            |file: String| std::fs::read_to_string(shipped.join(file)).expect("a shipped file");
        let resource = read(format!("{name}.yaml")).replace("/etc/envoy", &folder);
        confdir.write(
            &format!("conf.d/{file}"),
            &resource.replace("filter: false", "filter: true"),
        );
        confdir.write(
            &format!("templates/{file}.tera"),
            &read(format!("{file}.tera")),
        );
        confdir.write(file, "resources: []");
    }
    let _confd = Agent::confd(MUSTER, confdir.path(), &store.endpoint()).started();
    let address = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let config = include_str!("envoy.yaml")
        .replace("PORT", &address.port().to_string())
        .replace("FOLDER", &folder);
    let mut command = Command::new(programs::peer("envoy/envoy/_bin/envoy"));
    command.args([
        "--disable-hot-restart",
        "--concurrency",
        "1",
        "--config-yaml",
        &config,
    ]);
    let _envoy = Process::spawn("envoy", &mut command);
    Site::start("auth.envoy.test").is_served_by(address, &["sha1"], 403);

    let echo = super::echo::service("api");
    super::echo::register(&store.endpoint(), "api", echo, &["api.internal/"]);
    let status = |client: &str| {
        let headers = format!("Host: api.internal\r\nX-Envoy-External-Address: 10.0.0.1{client}");
        super::echo::send(address, "/", &[&headers])
            .err()
            .unwrap_or(200)
    };
    wait::until("the internal name", wait::LONG, || {
        (status("") == 200).then_some(()).ok_or_else(String::new)
    });
    let private = "10.1.2.3 172.31.0.2 192.168.1.5 100.127.0.1 169.254.1.1 ::1 fd00::1 fe80::1";
    let public =
        "203.0.113.9 100.128.0.1 172.32.0.1 110.0.0.1 2001:db8::1 fd0::1 10.0.0.1,203.0.113.9";
    for (clients, expected) in [(private, 200), (public, 403)] {
        for client in clients.split(' ') {
            assert_eq!(
                status(&format!("\r\nX-Forwarded-For: {client}")),
                expected,
                "{client}"
            );
        }
    }
}
