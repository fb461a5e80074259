//! The status of one resource.
//! The daemon turns it into `/status` and metrics.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use confd_templates::render::reads::RoutesRead;
use confd_templates::render::relayed::RelayRead;

use super::{Durations, Fault};
use crate::listing::Files;
use crate::reload::Driver;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Phase {
    /// The resource has never loaded successfully.
    Broken,
    /// The keys have not been read yet, or the service has not started.
    #[default]
    Waiting,
    /// Rendered, applied, and reloaded if the service runs.
    Current,
    /// A pass is scheduled, usually at the end of a quiet period.
    Quiet,
    /// A pass is running.
    Working,
    /// The last pass failed and will be retried.
    Retrying,
    /// The newest content was rolled back. It is not retried until the keys, the template or the resource change.
    RolledBack,
}

/// A step of a pass.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    /// Reading the resource file and its templates.
    Load,
    /// Rendering the template.
    Render,
    /// Comparing with the file and staging the new one.
    Stage,
    /// Running `check_cmd`.
    Check,
    /// Putting the new file in place.
    Replace,
    /// Running `reload_cmd`.
    Reload,
    /// Running `verify_cmd`.
    Verify,
    /// Putting older content back.
    Restore,
}

impl Step {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Load => "load",
            Self::Render => "render",
            Self::Stage => "stage",
            Self::Check => "check",
            Self::Replace => "replace",
            Self::Reload => "reload",
            Self::Verify => "verify",
            Self::Restore => "restore",
        }
    }
}

impl Phase {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Broken => "broken",
            Self::Waiting => "waiting",
            Self::Current => "current",
            Self::Quiet => "quiet",
            Self::Working => "working",
            Self::Retrying => "retrying",
            Self::RolledBack => "rolled-back",
        }
    }
}

impl serde::Serialize for Phase {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.as_str())
    }
}

/// A resource that configures a proxy from routes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Routing {
    /// The routes of the last render.
    pub read: RoutesRead,
    /// The routes that the proxy rejects, each with the reason.
    pub left_out: BTreeMap<String, String>,
    pub additions: BTreeMap<String, catalog::agent::Addition>,
    /// Whether the proxy runs on that render.
    pub is_applied: bool,
    /// The proxy's reload driver.
    pub driver: Option<Driver>,
}

/// A resource that reaches other hosts through the relay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Relaying {
    /// What the last render read.
    pub read: Arc<RelayRead>,
    /// Whether the service runs on that render.
    pub is_applied: bool,
    /// The service's reload driver.
    pub driver: Option<Driver>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Report {
    pub phase: Phase,
    /// `None` for a broken resource.
    pub dest: Option<PathBuf>,
    /// The newest revision at which the file is known to be up to date.
    pub revision: i64,
    /// The last failed step, its error, and the time of the first failure. Cleared when a pass succeeds.
    pub stale: Option<(Step, Fault, Duration)>,
    /// Despite that failure, the file has the current instances.
    pub has_current_instances: bool,
    /// The service does not run, and is reloaded when it appears.
    pub is_reload_due: bool,
    /// One line that names the keys which the file lacks because of an error, and the resource with that error.
    pub waiting: Option<String>,
    /// The reason why the newest version of the resource cannot be used.
    pub load_fault: Option<Fault>,
    /// Why the last pass ran.
    pub trigger: String,
    /// Failed passes since the last good one.
    pub attempts: u32,
    /// When the last pass succeeded.
    pub succeeded: Option<Duration>,
    /// Content in place, as a hash; `None` if never applied.
    pub applied: Option<String>,
    /// Content that the service is confirmed to run on.
    pub reloaded: Option<String>,
    /// Number of replacements, counted across restarts.
    pub generation: u64,
    /// Passes, replaced files, reloads and failed passes since the start.
    pub counts: Counts,
    /// Warnings of the last pass.
    pub notes: Vec<String>,
    /// Present if its template reads routes.
    pub routing: Option<Routing>,
    pub relaying: Option<Relaying>,
    /// Present if a user's template reads records.
    pub files: Option<Files>,
    /// True in `noop` mode if the file would change.
    pub would_change: bool,
}

/// Counters of one resource since the start.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// Passes started.
    pub passes: u64,
    /// Files put in place.
    pub replaced: u64,
    /// Successful reloads.
    pub reloaded: u64,
    /// Passes that failed.
    pub failed: u64,
    /// Changes merged into an already scheduled pass.
    pub coalesced: u64,
    /// Completed rollbacks.
    pub rolled_back: u64,
    /// Durations of all reloads, including failed ones.
    pub reloads: Durations,
}

impl Report {
    /// See [`Files::unclaimed`].
    pub(super) fn broken(fault: Fault, unclaimed: Vec<PathBuf>) -> Self {
        let files = (!unclaimed.is_empty()).then(|| Files {
            is_stuck: true,
            unclaimed,
            ..Files::default()
        });
        Self {
            phase: Phase::Broken,
            dest: None,
            revision: 0,
            stale: None,
            has_current_instances: false,
            is_reload_due: false,
            waiting: None,
            load_fault: Some(fault),
            trigger: String::new(),
            attempts: 0,
            succeeded: None,
            applied: None,
            reloaded: None,
            generation: 0,
            counts: Counts::default(),
            notes: Vec::new(),
            routing: None,
            relaying: None,
            files,
            would_change: false,
        }
    }
}
