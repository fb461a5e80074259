//! [pure] A container as the engine describes it, and the request that creates it again.
//! The description stays JSON, so that a copy keeps the settings that muster does not know.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// The engine names an anonymous volume with 64 hex digits.
const ANONYMOUS_DIGITS: usize = 64;

#[derive(Clone, Debug)]
pub(crate) struct Container(pub(crate) Value);

impl Container {
    /// The text at a JSON pointer; empty if there is none.
    pub(crate) fn text(&self, pointer: &str) -> &str {
        self.0
            .pointer(pointer)
            .and_then(Value::as_str)
            .unwrap_or_default()
    }

    pub(crate) fn id(&self) -> &str {
        self.text("/Id")
    }

    pub(crate) fn name(&self) -> &str {
        self.text("/Name").trim_start_matches('/')
    }

    pub(crate) fn labels(&self) -> BTreeMap<String, String> {
        serde_json::from_value(self.0["Config"]["Labels"].clone()).unwrap_or_default()
    }

    pub(crate) fn env(&self) -> Vec<String> {
        serde_json::from_value(self.0["Config"]["Env"].clone()).unwrap_or_default()
    }

    pub(crate) fn is_running(&self) -> bool {
        self.text("/State/Status") == "running"
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.text("/State/Status") == "paused"
    }

    pub(crate) fn has_completed(&self) -> bool {
        self.text("/State/Status") == "exited" && self.0["State"]["ExitCode"] == 0
    }

    pub(crate) fn restarts(&self) -> u64 {
        self.0["RestartCount"].as_u64().unwrap_or(0)
    }

    /// How it ended, unless it runs and has had no more than `restarts`.
    pub(crate) fn end(&self, restarts: u64) -> Option<String> {
        let state = &self.0["State"];
        match self.text("/State/Status") {
            "running" => {
                (self.restarts() > restarts).then(|| "exited and was restarted".to_owned())
            }
            _ if state["OOMKilled"] == true => Some("ran out of memory".to_owned()),
            "exited" | "restarting" => Some(format!("exited with status {}", state["ExitCode"])),
            "created" => Some("did not start".to_owned()),
            other => Some(format!("is {other}")),
        }
    }

    /// The path and name of each anonymous volume, which includes those of the image's `VOLUME` lines.
    pub(crate) fn anonymous_volumes(&self) -> impl Iterator<Item = (&str, &str)> {
        let mounts = self.0["Mounts"].as_array().into_iter().flatten();
        mounts
            .filter_map(|mount| mount["Destination"].as_str().zip(mount["Name"].as_str()))
            .filter(|(_, name)| {
                name.len() == ANONYMOUS_DIGITS && name.bytes().all(|byte| byte.is_ascii_hexdigit())
            })
    }

    /// The body that creates a container with the same settings and volumes, and the bodies that connect it to its further
    /// networks. Before API 1.44, a container is created with one network only.
    pub(crate) fn copy(&self, image: &str) -> (Value, BTreeMap<String, Value>) {
        let mut body = Value::Object(self.0["Config"].as_object().cloned().unwrap_or_default());
        body["Image"] = image.into();
        let mode = self.text("/HostConfig/NetworkMode");
        if self.id().get(..12) == Some(self.text("/Config/Hostname"))
            || mode.starts_with("container:")
        {
            body["Hostname"] = Value::Null;
        }
        if mode.starts_with("container:") {
            body["ExposedPorts"] = Value::Null;
        }
        body["HostConfig"] = Value::Object(
            self.0["HostConfig"]
                .as_object()
                .cloned()
                .unwrap_or_default(),
        );
        body["HostConfig"]["Mounts"] = self.pinned_mounts().into();
        let mut further = BTreeMap::new();
        for (name, old) in self.0["NetworkSettings"]["Networks"]
            .as_object()
            .into_iter()
            .flatten()
        {
            let kept = ["Aliases", "IPAMConfig", "Links", "DriverOpts", "GwPriority"];
            let endpoint = Value::from_iter(kept.map(|key| (key, old[key].clone())));
            if name == mode || old["NetworkID"] == mode || mode == "default" && name == "bridge" {
                body["NetworkingConfig"] = json!({"EndpointsConfig": {name: endpoint}});
            } else {
                further.insert(
                    name.clone(),
                    json!({"Container": self.name(), "EndpointConfig": endpoint}),
                );
            }
        }
        (body, further)
    }

    /// Its mounts, with the anonymous volumes given by name.
    fn pinned_mounts(&self) -> Vec<Value> {
        let host = &self.0["HostConfig"];
        let mut mounts = host["Mounts"].as_array().cloned().unwrap_or_default();
        for (path, name) in self.anonymous_volumes() {
            let mut binds = host["Binds"]
                .as_array()
                .into_iter()
                .flatten()
                .filter_map(Value::as_str);
            match mounts.iter_mut().find(|mount| mount["Target"] == path) {
                Some(mount) => mount["Source"] = name.into(),
                None if binds.any(|bind| bind.starts_with(name)) => {}
                None => mounts.push(json!({"Type": "volume", "Source": name, "Target": path})),
            }
        }
        mounts
    }
}

pub(crate) fn names(containers: &[Container]) -> String {
    Vec::from_iter(containers.iter().map(Container::name)).join(", ")
}

/// An image's name without its tag and digest.
pub(crate) fn repository(image: &str) -> &str {
    let name = image.split('@').next().unwrap_or(image);
    let tagged = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    tagged.map_or(name, |(repository, _)| repository)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registrys_port_is_not_a_tag() {
        for (image, name) in [
            ("app", "app"),
            ("app:2@sha256:1", "app"),
            ("r:5000/app", "r:5000/app"),
            ("r:5000/app:2", "r:5000/app"),
        ] {
            assert_eq!(repository(image), name);
        }
    }

    #[test]
    fn a_copy_has_the_same_anonymous_volumes_and_networks() {
        let [declared, of_image] = ["a", "b"].map(|digit| digit.repeat(ANONYMOUS_DIGITS));
        let old = Container(
            json!({"Id": "0123456789abcdef", "Name": "/db", "Config": {"Hostname": "0123456789ab", "User": "7"},
            "HostConfig": {"NetworkMode": "front", "Mounts": [{"Type": "volume", "Target": "/a"}]},
            "Mounts": [{"Name": declared, "Destination": "/a"}, {"Name": of_image, "Destination": "/b"}, {"Name": "named", "Destination": "/c"}],
            "NetworkSettings": {"Networks": {"back": {"Aliases": ["sql"]}, "front": {"Aliases": ["db"]}}}}),
        );
        let (body, further) = old.copy("app:1");
        let mounts = json!([{"Type": "volume", "Target": "/a", "Source": declared}, {"Type": "volume", "Target": "/b", "Source": of_image}]);
        assert_eq!(body["HostConfig"]["Mounts"], mounts);
        assert_eq!(
            (&body["User"], &body["Hostname"]),
            (&json!("7"), &Value::Null)
        );
        assert_eq!(
            body["NetworkingConfig"]["EndpointsConfig"]["front"]["Aliases"][0],
            "db"
        );
        assert_eq!(further["back"]["EndpointConfig"]["Aliases"][0], "sql");
    }
}
