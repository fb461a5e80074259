//! One run of `muster deploy`: cleans up, pulls, prints the plan, and updates the services in the order of their dependencies.
//! A service that fails stops only those that depend on it.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::time::Duration;

use agent::Failure;
use registrator::node::Node;

use crate::deploy::args::Args;
use crate::deploy::compose::Compose;
use crate::deploy::decide::plan::{Action, Facts, Image, Plan, pulls};
use crate::deploy::decide::project::Project;
use crate::deploy::deputy;
use crate::deploy::engine::Engine;
use crate::deploy::registry::{Claim, Registry};
use crate::deploy::spares::Spares;
use crate::deploy::terminal::{self, Interrupt, report, say};
use crate::deploy::update::Update;
use crate::store::LEASE_WAIT;

struct Run<'a> {
    args: &'a Args,
    compose: Compose,
    node: Node,
    project: &'a Project,
    interrupt: Interrupt,
    failed: BTreeSet<&'a str>,
}

/// Runs the command.
pub async fn run(args: &Args) -> Result<ExitCode, Failure> {
    let node = Box::pin(Node::open(&args.for_registrator())).await?;
    let compose = Compose::find(args, &node.config.docker_host).await?;
    let project = &compose.project(&args.services).await?;
    let mut names = project.in_order(&args.services);
    if names.is_empty() {
        return Err(
            Failure::new("the project has no active service").hint("name one, or pass --profile")
        );
    }
    let has_none = |name: &mut &str| {
        project.services[*name].replicas() == 0 || project.services[*name].provider.is_some()
    };
    for name in names.extract_if(.., has_none) {
        say(
            name,
            "left as it is, because the file asks for no container",
        );
    }
    let abandoned = deputy::await_duty().await;
    let registry = match args.dry_run {
        true => None,
        false => Some(Box::pin(Registry::open(&node)).await?),
    };
    let mut run = Run {
        args,
        compose,
        node,
        project,
        interrupt: terminal::listen()?,
        failed: BTreeSet::new(),
    };
    match (registry, &abandoned) {
        (Some(registry), Some(name)) => Box::pin(run.deputise(name, registry)).await?,
        (Some(registry), None) => {
            let mut claim = registry
                .claim(&project.name, LEASE_WAIT, &run.interrupt)
                .await?;
            let done = Box::pin(run.deploy(&names, &mut claim)).await;
            claim.release().await;
            done?;
        }
        (None, _) => run.prepare(&names).await?,
    }
    Ok(if run.failed.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

impl<'a> Run<'a> {
    /// Ends the update that a dead command has left, unless the user's next run has done so.
    async fn deputise(&mut self, name: &'a str, registry: Registry) -> Result<(), Failure> {
        let project = &self.project.name;
        registry.give_way(project).await?;
        if !self.is_resumable(name).await? && registry.unproven(project, name).await?.is_empty() {
            return Ok(());
        }
        // Nobody would repeat this run, so it outwaits any other.
        let mut claim = registry
            .claim(project, Duration::MAX, &self.interrupt)
            .await?;
        let work = async {
            self.recover(&[name], &mut claim).await?;
            self.update(name, &mut claim).finish_trial().await?
        };
        let done = Box::pin(work).await;
        claim.release().await;
        done
    }

    async fn is_resumable(&self, name: &str) -> Result<bool, Failure> {
        let (engine, project) = (Engine(&self.node), &self.project.name);
        let spares = Spares::find(engine, project, name).await?;
        Ok(spares.are_restoring() || spares.are_needed(&engine.of_service(project, name).await?))
    }

    async fn recover(&mut self, names: &[&str], claim: &mut Claim) -> Result<(), Failure> {
        self.node.refresh().await.map_err(Failure::new)?;
        for name in names {
            self.update(name, claim)
                .recover()
                .await
                .map_err(|failure| unfinished(name, failure))?;
        }
        Ok(())
    }

    async fn deploy(&mut self, names: &[&'a str], claim: &mut Claim) -> Result<(), Failure> {
        self.recover(names, claim).await?;
        self.prepare(names).await?;
        for name in names {
            if self.failed.contains(name) {
                continue;
            }
            self.check_interrupt()?;
            // The earlier updates took time, so the plan is made again.
            let verdict = match self.plan(name).await {
                Ok((plan, _)) => {
                    if !matches!(plan.action, Action::Keep) {
                        self.node.refresh().await.map_err(Failure::new)?;
                    }
                    let done = Box::pin(self.update(name, claim).perform(&plan)).await;
                    done.map_err(|failure| unfinished(name, failure))?
                }
                Err(refusal) => Err(refusal),
            };
            self.note(name, verdict);
        }
        Ok(())
    }

    /// Pulls the images, and prints the plan of each service.
    async fn prepare(&mut self, names: &[&'a str]) -> Result<(), Failure> {
        for name in names {
            let pulled = self.pull(name).await;
            self.check_interrupt()?;
            self.note(name, pulled);
        }
        for name in names {
            if !self.failed.contains(name) {
                let told = self
                    .plan(name)
                    .await
                    .map(|(plan, facts)| self.tell(&plan, &facts));
                self.note(name, told);
            }
        }
        Ok(())
    }

    async fn pull(&self, name: &str) -> Result<(), Failure> {
        let (service, image) = (&self.project.services[name], self.project.image(name));
        let (mut found, _) = Engine(&self.node).image(&image).await?;
        let is_pulled = pulls(service, found, self.args.pull);
        if self.args.dry_run {
            if is_pulled {
                say(name, &format!("would pull {image}"));
            } else if found == Image::Absent {
                say(
                    name,
                    &format!("needs the image {image}, which is not on this host"),
                );
            }
            return Ok(());
        }
        if is_pulled {
            say(name, &format!("pulling {image}"));
            if !self.compose.pull(name, self.interrupt.clone()).await {
                return Err(Failure::new(format!("{image} cannot be pulled; the service is left as it is"))
                    .hint("check its name and `docker login`; --pull missing uses an image that is already here"));
            }
            (found, _) = Engine(&self.node).image(&image).await?;
        }
        let verb = if service.build.is_some() {
            "build"
        } else {
            "pull"
        };
        match found {
            Image::Absent => Err(
                Failure::new(format!("the image {image} is not on this host"))
                    .hint(format!("run `docker compose {verb} {name}` first")),
            ),
            Image::Local | Image::Pulled => Ok(()),
        }
    }

    async fn plan(&self, name: &'a str) -> Result<(Plan, Facts<'a>), Failure> {
        let (project, engine) = (self.project, Engine(&self.node));
        let service = &project.services[name];
        let containers = engine.of_service(&project.name, name).await?;
        let count = if service.container_name.is_some() {
            1
        } else {
            containers.len().max(1)
        };
        let rehearsal = match engine.image(&project.image(name)).await?.0 {
            Image::Absent => None,
            _ => match self
                .compose
                .up(name, count, &["--dry-run", "--no-start"])
                .await
            {
                // It may refer to a container that this run has yet to start.
                Err(_) if containers.is_empty() => None,
                output => Some(output?),
            },
        };
        let has_route = self.node.wants_route(&service.labels, &service.env())
            || containers
                .iter()
                .any(|one| self.node.wants_route(&one.labels(), &one.env()));
        let facts = Facts {
            project,
            name,
            containers,
            rehearsal,
            has_route,
        };
        let plan = facts.plan().map_err(|refusal| Failure {
            message: format!("not updated: {}", refusal.message),
            ..refusal
        })?;
        match service
            .depends_on
            .keys()
            .find(|other| self.failed.contains(other.as_str()))
        {
            Some(other) if !matches!(plan.action, Action::Keep) => {
                Err(Failure::new(format!("not updated: it depends on {other}"))
                    .hint(format!("mend {other} first; if {name} does not need it, `muster deploy {name}` updates it alone")))
            }
            _ => Ok((plan, facts)),
        }
    }

    /// A dry run also tells how a service that needs no update now would get one.
    fn tell(&self, plan: &Plan, facts: &Facts<'_>) {
        let outlook = match facts.order() {
            _ if !self.args.dry_run
                || matches!(plan.action, Action::Update(_))
                || self.project.is_job(facts.name) =>
            {
                String::new()
            }
            Ok(order) => format!("; it can be updated {order}"),
            Err(refusal) => format!(
                "; an update would be refused: {} ({})",
                refusal.message,
                refusal.hint.unwrap_or_default()
            ),
        };
        say(facts.name, &format!("{plan}{outlook}"));
    }

    fn update<'b>(&'b self, name: &'b str, claim: &'b mut Claim) -> Update<'b> {
        let Self {
            args,
            compose,
            node,
            project,
            interrupt,
            ..
        } = self;
        Update {
            args,
            compose,
            node,
            claim,
            interrupt,
            project,
            name,
        }
    }

    fn note(&mut self, name: &'a str, outcome: Result<(), Failure>) {
        if let Err(failure) = outcome {
            report(name, &failure);
            self.failed.insert(name);
        }
    }

    fn check_interrupt(&self) -> Result<(), Failure> {
        match *self.interrupt.borrow() {
            true => Err(Failure::new("the command was interrupted")
                .hint("run it again to update the remaining services")),
            false => Ok(()),
        }
    }
}

fn unfinished(service: &str, failure: Failure) -> Failure {
    let first = failure
        .hint
        .map(|hint| format!("{hint}; then "))
        .unwrap_or_default();
    Failure::new(format!(
        "{service}: the update is unfinished: {}",
        failure.message
    ))
    .hint(format!(
        "{first}run `muster deploy` again, which finishes or undoes it"
    ))
}
