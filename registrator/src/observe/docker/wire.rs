//! [pure] The fields that the agent reads in those responses that `bollard`'s types reject or lose data of. Each is optional,
//! and states and kinds are plain text: engines add new ones. `inspect.rs` interprets them.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde::de::IgnoredAny;

/// `GET /containers/{id}/json`. `bollard` rejects Podman's health states `reset` and `stopped`, and drops fields that Go tags read.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Inspection {
    pub(super) id: Option<String>,
    pub(super) name: Option<String>,
    pub(super) image: Option<String>,
    pub(super) state: Option<State>,
    pub(super) config: Option<Config>,
    pub(super) host_config: Option<HostConfig>,
    pub(super) network_settings: Option<NetworkSettings>,
    pub(super) mounts: Option<Vec<Mount>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Mount {
    #[serde(rename = "Type")]
    pub(super) kind: Option<String>,
    pub(super) source: Option<String>,
    pub(super) destination: Option<String>,
    #[serde(rename = "RW")]
    pub(super) is_writable: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct State {
    pub(super) status: Option<String>,
    pub(super) running: Option<bool>,
    pub(super) paused: Option<bool>,
    pub(super) restarting: Option<bool>,
    pub(super) pid: Option<i64>,
    pub(super) exit_code: Option<i64>,
    #[serde(rename = "OOMKilled")]
    pub(super) oom_killed: Option<bool>,
    pub(super) error: Option<String>,
    pub(super) finished_at: Option<String>,
    pub(super) started_at: Option<String>,
    pub(super) health: Option<Health>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Health {
    pub(super) status: Option<String>,
    /// The last few runs of the check, oldest first.
    pub(super) log: Option<Vec<HealthRun>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct HealthRun {
    pub(super) exit_code: Option<i64>,
    pub(super) output: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Config {
    pub(super) image: Option<String>,
    pub(super) env: Option<Vec<String>>,
    pub(super) hostname: Option<String>,
    /// A list, or a string in Podman 4.
    pub(super) entrypoint: Option<serde_json::Value>,
    pub(super) cmd: Option<Vec<String>>,
    pub(super) labels: Option<BTreeMap<String, String>>,
    pub(super) exposed_ports: Option<BTreeMap<String, IgnoredAny>>,
    #[serde(default)]
    pub(super) healthcheck: serde_json::Value,
    #[serde(default)]
    pub(super) shell: serde_json::Value,
    pub(super) stop_signal: Option<String>,
    pub(super) stop_timeout: Option<i64>,
    pub(super) tty: Option<bool>,
    pub(super) attach_stdin: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct HostConfig {
    pub(super) network_mode: Option<String>,
    pub(super) auto_remove: Option<bool>,
    pub(super) restart_policy: Option<RestartPolicy>,
    pub(super) port_bindings: Option<BTreeMap<String, IgnoredAny>>,
    pub(super) publish_all_ports: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct RestartPolicy {
    pub(super) name: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct NetworkSettings {
    pub(super) ports: Option<BTreeMap<String, Option<Vec<PortBinding>>>>,
    pub(super) networks: Option<BTreeMap<String, Endpoint>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct PortBinding {
    pub(super) host_ip: Option<String>,
    pub(super) host_port: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Endpoint {
    #[serde(rename = "IPAddress")]
    pub(super) ip_address: Option<String>,
    #[serde(rename = "GlobalIPv6Address")]
    pub(super) global_ipv6_address: Option<String>,
    pub(super) gw_priority: Option<i64>,
}

/// An element of `GET /containers/json`. `bollard` rejects the whole list for one container in a state that it does not know, such
/// as Podman's `unknown`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ListEntry {
    pub(super) id: Option<String>,
    pub(super) names: Option<Vec<String>>,
    pub(super) state: Option<String>,
    pub(super) status: Option<String>,
    pub(super) ports: Option<Vec<ListedPort>>,
    pub(super) network_settings: Option<ListedNetworks>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ListedNetworks {
    pub(super) networks: Option<BTreeMap<String, Endpoint>>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct ListedPort {
    #[serde(rename = "IP")]
    pub(super) ip: Option<String>,
    pub(super) private_port: Option<i64>,
    pub(super) public_port: Option<i64>,
    #[serde(rename = "Type")]
    pub(super) kind: Option<String>,
}

/// A line of `GET /events`. `bollard` ends the stream at an event that it rejects, such as Podman's of the type `system`, and each
/// reconnect would replay that event.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct EventMessage {
    #[serde(rename = "Type")]
    pub(super) kind: Option<String>,
    pub(super) action: Option<String>,
    pub(super) actor: Option<Actor>,
    #[serde(rename = "time")]
    pub(super) time: Option<i64>,
    #[serde(rename = "timeNano")]
    pub(super) time_nano: Option<i64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Actor {
    #[serde(rename = "ID")]
    pub(super) id: Option<String>,
    pub(super) attributes: Option<BTreeMap<String, String>>,
}

/// `GET /info`. `bollard` drops Podman's `Rootless`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Info {
    pub(super) name: Option<String>,
    pub(super) operating_system: Option<String>,
    /// Such as `name=seccomp,profile=default`.
    pub(super) security_options: Option<Vec<String>>,
    pub(super) rootless: Option<bool>,
}
