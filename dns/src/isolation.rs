//! Tells whether a client is on a container network without a way out (`docker network create --internal`). Forwarding
//! its queries would be such a way. Only the engine knows this about a bridge of Docker's; Podman turns off IP
//! forwarding on the bridge.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use engine_client::{Client, within};
use ipnet::IpNet;
use parking_lot::Mutex;

use crate::host::{Bridge, Host};

/// 1 s for the engine's list of networks, well below a client's timeout.
const ENGINE_TIMEOUT: Duration = Duration::from_secs(1);
/// 5 s before an engine that failed is asked again.
const ENGINE_RETRY: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(crate) struct Isolation {
    /// The engine's address, as in `DOCKER_HOST`.
    engine: String,
    known: Mutex<Known>,
    /// When the engine last failed. Held while it is asked, so that one request serves all waiting queries.
    failed_at: tokio::sync::Mutex<Option<Instant>>,
}

#[derive(Debug, Default)]
struct Known {
    bridges: Vec<Bridge>,
    /// Whether a bridge is closed, by interface index. A network cannot change this setting.
    is_closed: BTreeMap<u32, bool>,
}

impl Isolation {
    pub(crate) fn new(engine: String) -> Self {
        Self {
            engine,
            known: Mutex::default(),
            failed_at: tokio::sync::Mutex::default(),
        }
    }

    /// Applies the host's current bridges.
    pub(crate) fn update(&self, host: &Host) {
        let mut known = self.known.lock();
        known.bridges.clone_from(&host.bridges);
        known
            .is_closed
            .retain(|index, _| host.bridges.iter().any(|bridge| bridge.index == *index));
    }

    /// Whether queries that `client` sends to the address `server` must not leave this host.
    pub(crate) async fn is_closed(&self, client: IpAddr, server: IpAddr) -> bool {
        let Some(bridge) = self.bridge_of(client) else {
            return false;
        };
        let verdict = || self.known.lock().is_closed.get(&bridge.index).copied();
        if let Some(is_closed) = verdict() {
            return is_closed;
        }
        let mut failed_at = self.failed_at.lock().await;
        if verdict().is_none() && failed_at.is_none_or(|at| at.elapsed() >= ENGINE_RETRY) {
            match self.internal_networks().await {
                Ok(networks) => {
                    let is_closed = networks
                        .iter()
                        .find(|(network, _)| network.contains(&client));
                    if let Some((_, is_closed)) = is_closed {
                        self.decide(&bridge, *is_closed);
                    }
                }
                Err(reason) if failed_at.is_none() && bridge.is_dockers() => tracing::warn!(
                    "cannot ask the engine which networks are internal: {reason}; a container that asks its own \
                     gateway gets no outside names. Set --docker-host, or point the containers at 172.17.0.1"
                ),
                Err(_) => {}
            }
            *failed_at = verdict().is_none().then(Instant::now);
        }
        // A container of a closed network has no route to any other address of this host.
        verdict().unwrap_or_else(|| {
            bridge.is_closed_by_podman()
                || (bridge.is_dockers() && bridge.network.contains(&server))
        })
    }

    fn decide(&self, bridge: &Bridge, is_closed: bool) {
        if is_closed {
            tracing::warn!(
                "refusing outside names to {}: it is an internal network",
                bridge.network
            );
        }
        self.known.lock().is_closed.insert(bridge.index, is_closed);
    }

    /// The bridge of a container. A network may have been replaced by one with the same addresses since the last poll.
    fn bridge_of(&self, client: IpAddr) -> Option<Bridge> {
        let find = || {
            self.known
                .lock()
                .bridges
                .iter()
                .find(|bridge| bridge.network.contains(&client))
                .cloned()
        };
        if !find()?.exists()
            && let Ok(host) = Host::read()
        {
            self.update(&host);
        }
        find().filter(|bridge| bridge.network.addr() != client)
    }

    /// The subnets of the engine's networks, each with whether it is internal (Docker Engine API, "List networks").
    async fn internal_networks(&self) -> Result<Vec<(IpNet, bool)>, String> {
        let address = self.engine.replacen("tcp://", "http://", 1);
        let target = http_client::target(&address, "http", 2375).map_err(|error| error.problem)?;
        let client = Client::plain(&target);
        let listed = within(ENGINE_TIMEOUT, client.library.list_networks(None)).await;
        let networks = listed.map_err(|error| engine_client::reason(&error))?;
        let subnets = networks.into_iter().flat_map(|network| {
            let is_internal = network.internal == Some(true);
            let configs = network
                .ipam
                .and_then(|ipam| ipam.config)
                .unwrap_or_default();
            configs
                .into_iter()
                .filter_map(move |config| Some((config.subnet?.parse().ok()?, is_internal)))
        });
        Ok(subnets.collect())
    }
}
