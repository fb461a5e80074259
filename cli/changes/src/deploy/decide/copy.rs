//! [pure] The requests that create a removed container again, from the engine's description of it.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde_json::{Value, json};

use super::container::Container;

/// Version 0.3 added this label to its copies.
const COPY_LABEL: &str = "muster-deploy.copy-of";
/// The length of a container's short id, which is its default host name and, in Docker 20.10, one of its aliases.
const SHORT_ID_DIGITS: usize = 12;

pub(crate) struct Requests {
    pub(crate) create: Value,
    /// Its settings on further networks, by name. Before API 1.44, a container is created with one network only.
    pub(crate) networks: BTreeMap<String, Value>,
}

/// `successors` has the id of the copy for the id of each container that was created again before this one.
pub(crate) fn requests(original: &Container, successors: &BTreeMap<String, String>) -> Requests {
    let object =
        |key: &str| Value::Object(original.0[key].as_object().cloned().unwrap_or_default());
    let mut create = object("Config");
    let mode = original.text("/HostConfig/NetworkMode");
    let shares_network = mode.starts_with("container:");
    if shares_network || short_id(original) == Some(original.text("/Config/Hostname")) {
        create["Hostname"] = Value::Null;
    }
    // Podman lists the variable for the default host name among the container's own.
    if let Some(variables) = create.get_mut("Env").and_then(Value::as_array_mut) {
        let default = short_id(original).map(|id| format!("HOSTNAME={id}"));
        variables.retain(|one| one.as_str() != default.as_deref());
    }
    if shares_network {
        create["ExposedPorts"] = Value::Null;
    }
    let mut host = object("HostConfig");
    pin_volumes(original, &mut host);
    follow_successors(&mut host, successors);
    // Podman describes its limits with names that it does not accept.
    for limit in host
        .get_mut("Ulimits")
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
    {
        if let Some(name) = limit["Name"]
            .as_str()
            .and_then(|name| name.strip_prefix("RLIMIT_"))
        {
            limit["Name"] = name.to_lowercase().into();
        }
    }
    create["HostConfig"] = host;
    let mut networks = BTreeMap::new();
    for (name, old) in original.networks() {
        let settings = endpoint(original, old);
        // Podman gives the mode `bridge` to a container on any such network.
        let is_first =
            matches!(mode, "default" | "bridge") && create.get("NetworkingConfig").is_none();
        if name == mode || old["NetworkID"] == mode || is_first {
            create["NetworkingConfig"] = json!({"EndpointsConfig": {name: settings}});
        } else {
            networks.insert(name.clone(), settings);
        }
    }
    Requests { create, networks }
}

/// The settings with which a container was connected to a network, from the engine's description of that connection.
pub(crate) fn endpoint(container: &Container, described: &Value) -> Value {
    let kept = ["Aliases", "IPAMConfig", "Links", "DriverOpts", "GwPriority"];
    let mut settings = Value::from_iter(kept.map(|key| (key, described[key].clone())));
    if let Some(aliases) = settings["Aliases"].as_array_mut() {
        aliases.retain(|alias| alias.as_str() != short_id(container));
    }
    // Docker 20.10 makes it from the address, which another container may get.
    let address = described["IPAddress"]
        .as_str()
        .and_then(|text| text.parse::<Ipv4Addr>().ok());
    let derived = address.map(|address| {
        let [a, b, c, d] = address.octets();
        format!("02:42:{a:02x}:{b:02x}:{c:02x}:{d:02x}")
    });
    if let Some(mac) = described["MacAddress"].as_str()
        && !mac.is_empty()
        && Some(mac) != derived.as_deref()
    {
        settings["MacAddress"] = mac.into();
    }
    settings
}

/// Whether a container is the original, or a copy that a killed run has started. One that never ran may be incomplete.
pub(crate) fn stands_for(container: &Container, original: &Container) -> bool {
    let labels = |one: &Container| {
        let mut labels = one.labels();
        labels.remove(COPY_LABEL);
        labels
    };
    container.id() == original.id()
        || (container.is_running()
            && container.name() == original.name()
            && container.text("/Image") == original.text("/Image")
            && labels(container) == labels(original))
}

fn short_id(container: &Container) -> Option<&str> {
    container.id().get(..SHORT_ID_DIGITS)
}

/// Gives the anonymous volumes by name.
fn pin_volumes(original: &Container, host: &mut Value) {
    let mut mounts = original.list("/HostConfig/Mounts").to_vec();
    for (path, name) in original.anonymous_volumes() {
        let mut binds = original
            .list("/HostConfig/Binds")
            .iter()
            .filter_map(Value::as_str);
        match mounts.iter_mut().find(|mount| mount["Target"] == path) {
            Some(mount) => mount["Source"] = name.into(),
            None if binds.any(|bind| bind.starts_with(name)) => {}
            None => mounts.push(json!({"Type": "volume", "Source": name, "Target": path})),
        }
    }
    if !mounts.is_empty() {
        host["Mounts"] = mounts.into();
    }
}

/// Replaces the ids of containers whose namespaces or volumes it shares.
fn follow_successors(host: &mut Value, successors: &BTreeMap<String, String>) {
    let follow = |value: &mut Value| {
        if let Value::String(text) = value {
            for (old, new) in successors {
                *text = text.replace(old, new);
            }
        }
    };
    for key in ["NetworkMode", "IpcMode", "PidMode", "VolumesFrom"] {
        match host.get_mut(key) {
            Some(Value::Array(all)) => all.iter_mut().for_each(follow),
            Some(value) => follow(value),
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_has_the_same_volumes_networks_and_limits() {
        let [declared, of_image] = ["a", "b"].map(|digit| digit.repeat(64));
        let old = Container(
            json!({"Id": "0123456789abcdef", "Name": "/db", "Config": {"Hostname": "0123456789ab", "User": "7"},
            "HostConfig": {"NetworkMode": "front", "PidMode": "container:f00", "Mounts": [{"Type": "volume", "Target": "/a"}],
                "Ulimits": [{"Name": "RLIMIT_NOFILE", "Soft": 9}]},
            "Mounts": [{"Name": declared, "Destination": "/a"}, {"Name": of_image, "Destination": "/b"}, {"Name": "named", "Destination": "/c"}],
            "NetworkSettings": {"Networks": {
                "back": {"Aliases": ["sql"], "MacAddress": "02:00:00:00:00:07", "IPAddress": "10.0.0.2"},
                "front": {"Aliases": ["db", "0123456789ab"], "MacAddress": "02:42:0a:00:01:02", "IPAddress": "10.0.1.2"}}}}),
        );
        let Requests { create, networks } = requests(&old, &[("f00".into(), "ba7".into())].into());
        let mounts = json!([{"Type": "volume", "Target": "/a", "Source": declared}, {"Type": "volume", "Target": "/b", "Source": of_image}]);
        let host = json!({"NetworkMode": "front", "PidMode": "container:ba7", "Mounts": mounts, "Ulimits": [{"Name": "nofile", "Soft": 9}]});
        assert_eq!(create["HostConfig"], host);
        assert_eq!(
            (&create["User"], &create["Hostname"]),
            (&json!("7"), &Value::Null)
        );
        let front = &create["NetworkingConfig"]["EndpointsConfig"]["front"];
        assert_eq!(
            (&front["Aliases"], &front["MacAddress"]),
            (&json!(["db"]), &Value::Null)
        );
        assert_eq!(networks["back"]["MacAddress"], "02:00:00:00:00:07");
    }
}
