//! [pure] A container as the engine describes it.
//! The description stays JSON, so that a copy keeps the settings that muster does not know.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use registrator::rules::setup::HealthCheck;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::project::{NOT_DATA, Project};

/// The engine names an anonymous volume with 64 hex digits.
pub(crate) const ANONYMOUS_DIGITS: usize = 64;
/// The engine's default for the interval and the timeout of a health check.
const CHECK_SPAN_DEFAULT: Duration = Duration::from_secs(30);
const CHECK_RETRIES_DEFAULT: u32 = 3;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Container(pub(crate) Value);

impl Container {
    /// The text at a JSON pointer; empty if the field is missing.
    pub(crate) fn text(&self, pointer: &str) -> &str {
        self.0
            .pointer(pointer)
            .and_then(Value::as_str)
            .unwrap_or_default()
    }

    /// The list at a JSON pointer; empty if the field is missing.
    pub(crate) fn list(&self, pointer: &str) -> &[Value] {
        let found = self.0.pointer(pointer).and_then(Value::as_array);
        found.map_or(&[], Vec::as_slice)
    }

    pub(crate) fn id(&self) -> &str {
        self.text("/Id")
    }

    pub(crate) fn is_among(&self, others: &[Self]) -> bool {
        others.iter().any(|other| other.id() == self.id())
    }

    pub(crate) fn name(&self) -> &str {
        self.text("/Name").trim_start_matches('/')
    }

    /// Its service in the Compose project.
    pub(crate) fn service(&self) -> &str {
        self.text("/Config/Labels/com.docker.compose.service")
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

    pub(crate) fn has_run(&self) -> bool {
        self.text("/State/Status") != "created"
    }

    pub(crate) fn is_restarting(&self) -> bool {
        self.text("/State/Status") == "restarting"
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

    /// How it ended, unless it runs.
    pub(crate) fn end(&self) -> Option<String> {
        let state = &self.0["State"];
        match self.text("/State/Status") {
            "running" => None,
            _ if state["OOMKilled"] == true => Some("ran out of memory".to_owned()),
            "exited" | "restarting" => Some(format!("exited with status {}", state["ExitCode"])),
            "created" => Some("did not start".to_owned()),
            other => Some(format!("is {other}")),
        }
    }

    /// The time after its start by which the engine's health check has a result.
    pub(crate) fn check_time(&self) -> Duration {
        let check = &self.0["Config"]["Healthcheck"];
        if matches!(check["Test"][0].as_str(), None | Some("NONE")) {
            return Duration::ZERO;
        }
        let retries = self
            .check_setting("Retries")
            .and_then(|count| count.try_into().ok());
        let rounds = self
            .check_round()
            .saturating_mul(retries.unwrap_or(CHECK_RETRIES_DEFAULT));
        rounds.saturating_add(Duration::from_nanos(
            self.check_setting("StartPeriod").unwrap_or(0),
        ))
    }

    /// The longest time between two results of the engine's health check.
    pub(crate) fn check_round(&self) -> Duration {
        let span = |key| {
            self.check_setting(key)
                .map_or(CHECK_SPAN_DEFAULT, Duration::from_nanos)
        };
        span("Interval") + span("Timeout")
    }

    fn check_setting(&self, key: &str) -> Option<u64> {
        self.0["Config"]["Healthcheck"][key]
            .as_u64()
            .filter(|number| *number > 0)
    }

    /// The command of the engine's health check.
    pub(crate) fn check_command(&self) -> Option<Vec<String>> {
        let config = &self.0["Config"];
        Some(HealthCheck::read(&config["Healthcheck"], &config["Shell"])?.command)
    }

    /// Whether it has a writable volume, in the file or from its image.
    pub(crate) fn has_data(&self, project: &Project) -> bool {
        let service = project.services.get(self.service());
        service.is_some_and(|one| !one.writable_volumes().is_empty())
            || self.anonymous_volumes().next().is_some()
    }

    /// Its writable volumes and bind mounts that `other` has too.
    pub(crate) fn data_shared_with<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = &'a Value> {
        let source = |mount: &'a Value| match mount["Type"].as_str()? {
            "volume" => mount["Name"].as_str(),
            "bind" => (mount["Source"].as_str())
                .filter(|path| !NOT_DATA.iter().any(|end| path.ends_with(end))),
            _ => None,
        };
        self.list("/Mounts").iter().filter(move |mount| {
            let mut others = other.list("/Mounts").iter().filter_map(source);
            mount["RW"] == true && source(mount).is_some_and(|own| others.any(|one| one == own))
        })
    }

    /// The path and name of each volume.
    pub(crate) fn volumes(&self) -> impl Iterator<Item = (&str, &str)> {
        let mounts = self.list("/Mounts").iter();
        let named = mounts.filter_map(|one| one["Destination"].as_str().zip(one["Name"].as_str()));
        named.filter(|(_, name)| !name.is_empty())
    }

    /// These include the volumes of the image's `VOLUME` lines.
    pub(crate) fn anonymous_volumes(&self) -> impl Iterator<Item = (&str, &str)> {
        self.volumes().filter(|(_, name)| {
            name.len() == ANONYMOUS_DIGITS && name.bytes().all(|byte| byte.is_ascii_hexdigit())
        })
    }

    /// Its settings on each network, by the network's name.
    pub(crate) fn networks(&self) -> impl Iterator<Item = (&String, &Value)> {
        let networks = self.0["NetworkSettings"]["Networks"].as_object();
        networks.into_iter().flatten()
    }

    /// The names of the containers that its `links` led to when it was created.
    pub(crate) fn link_targets(&self) -> BTreeSet<&str> {
        let links = self
            .networks()
            .filter_map(|(_, one)| one["Links"].as_array());
        links
            .flatten()
            .filter_map(|link| link.as_str()?.split(':').next())
            .collect()
    }

    /// The arguments, if its program is muster.
    pub(crate) fn muster_arguments(&self) -> Option<Vec<&str>> {
        let arguments = self.list("/Args").iter().filter_map(Value::as_str);
        let is_muster = self.text("/Path").rsplit('/').next() == Some("muster");
        is_muster.then(|| arguments.collect())
    }

    /// Whether its successor may need something that only one container can have: a host port, data, an address or a name.
    pub(crate) fn holds_resources(&self) -> bool {
        let ports = self.0["HostConfig"]["PortBindings"].as_object();
        let number = self.text("/Config/Labels/com.docker.compose.container-number");
        ports.is_some_and(|ports| !ports.is_empty())
            || self.list("/Mounts").iter().any(|one| one["RW"] == true)
            || self.text("/HostConfig/NetworkMode") == "host"
            || self.networks().any(|(_, one)| {
                let address = one["IPAMConfig"]["IPv4Address"].as_str();
                address.is_some_and(|address| !address.is_empty())
            })
            || !self.name().ends_with(number)
    }
}

pub(crate) fn names(containers: &[Container]) -> String {
    Vec::from_iter(containers.iter().map(Container::name)).join(", ")
}

/// The names that Compose may give to the next containers of a service and of its group, beside the `present` ones.
pub(crate) fn next_names(project: &Project, name: &str, present: &[Container]) -> BTreeSet<String> {
    let mut names = BTreeSet::from_iter(present.iter().map(|one| one.name().to_owned()));
    for member in project.group(name) {
        let service = &project.services[member];
        let own = present.iter().filter(|one| one.service() == member);
        let number = |one: &Container| {
            one.text("/Config/Labels/com.docker.compose.container-number")
                .parse()
                .ok()
        };
        let mut numbers = BTreeSet::<usize>::from_iter(own.filter_map(number));
        let last = numbers.last().copied().unwrap_or(0);
        numbers.extend((1..=service.replicas()).map(|count| last.saturating_add(count)));
        names.extend(service.container_name.clone());
        for number in numbers {
            // The second is that of `COMPOSE_COMPATIBILITY`.
            names.extend(
                ["-", "_"].map(|mark| format!("{}{mark}{member}{mark}{number}", project.name)),
            );
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_next_names_cover_a_first_start_a_replacement_and_a_fixed_name() {
        let services = json!({"a": {"scale": 2}, "b": {"container_name": "fixed"}});
        let project = serde_json::from_value(json!({"name": "p", "services": services})).unwrap();
        let labels =
            json!({"com.docker.compose.service": "a", "com.docker.compose.container-number": "7"});
        let old = [Container(
            json!({"Name": "/earlier", "Config": {"Labels": labels}}),
        )];
        for (name, present, expected) in [
            ("a", &[][..], "p-a-1 p-a-2 p_a_1"),
            ("a", &old, "earlier p-a-7 p-a-8"),
            ("b", &[], "fixed"),
        ] {
            let found = next_names(&project, name, present);
            assert!(
                expected.split(' ').all(|one| found.contains(one)),
                "{found:?}"
            );
        }
    }

    #[test]
    fn the_time_for_a_verdict_follows_the_health_check() {
        let second = 1_000_000_000_u64;
        for (check, seconds) in [
            (Value::Null, 0),
            (json!({"Test": ["NONE"]}), 0),
            (json!({"Test": ["CMD"]}), 180),
            (
                json!({"Test": ["CMD"], "Interval": 90 * second, "Timeout": second, "Retries": 1, "StartPeriod": 9 * second}),
                100,
            ),
        ] {
            let container = Container(json!({"Config": {"Healthcheck": check}}));
            assert_eq!(container.check_time().as_secs(), seconds);
        }
    }
}
