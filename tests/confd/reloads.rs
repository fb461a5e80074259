//! confd's reload drivers on a real nginx and a real haproxy: their responses under load during changes, that a reload which was
//! refused silently is noticed and taken back, and that server lines change without a reload.

mod runtime;
mod server_names;
mod several_files;

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::net::UnixListener;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use end_to_end::agents::Agent;
use end_to_end::authority::{Authority, Holder};
use end_to_end::confdir::Confdir;
use end_to_end::etcdctl::Etcdctl;
use end_to_end::haproxy::{Haproxy, server_states};
use end_to_end::nginx::Nginx;
use end_to_end::process::{Process, Signal};
use end_to_end::store::{Store, StoreKind};
use end_to_end::{http, port, wait};

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// Clients that ask all the time; the first keeps its connection.
const CLIENTS: usize = 3;
/// Requests that must come through after the last change.
const AFTER: usize = 20;

/// A store, a folder, and an agent that renders one file of it.
struct Fixture {
    confdir: Confdir,
    client: Etcdctl,
    store: Store,
}

impl Fixture {
    fn new() -> Self {
        let store = Store::start(StoreKind::Muster(PathBuf::from(MUSTER)));
        Self {
            client: store.client(),
            store,
            confdir: Confdir::new(),
        }
    }

    fn agent(&self) -> Agent {
        Agent::confd(MUSTER, self.confdir.path(), &self.store.endpoint())
    }

    fn put(&self, key: &str, value: &str) {
        assert_eq!(self.client.run(&["put", "--", key, value]), "OK\n");
    }

    /// As the registrator writes it.
    fn register(&self, name: &str, address: SocketAddr, state: &str) {
        let (ip, port) = (address.ip(), address.port());
        let record = format!(
            r#"{{"version":1,"id":"h:{name}","instance":"{name}","name":"web","node":"h","address":"{ip}","addresses":[{{"address":"{ip}",
            "family":"ipv4"}}],"port":{port},"proto":"tcp","port_name":"{port}","weight":100,"priority":10,"state":"{state}","tags":[],
            "meta":{{}},"updated_at":"2026-12-20T06:00:00.000Z"}}"#
        );
        self.put(&format!("/services/web/{name}"), &record);
    }

    fn delete(&self, key: &str) {
        assert_eq!(self.client.run(&["del", "--", key]), "1\n");
    }
}

/// Asks all the time, over new connections and over one that is kept, while `change` runs and for a little longer.
///
/// # Panics
/// When a request fails.
#[track_caller]
fn under_load(proxy: SocketAddr, change: impl FnOnce()) {
    let (stop, answered) = (AtomicBool::new(false), AtomicUsize::new(0));
    std::thread::scope(|scope| {
        let askers: Vec<_> = (0..CLIENTS)
            .map(|asker| {
                let (stop, answered) = (&stop, &answered);
                scope.spawn(move || {
                    let mut kept = http::Kept::to(proxy);
                    while !stop.load(Ordering::Relaxed) {
                        let answer = match asker {
                            0 => kept.get("/"),
                            _ => http::get(proxy, "/"),
                        };
                        match answer {
                            Ok(answer) if answer.status == 200 => {}
                            other => return Err(format!("{other:?}")),
                        }
                        answered.fetch_add(1, Ordering::Relaxed);
                    }
                    Ok(())
                })
            })
            .collect();
        let changed = catch_unwind(AssertUnwindSafe(change));
        let enough = answered.load(Ordering::Relaxed) + AFTER;
        let after = wait::try_until("more answers", wait::LONG, || {
            match answered.load(Ordering::Relaxed) {
                count if count >= enough => Ok(()),
                count => Err(format!("{count} of {enough}")),
            }
        });
        stop.store(true, Ordering::Relaxed);
        for asker in askers {
            let outcome = asker.join().expect("an asker");
            assert_eq!(outcome, Ok(()), "a request failed");
        }
        if let Err(panic) = changed {
            resume_unwind(panic);
        }
        after.expect("answers after the change");
    });
}

/// As in `templates/nginx`: workers that are shutting down finish their requests.
const NGINX: &str = "worker_processes 2;\nworker_shutdown_timeout 60s;\npid nginx.pid;\nevents {}\nhttp {\n  access_log off;\n  server {\n    \
    listen 127.0.0.1:PORT;\n";
const NGINX_TEMPLATE: &str = "    {% if exists(key='/extra') %}listen 127.0.0.1:{{ getv(key='/extra') }};{% endif %}\n    \
    location / { return 200 {{ getv(key='/name') | nginx_quote }}; }\n  }\n}\n";

/// nginx, and a resource that is its whole configuration.
fn nginx(fixture: &Fixture, prefix: &std::path::Path) -> Nginx {
    let port = port::free();
    let head = NGINX.replace("PORT", &port.to_string());
    fixture
        .confdir
        .write("templates/nginx.tera", &format!("{head}{NGINX_TEMPLATE}"));
    let resource = format!(
        "src: nginx.tera\ndest: {0}/nginx.conf\nkeys: [/name, /extra]\nquiet_min: 0s\nreload:\n  driver: nginx\n  \
         pid_file: {0}/nginx.pid\n  command: \"{1}\"\n  proof_timeout: 8s\n",
        prefix.display(),
        Nginx::call(prefix),
    );
    fixture.confdir.write("conf.d/nginx.yaml", &resource);
    Nginx::start(
        prefix,
        &format!("{head}    return 200 first;\n  }}\n}}\n"),
        port,
    )
}

#[track_caller]
fn serves(proxy: SocketAddr, text: &str) {
    wait::until(
        "nginx to serve the new configuration",
        wait::LONG,
        || match http::get(proxy, "/")? {
            answer if answer.body == text => Ok(()),
            answer => Err(answer.body),
        },
    );
}

#[test]
fn nginx_is_reloaded_under_load_without_a_failed_request() {
    let fixture = Fixture::new();
    let prefix = tempfile::tempdir().expect("a folder");
    let nginx = nginx(&fixture, prefix.path());
    fixture.put("/name", "0");
    let mut agent = fixture.agent().started();
    serves(nginx.address(), "0");
    under_load(nginx.address(), || {
        for number in 1..=10 {
            fixture.put("/name", &format!("number {number}"));
            serves(nginx.address(), &format!("number {number}"));
        }
    });
    agent.stop();
}

/// nginx over TLS, and a resource that reloads it only by a signal and verifies the reload by querying the service.
#[test]
fn the_running_nginx_configuration_is_verified_over_tls() {
    let fixture = Fixture::new();
    let prefix = tempfile::tempdir().expect("a folder");
    let here = prefix.path().display();
    let mut authority = Authority::new(prefix.path(), "ca");
    let pair = authority.issue("nginx", Holder::default());
    let (port, plain) = (port::free(), port::free());
    let head = format!(
        "worker_processes 1;\npid nginx.pid;\nevents {{}}\nhttp {{\n  access_log off;\n  server {{\n    \
         listen 127.0.0.1:{port} ssl;\n    listen 127.0.0.1:{plain};\n    ssl_certificate {};\n    ssl_certificate_key {};\n",
        pair.certificate.display(),
        pair.key.display(),
    );
    let template = "    location /hash { return 200 {{ config_hash() }}; }\n    \
        location / { return 200 {{ getv(key='/name') | nginx_quote }}; }\n  }\n}\n";
    fixture
        .confdir
        .write("templates/nginx.tera", &format!("{head}{template}"));
    let resource = format!(
        "src: nginx.tera\ndest: {here}/nginx.conf\nkeys: [/name]\nquiet_min: 0s\nreload_cmd_timeout: 8s\n\
         reload_cmd: \"test -e {here}/asleep || {}\"\nverify_url: https://127.0.0.1:{port}/up\n\
         verify_hash: https://127.0.0.1:{port}/hash\n",
        Nginx::reload_command(prefix.path()),
    );
    fixture.confdir.write("conf.d/nginx.yaml", &resource);
    let _nginx = Nginx::start(prefix.path(), &format!("{head}  }}\n}}\n"), plain);
    fixture.put("/name", "one");
    let mut command = fixture.agent().command();
    command.env("SSL_CERT_FILE", prefix.path().join("ca.pem"));
    let mut agent = Process::spawn("confd", &mut command);
    let address = SocketAddr::from(([127, 0, 0, 1], plain));
    serves(address, "one");
    agent.wait_line("verified", wait::LONG);
    // The command reports success, but nginx was never reloaded.
    let conf = || std::fs::read_to_string(prefix.path().join("nginx.conf")).expect("a file");
    let good = conf();
    std::fs::write(prefix.path().join("asleep"), "").expect("a file");
    fixture.put("/name", "two");
    let line = agent.wait_line("does not appear in the file", wait::LONG);
    assert!(line.contains("/hash"), "{line}");
    wait::until("the old file to be back", wait::LONG, || match conf() {
        text if text == good => Ok(()),
        text => Err(text),
    });
    std::fs::remove_file(prefix.path().join("asleep")).expect("remove it");
    fixture.put("/name", "three");
    serves(address, "three");
    agent.signal(Signal::TERM);
    assert!(agent.wait_exit(wait::LONG).success());
}

#[test]
fn a_file_that_nginx_silently_rejects_is_detected_and_rolled_back() {
    let fixture = Fixture::new();
    let prefix = tempfile::tempdir().expect("a folder");
    let nginx = nginx(&fixture, prefix.path());
    fixture.put("/name", "good");
    let mut agent = fixture.agent().started();
    serves(nginx.address(), "good");
    agent.process().wait_line("reloaded", wait::LONG);
    let conf = || std::fs::read_to_string(prefix.path().join("nginx.conf")).expect("a file");
    let good = conf();
    // nginx's own check does not detect a port that is in use, and its reload fails silently.
    let taken = TcpListener::bind(("127.0.0.1", port::free())).expect("a port");
    let port = taken.local_addr().expect("an address").port();
    fixture.put("/extra", &port.to_string());
    let line = agent
        .process()
        .wait_line("nginx started no new workers", wait::LONG);
    assert!(line.contains("keeps its old configuration"), "{line}");
    wait::until("the old file to be back", wait::LONG, || match conf() {
        text if text == good => Ok(()),
        text => Err(text),
    });
    serves(nginx.address(), "good");
    // A corrected configuration is applied at once.
    fixture.put("/extra", &port::free().to_string());
    wait::until("the new port", wait::LONG, || match conf() {
        text if text != good => Ok(()),
        text => Err(text),
    });
    fixture.put("/name", "better");
    serves(nginx.address(), "better");
    agent.stop();
}

/// A web server that responds with its name, for as long as the test runs.
fn backend(name: &'static str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("an address");
    std::thread::spawn(move || {
        listener
            .incoming()
            .flatten()
            .for_each(|one| answer(one, name));
    });
    address
}

fn answer(mut stream: impl Read + Write, name: &str) {
    let mut head = [0; 4096];
    // haproxy sends a small head in one piece.
    let _ = stream.read(&mut head);
    let length = name.len();
    let _ = write!(
        stream,
        "HTTP/1.1 200 OK\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{name}"
    );
}

const HAPROXY: &str = "global\n  stats socket DIR/admin.sock level admin\n.if version_atleast(3.4)\n  chroot /\n.endif\n\
    defaults\n  mode http\n  timeout connect 10s\n  \
    timeout client 30s\n  timeout server 30s\nfrontend www\n  bind 127.0.0.1:PORT\n  default_backend shop\n\
    backend shop\n  balance roundrobin\n  default-server inter 2s\n  retries RETRIES\n";
const SERVERS: &str = "{% for pair in gets(pattern='/servers/*') %}  server {{ pair.key | base }} {{ pair.value }} check\n{% endfor %}";

struct Balanced {
    agent: Agent,
    haproxy: Haproxy,
    proxy: SocketAddr,
    fixture: Fixture,
    file: PathBuf,
    _folder: tempfile::TempDir,
}

impl Balanced {
    /// haproxy before one server, and an agent with this driver.
    fn new(driver: &str) -> Self {
        Self::with_files(driver, "")
    }

    /// The same where its file is one of a set.
    fn with_files(driver: &str, others: &str) -> Self {
        Self::with(driver, others, "quiet_min: 0s\n")
    }

    /// The same with these further settings.
    fn with(driver: &str, others: &str, settings: &str) -> Self {
        Self::on([HAPROXY, SERVERS], driver, others, settings)
    }

    /// The same with this start of the file and these servers, which may also come from the service `web`.
    fn on([head, servers]: [&str; 2], driver: &str, others: &str, settings: &str) -> Self {
        let fixture = Fixture::new();
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("haproxy.cfg");
        let port = port::free();
        let head = head
            .replace("DIR", &folder.path().display().to_string())
            .replace("PORT", &port.to_string());
        let template = head.replace("RETRIES", "{{ getv(key='/retries') }}") + servers;
        fixture.confdir.write("templates/haproxy.tera", &template);
        // No words that haproxy could read.
        let note = "it's {{ getv(key='/retries') }} tries\n";
        fixture.confdir.write("templates/note.tera", note);
        let files = match others {
            "" => "src: haproxy.tera\ndest: FILE\n".to_owned(),
            others => format!("files:\n  - {{src: haproxy.tera, dest: FILE}}\n{others}"),
        };
        let resource = format!(
            "{files}keys: [/servers, /services, /retries]\n{settings}reload: {{{driver}}}\n"
        );
        let master = Haproxy::master_socket(&file);
        let resource = resource
            .replace("FILE", &file.display().to_string())
            .replace("MASTER", &master.display().to_string())
            .replace("DIR", &folder.path().display().to_string());
        fixture.confdir.write("conf.d/haproxy.yaml", &resource);
        std::fs::write(&file, head.replace("RETRIES", "1")).expect("a file");
        let haproxy = Haproxy::start(&file);
        fixture.put("/retries", "3");
        let first = backend("a");
        fixture.put("/servers/a", &first.to_string());
        fixture.register("a", first, "up");
        let mut agent = fixture.agent().started();
        agent.process().wait_line("reloaded", wait::LONG);
        let balanced = Self {
            agent,
            haproxy,
            proxy: SocketAddr::from(([127, 0, 0, 1], port)),
            fixture,
            file,
            _folder: folder,
        };
        balanced.serve(&["a"]);
        balanced
    }

    /// haproxy on the shipped template, before one registered server; only its paths are others.
    fn shipped() -> Self {
        let fixture = Fixture::new();
        let folder = tempfile::tempdir().expect("a folder");
        let file = folder.path().join("haproxy.cfg");
        let proxy = SocketAddr::from(([127, 0, 0, 1], port::free()));
        let text = |path: &std::path::Path| path.display().to_string();
        let mut resource = include_str!("../../templates/haproxy/haproxy.yaml").to_owned();
        for (original, own) in [
            ("/etc/haproxy/haproxy.cfg", text(&file)),
            (
                "/run/haproxy/admin.sock",
                text(&folder.path().join("admin.sock")),
            ),
            (
                "/run/haproxy-master.sock",
                text(&Haproxy::master_socket(&file)),
            ),
            (r#"["*:80", "[::]:80"]"#, proxy.to_string()),
            (
                "routes: []",
                "routes: [{host: _, path: /, service: web}]".to_owned(),
            ),
        ] {
            assert!(resource.contains(original), "{original}");
            resource = resource.replace(original, &own);
        }
        if !rustix::process::geteuid().is_root() {
            resource = resource.replace("user: haproxy", "user: \"\"");
        }
        let template = include_str!("../../templates/haproxy/haproxy.cfg.tera");
        fixture
            .confdir
            .write("templates/haproxy.cfg.tera", template);
        fixture.confdir.write("conf.d/haproxy.yaml", &resource);
        fixture.register("a", backend("a"), "up");
        let once = fixture.agent().with(&["--onetime", "--sync-only"]);
        let status = once.command().status().expect("muster runs");
        assert!(status.success());
        let balanced = Self {
            haproxy: Haproxy::start(&file),
            agent: fixture.agent().started(),
            proxy,
            fixture,
            file,
            _folder: folder,
        };
        balanced.serve(&["a"]);
        balanced
    }

    /// Waits until another worker has replaced this one.
    #[track_caller]
    fn await_reload(&self, worker: u32) {
        wait::until("a new worker", wait::LONG, || match self.haproxy.worker() {
            now if now != worker => Ok(()),
            now => Err(now.to_string()),
        });
    }

    /// Waits until exactly these answer.
    #[track_caller]
    fn serve(&self, names: &[&str]) {
        let expected: BTreeSet<String> = names.iter().map(|&name| name.to_owned()).collect();
        wait::until("exactly these servers to answer", wait::LONG, || {
            let mut seen = BTreeSet::new();
            // Others ask as well, so the next server is not always another one.
            for _ in 0..8 * names.len() {
                seen.insert(http::get(self.proxy, "/")?.body);
            }
            match seen == expected {
                true => Ok(()),
                false => Err(format!("{seen:?}, expected {expected:?}")),
            }
        });
    }
}

#[test]
fn haproxy_scales_out_and_in_without_a_reload() {
    let mut balanced =
        Balanced::new("driver: haproxy_runtime, socket: DIR/admin.sock, master: MASTER");
    let worker = balanced.haproxy.worker();
    let fixture = &balanced.fixture;
    under_load(balanced.proxy, || {
        fixture.put("/servers/b", &backend("b").to_string());
        balanced.serve(&["a", "b"]);
        fixture.put("/servers/c", &backend("c").to_string());
        fixture.put("/servers/d", &backend("d").to_string());
        balanced.serve(&["a", "b", "c", "d"]);
        fixture.delete("/servers/a");
        fixture.delete("/servers/c");
        balanced.serve(&["b", "d"]);
    });
    assert_eq!(balanced.haproxy.worker(), worker, "it was reloaded");
    // The file matches, so that a new process would start with the same state.
    let text = std::fs::read_to_string(&balanced.file).expect("a file");
    assert_eq!(text.matches("  server ").count(), 2, "{text}");
    // Anything else is a reload.
    fixture.put("/retries", "5");
    balanced.await_reload(worker);
    balanced.serve(&["b", "d"]);
    balanced.agent.stop();
}

#[test]
fn haproxy_gains_and_loses_a_unix_socket_without_a_reload() {
    let mut balanced =
        Balanced::new("driver: haproxy_runtime, socket: DIR/admin.sock, master: MASTER");
    let (worker, fixture) = (balanced.haproxy.worker(), &balanced.fixture);
    let path = balanced.file.with_file_name("b.sock");
    let listener = UnixListener::bind(&path).expect("a socket");
    std::thread::spawn(move || {
        listener
            .incoming()
            .flatten()
            .for_each(|one| answer(one, "b"));
    });
    fixture.put("/servers/b", &format!("unix@{}", path.display()));
    balanced.serve(&["a", "b"]);
    fixture.delete("/servers/a");
    balanced.serve(&["b"]);
    fixture.put("/servers/c", &backend("c").to_string());
    fixture.delete("/servers/b");
    balanced.serve(&["c"]);
    assert_eq!(balanced.haproxy.worker(), worker, "it was reloaded");
    balanced.agent.stop();
}

#[test]
fn the_shipped_haproxy_follows_services_without_a_reload() {
    let mut balanced = Balanced::shipped();
    let fixture = &balanced.fixture;
    let (b, c) = (backend("b"), backend("c"));
    let worker = balanced.haproxy.worker();
    let text = || std::fs::read_to_string(&balanced.file).expect("a file");
    under_load(balanced.proxy, || {
        fixture.register("b", b, "up");
        fixture.register("c", c, "up");
        balanced.serve(&["a", "b", "c"]);
        fixture.register("b", b, "draining");
        balanced.serve(&["a", "c"]);
        fixture.register("c", c, "maintenance");
        wait::until("the file to match", wait::LONG, || {
            match text().contains(" weight 0 ") && text().contains(" disabled") {
                true => Ok(()),
                false => Err(text()),
            }
        });
        balanced.serve(&["a"]);
        fixture.register("b", b, "up");
        fixture.register("c", c, "up");
        balanced.serve(&["a", "b", "c"]);
        fixture.delete("/services/web/a");
        balanced.serve(&["b", "c"]);
        // A restart with another port, and a new instance at a reused address.
        let names = || server_states(&balanced.file.with_file_name("admin.sock"));
        let before = names().expect("the servers");
        fixture.register("b", backend("restarted"), "up");
        fixture.register("d", c, "up");
        fixture.delete("/services/web/c");
        wait::until("both to have new names", wait::LONG, || {
            let now = names()?;
            let are_new = now.len() == 2 && now.keys().all(|name| !before.contains_key(name));
            are_new.then_some(()).ok_or(format!("{now:?}"))
        });
        balanced.serve(&["restarted", "c"]);
    });
    assert_eq!(balanced.haproxy.worker(), worker, "it was reloaded");
    balanced.agent.stop();
}

#[test]
fn haproxy_in_a_set_of_files_scales_without_a_reload() {
    let mut balanced = Balanced::with_files(
        "driver: haproxy_runtime, socket: DIR/admin.sock, master: MASTER",
        "  - {src: note.tera, dest: DIR/note.txt}\n",
    );
    let worker = balanced.haproxy.worker();
    let fixture = &balanced.fixture;
    fixture.put("/servers/b", &backend("b").to_string());
    balanced.serve(&["a", "b"]);
    fixture.delete("/servers/a");
    balanced.serve(&["b"]);
    assert_eq!(balanced.haproxy.worker(), worker, "it was reloaded");
    // Something else in another file of the set takes one.
    fixture.put("/retries", "5");
    balanced.await_reload(worker);
    balanced.serve(&["b"]);
    balanced.agent.stop();
}

#[test]
fn haproxy_is_reloaded_under_load_without_a_failed_request() {
    let mut balanced = Balanced::new("driver: haproxy_master, socket: MASTER");
    let worker = balanced.haproxy.worker();
    let fixture = &balanced.fixture;
    under_load(balanced.proxy, || {
        for number in 1..=5 {
            fixture.put("/retries", &(3 + number).to_string());
            fixture.put("/servers/b", &backend("b").to_string());
            balanced.serve(&["a", "b"]);
            fixture.delete("/servers/b");
            balanced.serve(&["a"]);
        }
    });
    assert_ne!(balanced.haproxy.worker(), worker, "it was never reloaded");
    balanced.agent.stop();
}

#[test]
fn a_file_that_haproxy_rejects_is_rolled_back() {
    let mut balanced = Balanced::new("driver: haproxy_master, socket: MASTER");
    let good = std::fs::read_to_string(&balanced.file).expect("a file");
    balanced.fixture.put("/retries", "3\n  no such word");
    balanced
        .agent
        .process()
        .wait_line("haproxy rejected the reload", wait::LONG);
    wait::until(
        "the old file to be back",
        wait::LONG,
        || match std::fs::read_to_string(&balanced.file).unwrap_or_default() {
            text if text == good => Ok(()),
            text => Err(text),
        },
    );
    balanced.serve(&["a"]);
    balanced.fixture.put("/retries", "4");
    balanced
        .fixture
        .put("/servers/b", &backend("b").to_string());
    balanced.serve(&["a", "b"]);
    balanced.agent.stop();
}

/// systemd is not on every machine that tests: a systemctl in its place keeps the contract of the two words that are asked.
#[test]
fn a_unit_is_reloaded_and_must_be_active_afterwards() {
    use std::os::unix::fs::PermissionsExt as _;
    let fixture = Fixture::new();
    let folder = tempfile::tempdir().expect("a folder");
    let here = folder.path().display();
    let program = folder.path().join("systemctl");
    let text = format!(
        "#!/bin/sh\necho \"$*\" >> {here}/asked\ntest \"$1\" != is-active || test ! -e {here}/broken\n"
    );
    std::fs::write(&program, text).expect("a program");
    let mode = std::fs::Permissions::from_mode(0o755);
    std::fs::set_permissions(&program, mode).expect("its mode");
    let reload = "reload: {driver: systemd, unit: web.service}";
    fixture
        .confdir
        .add("out", "/name", "{{ getv(key='/name') }}\n", reload);
    fixture.put("/name", "one");
    let mut command = fixture.agent().command();
    let path = std::env::var("PATH").unwrap_or_default();
    command.env("PATH", format!("{here}:{path}"));
    let mut agent = Process::spawn("confd", &mut command);
    fixture.confdir.becomes("out", "one\n");
    agent.wait_line("reloaded", wait::LONG);
    let asked = || std::fs::read_to_string(folder.path().join("asked")).unwrap_or_default();
    assert_eq!(
        asked(),
        "is-active web.service\nreload web.service\nis-active web.service\n"
    );
    std::fs::write(folder.path().join("broken"), "").expect("a file");
    fixture.put("/name", "two");
    // Mended any earlier, the unit would run on the old file, and the new one would be treated as the cause.
    wait::until("the unit to take neither file", wait::LONG, || {
        let failed = |line: &String| line.contains("systemctl failed");
        match agent.lines().iter().filter(|line| failed(line)).count() {
            0 | 1 => Err(agent.tail()),
            _ => Ok(()),
        }
    });
    std::fs::remove_file(folder.path().join("broken")).expect("remove it");
    fixture.confdir.becomes("out", "two\n");
    wait::until("the unit to run", wait::LONG, || {
        match asked().ends_with("reload web.service\nis-active web.service\n") {
            true => Ok(()),
            false => Err(asked()),
        }
    });
    agent.signal(Signal::TERM);
    assert!(agent.wait_exit(wait::LONG).success());
}
