//! One run from its seed to its result.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use crate::bugs::Bug;
use crate::invariants::{Check, Violation};
use crate::proxies;
use crate::world::World;

/// How to run a world.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// The bug to put back.
    pub bug: Option<Bug>,
    /// Write a trace to standard error.
    pub trace: bool,
    /// Check only observable results (responses, events, states), not disks or logs. A bug is then found only when it does harm.
    pub blind: bool,
    /// The members belong to a fleet, which changes them itself. A bug of the fleet implies it.
    pub fleet: bool,
    /// Every world that can have agents has confds, and so changes of settings.
    pub agents: bool,
    /// The world has no store, only a confd and its proxy. A bug of that world implies it.
    pub proxies: bool,
    /// In that world, check only the invariant with this number.
    pub invariant: Option<u8>,
}

impl Options {
    /// The flag of `simulate` that selects this kind of world, after a space.
    #[must_use]
    pub const fn flag(self) -> &'static str {
        if self.fleet {
            " --fleet"
        } else if self.agents {
            " --agents"
        } else if self.proxies {
            " --proxies"
        } else {
            ""
        }
    }
}

/// The result of a run.
#[derive(Clone, Debug, Default)]
pub struct Outcome {
    /// The seed that repeats it.
    pub seed: u64,
    /// The violated invariant, if any; the run ended there.
    pub violation: Option<Violation>,
    /// Events that happened.
    pub steps: u64,
    /// Simulated time.
    pub simulated: Duration,
    /// Members.
    pub members: u64,
    /// Faults injected.
    pub faults: u64,
    /// Terms that had a leader.
    pub leaders: usize,
    /// Entries committed.
    pub committed: u64,
    /// Requests of clients.
    pub requests: usize,
    /// Writes clients know to be done.
    pub writes: u64,
    /// Snapshots members took from others.
    pub transfers: u64,
    /// Changes of members.
    pub changes: usize,
    /// Leases that ended by time.
    pub expired: u64,
    /// Events shown to watchers.
    pub shown: u64,
    /// Transactions agents ordered.
    pub registrations: usize,
    /// Files agents put in place.
    pub placed: u64,
    /// Changes of settings that were tried and written.
    pub settings: u64,
    /// Hosts that a fleet has admitted.
    pub joins: usize,
}

/// Maximum printed length of a violation, in characters: a state may hold thousands of values.
const DETAIL_CHARS: usize = 2_000;

impl Outcome {
    /// The report of a run in which an invariant was violated: seed, step, invariant, and the line that replays it.
    #[must_use]
    pub fn failure(&self, options: Options) -> Option<String> {
        let violation = self.violation.as_ref()?;
        let bug = options
            .bug
            .map_or_else(String::new, |bug| format!(" --bug {bug:?}"));
        let blind = if options.blind { " --blind" } else { "" };
        let kind = options.flag();
        let only = options
            .invariant
            .map_or_else(String::new, |number| format!(" --invariant {number}"));
        let (seed, steps) = (self.seed, self.steps);
        let seconds = self.simulated.as_secs_f64();
        let mut detail = violation.to_string();
        if let Some((end, _)) = detail.char_indices().nth(DETAIL_CHARS) {
            detail.truncate(end);
            detail.push('…');
        }
        Some(format!(
            "seed {seed} violated an invariant at step {steps}, after {seconds:.3} s: {detail}\n  \
             replay: simulate --seed {seed}{kind}{only}{bug}{blind} --trace"
        ))
    }
}

/// Runs the world of a seed to its end, or to the first violated invariant.
///
/// A panic inside is a violated invariant like any other where panics unwind; where they abort, a panic hook
/// can ask [`current_seed`].
#[must_use]
pub fn run(seed: u64, options: Options) -> Outcome {
    CURRENT.set(seed);
    if options.proxies || options.bug.is_some_and(Bug::is_of_proxies) {
        let mut world = proxies::World::new(seed, options);
        return Outcome {
            seed,
            violation: violation(|| world.live()),
            steps: world.steps,
            simulated: Duration::from_micros(world.now),
            faults: world.faults,
            placed: world.placed,
            ..Outcome::default()
        };
    }
    let mut world = World::new(seed, options);
    Outcome {
        seed,
        violation: violation(|| world.live()),
        steps: world.steps,
        simulated: Duration::from_micros(world.now),
        members: world.plan.members,
        faults: world.faults,
        leaders: world.elections.count(),
        committed: world.reference.last(),
        requests: world.history.ops.len(),
        writes: world.history.done,
        transfers: world.transfers,
        changes: world.memberships.changes(),
        expired: world.leases.expired,
        shown: world.shown_events(),
        registrations: world.agents_ordered(),
        placed: world.agents_placed(),
        settings: world.settings_changed(),
        joins: world.fleet.joins.admitted(),
    }
}

fn violation(live: impl FnOnce() -> Check) -> Option<Violation> {
    match catch_unwind(AssertUnwindSafe(live)) {
        Ok(lived) => lived.err(),
        Err(panic) => Some(Violation {
            invariant: "no assertion fails",
            detail: message(&*panic),
        }),
    }
}

thread_local! {
    static CURRENT: Cell<u64> = const { Cell::new(0) };
}

/// The seed of the run this thread is in, or was in last.
#[must_use]
pub fn current_seed() -> u64 {
    CURRENT.get()
}

fn message(panic: &(dyn std::any::Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().cloned();
    let text = text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
    text.unwrap_or_else(|| "a panic without a message".to_owned())
}
