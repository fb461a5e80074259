//! muster's agents on either store. CPU and memory are those of the agent.

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use end_to_end::fake_engine::{self, FakeEngine};
use end_to_end::port;
use end_to_end::process::Process;
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use serde_json::json;
use store_proto::etcdserverpb::{PutRequest, WatchResponse};
use tokio::io::AsyncReadExt;
use tokio::net::UdpSocket;
use tokio::net::unix::pipe::Receiver;
use tokio::time::timeout;

use super::requests::{fill, put_request};
use super::{Run, streams};
use crate::cluster::Cluster;
use crate::grpc::{Client, PUT};
use crate::proxy::registration;
use crate::report::{Figures, Metric};
use crate::{Result, load, usage};

/// The usual number of resources, containers, routes and DNS names.
const COUNT: usize = 1_000;
const TIMEOUT: Duration = Duration::from_secs(60);

/// Each resource renders ten keys. One key changes at a time.
pub(super) async fn confd(run: Run<'_>) -> Result<Figures> {
    let (cluster, count) = (Cluster::start(run, 1).await?, run.scaled(COUNT));
    fill(&cluster, 10 * count).await?;
    let prefixes: Vec<_> = (0..count)
        .map(|resource| format!("/bench/{resource:07}"))
        .collect();
    let template = "{{range gets \"/*\"}}{{.Value}}\n{{end}}";
    let (agent, mut files) =
        start_confd(run, &cluster, ("values.tmpl", template), &prefixes).await?;
    let (mut writer, mut change) = (Client::connect(cluster.address()).await?, 0);
    let client = async move || {
        change += 1;
        let (resource, value) = (change % count, format!("{change:0256}"));
        let request = PutRequest {
            value: value.clone().into(),
            ..put_request(10 * resource)
        };
        writer.call::<()>(PUT, &request).await?;
        files.wait_for(resource, &value).await
    };
    load::timed(run, &agent, [client]).await
}

/// One file lists all routes. One instance changes its address at a time.
pub(super) async fn routes(run: Run<'_>) -> Result<Figures> {
    let cluster = Cluster::start(run, 1).await?;
    let mut services = Services::register(&cluster, run.scaled(COUNT)).await?;
    let template = "{% for route in routes(enforces='internal') %}{{ route.host }} {{ route.instances[0].hostport }}\n{% endfor %}";
    let (agent, mut files) =
        start_confd(run, &cluster, ("routes.tera", template), &["/".to_owned()]).await?;
    let client = async move || {
        let (name, address) = services.change_next().await?;
        files.wait_for(0, &format!("{name}.test {address}:")).await
    };
    load::timed(run, &agent, [client]).await
}

/// One instance changes its address at a time, and its name is queried until the answer has the new one.
pub(super) async fn dns(run: Run<'_>) -> Result<Figures> {
    let cluster = Cluster::start(run, 1).await?;
    let mut services = Services::register(&cluster, run.scaled(COUNT)).await?;
    let listen = format!("127.0.0.1:{}", port::free());
    let mut agent = Process::spawn(
        "dns",
        cluster
            .agent(run, "dns")
            .args(["--forward=off", "--listen", &listen]),
    );
    agent.wait_line(&listen, TIMEOUT);
    let socket = UdpSocket::bind("127.0.0.1:0").await?;
    socket.connect(listen).await?;
    let client = async move || {
        let (name, address) = services.change_next().await?;
        // A header with one question, then the name, type A and class IN (RFC 1035, 4.1).
        let query =
            format!("\0\0\0\0\0\x01\0\0\0\0\0\0\x06{name}\x06muster\x08internal\0\0\x01\0\x01");
        let mut response = Vec::with_capacity(512);
        while !response.ends_with(&address.octets()) {
            response.clear();
            socket.send(query.as_bytes()).await?;
            socket.recv_buf(&mut response).await?;
        }
        Ok(())
    };
    load::timed(run, &agent, [client]).await
}

/// Services with one instance and one route each.
struct Services {
    writer: Client,
    count: usize,
    changes: usize,
}

impl Services {
    async fn register(cluster: &Cluster, count: usize) -> Result<Self> {
        let mut services = Self {
            writer: Client::connect(cluster.address()).await?,
            count,
            changes: 0,
        };
        for _ in 0..count {
            services.change_next().await?;
        }
        Ok(services)
    }

    /// Gives the next service a new address; returns its name of six characters and that address.
    async fn change_next(&mut self) -> Result<(String, Ipv4Addr)> {
        self.changes += 1;
        let name = format!("s{:05}", self.changes % self.count);
        let address = Ipv4Addr::from((10 << 24) + self.changes as u32);
        let request = registration(&name, &format!("{name}.test"), (address, 80).into());
        self.writer.call::<()>(PUT, &request).await?;
        Ok((name, address))
    }
}

/// Starts confd with one resource per prefix, without quiet period, check or reload, and waits for all files.
pub(super) async fn start_confd(
    run: Run<'_>,
    cluster: &Cluster,
    (src, template): (&str, &str),
    prefixes: &[String],
) -> Result<(Process, Files)> {
    let [confdir, out, state] = ["confd", "out", "state"].map(|name| cluster.folder().join(name));
    for folder in [&confdir.join("conf.d"), &confdir.join("templates"), &out] {
        fs::create_dir_all(folder)?;
    }
    fs::write(confdir.join("templates").join(src), template)?;
    for (resource, prefix) in prefixes.iter().enumerate() {
        let dest = out.join(resource.to_string());
        let text = json!({"src": src, "dest": dest, "prefix": prefix, "keys": ["/"], "quiet_min": "0s", "quiet_max": "0s"});
        fs::write(
            confdir.join(format!("conf.d/r{resource}.yaml")),
            text.to_string(),
        )?;
    }
    let mut files = Files::watch(&out)?;
    let mut command = cluster.agent(run, "confd");
    command.args(["--watch", "--confdir"]).arg(confdir);
    let agent = Process::spawn("confd", command.arg("--state-dir").arg(state));
    for resource in 0..prefixes.len() {
        let rendered = files.wait_for(resource, "").await;
        rendered.map_err(|error| {
            format!("confd did not render its files: {error}\n{}", agent.tail())
        })?;
    }
    Ok((agent, files))
}

/// The files that confd renders, named by the number of their resource.
pub(super) struct Files {
    folder: PathBuf,
    changes: Receiver,
}

impl Files {
    pub(super) fn watch(folder: &Path) -> Result<Self> {
        let changes = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
        inotify::add_watch(&changes, folder, WatchFlags::MOVED_TO)?;
        Ok(Self {
            folder: folder.to_owned(),
            changes: Receiver::from_owned_fd_unchecked(changes)?,
        })
    }

    pub(super) async fn wait_for(&mut self, resource: usize, part: &str) -> Result<()> {
        let file = self.folder.join(resource.to_string());
        while !fs::read_to_string(&file).is_ok_and(|text| text.contains(part)) {
            timeout(TIMEOUT, self.changes.read(&mut [0; 1024])).await??;
        }
        Ok(())
    }
}

/// The engine is a mock, because a small machine cannot run a thousand containers. Agent and store are real.
pub(super) async fn registrator(run: Run<'_>) -> Result<Figures> {
    let engine = FakeEngine::start();
    let figures = register_all(run, &engine).await;
    // The mock owns a runtime, which must not be dropped inside another.
    tokio::task::spawn_blocking(|| drop(engine)).await?;
    figures
}

async fn register_all(run: Run<'_>, engine: &FakeEngine) -> Result<Figures> {
    let cluster = Cluster::start(run, 1).await?;
    for number in 0..run.scaled(COUNT) {
        engine.put(container(number));
    }
    let mut client = Client::connect(cluster.address()).await?;
    let mut services = streams::watch(&mut client, "/services/".to_owned(), "/services0").await?;
    let mut command = cluster.agent(run, "registrator");
    command.args([
        "--internal",
        "--ttl=60",
        "--node=bench",
        "--docker-host",
        &engine.address(),
    ]);
    let started = Instant::now();
    let agent = Process::spawn("registrator", &mut command);
    let mut keys = BTreeSet::new();
    while keys.len() < run.scaled(COUNT) {
        let response: WatchResponse = timeout(TIMEOUT, services.receive()).await??;
        keys.extend(
            response
                .events
                .into_iter()
                .filter_map(|event| Some(event.kv?.key)),
        );
    }
    Ok([
        (Metric::StartMs, load::millis(started.elapsed())),
        (Metric::ResidentMib, usage::resident_mib(&agent)),
    ]
    .into())
}

pub(super) fn address(container: usize) -> String {
    format!("10.9.{}.{}", container / 250, container % 250 + 1)
}

/// A container with the labels of a Compose project.
pub(super) fn container(number: usize) -> serde_json::Value {
    let (id, name) = (format!("{number:012x}{:052x}", 0), format!("shop-{number}"));
    let mut container = fake_engine::container(&id, &name, &address(number), None);
    container["Config"]["Labels"] = json!({
        "SERVICE_NAME": "shop",
        "SERVICE_TAGS": "blue,eu",
        "com.docker.compose.project": "shop",
        "com.docker.compose.service": name,
        "com.docker.compose.container-number": "1",
        "com.docker.compose.config-hash": id,
        "com.docker.compose.project.working_dir": "/srv/shop",
        "com.docker.compose.version": "2.40.0",
    });
    container
}
