//! Certificates from the local CA, the store and a folder, and the answer to HTTP-01, with both proxies.

mod folder;

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use catalog::agent::FrontEnd;
use catalog::certificate::{CHALLENGE_KEY, ORDERED_PREFIX};
use certs::{Bundle, Leaf, SealingKey};
use end_to_end::authority::{Authority, Pair};
use end_to_end::process::{Process, Signal};
use end_to_end::{http, wait};
use serde_json::{Value, json};

use super::fronts::{Front, Kind, SEALING_KEY, assert_rows};
use super::{Fixture, MUSTER, echo};

const DAY: i64 = 86_400;
const CHALLENGE: &str = "/.well-known/acme-challenge/a-B_9";

fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(path).unwrap()
}

fn key() -> SealingKey {
    SealingKey::parse(SEALING_KEY).unwrap()
}

/// Makes certificates whose common name is their file's name.
struct Issuer {
    authority: Authority,
    home: tempfile::TempDir,
}

impl Issuer {
    fn new() -> Self {
        let home = tempfile::tempdir().unwrap();
        let authority = Authority::new(home.path(), "ca");
        Self { authority, home }
    }

    fn ecdsa(&mut self, name: &str, host: &str) -> Pair {
        self.authority.issue_for(name, &[host], -DAY..3 * DAY)
    }

    /// One from a CA of its own. `kind` is the value of openssl's `-newkey`, with its options.
    fn with_key(&self, name: &str, host: &str, kind: &str) -> Pair {
        self.with_keys(name, host, kind, "rsa:2048")
    }

    /// muster accepts such a chain, and OpenSSL refuses the key of its CA as too small.
    fn weak(&self, name: &str, host: &str) -> Pair {
        let own = "ec -pkeyopt ec_paramgen_curve:P-256";
        let pair = self.with_keys(name, host, own, "rsa-pss -pkeyopt rsa_keygen_bits:1024");
        let chain = read(&pair.certificate) + &read(self.home.path().join("other.ca"));
        std::fs::write(&pair.certificate, chain).unwrap();
        pair
    }

    fn with_keys(&self, name: &str, host: &str, kind: &str, ca_kind: &str) -> Pair {
        let script = format!(
            "openssl req -x509 -nodes -newkey {ca_kind} -subj /CN=other -keyout other.tmp -out other.ca && \
             openssl req -x509 -CA other.ca -CAkey other.tmp -nodes -days 99 -newkey {kind} -subj /CN={name} \
             -addext subjectAltName=DNS:{host} -keyout {name}.key -out {name}.pem"
        );
        let mut command = Command::new("sh");
        let output = command.args(["-c", &script]).current_dir(&self.home);
        assert!(output.output().unwrap().status.success());
        let file = |ending: &str| self.home.path().join(format!("{name}.{ending}"));
        Pair {
            certificate: file("pem"),
            key: file("key"),
            serial: 0,
        }
    }
}

fn store(endpoint: &str, name: &str, pair: &Pair, key: &SealingKey) {
    let bundle = Bundle::from_pem(&read(&pair.certificate), &read(&pair.key), "").unwrap();
    let value = json!(bundle.seal(key).unwrap());
    echo::put_value(endpoint, &format!("{ORDERED_PREFIX}{name}"), &value);
}

fn claim(endpoint: &str, name: &str, routes: &[Value]) {
    echo::put(endpoint, (name, name), echo::service(name), routes);
}

impl Front {
    /// What openssl prints for a handshake.
    fn handshake(&self, host: &str, options: &[&str]) -> String {
        let mut command = Command::new("openssl");
        command.args(["s_client", "-servername", host, "-connect"]);
        command.arg(self.tls.to_string()).args(options);
        let output = command.stdin(Stdio::null()).output().unwrap();
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// The common name of the certificate that is presented.
    fn presents(&self, host: &str, options: &[&str]) -> String {
        let text = self.handshake(host, options);
        let subject = text.lines().find_map(|line| line.strip_prefix("subject="));
        let name = subject.and_then(|subject| subject.rsplit('=').next());
        name.unwrap_or("none").trim().to_owned()
    }

    #[track_caller]
    fn comes_to_present(&self, host: &str, expected: &str) {
        wait::until(&format!("{expected} for {host}"), wait::LONG, || {
            let found = self.presents(host, &[]);
            let reason = || format!("{found}: {}", self.process.tail());
            (found == expected).then_some(()).ok_or_else(reason)
        });
    }

    /// Returns once a new route is served, and so every earlier change.
    fn follows(&self, name: &str) {
        let host = format!("{name}.test");
        claim(&self.store.endpoint(), name, &[json!({"host": host})]);
        self.comes_to_present(&host, "muster local certificate");
    }

    fn lines_with(&self, text: &str) -> usize {
        let lines = self.process.lines();
        lines.iter().filter(|line| line.contains(text)).count()
    }

    /// The status that the built-in proxy publishes.
    fn published(&self) -> FrontEnd {
        wait::until("the status", wait::LONG, || {
            let all = self.store.client().pairs("/muster/status/confd/")?;
            let mut all = all
                .iter()
                .flat_map(|(_, value)| FrontEnd::from_status(value.as_bytes(), "/services/"));
            all.next().ok_or_else(String::new)
        })
    }
}

fn register_hosts(endpoint: &str, issuer: &mut Issuer) {
    let host = |host: &str| json!({"host": host});
    let with = |host: &str, options: Value| json!({"host": host, "options": options});
    let password = json!({"users": {"ann": echo::HASH}});
    let guarded = json!({"tls": "required", "auth": password, "allow": ["192.0.2.0/24"]});
    let routes = [
        host("hello.localhost"),
        host("*.apps.test"),
        host("rsa.apps.test"),
        host("shop.example.com"),
        host("bare.example.com"),
        host("foreign.example.com"),
        host("*.wild.example.com"),
        with("only.localhost", json!({"tls": "required"})),
        with("only.example.com", json!({"tls": "required"})),
        with("guarded.example.com", guarded),
        with("a.b.wild.example.com", json!({"auth": password})),
        with("closed.example.com", json!({"auth": {"users": {}}})),
        with("own.example.com", json!({"certificate": "none"})),
        with("bot.example.com", json!({"certificate": "none"})),
        json!({"host": "path.example.com", "path": "/api"}),
    ];
    claim(endpoint, "web", &routes);
    let options = json!({"tls": "optional", "certificate": "none"});
    let path = "/.well-known/acme-challenge/";
    let route = json!({"host": "bot.example.com", "path": path, "options": options});
    claim(endpoint, "certbot", &[route]);
    let lock = "/muster/routes/services/held.example.com/";
    echo::put_value(endpoint, lock, &json!({"service": "gone"}));
    let challenge = json!({"version": 1, "thumbprint": "print"});
    echo::put_value(endpoint, CHALLENGE_KEY, &challenge);
    for (name, host) in [
        ("shop", "shop.example.com"),
        ("bot", "bot.example.com"),
        ("wild", "*.wild.example.com"),
        ("deep", "c.d.wild.example.com"),
    ] {
        store(endpoint, name, &issuer.ecdsa(name, host), &key());
    }
    for (name, host) in [("shop-rsa", "shop.example.com"), ("rsa", "rsa.apps.test")] {
        let pair = issuer.with_key(name, host, "rsa:2048");
        store(endpoint, name, &pair, &key());
    }
    let other = SealingKey::parse(&"2".repeat(64)).unwrap();
    let pair = issuer.ecdsa("foreign", "foreign.example.com");
    store(endpoint, "foreign", &pair, &other);
}

#[rustfmt::skip]
fn serves_each_host_as_it_asks(kind: Kind) {
    let mut issuer = Issuer::new();
    let front = Front::start(kind, false, |endpoint| register_hosts(endpoint, &mut issuer));
    let roots = read(issuer.home.path().join("ca.pem")) + &certs::authority::certificate(&key(), &[]).unwrap();
    std::fs::write(front.file("ca.pem"), roots).unwrap();
    let ask = |url: &str, options: &[&str]| front.curl(url, options).summary().replace(&front.tls.port().to_string(), "PORT");
    let get = |url: &str| ask(url, &[]);
    let challenge = |host: &str| front.curl(&format!("http://{host}{CHALLENGE}"), &[]).body.lines().next().unwrap_or_default().to_owned();
    let rsa_only = ["-sigalgs", "rsa_pss_rsae_sha256:rsa_pkcs1_sha256"];
    assert_rows(kind, &[
        ("a private name", &|| get("https://hello.localhost/"), "web GET /"),
        ("the same over HTTP", &|| get("http://hello.localhost/"), "web GET /"),
        ("below a private wildcard", &|| get("https://a.apps.test/"), "web GET /"),
        ("an RSA key beside that wildcard", &|| front.presents("rsa.apps.test", &[]), "rsa"),
        ("a private name that requires TLS", &|| get("http://only.localhost/"), "301 https://only.localhost:PORT/"),
        ("TLS 1.2", &|| ask("https://shop.example.com/", &["--tls-max", "1.2"]), "web GET /"),
        ("the same with CBC", &|| front.presents("shop.example.com", &["-tls1_2", "-cipher", "ALL:!AESGCM:!CHACHA20"]), "none"),
        ("the same without forward secrecy", &|| front.presents("shop.example.com", &["-tls1_2", "-cipher", "kRSA"]), "none"),
        ("a stored certificate", &|| get("https://shop.example.com/"), "web GET /"),
        ("HTTP for its host", &|| get("http://shop.example.com/"), "301 https://shop.example.com:PORT/"),
        ("RSA beside ECDSA", &|| front.presents("shop.example.com", &rsa_only), "shop-rsa"),
        ("a public name without one", &|| get("http://bare.example.com/"), "web GET /"),
        ("one that another key sealed", &|| get("http://foreign.example.com/"), "web GET /"),
        ("a public name that requires TLS", &|| get("http://only.example.com/"), "301 https://only.example.com:PORT/"),
        ("its certificate", &|| front.presents("only.example.com", &[]), "muster stand-in"),
        ("a client that accepts it", &|| ask("https://only.example.com/", &["--insecure"]), "web GET /"),
        ("below a wildcard certificate", &|| get("https://a.wild.example.com/"), "web GET /"),
        ("HTTP there", &|| get("http://a.wild.example.com/"), "301 https://a.wild.example.com:PORT/"),
        ("HTTP for a deeper name", &|| get("http://x.y.wild.example.com/"), "web GET /"),
        ("the same with a certificate", &|| get("http://c.d.wild.example.com/"), "301 https://c.d.wild.example.com:PORT/"),
        ("a deeper host with a password", &|| ask("https://a.b.wild.example.com/", &["--insecure"]), "401"),
        ("an unknown name", &|| ask("https://unknown.example.com/", &["--insecure"]), "404"),
        ("an unknown Host", &|| ask("https://shop.example.com/", &["--header", "Host: unknown.example.com"]), "404"),
        ("a challenge", &|| challenge("bare.example.com"), "a-B_9.print"),
        ("ahead of a redirect", &|| challenge("shop.example.com"), "a-B_9.print"),
        ("ahead of protections", &|| challenge("guarded.example.com"), "a-B_9.print"),
        ("for a closed route", &|| challenge("closed.example.com"), "a-B_9.print"),
        ("for a held route", &|| challenge("held.example.com"), "a-B_9.print"),
        ("for a route with a path", &|| challenge("path.example.com"), "a-B_9.print"),
        ("for a private name", &|| challenge("hello.localhost"), "web"),
        ("for a route that orders nothing", &|| challenge("own.example.com"), "web"),
        ("for certbot, on a host that redirects", &|| challenge("bot.example.com"), "certbot"),
        ("that host's other paths", &|| get("http://bot.example.com/"), "301 https://bot.example.com:PORT/"),
        ("another token", &|| get("http://bare.example.com/.well-known/acme-challenge/a.b"), "web GET /.well-known/acme-challenge/a.b"),
    ]);
}

#[test]
fn built_in_nginx_serves_each_host_as_it_asks() {
    serves_each_host_as_it_asks(Kind::BuiltIn("nginx"));
}

#[test]
fn built_in_haproxy_serves_each_host_as_it_asks() {
    serves_each_host_as_it_asks(Kind::BuiltIn("haproxy"));
}

#[test]
fn the_shipped_templates_serve_each_host_as_it_asks() {
    serves_each_host_as_it_asks(Kind::Shipped("nginx"));
    serves_each_host_as_it_asks(Kind::Shipped("haproxy"));
}

#[test]
fn peer_nginx_serves_each_host_as_it_asks() {
    serves_each_host_as_it_asks(Kind::NewNginx);
}

/// The files below these folders that contain the text.
fn files_with(text: &str, folders: &[&Path]) -> Vec<PathBuf> {
    let mut command = Command::new("grep");
    command.args(["-rlF", "--devices=skip", "--", text]);
    let output = command.args(folders).output().unwrap().stdout;
    let lines = String::from_utf8(output).unwrap();
    lines.lines().map(PathBuf::from).collect()
}

fn follows_the_store(proxy: &'static str) {
    const HOST: &str = "shop.example.com";
    let mut issuer = Issuer::new();
    let mut front = Front::start(Kind::BuiltIn(proxy), false, |endpoint| {
        claim(endpoint, "web", &[json!({"host": HOST})]);
    });
    let endpoint = front.store.endpoint();
    let config = PathBuf::from(front.published().dest);
    let files = config.with_file_name("muster-certs");
    let secret = |pair: &Pair| read(&pair.key).lines().nth(2).unwrap().to_owned();
    let [first, second] = ["first", "second"].map(|name| {
        let pair = issuer.ecdsa(name, HOST);
        store(&endpoint, "shop", &pair, &key());
        front.comes_to_present(HOST, name);
        pair
    });
    echo::put_value(&endpoint, &format!("{ORDERED_PREFIX}shop"), &json!({}));
    front.follows("one");
    front.follows("two");
    assert_eq!(front.presents(HOST, &[]), "second");
    assert_eq!(front.lines_with("acme/shop: its value is damaged"), 1);

    let (state, folder) = (front.file("state"), config.parent().unwrap());
    let places = [&*state, folder, front.store.data()];
    assert_eq!(files_with(&secret(&first), &places), [""; 0].map(Path::new));
    assert_eq!(files_with(&secret(&second), &[&files]).len(), 1);
    for file in files_with("PRIVATE KEY", &places) {
        let mode = file.metadata().unwrap().permissions().mode() & 0o777;
        assert!(file.starts_with(&files) && mode == 0o600, "{file:?}");
    }
    let page = |path| http::get(front.status, path).unwrap().body;
    assert!(!page("/status").contains("PRIVATE") && front.lines_with("PRIVATE") == 0);
    let labels = format!(r#"{{resource="proxy",host="{HOST}",key="ecdsa"}}"#);
    let end = Leaf::from_pem(&read(&second.certificate))
        .unwrap()
        .not_after;
    for sample in [
        format!("confd_certificate_expiry_timestamp_seconds{labels} {end}"),
        format!("confd_certificate_lifetime_left_ratio{labels} 0.7"),
    ] {
        assert!(page("/metrics").contains(&sample), "{}", page("/metrics"));
    }

    store(&endpoint, "shop", &second, &key());
    front.follows("three");
    let before = read(&config);
    front.end();
    front.store.kill();
    front.start_again();
    assert_eq!(front.presents(HOST, &[]), "second");
    assert_eq!(read(&config), before, "a restart signs the same leaves");
}

#[test]
fn nginx_follows_the_certificates_in_the_store_and_starts_without_it() {
    follows_the_store("nginx");
}

#[test]
fn haproxy_follows_the_certificates_in_the_store_and_starts_without_it() {
    follows_the_store("haproxy");
}

#[test]
fn many_private_names_are_all_valid() {
    for proxy in ["nginx", "haproxy"] {
        let host = |at| format!("{}{at}.test", "a".repeat(50));
        let front = Front::start(Kind::BuiltIn(proxy), false, |endpoint| {
            for group in 0..4 {
                let routes = (0..30).map(|at| json!({"host": host(30 * group + at)}));
                claim(endpoint, &format!("web{group}"), &Vec::from_iter(routes));
            }
        });
        let authority = front.published().proxy.authority.unwrap();
        std::fs::write(front.file("ca.pem"), authority).unwrap();
        for at in (0..120).step_by(7) {
            let answer = front.curl(&format!("https://{}/", host(at)), &[]);
            assert_eq!(answer.status(), "200", "{proxy} {at}");
        }
    }
}

#[test]
fn one_address_opens_no_https_port_and_a_route_that_requires_tls_is_refused() {
    for proxy in ["nginx", "haproxy"] {
        let fixture = Fixture::without_engine(proxy, &["--trusted-proxies", "127.0.0.1"]);
        let route = json!({"host": "only.test", "options": {"tls": "required"}});
        claim(&fixture.store, "web", &[route]);
        echo::wait_until_served(&fixture.store, fixture.proxy);
        let send = |headers: &[&str]| echo::send(fixture.proxy, "/", headers).err();
        assert_eq!(send(&["Host: only.test"]), Some(403));
        assert_eq!(send(&["Host: only.test", "X-Forwarded-Proto: https"]), None);
        let lines = fixture.process.lines();
        assert!(!lines.iter().any(|line| line.contains("https://")));
        fixture.stop();
    }
}

/// In a network namespace, where the default ports are free. The route leads to the store's own `/version`.
#[test]
fn plain_up_serves_private_names_on_port_443_as_soon_as_on_port_80() {
    let (create, enter) = match rustix::process::geteuid().is_root() {
        true => ("--net", "--net"),
        false => (
            "--net --map-current-user --keep-caps",
            "--net --user --preserve-credentials",
        ),
    };
    for (proxy, flags, host, route) in [
        ("nginx", "", "localhost", "*"),
        ("haproxy", "", "hello.localhost", "hello.localhost"),
        ("nginx", "--private-domains lan", "nas.lan", "nas.lan"),
    ] {
        let data = tempfile::tempdir().unwrap();
        let line = format!(
            "ip link set lo up && exec \"$0\" up --proxy {proxy} {flags} --without registrator --host-whitelist '*' --data-dir up \
             --listen-client-urls http://127.0.0.1:2379"
        );
        let mut command = Command::new("unshare");
        command.args(create.split(' '));
        command.args(["sh", "-c", &line, MUSTER]);
        let mut up = Process::spawn("muster up", command.current_dir(&data));
        up.wait_line("muster is up", wait::LONG);
        let pid = up.pid().to_string();
        let inside = |line: &str| {
            let mut command = Command::new("nsenter");
            command.args(enter.split(' '));
            command.args(["--target", &pid, "sh", "-c", line, MUSTER]);
            let output = command.current_dir(&data).output().unwrap();
            let text = String::from_utf8_lossy(&output.stdout).into_owned();
            let result = output.status.success().then_some(text);
            result.ok_or(format!("{output:?}"))
        };
        let register = format!(
            "exec nsenter {enter} --target {pid} \"$0\" ctl service register web --address 127.0.0.1 --port 2379 --route '{route}'"
        );
        let _service = Process::spawn(
            "service",
            Command::new("sh").args(["-c", &register, MUSTER]),
        );
        let authority = wait::until("the authority", wait::LONG, || {
            let status =
                inside("\"$0\" ctl get --prefix --print-value-only /muster/status/confd/")?;
            let mut all = FrontEnd::from_status(status.as_bytes(), "/services/");
            all.pop().and_then(|one| one.proxy.authority).ok_or(status)
        });
        std::fs::write(data.path().join("ca.pem"), authority).unwrap();
        let curl = |scheme: &str| {
            inside(&format!(
                "curl -sSf --noproxy '*' --cacert ca.pem --connect-to ::127.0.0.1: {scheme}://{host}/version"
            ))
        };
        // After a reload, a worker that lacks the route still accepts connections for a moment.
        let over_http = wait::until("HTTP", wait::LONG, || {
            (0..10).try_fold(String::new(), |_, _| curl("http"))
        });
        assert_eq!(curl("https"), Ok(over_http));
        let mode = |name| {
            data.path()
                .join(name)
                .metadata()
                .unwrap()
                .permissions()
                .mode()
                & 0o777
        };
        assert_eq!((mode("up"), mode("up/sealing.key")), (0o700, 0o600));
        up.signal(Signal::TERM);
        assert!(up.wait_exit(wait::LONG).success());
    }
}

#[test]
fn a_sealing_key_that_is_named_must_exist() {
    let home = tempfile::tempdir().unwrap();
    let mut command = Command::new(MUSTER);
    command.args(["confd", "--onetime", "--sealing-key", "typo.key"]);
    let output = command.current_dir(&home).output().unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && text.contains("read the sealing key typo.key"));
    assert!(!home.path().join("typo.key").exists());
}
