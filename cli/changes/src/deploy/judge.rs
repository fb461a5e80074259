//! Runs the trial of an update: it measures the baseline, feeds `decide/trial.rs` with observations, and performs what each
//! phase asks for.

use std::time::Duration;

use agent::Failure;
use catalog::overrides::Stage;
use tokio::time::{Instant, sleep};

use crate::baseline;
use crate::deploy::callers::Routes;
use crate::deploy::context::Deployer;
use crate::deploy::decide::baseline::{Answers, Baseline};
use crate::deploy::decide::container::Container;
use crate::deploy::decide::options::Options;
use crate::deploy::decide::trial::{Decision, Trial};
use crate::deploy::prober::Prober;
use crate::deploy::terminal::say;
use crate::deploy::update::{Change, Others};
use crate::errors::SETTLE;
use crate::store::{POLL_INTERVAL, patiently};

impl Deployer<'_> {
    /// Runs a trial, and performs what its phases ask for. Fails without a decision if the store or the engine stays away.
    pub(crate) async fn judge(
        self,
        change: &Change,
        mut options: Options,
        others: &Others<'_>,
    ) -> Result<Decision, Failure> {
        let (context, name) = (self.context, change.name.as_str());
        let mut routes = self.peers(name, others).await?;
        let new = [&change.created[..], &change.kept].concat();
        let is_called = !context.has_route(name, &new)
            || context.project.has_dependents(name)
            || change.point.is_some();
        options.peers = std::mem::take(&mut routes.peers);
        for peer in &mut options.peers {
            // A link finds the new containers by itself, so a restart would only keep a bad version longer.
            peer.is_direct_caller = context.project.needs(&peer.service).contains(name)
                || (is_called && !change.is_linked);
            peer.is_pending = others.pending.contains(peer.service.as_str())
                && (peer.is_direct_caller || !change.is_linked);
        }
        options.restarts = change.kept.iter().map(Container::restarts).sum();
        // A container that serves already, as after a killed run, goes on doing so.
        let staged = &self.claim.held(name, &change.created)[..];
        let mut trial = Trial::new(options, change.baseline.clone());
        let (mut prober, mut now) = (Prober::default(), Duration::ZERO);
        let (mut has_admitted, mut has_shifted, mut has_stopped) = (false, false, false);
        loop {
            if context.is_interrupted() {
                return Ok(Decision::Failed(
                    Failure::new("the command was interrupted")
                        .hint("run it again to update the service"),
                ));
            }
            let (old, new_stage) = trial.stages();
            if new_stage != Stage::Held && !std::mem::replace(&mut has_admitted, true) {
                self.admit(name, staged).await?;
            }
            self.claim
                .stage(name, &[(&change.old, old), (staged, new_stage)])
                .await?;
            trial.lines.drain(..).for_each(|line| say(name, &line));
            if !change.old.is_empty()
                && old != Stage::Serving
                && !std::mem::replace(&mut has_shifted, true)
            {
                self.reload_nginx(name).await?;
            }
            if !change.old.is_empty()
                && trial.stops_old()
                && !std::mem::replace(&mut has_stopped, true)
            {
                patiently(async || context.engine().stop(&change.old).await).await?;
                self.reload_nginx(name).await?;
                say(name, "watching the new version alone");
            }
            let started = Instant::now();
            sleep(POLL_INTERVAL).await;
            let mut observation = self
                .observe_with(&change.old, &new, &routes.callers)
                .await?;
            let own = observation.new.iter().flat_map(|one| &one.targets);
            let targets = own
                .chain(&routes.targets)
                .filter(|target| change.baseline.answers.expects(target));
            observation.probes = prober.follow(targets);
            // Only the time with a view of the service counts as watched.
            now += started.elapsed().min(SETTLE);
            let decision = trial.step(now, &observation);
            match decision {
                None if trial.is_reached(&observation) => self.admitted(name).await?,
                Some(Decision::Provisional(_)) => self.admitted(name).await?,
                _ => {}
            }
            let Some(decision) = decision else {
                continue;
            };
            trial.lines.drain(..).for_each(|line| say(name, &line));
            let Decision::Restart(peer) = decision else {
                return Ok(decision);
            };
            Box::pin(self.restart(&peer, &context.project.group(name))).await?;
            routes.targets = self.peers(name, others).await?.targets;
        }
    }

    /// The service and its callers before the update. An unwatched update judges neither routes nor callers.
    pub(crate) async fn measure_baseline(
        self,
        name: &str,
        old: &[Container],
        others: &Others<'_>,
    ) -> Result<Baseline, Failure> {
        let callers = self.peers(name, others).await?.callers;
        let observation = self.observe_with(old, &[], &callers).await?;
        let (mut routed, mut answers) = (observation.routed(), Answers::default());
        if self.context.project.services[name].is_watched() {
            let observe = async || {
                self.observe_with(old, &[], &callers)
                    .await
                    .unwrap_or_default()
                    .routed()
            };
            if routed.has_errors() {
                say(name, baseline::WAITING);
            }
            baseline::complete(&mut routed, observe).await;
            answers = self
                .answers(|other| !others.starting.contains(other))
                .await?;
        }
        Ok(Baseline::new(&observation, routed, answers))
    }

    async fn peers(self, name: &str, others: &Others<'_>) -> Result<Routes, Failure> {
        let group = self.context.project.group(name);
        self.routes_of(|other| !group.contains(&other) && !others.starting.contains(other))
            .await
    }
}
