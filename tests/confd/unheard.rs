//! A service that is loading, paused or about to hit its start limit has not heard a reload, and has rejected nothing.
//! Another service gets the old address, and must not keep answering.

use std::fs::Permissions;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use end_to_end::docker::{Engine, Spec};
use end_to_end::podman::{Owner, Podman};
use end_to_end::process::{Process, Signal};
use end_to_end::{port, programs, wait};

use super::reused::Instance;
use super::{Fixture, images, muster};

const NGINX: &str = "pid DIR/pid; error_log stderr; events {} http { access_log off;\n\
    client_body_temp_path DIR/tmp; proxy_temp_path DIR/tmp; fastcgi_temp_path DIR/tmp; uwsgi_temp_path DIR/tmp; scgi_temp_path DIR/tmp;\n\
    upstream web {\n{% for instance in services(name='web', state='up') %}\nserver {{ instance.hostport }};\n{% endfor %}\n}\n\
    server { listen localhost:PORT; location / { proxy_pass http://web; } } }\n";
/// Its worker runs `load.lua` once it has read the file.
const HAPROXY: &str = "global\n maxconn 100\n insecure-fork-wanted\n lua-load DIR/load.lua\nlisten web\n mode http\n \
    bind localhost:PORT\n timeout connect 10s\n timeout client 1m\n timeout server 1m\n\
    {% for instance in services(name='web', state='up') %}\n server {{ instance.instance }} {{ instance.hostport }}\n{% endfor %}\n";
const LOAD: &str = "os.execute('touch DIR/loading; while [ -e DIR/hold ]; do sleep 0.02; done')";

/// A store with one instance of `web`, and a resource that renders `out/proxy`.
struct Site {
    fixture: Fixture,
    web: Instance,
    port: u16,
}

impl Site {
    fn new(template: &str, settings: &str) -> Self {
        let fixture = Fixture::new(muster());
        let (web, port) = (Instance::start(&fixture, "web"), port::free());
        let site = Self { fixture, web, port };
        let confdir = &site.fixture.confdir;
        confdir.add(
            "proxy",
            "/services/",
            &site.fill(template),
            &site.fill(settings),
        );
        confdir.write("load.lua", &site.fill(LOAD));
        site
    }

    fn fill(&self, text: &str) -> String {
        let folder = self.fixture.confdir.path().to_string_lossy();
        text.replace("DIR", &folder)
            .replace("PORT", &self.port.to_string())
    }

    fn start_confd(&self, mut command: Command) -> Process {
        let confd = Process::spawn("confd", &mut command);
        self.web.is_listed(&self.fixture.confdir.output("proxy"));
        confd
    }

    fn replace_instance(&mut self) {
        self.web.replace(&self.fixture);
        self.web.is_listed(&self.fixture.confdir.output("proxy"));
    }

    /// Replaces the instance while haproxy's worker loads the older file, and lets the worker go on afterwards.
    fn replace_while_loading<T>(&mut self, load: impl FnOnce(&Self) -> T) -> T {
        let folder = self.fixture.confdir.path().to_owned();
        let _ = std::fs::remove_file(folder.join("loading"));
        self.fixture.confdir.write("hold", "");
        let loaded = load(self);
        wait::until("the worker to load", wait::LONG, || {
            folder
                .join("loading")
                .exists()
                .then_some(())
                .ok_or_else(String::new)
        });
        self.web.replace(&self.fixture);
        let has_instance = || {
            let file = self.fixture.confdir.rendered("proxy").unwrap_or_default();
            file.contains(&self.web.name()).then_some(()).ok_or(file)
        };
        wait::until("the new file", wait::LONG, has_instance);
        wait::stays("the new file", Duration::from_secs(1), has_instance);
        std::fs::remove_file(folder.join("hold")).expect("removed");
        loaded
    }

    #[track_caller]
    fn recovers(&self, confd: &Process, event: &str) {
        self.web.answers(self.port, event, false);
        wait::until("confd to report the file as loaded", wait::LONG, || {
            let status = self.fixture.status();
            (status.contains(r#""state":"current""#) && !status.contains("reload_due"))
                .then_some(())
                .ok_or(status)
        });
        let lines = confd.lines().join("\n");
        assert!(
            !lines.contains("restored") && !lines.contains("keeps its old"),
            "{lines}"
        );
    }
}

/// A proxy whose workers end with it.
struct Proxy(Process);

impl Proxy {
    fn start(program: &std::path::Path, words: &str) -> Self {
        let mut command = Command::new(program);
        Self(Process::spawn(
            "the proxy",
            command.args(words.split(' ')).process_group(0),
        ))
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        let line = format!("kill -s KILL -- -{}", self.0.pid());
        let _ = Command::new("sh").args(["-c", &line]).status();
    }
}

#[test]
fn a_haproxy_that_is_loading_gets_the_reload_afterwards() {
    let mut site = Site::new(
        HAPROXY,
        "reload: {driver: haproxy_master, socket: DIR/master, absent: fine}",
    );
    let confd = site.start_confd(site.fixture.agent().command());
    let words = site.fill("-W -db -S DIR/master -f DIR/out/proxy");
    let mut haproxy =
        site.replace_while_loading(|_| Proxy::start(&programs::current_haproxy(), &words));
    site.recovers(&confd, "after the start");
    site.replace_while_loading(|_| haproxy.0.signal(Signal::USR2));
    site.recovers(&confd, "after another reload");
}

#[test]
fn a_supervised_haproxy_that_is_loading_gets_the_reload_afterwards() {
    let mut site = Site::new(HAPROXY, "");
    let line = site.fill(&format!(
        "{} -W -db -f DIR/out/proxy",
        programs::current_haproxy().display()
    ));
    let mut confd = site.replace_while_loading(|site| {
        site.start_confd(site.fixture.agent().with(&["--exec", &line]).command())
    });
    site.recovers(&confd, "after the start");
    confd.signal(Signal::TERM);
    confd.wait_exit(wait::LONG);
}

#[test]
fn a_paused_nginx_gets_the_reload_when_it_continues() {
    for driver in ["nginx, command: ''", "signal"] {
        let settings = format!(
            "reload: {{driver: {driver}, pid_file: DIR/pid, absent: fine}}\nreload_cmd_timeout: 6s"
        );
        let mut site = Site::new(NGINX, &settings);
        let mut confd = site.start_confd(site.fixture.agent().command());
        let mut nginx = Proxy::start(
            &programs::system("nginx"),
            &site.fill("-e stderr -c DIR/out/proxy -g daemon\toff;"),
        );
        site.recovers(&confd, "after the start");
        nginx.0.signal(Signal::STOP);
        site.replace_instance();
        confd.wait_line("is paused or busy", wait::LONG);
        nginx.0.signal(Signal::CONT);
        site.recovers(&confd, "after the pause");
    }
}

#[test]
fn a_paused_container_gets_the_reload_when_it_continues() {
    let mut site = Site::new(NGINX, "reload: {driver: docker, label: proxy=PORT}");
    let confd = site.start_confd(site.fixture.agent().command());
    let engine = Engine::of_machine();
    let options =
        site.fill("--network=host --volume=DIR:DIR --label=proxy=PORT --label=muster.enable=false");
    let spec = options
        .split(' ')
        .fold(images::spec(&engine, "nginx"), Spec::option);
    let words = site.fill("nginx -e stderr -c DIR/out/proxy -g daemon\toff;user\tnginx;");
    let container = engine.start(&words.split(' ').fold(spec, Spec::arg));
    site.recovers(&confd, "after the start");
    container.pause();
    site.replace_instance();
    site.fixture.await_status(r#""reload_due":true"#);
    container.docker(&["unpause"]);
    site.recovers(&confd, "after the pause");
}

/// The mock of `systemctl` refuses the sixth start within 10 s, as systemd does.
#[test]
fn a_rolling_update_stays_below_the_start_limit_of_a_unit() {
    let systemctl = "#!/bin/sh\ncd DIR; date +%s >> starts; sixth=$(tac starts | sed -n 6p)\n\
        [ $(($(date +%s) - ${sixth:-0})) -ge 10 ] || { echo start-limit-hit; exit 1; }\n\
        if [ -s pid ]; then kill $(cat pid); while [ -s pid ]; do sleep 0.02; done; fi\n\
        NGINX -e stderr -c DIR/out/proxy >/dev/null 2>&1\n";
    let mut site = Site::new(NGINX, "reload_cmd: DIR/systemctl restart nginx");
    let nginx = programs::system("nginx").display().to_string();
    site.fixture
        .confdir
        .write("systemctl", &site.fill(&systemctl.replace("NGINX", &nginx)));
    let program = site.fixture.confdir.path().join("systemctl");
    std::fs::set_permissions(program, Permissions::from_mode(0o755)).expect("a mode");
    let confd = site.start_confd(site.fixture.agent().command());
    for _ in 0..10 {
        site.web.replace(&site.fixture);
        // The pace of the update.
        std::thread::sleep(Duration::from_millis(300));
    }
    site.recovers(&confd, "after the update");
    let stopped = Command::new("sh")
        .args(["-c", &site.fill("kill $(cat DIR/pid)")])
        .status();
    assert!(stopped.expect("sh runs").success());
    assert!(
        !confd.lines().join("\n").contains("start-limit-hit"),
        "{}",
        confd.tail()
    );
}

/// Like a Go program, the script catches the signal from its start, but exits on it until it is ready.
#[test]
fn a_signal_does_not_end_a_program_that_has_just_started() {
    let fixture = Fixture::new(muster());
    let (folder, log) = (fixture.confdir.path(), fixture.wait_for_log("reloaded"));
    let settings = format!(
        "reload: {{driver: signal, pid_file: {:?}, absent: fine}}",
        folder.join("pid")
    );
    fixture.confdir.add("app", "/app", "text", &settings);
    let _confd = fixture.agent().started();
    fixture.await_status(r#""reload_due":true"#);
    let script = format!(
        "trap 'exit 2' HUP; echo $$ > pid; sleep 0.3; trap '{log}' HUP; while sleep 0.1; do :; done"
    );
    let mut service = Process::spawn(
        "service",
        Command::new("sh").args(["-c", &script]).current_dir(folder),
    );
    wait::until("the reload", wait::LONG, || {
        assert_eq!(service.exited(), None);
        (fixture.log() == "reloaded\n")
            .then_some(())
            .ok_or_else(|| fixture.log())
    });
}

/// The first process of a container loses a signal for which it has no handler. Podman 4.3 lists handlers with the image's `ps`.
#[test]
fn a_container_of_podman_gets_the_signal_once_it_has_a_handler() {
    let (podman, fixture) = (Podman::start(Owner::Root), Fixture::new(muster()));
    let engine = podman.engine();
    let files = [("Dockerfile", "FROM scratch\nCOPY root/ /\n")];
    let image = engine.shared_image(
        "muster-test-shell",
        &files,
        &[
            (&*programs::busybox(), "bin/sh"),
            (&*programs::system("ps"), "bin/ps"),
        ],
    );
    let image = image.expect("the image");
    let script = "sleep 4; trap 'echo reloaded' HUP; while sleep 0.1; do :; done";
    let spec = Spec::of(&image)
        .label("role", "app")
        .option("--network=none");
    let container = engine.start(&["/bin/sh", "-c", script].into_iter().fold(spec, Spec::arg));
    let settings = format!(
        "reload: {{driver: docker, label: role=app, socket: {:?}}}",
        podman.socket()
    );
    fixture.confdir.add("app", "/app", "text", &settings);
    let _confd = fixture.agent().started();
    wait::until("the reload", wait::LONG, || {
        let logs = container.logs();
        logs.contains("reloaded").then_some(()).ok_or(logs)
    });
}
