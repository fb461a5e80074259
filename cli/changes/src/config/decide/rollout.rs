//! [pure] Gives the agents their turns, as a state machine over observations of their replies.
//!
//! ```text
//!   all check ─► a group: draining ─► applying ─► watching ─► the next group … ─► write
//!                              a failure ─► last group first: draining ─► returning ─► rejoining … ─► failed
//! ```
//! A group has agents of one kind, and the first of each kind goes alone: a value that one program takes may break another.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agent::Failure;
use catalog::change::{ORDER_KEY, Order, Step, Turn};
use catalog::record::{Proto, Record};

use super::agent_state::{Agent, State};
use super::observation::{AgentStatus, Observation};

/// The wait for requests in flight. A front end confirms within 3 s, and a WebSocket never ends.
const DRAIN_MAX: Duration = Duration::from_secs(10);
/// After this time the agents that the change waits for are named.
const NAMING_DELAY: Duration = Duration::from_secs(5);
/// Added to the time that a restart took, for the pause between the groups after the command's death. The proxies try a
/// failed instance again by then.
const LINGER_MARGIN: Duration = Duration::from_secs(2);
const UNTRIED_HINT: &str = "no key was changed; fix that, or write the values untried with --now";

#[derive(Clone, Copy, Debug)]
pub struct Pace {
    pub watch: Duration,
    pub timeout: Duration,
    pub is_dry_run: bool,
}

/// A line of progress.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Progress {
    pub host: String,
    pub confdir: String,
    /// `checked`, `unaffected`, `skipped`, `waiting`, `undrained`, `applied`, `failed` or `returned`.
    pub state: &'static str,
    pub detail: String,
}

#[derive(Debug)]
pub struct Rollout {
    pace: Pace,
    pub order: Order,
    /// The instances that are to be out of traffic, by key.
    pub drained: BTreeMap<String, Record>,
    pub progress: Vec<Progress>,
    agents: BTreeMap<String, Agent>,
    /// The groups that have had their turn, and last the one that has it.
    groups: Vec<Vec<String>>,
    phase: Phase,
    /// When the phase began.
    since: Duration,
    /// The longest time that a group took to restart, with [`LINGER_MARGIN`].
    pause_ms: u64,
    /// Set while the change is being taken back.
    failure: Option<Failure>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Choosing,
    Draining,
    Restarting,
    /// With the time since which the group has been healthy and in traffic.
    Watching(Option<Duration>),
}

impl Rollout {
    pub fn new(change: i64, pace: Pace) -> Self {
        Self {
            pace,
            order: Order {
                change,
                ..Order::default()
            },
            drained: BTreeMap::new(),
            progress: Vec::new(),
            agents: BTreeMap::new(),
            groups: Vec::new(),
            phase: Phase::Choosing,
            since: Duration::ZERO,
            pause_ms: 0,
            failure: None,
        }
    }

    /// The number of agents that have run on the values, and of all whose files change.
    pub fn counts(&self) -> (usize, usize) {
        (
            self.count(State::Passed),
            self.count(State::Passed) + self.count(State::Checked),
        )
    }

    /// What the agents' checks say about the modes of files.
    pub fn mode_notices(&self) -> impl Iterator<Item = &String> {
        self.agents.values().flat_map(|agent| &agent.reply.modes)
    }

    pub fn is_advancing(&self) -> bool {
        self.failure.is_none()
    }

    /// The time since which a group has been in traffic with the new values.
    pub fn watched_since(&self) -> Option<Duration> {
        match self.phase {
            Phase::Watching(since) if self.is_advancing() => since,
            _ => None,
        }
    }

    /// Takes the change back. The first reason stays.
    pub fn abort(&mut self, now: Duration, failure: Failure) {
        if self.failure.is_some() {
            return;
        }
        self.failure = Some(failure);
        match self.phase {
            // The group has not got the values.
            Phase::Draining => {
                self.drained.clear();
                self.enter(now, Phase::Watching(None));
            }
            Phase::Restarting => self.enter(now, Phase::Draining),
            Phase::Watching(_) | Phase::Choosing => self.enter(now, Phase::Choosing),
        }
    }

    /// Returns the verdict once there is one: whether the keys may be written.
    pub fn step(
        &mut self,
        now: Duration,
        observation: &Observation,
    ) -> Option<Result<(), Failure>> {
        self.observe(now, observation);
        loop {
            let before = (self.phase, self.is_advancing());
            match self.phase {
                Phase::Choosing => {
                    if let Some(verdict) = self.choose(now, observation) {
                        return Some(verdict);
                    }
                }
                Phase::Draining => self.await_drain(now, observation),
                Phase::Restarting | Phase::Watching(_) => self.await_group(now, observation),
            }
            if before == (self.phase, self.is_advancing()) {
                return None;
            }
        }
    }

    fn count(&self, state: State) -> usize {
        self.agents
            .values()
            .filter(|agent| agent.state == state)
            .count()
    }

    fn enter(&mut self, now: Duration, phase: Phase) {
        (self.phase, self.since) = (phase, now);
    }

    fn group(&self) -> Vec<String> {
        self.groups.last().cloned().unwrap_or_default()
    }

    fn observe(&mut self, now: Duration, observation: &Observation) {
        for (run, status) in &observation.agents {
            if self.is_advancing() && !self.agents.contains_key(run) {
                self.admit(now, run, status);
            }
        }
        let mut failures = Vec::new();
        for (run, agent) in self
            .agents
            .iter_mut()
            .filter(|(_, agent)| !matches!(agent.state, State::Skipped | State::Unaffected))
        {
            let has_turn = self.order.apply.contains_key(run);
            let Some(reader) = observation
                .agents
                .get(run)
                .and_then(|status| status.reader.as_ref())
            else {
                agent.state = State::Skipped;
                match has_turn {
                    true => failures.push((
                        run.clone(),
                        "the agent has stopped while it used the values".to_owned(),
                    )),
                    false => self
                        .progress
                        .push(agent.progress("skipped", "the agent has stopped")),
                }
                continue;
            };
            if reader.denied && agent.state == State::Asked {
                agent.state = State::Skipped;
                self.progress.push(agent.progress("skipped", &format!("it may not read the order: run `muster ctl role grant-permission ROLE read {ORDER_KEY}`")));
            }
            let Some(reply) = reader
                .reply
                .as_ref()
                .filter(|reply| reply.change == self.order.change)
            else {
                continue;
            };
            agent.reply.clone_from(reply);
            let has_left = has_turn && matches!(reply.step, Step::Returning | Step::Returned);
            match (&reply.error, agent.state) {
                (_, State::Failed) => {}
                (Some(error), _) => failures.push((run.clone(), error.clone())),
                (None, _) if has_left => failures.push((
                    run.clone(),
                    "the agent was cut off from the store".to_owned(),
                )),
                (None, State::Asked) => self.progress.push(agent.checked(observation)),
                (None, _) => {}
            }
        }
        for (run, error) in failures {
            self.fail(now, &run, &error);
        }
    }

    fn admit(&mut self, now: Duration, run: &str, status: &AgentStatus) {
        let mut agent = Agent {
            status: status.clone(),
            asked_at: now,
            ..Agent::default()
        };
        if status.reader.is_none() {
            agent.state = State::Skipped;
            self.progress.push(agent.progress(
                "skipped",
                "it is older than this command, and may read these keys",
            ));
        } else {
            self.order.check.insert(run.to_owned());
        }
        self.agents.insert(run.to_owned(), agent);
    }

    /// An agent that was failing before does not stop a change that has passed on another.
    fn fail(&mut self, now: Duration, run: &str, error: &str) {
        let passed = BTreeSet::from_iter(
            self.agents
                .values()
                .filter(|one| one.state == State::Passed)
                .map(|one| one.kind.clone()),
        );
        let Some(agent) = self.agents.get_mut(run) else {
            return;
        };
        if agent.state == State::Checked && agent.reply.was_failing && passed.contains(&agent.kind)
        {
            agent.state = State::Skipped;
            self.progress
                .push(agent.progress("skipped", &format!("it was failing before: {error}")));
            self.order.apply.remove(run);
            return;
        }
        if agent.state != State::Skipped {
            agent.state = State::Failed;
        }
        self.progress.push(agent.progress("failed", error));
        let hint = if agent.reply.was_failing {
            "no key was changed; this agent was failing before, and --now writes the values untried"
        } else {
            "no key was changed"
        };
        let failure = Failure::new(format!("{}: {error}", agent.status.host)).hint(hint);
        self.abort(now, failure);
    }

    /// Says once that the change waits for an agent, and fails it after the timeout.
    fn wait_for(&mut self, now: Duration, run: &str, waited: Duration, reason: &str) {
        let Some(agent) = self.agents.get_mut(run) else {
            return;
        };
        if waited >= self.pace.timeout {
            if self.failure.is_some() {
                agent.state = State::Skipped;
            }
            self.fail(
                now,
                run,
                &format!(
                    "{reason} after {}",
                    syntax::duration::format(self.pace.timeout)
                ),
            );
        } else if waited >= NAMING_DELAY && !std::mem::replace(&mut agent.is_named, true) {
            self.progress.push(agent.progress("waiting", reason));
        }
    }

    fn choose(&mut self, now: Duration, observation: &Observation) -> Option<Result<(), Failure>> {
        if self.is_advancing() {
            let asked = self
                .agents
                .iter()
                .filter(|(_, agent)| agent.state == State::Asked);
            let asked = Vec::from_iter(
                asked.map(|(run, agent)| (run.clone(), now.saturating_sub(agent.asked_at))),
            );
            for (run, waited) in &asked {
                self.wait_for(now, run, *waited, "the agent has not answered");
            }
            if !asked.is_empty() {
                return None;
            }
            let group = self.next_group();
            if self.counts().1 == 0 && self.count(State::Skipped) > 0 {
                return Some(Err(
                    Failure::new("no agent could try the change").hint(UNTRIED_HINT)
                ));
            }
            if group.is_empty() || self.pace.is_dry_run {
                return Some(Ok(()));
            }
            self.groups.push(group);
        } else if let Some(failure) = &self.failure
            && self.groups.is_empty()
        {
            return Some(Err(failure.clone()));
        }
        self.drain(observation);
        self.enter(now, Phase::Draining);
        None
    }

    /// A group is at most twice as large as all earlier ones of its kind, and at most a third of that kind. Healthy
    /// agents go first.
    fn next_group(&self) -> Vec<String> {
        let mut kinds = BTreeMap::<_, (usize, Vec<_>)>::new();
        for (run, agent) in &self.agents {
            let (passed, waiting) = kinds.entry(&agent.kind).or_default();
            *passed += usize::from(agent.state == State::Passed);
            if agent.state == State::Checked {
                let status = &agent.status;
                waiting.push((agent.reply.was_failing, &status.host, &status.confdir, run));
            }
        }
        let open = kinds
            .into_values()
            .filter(|(_, waiting)| !waiting.is_empty());
        let (passed, mut waiting) = open.min_by_key(|(passed, _)| *passed).unwrap_or_default();
        waiting.sort_unstable();
        let size = (2 * passed).min((passed + waiting.len()) / 3).max(1);
        waiting
            .into_iter()
            .take(size)
            .map(|(.., run)| run.clone())
            .collect()
    }

    /// Takes the group's instances out of traffic. The last instances of a service stay in, since a drain would only make
    /// their gap longer.
    fn drain(&mut self, observation: &Observation) {
        let group = Vec::from_iter(self.group().iter().filter_map(|run| self.agents.get(run)));
        let is_inside = |key: &String| group.iter().any(|agent| agent.instances.contains_key(key));
        let others = observation
            .records
            .iter()
            .filter(|(key, _)| observation.is_up(key) && !is_inside(key));
        let served = BTreeSet::from_iter(others.map(|(_, record)| &record.name));
        for agent in &group {
            match agent
                .instances
                .values()
                .find(|record| !served.contains(&record.name))
            {
                Some(last) => self.progress.push(agent.progress(
                    "undrained",
                    &format!("{} has no other instance to take its requests", last.name),
                )),
                None => self.drained.extend(agent.instances.clone()),
            }
        }
    }

    fn await_drain(&mut self, now: Duration, observation: &Observation) {
        let is_busy = |key: &String| {
            self.drained.contains_key(key)
                && observation.records.contains_key(key)
                && !observation.idle.contains(key)
        };
        // An agent that has failed must return at once.
        let busy = self
            .agents
            .values()
            .filter(|agent| agent.state != State::Failed && agent.instances.keys().any(is_busy));
        let late = Vec::from_iter(busy.map(|agent| {
            agent.progress(
                "undrained",
                "requests are still in flight, or a proxy has not confirmed the drain",
            )
        }));
        // An earlier agent that has failed late is restarting, so this group must not restart beside it.
        let group = self.group();
        let must_wait = self.agents.iter().any(|(run, agent)| {
            agent.state == State::Failed
                && agent.reply.step == Step::Returning
                && !group.contains(run)
        });
        if (late.is_empty() && !must_wait) || now >= self.since + DRAIN_MAX {
            self.progress.extend(late);
            self.switch(now);
        }
    }

    /// Tells the group to use the values or, after a failure, to return from them.
    fn switch(&mut self, now: Duration) {
        for run in self.group() {
            match self
                .agents
                .get(&run)
                .filter(|agent| self.is_advancing() && agent.state == State::Checked)
            {
                Some(agent) => {
                    let tcp = agent
                        .instances
                        .values()
                        .filter(|record| record.proto == Proto::Tcp);
                    let ports = tcp.map(|record| {
                        record
                            .container
                            .as_ref()
                            .map_or(record.port, |one| one.port)
                    });
                    self.order.apply.insert(
                        run,
                        Turn {
                            ports: ports.collect(),
                            linger_ms: 0,
                        },
                    )
                }
                None => self.order.apply.remove(&run),
            };
        }
        // If the command dies, this group returns first, and the earlier ones wait for it.
        for (place, group) in (0..).zip(self.groups.iter().rev()) {
            for (_, turn) in self
                .order
                .apply
                .iter_mut()
                .filter(|(run, _)| group.contains(run))
            {
                turn.linger_ms = place * self.pause_ms;
            }
        }
        self.enter(now, Phase::Restarting);
    }

    fn await_group(&mut self, now: Duration, observation: &Observation) {
        let (goal, watch) = if self.is_advancing() {
            (Step::Applied, self.pace.watch)
        } else {
            (Step::Returned, Duration::ZERO)
        };
        let mut group = self.group();
        group.retain(|run| self.agents[run].state != State::Skipped);
        let in_traffic = (self.phase != Phase::Restarting).then_some(observation);
        let shortfall = group
            .iter()
            .find_map(|run| Some((run, self.agents[run].shortfall(goal, in_traffic)?)));
        let waited = now.saturating_sub(self.since);
        match (self.phase, shortfall) {
            (Phase::Watching(Some(_)), Some(_)) => self.phase = Phase::Watching(None),
            (_, Some((run, reason))) => self.wait_for(now, run, waited, &reason),
            (Phase::Watching(None), None) => self.phase = Phase::Watching(Some(now)),
            (Phase::Watching(Some(since)), None) if now.saturating_sub(since) < watch => {}
            (Phase::Watching(Some(_)), None) => self.end_turn(now, &group),
            (_, None) => {
                let pause = u64::try_from((waited + LINGER_MARGIN).as_millis()).unwrap_or_default();
                self.pause_ms = self.pause_ms.max(pause);
                self.drained.clear();
                self.enter(now, Phase::Watching(None));
            }
        }
    }

    /// The agents that have applied the values, and have no instance with a route or with test requests.
    pub(crate) fn unwatched(
        &self,
        is_probed: impl Fn(&str) -> bool,
    ) -> impl Iterator<Item = String> {
        let unrouted = self.agents.values().filter(move |one| {
            let mut instances = one.instances.iter();
            one.state == State::Passed
                && instances.all(|(key, record)| record.routes.is_empty() && !is_probed(key))
        });
        unrouted.map(Agent::program)
    }

    fn end_turn(&mut self, now: Duration, group: &[String]) {
        for (_, agent) in self
            .agents
            .iter_mut()
            .filter(|(run, _)| group.contains(run))
        {
            let detail = agent
                .reply
                .note
                .clone()
                .unwrap_or_else(|| agent.reply.files.join(", "));
            if self.failure.is_none() {
                agent.state = State::Passed;
                self.progress.push(agent.progress("applied", &detail));
            } else if agent.reply.step == Step::Returned {
                self.progress.push(agent.progress("returned", &detail));
            }
        }
        if self.failure.is_some() {
            self.groups.pop();
        }
        self.enter(now, Phase::Choosing);
    }
}
