//! Lets requests wait while a service has no container: it registers request queues (stand-ins), drains the containers that they stand for,
//! and deletes them again. [`catalog::stand_in`] has the steps, and `decide/update/downtime.rs` the rules.
//! An update goes on without a request queue if it cannot get one.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use agent::Failure;
use catalog::grant::{RECORDS, USAGE_PREFIX};
use catalog::overrides::Stage;
use catalog::record::{Record, State};
use catalog::single::Holder;

use catalog::usage::has_link_to;
use tokio::time::{Instant, sleep};

use crate::deploy::access::context::Deployer;
use crate::deploy::decide::container::Container;
use crate::deploy::decide::update::downtime::{self, compose_service};
use crate::deploy::decide::update::drain::{Drain, Progress};

use crate::deploy::access::store::{Downtime, Records};
use crate::deploy::terminal::say;
use crate::store::patiently;

/// Each pause adds to the time for which requests wait.
const POLL_PAUSE: Duration = Duration::from_millis(50);
/// For `muster up` to answer a request for a request queue. It gives the start of a relay the same time.
const START_TIMEOUT: Duration = Duration::from_secs(20);

impl Deployer<'_> {
    /// Call this before the `serving` containers of a service stop; again for a rollback. Returns whether it has drained them.
    pub(crate) async fn open_queue(
        self,
        name: &str,
        serving: &[Container],
    ) -> Result<bool, Failure> {
        let (context, registry) = (self.context, &self.claim.registry);
        let Ok(limit) = context.gap_wait(Some(registry)).await? else {
            return Ok(false);
        };
        let dependents = downtime::dependents(context.project, name);
        let mut callers = context.containers().await?;
        callers.retain(|one| {
            dependents.contains(&one.service()) && one.is_running() && context.is_served(one)
        });
        let drained = [serving, &callers].concat();
        let (leaving, others) = Box::pin(self.split_records(name, &drained, &dependents)).await?;
        let unserved = downtime::unserved(&leaving, &others);
        if unserved.is_empty() && callers.is_empty() {
            return Ok(false);
        }
        let stand_ins = match Box::pin(self.register(name, &unserved, limit)).await {
            Ok(stand_ins) => Some(stand_ins),
            Err(failure) => {
                say(name, &format!("no request waits: {}", failure.message));
                return Ok(false);
            }
        };
        let is_waiting = !unserved.is_empty();
        let earlier = self.claim.downtimes.borrow_mut().remove(name);
        let waits_since = earlier.and_then(|gap| gap.waits_since);
        let gap = Downtime {
            leaving,
            stand_ins,
            waits_since: waits_since.or(is_waiting.then(Instant::now)),
        };
        self.claim
            .downtimes
            .borrow_mut()
            .insert(name.to_owned(), gap);
        self.claim
            .stage(&callers_of(name), &[(&callers, Stage::Draining)])
            .await?;
        if !serving.is_empty() {
            self.claim
                .stage(name, &[(serving, Stage::Draining)])
                .await?;
        }
        match is_waiting {
            true => self.drain_briefly(name, &drained).await?,
            false => {
                self.await_drain(name, &drained).await?;
            }
        }
        Ok(true)
    }

    /// Lets the waiting connections go to the containers that are up. Does nothing if the service has no open queue.
    pub(crate) async fn close_queue(self, name: &str) -> Result<(), Failure> {
        let open = self
            .claim
            .downtimes
            .borrow_mut()
            .get_mut(name)
            .and_then(|one| Some((one.stand_ins.take()?, one.waits_since.take())));
        let Some((stand_ins, waits_since)) = open else {
            return Ok(());
        };
        let limit = self.context.gap_limit();
        if let Some(warning) =
            waits_since.and_then(|since| downtime::overrun(since.elapsed(), limit))
        {
            say(name, &warning);
        }
        self.claim.stage(&callers_of(name), &[]).await?;
        // A route must have a server at every revision. That may be the queue of another service's update.
        let are_replaced = |stored: &Records| {
            let others = stored
                .iter()
                .filter(|(key, one)| !stand_ins.contains_key(*key) && one.state == State::Up);
            stand_ins.values().all(|own| {
                others
                    .clone()
                    .any(|(_, one)| Holder::of(one) == Holder::of(own))
            })
        };
        self.await_records(self.context.args.wait_flags().step_limit(), are_replaced)
            .await?;
        self.delete_queues(&stand_ins).await
    }

    /// The records that leave traffic and have clients that can wait, and the records of all other instances.
    async fn split_records(
        self,
        name: &str,
        drained: &[Container],
        dependents: &[&str],
    ) -> Result<(Vec<Record>, Vec<Record>), Failure> {
        let usages = patiently(async || self.claim.registry.below(USAGE_PREFIX).await).await?;
        let (mut own, others): (Records, Records) =
            self.records().await?.into_iter().partition(|(_, record)| {
                let id = record.container.as_ref().map(|one| one.id.as_str());
                drained.iter().any(|one| Some(one.id()) == id)
            });
        own.retain(|key, one| {
            downtime::serves(one)
                && (self.context.served.contains(key, one)
                    || usages.values().any(|usage| has_link_to(usage, one)))
        });
        let mut leaving = Vec::new();
        for (service, earlier) in &*self.claim.downtimes.borrow() {
            // An open queue, perhaps another service's, has drained a dependent already.
            let applies = |one: &&Record| match compose_service(one)
                .is_some_and(|own| dependents.contains(&own))
            {
                true => earlier.stand_ins.is_some(),
                false => service == name,
            };
            leaving.extend(earlier.leaving.iter().filter(applies).cloned());
        }
        leaving.extend(own.into_values());
        Ok((leaving, others.into_values().collect()))
    }

    /// Returns queues that take connections. Open ones stay, unless one has passed its limit.
    async fn register(
        self,
        name: &str,
        records: &[&Record],
        limit: Duration,
    ) -> Result<Records, Failure> {
        let open = self
            .claim
            .downtimes
            .borrow()
            .get(name)
            .and_then(|one| one.stand_ins.clone());
        let open = open.unwrap_or_default();
        if !open.is_empty() && are_up(&open, &self.records().await?) {
            return Ok(open);
        }
        let wanted = Records::from_iter(records.iter().map(|record| {
            let one = record.to_stand_in(RandomState::new().hash_one(()) as u32, limit);
            (format!("{RECORDS}{}/{}", one.name, one.instance), one)
        }));
        let containers = wanted
            .values()
            .filter_map(|record| record.container.as_ref());
        self.claim
            .queues
            .borrow_mut()
            .extend(containers.map(|container| container.id.clone()));
        let request = async {
            for (key, record) in &wanted {
                self.claim.set_record(key, Some(record)).await?;
            }
            match self
                .await_records(START_TIMEOUT, |stored| are_up(&wanted, stored))
                .await?
            {
                true => Ok(()),
                false => Err(Failure::new(
                    "the relay has opened no socket for them; see the log of `muster up`",
                )),
            }
        };
        let result = request.await;
        self.delete_queues(if result.is_ok() { &open } else { &wanted })
            .await?;
        result.map(|()| wanted)
    }

    /// `muster.drain.delay` does not apply, since it would only make the requests wait longer.
    async fn drain_briefly(self, name: &str, containers: &[Container]) -> Result<(), Failure> {
        let (flags, started, mut has_told) =
            (self.context.args.wait_flags(), Instant::now(), false);
        let mut drain = Drain::new(flags.brief_drain());
        loop {
            let (observation, elapsed) = (self.observe(containers, &[]).await?, started.elapsed());
            match drain.evaluate(&observation, elapsed) {
                Progress::Waiting(_) if elapsed < flags.step_limit() => {}
                Progress::Waiting(reason) if !self.context.is_interrupted() => {
                    if !std::mem::replace(&mut has_told, true) {
                        say(name, &format!("waiting: {reason}"));
                    }
                }
                Progress::Ended | Progress::Waiting(_) => return Ok(()),
                Progress::Overdue(reason) | Progress::Unconfirmed(reason) => {
                    say(name, &format!("going on, although {reason}"));
                    return Ok(());
                }
            }
            sleep(2 * POLL_PAUSE).await;
        }
    }

    async fn delete_queues(self, stand_ins: &Records) -> Result<(), Failure> {
        let stored = self.records().await?;
        for key in stand_ins.keys().filter(|key| stored.contains_key(*key)) {
            patiently(async || self.claim.set_record(key, None).await).await?;
        }
        Ok(())
    }

    /// Returns whether the records have met the condition within `limit`.
    async fn await_records(
        self,
        limit: Duration,
        is_met: impl Fn(&Records) -> bool,
    ) -> Result<bool, Failure> {
        let started = Instant::now();
        while !is_met(&self.records().await?) {
            if started.elapsed() >= limit {
                return Ok(false);
            }
            sleep(POLL_PAUSE).await;
        }
        Ok(true)
    }

    async fn records(self) -> Result<Records, Failure> {
        let values = patiently(async || self.claim.registry.below(RECORDS).await).await?;
        Ok(values
            .into_iter()
            .filter_map(|(key, json)| Some((key, Record::from_json(&json).ok()?)))
            .collect())
    }
}

fn are_up(stand_ins: &Records, stored: &Records) -> bool {
    stand_ins
        .keys()
        .all(|key| stored.get(key).is_some_and(|one| one.state == State::Up))
}

/// The name for the stages of a service's dependents. It sorts after every service, so these stages win.
fn callers_of(name: &str) -> String {
    format!("~{name}")
}
