//! Owns everything the demo creates: work folder, `muster up --proxy`, containers, observers and client. Field order is
//! drop order: clients stop before servers.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use parts::docker::{Container, Engine, Image, Spec};
use parts::process::{Process, Signal};
use parts::{http, wait, web};

use crate::client::Client;
use crate::host::{self, PortLock};
use crate::journal::{Journal, address_of, addresses};
use crate::observers::Observers;
use crate::shutdown::Shutdown;

/// Default ports, used if free because users type them by hand.
const PROXY_PORT: u16 = 8080;
const STORE_PORT: u16 = 2379;
/// 120 s: a step takes under a second, but up to 100 times longer on a machine that is busy compiling.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);

pub(crate) struct Deployment {
    client: Option<Client>,
    observers: Option<Observers>,
    containers: Vec<Container>,
    /// Short ids of all containers that were started, also of those that are gone.
    started: BTreeSet<String>,
    image: Image,
    proxy: SocketAddr,
    muster: Process,
    engine: Engine,
    journal: Journal,
    shutdown: Shutdown,
    /// The service name. It includes the proxy port to avoid collisions with other containers.
    service: String,
    endpoint: String,
    work_dir: tempfile::TempDir,
}

impl Deployment {
    /// Starts muster and the observers, and builds the image from the program `web`. Starts no container or client.
    pub(crate) fn start(muster: &Path, web: &Path, shutdown: &Shutdown) -> Result<Self, String> {
        let engine = Engine::try_of_machine()?;
        let work_dir = host::work_folder()?;
        let port_lock = PortLock::wait(shutdown)?;
        let port = host::free_port(PROXY_PORT, "nginx")?;
        let service = format!("demo-{port}");
        let proxy = SocketAddr::from(([127, 0, 0, 1], port));
        let store_port = host::free_port(STORE_PORT, "the store")?;
        let endpoint = format!("http://127.0.0.1:{store_port}");
        let (muster, file) = start_muster(muster, work_dir.path(), &endpoint, proxy, shutdown)?;
        drop(port_lock);
        shutdown.check()?;
        let image = engine.own_web_image(web, &format!("muster-demo-web:{port}"))?;
        let journal = Journal::default();
        let registry = format!("/services/{service}/");
        let observers = Observers::start(&journal, &endpoint, registry, file)?;
        Ok(Self {
            client: None,
            observers: Some(observers),
            containers: Vec::new(),
            started: BTreeSet::new(),
            image,
            proxy,
            muster,
            engine,
            journal,
            shutdown: shutdown.clone(),
            service,
            endpoint,
            work_dir,
        })
    }

    /// The command that a user can run to add a container.
    pub(crate) fn command_to_add(&self) -> String {
        let (service, image) = (&self.service, self.image.tag());
        let host = host_name(self.proxy);
        format!("docker run -d --label muster.route={host} --label SERVICE_NAME={service} {image}")
    }

    pub(crate) fn journal(&self) -> &Journal {
        &self.journal
    }

    pub(crate) fn shutdown(&self) -> &Shutdown {
        &self.shutdown
    }

    pub(crate) fn endpoint(&self) -> &str {
        &self.endpoint
    }

    pub(crate) fn work_dir(&self) -> &Path {
        self.work_dir.path()
    }

    /// The URL to open in a browser.
    pub(crate) fn url(&self) -> String {
        format!("http://{}:{}/", host_name(self.proxy), self.proxy.port())
    }

    /// The client, once started.
    pub(crate) fn client(&self) -> Option<&Client> {
        self.client.as_ref()
    }

    pub(crate) fn start_client(&mut self) {
        self.client = Some(Client::start(
            self.proxy,
            &host_name(self.proxy),
            &self.journal,
        ));
    }

    /// Starts containers until there are `count`.
    pub(crate) fn scale_to(&mut self, count: usize) -> Result<(), String> {
        let spec = Spec::of(self.image.tag())
            .label("SERVICE_NAME", &self.service)
            .label("muster.route", &host_name(self.proxy));
        while self.containers.len() < count {
            self.shutdown.check()?;
            let container = self.engine.try_start(&spec)?;
            self.started.insert(container.short_id().to_owned());
            self.containers.push(container);
        }
        Ok(())
    }

    /// Takes the oldest container off the list of those expected, to be killed or stopped.
    pub(crate) fn take_container(&mut self) -> Option<Container> {
        (!self.containers.is_empty()).then(|| self.containers.remove(0))
    }

    /// Short ids of the containers that should serve.
    pub(crate) fn expected(&self) -> BTreeSet<String> {
        self.containers
            .iter()
            .map(|container| container.short_id().to_owned())
            .collect()
    }

    /// Waits until registry, file and nginx have exactly the expected containers, ignoring those the demo did not
    /// start. On timeout the error names the part that differs.
    pub(crate) fn settle(&mut self) -> Result<(), String> {
        let expected = self.expected();
        let (journal, proxy, muster) = (self.journal.clone(), self.proxy, &mut self.muster);
        let ours = |named: &dyn Fn(&str) -> bool| -> BTreeSet<String> {
            let started = self.started.iter();
            started.filter(|id| named(id)).cloned().collect()
        };
        let what = "registry, file and nginx to agree";
        self.shutdown.wait_until(what, SETTLE_TIMEOUT, || {
            if let Some(status) = muster.exited() {
                return Ok(Err(format!(
                    "muster up exited: {status}\n{}",
                    muster.tail()
                )));
            }
            let registry = journal.registry();
            let registered = ours(&|id| registry.keys().any(|key| key.contains(id)));
            if registered != expected {
                return Err(format!(
                    "the store has {registered:?}, expected {expected:?}"
                ));
            }
            let file = journal.file();
            let served: BTreeSet<_> = addresses(&file).map(str::to_owned).collect();
            if served
                != registry
                    .values()
                    .filter_map(|record| address_of(record))
                    .collect()
            {
                return Err(format!("the file has {served:?}, the store {registry:?}"));
            }
            // Each nginx worker balances independently, so reaching all instances takes several rounds.
            let responding = web::instances_of(proxy, &host_name(proxy), 4 * registry.len())?;
            let responding = ours(&|id| responding.contains(id));
            if responding != expected {
                return Err(format!(
                    "nginx routes to {responding:?}, expected {expected:?}"
                ));
            }
            Ok(Ok(()))
        })
    }

    /// Stops `muster up` with SIGTERM. Fails unless it exits with 0 in time.
    pub(crate) fn stop_muster(&mut self) -> Result<(), String> {
        self.muster.signal(Signal::TERM);
        let ended = wait::try_until("muster up to exit after SIGTERM", SETTLE_TIMEOUT, || {
            self.muster
                .exited()
                .ok_or_else(|| "still running".to_owned())
        })?;
        if ended.success() {
            Ok(())
        } else {
            Err(format!("muster up exited: {ended}\n{}", self.muster.tail()))
        }
    }

    /// The last lines of muster's output.
    pub(crate) fn muster_tail(&self) -> String {
        self.muster.tail()
    }

    /// Stops the client and the observers before the servers shut down.
    pub(crate) fn stop_clients(&mut self) {
        self.client = None;
        self.observers = None;
    }
}

/// The host name of the demo's containers. The port tells two demos apart.
fn host_name(proxy: SocketAddr) -> String {
    format!("demo-{}.localhost", proxy.port())
}

/// Starts `muster up --proxy` with its folders in the work folder. Returns when nginx answers, with the path of its configuration.
fn start_muster(
    binary: &Path,
    work: &Path,
    endpoint: &str,
    proxy: SocketAddr,
    shutdown: &Shutdown,
) -> Result<(Process, PathBuf), String> {
    // An empty confdir keeps the demo from running the resources in /etc/confd.
    std::fs::create_dir_all(work.join("confd/conf.d"))
        .map_err(|cause| format!("create the confd folder: {cause}"))?;
    let mut command = Command::new(binary);
    command
        .arg("up")
        .arg("--data-dir")
        .arg(work.join("data"))
        .args(["--listen-client-urls", endpoint])
        .args(["--proxy", "nginx", "--proxy-listen", &proxy.to_string()])
        // Other containers on this machine may have labels for a front end.
        .args(["--routes", &host_name(proxy)])
        .arg("--confdir")
        .arg(work.join("confd"));
    if let Some(address) = host::engine_address() {
        command.arg("--docker-host").arg(address);
    }
    let mut command = host::with_parent_death_signal(&command);
    // A separate process group: the demo handles Ctrl-C and stops the client first.
    let mut process = Process::spawn("muster up", command.process_group(0));
    let file = shutdown.wait_until("muster up to be ready", SETTLE_TIMEOUT, || {
        if let Some(status) = process.exited() {
            return Ok(Err(format!(
                "muster up exited: {status}\n{}",
                process.tail()
            )));
        }
        http::get(proxy, "/").map_err(|_| process.tail())?;
        // Its status block has the line `proxy FILE STATE`.
        let file = |line: &String| {
            let (file, _) = line.strip_prefix("  proxy ")?.rsplit_once("  ")?;
            Some(Ok(PathBuf::from(file.trim())))
        };
        process
            .lines()
            .iter()
            .find_map(file)
            .ok_or_else(|| process.tail())
    })?;
    Ok((process, file))
}
