//! [pure] The step of each service, and the order of the steps. Compose's own dry run says which containers have changed.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use agent::Failure;

use super::order::{Order, Subject};
use crate::deploy::decide::container::{Container, names};
use crate::deploy::decide::project::Project;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Keep,
    /// None of its containers runs.
    Start,
    /// A job, which runs to its end.
    Run,
    /// A job that an earlier run has started.
    Await,
    /// Its containers stay, and are stopped and started.
    Restart,
    Update(Order),
    /// It is replaced in the step of the service whose container it shares.
    Follow,
    /// The file asks for no container.
    Remove,
}

#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub(crate) name: String,
    pub(crate) action: Action,
    pub(crate) is_served: bool,
    /// Running containers that already match the file.
    pub(crate) kept: Vec<Container>,
    /// The other running containers.
    pub(crate) old: Vec<Container>,
    pub(crate) stopped: Vec<Container>,
    /// The number of containers to create.
    pub(crate) missing: usize,
    /// Whether the service gets other containers than it has.
    pub(crate) is_recreated: bool,
    /// Why it is renewed although it has not changed.
    pub(crate) cause: Option<String>,
    /// Why it needs the user's consent.
    pub(crate) gap: Option<Failure>,
    /// Its networks that Compose creates again.
    pub(crate) changed_networks: Vec<String>,
}

/// What is known about a service.
pub(crate) struct Facts<'a> {
    pub(crate) subject: Subject<'a>,
    /// The output of Compose's own dry run; `None` while the image is absent.
    pub(crate) dry_run: Option<String>,
    /// The steps that come before this one.
    pub(crate) earlier: &'a [Step],
}

impl Facts<'_> {
    pub(crate) fn plan(&self) -> Result<Step, Failure> {
        let Subject { project, name, .. } = self.subject;
        let mut step = self.divide(false);
        self.check(&step)?;
        let is_running = !step.kept.is_empty() || !step.old.is_empty();
        let parents = project.services[name].parents();
        let mut parents = parents.filter_map(|parent| self.earlier_step(parent));
        if project.services[name].replicas() == 0 {
            step.action = Action::Remove;
        } else if project.is_job(name) {
            step.action = if step.kept.is_empty() {
                Action::Run
            } else {
                Action::Await
            };
            step.gap = step.old.first().map(|one| {
                Failure::new(format!(
                    "{} still runs an earlier version of this job",
                    one.name()
                ))
                .hint("wait for its end, or stop it")
            });
        } else if let Some(parent) =
            parents.find(|one| matches!(one.action, Action::Update(_) | Action::Follow))
        {
            (step.action, step.cause) = (Action::Follow, Some(parent.name.clone()));
            step.is_recreated = true;
        } else if !is_running {
            step.action = Action::Start;
        } else if !step.old.is_empty() || !step.stopped.is_empty() || step.missing > 0 {
            self.choose_order(&mut step);
        } else if let Some(cause) = self.lost_reference() {
            step = self.renewal(cause);
        } else if let Some(cause) = self.restart_cause() {
            let renewal = self.renewal(cause);
            let has_data = step
                .kept
                .iter()
                .any(|one| one.anonymous_volumes().next().is_some());
            match renewal.action == Action::Update(Order::StartFirst) && !has_data {
                true => step = renewal,
                false => (step.action, step.cause) = (Action::Restart, renewal.cause),
            }
        }
        if let Some(network) = step.changed_networks.first().filter(|_| is_running) {
            let text =
                format!("the network {network} has changed, and Compose would stop its containers");
            let others = step.gap.map(|other| format!(", and {}", other.message));
            step.gap =
                Some(Failure::new(text + &others.unwrap_or_default()).hint("undo that change"));
        }
        Ok(step)
    }

    /// The step when its turn has come. Earlier steps took time, and may have changed its containers.
    pub(crate) fn revise(&self, planned: &Step) -> Result<Step, Failure> {
        let mut step = self.plan()?;
        let is_untouched =
            |containers: &[Container]| step.kept.iter().all(|one| one.is_among(containers));
        match (planned.action, step.action) {
            (Action::Restart, Action::Keep) if is_untouched(&planned.kept) => {
                step = planned.clone();
            }
            (Action::Update(_), Action::Keep)
                if planned.cause.is_some() && is_untouched(&planned.old) =>
            {
                step = planned.clone();
            }
            (Action::Update(_), Action::Update(_)) => {
                (step.action, step.gap) = (planned.action, planned.gap.clone());
            }
            _ => {}
        }
        Ok(step)
    }

    /// Whether a dry run of several services says the same about this one as its own would. It does not say who uses a changed
    /// network, and may replace a container only because of a dependency.
    pub(crate) fn holds_alone(&self) -> bool {
        let Subject { project, name, .. } = self.subject;
        let step = self.divide(false);
        let may_follow = !project.services[name].depends_on.is_empty()
            && self
                .subject
                .containers_of(name)
                .any(|one| self.is_stale(one));
        self.dry_run.is_some()
            && step.changed_networks.is_empty()
            && !may_follow
            && self.check(&step).is_ok()
    }

    /// Sorts its containers into those that stay and those that go.
    fn divide(&self, is_forced: bool) -> Step {
        let Subject {
            project,
            name,
            is_served,
            ..
        } = self.subject;
        let replicas = project.services[name].replicas();
        let is_stale = |one: &Container| is_forced || self.is_stale(one);
        let (mut kept, mut old, mut stopped) = (Vec::new(), Vec::new(), Vec::new());
        for one in self.subject.containers_of(name) {
            match one.is_running() {
                false => stopped.push(one.clone()),
                true if is_stale(one) || kept.len() == replicas => old.push(one.clone()),
                true => kept.push(one.clone()),
            }
        }
        // Compose 2.40 reports only the second event.
        let removed = self
            .events()
            .filter(|[kind, _, verb]| *kind == "Network" && ["Removing", "Removed"].contains(verb));
        let removed = BTreeSet::from_iter(removed.map(|[_, name, _]| name.to_owned()));
        Step {
            name: name.to_owned(),
            action: Action::Keep,
            is_served,
            missing: replicas - kept.len(),
            is_recreated: kept.is_empty() && old.iter().chain(&stopped).all(is_stale),
            kept,
            old,
            stopped,
            cause: None,
            gap: None,
            changed_networks: Vec::from_iter(removed),
        }
    }

    fn choose_order(&self, step: &mut Step) {
        let order = self.subject.order();
        step.action = Action::Update(*order.as_ref().unwrap_or(&Order::StopFirst));
        // If only the number of containers changes, some keep running.
        step.gap = order.err().filter(|_| step.kept.is_empty());
    }

    fn renewal(&self, cause: String) -> Step {
        let mut step = self.divide(true);
        self.choose_order(&mut step);
        step.cause = Some(cause);
        step
    }

    /// Describes a container that this service refers to by id or by name, and that is gone after the earlier steps.
    fn lost_reference(&self) -> Option<String> {
        let Subject { project, name, .. } = self.subject;
        let service = &project.services[name];
        let is_recreated =
            |other: &&str| self.earlier_step(other).is_some_and(|one| one.is_recreated);
        if let Some(parent) = service.parents().find(is_recreated) {
            return Some(format!("{parent} gets a new container"));
        }
        let targets = self.subject.containers_of(name).next()?.link_targets();
        let is_renamed = |other: &&str| match self.earlier_step(other) {
            Some(step) if step.action == Action::Update(Order::StartFirst) => step.is_recreated,
            _ => {
                let present = Vec::from_iter(self.subject.containers_of(other));
                !present.is_empty() && !present.iter().any(|one| targets.contains(one.name()))
            }
        };
        let other = service
            .renamed_links()
            .find(is_renamed)
            .filter(|_| !targets.is_empty())?;
        Some(format!("its `links` name an earlier container of {other}"))
    }

    fn restart_cause(&self) -> Option<String> {
        let Subject { project, name, .. } = self.subject;
        let mut needs = project.services[name].depends_on.iter();
        let (other, _) = needs.find(|(other, need)| {
            need.restart
                && self.earlier_step(other).is_some_and(|step| {
                    let is_first = step.old.is_empty() && step.stopped.is_empty();
                    step.is_recreated && step.cause.is_none() && !is_first
                })
        })?;
        Some(format!("it depends on {other} with `restart: true`"))
    }

    fn earlier_step(&self, name: &str) -> Option<&Step> {
        self.earlier.iter().find(|step| step.name == name)
    }

    fn check(&self, step: &Step) -> Result<(), Failure> {
        if let Some(name) = step
            .stopped
            .iter()
            .find(|one| one.is_paused())
            .map(Container::name)
        {
            return Err(Failure::new(format!("{name} is paused"))
                .hint(format!("run `docker unpause {name}`")));
        }
        // One in a crash loop may have exited since it was listed.
        let is_unclear = |one: &&Container| {
            one.restarts() == 0 && !self.reports(one, "Running") && !self.reports(one, "Stopping")
        };
        match step.kept.iter().find(is_unclear) {
            Some(one) => {
                let text = format!(
                    "Compose's dry run does not tell whether {} has changed",
                    one.name()
                );
                Err(Failure::new(text)
                    .hint("run the command again, and see `docker compose --dry-run up -d`"))
            }
            None => Ok(()),
        }
    }

    /// Compose decides this, so that a later `up` agrees. Its `config --hash` ignores images, and differs from the label
    /// for a service that refers to another container.
    fn is_stale(&self, container: &Container) -> bool {
        self.dry_run.is_none()
            || self.reports(container, "Recreate")
            || self.reports(container, "Removing")
    }

    fn reports(&self, container: &Container, verb: &str) -> bool {
        self.events()
            .any(|event| event == ["Container", container.name(), verb])
    }

    /// Reads lines such as ` DRY-RUN MODE -  Container shop-web-1  Recreate`.
    fn events(&self) -> impl Iterator<Item = [&str; 3]> {
        self.dry_run
            .iter()
            .flat_map(|text| text.lines())
            .filter_map(|line| {
                let is_kind = |word: &&str| ["Container", "Network"].contains(word);
                let mut words = line.split_whitespace().skip_while(|word| !is_kind(word));
                Some([words.next()?, words.next()?, words.next()?])
            })
    }
}

/// Sorts the steps. Where `depends_on` leaves a choice, a service comes before those that may call it.
pub(crate) fn schedule(project: &Project, steps: Vec<Step>) -> Vec<Step> {
    let mut steps = BTreeMap::from_iter(steps.into_iter().map(|step| (step.name.clone(), step)));
    let rank = |name: &str| {
        let mut needs = project.services[name].depends_on.values();
        match steps[name].action {
            Action::Keep | Action::Follow => 0,
            Action::Start if !needs.any(|need| need.awaits_health()) => 1,
            Action::Start => 2,
            Action::Run | Action::Await => 3,
            Action::Update(_) | Action::Restart if !steps[name].is_served => 4,
            Action::Update(_) | Action::Restart => 5,
            Action::Remove => 6,
        }
    };
    let names = project.services.keys().map(String::as_str);
    let ordered = project.in_order(
        names.filter(|name| steps.contains_key(*name)).collect(),
        rank,
    );
    ordered
        .into_iter()
        .filter_map(|name| steps.remove(name))
        .collect()
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let new = match self.missing {
            1 => "1 new container".to_owned(),
            count => format!("{count} new containers"),
        };
        let gone = names(&[&self.old[..], &self.stopped].concat());
        match self.action {
            Action::Keep => f.write_str("unchanged")?,
            Action::Start => f.write_str("start")?,
            Action::Run if self.is_recreated => f.write_str("start, and wait for its end")?,
            Action::Run => f.write_str("unchanged; run it again, as Compose does")?,
            Action::Await => f.write_str("still runs; wait for its end")?,
            Action::Restart => write!(f, "restart {}, with downtime", names(&self.kept))?,
            Action::Follow => {
                return write!(
                    f,
                    "replace together with {}",
                    self.cause.as_deref().unwrap_or_default()
                );
            }
            Action::Remove => write!(f, "remove {gone}")?,
            Action::Update(_) if self.missing == 0 => write!(f, "remove {gone}")?,
            Action::Update(_) if gone.is_empty() => write!(f, "add {new}")?,
            Action::Update(order) => write!(f, "replace {gone} with {new}, {order}")?,
        }
        if let Some(cause) = &self.cause {
            write!(f, ", because {cause}")?;
        }
        for network in &self.changed_networks {
            write!(
                f,
                "; it stops while the network {network} is created again, which cannot be rolled back"
            )?;
        }
        let mut anonymous = self.old.iter().flat_map(Container::anonymous_volumes);
        match anonymous
            .next()
            .filter(|_| self.action == Action::Update(Order::StartFirst) && self.missing > 0)
        {
            Some((path, _)) => write!(
                f,
                "; the data in the anonymous volume {path} is not carried over"
            ),
            None => Ok(()),
        }
    }
}
