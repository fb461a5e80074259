//! [pure] Whether the new containers of a service may start beside the old ones.
//! A running service gets downtime, or a second writer to its data, only if its file or the user asks for that.

use std::fmt;

use agent::Failure;
use serde_json::{Value, json};

use crate::deploy::decide::container::{ANONYMOUS_DIGITS, Container};
use crate::deploy::decide::project::Project;

const ORDER: &str = "deploy.update_config.order";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    StartFirst,
    StopFirst,
}

/// One service, and what runs on this host.
#[derive(Clone, Copy)]
pub(crate) struct Subject<'a> {
    pub(crate) project: &'a Project,
    pub(crate) name: &'a str,
    /// Those of the whole project.
    pub(crate) containers: &'a [Container],
    pub(crate) is_served: bool,
}

impl<'a> Subject<'a> {
    pub(crate) fn containers_of(self, service: &str) -> impl Iterator<Item = &'a Container> {
        let all = self.containers.iter();
        all.filter(move |one| one.service() == service)
    }

    /// The order of an update. The error names all reasons for downtime that the file does not ask for.
    pub(crate) fn order(self) -> Result<Order, Failure> {
        let service = &self.project.services[self.name];
        let chosen = service
            .update_config("order")
            .or_else(|| self.order_of_muster());
        let group = self.project.group(self.name);
        let accepts_downtime = |name: &&'a str| {
            let order = self.project.services[*name].update_config("order");
            order.or_else(|| Self { name, ..self }.order_of_muster()) == Some("stop-first")
        };
        if group.iter().all(accepts_downtime) {
            return Ok(Order::StopFirst);
        }
        let (mut reasons, exclusive) = (Vec::new(), service.exclusive_settings());
        if group.len() > 1 {
            let others = group[1..].join(" and ");
            reasons.push(format!(
                "{others} shares its namespaces or volumes, and must be replaced with it"
            ));
        }
        if !exclusive.is_empty() {
            reasons.push(format!(
                "two copies cannot run at once with {}",
                exclusive.join(" and ")
            ));
        }
        let mut hint = match (group.len(), reasons.is_empty()) {
            (2.., _) => format!("accept downtime for all of them with {ORDER}: stop-first"),
            (_, false) if service.is_single() => {
                format!("accept downtime with {ORDER}: stop-first")
            }
            (_, false) => {
                format!("remove that from the file, or accept downtime with {ORDER}: stop-first")
            }
            (_, true) => format!(
                "set {ORDER} to start-first if they may, as for an API behind a link, or else to stop-first"
            ),
        };
        if chosen.is_none() {
            if let [path, others @ ..] = &self.unshared_volumes()[..] {
                if reasons.is_empty() {
                    hint = format!(
                        "set {ORDER} to stop-first, which has downtime, or to start-first if two copies may write at once"
                    );
                } else if group.len() == 1 {
                    // Advice to remove a setting would read as advice to remove the volume.
                    hint = format!("accept downtime with {ORDER}: stop-first");
                }
                let also = match others {
                    [] => String::new(),
                    _ => format!(" (also {})", others.join(", ")),
                };
                reasons.push(format!("it has the writable volume {path}{also}"));
            }
            if !self.is_served && reasons.is_empty() {
                reasons.push(
                    "it has no route, so muster cannot tell whether two copies may run at once"
                        .to_owned(),
                );
            }
        }
        match reasons.is_empty() {
            true => Ok(Order::StartFirst),
            false => Err(Failure::new(reasons.join(", and ")).hint(hint)),
        }
    }

    /// Whether it has a writable volume, and its file says that no second copy may run.
    pub(crate) fn is_only_writer(self) -> bool {
        let service = &self.project.services[self.name];
        let mut containers = self.containers_of(self.name);
        service.update_config("order") == Some("stop-first")
            && (!service.writable_volumes().is_empty()
                || containers.any(|one| one.has_data(self.project)))
    }

    /// Explains a start-first update with a writable volume that the file has not asked for.
    pub(crate) fn inference(self) -> Option<String> {
        let service = &self.project.services[self.name];
        let chosen = service
            .update_config("order")
            .or_else(|| self.order_of_muster());
        let paths = Vec::from_iter(service.writable_volumes().into_iter().map(|(_, path)| path));
        let is_inferred =
            chosen.is_none() && !paths.is_empty() && matches!(self.order(), Ok(Order::StartFirst));
        is_inferred.then(|| {
            format!(
                "two copies then write to {}, which muster takes to be safe because containers of its image share that anyway ({ORDER}: stop-first declines)",
                paths.join(" and ")
            )
        })
    }

    /// How a later update would go. `has_consent` is `--yes`.
    pub(crate) fn outlook(self, has_consent: bool) -> String {
        match (self.order(), self.inference()) {
            (Ok(order), None) => format!("it can be updated {order}"),
            (Ok(order), Some(reason)) => format!("it can be updated {order}; {reason}"),
            (Err(gap), _) if has_consent => {
                format!("it can be updated {}: {}", Order::StopFirst, gap.message)
            }
            (Err(gap), _) => format!(
                "an update would be refused without --yes: {} ({})",
                gap.message,
                gap.hint.unwrap_or_default()
            ),
        }
    }

    /// A link keeps nothing. A sidecar's file stays in its volume, so the application has no downtime.
    fn order_of_muster(self) -> Option<&'static str> {
        let arguments = self.containers_of(self.name).next()?.muster_arguments()?;
        let runs_program = |word: &&str| word.starts_with("--exec") || word.starts_with("--proxy");
        match *arguments.first()? {
            "link" => Some("start-first"),
            "confd" if !arguments.iter().any(runs_program) => Some("stop-first"),
            _ => None,
        }
    }

    /// The writable volumes for which nothing shows that two copies may write at once.
    fn unshared_volumes(self) -> Vec<String> {
        let volumes = self.project.services[self.name].writable_volumes();
        let unshared = volumes.into_iter().filter(|(source, _)| {
            !self.is_served || source.is_none_or(|source| !self.is_shared(source))
        });
        let mut paths = Vec::from_iter(unshared.map(|(_, path)| path));
        let containers = self.containers_of(self.name);
        for (path, _) in containers.flat_map(Container::anonymous_volumes) {
            if paths.iter().all(|one| one != path) {
                paths.push(path.to_owned());
            }
        }
        paths
    }

    /// Whether two running containers of one image write to it already. Another image proves nothing: that may be a backup job.
    fn is_shared(self, source: &str) -> bool {
        let services = &self.project.services;
        let own = &services[self.name];
        let image = self
            .containers_of(self.name)
            .next()
            .map(|one| one.text("/Image"));
        let writers = self.containers.iter().filter(|one| {
            services.get(one.service()).is_some_and(|other| {
                let is_same_image = Some(one.text("/Image")) == image
                    || (other.build.is_some() && other.build == own.build);
                one.is_running()
                    && is_same_image
                    && !self.project.is_job(one.service())
                    && other
                        .writable_volumes()
                        .iter()
                        .any(|(found, _)| *found == Some(source))
            })
        });
        writers.count() > 1
    }
}

/// The containers that a service will have after its start, as far as [`Subject::order`] reads them. `image` is the engine's
/// description, or null.
pub(crate) fn expected_containers(project: &Project, name: &str, image: &Value) -> Vec<Container> {
    let (service, config) = (&project.services[name], &image["Config"]);
    let of_image = |key: &str| serde_json::from_value::<Vec<String>>(config[key].clone()).ok();
    let entrypoint = service
        .entrypoint
        .clone()
        .or_else(|| of_image("Entrypoint"));
    let command = service
        .command
        .clone()
        .or_else(|| of_image("Cmd").filter(|_| service.entrypoint.is_none()));
    let words = Vec::from_iter(entrypoint.into_iter().chain(command).flatten());
    let declared = config["Volumes"].as_object().into_iter().flatten();
    let anonymous = declared.filter(|(path, _)| !service.mounts(path));
    let mounts = anonymous
        .map(|(path, _)| json!({"Destination": path, "Name": "0".repeat(ANONYMOUS_DIGITS)}));
    let container = Container(json!({
        "Image": image["Id"].as_str().map_or_else(|| project.image(name), str::to_owned),
        "Path": words.first(),
        "Args": words.get(1..),
        "Mounts": Vec::from_iter(mounts),
        "State": {"Status": "running"},
        "Config": {"Labels": {"com.docker.compose.service": name}},
    }));
    // Two show that a volume is shared.
    vec![container; service.replicas().min(2)]
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::StartFirst => "without downtime",
            Self::StopFirst => "with downtime (stop-first)",
        })
    }
}
