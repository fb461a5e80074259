//! Performs the effects of the final check. `decide/final_check.rs` has its sequence and its rules.

use agent::Failure;
use catalog::record::Record;
use catalog::traffic::Summary;
use tokio::time::{Instant, sleep};

use super::Run;
use crate::baseline;
use crate::deploy::decide::final_check::{Effect, Facts, FinalCheck, Input};
use crate::deploy::decide::update::observation::Observation;
use crate::deploy::terminal::{report, say};
use crate::errors::{InstanceKey, Requests, Routed};
use crate::prober::measure;

impl Run<'_, '_> {
    pub(super) async fn check_project(&mut self) -> Result<(), Failure> {
        let mut check = FinalCheck::new(Facts {
            has_moved: !self.moved.is_empty(),
            has_pending: !self.pending.is_empty(),
            has_left: self.has_left,
            has_failed: self.has_failed,
            limit: Observation::default().ready_limit(self.context.args.timeout),
            before: self.responses.clone(),
        });
        let (started, mut next) = (Instant::now(), Some(Input::Start));
        while let Some(input) = next.take() {
            let mut effects = Vec::new();
            if self.context.is_interrupted() {
                check.step(started.elapsed(), Input::Interrupted, &mut effects);
            }
            check.step(started.elapsed(), input, &mut effects);
            for effect in effects {
                next = Box::pin(self.perform_check(effect)).await?;
            }
        }
        Ok(())
    }

    async fn perform_check(&mut self, effect: Effect) -> Result<Option<Input>, Failure> {
        match effect {
            Effect::RepairRoutes => {
                return Ok(Some(Input::Failing(self.repair_routes(&self.moved).await?)));
            }
            Effect::RollBackPending(cause) => {
                let moved = self.roll_back_pending(&cause, |_| true).await?;
                return Ok(Some(Input::Failing(self.repair_routes(&moved).await?)));
            }
            Effect::RequestRoutes => return self.request_routes().await.map(Some),
            Effect::MeasureClients => return self.measure_clients().await.map(Some),
            Effect::ReadUnserved => return self.read_unserved().await.map(Some),
            Effect::FinishPending => {
                // After Ctrl-C, the run rolls them back.
                let is_interrupted = self.context.is_interrupted();
                self.finish_pending(|_| !is_interrupted).await?;
            }
            Effect::Sleep(span) => sleep(span).await,
            Effect::Say(service, line) => say(&service, &line),
            Effect::Fail(service, failure) => {
                report(&service, &failure);
                self.has_failed = true;
            }
            Effect::End => {}
        }
        Ok(None)
    }

    async fn request_routes(&self) -> Result<Input, Failure> {
        let routes = self
            .deployer()
            .routes_of(|name| self.is_checked(name))
            .await?;
        let mut responses = measure(routes.targets).await;
        responses.retain(|(_, result)| matches!(result, Ok(400..)));
        if responses.is_empty() {
            return Ok(Input::Responses(Vec::new()));
        }
        let (containers, routed) = (
            self.context.containers().await?,
            Routed::of(&self.counts(None).await, &[]),
        );
        let with_facts = responses.into_iter().map(|response| {
            let name = &response.0.container;
            let clients = routed
                .of_instance(&InstanceKey::new(name, self.context.node.name()))
                .recent;
            let is_healthy = containers.iter().any(|container| {
                container.name() == name && container.text("/State/Health/Status") == "healthy"
            });
            (response, clients, is_healthy)
        });
        Ok(Input::Responses(with_facts.collect()))
    }

    /// Measures for a few seconds if errors may still be going on.
    async fn measure_clients(&self) -> Result<Input, Failure> {
        let (deployer, mut instances) = (self.deployer(), Vec::new());
        let routes = deployer.routes_of(|name| self.is_checked(name)).await?;
        let mut first = deployer
            .observe_with(&[], &[], &routes.callers)
            .await?
            .routed();
        if deployer
            .has_recovered(&mut first, &[], &routes.callers)
            .await?
        {
            return Ok(Input::Clients(instances));
        }
        let mut last = first.clone();
        let observe = async || {
            let observation = deployer.observe_with(&[], &[], &routes.callers).await;
            last = observation.unwrap_or_default().routed();
            last.clone()
        };
        baseline::complete(&mut first, observe).await;
        let counts = self.counts(None).await;
        for (key, own) in last.since(&first) {
            if let Some(peer) = routes
                .peers
                .iter()
                .find(|peer| peer.instances.contains(key))
            {
                let siblings = Requests::of_siblings(&counts, &peer.instances).recent;
                instances.push((peer.service.clone(), key.clone(), own, siblings));
            }
        }
        Ok(Input::Clients(instances))
    }

    async fn read_unserved(&self) -> Result<Input, Failure> {
        let containers = self.context.containers().await?;
        let service_of = |record: &Record| {
            let own = record.container.as_ref()?;
            let is_own = containers.iter().any(|container| container.id() == own.id);
            own.service
                .clone()
                .filter(|name| is_own && self.is_checked(name))
        };
        let keys = self
            .claim
            .registry
            .survey(&self.context.node.registry)
            .await;
        let unserved = verdict::judge(&keys).unserved(|record| service_of(record).is_some());
        let routes = unserved
            .into_iter()
            .filter_map(|(record, text)| Some((service_of(record)?, text)));
        Ok(Input::Unserved(routes.collect()))
    }

    /// Those of all routes, within the last minute or these `seconds`. Empty if no proxy counts.
    pub(super) async fn counts(&self, seconds: Option<u32>) -> Summary {
        let summary = self.claim.registry.traffic(Vec::new(), seconds).await;
        summary.unwrap_or_default()
    }
}
