//! The shipped templates as golden tests: each case gives keys, the text must come out, and the real program must accept it.
//! `REWRITE=1` saves the actual output; the difference is reviewed like code.

#![expect(clippy::unwrap_used, reason = "a fault in a test ends it")]

use std::collections::{BTreeMap, BTreeSet};
use std::net::UdpSocket;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use bytes::Bytes;
use catalog::record::Record;
use confd_decide::resource::{self, Resource};
use confd_templates::render::engine::{
    self, CompileOptions, Globals, Rendered, RouteDefaults, Sources,
};
use confd_templates::render::fixture::Instance;
use confd_templates::render::tree::{Reader, Scope};
use end_to_end::authority::{Authority, Holder};
use proptest::strategy::{Strategy as _, ValueTree as _};
use proptest::string::string_regex;
use proptest::test_runner::TestRunner;
use serde::Deserialize;
use serde_json::{Map, Value};
use store_client::mirror::{KeyState, Snapshot};

/// Debian's user and group `nobody`.
const NOBODY: u32 = 65534;

/// The content of a case file.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct Case {
    /// Over the resource's own.
    vars: Map<String, Value>,
    /// Keys as they are.
    keys: BTreeMap<String, String>,
    /// Records in short.
    services: Vec<Instance>,
}

/// A web server like any other.
fn web() -> Instance {
    serde_yaml::from_str("{name: web, instance: a, address: 10.0.0.1, port: 80}").unwrap()
}

impl Case {
    fn read(text: &str) -> Self {
        serde_yaml::from_str(text).unwrap()
    }

    fn snapshot(&self) -> Snapshot {
        // Created one after the other.
        let records = (1..).zip(&self.services).map(|(revision, service)| {
            let record = service.record().unwrap();
            let key = format!("/services/{}/{}", record.name, record.instance);
            (revision, key, record.to_json())
        });
        let keys = self.keys.clone().into_iter();
        let keys = keys.map(|(key, value)| (1, key, value));
        let entries = keys.chain(records).map(|(revision, key, value)| {
            let entry = KeyState {
                value: Bytes::from(value),
                create_revision: revision,
                mod_revision: revision,
            };
            (Bytes::from(key), entry)
        });
        Snapshot::from_entries(1, entries.collect())
    }
}

/// One folder of `templates/`.
struct Shipped {
    folder: PathBuf,
    resource: Resource,
    sources: Sources,
    defaults: RouteDefaults,
}

fn folder(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../templates")
        .join(name)
}

fn files(folder: &Path, end: &str) -> Vec<PathBuf> {
    let mut files: Vec<PathBuf> = std::fs::read_dir(folder)
        .unwrap()
        .map(|file| file.unwrap().path())
        .filter(|path| path.to_string_lossy().ends_with(end))
        .collect();
    files.sort();
    files
}

impl Shipped {
    fn read(name: &str) -> Self {
        Self::read_from(folder(name))
    }

    fn read_from(folder: PathBuf) -> Self {
        let file = format!("{}.yaml", folder.file_name().unwrap().display());
        let text = std::fs::read_to_string(folder.join(&file)).unwrap();
        let resource =
            resource::parse(&file, &text, &confd_decide::defaults::Defaults::default()).unwrap();
        assert_eq!(resource.warnings, Vec::<String>::new());
        let sources = files(&folder, ".tera")
            .into_iter()
            .map(|path| {
                (
                    path.file_name().unwrap().to_str().unwrap().to_owned(),
                    std::fs::read(&path).unwrap(),
                )
            })
            .collect();
        Self {
            folder,
            resource,
            sources,
            defaults: RouteDefaults::default(),
        }
    }

    /// Adds the files in `NAME.d/`, which replace the built-in parts.
    fn with_own_parts(mut self) -> Self {
        for folder in files(&self.folder, ".d") {
            for path in files(&folder, ".tera") {
                let name = path.strip_prefix(&self.folder).unwrap();
                let text = std::fs::read(&path).unwrap();
                self.sources.insert(name.display().to_string(), text);
            }
        }
        self
    }

    fn render(&self, case: &Case) -> Rendered {
        let mut vars = self.resource.vars.clone();
        vars.extend(case.vars.clone());
        let globals = Globals {
            vars,
            route_defaults: self.defaults.clone().into(),
            ..Globals::default()
        };
        let scope = Scope::new(&self.resource.prefix, &self.resource.keys);
        let options = CompileOptions {
            trim_blocks: self.resource.trim_blocks,
        };
        let engine = engine::for_file(&self.resource.src, self.resource.engine);
        let template = engine
            .compile(&self.resource.src, &self.sources, &options)
            .unwrap();
        template.render(Reader::new(case.snapshot(), scope), &globals)
    }

    /// Writes the output into `file`, and the files that it refers to beside it.
    fn install(&self, case: &Case, file: &Path) {
        std::fs::write(file, self.text(case)).unwrap();
        let routes = self.render(case).reads.routes;
        for (folder, files) in routes.into_iter().flat_map(|routes| routes.side_files) {
            let folder = file.with_file_name(folder);
            std::fs::create_dir_all(&folder).unwrap();
            for (name, text) in files {
                std::fs::write(folder.join(name), text).unwrap();
            }
        }
    }

    fn text(&self, case: &Case) -> String {
        let text = self.render(case).result;
        let text = text.unwrap_or_else(|error| panic!("{error} {:?}", error.hint()));
        String::from_utf8(text).unwrap()
    }
}

#[test]
fn every_case_gives_its_text() {
    let mut cases = 0;
    let folders = files(&folder(""), "");
    for folder in folders.into_iter().filter(|path| path.is_dir()) {
        let shipped = Shipped::read(folder.file_name().unwrap().to_str().unwrap());
        for path in files(&shipped.folder.join("cases"), ".yaml") {
            let case = Case::read(&std::fs::read_to_string(&path).unwrap());
            let text = shipped.text(&case);
            let golden = path.with_extension("txt");
            if std::env::var_os("REWRITE").is_some() {
                std::fs::write(&golden, &text).unwrap();
            }
            assert_eq!(
                text,
                shipped.text(&case),
                "the same keys give the same text"
            );
            assert_eq!(
                text,
                std::fs::read_to_string(&golden).unwrap_or_default(),
                "{}",
                golden.display()
            );
            cases += 1;
        }
    }
    assert!(cases >= 15, "cases are missing");
}

#[test]
fn a_template_reaches_a_protected_service_only_if_it_declares_auth() {
    let case = Case::read(include_str!("../../../templates/nginx/cases/auth.yaml"));
    let tera = "{% for r in routes(ARGS) %}{{ r.instances | length }}{{ services(name=r.service, state='all') | length }} {% endfor %}";
    let go = "{{range routes ARGS}}{{len .instances}}{{len .auth.users}} {{end}}";
    for (src, text, arguments, expected) in [
        ("t.tera", tera, "", "00 00 "),
        ("t.tera", tera, "auth='apr1'", "00 00 "),
        ("t.tera", tera, "auth='bcrypt'", "22 00 "),
        ("t.tmpl", go, "", "00 00 "),
        ("t.tmpl", go, r#""/services" "sha1""#, "21 00 "),
    ] {
        let mut own = Shipped::read("nginx");
        own.resource.src = src.to_owned();
        own.sources = [(src.to_owned(), text.replace("ARGS", arguments).into())].into();
        assert_eq!(own.text(&case), expected, "{src} {arguments}");
    }
    let guarded = Case::read(include_str!("../../../templates/nginx/cases/access.yaml"));
    let tera = "{% for r in [r for r in routes(ARGS) if r.protected] %}{{ r.instances | length }}{% endfor %}";
    for (arguments, expected) in [
        ("auth='bcrypt'", "000"),
        ("enforces='allow'", "001"),
        ("enforces='allow,forward-auth'", "111"),
    ] {
        let mut own = Shipped::read("nginx");
        own.sources = [(
            own.resource.src.clone(),
            tera.replace("ARGS", arguments).into(),
        )]
        .into();
        assert_eq!(own.text(&guarded), expected, "{arguments}");
    }
    let envoy = Shipped::read("envoy-routes").text(&case);
    assert!(!envoy.contains("cluster:"), "{envoy}");
}

#[test]
fn a_file_replaces_one_part_and_a_template_fills_a_block_of_the_outline() {
    let (mut shipped, case) = (Shipped::read("nginx"), Case::default());
    let before = shipped.text(&case);
    shipped.resource.trim_blocks = false;
    let words = |text: &str| Vec::from_iter(text.split_whitespace().map(str::to_owned));
    assert_eq!(words(&shipped.text(&case)), words(&before));
    shipped.resource.trim_blocks = true;

    let part = std::fs::read_to_string(shipped.folder.join("nginx.d/http.tera")).unwrap();
    let part = part.replace("65s", "5s").into_bytes();
    shipped.sources.insert("nginx.d/http.tera".into(), part);
    let own =
        "{% extends 'nginx.conf.tera' %}{% block end %}# {{ proxy.routes | length }}{% endblock %}";
    shipped.sources.insert("own.tera".into(), own.into());
    shipped.resource.src = "own.tera".to_owned();
    assert_eq!(shipped.text(&case), before.replace("65s", "5s") + "# 0");
}

#[test]
fn every_part_is_built_in_and_short() {
    for name in ["nginx", "haproxy"] {
        for path in files(&folder(name).join(format!("{name}.d")), ".tera") {
            let text = std::fs::read_to_string(&path).unwrap();
            let part = format!("{name}.d/{}", path.file_name().unwrap().display());
            assert_eq!(engine::built_in_part(&part), Some(&*text), "{part}");
            assert!(text.lines().count() <= 150, "{part}");
        }
    }
}

#[test]
fn a_proxy_without_a_listener_has_no_routes() {
    let case = Case::read(
        "{vars: {listen: []}, services: [{name: web, instance: a, address: 10.0.0.1, port: 80, route: a.test}]}",
    );
    for name in ["nginx", "haproxy"] {
        let text = Shipped::read(name).text(&case);
        for word in ["10.0.0.1", "server {", "\nfrontend"] {
            assert!(!text.contains(word), "{text}");
        }
    }
}

#[test]
fn every_switch_reads_no_and_off_as_false() {
    for (name, case, switches) in [
        (
            "nginx",
            "tls",
            &["compress", "keepalive", "http2", "access_log"][..],
        ),
        (
            "haproxy",
            "tls",
            &["compress", "keepalive", "tcp_probes", "skip_system_ca"],
        ),
        ("envoy-routes", "auth", &["basic_auth_filter"]),
        ("traefik", "routes", &["pass_host_header"]),
    ] {
        let shipped = Shipped::read(name);
        let case = std::fs::read_to_string(shipped.folder.join(format!("cases/{case}.yaml")));
        let mut case = Case::read(&case.unwrap());
        for switch in switches {
            let mut text = |value: Value| {
                case.vars.insert((*switch).to_owned(), value);
                shipped.text(&case)
            };
            let on = match *switch {
                "http2" => text("listen".into()),
                _ => text(true.into()),
            };
            let off = text(false.into());
            assert_ne!(on, off, "{name} {switch}");
            for word in ["no", "Off", "FALSE"] {
                assert_eq!(text(word.into()), off, "{name} {switch}: {word}");
            }
        }
    }
}

#[test]
fn a_template_gets_the_instances_of_a_private_name_only_if_it_limits_the_clients() {
    let case = Case::read(
        "services: [{name: web, instance: a, address: 10.0.0.1, port: 80, route: 'a.internal,b.example'}]",
    );
    let tera =
        "{% for r in routes(ARGS) %}{{ r.instances | length }}:{{ r.allow | length }} {% endfor %}";
    let go = "{{range routes ARGS}}{{len .instances}}:{{len .allow}} {{end}}";
    let fixed = "fixed=[{'host': 'f.localhost', 'path': '/', 'service': 'web'}]";
    let by_name = "{% for r in routes(ARGS) %}{{ services(name=r.service) | length }} {% endfor %}";
    for (src, text, arguments, expected, notes) in [
        ("t.tera", tera, "", "0:9 1:0 ", 1),
        ("t.tera", tera, "enforces='allow'", "1:9 1:0 ", 0),
        ("t.tera", tera, "enforces='internal'", "1:9 1:0 ", 0),
        ("t.tera", by_name, fixed, "0 0 1 ", 1),
        ("t.tmpl", go, "", "0:9 1:0 ", 1),
    ] {
        let mut own = Shipped::read("nginx");
        own.resource.src = src.to_owned();
        own.sources = [(src.to_owned(), text.replace("ARGS", arguments).into())].into();
        assert_eq!(own.text(&case), expected, "{src} {arguments}");
        assert_eq!(own.render(&case).notes.len(), notes, "{src} {arguments}");
    }
}

/// Runs a program that must succeed.
fn accepts(command: &mut Command) {
    let output = command
        .output()
        .unwrap_or_else(|error| panic!("{command:?}: {error} (make deps installs it)"));
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(
        output.status.success(),
        "{command:?}\n{stderr}\n{}",
        String::from_utf8_lossy(&output.stdout)
    );
}

/// Instances of a service that grew: the shared memory of nginx's workers must have room for them.
const MANY: u16 = 1_500;

/// The same case with many instances of one of its services.
fn grown(mut case: Case) -> Case {
    let Some(name) = case.services.first().map(|service| service.name.clone()) else {
        return case;
    };
    case.services.extend((0..MANY).map(|number| {
        Instance {
            name: name.clone(),
            instance: Some(format!("grown-{number}")),
            // Both families, as long as they come.
            address: match number % 2 {
                0 => [
                    0xfd00,
                    0x1111,
                    0x2222,
                    0x3333,
                    0x4444,
                    0x5555,
                    0x6666,
                    0x7000 + number,
                ]
                .into(),
                _ => [10, 200, number.to_be_bytes()[0], number.to_be_bytes()[1]].into(),
            },
            port: 65_000,
            ..web()
        }
    }));
    case
}

/// Nothing of the machine's own nginx is touched; `-t` opens no port.
fn nginx_accepts(name: &str, vars: &[(&str, &str)]) {
    let shipped = Shipped::read(name);
    let read = |path: PathBuf| Case::read(&std::fs::read_to_string(path).unwrap());
    let cases = files(&shipped.folder.join("cases"), ".yaml");
    let cases = cases
        .into_iter()
        .flat_map(|path| [read(path.clone()), grown(read(path))]);
    for mut case in cases {
        let home = tempfile::tempdir().unwrap();
        certificate_in(home.path());
        let folder = home.path().display().to_string();
        for (name, value) in [("pid", "HOME/pid"), ("error_log", "stderr")]
            .iter()
            .chain(vars)
        {
            let value = Value::from(value.replace("HOME", &folder));
            case.vars.insert((*name).to_owned(), value);
        }
        let file = home.path().join("nginx.conf");
        std::fs::write(&file, shipped.text(&case)).unwrap();
        accepts(
            Command::new("nginx")
                .args(["-t", "-q", "-e", "stderr", "-p"])
                .arg(home.path())
                .arg("-c")
                .arg(&file),
        );
    }
}

#[test]
fn nginx_accepts_every_case() {
    let vars = [
        ("access_log", "off"),
        ("temp_dir", "HOME"),
        ("listen", "127.0.0.1:21301"),
    ];
    nginx_accepts("nginx", &vars);
}

#[test]
fn nginx_accepts_every_case_of_its_stream_module() {
    nginx_accepts("nginx-stream", &[]);
}

#[test]
fn nginx_accepts_the_stream_fragment_beside_http_sites() {
    let shipped = Shipped::read("nginx-stream-include");
    let case = std::fs::read_to_string(shipped.folder.join("cases/states.yaml")).unwrap();
    let home = tempfile::tempdir().unwrap();
    std::fs::write(home.path().join("part"), shipped.text(&Case::read(&case))).unwrap();
    let main = "load_module /usr/lib/nginx/modules/ngx_stream_module.so; pid pid; events {}
                http { access_log off; server { listen 127.0.0.1:21301; } } stream { include part; }";
    std::fs::write(home.path().join("nginx.conf"), main).unwrap();
    accepts(
        Command::new("nginx")
            .args(["-t", "-q", "-e", "stderr", "-c", "nginx.conf", "-p"])
            .arg(home.path()),
    );
}

#[test]
fn haproxy_accepts_every_case() {
    let shipped = ["haproxy", "haproxy-dns", "haproxy-minimal"].map(Shipped::read);
    let cases = shipped.iter().flat_map(|shipped| {
        let paths = files(&shipped.folder.join("cases"), ".yaml");
        paths.into_iter().map(move |path| (shipped, path))
    });
    for (shipped, path) in cases {
        let home = tempfile::tempdir().unwrap();
        let mut case = Case::read(&std::fs::read_to_string(&path).unwrap());
        certificate_in(home.path());
        let folder = home.path().join("certificates").display().to_string();
        case.vars
            .insert("certificates_folder".to_owned(), Value::from(folder));
        let socket = home.path().join("admin.sock").display().to_string();
        case.vars
            .insert("stats_socket".to_owned(), Value::from(socket));
        let file = home.path().join("haproxy.cfg");
        shipped.install(&case, &file);
        accepts(Command::new("haproxy").args(["-c", "-q", "-f"]).arg(&file));
    }
}

#[test]
fn promtool_accepts_every_case() {
    let shipped = Shipped::read("prometheus");
    for path in files(&shipped.folder.join("cases"), ".yaml") {
        let home = tempfile::tempdir().unwrap();
        let case = Case::read(&std::fs::read_to_string(&path).unwrap());
        std::fs::write(home.path().join("muster.json"), shipped.text(&case)).unwrap();
        let config = home.path().join("prometheus.yml");
        let text =
            "scrape_configs: [{job_name: muster, file_sd_configs: [{files: [muster.json]}]}]";
        std::fs::write(&config, text).unwrap();
        accepts(
            Command::new("promtool")
                .args(["check", "config"])
                .arg(&config),
        );
    }
}

/// JSON and YAML for programs that Debian does not package. The files must parse and have the shape that those programs document.
#[test]
fn files_for_envoy_and_traefik_have_their_shape() {
    let read = |name: &str, case: &str| -> Value {
        let shipped = Shipped::read(name);
        let path = shipped.folder.join("cases").join(case);
        let case = Case::read(&std::fs::read_to_string(path).unwrap());
        serde_yaml::from_str(&shipped.text(&case)).unwrap()
    };
    let eds = read("envoy", "priorities.yaml");
    let web = &eds["resources"][0];
    assert_eq!(web["cluster_name"], "web");
    let priorities: Vec<_> = web["endpoints"].as_array().unwrap().iter().collect();
    assert_eq!(priorities[0]["priority"], 0);
    assert_eq!(priorities[1]["priority"], 1, "no gaps");
    assert_eq!(
        priorities[0]["lb_endpoints"][1]["health_status"],
        "DRAINING"
    );
    assert_eq!(eds["resources"][2]["endpoints"], Value::Array(Vec::new()));

    let traefik = read("traefik", "routes.yaml");
    let servers = &traefik["http"]["services"]["shop"]["loadBalancer"]["servers"];
    assert_eq!(
        *servers,
        serde_json::json!([{"url": "http://10.0.0.1:8080"}, {"url": "http://[fd00::5]:8080"}])
    );
    assert_eq!(traefik["http"]["routers"]["api-old"]["service"], "api");
}

/// A certificate with its key in `folder`, for cases that name `certificates/shop.pem`.
fn certificate_in(folder: &Path) {
    let made = tempfile::tempdir().unwrap();
    let mut authority = Authority::new(made.path(), "ca");
    let pair = authority.issue("shop", Holder::default());
    let text = [pair.certificate, pair.key].map(|file| std::fs::read_to_string(file).unwrap());
    std::fs::create_dir(folder.join("certificates")).unwrap();
    std::fs::write(folder.join("certificates/shop.pem"), text.concat()).unwrap();
}

/// A real dnsmasq answers from the file.
#[test]
fn dnsmasq_answers_from_the_hosts_file() {
    let shipped = Shipped::read("hosts");
    let path = shipped.folder.join("cases/services.yaml");
    let case = Case::read(&std::fs::read_to_string(path).unwrap());
    let home = tempfile::tempdir().unwrap();
    let hosts = home.path().join("hosts");
    std::fs::write(&hosts, shipped.text(&case)).unwrap();
    // Below the ephemeral ones: the asking socket could be given its port otherwise, and talk to itself.
    let port = 21306;
    let mut dnsmasq = Command::new("dnsmasq")
        .args([
            "--keep-in-foreground",
            "--conf-file=/dev/null",
            "--no-resolv",
        ])
        .args(["--no-hosts", "--user=root", "--pid-file="])
        .args(["--listen-address=127.0.0.1", "--bind-interfaces"])
        .arg(format!("--port={port}"))
        .arg(format!("--addn-hosts={}", hosts.display()))
        .spawn()
        .unwrap_or_else(|error| panic!("dnsmasq: {error} (make deps installs it)"));
    let ask = || {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        socket.connect(("127.0.0.1", port)).unwrap();
        socket
            .set_read_timeout(Some(Duration::from_millis(200)))
            .unwrap();
        // RFC 1035: id, recursion desired, one question; the name in labels; type A, class IN.
        let mut question = b"\x12\x34\x01\x00\x00\x01\x00\x00\x00\x00\x00\x00".to_vec();
        for label in ["web", "service", "muster"] {
            question.push(u8::try_from(label.len()).unwrap());
            question.extend(label.as_bytes());
        }
        question.extend([0, 0, 1, 0, 1]);
        socket.send(&question).ok()?;
        let mut answer = [0; 512];
        let length = socket.recv(&mut answer).ok()?;
        Some(answer[..length].to_vec())
    };
    let until = Instant::now() + Duration::from_secs(60);
    let answer = loop {
        match ask() {
            Some(answer) => break answer,
            None => assert!(Instant::now() < until, "dnsmasq does not answer"),
        }
    };
    dnsmasq.kill().unwrap();
    dnsmasq.wait().unwrap();
    assert_eq!(
        &answer[6..8],
        [0, 1],
        "one address of version 4: {answer:?}"
    );
    assert!(answer.ends_with(&[10, 0, 0, 1]), "{answer:?}");
}

/// A real PgBouncer reads the file and comes up.
#[test]
fn pgbouncer_comes_up_with_the_databases() {
    let shipped = Shipped::read("pgbouncer");
    let path = shipped.folder.join("cases/databases.yaml");
    let case = Case::read(&std::fs::read_to_string(path).unwrap());
    let home = tempfile::tempdir().unwrap();
    let databases = home.path().join("databases.ini");
    std::fs::write(&databases, shipped.text(&case)).unwrap();
    let log = home.path().join("log");
    std::fs::write(&log, "").unwrap();
    // It refuses to run as root, so under root it runs as another user, who is given the folder.
    let mut user = "";
    if std::fs::metadata(home.path()).unwrap().uid() == 0 {
        user = "user = nobody\n";
        for path in [home.path(), &databases, &log] {
            std::os::unix::fs::chown(path, Some(NOBODY), Some(NOBODY)).unwrap();
        }
    }
    let config = home.path().join("pgbouncer.ini");
    let text = format!(
        "%include {}\n[pgbouncer]\nlisten_port = 0\nunix_socket_dir = {}\nlogfile = {}\nauth_type = any\n{user}",
        databases.display(),
        home.path().display(),
        log.display(),
    );
    std::fs::write(&config, text).unwrap();
    let mut pgbouncer = Command::new("pgbouncer")
        .args(["-q"])
        .arg(&config)
        .spawn()
        .unwrap_or_else(|error| panic!("pgbouncer: {error} (make deps installs it)"));
    let until = Instant::now() + Duration::from_secs(60);
    let actual = loop {
        let actual = std::fs::read_to_string(&log).unwrap();
        let ended = pgbouncer.try_wait().unwrap();
        if actual.contains("process up") || ended.is_some() || Instant::now() > until {
            break actual;
        }
        std::thread::sleep(Duration::from_millis(20));
    };
    let _ = pgbouncer.kill();
    pgbouncer.wait().unwrap();
    assert!(actual.contains("process up"), "{actual}");
    assert!(
        !actual.contains("ERROR") && !actual.contains("FATAL"),
        "{actual}"
    );
}

/// Any text in an untrusted record stays a value.
#[test]
fn hostile_records_inject_nothing() {
    let evil = "x; } server { listen 666; } #\n    server 6.6.6.6:666;\n\"'$host";
    for name in [
        "nginx",
        "nginx-stream",
        "nginx-stream-include",
        "haproxy",
        "traefik",
        "envoy",
        "pgbouncer",
    ] {
        let shipped = Shipped::read(name);
        let good = web();
        let clean = shipped.text(&Case {
            keys: BTreeMap::from([(
                "/services/web/x".to_owned(),
                good.record().unwrap().to_json(),
            )]),
            ..Case::default()
        });
        let mut record = good.record().unwrap();
        for field in [
            &mut record.id,
            &mut record.instance,
            &mut record.name,
            &mut record.node,
            &mut record.port_name,
        ] {
            *field = evil.to_owned();
        }
        record.tags.push(evil.to_owned());
        record.meta.insert(evil.to_owned(), evil.to_owned());
        let hostile = shipped.text(&Case {
            keys: BTreeMap::from([("/services/web/x".to_owned(), record.to_json())]),
            ..Case::default()
        });
        // The name of haproxy's server ends with a hash of the instance.
        let hash = |text: &str| format!("_{:016x} ", catalog::hash::fnv_1a(text.bytes()));
        let expected = clean.replace(&hash(good.instance.as_ref().unwrap()), &hash(evil));
        assert_eq!(hostile, expected, "{name}");
    }
}

/// A template either leaves such a text out, or prints it as a JSON string.
#[test]
fn quotes_and_line_breaks_stay_text_in_every_template() {
    let odd = "QQ\"'\r\nZZ";
    let escaped = Value::from(odd).to_string();
    for path in files(&folder(""), "")
        .into_iter()
        .filter(|path| path.is_dir())
    {
        let shipped = Shipped::read_from(path);
        for path in files(&shipped.folder.join("cases"), ".yaml") {
            let mut case = Case::read(&std::fs::read_to_string(&path).unwrap());
            for (number, service) in std::mem::take(&mut case.services).iter().enumerate() {
                let record = Record {
                    id: odd.to_owned(),
                    instance: odd.to_owned(),
                    node: odd.to_owned(),
                    port_name: odd.to_owned(),
                    tags: vec![odd.to_owned()],
                    meta: [
                        (odd.to_owned(), odd.to_owned()),
                        ("metrics_path".to_owned(), format!("/{odd}")),
                    ]
                    .into(),
                    ..service.record().unwrap()
                };
                for name in [service.name.clone(), odd.to_owned()] {
                    let key = format!("/services/{name}/{odd}{number}");
                    case.keys.insert(
                        key,
                        Record {
                            name,
                            ..record.clone()
                        }
                        .to_json(),
                    );
                }
            }
            let text = shipped
                .text(&case)
                .replace(escaped.trim_matches('"'), "")
                .to_uppercase();
            assert!(
                !text.contains("QQ\"") && !text.contains("\nZZ"),
                "{}: {text}",
                path.display()
            );
        }
    }
}

/// Labels with any text in them: each line of the file is one that the template has, and the program takes it.
#[test]
fn text_of_labels_becomes_no_syntax() {
    let mut runner = TestRunner::deterministic();
    // Hosts and paths, most of them with something in them that some proxy reads as syntax.
    let text = "([*][.])?[a-z]{1,6}([.][a-z]{1,3})?[a-z.;{} \n$#]{0,1}(/[a-zA-Z0-9._~@+=:/;{}$ \n'\"\\\\-]{0,3})?";
    let text = string_regex(text).unwrap();
    let mut any = || text.new_tree(&mut runner).unwrap().current();
    for name in ["nginx", "haproxy"] {
        let shipped = Shipped::read(name);
        let words = |text: &str| -> BTreeSet<String> {
            let lines = text.lines();
            let words = lines.filter_map(|line| line.split_whitespace().next());
            words.map(str::to_owned).collect()
        };
        let path = shipped.folder.join("cases/claims.yaml");
        let clean = Case::read(&std::fs::read_to_string(path).unwrap());
        let known = words(&shipped.text(&clean));
        let home = tempfile::tempdir().unwrap();
        for _ in 0..3 {
            let mut case = Case {
                vars: clean.vars.clone(),
                ..Case::default()
            };
            let mut count = 0;
            for number in 0..300 {
                let labels = [
                    ("muster.route", any()),
                    (
                        "traefik.http.routers.a.rule",
                        format!("Host(`{}`) && PathPrefix(`/{}`)", any(), any()),
                    ),
                ];
                let labels = labels.map(|(name, value)| (name.to_owned(), value));
                let env = [
                    format!("VIRTUAL_HOST={}", any()),
                    format!("VIRTUAL_PATH=/{}", any()),
                ];
                let port = registrator::rules::container::Port::parse("80").unwrap();
                let offered = [registrator::rules::routes::RegisteredPort { name: None, port }];
                let mut claims = registrator::rules::routes::Claims::new(&labels.into(), &env);
                let routes = claims
                    .assign(&offered, None)
                    .remove(&port)
                    .unwrap_or_default();
                count += routes.len();
                let record = Record {
                    name: any(),
                    routes,
                    ..web().record().unwrap()
                };
                case.keys
                    .insert(format!("/services/x/{number}"), record.to_json());
            }
            assert!(count > 100, "{count} routes");
            let text = shipped.text(&case);
            let odd: Vec<String> = words(&text).difference(&known).cloned().collect();
            assert_eq!(odd, [""; 0], "{name}");
            let file = home.path().join("conf");
            shipped.install(&case, &file);
            let mut check = Command::new(name);
            match name {
                "nginx" => check
                    .args(["-t", "-q", "-e", "stderr", "-p"])
                    .arg(home.path())
                    .arg("-c"),
                _ => check.args(["-c", "-q", "-f"]),
            };
            accepts(check.arg(&file));
        }
    }
}

/// An invalid host name does not remove the entries of other hosts.
#[test]
fn a_hostile_name_is_left_out_of_the_hosts_file() {
    let case = Case::read(
        "services: [{name: \"x\\n6.6.6.6 bank.example\", instance: a, address: 10.0.0.1, port: 80},
                    {name: web, instance: a, address: 10.0.0.2, port: 80}]",
    );
    let text = Shipped::read("hosts").text(&case);
    assert!(
        text.ends_with("lost with the next change.\n10.0.0.2 web.service.muster web\n"),
        "{text}"
    );
}

/// `kept/COMMIT.tar.gz` is `git archive COMMIT templates` of the last release. Users have copied these files.
#[test]
fn released_templates_still_give_their_texts() {
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/kept");
    let mut cases = 0;
    for archive in files(&kept, ".tar.gz") {
        let unpacked = tempfile::tempdir().unwrap();
        accepts(
            Command::new("tar")
                .arg("-xzf")
                .arg(&archive)
                .arg("-C")
                .arg(unpacked.path()),
        );
        let folders = files(&unpacked.path().join("templates"), "");
        for folder in folders.into_iter().filter(|path| path.is_dir()) {
            // A main file that was copied alone gets today's parts, and so their corrections.
            let alone = Shipped::read_from(folder.clone());
            let released = Shipped::read_from(folder).with_own_parts();
            for path in files(&released.folder.join("cases"), ".yaml") {
                let case = Case::read(&std::fs::read_to_string(&path).unwrap());
                let expected = std::fs::read_to_string(path.with_extension("txt")).unwrap();
                assert_eq!(released.text(&case), expected, "{}", path.display());
                assert!(alone.render(&case).result.is_ok(), "{}", path.display());
                cases += 1;
            }
        }
    }
    assert!(cases >= 15, "cases are missing");
}
