//! [pure] What happens to one service: whether its image is pulled, which containers go, and in which order.
//! A running service gets a gap, or a second writer to its data, only if its file asks for that.

use std::fmt;

use agent::Failure;

use super::container::{Container, names};
use super::project::{Project, Service};

const ORDER: &str = "deploy.update_config.order";

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Pull {
    Always,
    Missing,
    Never,
}

/// Where the engine has a service's image from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Image {
    Absent,
    /// Built or loaded here. A registry may have a stranger's image of that name.
    Local,
    Pulled,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    StartFirst,
    StopFirst,
}

#[derive(Debug)]
pub(crate) enum Action {
    Keep,
    /// None of its containers runs.
    Start,
    Update(Order),
}

#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) action: Action,
    /// Running containers that already match the file.
    pub(crate) kept: Vec<Container>,
    /// The other running containers.
    pub(crate) old: Vec<Container>,
    pub(crate) stopped: Vec<Container>,
    /// The number of containers to create.
    pub(crate) missing: usize,
}

/// What is known about a service.
pub(crate) struct Facts<'a> {
    pub(crate) project: &'a Project,
    pub(crate) name: &'a str,
    pub(crate) containers: Vec<Container>,
    /// The output of Compose's own dry run; `None` while the image is absent.
    pub(crate) rehearsal: Option<String>,
    pub(crate) has_route: bool,
}

pub(crate) fn pulls(service: &Service, image: Image, flag: Option<Pull>) -> bool {
    let policy = match service.pull_policy.as_str() {
        "always" => Pull::Always,
        "never" | "build" => Pull::Never,
        "missing" | "if_not_present" => Pull::Missing,
        _ if image == Image::Local || service.build.is_some() => Pull::Missing,
        _ => Pull::Always,
    };
    service.image.is_some()
        && match flag.unwrap_or(policy) {
            Pull::Always => true,
            Pull::Missing => image == Image::Absent,
            Pull::Never => false,
        }
}

impl Facts<'_> {
    pub(crate) fn plan(&self) -> Result<Plan, Failure> {
        self.check()?;
        let replicas = self.project.services[self.name].replicas();
        let (mut kept, mut old, mut stopped) = (Vec::new(), Vec::new(), Vec::new());
        for one in &self.containers {
            match one.is_running() {
                false => stopped.push(one.clone()),
                true if self.is_stale(one) || kept.len() == replicas => old.push(one.clone()),
                true => kept.push(one.clone()),
            }
        }
        let missing = replicas - kept.len();
        let is_done = |one: &Container| one.has_completed() && !self.is_stale(one);
        let action = if kept.is_empty() && old.is_empty() {
            match self.project.is_job(self.name)
                && stopped.len() == replicas
                && stopped.iter().all(is_done)
            {
                true => Action::Keep,
                false => Action::Start,
            }
        } else if missing == 0 && old.is_empty() && stopped.is_empty() {
            Action::Keep
        } else {
            Action::Update(self.order()?)
        };
        Ok(Plan {
            action,
            kept,
            old,
            stopped,
            missing,
        })
    }

    /// The order of an update, or the reason why there can be none.
    pub(crate) fn order(&self) -> Result<Order, Failure> {
        let service = &self.project.services[self.name];
        if let Some(other) = self.project.tied_to(self.name) {
            let text =
                format!("{other} shares its namespaces or volumes, and must be replaced with it");
            return Err(Failure::new(text).hint(format!(
                "run `docker compose up -d {} {other}`, which has a gap",
                self.name
            )));
        }
        let exclusive = service.exclusive_settings().join(" and ");
        let volume = service
            .writable_volume()
            .or_else(|| anonymous_volume(&self.containers).map(str::to_owned));
        let (reason, hint) = match (service.update_config("order"), volume) {
            (Some("stop-first"), _) => return Ok(Order::StopFirst),
            _ if !exclusive.is_empty() => (
                format!("two copies cannot run at once with {exclusive}"),
                format!("remove that from the file, or accept a gap with {ORDER}: stop-first"),
            ),
            (Some("start-first"), _) => return Ok(Order::StartFirst),
            (_, Some(path)) => (
                format!("it has the writable volume {path}"),
                format!(
                    "set {ORDER} to stop-first, which has a gap, or to start-first if two copies may write at once"
                ),
            ),
            _ if !self.has_route => (
                "it has no route, so muster cannot tell whether two copies may run at once"
                    .to_owned(),
                format!(
                    "set {ORDER} to start-first if they may, as for an API behind a link, or else to stop-first"
                ),
            ),
            _ => return Ok(Order::StartFirst),
        };
        Err(Failure::new(reason).hint(hint))
    }

    fn check(&self) -> Result<(), Failure> {
        if let Some([kind, name, _]) = self
            .events()
            .find(|[kind, _, verb]| *kind != "Container" && verb.starts_with("Remov"))
        {
            let text = format!(
                "the {} {name} has changed, and Compose would stop its containers",
                kind.to_lowercase()
            );
            return Err(Failure::new(text)
                .hint("undo that change, or run `docker compose up -d`, which has a gap"));
        }
        for one in &self.containers {
            let name = one.name();
            if one.is_paused() {
                return Err(Failure::new(format!("{name} is paused"))
                    .hint(format!("run `docker unpause {name}`")));
            }
            if one.is_running() && !self.is_stale(one) && !self.reports(one, "Running") {
                let text = format!("Compose's dry run does not tell whether {name} has changed");
                return Err(Failure::new(text)
                    .hint("run the command again, and see `docker compose --dry-run up -d`"));
            }
        }
        Ok(())
    }

    /// Compose decides this, so that a later `up` agrees. Its `config --hash` ignores images, and differs from the label
    /// for a service that refers to another container.
    fn is_stale(&self, container: &Container) -> bool {
        self.rehearsal.is_none()
            || self.reports(container, "Recreate")
            || self.reports(container, "Removing")
    }

    fn reports(&self, container: &Container, verb: &str) -> bool {
        self.events()
            .any(|event| event == ["Container", container.name(), verb])
    }

    /// Reads lines such as ` DRY-RUN MODE -  Container shop-web-1  Recreate`.
    fn events(&self) -> impl Iterator<Item = [&str; 3]> {
        self.rehearsal
            .iter()
            .flat_map(|text| text.lines())
            .filter_map(|line| {
                let is_kind = |word: &&str| ["Container", "Network", "Volume"].contains(word);
                let mut words = line.split_whitespace().skip_while(|word| !is_kind(word));
                Some([words.next()?, words.next()?, words.next()?])
            })
    }
}

fn anonymous_volume(containers: &[Container]) -> Option<&str> {
    containers
        .iter()
        .flat_map(Container::anonymous_volumes)
        .map(|(path, _)| path)
        .next()
}

impl fmt::Display for Order {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::StartFirst => "without a gap",
            Self::StopFirst => "with a gap (stop-first)",
        })
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let new = match self.missing {
            1 => "1 new container".to_owned(),
            count => format!("{count} new containers"),
        };
        let gone = names(&[&self.old[..], &self.stopped].concat());
        match self.action {
            Action::Keep => f.write_str("unchanged"),
            Action::Start => f.write_str("start"),
            Action::Update(_) if self.missing == 0 => write!(f, "remove {gone}"),
            Action::Update(_) if gone.is_empty() => write!(f, "add {new}"),
            Action::Update(order) => {
                write!(f, "replace {gone} with {new}, {order}")?;
                match anonymous_volume(&self.old).filter(|_| order == Order::StartFirst) {
                    Some(path) => write!(
                        f,
                        "; the data in the anonymous volume {path} is not carried over"
                    ),
                    None => Ok(()),
                }
            }
        }
    }
}
