//! A simulated confd's part in `muster config`, as in `confd/daemon/src/daemon/run/trial.rs`. It polls the order and its own
//! status, so it also misses orders. Its status has no lease, so a dead process stays a silent agent.

use std::collections::BTreeSet;
use std::time::Duration;

use catalog::agent::CONFD_PREFIX;
use catalog::change::{ORDER_KEY, Order, PROPOSED_PREFIX, Reader, Reply, Step};
use confd_decide::agent::Input;
use confd_decide::change::{Action, Offer, Overlay, Participant, Readiness};
use store_client::ops;
use store_machine::reply::KeyValue;

use super::{Fact, Renderer, resources};
use crate::agents::changer::{read, request};
use crate::agents::context::{Caller, Context};
use crate::invariants::changed::REJECTED;
use crate::plan::MS;

#[derive(Default)]
pub(super) struct Trial {
    pub(super) participant: Participant,
    /// The read of the order that has no answer yet.
    pub(super) reading: Option<usize>,
    /// The revisions at which the machine was shown proposed values.
    pub(super) overlaid: BTreeSet<i64>,
    /// The last read found no order under a lease, and the current status.
    pub(super) rests: bool,
}

impl Renderer {
    fn caller(&self) -> Caller {
        Caller::Renderer {
            renderer: self.number,
            incarnation: self.incarnation,
        }
    }

    pub(super) fn poll(&mut self, context: &mut Context<'_>) {
        let (caller, again) = (self.caller(), context.rng.between(50 * MS, 500 * MS));
        self.later(context, again, Fact::Poll);
        let Some(up) = &mut self.up else { return };
        let ask = context
            .connect()
            .map(|(host, _)| context.ask(host, caller, read("/muster")));
        if std::mem::replace(&mut up.trial.reading, ask).is_some() || ask.is_none() {
            up.trial
                .participant
                .disconnected(Duration::from_millis(up.clock.moment(context.now).0));
        }
        up.trial.participant.probed(Readiness::Ready);
        self.step(context, Input::Tick);
    }

    pub(super) fn polled(&mut self, context: &mut Context<'_>, pairs: &[KeyValue]) {
        let (caller, key) = (self.caller(), format!("{CONFD_PREFIX}{}", self.number));
        let Some(trial) = self.up.as_mut().map(|up| &mut up.trial) else {
            return;
        };
        let find = |key: &str| pairs.iter().find(|pair| pair.key == key);
        let run = trial.participant.run().to_owned();
        let offer = find(ORDER_KEY).and_then(|pair| {
            let order = serde_json::from_slice::<Order>(&pair.value)
                .ok()
                .filter(|order| order.written || order.check.contains(&run))?;
            let proposed = pairs
                .iter()
                .filter(|pair| pair.key.starts_with(PROPOSED_PREFIX.as_bytes()));
            let values = proposed.filter_map(|pair| {
                Some((
                    pair.key.slice(PROPOSED_PREFIX.len()..),
                    serde_json::from_slice(&pair.value).ok()?,
                ))
            });
            Some(Offer {
                overlay: Ok(Overlay {
                    change: order.change,
                    values: values.collect(),
                }),
                order,
                revision: pair.mod_revision.0,
            })
        });
        let reader = Reader {
            run,
            reply: trial.participant.reply().cloned(),
            ..Reader::default()
        };
        let status = serde_json::json!(reader).to_string();
        let is_stored = find(&key).is_some_and(|pair| pair.value == status);
        trial.rests = is_stored
            && offer.as_ref().is_none_or(|offer| offer.order.written)
            && reader
                .reply
                .is_none_or(|reply| reply.step == Step::Returned);
        trial.reading = None;
        trial.participant.offered(offer);
        if let Some((host, _)) = context.connect().filter(|_| !is_stored) {
            context.ask(
                host,
                caller,
                request(&ops::txn([], [ops::put(key, status, 0)], [])),
            );
        }
        self.step(context, Input::Tick);
    }

    pub(super) fn act(&mut self, context: &mut Context<'_>, action: Action) {
        match action {
            Action::Check(overlay) => {
                let is_rejected = overlay.values.values().any(|one| {
                    one.value
                        .as_ref()
                        .is_some_and(|value| value.starts_with(REJECTED))
                });
                let delay = context.rng.skewed(10, 2_000 * MS);
                self.later(context, delay, Fact::Checked { is_rejected });
            }
            Action::Show(event) => {
                self.up
                    .iter_mut()
                    .for_each(|up| _ = up.trial.overlaid.insert(event.snapshot().revision()));
                self.step(context, Input::Store(event));
            }
        }
    }

    pub(super) fn checked(&mut self, context: &mut Context<'_>, is_rejected: bool) {
        let Some(up) = &mut self.up else { return };
        let names = resources::NAMES.map(String::from).to_vec();
        let reply = Reply {
            files: names.clone(),
            error: is_rejected.then(|| "check_cmd failed".to_owned()),
            ..Reply::default()
        };
        up.trial.participant.checked(&mut up.machine, names, reply);
        self.step(context, Input::Tick);
    }
}
