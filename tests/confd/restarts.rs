//! Every way to reload nginx or haproxy meets a proxy that runs, starts, is stopped or was killed while an instance is
//! replaced. Another service gets the old address, and must not keep answering.
//!
//! A start is held between its two steps by named pipes among the proxy's files: the proxy has read the rendered file, and has
//! neither a PID file nor a socket yet.

use std::fs::{File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;

use end_to_end::docker::{Container, Engine};
use end_to_end::process::{Process, Signal};
use end_to_end::{port, programs, wait};

use super::reused::{Instance, serve};
use super::{Fixture, images, muster};

macro_rules! table {
    ($($name:ident: $proxy:ident, $reload:literal;)*) => {$(
        #[test]
        fn $name() {
            meet_every_state(Proxy::$proxy, $reload);
        }
    )*};
}

table! {
    nginx: Nginx, "reload: {driver: nginx, pid_file: DIR/pid, command: NGINX}";
    nginx_absent_fine: Nginx, "reload: {driver: nginx, pid_file: DIR/pid, command: NGINX, absent: fine}";
    nginx_fast: Nginx, "reload: {driver: nginx, pid_file: DIR/pid, command: NGINX, handover: fast}";
    signal: Nginx, "reload: {driver: signal, pid_file: DIR/pid, absent: fine}";
    command: Nginx, "reload_cmd: NGINX -s reload";
    systemd: Nginx, "reload: {driver: systemd, unit: nginx}";
    http: Nginx, "reload: {driver: http, url: 'http://127.0.0.1:PORT/reload'}";
    docker: NginxContainer, "reload: {driver: docker, label: proxy=PORT}";
    haproxy_master: Haproxy, "reload: {driver: haproxy_master, socket: DIR/master}";
    haproxy_absent_fine: Haproxy, "reload: {driver: haproxy_master, socket: DIR/master, absent: fine}";
    haproxy_runtime: Haproxy, "reload: {driver: haproxy_runtime, socket: DIR/admin, master: DIR/master}";
    current_haproxy_master: CurrentHaproxy, "reload: {driver: haproxy_master, socket: DIR/master}";
    current_haproxy_absent_fine: CurrentHaproxy, "reload: {driver: haproxy_master, socket: DIR/master, absent: fine}";
    current_haproxy_runtime: CurrentHaproxy, "reload: {driver: haproxy_runtime, socket: DIR/admin, master: DIR/master}";
}

/// `/reload` leads to a server of the test that signals nginx.
const NGINX: &str = "pid DIR/pid;\nevents {}\nhttp {\n access_log off;\n \
    client_body_temp_path DIR/tmp; proxy_temp_path DIR/tmp; fastcgi_temp_path DIR/tmp; uwsgi_temp_path DIR/tmp; \
    scgi_temp_path DIR/tmp;\n include DIR/rendered;\n PIPES\n server { listen 127.0.0.1:PORT; \
    location / { proxy_pass http://web; } location /reload { proxy_pass http://127.0.0.1:HOOK; } }\n}\n";
const NGINX_TEMPLATE: &str = "upstream web {\n{% for instance in services(name='web', state='up') %}\n\
    server {{ instance.hostport }};\n{% endfor %}\n}\n";
const HAPROXY_TEMPLATE: &str = "global\n maxconn 100\n stats socket DIR/admin level admin\nlisten web\n mode http\n \
    bind localhost:PORT\n balance roundrobin\n timeout connect 10s\n timeout client 1m\n timeout server 1m\n\
    {% for instance in services(name='web', state='up') %}\n server {{ instance.instance }} {{ instance.hostport }}\n{% endfor %}\n";
/// A mock of systemctl, for a unit that counts as active once it has its PID file.
const SYSTEMCTL: &str = "#!/bin/sh\ncase $1 in reload) kill -HUP \"$(cat DIR/pid)\";; *) kill -0 \"$(cat DIR/pid)\" || exit 3;; esac\n";

#[derive(Clone, Copy, PartialEq)]
enum Proxy {
    Nginx,
    NginxContainer,
    Haproxy,
    /// 3.2 or later, whose master answers while its worker loads.
    CurrentHaproxy,
}

enum Running {
    Process(Process),
    Container(Container),
}

impl Running {
    fn stop(mut self) {
        match &mut self {
            Self::Process(process) => {
                process.signal(Signal::TERM);
                process.wait_exit(wait::LONG);
            }
            Self::Container(container) => container.docker(&["stop"]),
        }
    }
}

/// Kills the workers too, and leaves the PID file and the sockets behind.
impl Drop for Running {
    fn drop(&mut self) {
        match self {
            Self::Process(process) => {
                if process.exited().is_none() {
                    let line = format!("kill -s KILL -- -{}", process.pid());
                    let _ = Command::new("sh").args(["-c", &line]).status();
                    process.kill();
                }
            }
            Self::Container(container) => drop(container.try_docker(&["kill"])),
        }
    }
}

struct Site {
    proxy: Proxy,
    folder: PathBuf,
    port: u16,
}

impl Site {
    fn fill(&self, text: &str) -> String {
        let nginx = programs::system("nginx");
        let nginx = format!("{} -e stderr -c DIR/check.conf", nginx.display());
        text.replace("NGINX", &nginx)
            .replace("DIR", &self.folder.to_string_lossy())
            .replace("PORT", &self.port.to_string())
    }

    fn start(&self) -> Running {
        let line = self.fill(match self.proxy {
            Proxy::Haproxy | Proxy::CurrentHaproxy => {
                "haproxy -W -db -S DIR/master -f DIR/rendered -f DIR/last"
            }
            Proxy::Nginx => "nginx -e stderr -c DIR/nginx.conf -g daemon\toff;",
            Proxy::NginxContainer => {
                "nginx -e stderr -c DIR/nginx.conf -g daemon\toff;user\tnginx;"
            }
        });
        let mut words = line.split(' ');
        if self.proxy == Proxy::NginxContainer {
            let engine = Engine::of_machine();
            let options = self.fill(
                "--network=host --volume=DIR:DIR --label=proxy=PORT --label=muster.enable=false",
            );
            let spec = images::spec(&engine, "nginx");
            let spec = options
                .split(' ')
                .fold(spec, |spec, option| spec.option(option));
            return Running::Container(
                engine.start(&words.fold(spec, |spec, word| spec.arg(word))),
            );
        }
        let name = words.next().expect("a program");
        let mut command = Command::new(match self.proxy {
            Proxy::CurrentHaproxy => programs::current_haproxy(),
            _ => programs::system(name),
        });
        Running::Process(Process::spawn(
            "the proxy",
            command.args(words).process_group(0),
        ))
    }

    /// Starts the proxy, and calls `meanwhile` once the proxy has read the rendered file.
    fn start_slowly(&self, meanwhile: impl FnOnce()) -> Running {
        // haproxy waits for the end of a pipe's content. nginx only waits until a pipe is opened, so it needs two.
        let names: &[&str] = match self.proxy {
            Proxy::Haproxy | Proxy::CurrentHaproxy => &["last"],
            _ => &["1.pipe", "2.pipe"],
        };
        let pipes: Vec<PathBuf> = names.iter().map(|name| self.folder.join(name)).collect();
        let _ = std::fs::remove_file(&pipes[0]);
        let made = Command::new("mkfifo").args(&pipes).status();
        assert!(made.expect("mkfifo runs").success());
        let running = self.start();
        let open = |pipe: &PathBuf| {
            let path = pipe.clone();
            let opening = std::thread::spawn(|| File::options().write(true).open(path));
            wait::until("the proxy to open a pipe", wait::LONG, || {
                opening.is_finished().then_some(()).ok_or_else(String::new)
            });
            // A reload then reads an empty file.
            std::fs::write(self.folder.join("empty"), "").expect("a file");
            std::fs::rename(self.folder.join("empty"), pipe).expect("renamed");
            opening.join().expect("no panic").expect("opened")
        };
        let _first = open(&pipes[0]);
        meanwhile();
        let _second = pipes.get(1).map(open);
        running
    }
}

fn meet_every_state(proxy: Proxy, reload: &str) {
    let fixture = Fixture::new(muster());
    let folder = tempfile::tempdir().expect("a folder");
    let site = Site {
        proxy,
        folder: folder.path().to_owned(),
        port: port::free(),
    };
    let signal = site.fill("kill -HUP $(cat DIR/pid)");
    let hook = serve(move || format!("{:?}", Command::new("sh").args(["-c", &signal]).status()));
    let nginx = NGINX.replace("HOOK", &hook.to_string());
    for (name, text) in [
        (
            "nginx.conf",
            &*nginx.replace("PIPES", "include DIR/*.pipe;"),
        ),
        ("check.conf", &nginx.replace("PIPES", "")),
        ("systemctl", SYSTEMCTL),
        ("last", ""),
    ] {
        let path = site.folder.join(name);
        std::fs::write(&path, site.fill(text)).expect("a file");
        std::fs::set_permissions(path, Permissions::from_mode(0o755)).expect("a mode");
    }
    let template = match proxy {
        Proxy::Haproxy | Proxy::CurrentHaproxy => HAPROXY_TEMPLATE,
        _ => NGINX_TEMPLATE,
    };
    let resource = format!("src: web.tera\ndest: DIR/rendered\nkeys: [/services/]\n{reload}\n");
    fixture
        .confdir
        .write("templates/web.tera", &site.fill(template));
    fixture
        .confdir
        .write("conf.d/web.yaml", &site.fill(&resource));
    let (file, mut web) = (
        site.folder.join("rendered"),
        Instance::start(&fixture, "web"),
    );
    let path = format!(
        "{}:{}",
        site.folder.display(),
        std::env::var("PATH").expect("a PATH")
    );
    let confd = Process::spawn("confd", fixture.agent().command().env("PATH", path));
    let is_current = |web: &Instance| {
        wait::until("confd to report the file as loaded", wait::LONG, || {
            let status = fixture.status();
            let is_listed = status.contains(&format!("127.0.0.1:{}", web.port));
            (is_listed && status.contains(r#""state":"current""#) && !status.contains("reload_due"))
                .then_some(())
                .ok_or(status)
        });
    };
    // The proxy may start once confd has tried its reload. The log had `known` lines before the change.
    let misses_proxy = |web: &Instance, known: usize| {
        web.is_listed(&file);
        wait::until("confd to miss the proxy", wait::LONG, || {
            let lines = confd.lines().split_off(known).join("\n");
            // A command cannot tell a stopped proxy from a rejection, so confd first tries the old file.
            let is_done = if reload.contains("reload_cmd") {
                lines.matches("step=\"reload\"").count() >= 3
            } else {
                assert!(!lines.contains("restored"), "{lines}");
                ["does not run", "step=\"reload\"", "no running container"]
                    .iter()
                    .any(|text| lines.contains(text))
            };
            is_done.then_some(()).ok_or(lines)
        });
        web.is_listed(&file);
    };
    let replace_without_proxy = |web: &mut Instance| {
        let known = confd.lines().len();
        web.replace(&fixture);
        misses_proxy(web, known);
    };

    misses_proxy(&web, 0);
    let running = site.start();
    web.answers(site.port, "after the first start", true);
    is_current(&web);
    web.replace(&fixture);
    web.answers(site.port, "while the proxy runs", false);
    is_current(&web);

    running.stop();
    replace_without_proxy(&mut web);
    let running = site.start();
    web.answers(site.port, "after a stop", true);
    is_current(&web);

    drop(running);
    replace_without_proxy(&mut web);
    let running = site.start();
    web.answers(site.port, "after a kill", true);
    is_current(&web);

    running.stop();
    let _running = site.start_slowly(|| match proxy {
        // The container runs, and confd waits for its signal handler.
        Proxy::NginxContainer => {
            web.replace(&fixture);
            web.is_listed(&file);
        }
        _ => replace_without_proxy(&mut web),
    });
    web.answers(site.port, "after a slow start", false);
    is_current(&web);
}

#[test]
fn a_signal_waits_for_the_handler_of_a_service_that_starts() {
    let fixture = Fixture::new(muster());
    let (folder, log) = (fixture.confdir.path(), fixture.wait_for_log("reloaded"));
    let pid_file = folder.join("pid");
    let more = format!("reload: {{driver: signal, pid_file: {pid_file:?}, absent: fine}}");
    fixture.confdir.add("app", "/app", "text", &more);
    let mut confd = fixture.agent().started();
    confd
        .process()
        .wait_line("the service does not run", wait::LONG);
    fixture.await_status(r#""reload_due":true"#);
    fixture.prints("agents", &["waiting", "its reload waits"]);
    let script = format!("echo $$ > pid; sleep 1; trap '{log}' HUP; while sleep 0.1; do :; done");
    let mut service = Command::new("sh");
    let _service = Process::spawn("service", service.args(["-c", &script]).current_dir(folder));
    wait::until("the reload", wait::LONG, || {
        (fixture.log() == "reloaded\n")
            .then_some(())
            .ok_or_else(|| fixture.log())
    });
}
