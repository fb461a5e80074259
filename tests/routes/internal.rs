//! Private names answer only loopback and private clients.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::net::Net;
use end_to_end::process::Process;
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, port, programs, wait};
use serde_json::{Value, json};

use super::fronts::{Front, Kind, assert_rows};
use super::{Fixture, MUSTER, echo, prints};

const PUBLIC: &str = "203.0.113.9";

fn start(kind: Kind) -> Front {
    let with = |host: &str, options: Value| json!({"host": host, "options": options});
    let hosts = "api.internal api.localhost api.muster.internal nas.home.arpa *.wild.internal shop.test admin.corp shop.example";
    let mut routes = Vec::from_iter(hosts.split(' ').map(|host| json!({"host": host})));
    routes.extend([
        json!({"host": "own.wild.internal", "path": "/api"}),
        with(
            "lan.example",
            json!({"allow": ["127.0.0.0/8", "10.0.0.0/8"]}),
        ),
        with("open.internal", json!({"allow": ["0.0.0.0/0"]})),
        with(
            "ann.internal",
            json!({"auth": {"users": {"ann": echo::HASH}}}),
        ),
    ]);
    Front::start(kind, true, |store| {
        echo::put(store, ("api", "a"), echo::service("api"), &routes);
        echo::register(store, "any", echo::service("any"), &["_/health"]);
    })
}

/// The status for a client behind a trusted proxy.
fn status(proxy: SocketAddr, client: &str, address: &str) -> String {
    let (host, path) = address.split_once('/').unwrap_or((address, ""));
    let headers = [
        &*format!("Host: {host}"),
        &*format!("X-Forwarded-For: {client}"),
    ]
    .join("\r\n");
    let found = echo::send(proxy, &format!("/{path}"), &[&headers]);
    found.err().unwrap_or(200).to_string()
}

#[rustfmt::skip]
fn limits_internal_names(kind: Kind) {
    let front = start(kind);
    let all = |clients: &str, addresses: &str| {
        let pairs = clients.split(' ').flat_map(|client| addresses.split(' ').map(move |address| (client, address)));
        let mut found = Vec::from_iter(pairs.map(|(client, address)| status(front.plain, client, address)));
        found.dedup();
        found.join(" ")
    };
    let balanced = |client: &str| {
        let text = format!("PROXY TCP4 {client} 127.0.0.1 1 80\r\nGET / HTTP/1.1\r\nHost: api.internal\r\nX-Forwarded-For: 10.0.0.1\r\nConnection: close\r\n\r\n");
        http::request(front.balanced, &text).unwrap().status.to_string()
    };
    let unlisted = |header: &str, hosts: &str| {
        let ask = |host| front.curl(&format!("http://{host}/"), &["--interface", "127.0.0.2", "--header", header]).status();
        hosts.split(' ').map(ask).collect::<Vec<_>>().join(" ")
    };
    let kinds = "api.internal lan.example open.internal shop.example";
    let internal = "api.internal API.Internal.:80 api.localhost api.muster.internal nas.home.arpa a.wild.internal own.wild.internal own.wild.internal/api shop.test";
    assert_rows(kind, &[
        ("public clients", &|| all("203.0.113.9 100.128.0.1 172.32.0.1 2001:db8::1 2002:a00:1::1 10.0.0.1,203.0.113.9", internal), "403"),
        ("private clients", &|| all("127.0.0.2 10.1.2.3 172.17.0.2 192.168.1.5 100.64.0.1 169.254.1.1 ::1 fd00::1 fe80::1", internal), "200"),
        ("a client on this host", &|| front.curl("http://api.internal/", &[]).status(), "200"),
        ("a public client with the PROXY protocol", &|| balanced(PUBLIC), "403"),
        ("a private one", &|| balanced("10.0.0.7"), "200"),
        ("an unlisted sender without the headers", &|| unlisted("Accept: */*", kinds), "200 200 200 200"),
        ("an unlisted load balancer", &|| unlisted("X-Forwarded-For: 10.0.0.1, 203.0.113.9", kinds), "403 403 200 200"),
        ("the same with X-Real-IP", &|| unlisted("X-Real-IP: 2001:db8::1", kinds), "403 403 200 200"),
        ("the same with Forwarded", &|| unlisted("Forwarded: for=203.0.113.9", kinds), "403 403 200 200"),
        ("a container that passes private clients on", &|| unlisted("X-Forwarded-For: 192.168.1.5, ::ffff:172.17.0.2,::1", kinds), "200 403 200 200"),
        ("an unlisted load balancer before a trusted one", &|| all("203.0.113.9,10.0.0.5", "api.internal lan.example"), "403"),
        ("a listed client behind a trusted proxy", &|| all("10.0.0.5", "lan.example"), "200"),
        ("a route with a password", &|| all(PUBLIC, "ann.internal"), "403"),
        ("a route with its own list", &|| all(PUBLIC, "open.internal"), "200"),
        ("another name of the service", &|| all(PUBLIC, "shop.example"), "200"),
        ("a route for every host", &|| all(PUBLIC, "unknown.internal/health"), "200"),
    ]);
}

#[test]
fn built_in_proxies_limit_internal_names() {
    limits_internal_names(Kind::BuiltIn("nginx"));
    limits_internal_names(Kind::BuiltIn("haproxy"));
}

#[test]
fn the_front_end_limits_internal_names_of_another_host() {
    limits_internal_names(Kind::Fleet("nginx"));
    limits_internal_names(Kind::Fleet("haproxy"));
}

#[test]
fn a_flag_admits_further_clients_and_the_commands_name_them() {
    let mut front = start(Kind::BuiltIn("nginx"));
    let store = front.store.endpoint();
    let limited = "only to loopback and private networks by";
    prints(&store, &["routes", "api.internal"], 0, &[limited]);
    assert_eq!(status(front.plain, PUBLIC, "admin.corp"), "200");
    let networks = format!("{PUBLIC},127.0.0.2");
    front.restart_with(&["--private-networks", &networks, "--private-domains", "corp"]);
    let found =
        ["203.0.113.10", "10.0.0.1"].map(|client| status(front.plain, client, "admin.corp"));
    assert_eq!(found, ["403", "200"]);
    prints(&store, &["routes", "admin.corp"], 0, &[limited]);
    let found = ["127.0.0.2", "127.0.0.3"].map(|sender| {
        let options = [
            "--interface",
            sender,
            "--header",
            "X-Forwarded-For: 198.51.100.1",
        ];
        front.curl("http://api.internal/", &options).status()
    });
    assert_eq!(found, ["200", "403"]);
    let found = [PUBLIC, "203.0.113.10", "10.0.0.1"]
        .map(|client| status(front.plain, client, "api.internal"));
    assert_eq!(found, ["200", "403", "200"]);
    let step = ["ok allow", "only to 10.0.0.0/8", "203.0.113.9/32"];
    prints(&store, &["explain", "api.internal"], 0, &step);

    let mut front = start(Kind::BuiltIn("haproxy"));
    let store = front.store.endpoint();
    front.restart_with(&["--private-networks", "all"]);
    assert_eq!(status(front.plain, PUBLIC, "api.internal"), "200");
    prints(&store, &["routes", "api.internal"], 0, &["to every client"]);
    prints(&store, &["explain", "api.internal"], 0, &["note allow"]);
}

/// Renders a shipped template with these variables over its own, and runs its proxy.
pub(super) fn run_template(name: &str, vars: &Value, store: &Store, folder: &Confdir) -> Process {
    let (shipped, home) = (
        programs::source().join("templates").join(name),
        folder.path(),
    );
    let read = |file: &str| std::fs::read_to_string(shipped.join(file)).unwrap();
    let own: Value = serde_yaml::from_str(&read(&format!("{name}.yaml"))).unwrap();
    let (src, dest) = (own["src"].as_str().unwrap(), home.join("proxy.conf"));
    let mut resource = json!({"src": src, "dest": dest, "keys": own["keys"], "vars": own["vars"]});
    let common = json!({"user": "", "group": "", "stats_socket": "", "pid": home.join("pid"), "temp_dir": home,
        "error_log": "stderr", "access_log": if name == "nginx" { "off" } else { "" }, "maxconn": 100, "trusted_proxies": ["127.0.0.1"]});
    for (name, value) in [&common, vars]
        .iter()
        .flat_map(|all| all.as_object().unwrap())
    {
        resource["vars"][name] = value.clone();
    }
    folder.write(&format!("templates/{src}"), &read(src));
    folder.write("conf.d/front.yaml", &resource.to_string());
    let once = Agent::confd(MUSTER, home, &store.endpoint()).with(&["--onetime"]);
    let output = once.command().output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let (program, flags) = match name {
        "nginx" => (
            "nginx",
            &[
                "-e",
                "stderr",
                "-g",
                "daemon off; master_process off;",
                "-c",
            ][..],
        ),
        _ => ("haproxy", &["-db", "-f"][..]),
    };
    Process::spawn(name, Command::new(program).args(flags).arg(dest))
}

#[test]
fn a_fixed_internal_name_is_limited_and_the_public_name_of_its_service_is_not() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    echo::register(&store.endpoint(), "web", echo::service("web"), &[]);
    let routes = ["web.internal", "web.example"]
        .map(|host| json!({"host": host, "path": "/", "service": "web"}));
    // Without a name server, `haproxy-dns` has no instances.
    for (name, served) in [("nginx", "200"), ("haproxy", "200"), ("haproxy-dns", "503")] {
        let proxy = SocketAddr::from(([127, 0, 0, 1], port::free()));
        let dns = format!("127.0.0.1:{}", port::free());
        let (vars, folder) = (
            json!({"listen": proxy, "routes": routes, "dns": dns}),
            Confdir::new(),
        );
        let process = run_template(name, &vars, &store, &folder);
        wait::until("the proxy", wait::LONG, || {
            http::get(proxy, "/").map_err(|_| process.tail())
        });
        let asked = [
            (PUBLIC, "web.internal"),
            ("10.0.0.1", "web.internal"),
            (PUBLIC, "web.example"),
        ];
        let found = asked.map(|(client, host)| status(proxy, client, host));
        assert_eq!(found, ["403", served, served], "{name}");
        if name == "haproxy-dns" {
            assert_eq!(status(proxy, PUBLIC, "web.localhost"), "403");
        }
    }
}

#[test]
fn a_connection_from_a_public_address_is_refused_whatever_it_claims() {
    let net = Net::new(1);
    let run = |line: &str| {
        let mut command = net.command(0, Path::new("env"));
        let output = command.args(line.split(' ')).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    run(&format!("ip address add {PUBLIC}/32 dev lo"));
    for proxy in ["nginx", "haproxy"] {
        let data = tempfile::tempdir().unwrap();
        let mut command = net.command(0, Path::new(MUSTER));
        command.args([
            "up",
            "--without=registrator",
            "--proxy-listen=127.0.0.1:80",
            "--proxy",
            proxy,
        ]);
        let mut up = Process::spawn("muster up", command.arg("--data-dir").arg(data.path()));
        up.wait_line("muster is up", wait::LONG);
        run(&format!(
            "{MUSTER} ctl put /muster/routes/services/api.internal/ {{\"service\":\"api\"}}"
        ));
        let ask = |source: &str, client: &str| {
            let headers = format!("-HHost:api.internal -HX-Forwarded-For:{client}");
            run(&format!(
                "curl -so/dev/null -w%{{http_code}} --noproxy * --interface {source} {headers} 127.0.0.1"
            ))
        };
        let found = wait::try_until("the route", wait::LONG, || {
            let found = [
                ask("127.0.0.1", "10.0.0.1"),
                ask(PUBLIC, "10.0.0.1"),
                ask("127.0.0.1", PUBLIC),
            ];
            (found == ["503", "403", "403"])
                .then_some(())
                .ok_or(format!("{found:?}"))
        });
        up.signal(end_to_end::process::Signal::TERM);
        up.wait_exit(wait::LONG);
        assert!(found.is_ok(), "{proxy}: {found:?}");
    }
}

#[test]
fn doctor_and_explain_name_a_container_that_passes_on_a_public_client() {
    for proxy in ["nginx", "haproxy"] {
        let fixture = Fixture::without_engine(proxy, &[]);
        let (endpoint, listen) = (fixture.store.clone(), fixture.proxy);
        let ask = |sender: &str, host: &str, client: &str| {
            let mut curl = Command::new("curl");
            curl.args([
                "-so/dev/null",
                "-w%{http_code}",
                "--noproxy",
                "*",
                "--interface",
                sender,
            ]);
            curl.args([
                format!("-HHost:{host}"),
                format!("-HX-Forwarded-For:{client}"),
                listen.to_string(),
            ]);
            String::from_utf8(curl.output().unwrap().stdout).unwrap()
        };
        let mut front = echo::record(
            ("front", "a"),
            echo::service("front"),
            &[json!({"host": "shop.example"})],
        );
        front["container"] =
            json!({"id": "c", "name": "front-1", "image": "i", "port": 80, "started_at": ""});
        front["addresses"] = json!(
            ["127.0.0.1", "127.0.0.2"].map(|address| json!({"address": address, "family": "ipv4"}))
        );
        echo::put_value(&endpoint, "/services/front/a", &front);
        echo::register(&endpoint, "api", echo::service("api"), &["api.internal/"]);
        wait::until("the route", wait::LONG, || {
            let status = ask("127.0.0.2", "api.internal", "10.0.0.1");
            (status == "200").then_some(()).ok_or(status)
        });

        // A sender that the proxy does not serve may be a tunnel.
        assert_eq!(ask("127.0.0.2", "shop.example", PUBLIC), "200");
        assert_eq!(ask("127.0.0.3", "api.internal", PUBLIC), "403");
        let texts = ["note caller", "answers 403 to 127.0.0.3"];
        prints(&endpoint, &["explain", "api.internal"], 0, &texts);

        assert_eq!(ask("127.0.0.2", "api.internal", PUBLIC), "403");
        let line = r#"proxy_set_header X-Forwarded-For ""; proxy_set_header X-Real-IP "";"#;
        let texts = ["answers 403 to the container front-1 (127.0.0.2)", line];
        prints(&endpoint, &["explain", "api.internal"], 1, &texts);
        prints(&endpoint, &["doctor"], 1, &texts);
        let manual = std::fs::read_to_string(programs::source().join("docs/guides/routes.md"));
        assert!(manual.unwrap().contains(line));
        fixture.stop();
    }
}
