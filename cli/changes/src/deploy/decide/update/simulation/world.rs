//! A simulated host with a single service: the old and the new version, a proxy with a request queue, clients, and the command's
//! test requests.

use std::collections::VecDeque;
use std::fmt;
use std::time::Duration;

use agent::Failure;
use catalog::overrides::Stage;
use catalog::traffic::Tally;

use crate::deploy::decide::update::baseline::{Answers, Baseline};
use crate::deploy::decide::update::clients::Responses;
use crate::deploy::decide::update::effect::{Effect, Focus, Input, Outcome};
use crate::deploy::decide::update::machine::Update;
use crate::deploy::decide::update::observation::{ContainerState, Observation};
use crate::deploy::decide::update::options::Options;
use crate::deploy::decide::update::tests::{options, probe, state};
use crate::probe::{Probe, Target};

const TICK_MS: u64 = 50;
const PROBE_TIMEOUT_MS: u64 = 5_000;
/// The old version serves for a minute before the update.
const HISTORY_MS: u64 = 60_000;

/// The random number generator SplitMix64.
pub(super) struct Random(pub(super) u64);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Flaw {
    #[default]
    None,
    NeverListens,
    /// The times of `ExitsAfterMs` and `HangsAfterMs` count from the moment when the application begins to listen.
    ExitsAfterMs(u64),
    HangsAfterMs(u64),
    Answers(u16),
    /// Clients get this status, but the test requests succeed.
    AnswersClients(u16),
    /// Clients get no response, but the test requests succeed.
    HangsForClients,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct App {
    pub(super) start_ms: u64,
    /// The duration of a request. The application handles a single request at a time.
    pub(super) request_ms: u64,
    pub(super) error_percent: u64,
    pub(super) flaw: Flaw,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Scenario {
    pub(super) seed: u64,
    pub(super) old: App,
    pub(super) new: App,
    pub(super) is_stop_first: bool,
    pub(super) has_data: bool,
    /// Whether the old version crashes on the data that the new version has written.
    pub(super) spoils_data: bool,
    /// Whether the service has `failure_action: rollback`.
    pub(super) always_rolls_back: bool,
    /// Whether a later update to the same image fails.
    pub(super) shares_bad_image: bool,
    pub(super) is_unmonitored: bool,
    /// Whether the service has `failure_action: pause`.
    pub(super) is_paused: bool,
    pub(super) requests_per_minute: u64,
    /// The rate of a scanner's requests for missing pages. These requests begin with the update.
    pub(super) scans_per_minute: u64,
    /// The step of the machine before which the user presses Ctrl-C.
    pub(super) interrupt_at: Option<usize>,
}

/// The container of a version. All times are in milliseconds.
struct Server {
    name: &'static str,
    app: App,
    /// When the application begins to listen. `None` while the container is stopped.
    listens_at: Option<u64>,
    stage: Stage,
    busy_until: u64,
    /// The end time and the status of each client's request.
    responses: VecDeque<(u64, u16)>,
    /// The start time, the end time and the result of each test request.
    probes: Vec<(u64, u64, Result<u16, String>)>,
}

pub(super) struct World {
    scenario: Scenario,
    random: Random,
    now: u64,
    old: Option<Server>,
    new: Option<Server>,
    /// The statuses that a good version would give to the waiting requests; `None` while there is no queue.
    queue: Option<Vec<u16>>,
    pub(super) has_restore_point: bool,
    pub(super) has_new_served: bool,
    /// The number of requests that reached no container.
    pub(super) lost: u64,
    pub(super) steps: usize,
    /// The effects performed so far, except `Stage` and `Observe`, which repeat at every observation.
    pub(super) effects: Vec<Effect>,
}

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % bound
    }

    pub(super) fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }
}

impl Server {
    fn start(name: &'static str, app: App, now: u64) -> Self {
        let listens_at = if app.flaw == Flaw::NeverListens {
            u64::MAX
        } else {
            now + app.start_ms
        };
        Self {
            name,
            app,
            listens_at: Some(listens_at),
            stage: Stage::Held,
            busy_until: 0,
            responses: VecDeque::new(),
            probes: Vec::new(),
        }
    }

    fn runs(&self, now: u64) -> bool {
        self.listens_at.is_some_and(
            |at| !matches!(self.app.flaw, Flaw::ExitsAfterMs(span) if now >= at + span),
        )
    }

    fn listens(&self, now: u64) -> bool {
        self.runs(now) && self.listens_at <= Some(now)
    }

    /// Accepts a request, and returns the time at which the request ends.
    fn work(&mut self, now: u64) -> u64 {
        self.busy_until = self.busy_until.max(now) + self.app.request_ms;
        match (self.app.flaw, self.listens_at) {
            (Flaw::HangsAfterMs(span), Some(at)) if self.busy_until >= at + span => u64::MAX,
            _ => self.busy_until,
        }
    }

    fn observe(&self, now: u64) -> ContainerState {
        let mut observed = state(self.name, self.stage);
        observed.open_ports.retain(|_| self.listens(now));
        observed.end = (!self.runs(now)).then(|| "exited with status 1".to_owned());
        observed.is_called = self.responses.back().is_some_and(|(end, _)| *end > now);
        let Responses {
            served,
            refused,
            errors,
            ..
        } = &mut observed.responses;
        for (end, status) in self.responses.iter().take_while(|(end, _)| *end <= now) {
            observed.tally.add(Tally {
                requests: 1,
                errors: u64::from(*status >= 500),
            });
            let count = match status {
                ..400 => &mut *served,
                400..500 => &mut *refused,
                _ => &mut *errors,
            };
            *count += u64::from(now - end < 60_000);
        }
        observed
    }

    /// Sends the next test request if that request is due, and returns the results so far.
    fn probe(&mut self, now: u64, target: Target) -> Probe {
        let pause = |result| {
            if target.fault(result).is_some() {
                250
            } else {
                1_000
            }
        };
        if self
            .probes
            .last()
            .is_none_or(|(_, end, result)| now >= end + pause(result))
        {
            let end = if self.listens(now) {
                self.work(now)
            } else {
                now
            };
            let result = match self.app.flaw {
                _ if !self.listens(now) => Err("refused".to_owned()),
                _ if end > now + PROBE_TIMEOUT_MS => Err("no response within 5s".to_owned()),
                Flaw::Answers(status) => Ok(status),
                _ => Ok(200),
            };
            self.probes
                .push((now, end.min(now + PROBE_TIMEOUT_MS), result));
        }
        let age = |then| Duration::from_millis(now - then);
        let mut probe = Probe {
            target,
            passed: None,
            failures: Vec::new(),
            reason: String::new(),
            status: None,
        };
        for (start, end, result) in self.probes.iter().filter(|(_, end, _)| *end <= now) {
            probe.status = result.as_ref().ok().copied();
            match probe.target.fault(result) {
                None => (probe.passed, probe.failures) = (Some(age(*start)), Vec::new()),
                Some(reason) => {
                    probe.failures.push((age(*start), age(*end)));
                    probe.reason = reason;
                }
            }
        }
        probe
    }
}

impl World {
    pub(super) fn update(scenario: Scenario) -> (Self, Outcome) {
        let old = Server {
            listens_at: Some(0),
            stage: Stage::Serving,
            ..Server::start("old", scenario.old, 0)
        };
        let mut world = Self {
            scenario,
            random: Random(!scenario.seed),
            now: 0,
            old: Some(old),
            new: None,
            queue: None,
            has_restore_point: false,
            has_new_served: false,
            lost: 0,
            steps: 0,
            effects: Vec::new(),
        };
        world.pass(HISTORY_MS);
        let (mut update, mut input) = (world.machine(), Input::Start);
        let (mut now, mut effects) = (Duration::ZERO, Vec::new());
        loop {
            assert!(world.steps < 2_000, "no outcome\n{world}");
            if scenario.interrupt_at == Some(world.steps) {
                update.step(now, Input::Interrupted, &mut effects);
            }
            update.step(
                now,
                std::mem::replace(&mut input, Input::Done),
                &mut effects,
            );
            world.steps += 1;
            for effect in effects.drain(..) {
                input = match effect {
                    Effect::End(Outcome::Pending { .. }) => {
                        Input::RollBack(Failure::new("its image has failed"))
                    }
                    Effect::End(outcome) => return (world, outcome),
                    Effect::Observe(focus) => {
                        world.pass(250);
                        now += Duration::from_millis(250);
                        Input::Observed(Box::new(world.observe(focus, &update)))
                    }
                    effect => world.perform(effect),
                };
            }
        }
    }

    pub(super) fn elapsed(&self) -> Duration {
        Duration::from_millis(self.now - HISTORY_MS)
    }

    /// The versions that have a container.
    pub(super) fn running(&self) -> Vec<&str> {
        self.old
            .iter()
            .chain(&self.new)
            .map(|server| server.name)
            .collect()
    }

    fn machine(&self) -> Update {
        let old = self.old.as_ref().unwrap().observe(self.now);
        let clients = old.responses;
        let observation = Observation {
            recent: old.tally,
            old: vec![old],
            ..Observation::default()
        };
        let mut results = vec![(target("old"), Ok(200))];
        let mut options = Options {
            service: "web".to_owned(),
            is_stop_first: self.scenario.is_stop_first,
            is_urgent: self.scenario.is_stop_first && clients.requests() >= 5,
            shares_image: self.scenario.shares_bad_image,
            rolls_back: !self.scenario.is_paused,
            checks_data: !self.scenario.always_rolls_back,
            ..options()
        };
        if self.scenario.is_unmonitored {
            (options.monitor, options.monitor_alone) = (Duration::ZERO, Duration::ZERO);
            results.clear();
        }
        let before = Baseline::new(&observation, observation.routed(), Answers::of(&results));
        Update::new(
            options,
            Baseline {
                clients,
                successes: Answers::successes(&results),
                ..before
            },
        )
    }

    fn perform(&mut self, effect: Effect) -> Input {
        let (scenario, now, mut input) = (self.scenario, self.now, Input::Done);
        match effect {
            Effect::Stage { old, new } => {
                self.old.iter_mut().for_each(|server| server.stage = old);
                self.new.iter_mut().for_each(|server| server.stage = new);
                return input;
            }
            Effect::Sleep(span) => self.pass(span.as_millis() as u64),
            Effect::SaveRestorePoint => {
                self.has_restore_point = true;
                input = Input::Saved {
                    has_restore_point: true,
                };
            }
            Effect::DiscardRestorePoint => self.has_restore_point = false,
            Effect::QueueRequests => self.queue = Some(Vec::new()),
            Effect::StartBeside | Effect::Replace => {
                self.old.take_if(|_| effect == Effect::Replace);
                self.new = Some(Server::start("new", scenario.new, now));
                input = Input::Created {
                    peers: Vec::new(),
                    has_data: scenario.has_data,
                    restarts: 0,
                };
            }
            Effect::ReleaseRequests => self.release(),
            Effect::Close => {
                self.old
                    .iter_mut()
                    .chain(&mut self.new)
                    .for_each(|server| server.stage = Stage::Serving);
                self.release();
            }
            Effect::StopOld => self
                .old
                .iter_mut()
                .for_each(|server| server.listens_at = None),
            Effect::RemoveOld => self.old = None,
            Effect::RemoveNew => self.new = None,
            Effect::RestartOld { .. } => self.old = Some(Server::start("old", scenario.old, now)),
            Effect::RecreateOld { checks_data: true } if scenario.spoils_data => {
                input = Input::DataChanged("the data has changed".to_owned());
            }
            Effect::StartRecreated { .. } => {
                assert!(std::mem::take(&mut self.has_restore_point), "{self}");
                let crashing = App {
                    start_ms: 0,
                    flaw: Flaw::ExitsAfterMs(0),
                    ..scenario.old
                };
                let app = if scenario.spoils_data {
                    crashing
                } else {
                    scenario.old
                };
                (self.old, self.new) = (Some(Server::start("old", app, now)), None);
                self.queue.get_or_insert_default();
            }
            Effect::AdmitRecreated => self
                .old
                .iter_mut()
                .for_each(|server| server.stage = Stage::Serving),
            _ => {}
        }
        self.effects.push(effect);
        input
    }

    fn observe(&mut self, focus: Focus, update: &Update) -> Observation {
        let now = self.now;
        let (old, new) = match focus {
            Focus::Update | Focus::Rollback => (self.old.as_mut(), self.new.as_mut()),
            Focus::Returning => (None, self.old.as_mut()),
            Focus::Leaving => (self.new.as_mut(), None),
        };
        let mut observation = Observation {
            old: old.iter().map(|server| server.observe(now)).collect(),
            new: new.iter().map(|server| server.observe(now)).collect(),
            ..Observation::default()
        };
        if let Some(server) = new {
            let target = update.baseline().sharpen(&target(server.name));
            if update.wants(&target, &observation) {
                observation.probes.push(server.probe(now, target));
            }
            observation
                .served
                .insert(server.name.to_owned(), observation.new[0].responses.served);
        }
        observation
    }

    fn pass(&mut self, span: u64) {
        for _ in 0..span / TICK_MS {
            self.now += TICK_MS;
            let scans = if self.now > HISTORY_MS {
                self.scenario.scans_per_minute
            } else {
                0
            };
            for (per_minute, status) in [(self.scenario.requests_per_minute, 200), (scans, 404)] {
                if self.random.below(60_000 / TICK_MS) < per_minute {
                    self.deliver(status);
                }
            }
        }
    }

    fn release(&mut self) {
        for status in self.queue.take().unwrap_or_default() {
            self.deliver(status);
        }
    }

    fn deliver(&mut self, usual_status: u16) {
        if let Some(queue) = &mut self.queue {
            return queue.push(usual_status);
        }
        let (now, chance) = (self.now, self.random.below(100));
        let servers = self.old.iter_mut().chain(&mut self.new);
        let open = servers.filter(|server| {
            server.listens(now) && matches!(server.stage, Stage::Serving | Stage::Standby)
        });
        let Some(server) = open.min_by_key(|server| server.stage == Stage::Standby) else {
            self.lost += 1;
            return;
        };
        let status = match server.app.flaw {
            Flaw::Answers(status) | Flaw::AnswersClients(status) => status,
            _ if usual_status == 200 && chance < server.app.error_percent => 500,
            _ => usual_status,
        };
        let end = if server.app.flaw == Flaw::HangsForClients {
            u64::MAX
        } else {
            server.work(now)
        };
        server.responses.push_back((end, status));
        self.has_new_served |= server.name == "new";
    }
}

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:?}\nafter {:?}: {:?}",
            self.scenario,
            self.elapsed(),
            self.effects
        )
    }
}

fn target(container: &str) -> Target {
    Target {
        container: container.to_owned(),
        ..probe("web", 0, &(0..0)).target
    }
}
