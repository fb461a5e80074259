//! [pure] A project as `docker compose config` prints it. Compose has already merged its files, replaced its
//! variables and expanded the short forms.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use serde::Deserialize;
use serde_json::Value;

use super::test_request::TestRequest;

/// Mounts that are often writable and hold no data, by the end of their source.
pub(super) const NOT_DATA: [&str; 3] = [".sock", "/etc/localtime", "/etc/timezone"];
/// Compose drops a `monitor` of `0s`, so a span too short for one observation stands for it.
const MONITOR_MIN: Duration = Duration::from_millis(250);

#[derive(Debug, Deserialize)]
pub(crate) struct Project {
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) services: BTreeMap<String, Service>,
    #[serde(default)]
    networks: BTreeMap<String, Value>,
    /// `COMPOSE_COMPATIBILITY`, with which Compose joins the parts of a name with `_`. Read only if an image's name needs it.
    #[serde(skip)]
    pub(crate) has_old_names: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Service {
    pub(crate) image: Option<String>,
    pub(crate) build: Option<Value>,
    pub(crate) command: Option<Vec<String>>,
    pub(crate) entrypoint: Option<Vec<String>>,
    pub(crate) provider: Option<Value>,
    pub(crate) pull_policy: String,
    pub(crate) container_name: Option<String>,
    pub(crate) labels: BTreeMap<String, String>,
    /// Compose adds the services of `links`, `volumes_from` and shared namespaces.
    pub(crate) depends_on: BTreeMap<String, Dependency>,
    pub(crate) post_start: Vec<Value>,
    pub(crate) expose: Vec<String>,
    environment: BTreeMap<String, Option<String>>,
    deploy: Value,
    scale: Option<usize>,
    ports: Vec<Value>,
    volumes: Vec<Value>,
    volumes_from: Vec<String>,
    tmpfs: Vec<String>,
    networks: BTreeMap<String, Value>,
    pub(crate) network_mode: String,
    mac_address: Option<String>,
    ipc: String,
    pid: String,
    links: Vec<String>,
    configs: Vec<Value>,
    secrets: Vec<Value>,
    pre_start: Vec<Value>,
    pre_stop: Vec<Value>,
    /// The error says why the extension is invalid.
    #[serde(rename = "x-muster", deserialize_with = "TestRequest::from_extension")]
    pub(crate) test: Option<Result<TestRequest, String>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Dependency {
    condition: String,
    required: Option<bool>,
    /// Whether the dependent service restarts when this one is replaced.
    pub(crate) restart: bool,
}

impl Dependency {
    pub(crate) fn is_required(&self) -> bool {
        self.required != Some(false)
    }

    pub(crate) fn awaits_health(&self) -> bool {
        self.condition == "service_healthy"
    }

    fn awaits_exit(&self) -> bool {
        self.condition == "service_completed_successfully"
    }
}

/// The names that one or more steps lead to.
fn reachable<'a, I: IntoIterator<Item = &'a str>>(
    from: &[&str],
    mut step: impl FnMut(&str) -> I,
) -> BTreeSet<&'a str> {
    let mut found = BTreeSet::new();
    let mut open = Vec::from_iter(from.iter().flat_map(|name| step(name)));
    while let Some(next) = open.pop() {
        if found.insert(next) {
            open.extend(step(next));
        }
    }
    found
}

impl Project {
    /// Sorts services so that each follows its dependencies, and otherwise by `rank`. Compose has refused cycles.
    pub(crate) fn in_order<'a>(
        &self,
        mut left: Vec<&'a str>,
        rank: impl Fn(&str) -> u8,
    ) -> Vec<&'a str> {
        left.sort_by_key(|name| (rank(name), *name));
        let listed = BTreeSet::from_iter(left.iter().copied());
        let waiting = |name| (name, &self.needs_of_group(name) & &listed);
        let mut left = Vec::from_iter(left.into_iter().map(waiting));
        let mut ordered = Vec::new();
        while !left.is_empty() {
            let free = left.iter().position(|(_, needs)| needs.is_empty());
            let (name, _) = left.remove(free.unwrap_or(0));
            for (_, needs) in &mut left {
                needs.remove(name);
            }
            ordered.push(name);
        }
        ordered
    }

    /// The services that this one depends on, directly or not.
    pub(crate) fn needs(&self, name: &str) -> BTreeSet<&str> {
        reachable(&[name], |next| {
            let service = self.services.get(next).into_iter();
            service.flat_map(|service| service.depends_on.keys().map(String::as_str))
        })
    }

    /// The services that depend on one of these, directly or not.
    pub(crate) fn needed_by(&self, names: &[&str]) -> BTreeSet<&str> {
        let mut direct = BTreeMap::<&str, Vec<&str>>::new();
        for (name, service) in &self.services {
            for need in service.depends_on.keys() {
                direct.entry(need).or_default().push(name);
            }
        }
        reachable(names, |next| direct.remove(next).unwrap_or_default())
    }

    /// The members of a group start together, so all their dependencies come first, except those that need this service.
    fn needs_of_group(&self, name: &str) -> BTreeSet<&str> {
        let group = self.group(name);
        let mut all = BTreeSet::from_iter(group.iter().flat_map(|member| self.needs(member)));
        if group.len() > 1 {
            let dependents = self.needed_by(&[name]);
            all.retain(|other| *other != name && !dependents.contains(other));
        }
        all
    }

    /// A service, and those that must be replaced with it because they share its namespaces or volumes.
    pub(crate) fn group<'a>(&'a self, name: &'a str) -> Vec<&'a str> {
        let (mut group, mut done) = (vec![name], 0);
        while let Some(parent) = group.get(done).copied() {
            for (other, service) in &self.services {
                if service.parents().any(|one| one == parent)
                    && service.replicas() > 0
                    && !self.is_job(other)
                    && !group.contains(&other.as_str())
                {
                    group.push(other);
                }
            }
            done += 1;
        }
        group
    }

    /// Whether another service waits for this one to exit.
    pub(crate) fn is_job(&self, name: &str) -> bool {
        self.needs_on(name).any(Dependency::awaits_exit)
    }

    pub(crate) fn has_dependents(&self, name: &str) -> bool {
        self.needs_on(name).next().is_some()
    }

    fn needs_on(&self, name: &str) -> impl Iterator<Item = &Dependency> {
        let services = self.services.values();
        services.filter_map(move |one| one.depends_on.get(name))
    }

    pub(crate) fn image(&self, name: &str) -> String {
        let named = self.services[name].image.clone();
        named.unwrap_or_else(|| self.join(&[&self.name, name]))
    }

    /// The name of a service's first container.
    pub(crate) fn container_name(&self, name: &str) -> String {
        let named = self.services[name].container_name.clone();
        named.unwrap_or_else(|| self.join(&[&self.name, name, "1"]))
    }

    /// The engine's names of a service's networks.
    pub(crate) fn networks_of(&self, name: &str) -> Vec<String> {
        let keys = self.services[name].networks.keys();
        keys.filter_map(|key| Some(self.networks.get(key)?["name"].as_str()?.to_owned()))
            .collect()
    }

    fn join(&self, parts: &[&str]) -> String {
        parts.join(if self.has_old_names { "_" } else { "-" })
    }

    /// Whether any service builds this image.
    pub(crate) fn builds(&self, image: &str) -> bool {
        let mut services = self.services.iter();
        services.any(|(name, one)| one.build.is_some() && self.image(name) == image)
    }
}

impl Service {
    pub(crate) fn replicas(&self) -> usize {
        let replicas = self.deploy["replicas"]
            .as_u64()
            .and_then(|count| count.try_into().ok());
        self.scale.or(replicas).unwrap_or(1)
    }

    /// A setting of `deploy.update_config`.
    pub(crate) fn update_config(&self, key: &str) -> Option<&str> {
        self.deploy["update_config"][key].as_str()
    }

    /// How long a new version is monitored, if the file says so. Zero accepts it at once.
    pub(crate) fn monitor(&self) -> Option<Duration> {
        let span = syntax::duration::parse_setting(self.update_config("monitor")?)?;
        Some(if span < MONITOR_MIN {
            Duration::ZERO
        } else {
            span
        })
    }

    pub(crate) fn is_monitored(&self) -> bool {
        self.monitor() != Some(Duration::ZERO)
    }

    /// Whether the old version is restored after a bad stop-first update.
    pub(crate) fn rolls_back(&self) -> bool {
        !matches!(
            self.update_config("failure_action"),
            Some("pause" | "continue")
        )
    }

    /// Whether the file asks for a rollback, which then also starts the old version on changed data.
    pub(crate) fn always_rolls_back(&self) -> bool {
        self.update_config("failure_action") == Some("rollback")
    }

    /// The names under `deploy.labels`.
    pub(crate) fn swarm_labels(&self) -> Vec<String> {
        let all = self.deploy["labels"].as_object().into_iter().flatten();
        all.map(|(name, _)| name.clone()).collect()
    }

    pub(crate) fn has_host_network(&self) -> bool {
        self.network_mode == "host"
    }

    pub(crate) fn has_own_network(&self) -> bool {
        !self.has_host_network() && !self.network_mode.contains(':')
    }

    /// Its published ports inside the container, such as `80/tcp`.
    pub(crate) fn published_ports(&self) -> impl Iterator<Item = String> {
        self.ports.iter().map(|port| {
            format!(
                "{}/{}",
                port["target"],
                port["protocol"].as_str().unwrap_or("tcp")
            )
        })
    }

    pub(crate) fn fixed_addresses(&self) -> impl Iterator<Item = &str> {
        self.networks
            .values()
            .filter_map(|one| one["ipv4_address"].as_str())
    }

    /// Whether the file mounts anything at this path.
    pub(crate) fn mounts(&self, path: &str) -> bool {
        let volumes = self.volumes.iter().filter_map(|one| one["target"].as_str());
        let mut all = volumes.chain(self.tmpfs.iter().filter_map(|one| one.split(':').next()));
        all.any(|target| target.trim_end_matches('/') == path.trim_end_matches('/'))
    }

    /// Its variables as `NAME=value`.
    pub(crate) fn env(&self) -> Vec<String> {
        let all = self.environment.iter();
        all.filter_map(|(name, value)| Some(format!("{name}={}", value.as_ref()?)))
            .collect()
    }

    /// The services whose containers it refers to by id: for a namespace, or in `volumes_from`.
    pub(crate) fn parents(&self) -> impl Iterator<Item = &str> {
        let modes = [&self.network_mode, &self.ipc, &self.pid].into_iter();
        let lenders = self
            .volumes_from
            .iter()
            .filter(|from| !from.starts_with("container:"));
        modes
            .filter_map(|mode| mode.strip_prefix("service:"))
            .chain(lenders.filter_map(|from| from.split(':').next()))
    }

    /// The services that `links` gives another name. The engine ties such a name to a container's name.
    pub(crate) fn renamed_links(&self) -> impl Iterator<Item = &str> {
        let pairs = self.links.iter().filter_map(|link| link.split_once(':'));
        pairs
            .filter(|(name, alias)| name != alias)
            .map(|(name, _)| name)
    }

    /// The fixed TCP and UDP ports that it takes on the host, each with its address. A range leaves the choice to the engine.
    pub(crate) fn host_ports(&self) -> impl Iterator<Item = HostPort> {
        self.ports.iter().filter_map(|port| {
            let number = port["published"]
                .as_str()?
                .parse()
                .ok()
                .filter(|number| *number != 0)?;
            let address = port["host_ip"].as_str().and_then(|text| text.parse().ok());
            Some(HostPort {
                number,
                address,
                is_tcp: port["protocol"] != "udp",
            })
        })
    }

    /// Whether it names an image beside its own, for a hook or a volume.
    pub(crate) fn has_further_images(&self) -> bool {
        self.pre_start.iter().any(|hook| hook["image"].is_string())
            || self.volumes.iter().any(|volume| volume["type"] == "image")
    }

    /// The paths of its configs and secrets in the container.
    pub(crate) fn file_targets(&self) -> Vec<String> {
        let mut paths = Vec::new();
        for (files, folder) in [(&self.configs, "/"), (&self.secrets, "/run/secrets/")] {
            let names = files
                .iter()
                .filter_map(|one| one["target"].as_str().or(one["source"].as_str()));
            paths.extend(names.map(|name| match name.starts_with('/') {
                true => name.to_owned(),
                false => format!("{folder}{name}"),
            }));
        }
        paths
    }

    /// The settings with which a new container cannot start beside an old one.
    pub(crate) fn exclusive_settings(&self) -> Vec<String> {
        let fixes_address = |network: &Value| {
            ["ipv4_address", "ipv6_address", "mac_address"]
                .iter()
                .any(|key| network[key].is_string())
        };
        let shares_network = !self.has_own_network();
        let all = [
            self.container_name
                .as_ref()
                .map(|_| "container_name".to_owned()),
            (self.host_ports().next()).map(|port| format!("the host port {}", port.number)),
            shares_network.then(|| format!("network_mode {}", self.network_mode)),
            (self.mac_address.is_some() || self.networks.values().any(fixes_address))
                .then(|| "a fixed address".to_owned()),
            self.is_single()
                .then(|| "the label muster.single".to_owned()),
            // Compose runs these only if it replaces the containers itself.
            (!self.pre_start.is_empty()).then(|| "a pre_start hook".to_owned()),
            (!self.pre_stop.is_empty()).then(|| "a pre_stop hook".to_owned()),
        ];
        all.into_iter().flatten().collect()
    }

    pub(crate) fn is_single(&self) -> bool {
        registrator::rules::scheme::single(&self.labels) == Some(true)
    }

    /// The mounts to which two copies could both write, as source and description. An anonymous volume has no source.
    pub(crate) fn writable_volumes(&self) -> Vec<(Option<&str>, String)> {
        let holds_data = |volume: &&Value| {
            let source = volume["source"].as_str().unwrap_or_default();
            volume["read_only"] != true
                && volume["type"] != "tmpfs"
                && volume["type"] != "image"
                && !NOT_DATA.iter().any(|end| source.ends_with(end))
        };
        let own = self.volumes.iter().filter(holds_data).map(|volume| {
            let target = volume["target"].as_str().unwrap_or_default();
            (volume["source"].as_str(), target.to_owned())
        });
        let borrowed = self
            .volumes_from
            .iter()
            .filter(|from| !from.ends_with(":ro"));
        own.chain(borrowed.map(|from| (None, format!("of {from}"))))
            .collect()
    }
}

pub(crate) struct HostPort {
    pub(crate) number: u16,
    /// `None` for all addresses.
    pub(crate) address: Option<IpAddr>,
    pub(crate) is_tcp: bool,
}
