//! [pure] What the plan says about the labels of each service, and when they are a reason to refuse it.

use std::collections::{BTreeMap, BTreeSet};

use agent::Failure;
use registrator::node::{Linted, Planned, Unserved};
use registrator::rules::container::Port;
use serde_json::Value;

use super::steps::{Action, Step};
use crate::deploy::decide::container::Container;
use crate::deploy::decide::project::Project;

const NO_ROUTE: &str = "if it serves no requests, label it with muster.route=none";

/// The container that a service would get. `image` is the engine's description, or null.
pub(crate) fn planned(project: &Project, name: &str, image: Value) -> Planned {
    // An image has its labels and variables in the same places as a container.
    let (service, image) = (&project.services[name], Container(image));
    // Compose prints each `$` twice.
    let plain = |text: &String| text.replace("$$", "$");
    let (mut labels, mut env) = (image.labels(), image.env());
    labels.extend(
        service
            .labels
            .iter()
            .map(|(key, value)| (plain(key), plain(value))),
    );
    let own = service.env();
    env.retain(|pair| {
        own.iter()
            .all(|one| one.split('=').next() != pair.split('=').next())
    });
    env.extend(own.iter().map(plain));
    let mut names = vec![name.to_owned(), project.container_name(name)];
    if service.has_host_network() {
        names.extend(Planned::HOST_NAMES.map(str::to_owned));
    }
    names.extend(service.fixed_addresses().map(str::to_owned));
    let mut exposed = ports(&image.0["Config"]["ExposedPorts"]);
    exposed.extend(service.expose.iter().filter_map(|port| Port::parse(port)));
    Planned {
        project: project.name.clone(),
        service: name.to_owned(),
        container_name: project.container_name(name),
        image: project.image(name),
        network_mode: service.network_mode.clone(),
        networks: project.networks_of(name),
        exposed,
        published: service
            .published_ports()
            .filter_map(|port| Port::parse(&port))
            .collect(),
        names,
        labels,
        swarm_labels: service.swarm_labels(),
        env,
        command: service.command.iter().flatten().map(plain).collect(),
    }
}

/// A container that exists already, as it would be after a start.
pub(crate) fn present(project: &str, container: &Container) -> Planned {
    Planned {
        project: project.to_owned(),
        service: container.service().to_owned(),
        container_name: container.name().to_owned(),
        image: container.text("/Config/Image").to_owned(),
        network_mode: container.text("/HostConfig/NetworkMode").to_owned(),
        networks: container.networks().map(|(name, _)| name.clone()).collect(),
        exposed: ports(&container.0["Config"]["ExposedPorts"]),
        published: ports(&container.0["HostConfig"]["PortBindings"]),
        labels: container.labels(),
        env: container.env(),
        ..Planned::default()
    }
}

/// The keys of one of the engine's tables of ports.
fn ports(table: &Value) -> BTreeSet<Port> {
    let entries = table.as_object().into_iter().flatten();
    entries.filter_map(|(port, _)| Port::parse(port)).collect()
}

/// Refuses new containers that would serve none of the routes that they ask for. The run's final check covers unchanged ones.
/// With `has_other_way`, clients may reach the service without muster's proxy, so a closed route is no reason.
pub(crate) fn refusal(step: &Step, linted: &Linted, has_other_way: bool) -> Option<Failure> {
    if !matches!(
        step.action,
        Action::Start | Action::Update(_) | Action::Follow
    ) {
        return None;
    }
    let mut text = match linted.unserved.as_ref()? {
        Unserved::Closed(_) if has_other_way => return None,
        Unserved::Closed(route) => format!(
            "its labels would close the route {route}: {}",
            route.closed_reason()?
        ),
        Unserved::Missing => format!("it would get no route: {}", linted.faults.join("; ")),
    };
    if !step.old.is_empty() {
        text += "; the old version stays";
    }
    Some(Failure::new(text).hint(format!(
        "correct its labels, which `muster registrator lint FILE` checks; {NO_ROUTE}; if it is the proxy that muster replaces, remove it"
    )))
}

/// Notes a route that a service with a command of its own shares with another. A worker often inherits one by mistake.
pub(crate) fn shared_route(
    project: &Project,
    name: &str,
    all: &BTreeMap<&str, Linted>,
) -> Option<String> {
    let command = project.services[name]
        .command
        .as_ref()
        .filter(|_| !project.is_job(name))?;
    let mut others = all.iter().filter(|(other, _)| {
        project.services[**other].command.as_ref() != Some(command) && !project.is_job(other)
    });
    others.find_map(|(other, linted)| {
        let mut own = all.get(name)?.open.iter();
        let route = own.find(|route| {
            linted
                .open
                .iter()
                .any(|one| one.match_key() == route.match_key())
        })?;
        Some(format!(
            "it asks for the route {route}, as {other} does; {NO_ROUTE}"
        ))
    })
}

#[cfg(test)]
mod tests {
    use catalog::route::Route;
    use serde_json::json;

    use super::*;

    fn project(services: &Value) -> Project {
        serde_json::from_value(json!({"name": "shop", "services": services})).unwrap()
    }

    #[test]
    fn the_file_overrides_the_image_and_its_dollars_count_once() {
        let project =
            project(&json!({"web": {"labels": {"a": "$$2y$$"}, "environment": {"A": "$$1"}}}));
        let image = json!({"Config": {"Labels": {"a": "0", "b": "$$"}, "Env": ["A=0", "B=0"]}});
        let found = planned(&project, "web", image);
        assert_eq!(
            json!([found.labels, found.env]),
            json!([{"a": "$2y$", "b": "$$"}, ["B=0", "A=$1"]])
        );
    }

    #[test]
    fn only_a_service_with_its_own_command_is_told_of_a_shared_route() {
        let project = project(
            &json!({"web": {}, "canary": {}, "worker": {"command": ["work"]}, "api": {"command": ["api"]}}),
        );
        let all = BTreeMap::from_iter(project.services.keys().map(|name| {
            let route = Route::parse(if name == "api" {
                "a.test/api"
            } else {
                "a.test"
            });
            (
                name.as_str(),
                Linted {
                    open: vec![route.unwrap()],
                    ..Linted::default()
                },
            )
        }));
        let told = all
            .keys()
            .copied()
            .filter(|name| shared_route(&project, name, &all).is_some());
        assert_eq!(Vec::from_iter(told), ["worker"]);
    }
}
