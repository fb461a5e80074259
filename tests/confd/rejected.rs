//! Files that a real service rejects or does not see, and folders that confd does not read: each is undone or reported.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;

use end_to_end::confdir::Confdir;
use end_to_end::docker::{Engine, Spec};
use end_to_end::fake_engine::FakeEngine;
use end_to_end::nginx::Nginx;
use end_to_end::process::Process;
use end_to_end::{http, port, programs, wait, web};

use super::{Fixture, MUSTER, muster};

#[test]
fn a_rejected_first_file_is_removed_and_blocks_no_other_resource() {
    let fixture = Fixture::new(muster());
    let prefix = tempfile::tempdir().expect("a folder");
    let out = fixture.confdir.output("*.conf");
    let main = format!(
        "pid nginx.pid;\nevents {{}}\nhttp {{ access_log off; upstream blog {{ server 127.0.0.1:1; }}\n\
         server {{ listen 127.0.0.1:PORT; return 200 $name; }} include {}; }}\n",
        out.display()
    );
    let name = "map '' $name { default NAME; }\n";
    fixture
        .confdir
        .write("out/name.conf", &name.replace("NAME", "first"));
    let nginx = Nginx::start(prefix.path(), &main, port::free());
    let reload = format!(
        "reload: {{driver: nginx, pid_file: {}/nginx.pid, command: \"{}\"}}",
        prefix.path().display(),
        Nginx::call(prefix.path())
    );
    let template = name.replace("NAME", "{{ getv(key='/name') }}");
    fixture
        .confdir
        .add("name.conf", "/name", &template, &reload);
    let upstream = "upstream {{ getv(key='/upstream') }} { server 127.0.0.1:2; }\n";
    fixture
        .confdir
        .add("blog.conf", "/upstream", upstream, &reload);
    fixture.put("/upstream", "blog");
    fixture.put("/name", "second");
    let mut agent = fixture.agent().started();
    for name in ["second", "third"] {
        fixture.put("/name", name);
        wait::until("the other file to be served", wait::LONG / 4, || {
            let found = (
                http::get(nginx.address(), "/")?.body,
                fixture.confdir.rendered("blog.conf"),
            );
            if found == (name.to_owned(), None) {
                Ok(())
            } else {
                Err(format!("{found:?}"))
            }
        });
    }
    fixture.put("/upstream", "news");
    fixture
        .confdir
        .becomes("blog.conf", "upstream news { server 127.0.0.1:2; }\n");
    agent.stop();
}

/// As with a certificate and its key, nginx rejects either new file beside the other's old content.
#[test]
fn two_files_that_are_valid_only_together_are_accepted_one_after_the_other() {
    let fixture = Fixture::new(muster());
    let prefix = tempfile::tempdir().expect("a folder");
    let out = fixture.confdir.output("*.conf");
    let main = format!(
        "pid nginx.pid;\nevents {{}}\nhttp {{ access_log off;\n\
         server {{ listen 127.0.0.1:PORT; return 200 $name; }} include {}; }}\n",
        out.display()
    );
    let reload = format!(
        "reload: {{driver: nginx, pid_file: {}/nginx.pid, command: \"{}\"}}",
        prefix.path().display(),
        Nginx::call(prefix.path())
    );
    for (name, text) in [
        ("defines", "map '' $VALUE { default VALUE; }\n"),
        ("uses", "map '' $name { default $VALUE; }\n"),
    ] {
        let (key, file) = (format!("/{name}"), format!("{name}.conf"));
        let template = text.replace("VALUE", &format!("{{{{ getv(key='{key}') }}}}"));
        let confdir = &fixture.confdir;
        confdir.write(&format!("out/{file}"), &text.replace("VALUE", "old"));
        confdir.add(&file, &key, &template, &reload);
        fixture.put(&key, "old");
    }
    let nginx = Nginx::start(prefix.path(), &main, port::free());
    let mut agent = fixture.agent().started();
    fixture.put("/defines", "new");
    let rollback = "restored the last good one";
    agent.process().wait_line(rollback, wait::LONG / 4);
    fixture.put("/uses", "new");
    wait::until("both files to be served", wait::LONG / 4, || {
        let body = http::get(nginx.address(), "/")?.body;
        (body == "new").then_some(()).ok_or(body)
    });
    agent.stop();
}

/// Copies the resource and template of a Compose example, with `out/` as its shared folder. Returns the resource.
fn example(confdir: &Confdir, proxy: &str, template: &str) -> String {
    let read =
        |path: String| std::fs::read_to_string(programs::source().join(path)).expect("a file");
    confdir.write(
        &format!("templates/{template}"),
        &read(format!("templates/{proxy}/{template}")),
    );
    let out = confdir.path().join("out").display().to_string();
    let resource =
        read(format!("deploy/compose/{proxy}/{proxy}.yaml")).replace("/run/muster", &out);
    let resource = resource.replace(":8080", &format!(":{}", port::free()));
    let resource = resource
        .replace("0.0.0.0:", "127.0.0.1:")
        .replace("*:", "127.0.0.1:");
    confdir.write("conf.d/proxy.yaml", &resource);
    resource
}

#[test]
fn the_compose_sidecars_report_a_file_that_their_proxy_rejects() {
    for (proxy, template, arguments, good, bad) in [
        (
            "nginx",
            "nginx.conf.tera",
            &["-e", "stderr", "-c", "OUT/nginx.conf", "-g", "daemon off;"][..],
            "shutdown_timeout: 60s",
            "shutdown_timeout: 60sec",
        ),
        (
            "haproxy",
            "haproxy.cfg.tera",
            &["-W", "-S", "OUT/master.sock", "-f", "OUT/haproxy.cfg"],
            "balance: roundrobin",
            "balance: rondrobin",
        ),
    ] {
        let fixture = Fixture::new(muster());
        let resource = example(&fixture.confdir, proxy, template)
            .replace("driver: nginx", "driver: nginx\n  proof_timeout: 2s");
        let address = SocketAddr::from(([127, 0, 0, 1], port::free()));
        let flags = ["--listen", &address.to_string(), "--stale-max=1ms"];
        let mut agent = fixture.agent().with(&flags).started();
        let shows = |path: &str, text: &str| {
            wait::until(text, wait::LONG / 2, || {
                match http::get(address, path)?.body {
                    body if body.contains(text) => Ok(()),
                    body => Err(body),
                }
            });
        };
        // The proxy waits for this.
        shows("/readyz", "ok\n");
        let out = fixture.confdir.path().join("out");
        let arguments = arguments
            .iter()
            .map(|word| word.replace("OUT", &out.display().to_string()));
        let _proxy = Process::spawn(proxy, Command::new(programs::system(proxy)).args(arguments));
        wait::until("the proxy to run", wait::LONG, || {
            let has_started = ["nginx.pid", "master.sock"]
                .iter()
                .any(|name| out.join(name).exists());
            has_started.then_some(()).ok_or_else(String::new)
        });
        assert!(resource.contains(good));
        fixture
            .confdir
            .write("conf.d/proxy.yaml", &resource.replace(good, bad));
        shows("/status", "check_cmd failed");
        shows("/readyz", "not ready");
        agent.stop();
    }
}

#[test]
fn lint_knows_that_the_shipped_proxies_read_the_services() {
    for (proxy, template) in [
        ("nginx", "nginx.conf.tera"),
        ("haproxy", "haproxy.cfg.tera"),
    ] {
        let confdir = Confdir::new();
        example(&confdir, proxy, template);
        let output = Command::new(MUSTER)
            .args(["confd", "lint", "--confdir"])
            .arg(confdir.path())
            .output();
        let text = String::from_utf8(output.expect("muster runs").stdout).expect("text");
        assert!(
            text.ends_with("1 resource: 0 errors, 0 warnings\n"),
            "{text}"
        );
    }
}

#[test]
fn a_container_that_a_signal_does_not_serve_is_named() {
    let fixture = Fixture::new(muster());
    let engine = Engine::of_machine();
    let role = format!("confd-{}", std::process::id());
    let socket = engine.address().replace("unix://", "");
    let reload =
        format!("reload: {{driver: docker, label: role={role}, signal: WINCH, socket: {socket}}}");
    fixture
        .confdir
        .add("site", "/name", "{{ getv(key='/name') }}", &reload);
    fixture.confdir.write("out/site", "");
    let site = fixture.confdir.output("site");
    let start = |source: &Path, policy: &str| {
        let spec = Spec::web(&role)
            .label("role", &role)
            .label("SERVICE_IGNORE", "true");
        let spec = spec.option(&format!("--volume={}:/site:ro", source.display()));
        web::start_with(&engine, &spec.option(&format!("--restart={policy}")))
    };
    let _containers = [
        start(&site, "unless-stopped"),
        start(fixture.confdir.path(), "no"),
    ];
    fixture.put("/name", "x");
    let mut agent = fixture.agent().started();
    agent.process().wait_line("mounts the file", wait::LONG / 4);
    let lines = agent.process().lines();
    let mounts: Vec<_> = lines
        .iter()
        .filter(|line| line.contains("mounts the file"))
        .collect();
    assert!(
        matches!(mounts[..], [line] if line.contains(&format!("{} alone", site.display()))),
        "{lines:?}"
    );
}

#[test]
fn a_reloaded_container_is_restarted_after_a_crash() {
    let (fixture, engine) = (Fixture::new(muster()), Engine::of_machine());
    let role = format!("crash-{}", std::process::id());
    let socket = engine.address().replace("unix://", "");
    let reload = format!("reload: {{driver: docker, label: role={role}, socket: {socket}}}");
    fixture
        .confdir
        .add("site", "/name", "{{ getv(key='/name') }}", &reload);
    let files = [("Dockerfile", "FROM scratch\nCOPY root/ /\n")];
    let busybox = programs::busybox();
    let image = engine.shared_image("muster-test-sh", &files, &[(&*busybox, "bin/sh")]);
    let image = image.expect("the image");
    let start = |options: &str| {
        let spec = Spec::of(&image)
            .label("role", &role)
            .option("--network=none");
        let script = "trap 'echo reloaded' HUP; while sleep 0.1; do :; done";
        let spec = options.split(' ').fold(spec, Spec::option);
        engine.start(&["/bin/sh", "-c", script].into_iter().fold(spec, Spec::arg))
    };
    let plain = start("--restart=always");
    let with_signal = start("--restart=always --stop-signal=SIGTERM");
    let unless_stopped = start("--restart=unless-stopped --stop-signal=SIGTERM");
    let without_shell = Spec::web(&role)
        .label("role", &role)
        .label("SERVICE_IGNORE", "true");
    let without_shell = web::start_with(&engine, &without_shell.option("--restart=unless-stopped"));
    let await_reloads = |counts: [usize; 3]| {
        for (container, count) in [&plain, &with_signal, &unless_stopped]
            .into_iter()
            .zip(counts)
        {
            wait::until("the reload", wait::LONG, || {
                let logs = container.logs();
                let reloads = logs.matches("reloaded").count();
                (reloads >= count).then_some(()).ok_or(logs)
            });
        }
    };
    fixture.put("/name", "x");

    // Without a view of the processes, only the engine or a shell in the container can send the signal.
    let confd = fixture.agent().command();
    let mut hidden = programs::as_root("unshare");
    hidden
        .args(["--pid", "--kill-child", "--mount-proc"])
        .arg(confd.get_program())
        .args(confd.get_args());
    let mut hidden = Process::spawn("confd", &mut hidden);
    hidden.wait_line("--stop-signal", wait::LONG);
    await_reloads([1; 3]);
    assert_eq!(fixture.confdir.rendered("site").as_deref(), Some("x"));
    hidden.kill();
    drop(without_shell);

    let earlier = [&plain, &with_signal, &unless_stopped]
        .map(|container| container.logs().matches("reloaded").count());
    fixture.put("/name", "y");
    let _agent = fixture.agent().started();
    await_reloads(earlier.map(|count| count + 1));
    for container in [plain, with_signal, unless_stopped] {
        let pid = container.inspect("{{.State.Pid}}").expect("its process");
        end_to_end::process::kill_by_pid(pid.parse().expect("a number"));
        wait::until("the restart", wait::LONG, || {
            let state = container.inspect("{{.RestartCount}} {{.State.Status}}")?;
            (state == "1 running").then_some(()).ok_or(state)
        });
    }
}

#[test]
fn the_driver_docker_asks_the_engine_of_docker_host() {
    let (fixture, engine) = (Fixture::new(muster()), FakeEngine::start());
    let reload = "reload: {driver: docker, label: role=none}";
    fixture.confdir.add("site", "/name", "text", reload);
    let mut alone = fixture.agent().command();
    alone.env("DOCKER_HOST", engine.address());
    let mut up = Command::new(MUSTER);
    up.args([
        "up",
        "--without=registrator",
        "--docker-host",
        &engine.address(),
    ])
    .args(["--endpoints", &fixture.store.endpoint(), "--confdir"])
    .arg(fixture.confdir.path())
    .arg("--data-dir")
    .arg(fixture.confdir.path().join("data"));
    for mut command in [alone, up] {
        fixture.confdir.write("out/site", "old");
        let before = engine.counts().lists;
        let mut confd = Process::spawn("confd", &mut command);
        confd.wait_line("no running container has the label", wait::LONG);
        confd.kill();
        assert!(engine.counts().lists > before, "{command:?}");
    }
}

#[test]
fn a_container_that_cannot_reach_the_fleet_is_named() {
    let fixture = Fixture::new(muster());
    let engine = Engine::of_machine();
    let role = format!("reach-{}", std::process::id());
    let socket = engine.address().replace("unix://", "");
    let more = format!(
        "reach: fleet\nreload: {{driver: docker, label: role={role}, signal: WINCH, socket: {socket}}}"
    );
    fixture
        .confdir
        .add("site", "/name", "{{ getv(key='/name') }}", &more);
    let spec = Spec::web(&role).label("role", &role);
    let _container = web::start_with(&engine, &spec.label("SERVICE_IGNORE", "true"));
    let remedy = "muster grant add NAME --connect SERVICE";
    let mut lint = Command::new(MUSTER);
    lint.args(["confd", "lint", "--confdir"])
        .arg(fixture.confdir.path());
    let output = lint.output().expect("muster runs");
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(
        output.status.success() && printed.contains(remedy),
        "{output:?}"
    );
    fixture.put("/name", "x");
    let mut agent = fixture.agent().started();
    agent.process().wait_line(remedy, wait::LONG / 4);
}

#[test]
fn up_says_that_a_new_default_folder_needs_a_restart() {
    let home = Confdir::new();
    let script = "mount -t tmpfs tmpfs /etc || exit\n\
                  (until [ -e \"$1/go\" ] || [ ! -e \"$1\" ]; do sleep 0.05; done; mkdir /etc/confd) &\n\
                  exec \"$0\" up --without registrator --data-dir \"$1/data\" --listen-client-urls \"$2\"";
    let mut command = Command::new("unshare");
    command.args(["--map-root-user", "--mount", "sh", "-c", script, MUSTER]);
    command
        .arg(home.path())
        .arg(format!("http://127.0.0.1:{}", port::free()));
    let mut up = Process::spawn("up", &mut command);
    up.wait_line("--confdir render your templates", wait::LONG);
    home.write("go", "");
    up.wait_line("/etc/confd was created after the start", wait::LONG / 4);
}
