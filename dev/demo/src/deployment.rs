//! Owns everything the demo creates: work folder, `muster up --proxy`, containers, observers and client. Field order is
//! drop order: clients stop before servers.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::path::Path;

use parts::docker::{Container, Engine, Image, Spec};
use parts::web;

use crate::client::Client;
use crate::host::{self, PortLock};
use crate::journal::{Journal, address_of, addresses};
use crate::muster_up::MusterUp;
use crate::observers::Observers;
use crate::shutdown::{STEP_TIMEOUT, Shutdown};

/// Default ports, used if free because users type them by hand.
const PROXY_PORT: u16 = 8080;
const STORE_PORT: u16 = 2379;

pub(crate) struct Deployment {
    client: Option<Client>,
    observers: Option<Observers>,
    containers: Vec<Container>,
    /// Short ids of all containers that were started, also of those that are gone.
    started: BTreeSet<String>,
    image: Image,
    proxy: SocketAddr,
    muster: MusterUp,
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
        let mut muster =
            MusterUp::spawn(muster, work_dir.path(), &endpoint, proxy, &host_name(proxy))?;
        let file = muster.wait_ready(proxy, shutdown)?;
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
        let own = |named: &dyn Fn(&str) -> bool| -> BTreeSet<String> {
            let started = self.started.iter();
            started.filter(|id| named(id)).cloned().collect()
        };
        let what = "registry, file and nginx to agree";
        self.shutdown.wait_until(what, STEP_TIMEOUT, || {
            if let Err(reason) = muster.check_running() {
                return Ok(Err(reason));
            }
            let registry = journal.registry();
            let registered = own(&|id| registry.keys().any(|key| key.contains(id)));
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
            let responding = own(&|id| responding.contains(id));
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
        self.muster.stop()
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
