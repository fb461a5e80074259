//! The shell around the machines of `muster config`, as in `cli/changes/src/config/change.rs`: one command after another, each
//! with a good, a rejected or a fatal value. Commands are killed and interrupted, and their requests are lost and repeated.

mod wire;

use std::time::Duration;

use agent::Failure;
use catalog::agent::CONFD_PREFIX;
use catalog::change::{ORDER_KEY, Order, Reader};
use changes::config::decide::log::{ENTRIES_PREFIX, Edit};
use changes::config::decide::observation::{AgentStatus, Observation};
use changes::config::decide::proposal::{Proposal, TxnOutcome};
use changes::config::decide::rollout::{Pace, Rollout};
use store_client::ops;
use store_machine::reply::{KeyValue, Reply};
use store_machine::revision::LeaseId;
use store_member::input::Read;
use store_member::response::Body;

pub(super) use self::wire::{read, request};
use super::AgentEvent;
use super::context::{Caller, Context, StoreRequest};
use crate::clock::Time;
use crate::invariants::changed::{FATAL, KEYS, REJECTED};
use crate::plan::{MS, SECOND};

/// Shorter than in production, so that a run has several changes.
const TTL_SECONDS: i64 = 3;
const PACE: Pace = Pace {
    watch: Duration::from_millis(300),
    timeout: Duration::from_secs(8),
    is_dry_run: false,
};
const REQUEST_TIMEOUT: Time = SECOND;
/// Above the leases of the clients.
const FIRST_LEASE: i64 = 1 << 50;

#[derive(Default)]
pub(super) struct Changer {
    command: Option<Command>,
    /// The request without an answer, and when it is given up.
    waiting: Option<(usize, Time)>,
}

struct Command {
    proposal: Proposal,
    rollout: Rollout,
    /// When the lease was last renewed.
    renewed: Option<Time>,
    /// The order in the store.
    written: Option<Order>,
    may_commit: bool,
}

impl Changer {
    pub(super) fn is_idle(&self) -> bool {
        self.command.is_none() && self.waiting.is_none()
    }

    /// Sends the next request.
    pub(super) fn tick(&mut self, context: &mut Context<'_>, changer: usize, quiet: bool) {
        self.waiting.take_if(|(_, until)| *until <= context.now);
        if quiet && self.is_idle() {
            return;
        }
        let pause = context
            .rng
            .between(10 * MS, if self.is_idle() { 4 * SECOND } else { 200 * MS });
        context.after(pause, AgentEvent::Change { changer });
        let Some((host, _)) = context.connect().filter(|_| self.waiting.is_none()) else {
            return;
        };
        match (context.rng.below(300), &mut self.command) {
            _ if context.is_fault_free() => {}
            (0, command) => *command = None,
            (1, Some(command)) if !command.may_commit => command.rollout.abort(
                Duration::from_micros(context.now),
                Failure::new("interrupted"),
            ),
            (2, _) => {
                let puts = KEYS.map(|key| ops::put(key, format!("plain{}", context.now), 0));
                context.ask(
                    host,
                    Caller::Changer(changer),
                    request(&ops::txn([], puts, [])),
                );
            }
            _ => {}
        }
        let next = self
            .command
            .as_ref()
            .map_or_else(|| read("/"), |command| command.request(context.now));
        self.waiting = Some((
            context.ask(host, Caller::Changer(changer), next),
            context.now + REQUEST_TIMEOUT,
        ));
    }

    /// `body` is `None` for a refusal or a failure.
    pub(super) fn answered(
        &mut self,
        context: &mut Context<'_>,
        ask: usize,
        revision: i64,
        body: Option<Body>,
    ) {
        if self
            .waiting
            .take_if(|(waiting, _)| *waiting == ask)
            .is_none()
        {
            return;
        }
        self.command = match (self.command.take(), body) {
            (None, Some(Body::Range(found))) => Command::new(context, ask, revision, &found.kvs),
            (None, _) => None,
            (Some(mut command), Some(body)) => command.take(context.now, body).then_some(command),
            (Some(command), None) => command.renewed.map(|_| command),
        };
    }
}

impl Command {
    fn new(
        context: &mut Context<'_>,
        ask: usize,
        revision: i64,
        pairs: &[KeyValue],
    ) -> Option<Self> {
        // Without an agent, any value would be written.
        observation(pairs).agents.first_key_value()?;
        let value = format!(
            "{}{ask}",
            ["good", "good", REJECTED, FATAL][context.rng.place(4)]
        );
        let new = (!context.rng.once_in(8)).then_some(value);
        let find = |key: &str| pairs.iter().find(|pair| pair.key == key);
        let modified = |key: &str| find(key).map_or(0, |pair| pair.mod_revision.0);
        let edit = |key: &str| {
            let old = find(key).map(|pair| String::from_utf8_lossy(&pair.value).into_owned());
            (
                key.to_owned(),
                Edit {
                    old,
                    new: new.clone(),
                    revision: modified(key),
                    ..Edit::default()
                },
            )
        };
        let logged = pairs
            .iter()
            .filter(|pair| pair.key.starts_with(ENTRIES_PREFIX.as_bytes()))
            .count();
        let mut proposal = Proposal::new(
            KEYS.map(edit).into(),
            revision,
            logged as u64,
            modified(ORDER_KEY),
        )
        .ok()?;
        (proposal.lease, proposal.entry.time) =
            (FIRST_LEASE + i64::try_from(ask).ok()?, ask.to_string());
        Some(Self {
            proposal,
            rollout: Rollout::new(revision, PACE),
            renewed: None,
            written: None,
            may_commit: false,
        })
    }

    fn request(&self, now: Time) -> StoreRequest {
        let id = LeaseId(self.proposal.lease);
        match self.renewed {
            None => StoreRequest::Grant {
                id,
                ttl_seconds: TTL_SECONDS,
            },
            Some(at) if now > at + SECOND => StoreRequest::Read(Read::KeepAlive(id)),
            _ if self.may_commit => request(&self.proposal.commit()),
            _ if self.written.as_ref() != Some(&self.rollout.order) => request(
                &self
                    .proposal
                    .direct(&self.rollout.order, self.rollout.is_advancing()),
            ),
            _ => read(CONFD_PREFIX),
        }
    }

    /// Returns whether the command goes on.
    fn take(&mut self, now: Time, body: Body) -> bool {
        match body {
            Body::KeepAlive(..=0) => return false,
            Body::Range(found) => match self
                .rollout
                .step(Duration::from_micros(now), &observation(&found.kvs))
            {
                Some(Err(_)) => return false,
                verdict => self.may_commit = verdict.is_some(),
            },
            Body::Applied(Reply::Txn(reply)) => {
                match self.proposal.judge(&wire::response(&reply)) {
                    TxnOutcome::Accepted if !self.may_commit => {
                        self.written = Some(self.rollout.order.clone());
                    }
                    TxnOutcome::Repeat => self.written = None,
                    TxnOutcome::Overtaken(key) => {
                        self.may_commit = false;
                        self.rollout
                            .abort(Duration::from_micros(now), Failure::new(key));
                    }
                    _ => return false,
                }
            }
            _ => self.renewed = Some(now),
        }
        true
    }
}

fn observation(pairs: &[KeyValue]) -> Observation {
    let statuses = pairs
        .iter()
        .filter(|pair| pair.key.starts_with(CONFD_PREFIX.as_bytes()));
    let readers = statuses.filter_map(|pair| serde_json::from_slice::<Reader>(&pair.value).ok());
    Observation {
        agents: readers
            .map(|reader| {
                (
                    reader.run.clone(),
                    AgentStatus {
                        reader: Some(reader),
                        ..AgentStatus::default()
                    },
                )
            })
            .collect(),
        ..Observation::default()
    }
}
