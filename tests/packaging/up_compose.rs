//! `compose/up.yml` as it is shipped, with the image that has nginx. It runs on an engine of its own, whose network
//! namespace stands for the host's.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;

use end_to_end::docker::Engine;
use end_to_end::own_engine::OwnEngine;
use end_to_end::process::Process;
use end_to_end::{programs, wait};

use crate::packaging::machine::System;
use crate::packaging::{MUSTER, TIMEOUT, output_of, shipped};

/// Another project, with its own network and the labels that Traefik served it with.
const SHOP: &str = "
services:
  shop:
    image: muster-demo-web
    environment: [INSTANCE=shop-page, PORT=8080]
    labels:
      - traefik.enable=true
      - traefik.http.routers.shop.rule=Host(`shop.localhost`)
      - traefik.http.routers.shop.tls=true
      - traefik.http.services.shop.loadbalancer.server.port=8080
";

pub(super) struct Host {
    pub(super) engine: OwnEngine,
    folder: tempfile::TempDir,
}

impl Host {
    /// Its image has the binary under test.
    fn new() -> Self {
        Self::with_images(|docker, base| {
            let mut script = Command::new(shipped("../dev/scripts/image.sh"));
            script.args(["--binary", MUSTER, "--tag", "muster:nginx", "--base", base]);
            output_of(script.env("DOCKER_HOST", docker.address()));
        })
    }

    /// `build` gets the name of a base image, and builds `muster:nginx` on it.
    pub(super) fn with_images(build: impl FnOnce(&Engine, &str)) -> Self {
        let engine = OwnEngine::start(&[]);
        let docker = engine.engine();
        build(&docker, &System::import(&docker).tag);
        docker.build_web_image().unwrap();
        let folder = tempfile::tempdir().unwrap();
        Self { engine, folder }
    }

    fn compose(&self, words: &str) -> Command {
        let mut command = Command::new(programs::system("docker-compose"));
        command
            .env("DOCKER_HOST", self.engine.engine().address())
            .env("DOCKER_FOLDER", self.engine.socket().parent().unwrap())
            .env("GRANTS_FOLDER", self.folder.path().join("grants"))
            .env("SOCKET_FOLDER", self.folder.path().join("socket"))
            .env("PROXY_FOLDER", self.folder.path().join("proxy"))
            .args(["-p", "front", "-f"])
            .arg(shipped("compose/up.yml"))
            .args(words.split(' '));
        command
    }

    /// Repeats a command until it succeeds, and returns its output.
    #[track_caller]
    pub(super) fn until(&self, command: &mut Command) -> String {
        let found = wait::try_until(&format!("{command:?}"), TIMEOUT, || {
            let output = command.output().unwrap();
            match output.status.success() {
                true => Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned()),
                false => Err(format!("{output:?}")),
            }
        });
        found.unwrap_or_else(|reason| panic!("{reason}\n{}", output_of(&mut self.compose("logs"))))
    }

    #[track_caller]
    fn muster(&self, words: &str) -> String {
        self.until(&mut self.compose(&format!("exec -T muster muster {words}")))
    }

    fn curl(&self, path: &str) -> Command {
        let mut curl = self.engine.beside(Path::new("curl"));
        curl.args(["-fsS", "--noproxy", "*", "--cacert"])
            .arg(self.folder.path().join("muster.crt"))
            .arg(format!("https://shop.localhost{path}"));
        curl
    }

    /// Starts the shipped file and the shop, and waits until the shop answers over HTTPS.
    pub(super) fn start_with_shop(&self) {
        let shop = self.folder.path().join("shop.yml");
        std::fs::write(&shop, SHOP).unwrap();
        self.engine.compose(&shop, &["up", "-d"]);
        output_of(&mut self.compose("up -d"));
        let authority = self.muster("certs trust --print");
        std::fs::write(self.folder.path().join("muster.crt"), authority).unwrap();
        self.serves_the_shop();
    }

    fn serves_the_shop(&self) {
        let page = self.until(&mut self.curl("/"));
        assert!(page.contains("shop-page"), "{page}");
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        // The engine would wait for each container to stop.
        let docker = self.engine.engine();
        let ids = docker.run(&["ps", "--all", "--quiet"]).unwrap_or_default();
        let words = ["rm", "--force"].into_iter().chain(ids.lines());
        let _ = docker.run(&Vec::from_iter(words));
    }
}

#[test]
fn the_install_guide_shows_the_shipped_compose_file() {
    let file = std::fs::read_to_string(shipped("compose/up.yml")).unwrap();
    let guide = std::fs::read_to_string(shipped("../docs/start/compose.md")).unwrap();
    let services = &file[file.find("services:").unwrap()..];
    assert!(guide.contains(&format!("```yaml\n{services}```")));
}

#[test]
fn the_compose_file_passes_on_every_setting_for_certificates() {
    let help = output_of(Command::new(MUSTER).args(["up", "--help"]));
    let words = help.split(|letter: char| !letter.is_ascii_uppercase() && letter != '_');
    let mut names = Vec::from_iter(words.filter(|word| word.starts_with("MUSTER_ACME")));
    assert!(names.contains(&"MUSTER_ACME_DIRECTORY"), "{help}");
    names.extend(["CF_DNS_API_TOKEN", "CF_ZONE_API_TOKEN"]);
    names.extend(["CF_API_EMAIL", "CF_API_KEY", "MUSTER_JOIN"]);
    names.extend(["HTTPS_PROXY", "NO_PROXY"]);
    let folder = tempfile::tempdir().unwrap();
    let lines = String::from_iter(names.iter().map(|name| format!("{name}=given\n")));
    std::fs::write(folder.path().join(".env"), lines).unwrap();
    std::fs::copy(shipped("compose/up.yml"), folder.path().join("compose.yml")).unwrap();
    let mut compose = Command::new(programs::system("docker-compose"));
    // The environment has precedence over the file.
    compose.env_remove("HTTPS_PROXY").env_remove("NO_PROXY");
    compose.args(["-f", "compose.yml", "config"]);
    let config = output_of(compose.current_dir(folder.path()));
    for name in names {
        assert!(
            config.contains(&format!(" {name}: given")),
            "{name}\n{config}"
        );
    }
}

/// The host's binary needs no flag, and the engine's group may use it. A container on the host's network gets no key.
fn only_the_host_s_binary_reaches_the_store(host: &Host) {
    let folder = host.folder.path().join("socket");
    let script = "mount -t tmpfs run /run && mkdir /run/muster-up && mount --bind \"$1\" /run/muster-up && exec \"$0\" routes";
    let mut routes = host.engine.beside(Path::new("unshare"));
    routes
        .args(["--mount", "sh", "-c", script, MUSTER])
        .arg(&folder);
    assert!(host.until(&mut routes).contains("shop.localhost"));
    let access = |path: &Path| {
        let found = std::fs::metadata(path).unwrap();
        (found.gid(), found.mode() & 0o777)
    };
    assert_eq!(
        access(&folder.join("store.sock")),
        access(&host.engine.socket())
    );

    let words = "run --rm --network host muster:nginx ctl get --prefix /services/";
    let refusal = host
        .engine
        .engine()
        .run(&words.split(' ').collect::<Vec<_>>());
    let refusal = refusal.unwrap_err();
    assert!(refusal.contains("`muster grant add`"), "{refusal}");
}

#[test]
fn the_compose_file_serves_another_project_over_https_and_forms_a_fleet() {
    let host = Host::new();
    let docker = host.engine.engine();
    let added = host.folder.path().join("proxy/nginx");
    std::fs::create_dir_all(&added).unwrap();
    host.start_with_shop();
    std::fs::write(
        added.join("server.conf"),
        "location = /added { return 200 text; }",
    )
    .unwrap();
    wait::until("the addition", TIMEOUT, || {
        let page = host.until(&mut host.curl("/added"));
        (page == "text").then_some(()).ok_or(page)
    });
    assert!(host.muster("health").starts_with("up: ok"));
    let records = host.muster("ctl get --prefix /services/");
    assert!(records.contains("\"process\""), "{records}");
    let notices = "exec -T muster grep -c ^tokio /usr/share/doc/muster/THIRD-PARTY-NOTICES";
    output_of(&mut host.compose(notices));

    only_the_host_s_binary_reaches_the_store(&host);

    host.muster("grant add app --write /app/ --register app");
    let mount = format!(
        "--volume={}/grants/app:/muster:ro",
        host.folder.path().display()
    );
    for line in [
        "ctl put /app/a 1",
        "ctl service register app --port 80 -- true",
    ] {
        let words = ["run", "--rm", &mount, "muster:nginx"]
            .into_iter()
            .chain(line.split(' '));
        docker.run(&Vec::from_iter(words)).unwrap();
    }

    let id = output_of(&mut host.compose("ps -q"));
    let mut open = Process::spawn("curl", host.curl("/slow/2000").arg("--verbose"));
    open.wait_line("> GET", TIMEOUT);
    docker.run(&["stop", &id]).unwrap();
    assert!(open.wait_exit(TIMEOUT).success(), "{}", open.tail());

    // The volume keeps the local CA for the next container.
    output_of(&mut host.compose("up -d --force-recreate"));
    host.serves_the_shop();

    // A container on the default bridge stands for a second host.
    let run = |line: &str| docker.run(&Vec::from_iter(line.split(' ')));
    let until = |line: &str| wait::until(line, TIMEOUT, || run(line));
    let second = "run --detach --name second muster:nginx up --without registrator";
    run(second).unwrap();
    until("exec second muster ctl put /greeting hello");
    let token = until("exec second muster invite --quiet");
    output_of(&mut host.compose("down --volumes"));
    output_of(host.compose("up -d").env("MUSTER_JOIN", token));
    let greeting = host.muster("ctl get /greeting --print-value-only");
    assert_eq!(greeting, "hello");

    let token = host.muster("invite --quiet");
    let third = "run --detach --name third muster:nginx up --without registrator --join";
    run(&format!("{third} {token}")).unwrap();
    let greeting = until("exec third muster ctl get /greeting --print-value-only");
    assert_eq!(greeting, "hello");
}
