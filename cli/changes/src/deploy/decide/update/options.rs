//! [pure] The parameters of an update: the flags, the service's settings, and the service's place in the project.

use std::time::Duration;

use super::drain::Limits;
use crate::errors::InstanceKey;

#[derive(Clone, Debug, Default)]
pub(crate) struct Options {
    pub(crate) service: String,
    pub(crate) is_stop_first: bool,
    /// Whether this update continues the stop-first update of a killed run.
    pub(crate) is_resumed: bool,
    pub(crate) has_restore_point: bool,
    /// Whether `failure_action` allows the rollback of a stop-first update.
    pub(crate) rolls_back: bool,
    /// Whether that rollback is given up if the new version has changed the data.
    pub(crate) checks_data: bool,
    /// Whether this is only a rollback, which the user has asked for with `--rollback`.
    pub(crate) is_by_hand: bool,
    /// Whether the service has no route, and a later update of another service to the same image may show that the image is bad.
    pub(crate) shares_image: bool,
    /// The value of `--timeout`.
    pub(crate) timeout: Option<Duration>,
    /// The length of the monitoring period. Zero accepts the new version without monitoring.
    pub(crate) monitor: Duration,
    /// How long the new version is monitored after the old version has stopped.
    pub(crate) monitor_alone: Duration,
    pub(crate) drain: Limits,
    pub(crate) may_drop_routes: bool,
    /// Whether no earlier version was running. The containers may then restart until the timeout.
    pub(crate) is_first: bool,
    /// Whether the service's clients wait or fail until the new version is ready, and the run has no first start of another
    /// service that could explain the new version's errors. Such errors then cause a rollback sooner.
    pub(crate) is_urgent: bool,
    /// Whether the service has a writable volume.
    pub(crate) has_data: bool,
    /// Whether an exit with status 0 counts as a success.
    pub(crate) may_complete: bool,
    /// The new containers' total of restarts before the update. Only further restarts count as crashes.
    pub(crate) restarts: u64,
    pub(crate) peers: Vec<Peer>,
}

/// Another service with a route. A peer belongs to the same project, or may call the updated service through a link.
#[derive(Clone, Debug, Default)]
pub(crate) struct Peer {
    pub(crate) service: String,
    pub(crate) instances: Vec<InstanceKey>,
    /// Whether the peer depends on the updated service through `depends_on`, directly or indirectly.
    pub(crate) is_dependent: bool,
    /// Whether the peer may keep the old version's address, or connections to that address, until the peer is restarted.
    pub(crate) is_direct_caller: bool,
    /// Whether this run has yet to update the peer. The updated service may work only with the peer's new version.
    pub(crate) is_pending: bool,
}
