//! Every kind of front end behind one type, so that one table runs through all of them: the built-in proxies, the shipped
//! templates, and Traefik as the reference.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use end_to_end::agents::Agent;
use end_to_end::authority::{Authority, Holder};
use end_to_end::confdir::Confdir;
use end_to_end::process::{Process, Signal};
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, port, programs, wait};
use serde_json::{Value, json};

use super::node::Node;
use super::{MUSTER, echo};

/// The names of the one certificate.
const CERTIFIED: [&str; 3] = ["secure.test", "one.wild.test", "localhost"];
pub(super) const SEALING_KEY: &str = "the sealing key of all front ends in the tests";
pub(super) const UNAVAILABLE_PAGE: &str = "<h1>Back in $5 \"minutes\"</h1>";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    BuiltIn(&'static str),
    /// `--proxy` with additions in every place, which should change no result.
    Extended(&'static str),
    /// `--proxy` with the newest nginx of `dev/scripts/peers.sh`.
    NewNginx,
    Shipped(&'static str),
    /// The built-in proxy of a fleet's member. The instances are on another host, which has no proxy.
    Fleet(&'static str),
    Traefik,
}

impl Kind {
    pub(super) fn proxy(self) -> &'static str {
        match self {
            Self::BuiltIn(proxy)
            | Self::Extended(proxy)
            | Self::Shipped(proxy)
            | Self::Fleet(proxy) => proxy,
            Self::NewNginx => "nginx",
            Self::Traefik => "traefik",
        }
    }
}

pub(super) struct Front {
    pub(super) plain: SocketAddr,
    pub(super) tls: SocketAddr,
    /// With `is_configured`, the address that expects the PROXY protocol.
    pub(super) balanced: SocketAddr,
    /// The status server of a built-in proxy's confd.
    pub(super) status: SocketAddr,
    pub(super) process: Process,
    command: Command,
    /// The host of the instances, for [`Kind::Fleet`]. It serves in the place of `store`.
    _founder: Option<Node>,
    pub(super) store: Store,
    folder: Confdir,
}

impl Front {
    /// Serves what `register` writes into the store. With `is_configured`, it trusts 127.0.0.1, and has the PROXY
    /// protocol, an access log, a 503 page and compression.
    pub(super) fn start(kind: Kind, is_configured: bool, register: impl FnOnce(&str)) -> Self {
        let (mut store, folder) = (
            Store::prepare(StoreKind::Muster(MUSTER.into())),
            Confdir::new(),
        );
        folder.write("sealing.key", SEALING_KEY);
        let founder = matches!(kind, Kind::Fleet(_)).then(|| {
            // The records name this node, and a loopback address that only its own relay may use.
            let mut node = Node::new("n", None);
            node.endpoint = store.endpoint();
            let key = folder.path().join("sealing.key");
            node.flags.push(format!("--sealing-key={}", key.display()));
            node.start();
            node
        });
        if founder.is_none() {
            store.restart();
        }
        register(&store.endpoint());
        echo::register(
            &store.endpoint(),
            "last",
            echo::service("last"),
            &["last.test/"],
        );
        if kind == Kind::NewNginx {
            use_sha1(&store);
        }
        let home = folder.path();
        // nginx's workers read password files and the page.
        std::fs::set_permissions(home, std::fs::Permissions::from_mode(0o755)).unwrap();
        let holder = Holder {
            hosts: &CERTIFIED,
            ..Holder::default()
        };
        let pair = Authority::new(home, "ca").issue("leaf", holder);
        let bundle =
            [pair.certificate, pair.key].map(|file| std::fs::read_to_string(file).unwrap());
        std::fs::create_dir(home.join("certificates")).unwrap();
        folder.write("certificates/all.pem", &bundle.concat());
        folder.write("page.html", UNAVAILABLE_PAGE);
        if matches!(kind, Kind::Extended(_)) {
            super::additions::write_all(&home.join("added"), super::additions::HARMLESS);
        }
        let addresses = [(); 3].map(|()| SocketAddr::from(([127, 0, 0, 1], port::free())));
        let mut command = match kind {
            Kind::Traefik => traefik(&folder, &store, addresses),
            Kind::Shipped(proxy) => shipped(proxy, &folder, &store, addresses, is_configured),
            _ => built_in(kind, home, &store, addresses, is_configured),
        };
        let status = SocketAddr::from(([127, 0, 0, 1], port::free()));
        command.env("CONFD_LISTEN", status.to_string());
        if let Some(founder) = &founder {
            let near = crate::fleet::Host::new("near");
            command.args(["--node=near", "--listen-client-urls", &near.endpoint]);
            command.arg(format!("--fleet-address={}", near.address));
            command.args(["--join", &founder.invite(&[])]);
        }
        let [plain, tls, balanced] = addresses;
        let mut front = Self {
            plain,
            tls,
            balanced,
            status,
            process: Process::spawn(format!("{kind:?}"), &mut command),
            command,
            _founder: founder,
            store,
            folder,
        };
        front.wait_for_routes();
        front
    }

    fn wait_for_routes(&mut self) {
        let process = &mut self.process;
        wait::until("the routes", wait::LONG, || {
            assert_eq!(process.exited(), None, "{}", process.tail());
            match http::get_from(self.plain, "last.test", "/").map(|response| response.status) {
                Ok(200) => Ok(()),
                other => Err(format!("{other:?}: {}", process.tail())),
            }
        });
    }

    pub(super) fn end(&mut self) {
        self.process.signal(Signal::TERM);
        self.process.wait_exit(wait::LONG);
    }

    /// Starts a built-in proxy again with further flags.
    pub(super) fn restart_with(&mut self, flags: &[&str]) {
        self.end();
        self.command.args(flags);
        self.start_again();
    }

    pub(super) fn start_again(&mut self) {
        self.process = Process::spawn("the front end", &mut self.command);
        self.wait_for_routes();
    }

    pub(super) fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    /// Asks with curl, which follows no redirect.
    pub(super) fn curl(&self, url: &str, options: &[&str]) -> Answer {
        self.curl_at(self.address_for(url), url, options)
    }

    pub(super) fn address_for(&self, url: &str) -> SocketAddr {
        if url.starts_with("https") {
            self.tls
        } else {
            self.plain
        }
    }

    pub(super) fn curl_at(&self, to: SocketAddr, url: &str, options: &[&str]) -> Answer {
        let mut command = Command::new("curl");
        command.args([
            "--silent",
            "--include",
            "--max-time",
            "30",
            "--path-as-is",
            "--cacert",
        ]);
        command
            .arg(self.file("ca.pem"))
            .args(["--connect-to", &format!("::{to}")]);
        let output = command.args(options).arg(url).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout);
        let (head, body) = text.split_once("\r\n\r\n").unwrap_or((&text, ""));
        Answer {
            head: head.to_owned(),
            body: body.to_owned(),
        }
    }
}

impl Drop for Front {
    fn drop(&mut self) {
        self.process.signal(Signal::TERM);
        let _ = wait::try_until("the front end to end", wait::LONG, || {
            self.process.exited().ok_or_else(String::new)
        });
    }
}

#[derive(Debug)]
pub(super) struct Answer {
    pub(super) head: String,
    pub(super) body: String,
}

impl Answer {
    pub(super) fn status(&self) -> String {
        self.head.split(' ').nth(1).unwrap_or("none").to_owned()
    }

    /// All values of a response header, joined by `|`.
    pub(super) fn header(&self, name: &str) -> String {
        values(&self.head, name)
    }

    /// The same for the request that the service received.
    pub(super) fn received(&self, name: &str) -> String {
        values(&self.body, name)
    }

    /// The status, with the redirect's target or with the service and the target that it received.
    pub(super) fn summary(&self) -> String {
        let mut lines = self.body.lines();
        match self.status() {
            status if status == "200" => {
                let service = lines.next().unwrap_or_default();
                let request = lines.next().unwrap_or_default();
                format!("{service} {}", request.trim_end_matches(" HTTP/1.1"))
            }
            status => format!("{status} {}", self.header("location"))
                .trim()
                .to_owned(),
        }
    }
}

/// Replaces the password's hash in all records, for a build of nginx that cannot check bcrypt.
fn use_sha1(store: &Store) {
    let listed = store.client().run(&["get", "--prefix", "/services/"]);
    for pair in listed.lines().collect::<Vec<_>>().chunks(2) {
        let record = pair[1].replace(echo::HASH, "{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=");
        let _ = store.client().run(&["put", pair[0], &record]);
    }
}

fn values(lines: &str, name: &str) -> String {
    let pairs = lines.lines().filter_map(|line| line.split_once(':'));
    let values = pairs.filter(|(key, _)| key.eq_ignore_ascii_case(name));
    values
        .map(|(_, value)| value.trim())
        .collect::<Vec<_>>()
        .join("|")
}

fn built_in(
    kind: Kind,
    home: &Path,
    store: &Store,
    [plain, tls, balanced]: [SocketAddr; 3],
    is_configured: bool,
) -> Command {
    // The usual soft limit of open files.
    let mut command = Command::new("prlimit");
    command.args(["--nofile=1024:", MUSTER]);
    match kind {
        Kind::Fleet(_) => command.args(["up", "--without=registrator", "--data-dir=data"]),
        _ => command.args(["confd", "--state-dir", "state"]),
    };
    command.args(["--proxy", kind.proxy()]);
    if !matches!(kind, Kind::Fleet(_)) {
        command.args(["--endpoints", &store.endpoint()]);
    }
    command.args(["--sealing-key", "sealing.key", "--proxy-include", "added"]);
    command.args(["--proxy-listen", &format!("{plain},{tls}"), "--proxy-certs"]);
    command.arg(home.join("certificates")).current_dir(home);
    if is_configured {
        command.args([
            "--trusted-proxies",
            "127.0.0.1",
            "--proxy-protocol",
            &balanced.to_string(),
        ]);
        command.args([
            "--proxy-access-log",
            "access.log",
            "--proxy-503-page",
            "page.html",
            "--proxy-compress",
        ]);
    }
    if kind == Kind::NewNginx {
        let folder = programs::peer("nginx/bin/nginx").with_file_name("");
        command.env(
            "PATH",
            format!("{}:{}", folder.display(), std::env::var("PATH").unwrap()),
        );
    }
    command
}

/// Renders a shipped template once, with these variables over its own, and returns the file.
fn render(name: &str, folder: &Confdir, store: &Store, vars: &Value) -> PathBuf {
    let shipped = programs::source().join("templates").join(name);
    let read = |file: &str| std::fs::read_to_string(shipped.join(file)).unwrap();
    let own: Value = serde_yaml::from_str(&read(&format!("{name}.yaml"))).unwrap();
    let template = own["src"].as_str().unwrap();
    let file = folder.path().join(template.trim_end_matches(".tera"));
    let mut resource =
        json!({"src": template, "dest": file, "keys": own["keys"], "vars": own["vars"]});
    for (name, value) in vars.as_object().unwrap() {
        resource["vars"][name] = value.clone();
    }
    folder.write(&format!("templates/{template}"), &read(template));
    folder.write("conf.d/front.yaml", &resource.to_string());
    let once = Agent::confd(MUSTER, folder.path(), &store.endpoint()).with(&["--onetime"]);
    let key = folder.path().join("sealing.key");
    let output = once.command().arg("--sealing-key").arg(key).output();
    let output = output.unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    file
}

fn shipped(
    proxy: &str,
    folder: &Confdir,
    store: &Store,
    [plain, tls, balanced]: [SocketAddr; 3],
    is_configured: bool,
) -> Command {
    let home = folder.path();
    let mut vars = json!({"routes": [], "listen": plain, "listen_tls": tls, "tls_port": tls.port(), "user": "", "group": "",
        "certificates": [{"names": CERTIFIED, "file": home.join("certificates/all.pem")}],
        "certificates_folder": home.join("certificates"), "stats_socket": "", "pid": home.join("pid"), "temp_dir": home,
        "error_log": "stderr", "access_log": if proxy == "nginx" { "off" } else { "" }});
    if is_configured {
        vars["trusted_proxies"] = json!(["127.0.0.1"]);
        vars["proxy_protocol"] = json!([balanced]);
        vars["access_log"] = json!(if proxy == "nginx" {
            "access.log"
        } else {
            "fd@3"
        });
        vars["unavailable_page"] = json!(home.join("page.html"));
        vars["compress"] = json!(true);
    }
    let line = match proxy {
        "nginx" => "exec nginx -e stderr -p . -g 'daemon off;' -c \"$0\"",
        _ => "exec haproxy -db -f \"$0\" 3>>access.log",
    };
    let mut command = Command::new("sh");
    command
        .args(["-c", line])
        .arg(render(proxy, folder, store, &vars));
    command.current_dir(home);
    command
}

fn traefik(folder: &Confdir, store: &Store, [plain, tls, _]: [SocketAddr; 3]) -> Command {
    let bundle = folder.path().join("certificates/all.pem");
    let vars = json!({"routes": []});
    let routes = std::fs::read_to_string(render("traefik", folder, store, &vars)).unwrap();
    std::fs::create_dir(folder.path().join("dynamic")).unwrap();
    folder.write("dynamic/routes.yaml", &routes);
    let certificates = json!({"tls": {"certificates": [{"certFile": bundle, "keyFile": bundle}]}});
    folder.write("dynamic/tls.yaml", &certificates.to_string());
    let mut command = Command::new(programs::peer("traefik/bin/traefik"));
    command.args([
        "--global.checknewversion=false",
        "--entrypoints.secure.http.tls=true",
    ]);
    command.arg(format!("--entrypoints.web.address={plain}"));
    command.arg(format!("--entrypoints.secure.address={tls}"));
    command
        .arg("--providers.file.directory")
        .arg(folder.path().join("dynamic"));
    command
}

/// Runs each row and compares its result with the expected one: nginx's, haproxy's and Traefik's, separated by `|`. `=`
/// repeats the one before, and `-` stands for a row that does not apply.
pub(super) fn assert_rows(kind: Kind, rows: &[(&str, &dyn Fn() -> String, &str)]) {
    let column = ["nginx", "haproxy", "traefik"]
        .iter()
        .position(|name| *name == kind.proxy());
    let differences = rows.iter().filter_map(|(name, run, cells)| {
        let cells = cells.split(" | ").take(column.unwrap() + 1);
        let expected = cells.filter(|cell| *cell != "=").last().unwrap();
        let found = (expected != "-").then(run)?;
        (found != expected).then(|| format!("{name}: {found}, not {expected}"))
    });
    let differences: Vec<String> = differences.collect();
    assert!(differences.is_empty(), "{kind:?}: {differences:#?}");
}
