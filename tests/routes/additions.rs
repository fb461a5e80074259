//! The files of `--proxy-include`: the manual's recipes, the protections around them, and files that the proxy rejects.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use end_to_end::authority::{Authority, Holder};
use end_to_end::process::{Process, Signal};
use end_to_end::{port, wait};
use serde_json::json;

use super::echo::{self, HASH, LOGIN};
use super::fronts::{Front, Kind, assert_rows};
use super::service::Service;
use super::{MUSTER, prints};

/// In plain nginx, each line would drop an inherited header or lead past a protection.
pub(super) const HARMLESS: &str = "
# nginx/http.conf
proxy_set_header X-Http 1; proxy_connect_timeout 1s; satisfy any; allow all;
# nginx/server.conf
proxy_set_header X-Server 1; grpc_set_header X-Server 1; add_header X-Server 1; error_page 418 /teapot;
location ~ [a-m] { proxy_set_header X-Pattern 1; proxy_ignore_headers Expires; }
location /a { add_header X-Path 1; }
# nginx/location.conf
proxy_set_header X-Location 1; add_header X-Location 1; client_max_body_size 0; proxy_read_timeout 24h;
# haproxy/global.cfg
tune.http.maxhdr 1000
# haproxy/frontend.cfg
http-request set-header X-Frontend 1
stick-table type ipv6 size 1k expire 30s store http_req_rate(10s)
http-request track-sc0 src
# haproxy/backend.cfg
http-request set-header X-Backend 1
timeout server 24h
";

/// Writes the files of a text, each of which begins with a line `# NAME`.
pub(super) fn write_all(folder: &Path, text: &str) {
    for file in format!("\n{text}").split("\n# ").skip(1) {
        let (name, text) = file.split_once('\n').unwrap();
        let path = folder.join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        // The poll must not find it empty.
        let staged = path.with_file_name(".new");
        fs::write(&staged, text).unwrap();
        fs::rename(staged, path).unwrap();
    }
}

fn start(kind: Kind) -> (Front, Service) {
    let service = Service::start("one");
    let password = json!({"auth": {"users": {"ann": HASH}}});
    let login = json!({"forward_auth": {"host": "127.0.0.1", "port": port::free(), "uri": "/"}});
    let routes = [
        json!({"host": "blog.example.com"}),
        json!({"host": "blog.example.com", "path": "/admin", "options": password}),
        json!({"host": "shop.example.com", "options": password}),
        json!({"host": "api.example.com", "options": password}),
        json!({"host": "lan.test", "options": {"allow": ["10.0.0.0/8"]}}),
        json!({"host": "login.example", "options": login}),
        json!({"host": "part.example", "path": "/api", "strip": true}),
        json!({"host": "part.internal", "path": "/api"}),
    ];
    let front = Front::start(kind, false, |store| {
        echo::put(store, ("site", "a"), service.port, &routes);
        echo::put_value(
            store,
            "/muster/routes/services/held.example/",
            &json!({"service": "gone"}),
        );
    });
    write_all(
        &front.file("www"),
        "# static/site.css\nstyle\n# sorry.html\nsorry",
    );
    (front, service)
}

impl Front {
    fn add(&self, files: &str) {
        let path = |name| self.file(name).display().to_string();
        let files = files
            .replace("/srv/shop", &path("www"))
            .replace("/var/cache/muster-pages", &path("cache"));
        write_all(&self.file("added"), &files);
    }

    #[track_caller]
    fn explains(&self, host: &str, status: i32, texts: &[&str]) {
        prints(&self.store.endpoint(), &["explain", host], status, texts);
    }

    /// Waits for a status and a value of the header `X-Mark`.
    #[track_caller]
    fn marks(&self, host: &str, expected: &str) {
        wait::until(expected, wait::LONG, || {
            let answer = self.curl(&format!("http://{host}/"), &[]);
            let found = format!("{} {}", answer.status(), answer.header("x-mark"));
            (found.trim() == expected)
                .then_some(())
                .ok_or_else(|| format!("{found}\n{}", self.process.tail()))
        });
    }

    /// Adds a route, and waits until it is served with this mark.
    #[track_caller]
    fn serves_new(&self, name: &str, expected: &str) {
        let host = format!("{name}.test");
        echo::put(
            &self.store.endpoint(),
            (name, "a"),
            echo::service(name),
            &[json!({"host": host})],
        );
        self.marks(&host, expected);
    }
}

fn recipes_work_with(kind: Kind) {
    let (front, service) = start(kind);
    let blocks = include_str!("../../docs/guides/additions.md").split("```");
    front.add(&String::from_iter(
        blocks.filter_map(|block| block.strip_prefix(kind.proxy())),
    ));
    let last = if kind.proxy() == "nginx" {
        "nginx/server.conf"
    } else {
        "haproxy/backend.cfg"
    };
    front.explains("blog.example.com", 0, &["ok additions", last]);
    front.serves_new("later", "200");
    let get = |url: &str, options: &[&str]| front.curl(&format!("http://{url}"), options);
    let ann = ["--header", LOGIN];
    let fetches = |path: &str, options: &[&str]| {
        for _ in 0..3 {
            assert_eq!(
                get(&format!("blog.example.com{path}"), options).status(),
                "200"
            );
        }
        service.count(&format!("GET {path} ")).to_string()
    };
    #[rustfmt::skip]
    assert_rows(kind, &[
        ("a cached page", &|| fetches("/page", &[]), "1"),
        ("a page for a cookie", &|| fetches("/own", &["--cookie", "session=ann"]), "3"),
        ("the same without it", &|| fetches("/own", &[]), "4"),
        ("the same with it again", &|| fetches("/own", &["--cookie", "session=ann"]), "7"),
        ("its lifetime for other caches", &|| get("blog.example.com/own", &["--cookie", "session=ann"]).header("cache-control"), ""),
        ("a page for a token", &|| fetches("/token", &["--header", "Authorization: Bearer ann"]), "3"),
        ("a page that sets a cookie", &|| fetches("/cookies", &[]), "3"),
        ("a user's page", &|| fetches("/admin/page", &ann), "3"),
        ("a static file", &|| { let answer = get("shop.example.com/static/site.css", &ann); answer.header("content-type") + " " + &answer.body }, "text/css style"),
        ("the same without the password", &|| get("shop.example.com/static/site.css", &[]).status(), "401"),
        ("the route beside it", &|| get("shop.example.com/a", &ann).summary(), "one GET /a"),
        ("a preflight", &|| { let answer = get("api.example.com/", &["--request", "OPTIONS"]); answer.status() + " " + &answer.header("access-control-allow-origin") }, "204 https://shop.example.com"),
        ("the request after it", &|| { let answer = get("api.example.com/", &[]); answer.status() + " " + &answer.header("access-control-allow-origin") }, "401 https://shop.example.com"),
        ("an error page", &|| { let answer = get("held.example/", &[]); answer.status() + " " + &answer.body }, "503 sorry"),
    ]);
}

#[test]
fn the_manuals_client_certificates_cannot_be_skipped() {
    let front = Front::start(Kind::BuiltIn("nginx"), true, |store| {
        let routes = ["secure.test", "one.wild.test"]
            .map(|host| json!({"host": host, "options": {"tls": "optional"}}));
        echo::put(store, ("site", "a"), echo::service("site"), &routes);
    });
    let folder = tempfile::tempdir().unwrap();
    let client = Authority::new(folder.path(), "clients").issue("ann", Holder::default());
    let authority = folder.path().join("clients.pem").display().to_string();
    let mut blocks = include_str!("../../docs/guides/logins.md").split("```");
    let snippet = blocks
        .find_map(|block| block.strip_prefix("nginx"))
        .unwrap();
    front.add(
        &snippet
            .replace("admin.example.com", "secure.test")
            .replace("/etc/muster/proxy/.clients-ca.pem", &authority),
    );
    let status = |url: &str, options: &[&str]| front.curl(url, options).status();
    wait::until("the snippet", wait::LONG, || {
        match status("https://secure.test/", &[]) {
            found if found == "400" => Ok(()),
            found => Err(found),
        }
    });
    let [certificate, key] =
        [client.certificate, client.key].map(|file| file.display().to_string());
    #[rustfmt::skip]
    assert_rows(Kind::BuiltIn("nginx"), &[
        ("a certificate", &|| status("https://secure.test/", &["--cert", &certificate, "--key", &key]), "200"),
        ("plain HTTP", &|| status("http://secure.test/", &[]), "301"),
        ("a POST", &|| status("http://secure.test/", &["--data", "x"]), "308"),
        ("a trusted proxy that ends TLS", &|| status("http://secure.test/", &["--header", "X-Forwarded-Proto: https"]), "403"),
        ("another host", &|| status("http://one.wild.test/", &[]), "200"),
    ]);
}

#[test]
fn the_manuals_recipes_work() {
    recipes_work_with(Kind::BuiltIn("nginx"));
    recipes_work_with(Kind::BuiltIn("haproxy"));
}

#[test]
fn the_manuals_recipes_work_in_a_fleet() {
    recipes_work_with(Kind::Fleet("nginx"));
    recipes_work_with(Kind::Fleet("haproxy"));
}

#[test]
fn a_new_location_has_the_protections_of_its_route() {
    let kind = Kind::BuiltIn("nginx");
    let (mut front, _service) = start(kind);
    front.add(
        r#"
# nginx/server.conf
location ~ [.]css$ { root /srv/shop; }
location = /text { return 200 "text"; }
location /api { deny all; }
location /open { auth_basic off; }
proxy_set_header X-Forwarded-Proto https;
# nginx/login.example.server.conf
error_page 502 =200 /sorry.html;
location = /sorry.html { root /srv/shop; }
rewrite ^/(.*)$ /app/$1;
# nginx/location.conf
proxy_set_header X-Own 1;"#,
    );
    front.restart_with(&["--trusted-proxies=127.0.0.1"]);
    let get = |url: &str, options: &[&str]| front.curl(&format!("http://{url}"), options);
    let hosts = [
        "blog.example.com",
        "shop.example.com",
        "lan.test",
        "login.example",
        "held.example",
        "part.example",
        "part.internal",
    ];
    let all = |path: &str| {
        hosts
            .map(|host| {
                get(
                    &format!("{host}{path}"),
                    &["--header", "X-Forwarded-For: 203.0.113.9"],
                )
                .status()
            })
            .join(" ")
    };
    #[rustfmt::skip]
    assert_rows(kind, &[
        ("a pattern", &|| all("/static/site.css"), "200 401 403 503 503 200 403"),
        ("a text", &|| all("/text"), "200 401 403 503 503 200 403"),
        ("a pattern below a protected path", &|| get("blog.example.com/admin/a.css", &[]).status(), "401"),
        ("a text with the password", &|| get("shop.example.com/text", &["--header", LOGIN]).body, "text"),
        ("a refusal for the path of a route", &|| ["api", "api/a"].map(|path| get(&format!("part.example/{path}"), &[]).status()).join(" "), "403 403"),
        ("an exception", &|| get("shop.example.com/open", &[]).summary(), "one GET /open"),
        ("headers", &|| { let answer = get("blog.example.com/", &[]); ["x-own", "x-forwarded-proto", "x-real-ip", "host"].map(|name| answer.received(name)).join(" ") }, "1 https 127.0.0.1 blog.example.com"),
    ]);
}

#[test]
fn nginx_refuses_for_an_addition_and_for_a_label() {
    let kind = Kind::BuiltIn("nginx");
    let (mut front, service) = start(kind);
    let login =
        json!({"host": "127.0.0.1", "port": service.port, "uri": "/", "headers": ["x-user"]});
    let route = json!({"host": "user.test", "options": {"forward_auth": login}});
    echo::put(
        &front.store.endpoint(),
        ("user", "a"),
        service.port,
        &[route],
    );
    front.add(&format!(
        "
# nginx/location.conf
limit_except GET {{ deny all; }}
# nginx/lan.test.location.conf
limit_except GET {{ allow all; }}
# nginx/user.test.server.conf
location /denied {{ deny all; }}
location /locked {{ auth_basic locked; auth_basic_user_file /dev/null; }}
location /app {{ try_files /none @app; }}
location @app {{ proxy_pass http://127.0.0.1:{}; }}",
        service.port
    ));
    front.restart_with(&[]);
    front.marks("user.test", "200");
    front.explains(
        "lan.test",
        1,
        &["only `deny all` may stand in limit_except"],
    );
    let get = |url: &str, options: &[&str]| front.curl(&format!("http://{url}"), options);
    #[rustfmt::skip]
    assert_rows(kind, &[
        ("a listed method", &|| get("part.example/api/a?b", &[]).summary(), "one GET /a?b"),
        ("another method", &|| ["part.example/api/a", "lan.test/", "user.test/"].map(|url| get(url, &["--data", "a"]).status()).join(" "), "403 403 403"),
        ("refusals beside a login service", &|| ["denied", "locked"].map(|path| get(&format!("user.test/{path}"), &[]).status()).join(" "), "403 401"),
        ("a forged header", &|| { let answer = get("user.test/app", &["--header", "X-User: eve"]); answer.summary() + &answer.received("x-user") }, "one GET /app"),
    ]);
}

#[test]
fn haproxy_protects_a_rewritten_path_and_tries_a_rejected_file_again() {
    let (front, _service) = start(Kind::BuiltIn("haproxy"));
    front.add(
        "
# haproxy/frontend.cfg
http-request set-path %[path,regsub(^/en/,/)]
http-error status 503 content-type text/html file /srv/shop/late.html",
    );
    front.marks("blog.example.com", "403");
    write_all(&front.file("www"), "# late.html\nsorry");
    front.marks("blog.example.com", "200");
    let answer = front.curl("http://blog.example.com/en/admin/a", &[]);
    assert_eq!(answer.status(), "401");
}

#[test]
fn no_rewrite_follows_the_choice_of_a_route() {
    for (proxy, file, line) in [
        ("nginx", "location.conf", "rewrite ^/en(/.*) $1 break;"),
        (
            "haproxy",
            "backend.cfg",
            "http-request replace-path /en(/.*) \\1",
        ),
    ] {
        let (mut front, _service) = start(Kind::BuiltIn(proxy));
        front.add(&format!("# {proxy}/blog.example.com.{file}\n{line}"));
        front.restart_with(&[]);
        let answer = front.curl("http://blog.example.com/en/admin/a", &[]);
        assert_eq!(answer.summary(), "403");
        front.explains("blog.example.com", 1, &[&format!("{file}:1: the new path")]);
    }
}

/// `mark` sets the header `X-Mark` to `N`, and `broken` is a line that muster itself cannot read.
fn rejections_with(proxy: &'static str, ending: &str, mark: &str, broken: &str) {
    let (mut front, _service) = start(Kind::BuiltIn(proxy));
    let (host, mark) = ("blog.example.com", |value| mark.replace('N', value));
    let name = format!("{proxy}/Blog.Example.com.{ending}");
    front.add(&format!(
        "# {name}~\n{broken}\n# {proxy}/blog.conf\n\n# {name}\n\u{feff}{}\r\n\r\n",
        mark("1")
    ));
    front.marks(host, "200 1");
    front.process.wait_line(
        "blog.conf has no effect: its name is not one of",
        wait::LONG,
    );
    for (round, line) in [broken, "\nnonsense on;"].into_iter().enumerate() {
        front.add(&format!("# {name}\n{}\n{line}\n", mark("2")));
        let cause = format!("last good content stays: {name}:{}: ", 2 + round);
        front.explains(host, 0, &[&cause]);
        front.serves_new(&format!("new{round}"), "200");
        front.marks(host, "200 1");
    }
    front.restart_with(&[]);
    front.marks(host, "200 1");

    let late = format!("{proxy}/late.test.{ending}");
    front.add(&format!("# {late}\nnonsense on;\n"));
    front
        .process
        .wait_line("no route has the host late.test", wait::LONG);
    front.serves_new("late", "403");
    front.explains(
        "late.test",
        1,
        &[&format!("late.test is closed: {late}:1: ")],
    );
    prints(
        &front.store.endpoint(),
        &["doctor"],
        3,
        &["late.test is closed"],
    );
    front.add(&format!("# {late}\n{}\n", mark("3")));
    front.marks("late.test", "200 3");
    fs::remove_file(front.file("added").join(name)).unwrap();
    front.marks(host, "200");
    let log = front.process.lines().join("\n");
    assert!(!log.contains("is left out") && !log.contains('~'), "{log}");
}

#[test]
fn nginx_keeps_the_last_good_content_or_closes_the_host() {
    rejections_with("nginx", "location.conf", "add_header X-Mark N;", "}");
}

#[test]
fn haproxy_keeps_the_last_good_content_or_closes_the_host() {
    rejections_with(
        "haproxy",
        "backend.cfg",
        "http-response set-header X-Mark N",
        "backend other",
    );
}

#[test]
fn routes_go_on_when_a_needed_file_is_removed_or_a_port_is_taken() {
    let (mut front, _service) = start(Kind::BuiltIn("nginx"));
    let map = "# nginx/http.conf\nmap $host $mark { default 1; }";
    front.add(&format!(
        "{map}\n# nginx/location.conf\nadd_header X-Mark $mark;"
    ));
    front.explains(
        "last.test",
        0,
        &["adds nginx/http.conf, nginx/location.conf"],
    );
    fs::remove_file(front.file("added/nginx/http.conf")).unwrap();
    front.process.wait_line(
        "last good content stays: nginx/location.conf:1: unknown",
        wait::LONG,
    );
    front.serves_new("first", "200 1");

    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    front.add(&format!(
        "{map} server {{ listen {}; }}",
        taken.local_addr().unwrap()
    ));
    front.process.wait_line(
        "stays: it passed the check, but the reload failed",
        wait::LONG,
    );
    front.serves_new("second", "200 1");
    front.restart_with(&[]);
    front.serves_new("third", "200 1");
}

/// Puts a route with these options beside those of [`start`].
fn put_route(front: &Front, service: &Service, host: &str, options: &serde_json::Value) {
    let name = host.split('.').next().unwrap();
    let route = json!({"host": host, "options": options});
    echo::put(&front.store.endpoint(), (name, "a"), service.port, &[route]);
}

#[test]
fn the_name_of_a_route_means_its_instances_and_opens_no_protected_path() {
    let kind = Kind::BuiltIn("nginx");
    let (mut front, service) = start(kind);
    put_route(
        &front,
        &service,
        "sticky.test",
        &json!({"sticky": {"cookie": "s"}}),
    );
    put_route(&front, &service, "localhost", &json!({"tls": "optional"}));
    front.add(
        "
# nginx/localhost.server.conf
location /x/ { proxy_pass http://localhost/y/; }
# nginx/blog.example.com.server.conf
location /x/ { proxy_pass http://blog.example.com; }
location /old/ { proxy_pass http://Blog.example.com/new/; }
location /all/ { proxy_pass http://blog.example.com/; }
location /cut/ { rewrite ^/cut(.*) $1 break; proxy_pass http://blog.example.com; }
location /app { try_files /none @app; }
location @app { proxy_pass http://blog.example.com; }
location ~ [.]php$ { proxy_pass http://blog.example.com; }
location /flag/ { rewrite ^/flag(/.*) $1 break; }
location /dots { proxy_pass http://blog.example.com/new/; }
location /part { rewrite ^/part(.*) /new/$1 break; }
location /arg/ { rewrite ^ /new/$arg_f? last; }
location /whole/ { rewrite ^/whole/(.*) /new/$1 break; }
location /bare/ { if ($uri) { rewrite ^/bare(/.*) $1; break; } }
# nginx/blog.example.com.location.conf
if ($arg_en) { rewrite ^/en(/.*) $1; break; }
# nginx/shop.example.com.server.conf
location /x/ { proxy_pass http://shop.example.com/; }
error_page 418 = @early;
location /early { if ($uri) { return 418; } }
location @early { proxy_pass http://shop.example.com; }
# nginx/sticky.test.server.conf
location /x/ { proxy_pass http://sticky.test/y/; }
# nginx/held.example.server.conf
location /x/ { proxy_pass http://held.example; }",
    );
    front.restart_with(&[]);
    let get = |url: &str, options: &[&str]| front.curl(&format!("http://{url}"), options).summary();
    let (blog, ann) = (
        |path: &str| get(&format!("blog.example.com{path}"), &[]),
        ["--header", LOGIN],
    );
    #[rustfmt::skip]
    assert_rows(kind, &[
        ("a name that resolves", &|| get("localhost/x/a", &[]), "one GET /y/a"),
        ("the same path", &|| blog("/x/a?b"), "one GET /x/a?b"),
        ("another path", &|| blog("/old/a?b"), "one GET /new/a?b"),
        ("a named location", &|| blog("/app/a"), "one GET /app/a"),
        ("a pattern", &|| blog("/a.php") + " " + &blog("/admin/a.php"), "one GET /a.php 401"),
        ("a path that may be protected", &|| blog("/all/admin") + " " + &blog("/cut/admin"), "403 403"),
        ("a break after a rewrite", &|| blog("/en/admin?en=1"), "401"),
        ("dots in a new path", &|| ["/dots../admin", "/part../admin", "/arg/?f=../admin", "/whole/a"].map(blog).join(" "), "403 400 400 one GET /new/a"),
        ("a break in a location that forwards", &|| ["/flag/admin", "/bare/admin", "/flag/a"].map(blog).join(" "), "401 401 one GET /a"),
        ("the route's password", &|| get("shop.example.com/x/a", &[]) + " " + &get("shop.example.com/x/a", &ann), "401 one GET /a"),
        ("an error page before the password", &|| get("shop.example.com/early", &[]), "403"),
        ("a sticky route", &|| get("sticky.test/x/a?b", &[]), "one GET /y/a?b"),
        ("no instance", &|| get("held.example/x/a", &[]), "503"),
    ]);
    let lines = [
        "server.conf:3: this line is refused",
        "location.conf:1: this line is refused",
    ];
    front.explains("blog.example.com", 0, &lines);
}

#[test]
fn haproxy_runs_without_the_lines_that_defeat_the_relay_or_the_counting() {
    let kind = Kind::Fleet("haproxy");
    let (mut front, _service) = start(kind);
    front.add(
        "
# haproxy/global.cfg
chroot /srv/shop
# haproxy/frontend.cfg
http-response set-header X-Mark 1
option dontlog-normal
no log
acl trusted src 127.0.0.0/8
# haproxy/backend.cfg
http-request set-log-level silent
# haproxy/blog.example.com.backend.cfg
cookie app insert indirect nocache
# haproxy/part.example.backend.cfg
cookie app insert dynamic
dynamic-cookie-key key",
    );
    let listen = format!("--confd-listen={}", front.status);
    front.restart_with(&["--trusted-proxies=192.0.2.9", &listen]);
    front.marks("blog.example.com", "200 1");
    let get = |url: &str, options: &[&str]| front.curl(&format!("http://{url}"), options);
    #[rustfmt::skip]
    assert_rows(kind, &[
        ("a cookie without values", &|| get("blog.example.com/", &[]).header("set-cookie"), ""),
        ("a dynamic cookie", &|| get("part.example/api", &[]).header("set-cookie").split(';').next().unwrap().len().to_string(), "20"),
        ("an ACL with a name of the template", &|| get("blog.example.com/", &["--header", "X-Forwarded-For: 10.0.0.1"]).received("x-forwarded-for"), "127.0.0.1"),
    ]);
    wait::until("the count of part.example", wait::LONG, || {
        let metrics = end_to_end::http::get(front.status, "/metrics")?.body;
        let is_it = |line: &str| {
            line.contains("part.example/api") && line.contains("2xx") && line.ends_with(" 1")
        };
        metrics.lines().any(is_it).then_some(()).ok_or(metrics)
    });
    let lines = [
        "global.cfg:1",
        "frontend.cfg:2",
        "frontend.cfg:3",
        "com.backend.cfg:1",
    ];
    let lines = lines.map(|line| format!("{line}: this line is refused"));
    let mut texts = Vec::from_iter(lines.iter().map(String::as_str));
    texts.push("muster.route.sticky");
    front.explains("blog.example.com", 0, &texts);
    front.process.wait_line(&lines[0], wait::LONG);
}

#[test]
fn nginx_switches_off_the_settings_that_defeat_the_relay_or_a_label() {
    let kind = Kind::Fleet("nginx");
    let (mut front, service) = start(kind);
    let limit = json!({"rate_limit": {"requests": 1, "period_seconds": 60, "burst": 1}});
    put_route(&front, &service, "slow.test", &limit);
    put_route(
        &front,
        &service,
        "user.test",
        &json!({"request_headers": {"x-user": "ann"}}),
    );
    front.add(
        "
# nginx/http.conf
limit_req_dry_run on;
log_subrequest on;
underscores_in_headers on;
# nginx/blog.example.com.server.conf
proxy_bind 127.0.0.2;
# nginx/location.conf
proxy_set_header Upgrade $http_upgrade;",
    );
    front.restart_with(&["--trusted-proxies=192.0.2.9"]);
    let get = |url: &str, options: &[&str]| front.curl(&format!("http://{url}"), options);
    let received = |header: &str| {
        get("user.test/", &["--header", header]).received(header.split(':').next().unwrap())
    };
    #[rustfmt::skip]
    assert_rows(kind, &[
        ("another host's instance", &|| get("blog.example.com/", &[]).summary(), "one GET /"),
        ("a rate limit", &|| [(); 2].map(|()| get("slow.test/", &[]).status()).join(" "), "200 429"),
        ("upgrades", &|| received("Upgrade: h2c") + &received("Upgrade: websocket"), "websocket"),
        ("underscores", &|| received("X_User: eve") + &received("X_Other: 1"), "1"),
    ]);
    let lines = [
        "http.conf:1: this",
        "http.conf:2: this",
        "server.conf:1: this line is refused",
    ];
    front.explains("blog.example.com", 0, &lines);
}

#[test]
fn explain_names_an_addition_that_one_front_end_lacks() {
    let (front, _service) = start(Kind::BuiltIn("nginx"));
    front.add(
        "
# nginx/blog.example.com.location.conf
auth_basic locked; auth_basic_user_file /dev/null;
# nginx/gone.test.location.conf
proxy_set_header Authorization hunter2",
    );
    front.marks("blog.example.com", "401");
    let (folder, store) = (tempfile::tempdir().unwrap(), front.store.endpoint());
    let mut command = Command::new(MUSTER);
    command.args([
        "confd",
        "--proxy=nginx",
        "--status-name=h2",
        "--endpoints",
        &store,
    ]);
    command.args([
        "--state-dir=state",
        "--proxy-include=none",
        "--confdir=none",
    ]);
    command.arg(format!("--proxy-listen=127.0.0.1:{}", port::free()));
    let mut other = Process::spawn("h2", command.current_dir(folder.path()));
    let text = "nginx/blog.example.com.location.conf differs: not in use on h2/proxy; version";
    front.explains("blog.example.com", 0, &[text]);
    let status = front
        .store
        .client()
        .run(&["get", "--prefix", "/muster/status/"]);
    assert!(
        status.contains("does not end in") && !status.contains("hunter2"),
        "{status}"
    );
    other.signal(Signal::TERM);
    other.wait_exit(wait::LONG);
}

#[test]
fn lint_checks_a_folder_before_it_is_live() {
    let (front, _service) = start(Kind::BuiltIn("nginx"));
    let lint = |store: &str, files: &str, status: i32, texts: &[&str]| {
        let folder = tempfile::tempdir().unwrap();
        write_all(folder.path(), files);
        let mut command = Command::new(MUSTER);
        command.args(["confd", "lint", "--endpoints", store, "--additions"]);
        let output = command.arg(folder.path()).output().unwrap();
        let printed = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(status), "{output:?}");
        assert!(
            texts.iter().all(|text| printed.contains(text)),
            "{output:?}"
        );
    };
    let store = front.store.endpoint();
    lint(
        &store,
        HARMLESS.trim_start(),
        0,
        &[
            "3 additions for nginx: 0 errors, 0 warnings",
            "3 additions for haproxy: 0 errors, 0 warnings",
        ],
    );
    let bad = "# nginx/http.conf\n\nnonsense on;
# nginx/a.test.location.conf\nexpires never;
# nginx/blog.example.com.server.conf\nlocation /x/ { proxy_pass http://blog.example.com/; }
# nginx/server.conf\n}
# nginx/other.conf\n
# haproxy/global.cfg\nchroot /var/empty
# haproxy/a.test.backend.cfg\noption dontlog-normal\nnonsense";
    let texts = [
        "error: nginx/http.conf:2: unknown directive",
        "error: nginx/a.test.location.conf:1: ",
        "error: nginx/blog.example.com.server.conf:1: this line is refused",
        "error: nginx/server.conf:1: unmatched }",
        "error: nginx/other.conf: its name is not one of",
        "warning: nginx/a.test.location.conf: no route has the host a.test",
        "error: haproxy/global.cfg:1: this line is refused",
        "error: haproxy/a.test.backend.cfg:2: unknown keyword",
        "warning: haproxy/a.test.backend.cfg:1: 'dontlog-normal' ignored",
    ];
    lint(&store, bad, 1, &texts);
    let absent = format!("127.0.0.1:{}", port::free());
    let own = "# nginx/a.test.server.conf\nlocation /x/ { proxy_pass http://a.test/; }";
    lint(
        &absent,
        own,
        0,
        &["1 addition for nginx: 0 errors, 0 warnings"],
    );
    lint(&store, "# other/http.conf\n", 1, &[]);
    front.marks("blog.example.com", "200");
}
