//! Performs the steps of a plan, and then checks the whole project.
//! A step that fails stops only those that depend on it or share its new image. `summary.rs` then says which version of each
//! service runs.

mod routes;
mod summary;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agent::Failure;
use tokio::time::{Instant, sleep};

use crate::deploy::context::{Context, Deployer};
use crate::deploy::decide::baseline::Answers;
use crate::deploy::decide::container::Container;
use crate::deploy::decide::observation::Observation;
use crate::deploy::decide::order::Order;
use crate::deploy::decide::plan::{Action, Step};
use crate::deploy::decide::probe::{Target, is_outage};
use crate::deploy::images::new_image;
use crate::deploy::planner::{Plan, facts, not_updated, subject};
use crate::deploy::prober::measure;
use crate::deploy::registry::Claim;
use crate::deploy::restore_point::{RestorePoint, age};
use crate::deploy::terminal::{report, say};
use crate::deploy::update::{Change, Others, Outcome, with_outcome};
use crate::deploy::watchdog::Watchdog;
use crate::errors::{Routed, SETTLE};

/// A container that its restart policy has started this recently must show that it stays up.
const CRASH_LOOP_UPTIME: Duration = Duration::from_secs(10);

/// How far a service has come.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// It had no change, and has not been checked.
    Unchanged,
    /// It had no change, and is ready.
    Checked,
    /// It is judged when another service needs it, or at the end. It may need a service that starts later.
    Starting,
    Done,
    Failed,
    /// It depends on a service that has failed, or would get the new image of one.
    Skipped,
}

pub(crate) struct Run<'a, 'c> {
    context: &'a mut Context<'c>,
    claim: &'a Claim,
    plan: &'a Plan,
    progress: BTreeMap<&'a str, Progress>,
    /// The services whose containers this run has started or replaced, also for a short time.
    moved: Vec<&'a str>,
    provisional: Vec<Change>,
    /// The new images whose updates have failed, by id, each with that service.
    rejected: BTreeMap<String, String>,
    /// The routes of the project before the first step.
    answers: Answers,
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
            provisional: Vec::new(),
            rejected: BTreeMap::new(),
            answers: Answers::default(),
            has_failed: false,
        }
    }

    /// Returns whether the project is in the planned state, and works.
    pub(crate) async fn perform(mut self) -> Result<bool, Failure> {
        let mut done = Box::pin(self.perform_steps()).await;
        if done.is_ok() {
            done = Box::pin(self.check_project()).await;
        }
        if done.is_ok() && !self.has_failed {
            done = Box::pin(self.check_clients()).await;
        }
        if done.is_ok() && !self.has_failed {
            done = Box::pin(self.check_routes()).await;
        }
        if self.context.is_interrupted() {
            Box::pin(self.undo_provisional("the command was interrupted")).await?;
        }
        if done.is_err() || self.has_failed {
            self.tell_versions().await;
        } else {
            for pin in &self.plan.pins {
                // The engine refuses this while a container has no other tag for its image.
                let _ = self.context.engine().untag(pin).await;
            }
        }
        done.map(|()| !self.has_failed)
    }

    fn deployer(&self) -> Deployer<'_> {
        Deployer {
            context: self.context,
            claim: self.claim,
        }
    }

    /// Does the `work` for one service, while the others that have started get traffic once they are ready.
    fn admitting<T>(&self, name: &str, work: impl Future<Output = T>) -> impl Future<Output = T> {
        let all = self.progress.iter();
        let started =
            all.filter(|(other, progress)| **progress == Progress::Starting && **other != name);
        self.deployer()
            .admitting(started.map(|(other, _)| *other).collect(), Box::pin(work))
    }

    async fn perform_steps(&mut self) -> Result<(), Failure> {
        let (plan, project) = (self.plan, self.context.project);
        let is_watched = |name: &str| project.services[name].is_watched();
        self.answers = self.deployer().answers(is_watched).await?;
        // A routed orphan keeps serving until its successor does, unless that needs its port or its data.
        let is_late = |one: &Container| self.context.wants_route(one) && !one.holds_resources();
        let (late, early): (Vec<_>, Vec<_>) = plan.orphans.iter().cloned().partition(is_late);
        self.retire(&project.name, &early).await?;
        let stopped = plan
            .steps
            .iter()
            .filter(|step| !step.changed_networks.is_empty());
        self.moved.extend(stopped.map(|step| step.name.as_str()));
        Box::pin(self.context.recreate_networks(&plan.steps)).await?;
        for step in &plan.steps {
            self.context.check_interrupt()?;
            let done = Box::pin(self.perform_step(step)).await;
            done.map_err(|failure| unfinished(&step.name, failure))?;
        }
        for step in &plan.steps {
            Box::pin(self.settle(step)).await?;
        }
        if !self.has_failed {
            self.retire(&project.name, &late).await?;
        }
        Ok(())
    }

    async fn perform_step(&mut self, planned: &'a Step) -> Result<(), Failure> {
        let name = planned.name.as_str();
        let mut point = self.context.restore_point(name).await?;
        let resumes = point.is_needed(&self.context.of_group(name).await?)
            && !matches!(
                planned.action,
                Action::Update(Order::StartFirst) | Action::Run | Action::Await | Action::Remove
            );
        if planned.action != Action::Keep && !Box::pin(self.await_dependencies(planned)).await? {
            return Ok(());
        }
        let step = match Box::pin(self.revise(planned)).await {
            Ok(step) => step,
            Err(refusal) => {
                self.fail(name, &not_updated(refusal));
                return Ok(());
            }
        };
        if !resumes && self.skip_rejected(name, &step).await? {
            return Ok(());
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
            return Ok(());
        }
        self.context.node.refresh().await.map_err(Failure::new)?;
        self.moved.push(name);
        let result = match step.action {
            _ if resumes => self.update(&step, point).await?,
            Action::Update(_) => self.update(&step, point).await?,
            Action::Remove => self
                .retire(name, &[step.old, step.stopped].concat())
                .await
                .map(|()| Ok(Progress::Done))?,
            _ => self.admitting(name, self.start(&step)).await,
        };
        self.note(name, result);
        Ok(())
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
        let hint =
            format!("mend {other} first, or update {name} alone with `muster deploy {name}`");
        self.fail(name, &failure.hint(hint));
        self.progress.insert(name, Progress::Skipped);
        Ok(true)
    }

    async fn revise(&self, planned: &Step) -> Result<Step, Failure> {
        let containers = self.context.containers().await?;
        let subject = subject(self.context, &planned.name, &containers);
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

    async fn update(
        &mut self,
        step: &Step,
        point: RestorePoint,
    ) -> Result<Result<Progress, Failure>, Failure> {
        let mut others = Others::default();
        for other in &self.plan.steps {
            match self.progress.get(other.name.as_str()) {
                None if matches!(other.action, Action::Update(_)) => {
                    others.pending.insert(other.name.as_str())
                }
                Some(Progress::Starting) => others.starting.insert(other.name.as_str()),
                _ => false,
            };
        }
        // The name may mean the old image again after a failure.
        let image = new_image(self.context, step).await?;
        let outcome = self
            .admitting(&step.name, self.deployer().update(step, point, &others))
            .await?;
        match outcome {
            Outcome::Done => {}
            Outcome::Provisional(change) => self.provisional.push(*change),
            Outcome::Failed(fault) => {
                self.rejected.extend(image.zip(Some(step.name.clone())));
                // Its callers may have kept the address of the version that went. The last check reports what stays broken.
                Box::pin(self.deployer().mend_routes(&self.answers, &[&step.name])).await?;
                return Ok(Err(fault));
            }
        }
        Ok(Ok(Progress::Done))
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
                if step.has_route {
                    Box::pin(self.deployer().open_gap(name, &containers)).await?;
                }
                let watchdog = Watchdog::for_restart(&containers);
                // Unlike `compose restart`, this runs the hooks that `up` would run.
                context.engine().stop(&containers).await?;
                if step.has_route {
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
                if step.has_route && step.action == Action::Start {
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

    /// Returns whether the step may go on. A first start waits only for the conditions of `depends_on`, as in Compose.
    async fn await_dependencies(&mut self, step: &'a Step) -> Result<bool, Failure> {
        let (name, plan) = (step.name.as_str(), self.plan);
        for (other, need) in &self.context.project.services[name].depends_on {
            let Some(needed) = plan.steps.iter().find(|one| one.name == *other) else {
                continue;
            };
            let is_starting = self.progress.get(other.as_str()) == Some(&Progress::Starting);
            if need.awaits_health() || (is_starting && step.action != Action::Start) {
                Box::pin(self.settle(needed)).await?;
            }
            let has_failed = matches!(
                self.progress.get(other.as_str()),
                Some(Progress::Failed | Progress::Skipped)
            );
            if has_failed && need.is_required() {
                let hint = format!(
                    "mend {other} first; if {name} does not need it, `muster deploy {name}` updates it alone"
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

    /// Judges a service that this run has started, or checks one that it has left as it was.
    async fn settle(&mut self, step: &'a Step) -> Result<(), Failure> {
        let name = step.name.as_str();
        let containers = self.context.of_service(name).await?;
        let is_crashing = |one: &Container| one.restarts() > 0 && uptime(one) < CRASH_LOOP_UPTIME;
        if self.progress.get(name) == Some(&Progress::Unchanged)
            && containers.iter().any(is_crashing)
        {
            self.progress.insert(name, Progress::Starting);
        }
        let result = match self.progress.get(name) {
            Some(Progress::Starting) => {
                self.context.node.refresh().await.map_err(Failure::new)?;
                self.admitting(name, self.deployer().judge_start(name, step.has_route))
                    .await?
                    .map(|()| Progress::Done)
            }
            Some(Progress::Unchanged) => {
                // After a change, it may need time to recover. Otherwise its time began with its start.
                let age = containers
                    .iter()
                    .map(uptime)
                    .min()
                    .filter(|_| self.moved.is_empty());
                let ready = self
                    .deployer()
                    .await_ready(&containers, &BTreeSet::new(), age.unwrap_or_default())
                    .await?;
                ready.map(|()| Progress::Checked).map_err(|fault| Failure {
                    message: format!("unchanged, but {}", fault.message),
                    ..fault
                })
            }
            _ => return Ok(()),
        };
        self.note(name, result);
        Ok(())
    }

    /// Every route that answered before must answer now, and no other may be broken.
    async fn check_project(&mut self) -> Result<(), Failure> {
        let mut failing = BTreeMap::new();
        if !self.moved.is_empty() {
            failing = Box::pin(self.deployer().mend_routes(&self.answers, &self.moved)).await?;
        }
        if let Some(text) = failing
            .values()
            .next()
            .filter(|_| !self.provisional.is_empty())
        {
            let moved = Vec::from_iter(self.provisional.iter().map(|one| one.name.clone()));
            Box::pin(self.undo_provisional(text)).await?;
            let moved = Vec::from_iter(moved.iter().map(String::as_str));
            failing = Box::pin(self.deployer().mend_routes(&self.answers, &moved)).await?;
        }
        for change in std::mem::take(&mut self.provisional) {
            let name = change.name.clone();
            self.deployer().commit(change).await?;
            say(&name, "up to date");
        }
        for (name, text) in &failing {
            self.fail_route(
                name,
                &format!("{text}, although it answered before this run"),
            );
        }
        let started = Instant::now();
        let limit = Observation::default().ready_limit(self.context.args.timeout);
        loop {
            let is_judged = |name: &str| self.is_judged(name) && !failing.contains_key(name);
            let mut results = measure(self.deployer().routes_of(is_judged).await?.targets).await;
            results.retain(|(target, result)| !target.is_check && matches!(result, Ok(500..)));
            let mut broken = Vec::new();
            for (target, result) in &results {
                broken.push(self.is_broken(target, result).await?);
            }
            let may_wait = !self.moved.is_empty()
                && !self.has_failed
                && started.elapsed() < limit
                && !self.context.is_interrupted();
            if may_wait && broken.contains(&true) {
                sleep(SETTLE).await;
                continue;
            }
            for ((target, result), is_broken) in results.into_iter().zip(broken) {
                let text = target.describe(&target.fault(&result).unwrap_or_default());
                match is_broken {
                    true => self.fail_route(&target.service, &text),
                    false => say(&target.service, &format!("note: {text}")),
                }
            }
            return Ok(());
        }
    }

    /// A trial only asks whether a version is worse than the one before, and an earlier run may have left a bad one running.
    async fn check_clients(&mut self) -> Result<(), Failure> {
        let is_judged = |name: &str| self.is_judged(name);
        for (name, text) in self.deployer().failing_clients(is_judged).await? {
            self.fail_route(&name, &text);
        }
        Ok(())
    }

    /// Whether the last checks apply to a service.
    fn is_judged(&self, name: &str) -> bool {
        let progress = self.progress.get(name);
        matches!(progress, Some(Progress::Done | Progress::Checked))
            && self.context.project.services[name].is_watched()
    }

    /// Whether a 5xx for the command's request means that clients are not served.
    async fn is_broken(
        &self,
        target: &Target,
        result: &Result<u16, String>,
    ) -> Result<bool, Failure> {
        let containers = self.context.of_service(&target.service).await?;
        let Some(container) = containers.iter().find(|one| one.name() == target.container) else {
            return Ok(true);
        };
        let counts = self
            .claim
            .registry
            .traffic(Vec::new())
            .await
            .unwrap_or_default();
        let name = format!("{} on {}", target.container, self.context.node.name());
        let recent = Routed::of(&counts, &[])
            .instances
            .remove(&name)
            .unwrap_or_default()
            .recent;
        let is_healthy = container.text("/State/Health/Status") == "healthy";
        Ok(result
            .as_ref()
            .is_ok_and(|status| is_outage(*status, recent, is_healthy)))
    }

    async fn undo_provisional(&mut self, cause: &str) -> Result<(), Failure> {
        while let Some(change) = self.provisional.pop() {
            let step = self.plan.steps.iter().find(|step| step.name == change.name);
            let fault = Box::pin(self.deployer().undo(change, Failure::new(cause))).await?;
            if let Some(step) = step {
                self.fail(&step.name, &fault);
            }
        }
        Ok(())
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
                if progress == Progress::Done && self.provisional.iter().all(|one| one.name != name)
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

    fn fail_route(&mut self, name: &str, text: &str) {
        report(
            name,
            &Failure::new(text).hint(format!(
                "see `docker compose logs {name}`; to go back, deploy the earlier version"
            )),
        );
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
