//! Performs the update of one service. `decide/update/machine.rs` has its sequence. This file has the ways into that machine,
//! and `driver.rs` performs its effects.

mod admission;
mod baseline;
mod callers;
mod change;
mod driver;
mod health_checks;
mod monitor;
mod observer;
mod queue;
mod rollback;
mod start;

use agent::Failure;

pub(crate) use self::change::{Change, Others};
use crate::deploy::access::context::Deployer;
use crate::deploy::access::restore_point::RestorePoint;
use crate::deploy::access::watchdog;
use crate::deploy::decide::container::Container;
use crate::deploy::decide::plan::order::Order;
use crate::deploy::decide::plan::steps::{Action, Step};
use crate::deploy::decide::update::baseline::Baseline;
use crate::deploy::decide::update::effect::{Input, Outcome};
use crate::deploy::decide::update::options::Options;
use crate::deploy::terminal::say;
use crate::errors::{ERRORS_MIN, SETTLE};

impl Deployer<'_> {
    /// Performs an update, or resumes the one that a killed run has left in `point`. An error means that it is unfinished.
    pub(crate) async fn update(
        self,
        step: &Step,
        mut point: RestorePoint,
        shares_image: bool,
        others: &Others<'_>,
    ) -> Result<(Outcome, Change), Failure> {
        let (context, name) = (self.context, step.name.as_str());
        let mut old = context.of_group(name).await?;
        old.retain(|container| container.is_running() && !container.is_among(&step.kept));
        // The saved version no longer suits the data, and the one that runs on that data is the better one to return to.
        if old.iter().any(|container| container.restarts() == 0)
            && !context.project.services[name].always_rolls_back()
            && point.data_change(context.engine(), &old).await.is_some()
        {
            std::mem::take(&mut point).discard(context.engine()).await?;
        }
        let observation = self.observe(&old, &[]).await?;
        let baseline = if point.is_empty() {
            Box::pin(self.measure_baseline(name, &old, others)).await?
        } else {
            point.baseline()
        };
        let is_stop_first = step.action != Action::Update(Order::StartFirst);
        let options = Options {
            is_stop_first,
            shares_image,
            is_resumed: !point.is_empty(),
            is_urgent: is_stop_first
                && !observation.has_others
                && baseline.recent.requests >= ERRORS_MIN
                && !others.has_first_start,
            ..context.options(name)
        };
        let mut change = Change {
            point,
            old,
            kept: step.kept.clone(),
            stopped: step.stopped.clone(),
            missing: step.missing,
            is_forced: step.cause.is_some(),
            has_others: observation.has_others,
            is_linked: observation.is_linked(),
            ..Change::new(options, baseline)
        };
        let outcome = self.drive(&mut change, Input::Start, others).await?;
        Ok((outcome, change))
    }

    /// Ends a pending update with [`Input::Finish`] or [`Input::RollBack`].
    pub(crate) async fn decide(self, mut change: Change, input: Input) -> Result<Outcome, Failure> {
        self.drive(&mut change, input, &Others::default()).await
    }

    /// Ends a killed stop-first update with the containers that are there. The watchdog must not call for its own version: the
    /// user may have started a later one meanwhile.
    pub(crate) async fn finish_abandoned(self, name: &str) -> Result<(), Failure> {
        let point = self.context.restore_point(name).await?;
        let created = self.context.of_group(name).await?;
        if !point.is_needed(&created) {
            return Ok(());
        }
        let baseline = point.baseline();
        let options = Options {
            is_stop_first: true,
            has_restore_point: true,
            is_urgent: baseline.recent.requests >= ERRORS_MIN,
            ..self.context.options(name)
        };
        let change = Change {
            is_linked: self.observe(&[], &created).await?.is_linked(),
            point,
            created,
            ..Change::new(options, baseline)
        };
        self.adopt(change, &Others::default()).await.map(drop)
    }

    /// Performs `--rollback`: restores the old version of an unfinished stop-first update, whatever has become of its data.
    pub(crate) async fn roll_back_by_hand(self, name: &str) -> Result<(), Failure> {
        let point = self.context.restore_point(name).await?;
        if point.is_empty() {
            return Err(
                Failure::new(format!("{name} has no unfinished stop-first update"))
                    .hint("to return to an earlier version, deploy that version"),
            );
        }
        let options = Options {
            is_stop_first: true,
            checks_data: false,
            is_by_hand: true,
            ..self.context.options(name)
        };
        let change = Change::new(options, point.baseline());
        let outcome = self
            .decide(Change { point, ..change }, Input::ResumeRollback)
            .await?;
        outcome.into_failure().map_or(Ok(()), Err)
    }

    /// Checks the start of a service that had no running container.
    pub(crate) async fn check_start(self, name: &str, is_served: bool) -> Result<Outcome, Failure> {
        let usual = self.context.options(name);
        let options = Options {
            is_first: true,
            may_complete: !is_served,
            monitor: usual.monitor.min(SETTLE),
            ..usual
        };
        let change = Change {
            created: self.context.of_service(name).await?,
            ..Change::new(options, Baseline::default())
        };
        let services = self.context.project.services.keys();
        let others = Others {
            starting: services.map(String::as_str).collect(),
            ..Others::default()
        };
        self.adopt(change, &others).await
    }

    /// Enters the machine with new containers that run already.
    async fn adopt(self, mut change: Change, others: &Others<'_>) -> Result<Outcome, Failure> {
        let input = self.begin_monitoring(&mut change, others).await?;
        self.drive(&mut change, input, others).await
    }

    /// Finishes the rollbacks that a killed run has left or made necessary.
    pub(crate) async fn recover(self, name: &str) -> Result<(), Failure> {
        let (context, is_watchdog) = (self.context, watchdog::is_watchdog());
        let point = context.restore_point(name).await?;
        // A user who has removed or stopped the service's containers does not want the old ones back.
        if point.is_restoring() && (is_watchdog || !context.of_group(name).await?.is_empty()) {
            let options = Options {
                is_stop_first: true,
                ..context.options(name)
            };
            let change = Change::new(options, point.baseline());
            self.decide(Change { point, ..change }, Input::ResumeRollback)
                .await?;
        }
        let ids = self
            .claim
            .registry
            .unproven(&context.project.name, name)
            .await?;
        if !ids.is_empty() {
            let all = context.of_service(name).await?.into_iter();
            let (created, old): (Vec<_>, Vec<_>) =
                all.partition(|container| ids.contains_key(container.id()));
            let is_up = |container: &Container| container.is_running() || container.is_restarting();
            if !created.is_empty() && (is_watchdog || created.iter().chain(&old).any(is_up)) {
                say(name, "undoing an unfinished update");
                let states = self.observe(&created, &[]).await?.old.into_iter();
                let baseline = Baseline {
                    open_ports: states.flat_map(|state| state.open_ports).collect(),
                    ..Baseline::default()
                };
                let change = Change {
                    old,
                    staged: created.clone(),
                    created,
                    ..Change::new(context.options(name), baseline)
                };
                self.decide(change, Input::ResumeRollback).await?;
            }
            self.claim.set_unproven(name, &[]).await?;
        }
        self.finish(name).await
    }
}
