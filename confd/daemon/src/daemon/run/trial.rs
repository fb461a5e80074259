//! Performs this agent's part in `muster config`, which `confd/decide/src/change.rs` decides.
//! `trial/check.rs` renders and checks with the proposed values, and `trial/service.rs` looks at the running service.

mod check;
mod service;

use std::sync::Arc;
use std::time::Duration;

use catalog::change::{Reader, Reply, Step};
use confd_decide::agent::{Effect, Input};
use confd_decide::change::{Action, Overlay, Participant, Readiness};
use confd_decide::resource::Resource;
use confd_templates::render::engine::Globals;
use confd_templates::render::tree::Scope;
use futures::future::{BoxFuture, OptionFuture};
use store_client::mirror::KeyRange;
use tokio::sync::watch;
use tokio::time::Instant;

use self::check::{Candidate, Check, Checked};
use self::service::{RECONNECT_INTERVAL, Service};
use super::Runner;
use crate::daemon::announce::orders::News;

pub(super) struct Trial {
    pub(super) participant: Participant,
    orders: watch::Receiver<News>,
    reader: Arc<Reader>,
    check: Option<BoxFuture<'static, Checked>>,
    probe: Option<BoxFuture<'static, Readiness>>,
    /// The time before the next probe.
    pause: Duration,
    /// When a probe last connected, if all probes since then have found the service ready.
    connected: Option<Instant>,
    service: Service,
}

pub(super) enum Fact {
    News(News),
    Checked(Box<Checked>),
    Probed(Readiness),
}

impl Trial {
    pub(super) fn new(seed: u64, orders: watch::Receiver<News>) -> Self {
        let run = format!("{seed:x}");
        Self {
            participant: Participant::new(run.clone()),
            orders,
            reader: Arc::new(Reader {
                run,
                ..Reader::default()
            }),
            check: None,
            probe: None,
            pause: Duration::ZERO,
            connected: None,
            service: Service::default(),
        }
    }

    pub(super) fn reader(&self) -> Arc<Reader> {
        self.reader.clone()
    }

    /// Cancel safe.
    pub(super) async fn next(&mut self) -> Fact {
        tokio::select! {
            // The news stay in their channel, and the two futures keep their state.
            Ok(()) = self.orders.changed() => Fact::News(self.orders.borrow_and_update().clone()),
            Some(checked) = OptionFuture::from(self.check.as_mut()) => Fact::Checked(Box::new(checked)),
            Some(readiness) = OptionFuture::from(self.probe.as_mut()) => Fact::Probed(readiness),
            else => std::future::pending().await,
        }
    }
}

impl Runner {
    /// Updates the ranges in which this agent tries changes.
    pub(super) fn list_settings(&mut self) {
        let all = self
            .jobs
            .compiled_resources()
            .map(|compiled| &*compiled.resource);
        let ranges = all
            .filter(|one| reads_settings(one))
            .flat_map(|one| store_scope(one).ranges());
        let ranges = KeyRange::normalise(
            ranges
                .chain(self.instances.ranges())
                .filter(|one| one.start.starts_with(b"/"))
                .collect(),
        );
        let text = |key: &[u8]| String::from_utf8_lossy(key).into_owned();
        let reads = ranges
            .iter()
            .filter_map(|range| Some((text(&range.start), text(range.end.as_ref()?))));
        Arc::make_mut(&mut self.trial.reader).reads = reads.collect();
    }

    pub(super) fn trial_learned(&mut self, fact: Fact, effects: &mut Vec<Effect>) {
        let (now, trial) = (self.now(), &mut self.trial);
        match fact {
            Fact::News(news) => {
                Arc::make_mut(&mut trial.reader).denied = matches!(news, News::Denied);
                match news {
                    News::Read(offer) => trial.participant.offered(offer),
                    News::Denied | News::Disconnected => trial.participant.disconnected(now),
                }
            }
            Fact::Checked(checked) => {
                (trial.check, trial.service) = (None, checked.service);
                trial
                    .participant
                    .checked(&mut self.machine, checked.names, checked.reply);
                self.step(Input::Tick, effects);
            }
            Fact::Probed(readiness) => {
                (trial.probe, trial.pause) = (None, trial.service.interval());
                trial.connected = (readiness == Readiness::Ready)
                    .then(|| trial.connected.unwrap_or_else(Instant::now));
                trial.participant.probed(readiness);
            }
        }
    }

    /// Starts what is due. Returns when to call this again, if nothing happens before.
    pub(super) fn advance_trial(&mut self, effects: &mut Vec<Effect>) -> Option<Instant> {
        let now = self.now();
        while let Some(action) = self.trial.participant.step(now, &mut self.machine) {
            (self.trial.probe, self.trial.pause) = (None, self.trial.service.lag);
            self.trial.connected = None;
            match action {
                Action::Check(overlay) => {
                    self.trial.check = Some(Box::pin(self.plan_check(&overlay).run()));
                }
                Action::Show(event) => self.event(event, effects),
            }
        }
        self.jobs.is_trying = self.trial.participant.is_applying();
        let trial = &mut self.trial;
        let is_returning = trial
            .participant
            .reply()
            .is_some_and(|reply| reply.step == Step::Returning);
        match trial.participant.wants_probe() {
            Some(turn) if trial.probe.is_none() => {
                let (service, ports, pause) =
                    (trial.service.clone(), turn.ports.clone(), trial.pause);
                (trial.connected).take_if(|at| at.elapsed() >= RECONNECT_INTERVAL);
                let connects = trial.connected.is_none();
                trial.probe = Some(Box::pin(async move {
                    tokio::time::sleep(pause).await;
                    service.readiness(&ports, (is_returning, connects)).await
                }));
            }
            Some(_) => {}
            None => (trial.probe, trial.connected) = (None, None),
        }
        let reply = trial.participant.reply();
        if reply != trial.reader.reply.as_ref() {
            if let Some(Reply { step, error, .. }) = reply {
                tracing::info!(?step, error, "trying values of `muster config`");
            }
            Arc::make_mut(&mut trial.reader).reply = reply.cloned();
            self.publish_now = true;
        }
        Some(self.started + trial.participant.next_deadline()?)
    }

    fn plan_check(&self, overlay: &Overlay) -> Check {
        let stored = self.machine.snapshot().cloned().unwrap_or_default();
        let proposed = overlay.over(&stored);
        // The values may add and remove names of `for_each`.
        let mut expanded = self
            .instances
            .clone()
            .expand(Some(&proposed), self.machine.manifest());
        for compiled in self.jobs.compiled_resources() {
            // The version in use comes last, and also stands in for one that does not load.
            if let Some(newest) = expanded
                .get_mut(&compiled.resource.name)
                .filter(|_| compiled.resource.expanded_from.is_none())
            {
                *newest = Ok(compiled.clone());
            }
        }
        let candidates = expanded.into_iter().filter_map(|(name, compiled)| {
            let compiled = compiled.ok().filter(|one| reads_settings(&one.resource))?;
            let scope = store_scope(&compiled.resource);
            let is_new = !self.machine.has_resource(&name) || compiled.resource.deleted;
            let globals = Globals {
                left_out: Arc::new(self.machine.left_out(&name)),
                ..Globals::clone(&self.jobs.globals)
            };
            (is_new || overlay.values.keys().any(|key| scope.path(key).is_some())).then_some(
                Candidate {
                    name,
                    compiled,
                    globals,
                    is_new,
                },
            )
        });
        Check {
            candidates: candidates.collect(),
            stored,
            proposed,
            is_guarded: !self.config.accept_loss,
            runs_commands: !self.config.sync_only,
            child: self
                .config
                .child
                .clone()
                .filter(|_| self.config.built_in.is_none()),
        }
    }
}

fn reads_settings(resource: &Resource) -> bool {
    !resource.reach.is_built_in() && resource.other_backends.is_none()
}

/// The resource's keys as the store names them, also if it reads them through a backend of its own.
fn store_scope(resource: &Resource) -> Scope {
    Scope::new(&resource.prefix, &resource.keys)
}
