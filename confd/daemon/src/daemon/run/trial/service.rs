//! Finds the service that a change restarts, and tells when it takes connections again.
//! A restart returns when the process exists, which is long before most programs listen.

use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use catalog::change::Restarts;
use confd_decide::change::Readiness;
use confd_decide::child::{SIGNAL_SURVIVAL, Settings};
use confd_decide::reload::{DockerAction, Driver};
use confd_decide::resource::Resource;
use confd_deliver::drivers;
use confd_templates::render::redact::Secrets;
use futures::future::join_all;
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::daemon::run::services;
use crate::system::listeners;

/// Between two looks at the service. Each reads the kernel's socket table, or asks the engine.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// The same if a look also runs a verification. By then, a server that reloads in the background has its new workers.
const VERIFY_INTERVAL: Duration = Duration::from_millis(400);
/// Between two connections to a container that has accepted one. More would fill the listen queue of a busy program, which then
/// loses its clients' connections.
pub(super) const RECONNECT_INTERVAL: Duration = Duration::from_secs(1);
/// A container on this host accepts or refuses at once. It is silent if confd has no way to it, or while its network comes up.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// A port that hardly any container serves. Its refusal shows that confd has a way to the container.
const UNUSED_PORT: u16 = 9;
/// An engine is slow while it starts containers.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(20);
const SILENT_ENGINE: &str = "Docker does not answer";

#[derive(Debug, Clone, Default)]
pub(in crate::daemon::run) struct Service {
    pub(super) restarts: Restarts,
    /// The time before the first look, in which a program that exits at the reload signal may still listen.
    pub(super) lag: Duration,
    /// The `--exec` service was listening before the change.
    was_listening: bool,
    /// The ports that were open beside confd. A registered port that was closed need not open.
    open: BTreeSet<u16>,
    /// The resources with a verification, each with the secrets that its errors may quote.
    verified: Vec<(Arc<Resource>, Secrets)>,
    /// For each driver `docker`: its label and engine, and the ids of the containers that ran.
    labelled: BTreeSet<(String, String, Vec<String>)>,
    /// The ids of those that answered confd before the change.
    reached: BTreeSet<String>,
}

/// Of several ports, the greatest counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Answer {
    Refused,
    Silent,
    Accepted,
}

impl Service {
    /// The service of these resources, before it gets the change. Fails if its containers are unknown, because they would
    /// restart in traffic.
    pub(super) async fn find(
        resources: &[&Resource],
        child: Option<&Settings>,
    ) -> Result<Self, String> {
        let (mut service, mut restarts_here) = (Self::default(), false);
        for resource in resources {
            restarts_here |= match (&resource.reload, &resource.reload_cmd) {
                (
                    Some(Driver::Docker {
                        label,
                        action,
                        host,
                    }),
                    _,
                ) => {
                    let running = drivers::inspect(label, host, ENGINE_TIMEOUT).await;
                    let running = running.ok_or_else(|| {
                        format!(
                            "{}: {SILENT_ENGINE} at {}",
                            resource.dest.display(),
                            host.trim_start_matches("unix://")
                        )
                    })?;
                    service.reached.extend(reached(&running).await);
                    let ids = Vec::from_iter(
                        running
                            .iter()
                            .filter_map(|one| one["Id"].as_str().map(str::to_owned)),
                    );
                    service.restarts.containers.extend(
                        ids.iter()
                            .filter(|_| *action == DockerAction::Restart)
                            .cloned(),
                    );
                    service.labelled.insert((label.clone(), host.clone(), ids));
                    false
                }
                (Some(Driver::Systemd { action, .. }), _) => action != "reload",
                (Some(_), _) => false,
                (None, Some(_)) => true,
                // A program without a handler exits at the reload signal, and is started again.
                (None, None) => child.is_some(),
            };
        }
        if !restarts_here {
            return Ok(service);
        }
        let urls = resources
            .iter()
            .flat_map(|one| one.verify_url.iter().chain(&one.verify_hash));
        let mut ports = child
            .map(|_| listeners::of_descendants())
            .unwrap_or_default();
        service.was_listening = !ports.is_empty();
        if service.was_listening && child.is_some_and(|child| child.reload_signal.is_some()) {
            service.lag = SIGNAL_SURVIVAL;
        }
        ports.extend(
            urls.filter_map(|url| Some(url.parse::<hyper::Uri>().ok()?.port_u16().unwrap_or(80))),
        );
        let container = listeners::container();
        if container.is_some() || !ports.is_empty() {
            service.open = listeners::all();
            service.restarts.addresses.extend(
                if_addrs::get_if_addrs()
                    .unwrap_or_default()
                    .iter()
                    .map(if_addrs::Interface::ip),
            );
        }
        service.restarts.ports = if place::here("").is_container {
            service.open.clone()
        } else {
            ports
        };
        service.restarts.containers.extend(container);
        Ok(service)
    }

    /// Repeats this resource's verification at each look.
    pub(super) fn verify(&mut self, resource: Arc<Resource>, secrets: Secrets) {
        self.verified.push((resource, secrets));
        self.lag = self.lag.max(VERIFY_INTERVAL);
    }

    pub(super) fn interval(&self) -> Duration {
        if self.verified.is_empty() {
            PROBE_INTERVAL
        } else {
            VERIFY_INTERVAL
        }
    }

    /// `ports` are those of the service's records. Without `connects`, a container only has to run.
    pub(super) async fn readiness(
        &self,
        ports: &BTreeSet<u16>,
        (is_returning, connects): (bool, bool),
    ) -> Readiness {
        if !self.open.is_disjoint(ports)
            && let Some(port) = (&self.open & ports).difference(&listeners::all()).next()
        {
            return Readiness::Waiting(format!("nothing listens on port {port}"));
        }
        if self.was_listening && listeners::of_descendants().is_empty() {
            return Readiness::Waiting("the --exec service listens on no port".to_owned());
        }
        for (label, host, ids) in &self.labelled {
            let Some(running) = drivers::inspect(label, host, ENGINE_TIMEOUT).await else {
                return Readiness::Waiting(SILENT_ENGINE.to_owned());
            };
            if running.len() < ids.len() {
                // The driver reaches only running containers, so it cannot bring back one that the values have ended.
                if is_returning {
                    drivers::start(ids, host).await;
                }
                return Readiness::Dead(format!("a container with the label {label} has exited"));
            }
            for container in running.iter().filter(|_| connects) {
                let was_reached = container["Id"]
                    .as_str()
                    .is_some_and(|id| self.reached.contains(id));
                let lack = match connect(container, ports).await {
                    Some(Answer::Refused) => "refuses connections",
                    Some(Answer::Silent) if was_reached => "does not answer",
                    _ => continue,
                };
                return Readiness::Waiting(format!("a container with the label {label} {lack}"));
            }
        }
        for (resource, secrets) in self.verified.iter().filter(|_| !is_returning) {
            if let Err(fault) = services::verify_again(resource).await {
                return Readiness::Failing(catalog::agent::line(
                    &secrets.redact_values(&fault.message),
                ));
            }
        }
        Readiness::Ready
    }
}

/// The ids of the containers that confd has a way to.
async fn reached(containers: &[Value]) -> Vec<String> {
    let ports = BTreeSet::from([UNUSED_PORT]);
    let answers = join_all(containers.iter().map(|one| connect(one, &ports))).await;
    (containers.iter().zip(answers))
        .filter(|(_, answer)| matches!(answer, Some(Answer::Accepted | Answer::Refused)))
        .filter_map(|(one, _)| one["Id"].as_str().map(str::to_owned))
        .collect()
}

/// `None` without an address or a port.
async fn connect(container: &Value, ports: &BTreeSet<u16>) -> Option<Answer> {
    let mut networks = container["NetworkSettings"]["Networks"]
        .as_object()?
        .values();
    let address = networks.find_map(|one| one["IPAddress"].as_str()?.parse::<IpAddr>().ok())?;
    let ask = |port: &u16| timeout(CONNECT_TIMEOUT, TcpStream::connect((address, *port)));
    let results = join_all(ports.iter().map(ask)).await.into_iter();
    let answers = results.map(|result| match result {
        Ok(Ok(_)) => Answer::Accepted,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Answer::Refused,
        _ => Answer::Silent,
    });
    answers.max()
}
