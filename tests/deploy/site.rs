//! A Compose project with a route of its own, the muster that serves it, and clients that count their failures.

use std::collections::BTreeSet;
use std::fs::Permissions;
use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt as _;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use end_to_end::docker::Engine;
use end_to_end::process::Process;
use end_to_end::{http, port, programs, wait};

use crate::fleet::Host;
use crate::guides::host::Image;

/// The image and the route are named after the project. `STATUS` spares the command's own requests unless `SPARED` is `none`.
const FILE: &str = r"
services:
  web:
    image: ${IMAGE:-$NAME}
    restart: unless-stopped
    stop_grace_period: 1s
    environment: [INSTANCE, START_MS, CRASH_MS, STATUS, DRAIN_MS=0, 'SPARED_AGENT=${SPARED:-muster-deploy}']
    labels:
      muster.route: ${ROUTE:-$NAME.test}
    deploy:
      update_config:
        monitor: ${MONITOR:-1s}
";

pub(super) struct Site {
    pub(super) name: String,
    /// The last one has the containers.
    pub(super) hosts: Vec<Host>,
    pub(super) fronts: Vec<SocketAddr>,
    pub(super) compose_program: PathBuf,
    /// How long a client waits for its response.
    pub(super) client_timeout: Duration,
    folder: tempfile::TempDir,
    _image: Image,
}

/// What the clients have seen.
#[derive(Debug, Default)]
pub(super) struct Answers {
    pub(super) versions: BTreeSet<String>,
    pub(super) failures: Vec<(Instant, String)>,
}

impl Site {
    /// A project without a muster.
    pub(super) fn new() -> Self {
        let image = Image::build();
        let name = image.tag.clone();
        let folder = tempfile::tempdir().expect("temporary folder");
        let site = Self {
            name,
            hosts: Vec::new(),
            fronts: Vec::new(),
            compose_program: programs::compose(),
            client_timeout: http::TIMEOUT,
            folder,
            _image: image,
        };
        site.write("compose.yaml", FILE);
        if let Some(folder) = builders() {
            let settings = serde_json::json!({"cliPluginsExtraDirs": [folder.join("buildx")]});
            site.write("config.json", &settings.to_string());
        }
        site.write(
            ".env",
            &format!("NAME={0}\nCOMPOSE_PROJECT_NAME={0}\n", site.name),
        );
        site
    }

    /// One host that serves version `v1`. `more` is merged into the Compose file.
    pub(super) fn serving(proxy: &str, more: &str) -> Self {
        let mut site = Self::new();
        site.write("compose.override.yaml", more);
        site.add_host(&["--proxy", proxy], &[]);
        site.begin();
        site
    }

    pub(super) fn add_host(&mut self, flags: &[&str], invitation: &[&str]) {
        let mut host = Host::new(&format!("h{}", self.hosts.len())).with(flags);
        if flags.contains(&"--proxy") {
            let front = SocketAddr::from(([127, 0, 0, 1], port::free()));
            host.flags.push(format!("--proxy-listen={front}"));
            self.fronts.push(front);
        }
        let has_routes = flags.iter().any(|flag| flag.starts_with("--routes"));
        if !flags.contains(&"--without=registrator") && !has_routes {
            host.flags.push(format!("--routes={}.test", self.name));
        }
        match self.hosts.first() {
            Some(first) => host.join(&first.invite(invitation)),
            None => host.start(),
        }
        self.hosts.push(host);
    }

    pub(super) fn begin(&self) {
        let host = self.host();
        // The command itself waits for a registrator, but not for a worker's relay.
        if !host.flags.contains(&"--proxy".to_owned()) {
            wait::until("the registrator's status", wait::LONG, || {
                let status = host.get(&catalog::agent::registrator_key(&host.name));
                status.contains("unpublished").then_some(()).ok_or(status)
            });
        }
        self.deploy("INSTANCE=v1", 0, &["web: start"]);
        self.await_only("v1");
    }

    pub(super) fn write(&self, file: &str, text: &str) {
        std::fs::write(self.path(file), text).expect("written");
    }

    pub(super) fn write_program(&self, file: &str, text: &str) {
        self.write(file, text);
        std::fs::set_permissions(self.path(file), Permissions::from_mode(0o755)).expect("its mode");
    }

    pub(super) fn path(&self, file: &str) -> PathBuf {
        self.folder.path().join(file)
    }

    pub(super) fn inspect(id: &str) -> serde_json::Value {
        let all: serde_json::Value = serde_json::from_str(&docker(&["inspect", id])).expect("JSON");
        all[0].clone()
    }

    pub(super) fn host(&self) -> &Host {
        self.hosts.last().expect("a host")
    }

    /// `line` has variables and arguments, as in `INSTANCE=v2 --dry-run`.
    fn run(&self, mut command: Command, line: &str) -> Process {
        let compose = &self.compose_program;
        command.envs(builders().map(|_| ("DOCKER_CONFIG", self.folder.path())));
        // Without `docker`, a plugin of the machine cannot take its place.
        command
            .current_dir(self.folder.path())
            .env("PATH", compose.parent().expect("a folder"));
        for word in line.split_whitespace() {
            match word.split_once('=').filter(|_| !word.starts_with('-')) {
                Some((name, value)) => command.env(name, value),
                None => command.arg(word),
            };
        }
        Process::spawn(line, &mut command)
    }

    pub(super) fn spawn(&self, line: &str) -> Process {
        let mut command = self.host().command(&["deploy"]);
        command.args(["--node", &self.host().name]);
        self.run(command, line)
    }

    #[track_caller]
    pub(super) fn deploy(&self, line: &str, status: i32, parts: &[&str]) -> String {
        ends(self.spawn(line), status, parts)
    }

    /// Interrupts a run once it waits for this `reason`, and checks what it prints then.
    #[track_caller]
    pub(super) fn give_up(&self, line: &str, reason: &str, parts: &[&str]) {
        let mut run = self.spawn(line);
        run.wait_line(reason, wait::LONG);
        run.signal(end_to_end::process::Signal::INT);
        ends(run, 1, parts);
    }

    #[track_caller]
    pub(super) fn compose(&self, line: &str) -> String {
        ends(self.run(Command::new(&self.compose_program), line), 0, &[])
    }

    /// Removes another project that was started from its folder.
    pub(super) fn remove_project(&self, project: &str) {
        let line = format!("-p {project} down --volumes --timeout=0");
        self.run(Command::new(programs::compose()), &line)
            .wait_exit(wait::LONG);
    }

    /// The ids of all its containers, holders included.
    pub(super) fn containers(&self) -> Vec<String> {
        let ids = docker(&[
            "ps",
            "--all",
            "--quiet",
            &format!("--filter=name={}-", self.name),
        ]);
        ids.lines().map(str::to_owned).collect()
    }

    #[track_caller]
    pub(super) fn assert_tidy(&self, containers: usize) {
        assert_eq!(self.containers().len(), containers);
        assert_eq!(self.overrides(), Ok(Vec::new()));
    }

    /// The keys of the overrides, without the registrator's claims to names.
    pub(super) fn overrides(&self) -> Result<Vec<String>, String> {
        let words = [
            "ctl",
            "get",
            "--prefix",
            "--keys-only",
            "/muster/overrides/",
        ];
        let keys = self.host().try_run(&words)?;
        let keys = keys.split_whitespace();
        let others = keys.filter(|key| catalog::names::parse_key(key).is_none());
        Ok(others.map(str::to_owned).collect())
    }

    /// Returns the version that answers.
    pub(super) fn ask(&self, front: SocketAddr, request: &str) -> Result<String, String> {
        let head = format!(
            "{request} HTTP/1.1\r\nHost: {}.test\r\nContent-Length: 0\r\nConnection: close\r\n\r\n",
            self.name
        );
        let response = http::request_within(front, &head, self.client_timeout)?;
        match (response.status, response.header("x-instance")) {
            (200, Some(version)) => Ok(version.to_owned()),
            (status, _) => Err(format!("{request} at {front}: status {status}")),
        }
    }

    #[track_caller]
    pub(super) fn await_only(&self, version: &str) {
        wait::until(version, wait::LONG, || {
            self.fronts.repeat(8).into_iter().try_for_each(|front| {
                let found = self.ask(front, "GET /")?;
                (found == version).then_some(()).ok_or(found)
            })
        });
    }

    /// Repeats each request at each front end while `change` runs.
    pub(super) fn under(&self, requests: &[&str], change: impl FnOnce()) -> Answers {
        self.under_paced(requests, Duration::from_millis(20), change)
    }

    /// Each client waits for `pause` between its requests.
    pub(super) fn under_paced(
        &self,
        requests: &[&str],
        pause: Duration,
        change: impl FnOnce(),
    ) -> Answers {
        let (is_over, answers) = (
            AtomicBool::new(false),
            std::sync::Mutex::new(Answers::default()),
        );
        let client = |front, request| {
            while !is_over.load(Ordering::Relaxed) {
                match (self.ask(front, request), answers.lock().expect("no panic")) {
                    (Ok(version), mut all) => drop(all.versions.insert(version)),
                    (Err(reason), mut all) => all.failures.push((Instant::now(), reason)),
                }
                std::thread::sleep(pause);
            }
        };
        std::thread::scope(|scope| {
            for front in &self.fronts {
                for request in requests {
                    scope.spawn(|| client(*front, request));
                }
            }
            let changed = catch_unwind(AssertUnwindSafe(change));
            is_over.store(true, Ordering::Relaxed);
            changed.unwrap_or_else(|panic| resume_unwind(panic));
        });
        answers.into_inner().expect("no panic")
    }

    /// Returns the versions that answered. One POST is always in flight.
    #[track_caller]
    pub(super) fn without_loss(&self, change: impl FnOnce()) -> Vec<String> {
        let answers = self.under(&["GET /", "POST /", "POST /slow/700"], change);
        assert!(answers.failures.is_empty(), "{answers:?}");
        Vec::from_iter(answers.versions)
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        for id in self.containers() {
            let _ = Engine::of_machine().run(&["rm", "--force", "--volumes", &id]);
        }
        self.run(Command::new(programs::compose()), "down --volumes")
            .wait_exit(wait::LONG);
        for end in [
            "-app",
            "-built",
            "-app:before-deploy",
            "-built:before-deploy",
            ":before-deploy",
        ] {
            let _ = Engine::of_machine().run(&["rmi", &format!("{}{end}", self.name)]);
        }
        for host in self.hosts.iter_mut().rev() {
            if let Some(mut process) = host.process.take() {
                process.signal(end_to_end::process::Signal::TERM);
                process.wait_exit(wait::LONG);
            }
        }
    }
}

/// The folder with buildx and an older Compose, on the engine that is new enough for them.
pub(super) fn builders() -> Option<PathBuf> {
    std::env::var_os("MUSTER_TEST_BUILDERS").map(PathBuf::from)
}

#[track_caller]
pub(super) fn docker(words: &[&str]) -> String {
    Engine::of_machine().run(words).expect("docker succeeds")
}

/// Checks the exit status and the output, and returns the latter.
#[track_caller]
pub(super) fn ends(mut process: Process, status: i32, parts: &[&str]) -> String {
    // A run may have several updates.
    let code = process.wait_exit(3 * wait::LONG).code();
    let text = process.lines().join("\n");
    assert!(
        code == Some(status) && parts.iter().all(|part| text.contains(part)),
        "{code:?}, wanted {parts:?}:\n{text}"
    );
    text
}
