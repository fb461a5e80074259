//! The agents in the same world: container engines with a registrator each, and confds with files and services,
//! on members that are being broken. The agents' machines are the shipped ones; their shells are written again here, over simulated
//! engines and the members' own requests and answers.
//!
//! Not in every world: agents use their own random generator, so that they do not change a world without agents. Start at
//! `agents/registrar.rs` and `agents/renderer.rs`; the invariants are in `invariants/`: `registered.rs`, `kept.rs`, `rendered.rs`,
//! `whole.rs`.

mod changer;
mod context;
mod editor;
mod engine;
mod plan;
mod registrar;
mod renderer;

use store_machine::command::Command;
use store_machine::reply::{Event as KeyEvent, EventKind};
use store_machine::request::TxnRequest;
use store_machine::revision::LeaseId;
use store_member::input::Token;
use store_member::response::{Body, Failure, Header};
use store_watch::batch::{Batch, StreamId};

use crate::bugs::Bug;
use crate::clock::Time;
use crate::invariants::kept::Kept;
use crate::invariants::{Check, broken, changed};
use crate::queue::Event;
use crate::rng::Rng;
use crate::world::World;
use changer::Changer;
use context::{Ask, Caller, Context, Line};
use editor::Editor;
use engine::Engine;
use plan::Plan;
use registrar::{Fact, Registrar};
use renderer::Renderer;

/// The first token of an agent's request; those of clients stay below, those of the operator above.
const FIRST_TOKEN: u64 = 1 << 60;
const LAST_TOKEN: u64 = 1 << 61;

/// Mixed into the seed for the agents' random generator.
const SALT: u64 = 0x0a9e_0075;

/// An unused key. Its number makes an agent's transaction unique, so that it can be found in
/// the log.
const MARK: &[u8] = b"~";

/// Whether a token is an agent's; the number of its request.
pub(crate) fn ask_of(token: Token) -> Option<usize> {
    let own = (FIRST_TOKEN..LAST_TOKEN).contains(&token.0);
    own.then(|| usize::try_from(token.0 - FIRST_TOKEN).unwrap_or(usize::MAX))
}

/// The token of a request.
pub(crate) const fn token_of(ask: usize) -> Token {
    Token(FIRST_TOKEN + ask as u64)
}

/// An event of an agent or its environment.
#[derive(Debug)]
pub(crate) enum AgentEvent {
    /// A container of a site starts, ends, or changes.
    Churn { site: usize },
    /// A container exits after its stop signal.
    Exits {
        site: usize,
        id: String,
        started: i64,
    },
    /// A container that ended starts again.
    Starts { site: usize, id: String },
    /// A fault at a site.
    Fault { site: usize },
    /// An engine is back up.
    EngineBack { site: usize },
    /// A registrator starts.
    Start { site: usize },
    /// An event for the process of a registrator.
    Registrar {
        site: usize,
        incarnation: u64,
        fact: Fact,
    },
    /// A confd starts.
    StartRenderer { renderer: usize },
    /// A fault of a confd.
    RendererFault { renderer: usize },
    /// An event for the process of a confd.
    Renderer {
        renderer: usize,
        incarnation: u64,
        fact: Box<renderer::Fact>,
    },
    /// The editor writes.
    Edit,
    /// A command `muster config` takes its next step.
    Change { changer: usize },
    /// A member answers.
    Answered {
        ask: usize,
        header: Header,
        outcome: Result<Body, Failure>,
    },
    /// A member's process is gone, and with it all connections to it.
    Gone { host: usize, incarnation: u64 },
}

/// A machine with an engine and a registrator.
struct Site {
    engine: Engine,
    registrar: Registrar,
}

pub(crate) struct Agents {
    plan: Plan,
    rng: Rng,
    sites: Vec<Site>,
    renderers: Vec<Renderer>,
    editor: Editor,
    changers: [Changer; 2],
    /// Changes of settings that were tried and written.
    pub(crate) settings: u64,
    /// All watch streams, open or closed.
    lines: Vec<Line>,
    asks: Vec<Ask>,
    /// Events to add to the world's queue.
    queue: Vec<(Time, Event)>,
    kept: Kept,
    /// Marks of the transactions that are in the log.
    placed: Vec<bool>,
    /// Containers no longer start or stop.
    quiet: bool,
    bug: Option<Bug>,
}

impl Agents {
    /// The agents of a world, where it has some.
    pub(crate) fn draw(
        seed: u64,
        world: &crate::plan::Plan,
        bug: Option<Bug>,
        always: bool,
    ) -> Option<Self> {
        let mut rng = Rng::new(seed ^ SALT);
        let wanted = bug.is_some_and(Bug::is_of_agents);
        if bug.is_some() && !wanted {
            // A bug of the store is looked for in the worlds that are about the store alone.
            return None;
        }
        let plan = Plan::draw(&mut rng, world, wanted || always)?;
        let sites = (0..plan.sites).map(|site| Site {
            engine: Engine::new(site),
            registrar: Registrar::new(site, &plan, bug),
        });
        Some(Self {
            sites: sites.collect(),
            renderers: (0..plan.renderers)
                .map(|number| Renderer::new(number, plan.last_edit, bug))
                .collect(),
            editor: Editor::default(),
            changers: Default::default(),
            settings: 0,
            lines: Vec::new(),
            plan,
            rng,
            asks: Vec::new(),
            queue: Vec::new(),
            kept: Kept::default(),
            placed: Vec::new(),
            quiet: false,
            bug,
        })
    }

    /// Returns the initial events.
    pub(crate) fn begin(&mut self) -> Vec<(Time, Event)> {
        let mut first = Vec::new();
        for site in 0..self.sites.len() {
            let churn = self.rng.below(3 * self.plan.churn_every);
            let fault_delay = self.rng.between(0, 2 * self.plan.fault_interval);
            for (at, agent_event) in [
                (churn, AgentEvent::Churn { site }),
                (self.rng.below(5_000_000), AgentEvent::Start { site }),
                (fault_delay, AgentEvent::Fault { site }),
            ] {
                first.push((at, Event::Agents(agent_event)));
            }
        }
        for renderer in 0..self.renderers.len() {
            let start = self.rng.below(5_000_000);
            let fault_delay = self.rng.between(0, 2 * self.plan.fault_interval);
            for (at, agent_event) in [
                (start, AgentEvent::StartRenderer { renderer }),
                (fault_delay, AgentEvent::RendererFault { renderer }),
            ] {
                first.push((at, Event::Agents(agent_event)));
            }
        }
        first.push((1_000_000, Event::Agents(AgentEvent::Edit)));
        if !self.renderers.is_empty() && self.bug.is_none() {
            first.extend(
                (0..self.changers.len())
                    .map(|changer| (1_000_000, Event::Agents(AgentEvent::Change { changer }))),
            );
        }
        first
    }

    /// Handles an event; the resulting events go to the world's queue.
    pub(crate) fn handle(&mut self, world: &World, agent_event: AgentEvent) -> Check {
        let mut context = Context {
            world,
            now: world.now,
            plan: &self.plan,
            rng: &mut self.rng,
            asks: &mut self.asks,
            queue: &mut self.queue,
            lines: &mut self.lines,
            kept: &mut self.kept,
            bug: self.bug,
        };
        match agent_event {
            AgentEvent::Churn { site } => {
                if !self.quiet {
                    self.sites[site].churn(&mut context, site);
                }
            }
            AgentEvent::Exits { site, id, started } => {
                let Site { engine, registrar } = &mut self.sites[site];
                engine.dies(&mut context, &registrar.rules, &id, started);
            }
            AgentEvent::Starts { site, id } => {
                let Site { engine, registrar } = &mut self.sites[site];
                engine.starts(&mut context, &registrar.rules, &id);
            }
            AgentEvent::Fault { site } => {
                if !world.net.is_fault_free {
                    self.sites[site].inject_fault(&mut context, site);
                }
            }
            AgentEvent::EngineBack { site } => self.sites[site].engine.up = true,
            AgentEvent::Start { site } => self.sites[site].registrar.start(&mut context),
            AgentEvent::Registrar {
                site,
                incarnation,
                fact,
            } => {
                self.sites[site].deliver(&mut context, site, incarnation, fact);
            }
            AgentEvent::Answered {
                ask,
                header,
                outcome,
            } => {
                let revision = header.revision.0;
                match context.asks[ask].from {
                    Caller::Registrar { site, incarnation } => {
                        let fact = Fact::Answered {
                            ask,
                            revision,
                            outcome,
                        };
                        self.sites[site].deliver(&mut context, site, incarnation, fact);
                    }
                    Caller::Renderer {
                        renderer,
                        incarnation,
                    } => {
                        let fact = renderer::Fact::Answered {
                            ask,
                            revision,
                            outcome,
                        };
                        let fact = Box::new(fact);
                        return deliver(
                            &mut self.renderers,
                            &mut context,
                            renderer,
                            incarnation,
                            fact,
                        );
                    }
                    Caller::Editor => self.editor.answered(ask, &outcome),
                    Caller::Changer(changer) => {
                        self.changers[changer].answered(&mut context, ask, revision, outcome.ok());
                    }
                }
            }
            AgentEvent::Change { changer } => {
                self.changers[changer].tick(&mut context, changer, self.quiet);
            }
            AgentEvent::Edit => self.editor.edit(&mut context, self.quiet),
            AgentEvent::StartRenderer { renderer } => self.renderers[renderer].start(&mut context),
            AgentEvent::RendererFault { renderer } => {
                if !world.net.is_fault_free {
                    inject_fault(&mut self.renderers[renderer], &mut context, renderer);
                }
            }
            AgentEvent::Renderer {
                renderer,
                incarnation,
                fact,
            } => {
                return deliver(
                    &mut self.renderers,
                    &mut context,
                    renderer,
                    incarnation,
                    fact,
                );
            }
            AgentEvent::Gone { host, incarnation } => {
                for site in &mut self.sites {
                    site.registrar.gone(&mut context, host, incarnation);
                }
                for renderer in &mut self.renderers {
                    renderer.gone(&mut context, host, incarnation);
                }
            }
        }
        Ok(())
    }

    /// Takes the events to add to the world's queue.
    pub(crate) fn take_queue(&mut self) -> Vec<(Time, Event)> {
        std::mem::take(&mut self.queue)
    }

    /// A request as the member's input.
    pub(crate) fn input(&mut self, ask: usize) -> Option<store_member::Input> {
        let request = self.asks[ask].request.take()?;
        Some(request.input(token_of(ask)))
    }

    /// Delivers a batch to its stream if that belongs to a confd. Returns the resulting event and its time.
    pub(crate) fn shown(
        &mut self,
        at: Time,
        stream: StreamId,
        batch: &Batch,
    ) -> Option<(Time, AgentEvent)> {
        let line = self.lines.get_mut(context::line_of(stream)?)?;
        line.down = line.down.max(at);
        let shown = AgentEvent::Renderer {
            renderer: line.renderer,
            incarnation: line.incarnation,
            fact: Box::new(renderer::Fact::Shown {
                stream,
                batch: batch.clone(),
            }),
        };
        Some((line.down, shown))
    }

    /// The lease whose TTL the response to this request reports.
    pub(crate) fn lease_of(&self, ask: usize) -> Option<(LeaseId, Time)> {
        let ask = &self.asks[ask];
        Some((ask.lease?, ask.asked))
    }

    /// Whether a registrator keeps a lease alive.
    pub(crate) fn owns(&self, lease: LeaseId) -> bool {
        self.sites
            .iter()
            .any(|site| site.registrar.lease == lease.0)
    }

    /// An entry is applied for the first time, with these events.
    pub(crate) fn committed(&mut self, command: &Command, events: &[KeyEvent]) -> Check {
        let Command::Txn(txn) = command else {
            return Ok(());
        };
        let Some(ask) = mark_of(txn) else {
            return Ok(());
        };
        if self.placed.len() <= ask {
            self.placed.resize(ask + 1, false);
        }
        if std::mem::replace(&mut self.placed[ask], true) {
            return broken(
                "a write happens once",
                format!("transaction {ask} of an agent is in the log again"),
            );
        }
        changed::written(events)?;
        let is_logged = |event: &KeyEvent| {
            event
                .kv
                .key
                .starts_with(changes::config::decide::log::ENTRIES_PREFIX.as_bytes())
        };
        self.settings += u64::from(events.iter().any(is_logged));
        let ordered = self.asks[ask].asked;
        for event in events {
            let key = String::from_utf8_lossy(&event.kv.key);
            match (event.kind, &event.prev) {
                (EventKind::Put, _) => self.kept.put(&key, ordered),
                (EventKind::Delete, Some(prev)) => self.kept.deleted(&key, &prev.value)?,
                (EventKind::Delete, None) => {}
            }
        }
        Ok(())
    }

    /// Stops injecting faults and repairs the existing ones.
    pub(crate) fn end_faults(&mut self, now: Time) {
        // Without a final edit, the last failure must heal automatically.
        self.quiet = !self.plan.last_edit;
        for (number, renderer) in self.renderers.iter_mut().enumerate() {
            renderer.end_faults();
            if renderer.is_down() {
                let start = AgentEvent::StartRenderer { renderer: number };
                self.queue.push((now, Event::Agents(start)));
            }
        }
        for (number, site) in self.sites.iter_mut().enumerate() {
            site.engine.up = true;
            site.registrar.paused = 0;
            if site.registrar.is_down() {
                let start = AgentEvent::Start { site: number };
                self.queue.push((now, Event::Agents(start)));
            }
        }
    }

    /// Stops new requests.
    pub(crate) fn stop_requests(&mut self) {
        self.quiet = true;
    }

    /// Checks that the required end state is reached.
    pub(crate) fn unsettled(&self, world: &World) -> Check {
        for site in &self.sites {
            site.registrar.unsettled(world, &site.engine)?;
        }
        if !self.changers.iter().all(Changer::is_idle) {
            return broken("every change ends", String::from("a command still runs"));
        }
        if self.plan.last_edit {
            self.editor.unsettled()?;
        }
        self.renderers
            .iter()
            .try_for_each(|renderer| renderer.unsettled(world))
    }

    /// Files put in place so far.
    pub(crate) fn placed(&self) -> u64 {
        self.renderers.iter().map(|renderer| renderer.placed).sum()
    }

    /// Transactions ordered so far.
    pub(crate) fn ordered(&self) -> usize {
        self.asks.iter().filter(|ask| ask.marked).count()
    }
}

impl Site {
    /// Changes a random container.
    fn churn(&mut self, context: &mut Context<'_>, site: usize) {
        let next = context.rng.between(1_000, 2 * context.plan.churn_every);
        context.after(next, AgentEvent::Churn { site });
        self.engine.churn(context, &self.registrar.rules);
    }

    /// Delivers an event to the registrator, unless it has restarted since.
    fn deliver(&mut self, context: &mut Context<'_>, site: usize, incarnation: u64, fact: Fact) {
        let until = self.registrar.paused;
        if until > context.now && !matches!(fact, Fact::AtEngine { .. }) {
            let fact = AgentEvent::Registrar {
                site,
                incarnation,
                fact,
            };
            context.after(until - context.now, fact);
            return;
        }
        self.registrar
            .deliver(context, &mut self.engine, incarnation, fact);
    }

    /// Injects a fault at a site.
    fn inject_fault(&mut self, context: &mut Context<'_>, site: usize) {
        let next = context.rng.between(1_000, 2 * context.plan.fault_interval);
        context.after(next, AgentEvent::Fault { site });
        match context.rng.below(6) {
            0 | 1 if context.plan.engine_restarts => {
                self.engine.restart(context, &self.registrar.rules);
                let back = context.rng.between(10_000, 5_000_000);
                context.after(back, AgentEvent::EngineBack { site });
            }
            2 if context.plan.stream_ends => self.engine.end_stream(context),
            3 if context.plan.crashes => {
                self.registrar.crash();
                self.engine.hang_up();
                let back = context.rng.skewed(10_000, 20_000_000);
                context.after(back, AgentEvent::Start { site });
            }
            4 if context.plan.pauses => {
                let pause = context.rng.skewed(10_000, 20_000_000);
                self.registrar.paused = context.now + pause;
            }
            5 if context.plan.breaks => self.registrar.disconnect(context),
            _ => {}
        }
    }
}

/// Delivers an event to a confd process, when it is not paused.
fn deliver(
    renderers: &mut [Renderer],
    context: &mut Context<'_>,
    number: usize,
    incarnation: u64,
    fact: Box<renderer::Fact>,
) -> Check {
    let renderer = &mut renderers[number];
    if renderer.paused > context.now && !matches!(*fact, renderer::Fact::Perform(_)) {
        let delay = renderer.paused - context.now;
        let fact = AgentEvent::Renderer {
            renderer: number,
            incarnation,
            fact,
        };
        context.after(delay, fact);
        return Ok(());
    }
    renderer.deliver(context, incarnation, *fact)
}

/// Injects a fault into a confd.
fn inject_fault(renderer: &mut Renderer, context: &mut Context<'_>, number: usize) {
    let next = context.rng.between(1_000, 2 * context.plan.fault_interval);
    context.after(next, AgentEvent::RendererFault { renderer: number });
    let start = AgentEvent::StartRenderer { renderer: number };
    match context.rng.below(8) {
        0 | 1 if context.plan.crashes => {
            renderer.crash(context);
            let back = context.rng.skewed(10_000, 10_000_000);
            context.after(back, start);
        }
        2 if context.plan.reboots => {
            renderer.reboot(context);
            let back = context.rng.skewed(10_000, 10_000_000);
            context.after(back, start);
        }
        3 if context.plan.pauses => {
            renderer.paused = context.now + context.rng.skewed(10_000, 20_000_000);
        }
        4 if context.plan.breaks => renderer.disconnect(context),
        5 if context.plan.hand_edits => renderer.edit(context),
        6 if context.plan.hand_edits => renderer.new_edition(context),
        7 if context.plan.disk_faults => renderer.fail_disk(context),
        _ => {}
    }
}

/// The number in a transaction's mark.
fn mark_of(txn: &TxnRequest) -> Option<usize> {
    let key = &txn.compare.last()?.keys.start;
    let number = key.strip_prefix(MARK)?;
    std::str::from_utf8(number).ok()?.parse().ok()
}
