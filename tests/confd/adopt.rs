//! `confd init --from` under `muster up`, with a real nginx, haproxy and containers that publish only on loopback.
//! `confd/decide/src/adoption/tests.rs` has the rules.

use std::fs::{self, Permissions};
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use end_to_end::docker::{Container, Engine, Spec};
use end_to_end::fake_engine::FakeEngine;
use end_to_end::haproxy::Haproxy;
use end_to_end::nginx::Nginx;
use end_to_end::{http, port, wait, web};

use super::init::run;
use crate::fleet::Host;

const MAIN: &str = "pid nginx.pid;
events {}
http {
  access_log off;
  client_body_temp_path tmp; proxy_temp_path tmp; fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
  include sites/*.conf;
  server { listen 127.0.0.1:PORT; server_name www.test; location / { proxy_pass http://www; } }
}
";

const SITE: &str = "upstream www {
  server ADDRESS max_fails=0; # {{ not a template }}
}
server {
  listen 127.0.0.1:PORT;
  server_name api.test;
  location / {
    include headers;
    proxy_set_header Authorization 'Basic aHVudGVyMg==';
    proxy_pass http://ADDRESS/?api_key=hunter2-hunter2;
  }
  location /other { proxy_pass http://127.0.0.1:1; }
}
";

const HAPROXY: &str = "global
  maxconn 100
defaults
  mode http
  timeout connect 1s
  timeout client 5s
  timeout server 5s
frontend front
  bind 127.0.0.1:PORT
  use_backend api if { hdr(host) -i tcp.test }
backend api
  server one ADDRESS
";

/// A container that only its image names, which is registered only on demand, and its published address.
fn start(engine: &Engine, service: &str) -> (Container, String) {
    let address = format!("127.0.0.1:{}", port::free());
    let image = engine.build_web_image().unwrap();
    engine.run(&["tag", &image, service]).unwrap();
    let spec = Spec::of(service)
        .env("INSTANCE", service)
        .env("DRAIN_MS", "0");
    let container = web::start_with(engine, &spec.option(&format!("--publish={address}:8080")));
    engine.run(&["rmi", service]).unwrap();
    (container, address)
}

#[track_caller]
fn shows(home: &Path, line: &str, status: i32, parts: &[&str]) -> String {
    let (actual, text) = run(home, line);
    assert!(
        actual == status && parts.iter().all(|part| text.contains(part)),
        "{line}: {actual}: {text}"
    );
    text
}

#[test]
fn both_proxies_are_adopted_and_no_file_ever_lacks_its_server() {
    let (engine, folder) = (Engine::of_machine(), tempfile::tempdir().unwrap());
    let (home, ports) = (folder.path(), [port::free(), port::free()]);
    let [www, api, keyed] = ["www", "api", "keyed"].map(|name| format!("{name}{}", ports[0]));
    let [first, second, third] = [&www, &api, &keyed].map(|service| start(&engine, service));
    for name in ["sites", "live/conf.d", "live/templates"] {
        fs::create_dir_all(home.join(name)).unwrap();
    }
    let fill = |text: &str, address: &str, port: u16| {
        text.replace("ADDRESS", address)
            .replace("PORT", &port.to_string())
    };
    let (site, original) = (home.join("sites/shop.conf"), fill(SITE, &first.1, ports[0]));
    fs::write(&site, &original).unwrap();
    fs::set_permissions(&site, Permissions::from_mode(0o640)).unwrap();
    fs::write(
        home.join("headers"),
        "proxy_set_header X-Real-IP $remote_addr;",
    )
    .unwrap();
    fs::write(home.join("haproxy.cfg"), fill(HAPROXY, &second.1, ports[1])).unwrap();
    let _proxies = (
        Nginx::start(home, MAIN, ports[0]),
        Haproxy::start(&home.join("haproxy.cfg")),
    );
    let mut host = Host::new("h1").with(&[
        "--log-level",
        "info",
        &format!("--confdir={}", home.join("live").display()),
    ]);
    host.start();
    wait::until("the registrator's status", wait::LONG, || {
        let status = host.try_run(&["ctl", "get", "/muster/status/registrator/h1"])?;
        status.contains("on_demand").then_some(()).ok_or(status)
    });
    let muster = |line: &str| format!("env MUSTER_ENDPOINTS={} muster {line}", host.endpoint);

    let init = muster("confd init --from nginx.conf");
    shows(
        home,
        &format!("{init} --confdir live"),
        1,
        &["a running confd reads"],
    );
    let text = shows(
        home,
        &init,
        0,
        &[
            "shop.conf:2",
            "shop.conf:12",
            "no running container",
            "cp -r confd/.",
        ],
    );
    assert!(
        !text.contains("aHVudGVyMg") && !text.contains("hunter2") && !text.contains("note:"),
        "{text}"
    );
    shows(home, &init, 1, &["already exists"]);
    shows(home, &muster("confd init --from haproxy.cfg"), 0, &[&api]);
    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    assert_eq!(mode(&home.join("confd/templates/nginx-shop.tera")), 0o640);
    let keys = format!(
        "src: keys.tmpl\ndest: {}/keys\nkeys: [/services/]\n",
        home.display()
    );
    fs::write(home.join("confd/conf.d/keys.yaml"), keys).unwrap();
    let template =
        format!(r#"{{{{range getvs "/services/{keyed}/*"}}}}{{{{(json .).address}}}}{{{{end}}}}"#);
    fs::write(home.join("confd/templates/keys.tmpl"), template).unwrap();

    let addresses = [&first, &second, &third].map(|(container, _)| container.address());
    let server = format!("server {}:8080 max_fails=0;", addresses[0]);
    shows(
        home,
        &muster("confd render --confdir confd"),
        0,
        &[
            &server,
            &addresses[1],
            &addresses[2],
            "# {{ not a template }}",
        ],
    );
    shows(
        home,
        &muster("confd diff --confdir confd"),
        2,
        &[&format!("+  {server}")],
    );
    assert_eq!(fs::read_to_string(&site).unwrap(), original);
    assert_eq!(
        host.try_run(&["ctl", "get", "--prefix", &format!("/services/{www}/")])
            .unwrap(),
        ""
    );

    shows(home, "cp -r confd/. live", 0, &[]);
    let read = |name: &str| fs::read_to_string(home.join(name)).map_err(|error| error.to_string());
    let requests = [
        (ports[0], "www.test", &www),
        (ports[0], "api.test", &www),
        (ports[1], "tcp.test", &api),
    ];
    wait::until("the three files", wait::LONG, || {
        for (port, name, service) in requests {
            let response =
                http::get_from(SocketAddr::from(([127, 0, 0, 1], port)), name, "/").unwrap();
            assert_eq!(
                response.header("x-instance"),
                Some(service.as_str()),
                "{name}"
            );
        }
        assert_eq!(read("keys")?, addresses[2]);
        let (status, text) = run(home, &muster("explain tcp.test"));
        (status == 0 && read("sites/shop.conf")?.contains(&server))
            .then_some(())
            .ok_or(text)
    });
    assert_eq!(mode(&site), 0o640);
    let lines = host.process.as_ref().unwrap().lines();
    let replacements = lines.iter().filter(|line| line.contains("file replaced"));
    assert_eq!(replacements.count(), 3, "{lines:#?}");

    let explains = |status: i32, parts: &[&str]| {
        wait::until("explain", wait::LONG, || {
            let (actual, text) = run(home, &muster("explain www.test"));
            (actual == status && parts.iter().all(|part| text.contains(part)))
                .then_some(())
                .ok_or(text)
        });
    };
    explains(
        0,
        &[
            "passes / of www.test to www",
            &format!("the service {www}"),
            &format!("{}:8080 on h1 is up", addresses[0]),
        ],
    );
    first.0.docker(&["kill"]);
    explains(
        1,
        &[
            "www in h1/nginx-shop has no server",
            &format!("muster explain {www}"),
        ],
    );
}

#[test]
fn bad_input_gets_its_line_and_nothing_is_written() {
    let (engine, folder) = (FakeEngine::start(), tempfile::tempdir().unwrap());
    let line = format!(
        "muster confd init --from given --docker-host {} --endpoints 127.0.0.1:{}",
        engine.address(),
        port::free()
    );
    for (text, message) in [
        (
            &b"events {}\nhttp {\n  auth_token hunter2\n}\n"[..],
            "given:3: \"auth_token\" does not end in ;",
        ),
        (
            b"events {}\ninclude given;\n",
            "given:2: the includes form a cycle",
        ),
        (
            b"defaults\nbackend a\n  server a\n",
            "given:3: a server without",
        ),
        (
            b"defaults\n# caf\xe9\n",
            "given:2: a template must be UTF-8",
        ),
        (
            b"events {}\nhttp { upstream a {\n  server 127.0.0.1:1;\n} }\n",
            "given:3: no running container",
        ),
        (b"events {}\n", "passes no requests to a server"),
    ] {
        fs::write(folder.path().join("given"), text).unwrap();
        shows(folder.path(), &line, 1, &[message]);
        assert!(!folder.path().join("confd").exists());
    }
}
