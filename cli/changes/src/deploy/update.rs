//! Performs the plan of one service, and cleans up after a killed run.
//! Without a verdict of the trial, no container that may have requests is removed.

use std::time::Duration;

use agent::Failure;
use catalog::overrides::{Stage, Stages};
use registrator::node::Node;

use crate::baseline;
use crate::deploy::args::Args;
use crate::deploy::compose::Compose;
use crate::deploy::decide::container::{Container, names};
use crate::deploy::decide::plan::{Action, Order, Plan};
use crate::deploy::decide::project::Project;
use crate::deploy::decide::sight::Sight;
use crate::deploy::decide::trial::{Exit, Terms, Trial, Verdict};
use crate::deploy::deputy::{self, Deputy};
use crate::deploy::engine::Engine;
use crate::deploy::registry::{Claim, stages};
use crate::deploy::spares::Spares;
use crate::deploy::terminal::{Interrupt, quote, say};
use crate::deploy::watch::Watch;
use crate::errors::SETTLE;
use crate::store::POLL_INTERVAL;

/// 10 s: long enough for a few requests on a quiet site, and short enough to wait for.
const MONITOR_DEFAULT: Duration = Duration::from_secs(10);
/// Starts the containers that exist. Compose copies configs and secrets into them, and runs `post_start`.
const START: [&str; 2] = ["--detach", "--no-recreate"];

pub(crate) struct Update<'a> {
    pub(crate) args: &'a Args,
    pub(crate) compose: &'a Compose,
    pub(crate) node: &'a Node,
    pub(crate) claim: &'a mut Claim,
    pub(crate) interrupt: &'a Interrupt,
    pub(crate) project: &'a Project,
    pub(crate) name: &'a str,
}

impl Update<'_> {
    /// Cleans up after a killed run.
    pub(crate) async fn recover(&mut self) -> Result<(), Failure> {
        self.finish_restoring().await?;
        self.remove_unproven().await
    }

    async fn finish_restoring(&mut self) -> Result<(), Failure> {
        let mut spares = Spares::find(Engine(self.node), &self.project.name, self.name).await?;
        // A user who has removed the service's containers does not want the old ones back.
        if !spares.are_restoring() || (!deputy::is_on_duty() && self.containers().await?.is_empty())
        {
            return Ok(());
        }
        // An old version that cannot return must not keep a repair out.
        if let Err(failure) = self.go_back(&mut spares).await.flatten() {
            say(self.name, &format!("restoring failed: {}", failure.message));
        }
        self.claim.stage(Stages::new()).await
    }

    /// Removes the unproven containers, unless no others serve.
    async fn remove_unproven(&mut self) -> Result<(), Failure> {
        let registry = &self.claim.registry;
        let ids = registry.unproven(&self.project.name, self.name).await?;
        if ids.is_empty() {
            return Ok(());
        }
        let all = self.containers().await?.into_iter();
        let (unproven, others): (Vec<_>, Vec<_>) = all.partition(|one| ids.contains_key(one.id()));
        let are_stopped = !others.is_empty() && !others.iter().any(Container::is_running);
        if are_stopped && unproven.iter().any(Container::is_running) {
            self.revive(&others, &unproven).await?;
        }
        if !unproven.is_empty() && self.any_serves(&others).await? {
            say(self.name, "undoing an unfinished update");
            // A pool would go on calling a bad version.
            self.watch(&unproven, &[]).drain(Duration::ZERO).await?;
            self.remove(&unproven).await?;
        }
        self.claim.set_unproven(self.name, &[]).await
    }

    /// Starts the old containers that a killed run has stopped. They get connections once they listen as the unproven ones do.
    async fn revive(&mut self, old: &[Container], unproven: &[Container]) -> Result<(), Failure> {
        say(self.name, "starting the old version again");
        let before = self.watch(unproven, &[]).look().await?;
        self.claim.stage(stages(&[(old, Stage::Held)])).await?;
        Engine(self.node).start(old).await?;
        let (name, interrupt, trial) = (self.name, self.interrupt, self.readmission(before));
        let verdict = self
            .watch(&[], old)
            .run(name, trial, old, interrupt)
            .await?;
        if let Err(fault) = verdict {
            say(name, &format!("the new version stays: {}", fault.message));
            Engine(self.node).stop(old).await?;
        }
        self.claim.stage(Stages::new()).await
    }

    /// The outer error means that the update is unfinished.
    pub(crate) async fn perform(&mut self, plan: &Plan) -> Result<Verdict, Failure> {
        let engine = Engine(self.node);
        let mut spares = Spares::find(engine, &self.project.name, self.name).await?;
        let resumes = spares.are_needed(&self.containers().await?)
            && !matches!(plan.action, Action::Update(Order::StartFirst));
        if !resumes {
            spares.discard(engine).await?;
        }
        let verdict = match plan.action {
            _ if resumes => {
                say(self.name, "resuming an unfinished update");
                // Other instances may have come or gone meanwhile.
                let has_others = self.watch(&plan.old, &[]).look().await?.has_others;
                let before = Sight {
                    has_others,
                    ..spares.baseline()
                };
                self.stop_first(plan, spares, before).await?
            }
            Action::Keep => return Ok(Ok(())),
            Action::Start => self.start().await?,
            Action::Update(Order::StartFirst) => self.start_first(plan).await?,
            Action::Update(Order::StopFirst) => {
                let before = self.baseline(&plan.old).await?;
                let running = [&plan.old[..], &plan.kept].concat();
                spares.make(engine, &running, &before).await?;
                self.stop_first(plan, spares, before).await?
            }
        };
        self.claim.stage(Stages::new()).await?;
        Ok(verdict.map(|()| say(self.name, "up to date")))
    }

    async fn start_first(&mut self, plan: &Plan) -> Result<Verdict, Failure> {
        let before = self.baseline(&plan.old).await?;
        let deputy = before
            .is_linked()
            .then(|| Deputy::start(self.name))
            .flatten();
        // An unfinished update drops the deputy, which then undoes it.
        let verdict = self.try_beside(plan, before).await?;
        deputy.into_iter().for_each(Deputy::dismiss);
        Ok(verdict)
    }

    /// Starts the new containers beside the old ones, and removes those that lose.
    async fn try_beside(&mut self, plan: &Plan, before: Sight) -> Result<Verdict, Failure> {
        // Compose would start them again.
        self.remove(&plan.stopped).await?;
        let running = [&plan.old[..], &plan.kept].concat();
        let (count, is_linked) = (running.len() + plan.missing, before.is_linked());
        let mut started = self
            .compose
            .up(self.name, count, &["--no-start", "--no-recreate"])
            .await;
        let mut created = self.containers().await?;
        created.retain(|one| running.iter().all(|other| other.id() != one.id()));
        if started.is_ok() && created.len() != plan.missing {
            started = Err(Failure::new(format!(
                "Compose created {} of {} containers",
                created.len(),
                plan.missing
            )));
        }
        self.claim.set_unproven(self.name, &created).await?;
        self.claim.stage(stages(&[(&created, Stage::Held)])).await?;
        if started.is_ok() && !created.is_empty() {
            say(self.name, &format!("starting {}", names(&created)));
            started = self.compose.up(self.name, count, &START).await;
        }
        let verdict = match started {
            Ok(_) => {
                let (name, interrupt) = (self.name, self.interrupt);
                let (trial, new) = (
                    Trial::new(self.terms(), before),
                    [&created[..], &plan.kept].concat(),
                );
                self.watch(&plan.old, &new)
                    .run(name, trial, &created, interrupt)
                    .await?
            }
            Err(fault) => Err(fault),
        };
        let Err(fault) = verdict else {
            self.claim.set_unproven(self.name, &[]).await?;
            return self.remove(&plan.old).await.map(Ok);
        };
        self.show_logs(&created).await;
        let is_left =
            |one: &Container| one.is_running() && running.iter().any(|old| old.id() == one.id());
        let outcome = if !self.containers().await?.iter().any(is_left) {
            "the new version stays, because the old one has stopped"
        } else if is_linked
            && !self.any_serves(&running).await?
            && self.any_serves(&created).await?
        {
            // Only the callers' pools kept such a version in use, and they have left it.
            "the new version stays, because the old one is not healthy"
        } else {
            self.remove(&created).await?;
            "the old version stays"
        };
        self.claim.set_unproven(self.name, &[]).await?;
        Ok(Err(with_outcome(fault, outcome)))
    }

    async fn stop_first(
        &mut self,
        plan: &Plan,
        mut spares: Spares,
        before: Sight,
    ) -> Result<Verdict, Failure> {
        let engine = Engine(self.node);
        self.vacate(&plan.old, before.has_others).await?;
        if *self.interrupt.borrow() {
            if !spares.are_needed(&self.containers().await?) {
                spares.discard(engine).await?;
            }
            return Ok(Err(Failure::new(
                "the command was interrupted before any container was replaced",
            )));
        }
        if !plan.old.is_empty() {
            say(self.name, &format!("replacing {}", names(&plan.old)));
        }
        let deputy = self.goes_back().then(|| Deputy::start(self.name)).flatten();
        if !self.goes_back() {
            // The deputy of an earlier run would restore them.
            spares.discard(engine).await?;
        }
        let verdict = self.up(self.terms(), before, &plan.kept).await?;
        let verdict = self.act_on(verdict, spares).await?;
        deputy.into_iter().for_each(Deputy::dismiss);
        Ok(verdict)
    }

    /// Ends a killed stop-first update with the containers that are there. The deputy must not call for its own version: the
    /// user may have started a later one meanwhile.
    pub(crate) async fn finish_trial(&mut self) -> Result<Verdict, Failure> {
        let spares = Spares::find(Engine(self.node), &self.project.name, self.name).await?;
        if !spares.are_needed(&self.containers().await?) {
            return Ok(Ok(()));
        }
        let before = Sight {
            has_others: false,
            ..spares.baseline()
        };
        let verdict = self.try_present(self.terms(), before, &[]).await?;
        self.act_on(verdict, spares).await
    }

    fn goes_back(&self) -> bool {
        let action = self.project.services[self.name].update_config("failure_action");
        !matches!(action, Some("pause" | "continue"))
    }

    /// Restores the old version if the new one has failed, and discards the spares.
    async fn act_on(&mut self, verdict: Verdict, mut spares: Spares) -> Result<Verdict, Failure> {
        let verdict = match verdict {
            Ok(()) => Ok(()),
            Err(fault) if !self.goes_back() => Err(with_outcome(
                fault,
                "the new version stays, as failure_action asks",
            )),
            Err(fault) => Err(match self.go_back(&mut spares).await? {
                Ok(()) => with_outcome(fault, "the old version runs again"),
                Err(second) => with_outcome(
                    fault,
                    &format!("the old version is back, but {}", second.message),
                ),
            }),
        };
        spares.discard(Engine(self.node)).await?;
        Ok(verdict)
    }

    /// If other instances serve, drains these containers and holds back the next ones of their names. Otherwise that would
    /// only widen the gap.
    async fn vacate(&mut self, containers: &[Container], has_others: bool) -> Result<(), Failure> {
        let mut all = Stages::new();
        if has_others {
            self.drain(containers).await?;
            all = stages(&[(containers, Stage::Draining)]);
            all.extend(
                containers
                    .iter()
                    .map(|one| (one.name().to_owned(), Stage::Held)),
            );
        }
        self.claim.stage(all).await
    }

    async fn go_back(&mut self, spares: &mut Spares) -> Result<Verdict, Failure> {
        spares.mark_restoring(Engine(self.node)).await?;
        say(self.name, "restoring the old version");
        let (engine, name, present) = (Engine(self.node), self.name, self.containers().await?);
        let has_others = self.watch(&present, &[]).look().await?.has_others;
        self.vacate(&present, has_others).await?;
        spares.restore(engine, present).await?;
        let restored = self.containers().await?;
        // The fault may be in the file.
        if self.compose.up(name, restored.len(), &START).await.is_err() {
            engine.start(&restored).await?;
        }
        spares.discard(engine).await?;
        let trial = self.readmission(Sight::default());
        let (staged, never) = (
            if has_others { &restored[..] } else { &[] },
            tokio::sync::watch::channel(false).1,
        );
        self.watch(&[], &restored)
            .run(name, trial, staged, &never)
            .await
    }

    async fn start(&mut self) -> Result<Verdict, Failure> {
        let service = &self.project.services[self.name];
        let exit = match self.project.is_job(self.name) {
            true => Exit::Awaited,
            false if self.node.wants_route(&service.labels, &service.env()) => Exit::Fault,
            false => Exit::Allowed,
        };
        let terms = self.terms();
        let terms = Terms {
            exit,
            monitor: terms.monitor.min(SETTLE),
            ..terms
        };
        say(self.name, "starting");
        let verdict = self.up(terms, Sight::default(), &[]).await?;
        Ok(verdict.map_err(|fault| with_outcome(fault, "no earlier version was running")))
    }

    /// Lets Compose replace or start the containers, and tries them.
    async fn up(
        &mut self,
        terms: Terms,
        before: Sight,
        kept: &[Container],
    ) -> Result<Verdict, Failure> {
        let count = self.project.services[self.name].replicas();
        match self.compose.up(self.name, count, &["--detach"]).await {
            Ok(_) => self.try_present(terms, before, kept).await,
            Err(fault) => Ok(Err(fault)),
        }
    }

    async fn try_present(
        &mut self,
        terms: Terms,
        before: Sight,
        kept: &[Container],
    ) -> Result<Verdict, Failure> {
        let (name, interrupt) = (self.name, self.interrupt);
        let new = self.containers().await?;
        let mut staged = new.clone();
        staged.retain(|one| before.has_others && kept.iter().all(|other| other.id() != one.id()));
        let verdict = self
            .watch(&[], &new)
            .run(name, Trial::new(terms, before), &staged, interrupt)
            .await?;
        if verdict.is_err() {
            self.show_logs(&new).await;
        }
        Ok(verdict)
    }

    /// The service and its callers before the update. An unwatched update does not judge the callers.
    async fn baseline(&mut self, old: &[Container]) -> Result<Sight, Failure> {
        let is_watched = !self.terms().monitor.is_zero();
        let watch = self.watch(old, &[]);
        let mut before = watch.look().await?;
        if is_watched {
            let mut routed = before.routed();
            let look = async || watch.look().await.unwrap_or_default().routed();
            baseline::complete(&mut routed, look).await;
            before.set_baseline(routed);
        }
        Ok(before)
    }

    /// The trial of an old version that returns. It only has to become ready.
    fn readmission(&self, before: Sight) -> Trial {
        let terms = Terms {
            monitor: Duration::ZERO,
            may_drop_routes: true,
            ..self.terms()
        };
        Trial::new(terms, before)
    }

    fn terms(&self) -> Terms {
        let monitor = self.project.services[self.name].update_config("monitor");
        Terms {
            ready_within: self.args.timeout,
            monitor: match monitor.and_then(syntax::duration::parse_setting) {
                // Compose drops a `0s`, so a span too short for one look stands for it.
                Some(span) if span < POLL_INTERVAL => Duration::ZERO,
                span => span.unwrap_or(MONITOR_DEFAULT),
            },
            link_wait: self.args.link_wait,
            may_drop_routes: self.args.drop_routes,
            exit: Exit::Fault,
        }
    }

    fn watch<'a>(&'a mut self, old: &'a [Container], new: &'a [Container]) -> Watch<'a> {
        Watch {
            node: self.node,
            claim: self.claim,
            old,
            new,
        }
    }

    async fn drain(&mut self, containers: &[Container]) -> Result<(), Failure> {
        let link_wait = self.args.link_wait;
        self.watch(containers, &[]).drain(link_wait).await
    }

    async fn any_serves(&mut self, containers: &[Container]) -> Result<bool, Failure> {
        let seen = self.watch(containers, &[]).look().await?.old;
        Ok(seen
            .iter()
            .any(|one| one.crash().is_none() && one.unregistered().is_none()))
    }

    async fn containers(&self) -> Result<Vec<Container>, Failure> {
        Engine(self.node)
            .of_service(&self.project.name, self.name)
            .await
    }

    async fn remove(&self, containers: &[Container]) -> Result<(), Failure> {
        if !containers.is_empty() {
            say(self.name, &format!("removing {}", names(containers)));
        }
        Engine(self.node).remove(containers).await
    }

    async fn show_logs(&self, containers: &[Container]) {
        for one in containers.iter().filter(|_| !*self.interrupt.borrow()) {
            let log = Engine(self.node).log(one).await;
            if !log.is_empty() {
                say(self.name, &format!("the log of {} ends with:", one.name()));
                quote(&log);
            }
        }
    }
}

fn with_outcome(fault: Failure, outcome: &str) -> Failure {
    let hint = fault.hint.unwrap_or_else(|| "correct the image or the file, and deploy again; `docker compose up` would start this version".to_owned());
    Failure::new(format!("{}; {outcome}", fault.message)).hint(hint)
}
