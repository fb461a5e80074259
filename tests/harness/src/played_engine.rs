//! A mock engine on a [`Host`], whose containers answer requests: one web server listens on all their addresses.

use std::net::Ipv4Addr;

use serde_json::{Value, json};

use crate::fake_engine::{self, FakeEngine};
use crate::host::Host;
use crate::process::Process;
use crate::programs;

/// The bridge's address, as Docker chooses it on every host.
const BRIDGE: Ipv4Addr = Ipv4Addr::new(172, 17, 0, 1);

pub struct PlayedEngine {
    /// Further labels of the containers that start from now on.
    pub labels: Value,
    /// Their exposed ports besides 8080. Nothing listens there. Such a container has no route, and its services are `NAME-PORT`.
    pub further_ports: Vec<u16>,
    engine: FakeEngine,
    /// Makes the ids of its containers differ from those of other hosts.
    host_address: u32,
    started: u32,
    _server: Process,
}

impl PlayedEngine {
    /// Becomes the host's engine. Its containers answer with the host's name as their instance.
    #[must_use]
    pub fn start(host: &mut Host) -> Self {
        host.run("ip link add docker0 up type bridge");
        host.run(&format!("ip address add {BRIDGE}/16 dev docker0"));
        host.run("ip route add local 172.17.0.0/16 dev lo");
        let server = host.spawn(&format!("'{}'", programs::demo_web().display()));
        let engine = FakeEngine::start();
        engine.report_name(&host.name);
        host.engine = engine.address();
        Self {
            labels: json!({}),
            further_ports: Vec::new(),
            engine,
            host_address: host.address.into(),
            started: 0,
            _server: server,
        }
    }

    /// Starts a container of this service, with the route `SERVICE.test` and no published port.
    pub fn run(&mut self, service: &str) {
        self.started += 1;
        self.restart(service, self.started);
    }

    /// Starts the container with this number again. The first has the number 1.
    pub fn restart(&self, service: &str, number: u32) {
        let mut labels = self.labels.clone();
        if self.further_ports.is_empty() {
            labels["muster.name"] = service.into();
            labels["muster.route"] = format!("{service}.test").into();
        } else {
            labels["SERVICE_NAME"] = service.into();
        }
        self.put(&format!("{service}-{number}"), "web:1", labels, number);
    }

    /// Starts a container of a Compose project that only its image names. Without a project, it is one of `docker run`.
    pub fn run_unnamed(&mut self, project: &str, image: &str) {
        self.started += 1;
        self.restart_unnamed(project, image, self.started);
    }

    /// Like [`Self::restart`], for a container of [`Self::run_unnamed`].
    pub fn restart_unnamed(&self, project: &str, image: &str, number: u32) {
        let mut labels = self.labels.clone();
        if project.is_empty() {
            return self.put(&format!("{image}-{number}"), image, labels, number);
        }
        labels["com.docker.compose.project"] = project.into();
        labels["com.docker.compose.service"] = image.into();
        self.put(&format!("{project}-{image}-1"), image, labels, number);
    }

    fn put(&self, name: &str, image: &str, labels: Value, number: u32) {
        let id = self.id(number);
        let address = Ipv4Addr::from(u32::from(BRIDGE) + number).to_string();
        let mut container = fake_engine::container(&id, name, &address, None);
        container["Config"]["Image"] = image.into();
        container["Config"]["Labels"] = labels;
        container["Config"]["ExposedPorts"] = json!({"8080/tcp": {}});
        container["NetworkSettings"]["Ports"] = json!({"8080/tcp": null});
        for port in self.further_ports.iter().map(|port| format!("{port}/tcp")) {
            container["Config"]["ExposedPorts"][&port] = json!({});
            container["NetworkSettings"]["Ports"][&port] = Value::Null;
        }
        self.engine.put(container);
        self.engine.emit_action("start", &id);
    }

    /// Stops the container, and keeps it.
    pub fn stop(&self, number: u32) {
        let id = self.id(number);
        let mut container = fake_engine::container(&id, &id, "", None);
        container["State"]["Running"] = false.into();
        container["State"]["Status"] = "exited".into();
        self.engine.put(container);
        self.engine.emit_action("die", &id);
    }

    pub fn remove(&self, number: u32) {
        self.engine.remove(&self.id(number));
        self.engine.emit_action("destroy", &self.id(number));
    }

    fn id(&self, number: u32) -> String {
        format!("{number:04x}{:08x}{:052x}", self.host_address, 0)
    }
}
