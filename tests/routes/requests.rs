//! One table of requests through nginx and haproxy, with Traefik as the reference: which service gets a request, and with
//! which host, path and forwarding headers.

use std::net::SocketAddr;

use end_to_end::nginx::Nginx;
use end_to_end::{port, wait};

use super::Fixture;
use super::echo::{self, LOGIN};
use super::fronts::{Front, Kind};

const SERVICES: [(&str, &[&str]); 7] = [
    ("site", &["site.example/", "plain.example/"]),
    (
        "admin",
        &[
            "site.example/admin password",
            "site.example/metrics password exact",
        ],
    ),
    ("inner", &["inner.example/ password"]),
    ("public", &["inner.example/public", "only.example/public"]),
    ("both", &["a.example/", "b.example/ password"]),
    ("anyhost", &["_/open"]),
    ("api", &["site.example/api strip"]),
];
/// A stock nginx, which normalises a path before it looks for the file.
const FILES: &str =
    "pid pid; events {} http { access_log off; client_body_temp_path .; proxy_temp_path .;
    fastcgi_temp_path .; uwsgi_temp_path .; scgi_temp_path .;
    server { listen 127.0.0.1:PORT; return 200 'files\\nGET $uri\\nhost: $host'; } }";

/// Host, target and further headers | the result with muster | with Traefik. A result is a status, or the service with
/// the host and path that it received; `=` repeats the one before.
const TABLE: &str = r"
    site.example /x                          | site site.example /x               | =
    site.example /admin/x                    | 401                             | =
    site.example /admin/x LOGIN              | admin site.example /admin/x        | =
    site.example /admin//x LOGIN             | admin site.example /admin//x       | admin site.example /admin/x
    site.example /admin/../x                 | 400                             | site site.example /x
    site.example /admin/a%2F..%2F..%2Fx      | 400                             | 401
    site.example /x/../admin                 | 400                             | 401
    site.example /x/..;/admin                | 400                             | site site.example /x/..;/admin
    site.example /x/%252e%252e/admin         | 400                             | site site.example /x/%252e%252e/admin
    site.example /x\..\admin                 | 400                             | site site.example /x%5C..%5Cadmin
    site.example /ADMIN                      | 400                             | site site.example /ADMIN
    site.example /%61dmin                    | 400                             | 401
    site.example //admin                     | 400                             | 401
    site.example /;x/admin                   | 400                             | site site.example /;x/admin
    site.example /metrics?x                  | 401                             | =
    site.example /metrics/                   | 400                             | site site.example /metrics/
    site.example /metrics;x                  | 400                             | site site.example /metrics;x
    site.example /metrics/x                  | site site.example /metrics/x       | =
    site.example /a//b                       | site site.example /a//b            | site site.example /a/b
    site.example /a%2Fb%20c%252Fd            | site site.example /a%2Fb%20c%252Fd | =
    site.example /a;b=c/d..e/.f?g=/../       | site site.example /a;b=c/d..e/.f?g=/../ | =
    site.example /;jsessionid=1              | site site.example /;jsessionid=1   | =
    site.example /api/x                      | api site.example /x                | =
    plain.example /Public                    | site plain.example /Public         | =
    inner.example /public/x                  | public inner.example /public/x     | =
    inner.example /public/../secret          | 400                             | 401
    inner.example /public/%2e%2e/secret      | 400                             | 401
    inner.example /%70ublic/x                | 400                             | public inner.example /public/x
    inner.example /Publications LOGIN        | inner inner.example /Publications  | =
    only.example /public/../secret           | 400                             | 404
    files.example /public/a                  | files files.example /public/a      | =
    files.example /public/../secret          | 400                             | 401
    files.example /public/%2e%2e/secret      | 400                             | 401
    files.example /public%2F..%2Fsecret      | 400                             | files files.example /secret
    b.example /open                          | 401                             | =
    b.example. /open                         | 401                             | =
    B.example.:80 /open                      | 401                             | =
    A.example.:8080 /x                       | both a.example:8080 /x             | both A.example.:8080 /x
    a.example http://a.example/x                | both a.example /x                  | =
    other.example /open                      | anyhost other.example /open        | =
    b.example,other.example /open               | 400                             | anyhost b.example,other.example /open
    b.example%2e /open                       | 400                             | anyhost b.example%2e /open";

/// Every header that a client may forge, and that names a sender, a scheme or a path.
const FORGED: [&str; 17] = [
    "X-Real-IP",
    "X-Forwarded-For",
    "X-Forwarded-Host",
    "X-Forwarded-Port",
    "X-Forwarded-Proto",
    "X-Forwarded-Prefix",
    "X-Forwarded-Server",
    "X-Forwarded-Uri",
    "X-Forwarded-Method",
    "X-Forwarded-Tls-Client-Cert",
    "X-Forwarded-Tls-Client-Cert-Info",
    "Forwarded",
    "X-Original-Url",
    "X_Forwarded_For",
    "X-Forwarded_Host",
    "X_Forwarded-Tls_Client-Cert_Info",
    "Proxy",
];
/// Traefik removes only the first ones.
const REMOVED_BY_TRAEFIK: usize = 11;

/// Registers the services. The result keeps the real one running.
fn register(store: &str) -> (Nginx, tempfile::TempDir) {
    for (name, routes) in SERVICES {
        echo::register(store, name, echo::service(name), routes);
    }
    let folder = tempfile::tempdir().expect("a folder");
    let files = Nginx::start(folder.path(), FILES, port::free());
    echo::register(
        store,
        "files",
        files.address().port(),
        &["files.example/ password", "files.example/public"],
    );
    (files, folder)
}

fn result(proxy: SocketAddr, request: &str) -> String {
    let words: Vec<&str> = request.split(' ').collect();
    let host = format!("Host: {}", words[0]);
    let login = words.get(2).map(|_| LOGIN);
    let headers: Vec<&str> = login.into_iter().chain([host.as_str()]).collect();
    match echo::send(proxy, words[1], &headers) {
        Ok(received) => format!(
            "{} {} {}",
            received.service,
            received.header("host"),
            received.target
        ),
        Err(status) => status.to_string(),
    }
}

fn assert_table(proxy: SocketAddr, is_traefik: bool) {
    let differences = TABLE.lines().skip(1).filter_map(|line| {
        let cells: Vec<&str> = line.split('|').map(str::trim).collect();
        let expected = if is_traefik && cells[2] != "=" {
            cells[2]
        } else {
            cells[1]
        };
        let found = result(proxy, cells[0]);
        (found != expected).then(|| format!("{}: {found}, not {expected}", cells[0]))
    });
    assert_eq!(differences.collect::<Vec<_>>(), [""; 0]);
    if !is_traefik {
        for padding in [
            "/".repeat(7_000),
            "%252f".repeat(1_400),
            format!("x/%{}2e./", "25".repeat(3_400)),
        ] {
            assert_eq!(
                result(proxy, &format!("site.example /{padding}admin")),
                "400"
            );
        }
    }
    // A proxy either refuses a request line that names another host than the header, or uses it for both purposes.
    let mixed = result(proxy, "b.example http://a.example/");
    assert!(
        ["400", "both a.example /"].contains(&mixed.as_str()),
        "{mixed}"
    );
}

/// The forwarding headers that the stripping route's service receives.
fn forwarding_headers(proxy: SocketAddr, more: &[&str]) -> [String; 6] {
    let received = echo::send(
        proxy,
        "/api/x",
        &[&["Host: site.example:8080"], more].concat(),
    )
    .expect("served");
    [
        "real-ip",
        "forwarded-for",
        "forwarded-host",
        "forwarded-port",
        "forwarded-proto",
        "forwarded-prefix",
    ]
    .map(|name| received.header(&format!("x-{name}")))
}

fn assert_own_headers(proxy: SocketAddr, forged: &[&str]) {
    let forged: Vec<String> = forged
        .iter()
        .map(|name| format!("{name}: forged"))
        .collect();
    let forged: Vec<&str> = forged.iter().map(String::as_str).collect();
    for more in [&[][..], &forged] {
        let expected = [
            "127.0.0.1",
            "127.0.0.1",
            "site.example:8080",
            "8080",
            "http",
            "/api",
        ];
        assert_eq!(forwarding_headers(proxy, more), expected);
        let received =
            echo::send(proxy, "/", &[&["Host: site.example"], more].concat()).expect("served");
        assert!(!format!("{received:?}").contains("forged"), "{received:?}");
        assert_eq!(
            ["x-forwarded-port", "x-forwarded-prefix"].map(|name| received.header(name)),
            ["80", ""]
        );
    }
}

fn table_holds_for(proxy: &str) {
    let mut fixture = Fixture::without_engine(proxy, &["--trusted-proxies", "192.0.2.0/24,::1"]);
    let _files = register(&fixture.store);
    echo::wait_until_served(&fixture.store, fixture.proxy);
    assert_table(fixture.proxy, false);
    assert_own_headers(fixture.proxy, &FORGED);
    let tunnel = [
        "Host: site.example",
        "Upgrade: h2c",
        "Connection: Upgrade, HTTP2-Settings",
        "HTTP2-Settings: ",
    ];
    assert_eq!(
        echo::send(fixture.proxy, "/", &tunnel)
            .expect("served")
            .header("upgrade"),
        ""
    );
    fixture.process.wait_line("/admin/../x", wait::LONG);
    let logged = fixture
        .process
        .lines()
        .into_iter()
        .filter(|line| line.contains("/admin"));
    assert_eq!(logged.count(), 1, "{}", fixture.process.tail());
    fixture.stop();
}

#[test]
fn nginx_and_services_agree_on_host_path_and_sender() {
    table_holds_for("nginx");
}

#[test]
fn haproxy_and_services_agree_on_host_path_and_sender() {
    table_holds_for("haproxy");
}

#[test]
fn forwarding_headers_are_passed_on_only_from_trusted_proxies() {
    let sent = [
        "X-Real-IP: 192.0.2.7",
        "X-Forwarded-For: 192.0.2.7",
        "X-Forwarded-Host: shop.example",
        "X-Forwarded-Port: 443",
        "X-Forwarded-Proto: https",
        "X-Forwarded-Prefix: /v1",
    ];
    for proxy in ["nginx", "haproxy"] {
        for flags in [&[][..], &["--trusted-proxies", "10.0.0.0/8, 127.0.0.1"]] {
            let fixture = Fixture::without_engine(proxy, flags);
            let _files = register(&fixture.store);
            echo::wait_until_served(&fixture.store, fixture.proxy);
            if flags.is_empty() {
                assert_own_headers(fixture.proxy, &FORGED);
            } else {
                let expected = [
                    "192.0.2.7",
                    "192.0.2.7, 127.0.0.1",
                    "shop.example",
                    "443",
                    "https",
                    "/v1/api",
                ];
                assert_eq!(
                    forwarding_headers(fixture.proxy, &sent),
                    expected,
                    "{proxy}"
                );
                let lines = forwarding_headers(
                    fixture.proxy,
                    &["X-Forwarded-For: 192.0.2.1", "X-Forwarded-For: 192.0.2.2"],
                );
                assert_eq!(
                    lines[1].replace('|', ", "),
                    "192.0.2.1, 192.0.2.2, 127.0.0.1",
                    "{proxy}"
                );
                assert_own_headers(fixture.proxy, &["Proxy", "X_Forwarded_For"]);
            }
            fixture.stop();
        }
    }
}

fn table_holds_without_trusted_proxies(kind: Kind) {
    let mut files = None;
    let front = Front::start(kind, false, |store| files = Some(register(store)));
    let is_traefik = kind == Kind::Traefik;
    assert_table(front.plain, is_traefik);
    assert_own_headers(
        front.plain,
        &FORGED[..if is_traefik {
            REMOVED_BY_TRAEFIK
        } else {
            FORGED.len()
        }],
    );
}

#[test]
fn the_shipped_templates_give_the_same_results() {
    table_holds_without_trusted_proxies(Kind::Shipped("nginx"));
    table_holds_without_trusted_proxies(Kind::Shipped("haproxy"));
}

#[test]
fn additions_change_no_result() {
    table_holds_without_trusted_proxies(Kind::Extended("nginx"));
    table_holds_without_trusted_proxies(Kind::Extended("haproxy"));
}

#[test]
fn two_hosts_give_the_same_results() {
    table_holds_without_trusted_proxies(Kind::Fleet("nginx"));
    table_holds_without_trusted_proxies(Kind::Fleet("haproxy"));
}

#[test]
fn peer_nginx_gives_the_same_results() {
    table_holds_without_trusted_proxies(Kind::NewNginx);
}

#[test]
fn traefik_gives_the_reference_results() {
    table_holds_without_trusted_proxies(Kind::Traefik);
}
