//! confd on muster's store beside consul-template on Consul. CPU and memory are those of the agent.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, Shutdown, SocketAddr};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use end_to_end::consul::Consul;
use end_to_end::haproxy::Haproxy;
use end_to_end::process::Process;
use end_to_end::{port, wait};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use store_proto::etcdserverpb::PutRequest;
use tokio::task::JoinSet;
use tokio::time::{interval, sleep};

use super::Run;
use super::agents::Files;
use super::changes::{STREAM_PERIOD, poll};
use crate::args::Args;
use crate::cluster::{Cluster, Store};
use crate::grpc::{Client, PUT};
use crate::report::{Figures, Metric};
use crate::{Result, load, usage};

const SERVICE_INSTANCES: usize = 20;
/// The kernel reports CPU time in steps of 10 ms, so this many changes give a resolution of a third of a millisecond.
const CHANGES: usize = 30;
/// Longer than the 100 ms that consul-template waits between two queries.
const PAUSE: Duration = Duration::from_millis(250);

/// Each service behind haproxy has two instances, and gets a third.
const PROXIED_SERVICES: usize = 100;

/// The limit of a transaction in Consul.
const OPERATIONS_MAX: usize = 64;

const DIALECT: &str = "{{range services}}{{if ne .Name \"consul\"}}backend {{.Name}}\n\
    {{range service .Name}}  server {{.ID}} {{.Address}}:{{.Port}}\n{{end}}{{end}}{{end}}";
const TERA: &str = "{% for name, instances in services(state='up') | group_by(attribute='name') %}backend {{ name }}\n\
    {% for instance in instances %}  server {{ instance.id }} {{ instance.hostport }}\n{% endfor %}{% endfor %}";

/// The agent and its template.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum,
)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Renderer {
    ConsulTemplate,
    /// muster with consul-template's template
    Dialect,
    /// muster with the same template in Tera
    Tera,
}

/// One file lists all instances. One instance is added at a time.
pub(super) async fn list(args: &Args, renderer: Renderer, count: usize) -> Result<Figures> {
    let mut registry = Registry::start(args, renderer).await?;
    let instance = |number: usize, service: usize| Instance {
        service,
        number,
        address: (Ipv4Addr::from((10 << 24) + number as u32), 80).into(),
    };
    let first = (0..count).map(|number| instance(number, number / SERVICE_INSTANCES));
    registry.add(first.collect()).await?;
    let folder = tempfile::tempdir_in(args.data_dir.canonicalize()?)?;
    let out = folder.path().join("out");
    fs::create_dir(&out)?;
    let mut files = Files::watch(&out)?;
    let resource = json!({"dest": out.join("0"), "quiet_min": "0s", "quiet_max": "0s"});
    let agent = registry.agent(args, renderer, folder.path(), "", resource)?;
    let rendered = files.wait_for(0, &instance(count - 1, 0).id()).await;
    rendered.map_err(|error| format!("no file was rendered: {error}\n{}", agent.tail()))?;
    sleep(4 * PAUSE).await;

    let (cpu, mut latencies) = (usage::cpu_seconds(agent.pid())?, Vec::new());
    for change in 0..CHANGES {
        let new = instance(count + change, change % (count / SERVICE_INSTANCES));
        let started = Instant::now();
        registry.add(vec![new]).await?;
        files.wait_for(0, &new.id()).await?;
        latencies.push(load::millis(started.elapsed()));
        sleep(PAUSE).await;
    }
    let cpu = usage::cpu_seconds(agent.pid())? - cpu;
    let mut figures = load::summarize(latencies)?;
    figures.extend([
        (Metric::ChangeMs, cpu * 1e3 / CHANGES as f64),
        (Metric::AllocatedMib, agent.anonymous_kib() as f64 / 1024.0),
    ]);
    Ok(figures)
}

/// Ten new instances a second reach a real haproxy. Both agents batch changes as they do by default.
pub(super) async fn haproxy(args: &Args, renderer: Renderer) -> Result<Figures> {
    let mut registry = Registry::start(args, renderer).await?;
    let [front, old, new] = [(); 3].map(|()| SocketAddr::from(([127, 0, 0, 1], port::free())));
    let instance = |number: usize, address| Instance {
        service: number % PROXIED_SERVICES,
        number,
        address,
    };
    let first = (0..2 * PROXIED_SERVICES).map(|number| instance(number, old));
    registry.add(first.collect()).await?;
    // The paths of Unix sockets must be short.
    let folder = tempfile::tempdir()?;
    let [file, socket] = ["haproxy.cfg", "admin"].map(|name| folder.path().join(name));
    let head = haproxy_head(&socket, [front, old, new]);
    fs::write(&file, &head)?;
    let _haproxy = Haproxy::start(&file);
    let master = Haproxy::master_socket(&file);
    let mut resource = json!({"dest": file});
    resource["reload"] = match renderer {
        Renderer::ConsulTemplate => format!("kill -USR2 {}", master_state(&master)?.0).into(),
        _ => json!({"driver": "haproxy_runtime", "socket": socket, "master": master}),
    };
    let agent = registry.agent(args, renderer, folder.path(), &head, resource)?;
    let served = poll(front, instance(0, old).service(), "old").await?;
    served.map_err(|error| format!("{error}\n{}", agent.tail()))?;
    sleep(8 * PAUSE).await;

    let reloads = master_state(&master)?.1;
    let (mut ticks, mut polls) = (interval(STREAM_PERIOD), Vec::new());
    for change in 0..PROXIED_SERVICES {
        ticks.tick().await;
        let added = instance(2 * PROXIED_SERVICES + change, new);
        polls.push(poll(front, added.service(), "new"));
        registry.add(vec![added]).await?;
    }
    let mut latencies = Vec::new();
    for served in polls {
        latencies.push(served.await??);
    }
    let mut figures = load::summarize(latencies)?;
    figures.insert(
        Metric::Reloads,
        f64::from(master_state(&master)?.1 - reloads),
    );
    Ok(figures)
}

/// The `Host` header selects the backend. haproxy itself answers for the instances.
fn haproxy_head(socket: &Path, [front, old, new]: [SocketAddr; 3]) -> String {
    let answer = |body, address| {
        format!(
            "frontend {body}\n  bind {address}\n  http-request return status 200 content-type text/plain string {body}\n"
        )
    };
    format!(
        "global\n  maxconn 1000\n  stats socket {} level admin\n\
         defaults\n  mode http\n  balance roundrobin\n  timeout connect 5s\n  timeout client 5s\n  timeout server 5s\n\
         frontend front\n  bind {front}\n  use_backend %[req.hdr(host)]\n{}{}",
        socket.display(),
        answer("old", old),
        answer("new", new),
    )
}

/// The PID of haproxy's master, and its number of reloads.
fn master_state(socket: &Path) -> Result<(u32, u32)> {
    let ask = || -> Result<(u32, u32)> {
        let (mut stream, mut answer) = (UnixStream::connect(socket)?, String::new());
        stream.write_all(b"show proc\n")?;
        stream.shutdown(Shutdown::Write)?;
        stream.read_to_string(&mut answer)?;
        let line = answer.lines().nth(1).unwrap_or_default();
        match line.split_whitespace().collect::<Vec<_>>()[..] {
            [pid, "master", reloads, ..] => Ok((pid.parse()?, reloads.parse()?)),
            _ => Err(answer.as_str().into()),
        }
    };
    // The master does not answer during a reload.
    let probe = || ask().map_err(|error| error.to_string());
    Ok(wait::until("haproxy's master", wait::LONG, probe))
}

#[derive(Clone, Copy)]
struct Instance {
    service: usize,
    number: usize,
    address: SocketAddr,
}

impl Instance {
    fn service(self) -> String {
        format!("s{:04}", self.service)
    }

    fn id(self) -> String {
        format!("i{:06}", self.number)
    }

    fn record(self) -> PutRequest {
        let (name, id, address) = (self.service(), self.id(), self.address.ip());
        let record = json!({
            "version": 1, "id": id, "instance": id, "name": name, "node": "n", "state": "up",
            "address": address, "addresses": [{"address": address, "family": "ipv4"}], "port": self.address.port(),
            "proto": "tcp", "port_name": "80", "weight": 100, "priority": 10, "tags": [], "meta": {},
            "updated_at": "2026-01-01T00:00:00.000Z",
        });
        PutRequest {
            key: format!("/services/{name}/{id}").into(),
            value: record.to_string().into(),
            ..Default::default()
        }
    }

    fn consul_operation(self) -> Value {
        let service = json!({"ID": self.id(), "Service": self.service(), "Address": self.address.ip(), "Port": self.address.port()});
        json!({"Service": {"Verb": "set", "Node": "n", "Service": service}})
    }
}

enum Registry {
    Consul(Consul),
    Store(Box<Cluster>, Client),
}

impl Registry {
    async fn start(args: &Args, renderer: Renderer) -> Result<Self> {
        fs::create_dir_all(&args.data_dir)?;
        if renderer == Renderer::ConsulTemplate {
            // consul-template opens a connection for each service.
            let consul = Consul::with_flags(&[
                "-log-level=err",
                "-hcl=limits { http_max_conns_per_client = 10000 }",
            ]);
            consul.put(
                "/v1/catalog/register",
                r#"{"Node": "n", "Address": "10.255.0.1"}"#,
            );
            return Ok(Self::Consul(consul));
        }
        let store = Store::Muster;
        let cluster = Cluster::start(Run { args, store }, 1).await?;
        let client = Client::connect(cluster.address()).await?;
        Ok(Self::Store(Box::new(cluster), client))
    }

    async fn add(&mut self, instances: Vec<Instance>) -> Result<()> {
        for part in instances.chunks(OPERATIONS_MAX) {
            match self {
                Self::Consul(consul) => {
                    let operations: Value = part.iter().map(|one| one.consul_operation()).collect();
                    consul.put("/v1/txn", &operations.to_string());
                }
                Self::Store(_, client) => {
                    let mut puts = JoinSet::new();
                    for instance in part {
                        let (mut client, record) = (client.clone(), instance.record());
                        puts.spawn_local(async move { client.call::<()>(PUT, &record).await });
                    }
                    puts.join_all().await.into_iter().collect::<Result<()>>()?;
                }
            }
        }
        Ok(())
    }

    /// Starts the agent on a template that begins with `head`. consul-template takes only `dest` and the command in `reload`
    /// from the resource.
    fn agent(
        &self,
        args: &Args,
        renderer: Renderer,
        folder: &Path,
        head: &str,
        mut resource: Value,
    ) -> Result<Process> {
        let (src, body) = match renderer {
            Renderer::Tera => ("list.tera", TERA),
            _ => ("list.ctmpl", DIALECT),
        };
        let template = folder.join("confd/templates").join(src);
        for name in ["confd/templates", "confd/conf.d"] {
            fs::create_dir_all(folder.join(name))?;
        }
        fs::write(&template, [head, body].concat())?;
        let mut command = match self {
            Self::Consul(consul) => {
                let parts = [
                    template.to_str(),
                    resource["dest"].as_str(),
                    resource["reload"].as_str(),
                ];
                let parts: Vec<_> = parts.into_iter().flatten().collect();
                let mut command = Command::new(&args.consul_template);
                command.arg(format!("-consul-addr={}", consul.address()));
                command.args(["-template", &parts.join(":")]);
                command
            }
            Self::Store(cluster, _) => {
                (resource["src"], resource["keys"]) = (src.into(), json!(["/services/"]));
                if renderer == Renderer::Dialect {
                    resource["engine"] = "consul-template".into();
                }
                fs::write(folder.join("confd/conf.d/list.yaml"), resource.to_string())?;
                let store = Store::Muster;
                let mut command = cluster.agent(Run { args, store }, "confd");
                command
                    .args(["--watch", "--confdir"])
                    .arg(folder.join("confd"));
                command.arg("--state-dir").arg(folder.join("state"));
                command
            }
        };
        Ok(Process::spawn("the agent", &mut command))
    }
}
