//! The first steps of the manual's page on templates, with real proxies: the minimal templates, and a hand-written
//! configuration that comes to follow containers.

use std::net::SocketAddr;
use std::process::Command;

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::haproxy::Haproxy;
use end_to_end::process::{Process, Signal};
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, port, programs, wait};
use rand::SeedableRng as _;
use rand::rngs::SmallRng;
use serde_json::{Value, json};

use super::{MUSTER, echo, spellings};
use crate::guides::script::{document, fences};

/// Keeps nginx away from the folders and logs of the machine's own.
const OWN_FILES: &str = "http {\naccess_log off; client_body_temp_path t1; proxy_temp_path t2; fastcgi_temp_path t3; \
                         uwsgi_temp_path t4; scgi_temp_path t5;";

/// A proxy whose configuration is `proxy.conf` in the folder, and the confd that keeps it current.
struct Site {
    address: SocketAddr,
    running: Option<(Agent, Option<Process>, Option<Haproxy>)>,
    store: Store,
    folder: Confdir,
}

impl Site {
    fn new() -> Self {
        Self {
            address: SocketAddr::from(([127, 0, 0, 1], port::free())),
            running: None,
            store: Store::start(StoreKind::Muster(MUSTER.into())),
            folder: Confdir::new(),
        }
    }

    /// Runs `resource` with the paths of this folder. It writes `dest`, which may be only a part of the configuration.
    fn start(&mut self, proxy: &str, resource: &str, dest: &str) {
        let home = self.folder.path();
        let file = home.join("proxy.conf");
        let nginx = format!("nginx -e stderr -p {}", home.display());
        let mut resource: Value = serde_yaml::from_str(resource).unwrap();
        resource["dest"] = json!(home.join(dest));
        resource["vars"] = json!({"listen": self.address, "pid": home.join("pid")});
        if proxy == "haproxy" {
            resource["reload"]["socket"] = json!(Haproxy::master_socket(&file));
        } else if resource["reload"].is_null() {
            resource["check_cmd"] = json!(format!("{nginx} -t -q -c {{{{src}}}}"));
            resource["reload_cmd"] = json!(format!("{nginx} -c {} -s reload", file.display()));
        } else {
            resource["reload"]["command"] = json!(format!("{nginx} -c {}", file.display()));
            resource["reload"]["pid_file"] = json!(home.join("pid"));
        }
        self.folder.write("conf.d/site.yaml", &resource.to_string());
        let agent = || Agent::confd(MUSTER, home, &self.store.endpoint());
        let once = agent().with(&["--onetime", "--sync-only"]);
        assert!(once.command().status().unwrap().success());
        let mut command = Command::new("sh");
        let line = format!("exec {nginx} -g 'daemon off;' -c {}", file.display());
        let nginx = (proxy == "nginx").then(|| Process::spawn(proxy, command.args(["-c", &line])));
        let haproxy = (proxy == "haproxy").then(|| Haproxy::start(&file));
        wait::until("the proxy", wait::LONG, || http::get(self.address, "/"));
        self.running = Some((agent().started(), nginx, haproxy));
    }

    fn register(&self, name: &str, routes: &[&str]) {
        echo::register(&self.store.endpoint(), name, echo::service(name), routes);
    }

    /// The service that answers with the target that it received, or else the status.
    fn get(&self, host: &str, target: &str) -> String {
        let received = echo::send(self.address, target, &[&format!("Host: {host}")]);
        received.map_or_else(
            |status| status.to_string(),
            |one| format!("{} {}", one.service, one.target),
        )
    }

    #[track_caller]
    fn becomes(&self, host: &str, expected: &str) {
        wait::until(expected, wait::LONG, || {
            let response = http::get_from(self.address, host, "/")?;
            let is_expected = response.body.lines().next() == Some(expected);
            is_expected.then_some(()).ok_or(response.body)
        });
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        if let Some((_, Some(nginx), _)) = &mut self.running {
            nginx.signal(Signal::TERM);
            nginx.wait_exit(wait::LONG);
        }
    }
}

fn shipped(name: &str) -> String {
    std::fs::read_to_string(programs::source().join("templates").join(name)).unwrap()
}

/// The block of the manual that contains `text`; of a block that writes a file, the file's content.
fn example(text: &str) -> String {
    let page = document("guides/templates.md");
    let mut blocks = fences(&page).into_iter().map(|(_, _, block)| block);
    let block = blocks.find(|block| block.contains(text)).unwrap();
    match block.split_once("<<'END'\n") {
        Some((_, rest)) => rest.split_once("END\n").unwrap().0.to_owned(),
        None => block,
    }
}

fn a_minimal_template_serves_open_routes_and_closes_the_others(proxy: &str, file: &str) {
    let template = shipped(&format!("{proxy}-minimal/{file}"));
    let mut site = Site::new();
    let template = template.replace("http {", OWN_FILES);
    site.folder.write(&format!("templates/{file}"), &template);
    site.register("shop", &["shop.test/", "shop.test/admin password"]);
    site.register("api", &["shop.test/api strip", "only.example/a exact"]);
    site.register("rest", &["*.test/"]);
    for (name, options) in [
        ("tls", json!({"tls": "required"})),
        ("list", json!({"allow": ["127.0.0.0/8"]})),
        (
            "login",
            json!({"forward_auth": {"host": "shop", "port": 80, "uri": "/"}}),
        ),
    ] {
        let route = json!({"host": format!("{name}.test"), "options": options});
        let port = echo::service(name);
        echo::put(&site.store.endpoint(), (name, name), port, &[route]);
    }
    let resource = shipped(&format!("{proxy}-minimal/{proxy}-minimal.yaml"));
    // The tests need not run as root.
    let resource = resource.replace("user: haproxy", "user: ''");
    site.start(proxy, &resource, "proxy.conf");
    for (host, target, expected) in [
        ("shop.test", "/a?b", "shop /a?b"),
        ("SHOP.test.:80", "/", "shop /"),
        ("shop.test", "/api/a?b", "api /a?b"),
        ("shop.test", "/api", "api /"),
        ("shop.test", "/apis", "shop /apis"),
        ("other.test", "/", "rest /"),
        ("only.example", "/a", "api /a"),
        ("only.example", "/ab", "404"),
        ("unknown.example", "/", "404"),
        ("shop.test", "/admin", "403"),
        ("shop.test", "/ADMIN", "400"),
        ("shop.test", "//admin", "400"),
        ("shop.test", "/a/..;/admin", "400"),
        ("tls.test", "/", "403"),
        ("list.test", "/", "403"),
        ("login.test", "/", "403"),
    ] {
        assert_eq!(site.get(host, target), expected, "{host}{target}");
    }
    let forged = ["Host: shop.test", "X-Forwarded-For: 10.0.2.1"];
    let public = ["Host: shop.test", "X-Forwarded-For: 192.0.2.1"];
    assert_eq!(echo::send(site.address, "/", &public).err(), Some(403));
    let received = echo::send(site.address, "/", &forged).unwrap();
    assert_eq!(received.header("x-forwarded-for"), "127.0.0.1");
    let upgrade = |protocol: &str| {
        let headers = [
            "Host: shop.test",
            "Connection: upgrade",
            "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==",
            &format!("Upgrade: {protocol}"),
        ];
        let received = echo::send(site.address, "/", &headers).unwrap();
        (
            received.header("connection").contains("upgrade"),
            received.header("upgrade"),
        )
    };
    assert_eq!(upgrade("websocket"), (true, "websocket".into()));
    if proxy == "nginx" {
        assert_eq!(upgrade("h2c"), (false, String::new()));
    }
    site.register("new", &["new.test/"]);
    site.becomes("new.test", "new");
}

#[test]
fn the_minimal_nginx_serves_open_routes_and_closes_the_others() {
    let file = "nginx-minimal.conf.tera";
    a_minimal_template_serves_open_routes_and_closes_the_others("nginx", file);
}

#[test]
fn the_minimal_haproxy_serves_open_routes_and_closes_the_others() {
    let file = "haproxy-minimal.cfg.tera";
    a_minimal_template_serves_open_routes_and_closes_the_others("haproxy", file);
}

/// The templates for a single site, in `deploy/own-proxy/` and converted from docker-gen.
#[test]
fn the_examples_for_a_site_refuse_only_its_protected_paths() {
    let example = |name| shipped(&format!("../deploy/own-proxy/{name}"));
    let page = document("migrate/from-confd.md");
    let mut blocks = fences(&page).into_iter().map(|(_, _, block)| block);
    let converted = blocks.find(|block| block.contains("upstream host_"));
    let converted = converted
        .unwrap()
        .replace("server_name", "listen 8080; server_name");
    for (proxy, file, template) in [
        ("nginx", "site.tera", example("nginx-routes.tera")),
        ("haproxy", "site.tera", example("haproxy-routes.tera")),
        ("nginx", "site.tmpl", converted),
    ] {
        let mut site = Site::new();
        let mut template = template
            .replace("listen 8080", &format!("listen {}", site.address))
            .replace("bind :8080", &format!("bind {}", site.address));
        let mut resource = json!({"src": file, "keys": ["/services/"]});
        if proxy == "nginx" {
            template = format!("pid pid;\nevents {{}}\n{OWN_FILES}\n{template}}}\n");
        } else {
            resource["reload"] = json!({"driver": "haproxy_master"});
        }
        site.folder.write(&format!("templates/{file}"), &template);
        site.register("web", &["web.example/", "web.example/admin password"]);
        site.register("metrics", &["web.example/metrics password exact"]);
        site.start(proxy, &resource.to_string(), "proxy.conf");
        for (target, expected) in [
            ("/", "web /"),
            ("/metrics/a?b", "web /metrics/a?b"),
            ("/admin", "403"),
            ("/ADMIN/users", "403"),
            ("/metrics", "403"),
            ("/a/..;/admin", "400"),
        ] {
            let found = site.get("web.example", target);
            assert_eq!(found, expected, "{proxy} {file} {target}");
        }
        let mut rng = SmallRng::seed_from_u64(1);
        let targets = (0..2_000).map(|_| spellings::path(&mut rng));
        let served: Vec<_> = targets
            .filter_map(|target| echo::send(site.address, &target, &["Host: web.example"]).ok())
            .collect();
        assert!(served.len() > 200, "{proxy} {file}: {}", served.len());
        for request in served {
            let is_protected = |path: &String| {
                path.starts_with("/admin") || path.trim_end_matches('/') == "/metrics"
            };
            let readings = spellings::readings(&request.target);
            let reached = readings.into_iter().find(is_protected);
            assert_eq!(reached, None, "{proxy} {file} {}", request.target);
        }
    }
}

/// Gives the service `blog` one instance after the other.
fn follows_the_blog(site: &Site) {
    for name in ["first", "second"] {
        let port = echo::service(name);
        echo::put(&site.store.endpoint(), ("blog", "one"), port, &[]);
        site.becomes("blog.example.com", name);
    }
}

#[test]
fn a_hand_written_nginx_follows_containers_as_in_the_manual() {
    let mut site = Site::new();
    let server = example("proxy_pass http://blog;");
    let server = server.replace("listen 80;", &format!("listen {};", site.address));
    let main = format!("pid pid;\nevents {{}}\n{OWN_FILES}\ninclude blog.conf;\n{server}}}\n");
    site.folder.write("proxy.conf", &main);
    site.folder
        .write("templates/blog.tera", &example("templates/blog.tera"));
    site.start("nginx", &example("conf.d/blog.yaml"), "blog.conf");
    follows_the_blog(&site);
}

#[test]
fn a_hand_written_haproxy_follows_containers_as_in_the_manual() {
    let mut site = Site::new();
    let head = format!(
        "defaults\n  mode http\n  timeout connect 10s\n  timeout client 1m\n  timeout server 1m\n\
         frontend web\n  bind {}\n  default_backend blog\n",
        site.address
    );
    site.folder
        .write("templates/own.cfg.tera", &(head + &example("backend blog")));
    site.start("haproxy", &example("src: own.cfg.tera"), "proxy.conf");
    follows_the_blog(&site);
}
