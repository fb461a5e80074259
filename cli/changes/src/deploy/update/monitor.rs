//! Gathers the observations for the state machine of an update.

use agent::Failure;
use agent::process::written_bytes;
use tokio::time::{Instant, sleep};

use super::change::{Change, Others};
use super::health_checks::HealthChecks;
use crate::deploy::access::context::Deployer;
use crate::deploy::decide::container::Container;
use crate::deploy::decide::update::callers::Callee;
use crate::deploy::decide::update::effect::{Focus, Input};
use crate::deploy::decide::update::observation::Observation;
use crate::deploy::decide::update::options::Peer;
use crate::errors::SETTLE;
use crate::store::{POLL_INTERVAL, patiently};

impl Deployer<'_> {
    /// Finds what the machine must know about the new containers and their callers.
    pub(super) async fn begin_monitoring(
        self,
        change: &mut Change,
        others: &Others<'_>,
    ) -> Result<Input, Failure> {
        let (context, name) = (self.context, change.name.as_str());
        let new = [&change.created[..], &change.kept].concat();
        change.routes = self.peers(name, others).await?;
        let mut peers = std::mem::take(&mut change.routes.peers);
        let callee = Callee {
            project: context.project,
            name,
            is_served: context.is_service_served(name, &new),
        };
        for peer in &mut peers {
            callee.classify(
                peer,
                change.is_stop_first,
                change.is_linked,
                &others.pending,
            );
        }
        if change.is_linked {
            change.distant = patiently(async || self.distant_targets().await).await?;
        }
        peers.extend(change.distant.iter().map(|target| Peer {
            service: target.service.clone(),
            ..Peer::default()
        }));
        change.staged = self.claim.held(name, &change.created);
        // At a first start without a route, an early check might reach the temporary server of a database's set-up.
        change.checks = HealthChecks::new(if change.is_stop_first {
            &change.created
        } else {
            &change.staged
        });
        change.sample_at = SETTLE / 2;
        Ok(Input::Created {
            peers,
            has_data: new
                .iter()
                .any(|container| container.has_data(context.project)),
            restarts: change.kept.iter().map(Container::restarts).sum(),
        })
    }

    pub(super) async fn observe_change(
        self,
        focus: Focus,
        change: &mut Change,
        others: &Others<'_>,
    ) -> Result<Input, Failure> {
        let started = Instant::now();
        let observation = match focus {
            Focus::Update => self.observe_update(change, others).await?,
            Focus::Returning => self.observe_returning(change).await?,
            Focus::Leaving => {
                sleep(POLL_INTERVAL).await;
                self.observe(&change.created, &[]).await?
            }
            // Clients may get errors meanwhile, so the pause is short.
            Focus::Rollback => {
                sleep(POLL_INTERVAL / 5).await;
                self.observe(&[&change.old[..], &change.kept].concat(), &change.created)
                    .await?
            }
        };
        change.now += started.elapsed().min(SETTLE);
        Ok(Input::Observed(Box::new(observation)))
    }

    async fn observe_update(
        self,
        change: &mut Change,
        others: &Others<'_>,
    ) -> Result<Observation, Failure> {
        sleep(POLL_INTERVAL).await;
        let new = [&change.created[..], &change.kept].concat();
        let mut observation = self
            .observe_with(&change.old, &new, &change.routes.callers)
            .await?;
        change
            .checks
            .follow(self, change.machine.baseline(), &mut observation)
            .await;
        if change.machine.wants_activity() && change.now >= change.sample_at {
            change.sample_at = change.now + SETTLE;
            self.sample_activity(&new, &mut observation).await;
        }
        let restarts = *others.restarts.lock().await;
        if std::mem::replace(&mut change.restarts_seen, restarts) != restarts {
            change
                .machine
                .step(change.now, Input::CallerRestarted, &mut Vec::new());
            change.routes.targets = self.peers(&change.name, others).await?.targets;
        }
        let own = observation.new.iter().flat_map(|state| &state.targets);
        let own: Vec<_> = own
            .map(|target| change.machine.baseline().sharpen(target))
            .collect();
        let targets = own
            .iter()
            .chain(&change.routes.targets)
            .chain(&change.distant);
        let wanted = targets.filter(|target| change.machine.wants(target, &observation));
        observation.probes = change.prober.follow(wanted);
        Ok(observation)
    }

    async fn observe_returning(self, change: &mut Change) -> Result<Observation, Failure> {
        sleep(POLL_INTERVAL).await;
        let (mut observation, before) = (
            self.observe(&[], &change.returning).await?,
            change.machine.baseline(),
        );
        change.checks.follow(self, before, &mut observation).await;
        let targets = observation.new.iter().flat_map(|state| &state.targets);
        observation.probes = change
            .prober
            .follow(targets.filter(|target| before.answers.expects(target)));
        Ok(observation)
    }

    async fn sample_activity(self, new: &[Container], observation: &mut Observation) {
        for (one, state) in new.iter().zip(&mut observation.new) {
            if one.has_data(self.context.project) {
                let mut activity = self.context.engine().activity(one).await;
                // With version 1 of control groups, the engine counts few writes or none.
                let seen = state.process.as_deref().map_or(0, written_bytes);
                activity.written_bytes = activity.written_bytes.max(seen);
                state.activity = Some(activity);
            }
        }
    }
}
