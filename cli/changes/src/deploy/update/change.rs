//! What the shell knows about an update: its containers, its restore point and its state machine.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::sync::Mutex;

use super::callers::Routes;
use super::health_checks::HealthChecks;
use crate::deploy::access::restore_point::RestorePoint;
use crate::deploy::access::watchdog::Watchdog;
use crate::deploy::decide::container::Container;
use crate::deploy::decide::update::baseline::Baseline;
use crate::deploy::decide::update::machine::Update;
use crate::deploy::decide::update::options::Options;
use crate::probe::Target;
use crate::prober::Prober;

/// The other services of a run.
#[derive(Default)]
pub(crate) struct Others<'a> {
    /// Those that it has yet to update.
    pub(crate) pending: BTreeSet<&'a str>,
    /// Those that it has started and that may not be ready, and those that it is updating. Their routes are not checked.
    pub(crate) starting: BTreeSet<&'a str>,
    pub(crate) has_first_start: bool,
    /// How often the updates that run together have restarted a caller. It is locked meanwhile, so that none blames its version.
    pub(crate) restarts: Mutex<u32>,
}

/// An update that has begun. Dropping it leaves it to its watchdog.
#[derive(Default)]
pub(crate) struct Change {
    pub(super) name: String,
    pub(super) machine: Update,
    /// The machine's time. It passes only while the command has a view of the service.
    pub(super) now: Duration,
    pub(super) is_stop_first: bool,
    /// Empty for start-first.
    pub(super) point: RestorePoint,
    /// The running containers of the old version. Empty once Compose has replaced them.
    pub(super) old: Vec<Container>,
    /// Those that already matched the file.
    pub(super) kept: Vec<Container>,
    pub(super) stopped: Vec<Container>,
    /// The number of containers to create.
    pub(super) missing: usize,
    /// Whether they are replaced although they have not changed.
    pub(super) is_forced: bool,
    pub(super) created: Vec<Container>,
    /// The created ones whose traffic the update controls. One that serves already, as after a killed run, goes on doing so.
    pub(super) staged: Vec<Container>,
    /// The containers of the old version that a rollback starts.
    pub(super) returning: Vec<Container>,
    /// The id and the final name of each container that a rollback has recreated.
    pub(super) copies: Vec<(String, String)>,
    /// Whether other instances can have the traffic while the created ones are held back.
    pub(super) has_others: bool,
    pub(super) is_linked: bool,
    pub(super) watchdog: Option<Watchdog>,
    /// The project's other routed services.
    pub(super) routes: Routes,
    /// The routes outside the project, which may call the service through a link.
    pub(super) distant: Vec<Target>,
    pub(super) prober: Prober,
    pub(super) checks: HealthChecks,
    /// When the activity of the new containers is sampled next.
    pub(super) sample_at: Duration,
    /// The last value of [`Others::restarts`].
    pub(super) restarts_seen: u32,
}

impl Change {
    pub(super) fn new(options: Options, baseline: Baseline) -> Self {
        Self {
            name: options.service.clone(),
            is_stop_first: options.is_stop_first,
            machine: Update::new(options, baseline),
            ..Self::default()
        }
    }
}
