//! The shell around a registrator's machine: the equivalent of `registrator/src/observe/docker.rs` and `run.rs` over a simulated
//! engine, and in `registrar/session.rs` that of `registry.rs` over the members.

mod session;

use std::time::Duration;

use catalog::layout::{Kind, Layout};
use registrator::decide::agent::{Agent, Effect, Input, Now, RegistryRequest, Settings};
use registrator::rules::desired::Rules;
use store_client::backoff::Backoff;
use store_client::lease::lease_id;
use store_member::Moment;
use store_member::response::{Body, Failure};

use super::AgentEvent;
use super::context::Context;
use super::engine::{Engine, engine_delay, wall_nanos};
use super::plan::Plan;
use crate::bugs::Bug;
use crate::clock::{Clock, Time};
use crate::invariants::{Check, registered};
use crate::world::World;
use session::Session;

/// The prefix of the records.
pub(crate) const SERVICES: &str = "/services";

/// Time between two lists of all containers: longer in production; here shorter than the recovery timeout.
const RESYNC_MS: u64 = 15_000;
/// Waits between two tries to reach an engine, as the shell has them.
const FOLLOW_FLOOR: Duration = Duration::from_millis(100);
const FOLLOW_CEILING: Duration = Duration::from_secs(2);
/// Events that are replayed on every reconnect, and how far a start looks back.
const OVERLAP_NANOS: i64 = 5_000_000_000;
const LOOK_BACK_NANOS: i64 = 60_000_000_000;

/// A request to an engine.
#[derive(Clone, Debug)]
pub(crate) enum Question {
    List(u64),
    Inspect(u64, String),
}

/// An event for the process of a registrator.
#[derive(Debug)]
pub(crate) enum Fact {
    /// It tries to follow its engine.
    Follow,
    /// Something arrives on a stream of events.
    Streamed { stream: u64, input: Input },
    /// A question arrives at the engine.
    AtEngine { asked: Time, question: Question },
    /// The engine's answer arrives, to a question of that moment.
    EngineAnswered { asked: Time, input: Input },
    /// It tries to begin a session with the store.
    Connect,
    /// A request times out.
    Timeout { ask: usize },
    /// The lease is to be kept alive.
    Beat { session: u64 },
    /// A member answers.
    Answered {
        ask: usize,
        revision: i64,
        outcome: Result<Body, Failure>,
    },
    /// The machine's deadline is due.
    Wake,
}

/// A process.
struct Incarnation {
    agent: Agent,
    clock: Clock,
    wake_at: Time,
    /// The open stream of events.
    stream: Option<u64>,
    follow_wait: Backoff,
    since_nanos: i64,
    session: Session,
}

pub(crate) struct Registrar {
    pub(crate) site: usize,
    pub(crate) rules: Rules,
    pub(crate) lease: i64,
    ttl_seconds: i64,
    /// The key that names the node's active agent.
    presence: String,
    pub(crate) paused: Time,
    incarnation: u64,
    up: Option<Incarnation>,
    bug: Option<Bug>,
}

impl Registrar {
    pub(crate) fn new(site: usize, plan: &Plan, bug: Option<Bug>) -> Self {
        let node = format!("node{site}");
        let layouts = vec![
            Layout::new(Kind::Native, SERVICES),
            Layout::new(Kind::Registrator, "/plain"),
        ];
        let rules = Rules {
            internal: true,
            ..Rules::new(&node, layouts)
        };
        let ttl_seconds = plan.ttl_seconds;
        Self {
            site,
            rules,
            lease: lease_id(&format!("registrator/{node}"), ttl_seconds),
            ttl_seconds,
            presence: format!("/muster/agents/{node}"),
            paused: 0,
            incarnation: 0,
            up: None,
            bug,
        }
    }

    pub(crate) const fn is_down(&self) -> bool {
        self.up.is_none()
    }

    /// A process starts, unless one runs.
    pub(crate) fn start(&mut self, context: &mut Context<'_>) {
        if self.up.is_some() {
            return;
        }
        self.incarnation += 1;
        let settings = Settings {
            resync_ms: RESYNC_MS,
            seed: context.rng.next(),
        };
        let skew = context.plan.skew * 1_000;
        let rate = context.rng.between(1_000_000 - skew, 1_000_000 + skew);
        self.up = Some(Incarnation {
            agent: Agent::new(self.rules.clone(), settings),
            clock: Clock::new(context.now, rate),
            wake_at: Time::MAX,
            stream: None,
            follow_wait: Backoff::new(FOLLOW_FLOOR, FOLLOW_CEILING, context.rng.next()),
            since_nanos: wall_nanos(context.now) - LOOK_BACK_NANOS,
            session: Session::new(context.rng.next()),
        });
        context
            .world
            .trace_line(|| format!("registrator {} starts", self.site));
        self.later(context, 1_000, Fact::Follow);
        self.later(context, 1_000, Fact::Connect);
    }

    /// The process is gone.
    pub(crate) fn crash(&mut self) {
        self.up = None;
        self.paused = 0;
    }

    fn later(&self, context: &mut Context<'_>, delay: Time, fact: Fact) {
        let (site, incarnation) = (self.site, self.incarnation);
        context.after(
            delay,
            AgentEvent::Registrar {
                site,
                incarnation,
                fact,
            },
        );
    }

    /// Delivers an event to that incarnation of the process.
    pub(crate) fn deliver(
        &mut self,
        context: &mut Context<'_>,
        engine: &mut Engine,
        number: u64,
        fact: Fact,
    ) {
        if number != self.incarnation {
            return;
        }
        let Some(incarnation) = &mut self.up else {
            return;
        };
        match fact {
            Fact::Follow => {
                let since = incarnation.since_nanos;
                incarnation.since_nanos = wall_nanos(context.now) - OVERLAP_NANOS;
                match engine.follow(context, number, since) {
                    Some(stream) => incarnation.stream = Some(stream),
                    None => {
                        let reason = "cannot be reached".to_owned();
                        self.follow_again(context);
                        self.step(context, Input::EngineDown { reason });
                    }
                }
            }
            Fact::Streamed { stream, input } if incarnation.stream == Some(stream) => {
                if matches!(input, Input::EngineDown { .. }) {
                    incarnation.stream = None;
                    self.follow_again(context);
                } else if let Input::Event(event) = &input {
                    incarnation.since_nanos = event.time_nanos - OVERLAP_NANOS;
                    incarnation.follow_wait.reset();
                }
                self.step(context, input);
            }
            Fact::Streamed { .. } => {}
            Fact::AtEngine { asked, question } => {
                let input = engine.answer(context, question);
                let delay = engine_delay(context);
                self.later(context, delay, Fact::EngineAnswered { asked, input });
            }
            Fact::EngineAnswered { asked, input } => {
                if let Input::Inspected { id, .. } = &input {
                    context.kept.looked(context.now, id, asked);
                }
                self.step(context, input);
            }
            Fact::Connect => self.connect(context),
            Fact::Timeout { ask } => self.on_timeout(context, ask),
            Fact::Beat { session } => self.beat(context, session),
            Fact::Answered {
                ask,
                revision,
                outcome,
            } => self.answered(context, ask, revision, outcome),
            Fact::Wake => self.wake(context),
        }
    }

    fn follow_again(&mut self, context: &mut Context<'_>) {
        if let Some(incarnation) = &mut self.up {
            let delay = micros(incarnation.follow_wait.delay());
            self.later(context, delay, Fact::Follow);
        }
    }

    /// Gives the machine an input and performs its effects.
    fn step(&mut self, context: &mut Context<'_>, input: Input) {
        let Some(incarnation) = &mut self.up else {
            return;
        };
        let now = Now {
            mono_ms: incarnation.clock.moment(context.now).0,
            wall_nanos: wall_nanos(context.now),
        };
        let mut effects = Vec::new();
        context
            .world
            .trace_line(|| format!("registrator {} receives {input:?}", self.site));
        incarnation.agent.step(now, input, &mut effects);
        for effect in effects {
            context
                .world
                .trace_line(|| format!("registrator {} emits {effect}", self.site));
            self.perform(context, effect);
        }
        self.plan_wake(context);
    }

    fn perform(&mut self, context: &mut Context<'_>, effect: Effect) {
        match effect {
            Effect::List { token } => self.ask_engine(context, Question::List(token)),
            Effect::Inspect { token, id } => self.ask_engine(context, Question::Inspect(token, id)),
            Effect::Registry(RegistryRequest::Commit { token, txn }) => {
                self.commit(context, token, &txn);
            }
            Effect::Registry(RegistryRequest::ListKeys) => self.check_lease(context),
            Effect::Registry(RegistryRequest::Reload) => self.reload(context),
            Effect::Note(note) => {
                context.world.trace_line(|| {
                    format!("registrator {}: {}: {}", self.site, note.subject, note.text)
                });
            }
            // No container here asks for checks, and no agent claims names.
            Effect::Probe { .. }
            | Effect::CheckPorts { .. }
            | Effect::CheckEarly { .. }
            | Effect::FindListener { .. }
            | Effect::Registry(RegistryRequest::Name(_)) => {}
        }
    }

    fn ask_engine(&self, context: &mut Context<'_>, question: Question) {
        let delay = engine_delay(context);
        let asked = context.now;
        self.later(context, delay, Fact::AtEngine { asked, question });
    }

    fn plan_wake(&mut self, context: &mut Context<'_>) {
        let Some(incarnation) = &mut self.up else {
            return;
        };
        let Some(deadline) = incarnation.agent.next_deadline() else {
            return;
        };
        let Some(at) = incarnation.clock.time(Moment(deadline)) else {
            return;
        };
        let at = at.max(context.now + 1);
        if at < incarnation.wake_at {
            incarnation.wake_at = at;
            self.later(context, at - context.now, Fact::Wake);
        }
    }

    fn wake(&mut self, context: &mut Context<'_>) {
        let Some(incarnation) = &mut self.up else {
            return;
        };
        if incarnation.wake_at > context.now {
            return;
        }
        incarnation.wake_at = Time::MAX;
        let due = incarnation.agent.next_deadline();
        if due.is_some_and(|due| due <= incarnation.clock.moment(context.now).0) {
            self.step(context, Input::Tick);
        } else {
            self.plan_wake(context);
        }
    }

    /// Checks that the store lists exactly the running containers, and will for as long as they run.
    pub(crate) fn unsettled(&self, world: &World, engine: &Engine) -> Check {
        let kept = self
            .up
            .as_ref()
            .is_some_and(|incarnation| incarnation.session.kept);
        registered::kept_alive(self.site, kept)?;
        let model = &world.reference.model;
        let pairs = model.everything(model.revision());
        let own = pairs
            .iter()
            .filter(|pair| pair.lease.0 == self.lease && pair.key != self.presence);
        let own = own.map(|pair| (&pair.key[..], &pair.value[..]));
        registered::converged(self.site, own, &engine.demanded(&self.rules))
    }
}

/// Microseconds of a wait.
pub(crate) fn micros(wait: Duration) -> Time {
    u64::try_from(wait.as_micros()).unwrap_or(Time::MAX)
}
