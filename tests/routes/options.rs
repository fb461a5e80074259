//! The options of a route and the settings of a front end, as nginx and haproxy enforce them. Traefik is the reference.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use end_to_end::{http, port, wait};
use serde_json::{Value, json};

use super::echo::{self, HASH, LOGIN};
use super::fronts::{Front, Kind, UNAVAILABLE_PAGE, assert_rows};
use super::service::Service;

/// curl's options for a client at another address.
const STRANGER: [&str; 2] = ["--interface", "127.0.0.2"];

fn route(address: &str, options: &Value) -> Value {
    let (host, path) = address.split_at(address.find('/').unwrap());
    json!({"host": host, "path": path, "options": options})
}

/// Returns the front end and the login service.
fn start(kind: Kind, is_configured: bool) -> (Front, Service) {
    let [one, two, login] = ["one", "two", "login"].map(Service::start);
    let ask = |host: &str, port: u16| json!({"host": host, "port": port, "uri": "/verify", "headers": ["remote-user", "remote-groups"]});
    let asked = ask("127.0.0.1", login.port);
    let limit = json!({"requests": 1, "period_seconds": 60, "burst": 3});
    let routes = [
        route("open.test/", &json!({})),
        route("open.test/inner", &json!({"allow": ["10.0.0.0/8"]})),
        route(
            "near.test/",
            &json!({"allow": ["127.0.0.1/32", "192.0.2.0/24", "::1/128"]}),
        ),
        route(
            "www.test/",
            &json!({"redirect": {"to": "https://bare.test", "keep": "all", "permanent": true}}),
        ),
        route(
            "open.test/old/",
            &json!({"redirect": {"to": "/new/", "keep": "rest"}}),
        ),
        route(
            "open.test/dav",
            &json!({"redirect": {"to": "//other.test/a%20b?c#d"}}),
        ),
        route(
            "open.test/moved",
            &json!({"redirect": {"to": "https://other.test/", "keep": "rest"}}),
        ),
        route(
            "six.test/",
            &json!({"allow": ["::/0", "255.255.255.255/32"]}),
        ),
        route(
            "grouped.test/",
            &json!({"forward_auth": {"host": "127.0.0.1", "port": login.port, "uri": "/verify", "request_headers": {"x-group": "staff"}}, "request_headers": {"x-group": "staff"}}),
        ),
        route("below.test/", &json!({"prefix": "/public"})),
        route("app.test/", &json!({"prefix": "/app"})),
        route(
            "app.test/admin",
            &json!({"prefix": "/app", "auth": {"users": {"ann": HASH}}}),
        ),
        json!({"host": "open.test", "path": "/api", "strip": true, "options": {"prefix": "/v2"}}),
        route("limited.test/", &json!({"rate_limit": limit})),
        route("packed.test/", &json!({"compress": true})),
        route(
            "set.test/",
            &json!({"request_headers": {"x-role": "guest"}}),
        ),
        route("members.test/", &json!({"forward_auth": asked})),
        route(
            "named.test/",
            &json!({"forward_auth": ask("login", login.port)}),
        ),
        route(
            "twice.test/",
            &json!({"forward_auth": asked, "auth": {"users": {"ann": HASH}}}),
        ),
        route(
            "inside.test/",
            &json!({"forward_auth": asked, "allow": ["10.0.0.0/8"]}),
        ),
        route(
            "down.test/",
            &json!({"forward_auth": ask("127.0.0.1", port::free())}),
        ),
        route("absent.test/", &json!({"forward_auth": ask("absent", 80)})),
    ];
    let front = Front::start(kind, is_configured, |store| {
        echo::put(store, ("site", "a"), one.port, &routes);
        echo::put(store, ("login", "a"), login.port, &[]);
        let sticky = [route(
            "sticky.test/",
            &json!({"sticky": {"cookie": "my-seat", "http_only": true}}),
        )];
        for (instance, service) in [("a", &one), ("b", &two)] {
            echo::put(store, ("sticky", instance), service.port, &sticky);
        }
        echo::put_value(
            store,
            "/muster/routes/services/held.test/",
            &json!({"service": "gone"}),
        );
    });
    (front, login)
}

/// The number of instances that answer a client with the cookie that it was given, and the cookie's attributes.
fn sticky(front: &Front) -> String {
    let first = front.curl(
        "http://sticky.test/",
        &["--cookie", "my-seat=0123456789abcdef"],
    );
    let set = first.header("set-cookie").to_lowercase();
    let (cookie, attributes) = set.split_once("; ").unwrap_or_default();
    let cookies = format!("other=1; {cookie}");
    let later = (0..8).map(|_| front.curl("http://sticky.test/", &["--cookie", &cookies]));
    let later = later.map(|answer| answer.summary() + &answer.header("set-cookie"));
    let answers: BTreeSet<String> = later.chain([first.summary()]).collect();
    format!("{} {attributes}", answers.len())
}

fn options_hold_for(kind: Kind) {
    let (front, login) = start(kind, false);
    let get = |url: &str, options: &[&str]| front.curl(&format!("http://{url}"), options);
    let ann = ["--cookie", "session=ann"];
    let encoding = |url: &str| {
        format!(
            "{:?}",
            get(url, &["--compressed"])
                .header("content-encoding")
                .is_empty()
        )
    };
    #[rustfmt::skip]
    assert_rows(kind, &[
        ("a listed address", &|| get("near.test/", &[]).summary(), "one GET /"),
        ("another address", &|| get("near.test/", &STRANGER).summary(), "403"),
        ("a list of the other family", &|| get("six.test/", &[]).summary(), "403"),
        ("a forged address", &|| get("open.test/inner", &["--header", "X-Forwarded-For: 10.0.0.1"]).summary(), "403"),
        ("another spelling of a restricted path", &|| get("open.test/INNER", &[]).summary(), "400 | = | one GET /INNER"),
        ("an added prefix", &|| get("below.test/a%20b?c=%2F", &[]).summary(), "one GET /public/a%20b?c=%2F"),
        ("a replaced prefix", &|| get("open.test/api/a?b", &[]).summary(), "one GET /v2/a?b"),
        ("the same without a rest", &|| get("open.test/api?b", &[]).summary(), "one GET /v2/?b | = | one GET /v2?b"),
        ("ways out of a prefix", &|| ["a/../x", "%2e%2e/x", "..;/x", "%252e%252e/x", "..%5cx"].map(|path| get(&format!("below.test/{path}"), &[]).status()).join(" "), "400 400 400 400 400 | = | -"),
        ("a protected path below a prefix", &|| ["admin", "ADMIN", "/admin"].map(|path| get(&format!("app.test/{path}"), &[]).status()).join(" "), "401 400 400 | = | -"),
        ("a redirect that keeps the path", &|| get("www.test/a%2Fb?c", &[]).summary(), "301 https://bare.test/a%2Fb?c"),
        ("the same for a POST", &|| get("www.test/a", &["--data", "x"]).summary(), "308 https://bare.test/a"),
        ("a redirect that keeps the rest", &|| get("open.test/old/a?b", &[]).summary(), "302 http://open.test/new/a?b"),
        ("the same without a rest", &|| get("open.test/old/", &["--data", "x"]).summary(), "307 http://open.test/new/"),
        ("a rest that begins with a slash", &|| get("open.test/moved/a", &[]).summary(), "302 https://other.test/a | = | -"),
        ("a fixed redirect", &|| get("open.test/dav/a", &[]).summary(), "302 http://other.test/a%20b?c#d"),
        ("a burst, and then another client", &|| {
            let clients = [&[][..], &[], &[], &[], &STRANGER];
            clients.map(|options| get("limited.test/", options).status()).join(" ")
        }, "200 200 200 429 200"),
        ("text is uncompressed, without and with the option", &|| encoding("open.test/text") + " " + &encoding("packed.test/text"), "true false"),
        ("a sticky client", &|| sticky(&front), "1 path=/; httponly"),
        ("another spelling of a header that the route sets", &|| {
            let answer = get("set.test/", &["--header", "X_Role: admin", "--header", "X-Role: admin"]);
            answer.received("x-role") + &answer.received("x_role")
        }, "guest | = | guestadmin"),
        ("a held route", &|| { let answer = get("held.test/", &[]); answer.status() + " " + &answer.header("retry-after") }, "503 5 | = | -"),
        ("a member", &|| get("members.test/a", &ann).summary(), "one GET /a | 403 | one GET /a"),
        ("a member's upload", &|| get("members.test/a", &[&ann[..], &["--request", "PUT", "--data", "x"]].concat()).summary(), "one PUT /a | 403 | one PUT /a"),
        ("a login service by its name", &|| get("named.test/", &ann).summary(), "one GET / | 403 | one GET /"),
        ("a member's headers, with forged ones", &|| {
            let forged = ["--header", "Remote-User: root", "--header", "Remote-Groups: root"];
            let answer = get("members.test/", &[&ann[..], &forged].concat());
            ["remote-user", "remote-groups", "remote-secret"].map(|name| answer.received(name)).concat()
        }, "ann | - | ann"),
        ("a forged header with an underscore", &|| get("members.test/", &[&ann[..], &["--header", "Remote_User: root"]].concat()).received("remote_user").len().to_string(), "0 | - | 4"),
        ("a stranger", &|| {
            let before = login.count("GET /verify");
            let answer = get("members.test/a?b", &["--request", "PUT", "--data", "x", "--header", "X-Forwarded-Uri: /forged"]);
            let asked = ["method", "proto", "host", "uri", "for"].map(|name| answer.received(&format!("x-forwarded-{name}")));
            format!("{} {} {} asked {}", answer.summary(), answer.header("set-cookie"), asked.join(" "), login.count("GET /verify") - before)
        }, "302 https://login.test/?next=1 a=1|b=2 PUT http members.test /a?b 127.0.0.1 asked 1 | - | 302 https://login.test/?next=1 a=1|b=2 PUT http members.test /a?b 127.0.0.1 asked 1"),
        ("a stranger's upload is refused before it has arrived", &|| {
            let options = ["--max-time", "10", "--header", "Content-Length: 1000000000", "--header", "Expect:", "--data", "x"];
            get("members.test/", &options).status()
        }, "302 | 403 | -"),
        ("a header that is set for the login service", &|| get("grouped.test/", &["--header", "X-Group: admin"]).received("x-group"), "staff | - | staff"),
        ("a refusal's body", &|| { let answer = get("members.test/", &["--cookie", "session=banned"]); answer.status() + " " + answer.body.lines().next().unwrap() }, "403 login | - | 403 login"),
        ("a challenge", &|| get("members.test/", &["--cookie", "session=basic"]).header("www-authenticate"), "Basic realm=login | - | Basic realm=login"),
        ("a member without and with the password", &|| [&[][..], &["--header", LOGIN]].map(|more| get("twice.test/", &[&ann, more].concat()).status()).join(" "), "401 200 | 403 403 | 401 200"),
        ("a member at another address", &|| get("inside.test/", &ann).summary(), "403"),
        ("a login service that is down", &|| get("down.test/", &ann).summary(), "503 | 403 | 500"),
        ("a login service that is not registered", &|| get("absent.test/", &ann).summary(), "503 | 403 | -"),
    ]);
}

#[test]
fn nginx_enforces_the_options() {
    options_hold_for(Kind::Shipped("nginx"));
    options_hold_for(Kind::BuiltIn("nginx"));
}

#[test]
fn haproxy_enforces_the_options_or_closes_the_route() {
    options_hold_for(Kind::Shipped("haproxy"));
    options_hold_for(Kind::BuiltIn("haproxy"));
}

#[test]
fn the_options_hold_with_additions() {
    options_hold_for(Kind::Extended("nginx"));
    options_hold_for(Kind::Extended("haproxy"));
}

#[test]
fn the_options_hold_between_hosts() {
    options_hold_for(Kind::Fleet("nginx"));
    options_hold_for(Kind::Fleet("haproxy"));
}

#[test]
fn peer_nginx_enforces_the_options() {
    options_hold_for(Kind::NewNginx);
    settings_hold_for(Kind::NewNginx);
}

#[test]
fn peer_traefik_gives_the_reference_results() {
    options_hold_for(Kind::Traefik);
}

/// The status and the client's address as the service sees it, for a request that a load balancer passes on.
fn balanced(address: SocketAddr, client: &str, host: &str) -> String {
    let text = format!(
        "PROXY TCP4 {client} 127.0.0.1 1000 80\r\nGET / HTTP/1.1\r\nHost: {host}\r\nX-Forwarded-For: 192.0.2.99\r\nConnection: close\r\n\r\n"
    );
    let response = http::request(address, &text).unwrap();
    let lines = response.body.lines().map(str::to_lowercase);
    let named = lines.filter_map(|line| Some(line.strip_prefix("x-forwarded-for:")?.to_owned()));
    format!("{}{}", response.status, named.collect::<String>())
}

fn settings_hold_for(kind: Kind) {
    let (front, _login) = start(kind, true);
    let get = |url: &str, options: &[&str]| front.curl(&format!("http://{url}"), options);
    let behind = |clients: &str| {
        get(
            "near.test/",
            &["--header", &format!("X-Forwarded-For: {clients}")],
        )
        .status()
    };
    #[rustfmt::skip]
    assert_rows(kind, &[
        ("a listed client behind a trusted proxy", &|| behind("203.0.113.1, 192.0.2.1, 127.0.0.1"), "200"),
        ("another client that claims a listed address", &|| behind("192.0.2.1, 203.0.113.1"), "403"),
        ("the same behind an entry that is no address", &|| get("open.test/inner", &["--header", "X-Forwarded-For: 10.0.0.1, unknown"]).status(), "403"),
        ("the same without the proxy", &|| get("near.test/", &[&STRANGER[..], &["--header", "X-Forwarded-For: 192.0.2.1"]].concat()).status(), "403"),
        ("a listed client by the PROXY protocol", &|| balanced(front.balanced, "192.0.2.1", "near.test"), "200 192.0.2.1"),
        ("another client by the PROXY protocol", &|| balanced(front.balanced, "203.0.113.1", "near.test"), "403"),
        ("the PROXY protocol from a stranger", &|| {
            let options = [&STRANGER[..], &["--haproxy-protocol"]].concat();
            front.curl_at(front.balanced, "http://near.test/", &options).status()
        }, "403 | none"),
        ("the operator's page", &|| {
            let answer = get("held.test/", &["--data", "x"]);
            [answer.status(), answer.header("retry-after"), answer.header("content-type"), (answer.body == UNAVAILABLE_PAGE).to_string()].join(" ")
        }, "503 5 text/html true"),
        ("compression on every route", &|| get("open.test/text", &["--compressed"]).header("content-encoding"), "gzip"),
        ("a member", &|| get("members.test/", &["--cookie", "session=ann"]).status(), "200 | 403"),
    ]);
    let options = [
        "--user-agent",
        "a \"quoted\" agent",
        "--header",
        "X-Forwarded-For: 192.0.2.7",
    ];
    assert_eq!(get("near.test/logged?a", &options).status(), "200");
    let line = wait::until("the request in the access log", wait::LONG, || {
        let log = std::fs::read_to_string(front.file("access.log")).unwrap_or_default();
        let line = log.lines().find(|line| line.contains("/logged"));
        line.map(str::to_owned).ok_or(log)
    });
    assert!(line.starts_with("192.0.2.7 - - ["), "{line}");
    for part in [
        "] \"GET /logged?a HTTP/1.1\" 200 ",
        " agent\" near.test/ site \"127.0.0.1:",
    ] {
        assert!(line.contains(part), "{line}");
    }
    assert!(!line.contains(" \"quoted"), "{line}");
}

#[test]
fn nginx_follows_the_front_ends_settings() {
    settings_hold_for(Kind::Shipped("nginx"));
    settings_hold_for(Kind::BuiltIn("nginx"));
}

#[test]
fn haproxy_follows_the_front_ends_settings() {
    settings_hold_for(Kind::Shipped("haproxy"));
    settings_hold_for(Kind::BuiltIn("haproxy"));
}
