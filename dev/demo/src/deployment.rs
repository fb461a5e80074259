//! Owns everything that the demo creates: the work folder, `muster up --proxy`, the image and the containers. It runs
//! muster's commands against them. Field order is drop order.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use parts::docker::{Container, Engine, Image, Spec};
use parts::process::Process;
use parts::web;

use crate::host::{self, PROXY_PORT, STORE_PORT};
use crate::muster_up::MusterUp;
use crate::shutdown::{STEP_TIMEOUT, Shutdown};
use crate::{files, terminal};

pub(crate) struct Deployment {
    /// The containers that should serve, oldest first.
    pub(crate) containers: Vec<Container>,
    /// Short ids of all containers that were started, also of those that are gone.
    started: Vec<String>,
    image: Image,
    pub(crate) muster: MusterUp,
    pub(crate) program: PathBuf,
    engine: Engine,
    pub(crate) shutdown: Shutdown,
    pub(crate) proxy: SocketAddr,
    /// The service's name. It includes the proxy's port, so that other containers and demos do not share it.
    pub(crate) service: String,
    /// The host name of its route.
    pub(crate) route: String,
    pub(crate) endpoint: String,
    pub(crate) work_dir: tempfile::TempDir,
}

impl Deployment {
    /// Starts muster, and builds the application's image from the programs `muster` and `web`. Starts no container.
    pub(crate) fn start(muster: &Path, web: &Path, shutdown: &Shutdown) -> Result<Self, String> {
        let engine = Engine::try_of_machine()?;
        let program = std::path::absolute(muster).map_err(|cause| cause.to_string())?;
        let work_dir = host::work_folder()?;
        let port_lock = host::lock_ports(shutdown)?;
        let port = host::free_port(PROXY_PORT, "nginx")?;
        let (service, route) = (format!("demo-{port}"), format!("demo-{port}.localhost"));
        let proxy = SocketAddr::from(([127, 0, 0, 1], port));
        let store_port = host::free_port(STORE_PORT, "the store")?;
        let endpoint = format!("http://127.0.0.1:{store_port}");
        files::write(work_dir.path(), &service)?;
        let mut muster = MusterUp::spawn(&program, work_dir.path(), &endpoint, proxy, &route)?;
        muster.wait_ready(proxy, shutdown)?;
        drop(port_lock);
        let context = work_dir.path().join(files::IMAGE);
        let programs = [(&*program, "muster-program"), (web, "demo-web")];
        let image = engine.own_image(&context, &programs, &format!("muster-shop:{port}"))?;
        let deployment = Self {
            containers: Vec::new(),
            started: Vec::new(),
            image,
            muster,
            program,
            engine,
            shutdown: shutdown.clone(),
            proxy,
            service,
            route,
            endpoint,
            work_dir,
        };
        deployment.ask("config set /shop/port=8080 --now")?;
        deployment.ask("grant add shop --read /shop/")?;
        Ok(deployment)
    }

    /// The URL to open in a browser.
    pub(crate) fn url(&self) -> String {
        format!("http://{}:{}/", self.route, self.proxy.port())
    }

    /// The options of `docker run` for a container of the application, then its image.
    pub(crate) fn options(&self, version: u8) -> [String; 5] {
        let grant = self.work_dir.path().join("data/grants/shop");
        [
            format!("--label=muster.name={}", self.service),
            format!("--label=muster.route={}", self.route),
            format!("--volume={}:/muster:ro", grant.display()),
            format!("--env=VERSION={version}"),
            self.image.tag().to_owned(),
        ]
    }

    /// Starts `count` containers, and waits until they serve.
    pub(crate) fn add(&mut self, count: usize, version: u8) -> Result<(), String> {
        let [options @ .., image] = self.options(version);
        let spec = (options.iter()).fold(Spec::of(&image), |spec, option| spec.option(option));
        for _ in 0..count {
            self.shutdown.check()?;
            let container = self.engine.try_start(&spec)?;
            println!("{}", container.short_id());
            self.started.push(container.short_id().to_owned());
            self.containers.push(container);
        }
        self.settle()
    }

    /// Waits until the rendered file and nginx have exactly the demo's running containers. Containers that the user has
    /// added do not count.
    pub(crate) fn settle(&mut self) -> Result<(), String> {
        let expected = BTreeSet::from_iter(self.containers.iter().map(Container::short_id));
        let what = "the file and nginx to follow the containers";
        self.shutdown.wait_until(what, STEP_TIMEOUT, || {
            if let Err(reason) = self.muster.check_running() {
                return Ok(Err(reason));
            }
            let file = std::fs::read_to_string(self.work_dir.path().join(files::UPSTREAM));
            let servers = file.unwrap_or_default().matches(":8080;").count();
            // Each nginx worker balances independently, so reaching all instances takes several rounds.
            let answers = web::instances_of(self.proxy, &self.route, 8 * servers.max(1))?;
            let is_answering = |id: &&str| answers.iter().any(|answer| answer.ends_with(id));
            let own = self.started.iter().map(String::as_str).filter(is_answering);
            match BTreeSet::from_iter(own) == expected && servers == answers.len() {
                true => Ok(Ok(())),
                false => Err(format!(
                    "the file has {servers} servers and {answers:?} answer, expected {expected:?}"
                )),
            }
        })
    }

    /// Returns the output of a muster command that must succeed.
    pub(crate) fn ask(&self, words: &str) -> Result<String, String> {
        match self.execute(words, |_| ())? {
            (true, output) => Ok(output),
            (false, output) => Err(format!("`muster {words}` failed:\n{output}")),
        }
    }

    /// Prints a muster command, and its output as it comes. Returns whether it succeeded, and that output.
    pub(crate) fn show(&self, words: &str) -> Result<(bool, String), String> {
        terminal::command(&format!("muster {words}"));
        self.execute(words, |line| println!("{line}"))
    }

    fn execute(&self, words: &str, on_line: impl Fn(&str)) -> Result<(bool, String), String> {
        let mut command = Command::new(&self.program);
        command.args(words.split(' ')).process_group(0);
        host::use_store(&mut command, &self.endpoint);
        command.envs(host::engine_address().map(|address| ("DOCKER_HOST", address)));
        let mut process = Process::spawn("muster", &mut command);
        let mut seen = 0;
        let status = self.shutdown.wait_until(words, STEP_TIMEOUT, || {
            let status = process.exited().map(|_| process.wait_exit(STEP_TIMEOUT));
            for line in &process.lines()[seen..] {
                on_line(line);
                seen += 1;
            }
            status.map(Ok).ok_or_else(|| process.tail())
        })?;
        Ok((status.success(), process.lines().join("\n")))
    }
}
