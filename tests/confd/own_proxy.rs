//! Every way to run a user's own proxy gives the same guarantees. The files and the `docker run` lines are those of
//! `docs/guides/own-proxy.md` and `deploy/own-proxy/`. The table has each pair of proxy, way and template, and each row meets
//! every event.

use std::collections::BTreeSet;
use std::fs::Permissions;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;
use std::thread::JoinHandle;

use end_to_end::agents::Agent;
use end_to_end::confdir::Confdir;
use end_to_end::docker::{Container, Engine, Spec, bridge_address};
use end_to_end::process::Process;
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, programs, wait, web};

use super::{Fixture, MUSTER, images, muster};

macro_rules! table {
    ($($name:ident: $proxy:literal, $way:literal, $template:literal, $store:expr;)*) => {$(
        #[test]
        fn $name() {
            meet_every_event($proxy, $way, $template, $store);
        }
    )*};
}

table! {
    nginx_service_services: "nginx", "service", "services.tera", muster();
    haproxy_service_routes: "haproxy", "service", "routes.tera", muster();
    haproxy_service_keys_on_etcd: "haproxy", "service", "keys.tmpl", StoreKind::Etcd;
    haproxy_exec_services: "haproxy", "exec", "services.tera", muster();
    nginx_exec_routes: "nginx", "exec", "routes.tera", muster();
    nginx_exec_keys: "nginx", "exec", "keys.tmpl", muster();
    haproxy_sidecar_services: "haproxy", "sidecar", "services.tera", muster();
    nginx_sidecar_routes: "nginx", "sidecar", "routes.tera", muster();
    nginx_sidecar_keys: "nginx", "sidecar", "keys.tmpl", muster();
}

type Post = JoinHandle<Result<http::Response, String>>;

struct Site {
    fixture: Fixture,
    engine: Engine,
    /// The store's address for containers.
    endpoint: String,
    /// In place of `web`, because all tests share the engine.
    service: String,
}

/// The manual's block that begins with this comment.
fn block(title: &str) -> String {
    let page = std::fs::read_to_string(programs::source().join("docs/guides/own-proxy.md"))
        .expect("the page");
    let start = page.find(&format!("\n# {title}")).expect(title) + 1;
    page[start..]
        .split("```")
        .next()
        .expect("a block")
        .to_owned()
}

impl Site {
    fn new(store_kind: StoreKind) -> Self {
        let engine = Engine::of_machine();
        let gateway = bridge_address();
        let store = Store::prepare(store_kind);
        let endpoint = format!("http://{gateway}:{}", store.port());
        let listen = format!("--listen-client-urls={},{endpoint}", store.endpoint());
        let mut store = store.with_option(listen);
        store.restart();
        Self {
            service: format!("own{}", store.port()),
            fixture: Fixture {
                client: store.client(),
                store,
                confdir: Confdir::new(),
            },
            engine,
            endpoint,
        }
    }

    fn copy_files(&self, proxy: &str, way: &str, template: &str) {
        let confdir = &self.fixture.confdir;
        let name = format!("templates/{proxy}-{template}");
        let text = if template == "services.tera" {
            block(&name)
        } else {
            let shipped = programs::source().join(format!("deploy/own-proxy/{proxy}-{template}"));
            std::fs::read_to_string(shipped).expect("a shipped template")
        };
        // The held requests must outlast a busy machine.
        let text = text.replace("timeout server 1m", "timeout server 10m");
        confdir.write(&name, &text.replace("web", &self.service));
        let resource = block(&format!("conf.d/{proxy}-{way}.yaml"));
        confdir.write(
            "conf.d/app.yaml",
            &resource.replace("services.tera", template),
        );
        if proxy == "nginx" {
            let name = "templates/settings-nginx.tera";
            confdir.write(name, &block(name));
            let reload = resource.lines().find(|line| line.starts_with("reload:"));
            let settings = block("conf.d/settings-nginx.yaml") + reload.unwrap_or_default();
            confdir.write("conf.d/settings.yaml", &settings);
        }
        std::fs::set_permissions(confdir.path(), Permissions::from_mode(0o755)).expect("readable");
    }

    /// Returns the containers in the order of their start. The last one has the proxy.
    fn start_proxy(&self, proxy: &str, way: &str) -> Vec<Container> {
        let plain = block("Under --exec");
        // A container plays the host, so that the manual's paths apply.
        let as_host = |start| {
            plain.replace("--pid=host", "").replace(
                "my-nginx",
                &format!("--user=0 my-host sh -c '{start} && exec muster confd'"),
            )
        };
        let lines = match (way, proxy) {
            ("service", "nginx") => as_host("nginx"),
            ("service", _) => as_host(
                "cd /etc/haproxy && mkdir conf.d && printf \"global\\n uid 99\\n stats socket /run/admin.sock\\n\" > haproxy.cfg && \
                 haproxy -W -D -f $PWD/haproxy.cfg -S /run/haproxy-master.sock -f $PWD/conf.d",
            ),
            ("exec", _) => plain,
            _ => block(&format!("{proxy} beside confd")),
        };
        let mut containers = Vec::<Container>::new();
        for line in lines.lines().skip(1) {
            let confd = containers.first().map_or("", Container::id);
            let line = line
                .replace("--name=confd", "")
                .replace("--publish 0.0.0.0:8080:8080", "")
                .replace("=confd", &format!("={confd}"))
                .replace(
                    "$GRANT",
                    &format!("--env=MUSTER_ENDPOINTS={}", self.endpoint),
                )
                .replace("./confd", &self.fixture.confdir.path().to_string_lossy());
            let (options, command) = line.split_once(" my-").expect("an image");
            let mut parts = command.split('\'');
            let words = parts.next().expect("words").split_whitespace().skip(1);
            let spec = options
                .split_whitespace()
                .skip(3)
                .fold(images::spec(&self.engine, proxy), Spec::option);
            containers.push(
                self.engine
                    .start(&words.chain(parts.next()).fold(spec, Spec::arg)),
            );
            self.fixture.await_first_file();
        }
        containers
    }

    /// It finishes no request after its stop signal.
    fn instance(&self) -> Container {
        let spec =
            Spec::web(&self.service).label("muster.route", &format!("{}.example", self.service));
        web::start_with(&self.engine, &spec.option("--stop-signal=KILL"))
    }

    fn drain_under_posts(&self, address: SocketAddr, instance: &Container) {
        let posts = held_posts(address, instance);
        let mut command = Command::new(MUSTER);
        command.args([
            "drain",
            instance.id(),
            "--then",
            "stop",
            "--node",
            "here",
            "--internal",
        ]);
        command.args([
            "--endpoints",
            &self.fixture.store.endpoint(),
            "--docker-host",
            &self.engine.address(),
        ]);
        let mut drain = Process::spawn("drain", &mut command);
        wait::until("confd to count the held requests", wait::LONG, || {
            assert!(drain.exited().is_none(), "{}", drain.tail());
            let status = self.fixture.status();
            let parsed: serde_json::Value = serde_json::from_str(&status).unwrap_or_default();
            let open = parsed["listings"]["app"]["open"].as_object();
            open.is_some_and(|open| open.values().any(|count| count == 2))
                .then_some(())
                .ok_or(status)
        });
        release(instance, posts);
        assert!(drain.wait_exit(wait::LONG).success(), "{}", drain.tail());
        drain.wait_line("stopped after", wait::LONG);
        let said = drain.lines().join("\n");
        assert!(
            said.contains("out of traffic") && !said.contains("not checked"),
            "{said}"
        );
    }
}

/// Sends four slow POSTs to two instances. Those of `instance` last until [`release`].
fn held_posts(address: SocketAddr, instance: &Container) -> Vec<Post> {
    instance.docker(&["kill", "--signal=STOP"]);
    let post = move || http::ask(address, "POST /slow/500", "", wait::LONG);
    let posts = Vec::from_iter((0..4).map(|_| std::thread::spawn(post)));
    wait::until("the other instance to answer", wait::LONG, || {
        let done = posts.iter().filter(|post| post.is_finished()).count();
        (done == 2).then_some(()).ok_or(format!("{done} answers"))
    });
    posts
}

#[track_caller]
fn release(instance: &Container, posts: Vec<Post>) {
    instance.docker(&["kill", "--signal=CONT"]);
    for post in posts {
        assert_eq!(
            post.join()
                .expect("a result")
                .map(|response| response.status),
            Ok(200)
        );
    }
}

fn meet_every_event(proxy: &str, way: &str, template: &str, store_kind: StoreKind) {
    let site = Site::new(store_kind);
    let fixture = &site.fixture;
    let _registrator =
        Agent::registrator(MUSTER, &site.engine, &fixture.store.endpoint()).started();
    site.copy_files(proxy, way, template);
    fixture.put("/proxy/timeout", "600");
    let containers = site.start_proxy(proxy, way);
    let front = containers.last().expect("the proxy");
    let address = SocketAddr::new(front.address().parse().expect("an address"), 8080);
    let resource = block(&format!("conf.d/{proxy}-{way}.yaml"));
    let dest = resource
        .lines()
        .find_map(|line| line.strip_prefix("dest: "))
        .expect("a destination");
    let serves = |instances: &[&Container]| {
        let names = BTreeSet::from_iter(instances.iter().map(|one| one.short_id().to_owned()));
        wait::until("the proxy to have just these instances", wait::LONG, || {
            let file = site.engine.run(&[
                "exec",
                front.id(),
                "sh",
                "-c",
                &format!("sha256sum {dest}; cat {dest}"),
            ])?;
            let servers = file
                .lines()
                .filter(|line| line.starts_with("  server ") && !line.ends_with("down;"));
            // The status has the file's hash once the reload has ended.
            if servers.count() != names.len() || !fixture.status().contains(&file[..12]) {
                return Err(file);
            }
            web::are_behind(address, &names)
        });
    };

    let (first, second) = (site.instance(), site.instance());
    serves(&[&first, &second]);
    site.drain_under_posts(address, &first);
    serves(&[&second]);

    // A bad setting does not freeze the addresses.
    if proxy == "nginx" {
        fixture.put("/proxy/timeout", "5\";\n}");
        fixture.await_status(r#""step":"render""#);
        serves(&[&second]);
    }
    second.docker(&["kill"]);
    serves(&[]);
    fixture.put("/proxy/timeout", "600");
    // After a reload, a worker with the dead address still accepts connections for a moment.
    let expected = if proxy == "nginx" { 502 } else { 503 };
    wait::until("the refusal", wait::LONG, || {
        let status = http::get(address, "/")?.status;
        (status == expected).then_some(()).ok_or(status.to_string())
    });

    first.docker(&["start"]);
    second.docker(&["start"]);
    serves(&[&first, &second]);
    if way == "service" {
        first.docker(&["kill"]);
        serves(&[&second]);
    } else {
        let posts = held_posts(address, &first);
        std::thread::scope(|scope| {
            scope.spawn(|| front.docker(&["stop", "-t", "100"]));
            wait::until("the proxy to close its port", wait::LONG, || {
                std::net::TcpStream::connect(address)
                    .err()
                    .ok_or("open".to_owned())
            });
            // A change must not revive a proxy that confd supervises.
            if way == "exec" {
                second.docker(&["kill"]);
                wait::until("the new file", wait::LONG, || {
                    let count = site.engine.run(&[
                        "exec",
                        front.id(),
                        "grep",
                        "-c",
                        "server .*:8080",
                        dest,
                    ])?;
                    (count == "1").then_some(()).ok_or(count)
                });
            }
            release(&first, posts);
        });
    }
    for one in containers.iter().rev() {
        one.docker(&["stop", "-t", "100"]);
        assert_eq!(one.inspect("{{.State.ExitCode}}").as_deref(), Ok("0"));
    }
}
