//! Pure: This agent's part in a change of `muster config`. It checks the proposed values, and at its turn shows them to
//! the agent's machine as if they were stored, so that ordinary passes apply, verify and roll back.
//!
//! ```text
//!   pausing ─► checking ─► checked ─ its turn ─► applying ─ the keys are written ─► end
//!                                                   └─ a failure, or the order ends ─► returning ─► returned
//! ```

mod overlay;

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::agent::line;
use catalog::change::{Order, Reply, Step, TTL_SECONDS, Turn};
use store_client::mirror::{Event, Snapshot};

pub use self::overlay::Overlay;
use confd_templates::render::hash::ContentHash;

use crate::agent::{Machine, Values};
use crate::resource::Resource;

/// An agent that cannot read the order for this long must assume that the command's lease has ended.
const SILENCE_MAX: Duration = Duration::from_secs(TTL_SECONDS.unsigned_abs());

/// A service that answers its verification with errors for this long is broken. It must be back within 5 s.
pub const FAILING_MAX: Duration = Duration::from_secs(2);

/// An order that names this agent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Offer {
    pub order: Order,
    /// The revision in which the order was written.
    pub revision: i64,
    /// The proposed values in this agent's ranges, or why it cannot read them.
    pub overlay: Result<Overlay, String>,
}

#[derive(Debug)]
pub enum Action {
    /// Render and check with these values, replace nothing, and call [`Participant::checked`].
    Check(Overlay),
    /// Pass this event to the machine.
    Show(Event),
}

/// Whether the service takes connections, as far as the shell can tell.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Readiness {
    #[default]
    Unknown,
    Ready,
    /// With what is missing.
    Waiting(String),
    /// Its verification fails although it had passed, as when an old worker gave that answer.
    Failing(String),
    /// With the reason.
    Dead(String),
}

#[derive(Debug, Default)]
pub struct Participant {
    run: String,
    offer: Option<Offer>,
    /// Since when the order cannot be read.
    silent_since: Option<Duration>,
    part: Option<Part>,
}

#[derive(Debug)]
struct Part {
    overlay: Overlay,
    phase: Phase,
    reply: Reply,
    /// The resources that the values change, each with its content before the turn.
    resources: BTreeMap<String, Option<ContentHash>>,
    turn: Turn,
    /// `None` while passes run, because the old process may still answer.
    readiness: Option<Readiness>,
    failing_since: Option<Duration>,
}

#[derive(Debug)]
enum Phase {
    Pausing,
    Checking,
    Checked,
    Applying {
        /// The last pass before the values.
        pass: u64,
        /// The keys without the values.
        stored: Snapshot,
        /// When to return, once the order has ended.
        until: Option<Duration>,
    },
    Returning {
        pass: u64,
        /// The content that the values gave to each resource.
        tried: BTreeMap<String, ContentHash>,
    },
    Returned,
}

impl Participant {
    pub fn new(run: String) -> Self {
        Self {
            run,
            ..Self::default()
        }
    }

    pub fn run(&self) -> &str {
        &self.run
    }

    /// The order was read; `None` if there is none for this agent.
    pub fn offered(&mut self, offer: Option<Offer>) {
        (self.offer, self.silent_since) = (offer, None);
    }

    /// The order cannot be read.
    pub fn disconnected(&mut self, now: Duration) {
        if self
            .offer
            .as_ref()
            .is_some_and(|offer| !offer.order.written)
        {
            self.silent_since.get_or_insert(now);
        }
    }

    /// The result of [`Action::Check`], with the resources whose files would change.
    pub fn checked(&mut self, machine: &mut Machine, names: Vec<String>, reply: Reply) {
        machine.resume();
        let Some(part) = &mut self.part else { return };
        let was_failing = outage(machine).is_some()
            || names
                .iter()
                .any(|name| machine.is_applied(name) == Some(false));
        part.reply = Reply {
            change: part.reply.change,
            was_failing,
            ..reply
        };
        part.resources = names.into_iter().map(|name| (name, None)).collect();
        part.phase = Phase::Checked;
    }

    /// The turn, while the shell is to look at the service and call [`Self::probed`].
    pub fn wants_probe(&self) -> Option<&Turn> {
        self.part
            .as_ref()
            .filter(|part| part.readiness.is_some())
            .map(|part| &part.turn)
    }

    pub fn probed(&mut self, found: Readiness) {
        if let Some(Part {
            readiness: Some(readiness),
            ..
        }) = &mut self.part
        {
            *readiness = found;
        }
    }

    /// Whether the machine sees proposed values.
    pub fn is_applying(&self) -> bool {
        self.part
            .as_ref()
            .is_some_and(|part| matches!(part.phase, Phase::Applying { .. }))
    }

    pub fn reply(&self) -> Option<&Reply> {
        let part = self
            .part
            .as_ref()
            .filter(|part| !matches!(part.phase, Phase::Pausing | Phase::Checking))?;
        Some(&part.reply)
    }

    /// When [`Self::step`] is due although nothing happens.
    pub fn next_deadline(&self) -> Option<Duration> {
        let until = match &self.part {
            Some(Part {
                phase: Phase::Applying { until, .. },
                ..
            }) => *until,
            _ => None,
        };
        until
            .into_iter()
            .chain(self.silent_since.map(|since| since + SILENCE_MAX))
            .min()
    }

    /// Turns an event of the store into the one that the machine is to see.
    pub fn filter(&mut self, mut event: Event) -> Event {
        if let Some(Part {
            phase: Phase::Applying { stored, .. },
            overlay,
            ..
        }) = &mut self.part
        {
            let (Event::Listed {
                snapshot, changes, ..
            }
            | Event::Advanced { snapshot, changes }) = &mut event;
            let (before, after) = (overlay.over(stored), overlay.over(snapshot));
            changes.retain(|change| !overlay.values.contains_key(&change.key));
            changes.extend(overlay.changes(&before, &after));
            *stored = std::mem::replace(snapshot, after);
        }
        event
    }

    /// Call this after every input, and again after each action.
    pub fn step(&mut self, now: Duration, machine: &mut Machine) -> Option<Action> {
        if self
            .silent_since
            .take_if(|since| *since + SILENCE_MAX <= now)
            .is_some()
        {
            self.offer = None;
        }
        if let Some(part) = &mut self.part {
            let offer = self
                .offer
                .as_ref()
                .filter(|offer| offer.order.change == part.reply.change);
            if let Some(action) = part.step(now, (&self.run, offer), machine) {
                return Some(action);
            }
            // It remembers a change that it has left, because the order may be back after an outage.
            let is_over = match (&part.phase, offer) {
                (Phase::Applying { stored, .. }, Some(offer)) => {
                    offer.order.written && stored.revision() >= offer.revision
                }
                (Phase::Checked, _) => offer.is_none_or(|offer| offer.order.written),
                (Phase::Returned, None) => self.offer.is_some(),
                _ => false,
            };
            if !is_over {
                return None;
            }
            machine.keep_proposal();
            self.part = None;
        }
        let offer = self.offer.as_ref().filter(|offer| !offer.order.written)?;
        self.part
            .insert(Part::new(offer))
            .step(now, (&self.run, Some(offer)), machine)
    }
}

impl Part {
    fn new(offer: &Offer) -> Self {
        Self {
            overlay: offer.overlay.clone().unwrap_or_default(),
            phase: if offer.overlay.is_ok() {
                Phase::Pausing
            } else {
                Phase::Checked
            },
            reply: Reply {
                change: offer.order.change,
                note: offer.overlay.clone().err(),
                ..Reply::default()
            },
            resources: BTreeMap::new(),
            turn: Turn::default(),
            readiness: None,
            failing_since: None,
        }
    }

    fn step(
        &mut self,
        now: Duration,
        (run, offer): (&str, Option<&Offer>),
        machine: &mut Machine,
    ) -> Option<Action> {
        let turn = offer.and_then(|offer| offer.order.apply.get(run));
        let is_written = offer.is_some_and(|offer| offer.order.written);
        if let Some(turn) = turn {
            self.turn.clone_from(turn);
        }
        match &mut self.phase {
            Phase::Pausing => {
                let may_read = |resource: &Resource| {
                    let scope = resource.scope();
                    resource.expanded_from.is_some()
                        || self
                            .overlay
                            .values
                            .keys()
                            .any(|key| scope.path(key).is_some())
                };
                if machine.snapshot().is_some() && machine.pause(may_read) {
                    self.phase = Phase::Checking;
                    return Some(Action::Check(self.overlay.clone()));
                }
            }
            Phase::Checked if turn.is_some() && !is_written => return self.apply(now, machine),
            Phase::Applying { until, .. } if is_written => (*until, self.readiness) = (None, None),
            Phase::Applying { pass, until, .. } => {
                *until = match (offer, turn) {
                    (None, _) => until.or(Some(now + Duration::from_millis(self.turn.linger_ms))),
                    (Some(_), None) => Some(now),
                    (Some(_), Some(_)) => None,
                };
                let (pass, is_due) = (*pass, until.is_some_and(|until| until <= now));
                self.judge(now, pass, machine);
                if is_due || self.reply.error.is_some() {
                    return self.leave(now, machine);
                }
            }
            Phase::Returning { .. } => {
                self.await_return(offer.is_some() && !is_written, machine);
            }
            Phase::Checking | Phase::Checked | Phase::Returned => {}
        }
        None
    }

    fn apply(&mut self, now: Duration, machine: &mut Machine) -> Option<Action> {
        let stored = machine.snapshot()?.clone();
        let snapshot = self.overlay.over(&stored);
        let changes = self.overlay.changes(&stored, &snapshot);
        for (name, content) in &mut self.resources {
            *content = machine.content(name);
        }
        self.phase = Phase::Applying {
            pass: machine.render_again(now, self.resources.keys(), Values::Proposed),
            stored,
            until: None,
        };
        Some(Action::Show(Event::Advanced { snapshot, changes }))
    }

    fn judge(&mut self, now: Duration, pass: u64, machine: &Machine) {
        let results = Vec::from_iter(
            self.resources
                .keys()
                .map(|name| machine.result_after(name, pass)),
        );
        if !results.contains(&None) {
            self.readiness.get_or_insert_default();
        }
        self.reply.error = results
            .into_iter()
            .flatten()
            .find_map(Result::err)
            .map(|error| line(&error));
        (self.reply.step, self.reply.note) = (Step::Applying, outage(machine));
        self.failing_since = self
            .failing_since
            .or(Some(now))
            .filter(|_| matches!(self.readiness, Some(Readiness::Failing(_))));
        let is_recent = self
            .failing_since
            .is_none_or(|since| now < since + FAILING_MAX);
        match &self.readiness {
            _ if self.reply.note.is_some() => {}
            Some(Readiness::Ready) => self.reply.step = Step::Applied,
            Some(Readiness::Waiting(reason) | Readiness::Failing(reason)) if is_recent => {
                self.reply.note = Some(reason.clone());
            }
            Some(Readiness::Dead(reason) | Readiness::Failing(reason)) => {
                self.reply.error = Some(format!("{}: {reason}", self.reply.files.join(", ")));
            }
            _ => {}
        }
    }

    fn leave(&mut self, now: Duration, machine: &mut Machine) -> Option<Action> {
        let Phase::Applying { stored, .. } = &self.phase else {
            return None;
        };
        let event = Event::Advanced {
            changes: self.overlay.changes(&self.overlay.over(stored), stored),
            snapshot: stored.clone(),
        };
        let tried = self.resources.iter().filter_map(|(name, before)| {
            Some((
                name.clone(),
                machine
                    .content(name)
                    .filter(|content| Some(*content) != *before)?,
            ))
        });
        self.phase = Phase::Returning {
            tried: tried.collect(),
            pass: machine.render_again(now, self.resources.keys(), Values::Stored),
        };
        (self.reply.step, self.reply.note, self.readiness) = (Step::Returning, None, None);
        Some(Action::Show(event))
    }

    /// `is_awaited`: the command waits for the service, before it lets the next copies return.
    fn await_return(&mut self, is_awaited: bool, machine: &Machine) {
        let Phase::Returning { pass, tried } = &mut self.phase else {
            return;
        };
        if self
            .resources
            .keys()
            .any(|name| machine.result_after(name, *pass).is_none())
        {
            return;
        }
        for (name, content) in std::mem::take(tried) {
            if machine.content(&name) == Some(content) && !machine.has_rendered(&name) {
                self.reply.note = Some(format!(
                    "{name} keeps the proposed content, because the stored keys give it no file"
                ));
            }
        }
        let is_back = match self.readiness.get_or_insert_default() {
            Readiness::Unknown => false,
            Readiness::Ready if outage(machine).is_none() => true,
            _ => !is_awaited || self.reply.was_failing,
        };
        if is_back {
            (self.phase, self.reply.step, self.readiness) = (Phase::Returned, Step::Returned, None);
        }
    }
}

/// Why the `--exec` service does not run.
fn outage(machine: &Machine) -> Option<String> {
    machine
        .service_failure()
        .filter(|exit| exit.is_down)
        .map(|exit| exit.message())
}
