//! From a label to an answer: containers claim host names as people have it today, and a proxy without manual configuration serves them.

mod absent;
mod acme;
mod additions;
mod auth;
mod bridges;
mod chain;
mod counts;
pub(crate) mod echo;
mod fixed;
mod fronts;
mod held;
mod hosts;
mod https;
mod internal;
mod labels;
mod life_cycle;
mod login_service;
mod minimal;
mod moving;
mod neighbours;
pub(crate) mod node;
mod options;
mod outages;
mod policies;
mod refusals;
mod rejected;
mod reloads;
mod renames;
mod requests;
mod runtime;
pub(crate) mod service;
mod settings;
mod spellings;
mod traefik;
mod traffic;
mod unlocked;
mod unrelayed;
mod upgrade;

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use end_to_end::agents::Agent;
use end_to_end::authority::{Authority, Holder};
use end_to_end::docker::{Container, Engine, Spec};
use end_to_end::process::{Process, Signal};
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, port, wait, web};

pub(crate) const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// The flags with which the labels of every other proxy give routes.
pub(crate) const ALL_LABELS: [&str; 2] = [
    "--labels=traefik,nginx-proxy,caddy",
    "--require-traefik-enable=false",
];

/// The `StartedAt` with which muster recognises this process as a mock container's.
pub(crate) fn started_at(pid: u32) -> String {
    let stat = agent::process::Stat::of(pid.cast_signed());
    let started = stat.and_then(|stat| stat.started_at()).expect("its start");
    let started = started.duration_since(std::time::UNIX_EPOCH);
    let millis = started.expect("a time").as_millis().try_into();
    catalog::timestamp::format_millis(millis.expect("a time"))
}

/// Waits until a command ends with this status and prints all these texts.
#[track_caller]
pub(crate) fn prints(store: &str, words: &[&str], status: i32, texts: &[&str]) {
    wait::until(&format!("{words:?} to print {texts:?}"), wait::LONG, || {
        let mut command = Command::new(MUSTER);
        let output = command
            .args(words)
            .env("ETCDCTL_ENDPOINTS", store)
            .output()
            .expect("it runs");
        let printed = String::from_utf8_lossy(&output.stdout);
        let printed = printed.split_whitespace().collect::<Vec<_>>().join(" ");
        let is_it =
            output.status.code() == Some(status) && texts.iter().all(|text| printed.contains(text));
        is_it.then_some(()).ok_or(format!("{output:?}"))
    });
}

/// `muster up` with a proxy of its own.
struct Fixture {
    command: Command,
    process: Process,
    proxy: SocketAddr,
    store: String,
    data: tempfile::TempDir,
}

impl Fixture {
    fn start(proxy: &str) -> Self {
        Self::start_with(proxy, None, &[])
    }

    /// Also serves the labels of the other proxies.
    fn with_all_labels(proxy: &str, more: &[String]) -> Self {
        let flags = [&ALL_LABELS.map(str::to_owned), more].concat();
        Self::start_with(proxy, None, &flags)
    }

    /// For records that a test writes itself.
    fn without_engine(proxy: &str, more: &[&str]) -> Self {
        let flags = ["--without", "registrator"].iter().chain(more);
        Self::start_with(
            proxy,
            None,
            &flags.map(ToString::to_string).collect::<Vec<_>>(),
        )
    }

    fn start_with(proxy: &str, tls: Option<SocketAddr>, more: &[String]) -> Self {
        let data = tempfile::tempdir().expect("a folder");
        let address = SocketAddr::from(([127, 0, 0, 1], port::free()));
        let store = format!("http://127.0.0.1:{}", port::free());
        let mut command = Command::new(MUSTER);
        command.args(["up", "--proxy", proxy, "--proxy-listen"]);
        let tls = tls.map(|tls| format!(",{tls}"));
        command.arg(format!("{address}{}", tls.unwrap_or_default()));
        command.args(more);
        command.args(["--listen-client-urls", &store, "--data-dir"]);
        command.arg(data.path());
        let mut process = Process::spawn("muster up", &mut command);
        process.wait_line("muster is up", wait::LONG);
        Self {
            command,
            process,
            proxy: address,
            store,
            data,
        }
    }

    fn get(&self, host: &str, path: &str) -> Result<http::Response, String> {
        http::get_from(self.proxy, host, path)
    }

    #[track_caller]
    fn prints(&self, words: &[&str], status: i32, texts: &[&str]) {
        prints(&self.store, words, status, texts);
    }

    /// Waits until this container answers, which is asked for that path.
    #[track_caller]
    fn answers(&self, host: &str, path: &str, container: &Container, seen: &str) {
        let expected = format!("{} answers {seen}", container.short_id());
        wait::until(&format!("{host}{path} to be answered"), wait::LONG, || {
            let response = self.get(host, path)?;
            match response.body.trim() == expected {
                true => Ok(()),
                false => Err(format!(
                    "{} {:?}, not {expected:?}",
                    response.status, response.body
                )),
            }
        });
    }

    /// Stops `muster up`, calls `meanwhile`, and starts it again.
    fn restart(&mut self, meanwhile: impl FnOnce()) {
        self.process.signal(Signal::TERM);
        self.process.wait_exit(wait::LONG);
        meanwhile();
        self.process = Process::spawn("muster up", &mut self.command);
        self.process.wait_line("muster is up", wait::LONG);
    }

    fn stop(mut self) {
        self.process.signal(Signal::TERM);
        let status = self.process.wait_exit(wait::LONG);
        assert!(status.success(), "{status}: {}", self.process.tail());
        assert!(
            http::get(self.proxy, "/").is_err(),
            "the proxy ended with it"
        );
    }
}

/// Labels as the documents of three other front ends have them, and ours: each container answers under its name.
fn labels_are_served_by(proxy: &str) {
    let fixture = Fixture::with_all_labels(proxy, &[]);
    let engine = Engine::of_machine();
    let number = fixture.proxy.port();
    let host = |name: &str| format!("{name}-{number}.localhost");
    let start = |spec: Spec| web::start_with(&engine, &spec);
    // All of one image and without a name: only their routes distinguish them.
    let plain = || Spec::of("muster-demo-web");
    let own = start(plain().label("muster.route", &host("own")));
    let of_nginx_proxy = start(
        plain()
            .env("VIRTUAL_HOST", &host("np"))
            .env("VIRTUAL_PORT", "8080"),
    );
    let rule = format!("Host(`{}`) && PathPrefix(`/api`)", host("own"));
    let of_traefik = start(
        plain()
            .label("traefik.enable", "true")
            .label("traefik.http.routers.api.rule", &rule)
            .label("traefik.http.routers.api.entrypoints", "web")
            .label("traefik.http.routers.api.middlewares", "cut")
            .label("traefik.http.middlewares.cut.stripprefix.prefixes", "/api")
            .label("traefik.http.services.api.loadbalancer.server.port", "8080"),
    );
    let of_caddy = start(
        plain()
            .label("caddy", &format!("http://{}", host("caddy")))
            .label("caddy.reverse_proxy", "{{upstreams 8080}}"),
    );
    fixture.answers(&host("own"), "/", &own, "/");
    fixture.answers(&host("np"), "/x", &of_nginx_proxy, "/x");
    fixture.answers(&host("caddy"), "/a?b=c", &of_caddy, "/a?b=c");
    for (asked, seen) in [
        ("/api", "/"),
        ("/api/", "/"),
        ("/api/v1/x?y=z", "/v1/x?y=z"),
    ] {
        fixture.answers(&host("own"), asked, &of_traefik, seen);
    }
    fixture.answers(&host("OWN"), "/apix", &own, "/apix");
    let unknown = fixture.get(&host("unknown"), "/").expect("an answer");
    assert_eq!(unknown.status, 404, "{unknown:?}");
    fixture.stop();
}

#[test]
fn labels_for_tls_only_are_not_served_in_the_clear_unless_a_label_allows_it() {
    let fixture = Fixture::with_all_labels("nginx", &[]);
    let host = |name: &str| format!("{name}-{}.localhost", fixture.proxy.port());
    let site = |name: &str| {
        Spec::web(&host(name))
            .label("caddy", &host(name))
            .label("caddy.reverse_proxy", "{{upstreams}}")
    };
    let router = Spec::web(&format!("router-{}", fixture.proxy.port()))
        .label(
            "traefik.http.routers.a.rule",
            &format!("Host(`{}`)", host("router")),
        )
        .label("traefik.http.routers.a.tls.certresolver", "acme");
    let specs = [
        router,
        site("site"),
        site("open").label("muster.route.tls", "optional"),
    ];
    let containers = specs.map(|spec| web::start_with(&Engine::of_machine(), &spec));
    for (name, status) in [("router", 403), ("site", 403), ("open", 200)] {
        let found = wait::until("the route", wait::LONG, || {
            match fixture.get(&host(name), "/")?.status {
                404 | 503 => Err(name.to_owned()),
                found => Ok(found),
            }
        });
        assert_eq!(found, status, "{name}");
    }
    fixture.prints(
        &["registrator", "lint", containers[0].id()],
        0,
        &["only with --acme"],
    );
    fixture.stop();
}

#[test]
fn nginx_serves_labels_of_four_kinds() {
    labels_are_served_by("nginx");
}

#[test]
fn haproxy_serves_labels_of_four_kinds() {
    labels_are_served_by("haproxy");
}

#[test]
fn the_proxys_folder_is_removed_after_a_stop_and_after_a_failed_start() {
    let data = tempfile::tempdir().expect("a folder");
    let [proxy, store] = [port::free(), port::free()].map(|port| format!("127.0.0.1:{port}"));
    let start = || {
        let mut command = Command::new(MUSTER);
        command.args(["up", "--without", "registrator", "--proxy", "nginx"]);
        command.args(["--proxy-listen", &proxy, "--listen-client-urls"]);
        command.arg(format!("http://{store}"));
        Process::spawn("muster up", command.arg("--data-dir").arg(data.path()))
    };
    let mut first = start();
    let line = first.wait_line("/nginx.cfg  ", wait::LONG);
    let mut words = line.split_whitespace();
    let folder = words.find_map(|word| word.strip_suffix("/nginx.cfg"));
    let folder = Path::new(folder.expect("a path"));
    assert!(folder.exists(), "{line}");
    first.signal(Signal::TERM);
    assert!(first.wait_exit(wait::LONG).success());
    assert!(!folder.exists(), "left after a stop");

    let _taken = std::net::TcpListener::bind(&store).expect("the store's port");
    assert!(!start().wait_exit(wait::LONG).success());
    assert!(!folder.exists(), "left after a failed start");
}

#[test]
fn a_route_stays_with_its_owner_through_a_restart() {
    let fixture = Fixture::start("haproxy");
    let number = fixture.proxy.port();
    let (host, other) = (
        format!("owned-{number}.localhost"),
        format!("other-{number}.localhost"),
    );
    let start = |service: &str, routes: &str| {
        let spec = Spec::web(&format!("{service}-{number}")).label("muster.route", routes);
        web::start_with(&Engine::of_machine(), &spec)
    };
    let is_unserved = || {
        wait::until("the route to be held", wait::LONG, || {
            match fixture.get(&host, "/")? {
                response if response.status == 503 => Ok(()),
                response => Err(response.body),
            }
        });
    };
    let owner = start("owner", &host);
    fixture.answers(&host, "/", &owner, "/");
    let second = start("second", &format!("{host},{other}"));
    fixture.answers(&other, "/", &second, "/");
    let why = format!("service owner-{number} had it before");
    fixture.prints(&["routes", &host], 0, &[&why, "/proxy"]);
    fixture.prints(&["registrator", "lint", second.id()], 1, &[&why]);
    fixture.prints(
        &["explain", second.id()],
        1,
        &[&format!("FAILED owner {why}"), "ok response 200 OK"],
    );

    owner.docker(&["kill"]);
    is_unserved();
    owner.docker(&["start"]);
    fixture.answers(&host, "/", &owner, "/");

    // The hint of `explain` ends the hold.
    owner.docker(&["kill"]);
    let lock = format!("/muster/routes/services/{host}/");
    fixture.prints(
        &["explain", &host],
        1,
        &[&format!("muster ctl del '{lock}'")],
    );
    fixture.prints(&["ctl", "del", &lock], 0, &["1"]);
    fixture.answers(&host, "/", &second, "/");

    // A claim that arrives during a restart waits too, regardless of its priority.
    second.docker(&["kill"]);
    is_unserved();
    let free = format!("free-{number}.localhost");
    let spec = Spec::web(&format!("third-{number}"))
        .label("muster.route", &format!("{host},{free}"))
        .label("muster.route.priority", "99");
    let third = web::start_with(&Engine::of_machine(), &spec);
    fixture.answers(&free, "/", &third, "/");
    second.docker(&["start"]);
    fixture.answers(&host, "/", &second, "/");
    fixture.prints(
        &["routes", &host],
        0,
        &[&format!("service second-{number} had it before")],
    );
    fixture.stop();
}

/// On a real etcd, with registrators on three hosts.
#[test]
fn a_lock_lasts_while_any_host_has_the_owner_and_then_passes_on() {
    let store = Store::start(StoreKind::Etcd);
    let folders = [(); 3].map(|()| tempfile::tempdir().expect("a folder"));
    let start = |node: usize, service: &str| {
        let text = format!(
            "services: [{{name: {service}, id: i{node}, address: 127.0.0.1, port: 1{node}, route: a.test}}]"
        );
        let agent =
            Agent::registrator_of_file(MUSTER, folders[node].path(), &store.endpoint(), &text);
        agent
            .with(&["--node-id", &format!("n{node}"), "--route-hold", "6s"])
            .started()
    };
    let has = |prefix: &str, text: &str| {
        let found = store.client().run(&["get", "--prefix", prefix]);
        found.contains(text).then_some(()).ok_or(found)
    };
    let becomes = |prefix: &str, text: &str| wait::until(text, wait::LONG, || has(prefix, text));
    let locked = r#"{"service":"shop"}"#;
    let mut first = start(0, "shop");
    becomes("/muster/routes/", locked);
    let _late = start(1, "late");
    becomes("/services/late/", r#""owned_by":"shop""#);
    let mut newer = start(2, "shop");
    becomes("/services/shop/", r#""port":12"#);
    first.stop();
    // Longer than the hold, which the first host no longer renews.
    std::thread::sleep(Duration::from_secs(8));
    has("/muster/routes/", locked).expect("the same lock");
    newer.stop();
    becomes("/muster/routes/", r#"{"service":"late"}"#);
    becomes(
        "/services/late/",
        r#""routes":[{"host":"a.test","path":"/"}]"#,
    );
}

#[test]
fn explain_stops_at_the_step_that_fails() {
    let fixture = Fixture::start("nginx");
    let host = |name: &str| format!("{name}-{}.localhost", fixture.proxy.port());
    let start = |spec: Spec| web::start_with(&Engine::of_machine(), &spec);
    let routed = |route: &str| Spec::of("muster-demo-web").label("muster.route", route);
    let explains =
        |name: &str, text: &str| fixture.prints(&["explain", &host(name)], 1, &[text, "hint"]);
    let good = start(routed(&format!("{},http://{}", host("good"), host("url"))));
    let steps = [
        "ok label",
        "ok record",
        "ok owner",
        "ok instances",
        "ok proxy",
        "ok response 200 OK",
    ];
    fixture.prints(
        &["explain", &format!("http://{}:80/x?y", host("GOOD"))],
        0,
        &steps,
    );
    explains("url", &format!("is a URL; write {}", host("url")));
    explains("unknown", "FAILED record");
    let _deaf = start(routed(&host("deaf")).env("PORT", "9"));
    explains("deaf", "FAILED response 502");
    let _secure = start(routed(&host("secure")).label("muster.route.tls", "required"));
    explains("secure", "FAILED certificate");
    fixture.prints(&["drain", good.id()], 0, &[]);
    explains("good", "FAILED instances");
    fixture.stop();
}

/// An ordinary user has a proxy as well, in front of manually registered services.
#[test]
fn an_ordinary_user_runs_a_proxy() {
    let fixture = Fixture::start("nginx");
    let behind = web::start(
        &Engine::of_machine(),
        &format!("user-{}", fixture.proxy.port()),
    );
    let home = tempfile::tempdir().expect("a folder");
    let address = SocketAddr::from(([127, 0, 0, 1], port::free()));
    let as_nobody = rustix::process::geteuid().is_root();
    let mut command = if as_nobody {
        std::os::unix::fs::chown(home.path(), Some(65534), Some(65534)).expect("its folder");
        let mut command = Command::new("setpriv");
        command.args(["--reuid=65534", "--regid=65534", "--clear-groups"]);
        command.arg(MUSTER);
        command
    } else {
        Command::new(MUSTER)
    };
    command.args(["confd", "--proxy", "nginx", "--proxy-listen"]);
    command.arg(address.to_string());
    command.args(["--endpoints", &fixture.store, "--state-dir"]);
    command.arg(home.path());
    let mut confd = Process::spawn("muster confd", &mut command);
    let mut register = Command::new(MUSTER);
    register.args([
        "ctl",
        "--endpoints",
        &fixture.store,
        "service",
        "register",
        "byhand",
    ]);
    register.args(["--port", "8080", "--address", &behind.address()]);
    register.args(["--route", "byhand.localhost"]);
    let _registered = Process::spawn("service register", &mut register);
    wait::until("the ordinary user's proxy to answer", wait::LONG, || {
        let text = "GET / HTTP/1.1\r\nHost: byhand.localhost\r\nConnection: close\r\n\r\n";
        let response = http::request(address, text)?;
        match response.status {
            200 => Ok(()),
            status => Err(format!("{status}: {}", confd.tail())),
        }
    });
    confd.signal(Signal::TERM);
    assert!(confd.wait_exit(wait::LONG).success(), "{}", confd.tail());
    fixture.stop();
}

/// curl's response and redirect target; curl trusts the folder's certificate authority.
fn curl(authority: &Path, url: &str, proxy: SocketAddr) -> Result<String, String> {
    let mut command = Command::new("curl");
    command.args([
        "--silent",
        "--show-error",
        "--write-out",
        " %{http_code} %{redirect_url}",
    ]);
    command.arg("--cacert").arg(authority);
    // Wherever the name leads.
    command.args(["--connect-to", &format!("::{proxy}")]);
    let output = command
        .arg(url)
        .output()
        .map_err(|cause| cause.to_string())?;
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
    match output.status.success() {
        true => Ok(text(&output.stdout)),
        false => Err(text(&output.stderr)),
    }
}

/// Certificates in a folder: a host with one is served over HTTPS, from the moment on at which it is there.
fn certificates_are_served_by(proxy: &str) {
    let folder = tempfile::tempdir().expect("a folder");
    let certificates = folder.path().join("certificates");
    std::fs::create_dir(&certificates).expect("a folder");
    let mut authority = Authority::new(folder.path(), "ca");
    let mut issue = |name: &str, host: &str| {
        let hosts = [host];
        let holder = Holder {
            hosts: &hosts,
            ..Holder::default()
        };
        let pair = authority.issue(name, holder);
        std::fs::copy(&pair.key, certificates.join(format!("{name}.key"))).expect("copied");
        std::fs::copy(&pair.certificate, certificates.join(format!("{name}.crt"))).expect("copied");
    };
    let port = port::free();
    let tls = SocketAddr::from(([127, 0, 0, 1], port));
    // Other tests' containers are on the same engine.
    let host = |name: &str| format!("{name}-{port}.localhost");
    issue("one", &host("one"));
    let more = [
        "--proxy-certs".to_owned(),
        certificates.display().to_string(),
    ];
    let fixture = Fixture::start_with(proxy, Some(tls), &more);
    let routes = format!("{},{}", host("one"), host("two"));
    let spec = Spec::of("muster-demo-web").label("muster.route", &routes);
    let container = web::start_with(&Engine::of_machine(), &spec);
    let answer = format!("{} answers /x", container.short_id());
    let ca = folder.path().join("ca.pem");
    let gets = |scheme: &str, name: &str, to: SocketAddr, expected: &str| {
        let url = format!("{scheme}://{}/x", host(name));
        wait::until(
            &format!("{url} to be {expected:?}"),
            wait::LONG,
            || match curl(&ca, &url, to)? {
                found if found.replace('\n', "") == expected => Ok(()),
                found => Err(found),
            },
        );
    };
    gets("https", "one", tls, &format!("{answer} 200"));
    // After a reload, a worker that lacks the route still accepts connections for a moment.
    let over_http = wait::until("the route over HTTP", wait::LONG, || {
        let found = curl(&ca, &format!("http://{}/x", host("one")), fixture.proxy);
        match found.expect("an answer") {
            found if found.ends_with("404") => Err(found),
            found => Ok(found),
        }
    });
    let led = format!("301 https://{}:{port}/x", host("one"));
    assert!(over_http.ends_with(&led), "{over_http}");
    // Without a certificate in the folder, HTTP is served.
    gets("http", "two", fixture.proxy, &format!("{answer} 200"));
    issue("two", &host("two"));
    gets("https", "two", tls, &format!("{answer} 200"));
    gets("https", "one", tls, &format!("{answer} 200"));
    fixture.prints(
        &["explain", &host("two")],
        0,
        &["ok certificate", "200 OK through https://"],
    );

    // One path of a host may stay open to HTTP.
    let spec = Spec::of("muster-demo-web").label("muster.route", &format!("{}/x", host("one")));
    let open = web::start_with(
        &Engine::of_machine(),
        &spec.label("muster.route.tls", "optional"),
    );
    let answer = format!("{} answers /x 200", open.short_id());
    gets("http", "one", fixture.proxy, &answer);
    gets("https", "one", tls, &answer);
    assert_eq!(
        fixture.get(&host("one"), "/y").expect("an answer").status,
        301
    );
    fixture.stop();
}

#[test]
fn nginx_serves_certificates_of_a_folder() {
    certificates_are_served_by("nginx");
}

#[test]
fn haproxy_serves_certificates_of_a_folder() {
    certificates_are_served_by("haproxy");
}

#[test]
fn entries_written_by_hand_are_not_skipped_in_silence() {
    let store = Store::start(StoreKind::Muster(MUSTER.into()));
    let folder = tempfile::tempdir().expect("a folder");
    let services = "services: [{name: '/a b', address: 10.0.0.1, port: 80}]";
    std::fs::write(folder.path().join("services.yaml"), services).expect("written");
    let _ = store
        .client()
        .run(&["put", "/services/a/b", r#"{"address":"10.0.0.1"}"#]);
    for (line, status, text) in [
        ("services", 0, "missing field"),
        ("ctl service list", 0, "missing field"),
        (
            "registrator plan --docker-host none --services services.yaml",
            1,
            "skipped",
        ),
        ("registrator plan --config absent.yaml", 1, "absent.yaml"),
    ] {
        let mut command = Command::new(MUSTER);
        command
            .args(line.split(' '))
            .args(["--endpoints", &store.endpoint()]);
        let output = command.current_dir(&folder).output().expect("it runs");
        let is_reported = String::from_utf8_lossy(&output.stderr).contains(text);
        assert!(
            is_reported && output.status.code() == Some(status),
            "{line}: {output:?}"
        );
    }
}
