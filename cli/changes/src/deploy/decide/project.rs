//! [pure] A project as `docker compose config --format json` prints it. Compose has already merged its files, replaced its
//! variables and expanded the short forms.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;

/// Mounts that are often writable and hold no data, by the end of their source.
const NOT_DATA: [&str; 3] = [".sock", "/etc/localtime", "/etc/timezone"];

#[derive(Debug, Deserialize)]
pub(crate) struct Project {
    pub(crate) name: String,
    #[serde(default)]
    pub(crate) services: BTreeMap<String, Service>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Service {
    pub(crate) image: Option<String>,
    pub(crate) build: Option<Value>,
    pub(crate) provider: Option<Value>,
    pub(crate) pull_policy: String,
    pub(crate) container_name: Option<String>,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) depends_on: BTreeMap<String, Value>,
    environment: BTreeMap<String, Option<String>>,
    deploy: Value,
    scale: Option<usize>,
    ports: Vec<Value>,
    volumes: Vec<Value>,
    volumes_from: Vec<String>,
    networks: BTreeMap<String, Value>,
    network_mode: String,
    mac_address: Option<String>,
    ipc: String,
    pid: String,
    pre_start: Vec<Value>,
    pre_stop: Vec<Value>,
}

impl Project {
    /// The named services, or all, each after its dependencies. Compose has refused cycles.
    pub(crate) fn in_order(&self, named: &[String]) -> Vec<&str> {
        let mut left = Vec::from_iter(self.services.keys().map(String::as_str));
        let mut ordered = Vec::new();
        while !left.is_empty() {
            let is_free = |name: &&str| {
                let needs = &self.services[*name].depends_on;
                !left.iter().any(|other| needs.contains_key(*other))
            };
            ordered.push(left.remove(left.iter().position(is_free).unwrap_or(0)));
        }
        ordered.retain(|name| named.is_empty() || named.iter().any(|one| one == name));
        ordered
    }

    /// Whether another service waits for this one to exit.
    pub(crate) fn is_job(&self, name: &str) -> bool {
        let mut needs = self
            .services
            .values()
            .filter_map(|one| one.depends_on.get(name));
        needs.any(|need| need["condition"] == "service_completed_successfully")
    }

    /// A service that is tied to the container of this one, by a namespace or by `volumes_from`.
    pub(crate) fn tied_to(&self, name: &str) -> Option<&str> {
        let reference = format!("service:{name}");
        let is_tied = |one: &Service| {
            [&one.network_mode, &one.ipc, &one.pid].contains(&&reference)
                || one
                    .volumes_from
                    .iter()
                    .any(|from| from.split(':').next() == Some(name))
        };
        let found = self.services.iter().find(|(_, one)| is_tied(one));
        found.map(|(other, _)| other.as_str())
    }

    pub(crate) fn image(&self, name: &str) -> String {
        let named = self.services[name].image.clone();
        named.unwrap_or_else(|| format!("{}-{name}", self.name))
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

    /// Its variables as `NAME=value`.
    pub(crate) fn env(&self) -> Vec<String> {
        let all = self.environment.iter();
        all.filter_map(|(name, value)| Some(format!("{name}={}", value.as_ref()?)))
            .collect()
    }

    /// The settings with which a new container cannot start beside an old one.
    pub(crate) fn exclusive_settings(&self) -> Vec<String> {
        let fixes_address = |network: &Value| {
            ["ipv4_address", "ipv6_address", "mac_address"]
                .iter()
                .any(|key| network[key].is_string())
        };
        let shares_network = self.network_mode == "host" || self.network_mode.contains(':');
        // A range leaves the choice to the engine.
        let mut ports = self
            .ports
            .iter()
            .filter_map(|port| port["published"].as_str()?.parse::<u16>().ok());
        let all = [
            self.container_name
                .as_ref()
                .map(|_| "container_name".to_owned()),
            ports
                .find(|port| *port != 0)
                .map(|port| format!("the host port {port}")),
            shares_network.then(|| format!("network_mode {}", self.network_mode)),
            (self.mac_address.is_some() || self.networks.values().any(fixes_address))
                .then(|| "a fixed address".to_owned()),
            // Compose runs these only if it replaces the containers itself.
            (!self.pre_start.is_empty()).then(|| "a pre_start hook".to_owned()),
            (!self.pre_stop.is_empty()).then(|| "a pre_stop hook".to_owned()),
        ];
        all.into_iter().flatten().collect()
    }

    /// The first mount to which two copies could both write.
    pub(crate) fn writable_volume(&self) -> Option<String> {
        let holds_data = |volume: &&Value| {
            let source = volume["source"].as_str().unwrap_or_default();
            volume["read_only"] != true
                && volume["type"] != "tmpfs"
                && volume["type"] != "image"
                && !NOT_DATA.iter().any(|end| source.ends_with(end))
        };
        let own = self
            .volumes
            .iter()
            .find(holds_data)
            .and_then(|volume| volume["target"].as_str());
        let borrowed = self.volumes_from.iter().find(|from| !from.ends_with(":ro"));
        own.map(str::to_owned)
            .or_else(|| borrowed.map(|from| format!("of {from}")))
    }
}
