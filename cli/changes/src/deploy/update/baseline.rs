//! Measures how a service and its callers do before an update.

use agent::Failure;
use catalog::traffic::STEP_SECONDS;

use super::callers::Routes;
use super::change::Others;
use super::observer::Callers;
use crate::baseline;
use crate::deploy::access::context::Deployer;
use crate::deploy::decide::container::Container;
use crate::deploy::decide::update::baseline::{Answers, Baseline};
use crate::deploy::decide::update::clients::Responses;
use crate::deploy::decide::update::observation::responses;
use crate::deploy::terminal::say;
use crate::prober::measure;
use crate::store::patiently;

impl Deployer<'_> {
    /// An update without a monitoring period checks neither routes nor callers.
    pub(super) async fn measure_baseline(
        self,
        name: &str,
        old: &[Container],
        others: &Others<'_>,
    ) -> Result<Baseline, Failure> {
        let callers = self.peers(name, others).await?.callers;
        let observation = self.observe_with(old, &[], &callers).await?;
        let (mut routed, mut results) = (observation.routed(), Vec::new());
        let mut clients = Responses::default();
        if self.context.project.services[name].is_monitored() {
            let last_seconds = Callers {
                seconds: Some(2 * STEP_SECONDS),
                ..Callers::default()
            };
            if responses(&self.observe_with(old, &[], &last_seconds).await?.old).served > 0 {
                clients = responses(&observation.old);
            }
            let observe = async || {
                self.observe_with(old, &[], &callers)
                    .await
                    .unwrap_or_default()
                    .routed()
            };
            if !self.has_recovered(&mut routed, old, &callers).await? {
                say(name, baseline::WAITING);
                baseline::complete(&mut routed, observe).await;
            }
            let group = self.context.project.group(name);
            let is_wanted =
                |other: &str| group.contains(&other) || !others.starting.contains(other);
            let mut targets = self.routes_of(is_wanted).await?.targets;
            if observation.is_linked() {
                targets.extend(patiently(async || self.distant_targets().await).await?);
            }
            results = measure(targets).await;
        }
        Ok(Baseline {
            successes: Answers::successes(&results),
            clients,
            ..Baseline::new(&observation, routed, Answers::of(&results))
        })
    }

    pub(super) async fn peers(self, name: &str, others: &Others<'_>) -> Result<Routes, Failure> {
        let group = self.context.project.group(name);
        self.routes_of(|other| !group.contains(&other) && !others.starting.contains(other))
            .await
    }
}
