//! Performs the steps of a plan, and then checks the whole project.
//! A step that fails stops only those that depend on it or share its new image. `summary.rs` then says which version of each
//! service runs.

mod final_check;
mod jobs;
mod networks;

mod summary;
mod updates;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agent::Failure;
use catalog::traffic::Summary;
use futures::future::join_all;
use tokio::time::Instant;

use self::updates::{Pending, Update};
use crate::deploy::access::context::{Context, Deployer};
use crate::deploy::access::restore_point::age;
use crate::deploy::access::store::Claim;
use crate::deploy::access::watchdog::Watchdog;
use crate::deploy::decide::container::Container;
use crate::deploy::decide::plan::order::Order;
use crate::deploy::decide::plan::progress::{Candidate, Progress, is_crashing, together};
use crate::deploy::decide::plan::steps::{Action, Step};
use crate::deploy::decide::update::baseline::{Answers, Baseline};

use crate::deploy::decide::update::machine::with_outcome;
use crate::deploy::plan::dry_run::facts;
use crate::deploy::plan::images::new_image;
use crate::deploy::plan::{Plan, not_updated};
use crate::deploy::terminal::{report, say};
use crate::probe::Response;
use crate::prober::measure;

pub(crate) struct Run<'a, 'c> {
    context: &'a mut Context<'c>,
    claim: &'a Claim,
    plan: &'a Plan,
    progress: BTreeMap<&'a str, Progress>,
    /// The services whose containers this run has started or replaced, also for a short time.
    moved: Vec<&'a str>,
    pending: Vec<Pending<'a>>,
    /// The new images whose updates have failed, by fingerprint, each with that service.
    rejected: BTreeMap<String, String>,
    /// The layers of the images with which an update has passed.
    proven: BTreeSet<String>,
    /// The routes of the project before the first step.
    responses: Vec<Response>,
    /// Whether a container was left to its upgrade. No caller is restarted then, since that might stop it.
    has_left: bool,
    has_failed: bool,
}

impl<'a, 'c> Run<'a, 'c> {
    pub(crate) fn new(context: &'a mut Context<'c>, claim: &'a Claim, plan: &'a Plan) -> Self {
        Self {
            context,
            claim,
            plan,
            progress: BTreeMap::new(),
            moved: Vec::new(),
            pending: Vec::new(),
            rejected: BTreeMap::new(),
            proven: BTreeSet::new(),
            responses: Vec::new(),
            has_left: false,
            has_failed: false,
        }
    }

    /// Returns whether the project is in the planned state, and works. `counted` are the proxies' counts when the command began.
    pub(crate) async fn perform(
        mut self,
        counted: &Summary,
        counted_at: Instant,
    ) -> Result<bool, Failure> {
        let earlier = self.context.containers().await?;
        let mut done = Box::pin(self.perform_steps()).await;
        if done.is_ok() {
            done = Box::pin(self.check_project()).await;
        }
        if self.context.is_interrupted() {
            Box::pin(self.roll_back_pending("the command was interrupted", |_| true)).await?;
        }
        if done.is_err() || self.has_failed {
            self.print_versions().await;
        } else {
            for pin in &self.plan.pins {
                // The engine refuses this while a container has no other tag for its image.
                let _ = self.context.engine().untag(pin).await;
            }
        }
        if done.is_ok() && !self.moved.is_empty() {
            self.print_requests(counted, earlier, counted_at.elapsed())
                .await;
        }
        done.map(|()| !self.has_failed)
    }

    fn deployer(&self) -> Deployer<'_> {
        Deployer {
            context: self.context,
            claim: self.claim,
        }
    }

    /// Does the `work` for some services, while the others that have started get traffic once they are ready.
    fn admitting<T>(
        &self,
        names: &[&str],
        work: impl Future<Output = T>,
    ) -> impl Future<Output = T> {
        let all = self.progress.iter();
        let started = all
            .filter(|(other, progress)| **progress == Progress::Starting && !names.contains(other));
        self.deployer()
            .admitting(started.map(|(other, _)| *other).collect(), Box::pin(work))
    }

    async fn perform_steps(&mut self) -> Result<(), Failure> {
        let (plan, project) = (self.plan, self.context.project);
        let is_monitored = |name: &str| project.services[name].is_monitored();
        self.responses = measure(self.deployer().routes_of(is_monitored).await?.targets).await;
        // A routed orphan keeps serving until its successor does, unless that needs its port or its data.
        let is_late = |one: &Container| self.context.is_served(one) && !one.holds_resources();
        let (late, early): (Vec<_>, Vec<_>) = plan.orphans.iter().cloned().partition(is_late);
        self.retire(&project.name, &early).await?;
        let stopped = plan
            .steps
            .iter()
            .filter(|step| !step.changed_networks.is_empty());
        self.moved.extend(stopped.map(|step| step.name.as_str()));
        Box::pin(self.context.recreate_networks(&plan.steps)).await?;
        let mut left = Vec::from_iter(&plan.steps);
        while !left.is_empty() {
            let (next, mut updates) = (Box::pin(self.next_steps(&left)).await?, Vec::new());
            for step in
                Vec::from_iter(left.extract_if(.., |step| next.contains(&step.name.as_str())))
            {
                self.context.check_interrupt()?;
                let begun = Box::pin(self.perform_step(step)).await;
                updates.extend(begun.map_err(|failure| unfinished(&step.name, failure))?);
            }
            Box::pin(self.update_all(updates)).await?;
            Box::pin(self.finish_proven()).await?;
        }
        left.extend(&plan.steps);
        while !left.is_empty() {
            let all = left.iter().map(|step| Candidate {
                name: &step.name,
                ..Candidate::default()
            });
            let next = together(project, &Vec::from_iter(all));
            let steps =
                Vec::from_iter(left.extract_if(.., |step| next.contains(&step.name.as_str())));
            Box::pin(self.settle(&steps)).await?;
        }
        if !self.has_failed {
            self.retire(&project.name, &late).await?;
        }
        Ok(())
    }

    /// An update is only prepared, and returned.
    async fn perform_step(&mut self, planned: &'a Step) -> Result<Option<Update<'a>>, Failure> {
        let name = planned.name.as_str();
        let mut point = self.context.restore_point(name).await?;
        let resumes = point.is_needed(&self.context.of_group(name).await?)
            && !matches!(
                planned.action,
                Action::Update(Order::StartFirst) | Action::Run | Action::Await | Action::Remove
            );
        if planned.action != Action::Keep && !Box::pin(self.await_dependencies(planned)).await? {
            return Ok(None);
        }
        let step = match Box::pin(self.revise(planned)).await {
            Ok(step) => step,
            Err(refusal) => {
                self.fail(name, &not_updated(refusal));
                return Ok(None);
            }
        };
        if !resumes && self.skip_rejected(name, &step).await? {
            return Ok(None);
        }
        if !resumes {
            std::mem::take(&mut point)
                .discard(self.context.engine())
                .await?;
        }
        if step.action == Action::Keep && !resumes {
            let progress = if planned.action == Action::Follow {
                Progress::Done
            } else {
                Progress::Unchanged
            };
            self.progress.insert(name, progress);
            return Ok(None);
        }
        self.context.node.refresh().await.map_err(Failure::new)?;
        self.moved.push(name);
        if resumes || matches!(step.action, Action::Update(_)) {
            return Ok(Some(Update { name, step, point }));
        }
        let result = match step.action {
            Action::Remove => self
                .retire(name, &[step.old, step.stopped].concat())
                .await
                .map(|()| Ok(Progress::Done))?,
            _ => self.admitting(&[name], self.start(&step)).await,
        };
        if result.is_err() {
            self.deployer().finish(name).await?;
        }
        self.note(name, result);
        Ok(None)
    }

    /// Fails an update to an image that another service has just given up. Nothing counts the errors of a worker.
    async fn skip_rejected(&mut self, name: &'a str, step: &Step) -> Result<bool, Failure> {
        if self.rejected.is_empty() {
            return Ok(false);
        }
        let image = new_image(self.context, step).await?;
        let Some(other) = image.and_then(|id| self.rejected.get(&id)) else {
            return Ok(false);
        };
        let failure = Failure::new(format!("not updated: its new image has failed in {other}"));
        let hint = format!("fix {other} first, or update {name} alone with `muster deploy {name}`");
        self.fail(name, &failure.hint(hint));
        self.progress.insert(name, Progress::Skipped);
        Ok(true)
    }

    /// Asks Compose again, if an earlier step may have changed its answer.
    async fn revise(&self, planned: &Step) -> Result<Step, Failure> {
        let is_untouched = planned.action == Action::Keep
            && planned.changed_networks.is_empty()
            && self.context.project.services[&planned.name]
                .parents()
                .next()
                .is_none();
        if self.moved.is_empty() || is_untouched {
            return Ok(planned.clone());
        }
        let containers = self.context.containers().await?;
        let subject = self.context.subject(&planned.name, &containers);
        let step = facts(self.context, subject, &[]).await?.revise(planned)?;
        match step
            .gap
            .clone()
            .filter(|_| planned.gap.is_none() && !self.context.args.yes)
        {
            Some(gap) => Err(gap.hint("that was not in the plan; deploy again")),
            None => Ok(step),
        }
    }

    /// Lets Compose start a service or a job, and waits for the job.
    async fn start(&self, step: &Step) -> Result<Progress, Failure> {
        let (context, name) = (&*self.context, step.name.as_str());
        match step.action {
            Action::Await => say(name, "waiting for its end"),
            Action::Restart => {
                say(name, "restarting");
                let (containers, group) =
                    (context.of_group(name).await?, context.project.group(name));
                if step.is_served {
                    Box::pin(self.deployer().open_queue(name, &containers)).await?;
                }
                let watchdog = Watchdog::for_restart(&containers);
                // Unlike `compose restart`, this runs the hooks that `up` would run.
                context.engine().stop(&containers).await?;
                if step.is_served {
                    self.deployer().hold_successors(name, &[]).await?;
                }
                let flags = ["--detach", "--no-recreate"];
                let started = context.compose.up(context.project, &group, &flags).await;
                if let Some(watchdog) = watchdog {
                    watchdog.dismiss();
                }
                started?;
            }
            _ => {
                say(name, "starting");
                if step.is_served && step.action == Action::Start {
                    self.deployer().hold_successors(name, &[]).await?;
                }
                let started = context
                    .compose
                    .up(context.project, &[name], &["--detach"])
                    .await;
                started.map_err(|fault| with_outcome(fault, "no earlier version was running"))?;
            }
        }
        if matches!(step.action, Action::Run | Action::Await) {
            return context.await_job(name).await.map(|()| Progress::Done);
        }
        Ok(Progress::Starting)
    }

    /// Returns whether the step may go on.
    async fn await_dependencies(&mut self, step: &'a Step) -> Result<bool, Failure> {
        let (name, plan) = (step.name.as_str(), self.plan);
        for (other, need) in &self.context.project.services[name].depends_on {
            let Some(needed) = plan.steps.iter().find(|one| one.name == *other) else {
                continue;
            };
            if self
                .progress
                .get(other.as_str())
                .is_some_and(|one| one.is_awaited(need, step.action))
            {
                Box::pin(self.settle(&[needed])).await?;
            }
            if self
                .progress
                .get(other.as_str())
                .is_some_and(|one| one.blocks(need))
            {
                let hint = format!(
                    "fix {other} first; if {name} does not need it, `muster deploy {name}` updates it alone"
                );
                self.fail(
                    name,
                    &Failure::new(format!("not updated: it depends on {other}")).hint(hint),
                );
                self.progress.insert(name, Progress::Skipped);
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Checks the services that this run has started, and those that it has left as they were.
    async fn settle(&mut self, steps: &[&'a Step]) -> Result<(), Failure> {
        let names = Vec::from_iter(steps.iter().map(|step| step.name.as_str()));
        if names
            .iter()
            .any(|name| self.progress.get(name) == Some(&Progress::Starting))
        {
            self.context.node.refresh().await.map_err(Failure::new)?;
        }
        let all = join_all(steps.iter().map(|step| self.settle_one(step)));
        let results = self.admitting(&names, all).await;
        for (name, result) in names.into_iter().zip(results) {
            if let Some(result) = result? {
                self.note(name, result);
            }
        }
        Ok(())
    }

    /// `None` if it has been checked already.
    async fn settle_one(&self, step: &Step) -> Result<Option<Result<Progress, Failure>>, Failure> {
        let name = step.name.as_str();
        let Some(progress @ (Progress::Starting | Progress::Unchanged)) = self.progress.get(name)
        else {
            return Ok(None);
        };
        let containers = self.context.of_service(name).await?;
        if *progress == Progress::Starting
            || containers
                .iter()
                .any(|one| is_crashing(one.restarts(), uptime(one)))
        {
            let outcome = Box::pin(self.deployer().check_start(name, step.is_served)).await?;
            return Ok(Some(outcome.into_failure().map_or(Ok(Progress::Done), Err)));
        }
        // After a change, it may need time to recover. Otherwise its time began with its start.
        let age = containers
            .iter()
            .map(uptime)
            .min()
            .filter(|_| self.moved.is_empty());
        let ready = self
            .deployer()
            .await_ready(&containers, &Baseline::default(), age.unwrap_or_default())
            .await?;
        Ok(Some(ready.map(|()| Progress::Checked).map_err(|fault| {
            Failure {
                message: format!("unchanged, but {}", fault.message),
                ..fault
            }
        })))
    }

    /// Restarts the callers that have lost one of the `moved` services. Returns those that still fail.
    async fn repair_routes(&self, moved: &[&str]) -> Result<BTreeMap<String, String>, Failure> {
        let (before, moved) = (
            Answers::of(&self.responses),
            if self.has_left { &[] } else { moved },
        );
        Box::pin(self.deployer().repair_routes(&before, moved)).await
    }

    /// Whether the last checks apply to a service.
    fn is_checked(&self, name: &str) -> bool {
        let progress = self.progress.get(name);
        matches!(progress, Some(Progress::Done | Progress::Checked))
            && self.context.project.services[name].is_monitored()
    }

    /// Drains containers that have no successor in their service, and removes them.
    async fn retire(&self, name: &str, containers: &[Container]) -> Result<(), Failure> {
        if containers.is_empty() {
            return Ok(());
        }
        self.deployer().drain(name, containers).await?;
        self.context.remove(name, containers).await?;
        self.claim.stage(name, &[]).await
    }

    fn note(&mut self, name: &'a str, result: Result<Progress, Failure>) {
        match result {
            Ok(progress) => {
                if progress == Progress::Done
                    && self.pending.iter().all(|pending| pending.name != name)
                {
                    say(name, "up to date");
                }
                self.progress.insert(name, progress);
            }
            Err(failure) => self.fail(name, &failure),
        }
    }

    fn fail(&mut self, name: &'a str, failure: &Failure) {
        report(name, failure);
        self.progress.insert(name, Progress::Failed);
        self.has_failed = true;
    }
}

fn uptime(container: &Container) -> Duration {
    age(container.text("/State/StartedAt"))
}

pub(crate) fn unfinished(service: &str, failure: Failure) -> Failure {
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
