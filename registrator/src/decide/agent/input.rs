//! The agent's input: events and responses from the engine and the registry,
//! probe results and timer ticks.

use std::collections::BTreeMap;
use std::net::IpAddr;

use catalog::expected::Expected;
use catalog::overrides::Overrides;
use catalog::record::Record;
use catalog::report::ClaimFailure;
use catalog::route::lock::Owners;

use super::effect::PortCheck;
use crate::decide::plan::StoredKey;
use crate::decide::status::SavedClaims;
use crate::rules::container::Container;
use crate::rules::routes::policy::Policies;

/// A port of a container on which nothing listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadPort {
    pub number: u16,
    /// Follows the container's name in a sentence.
    pub reason: String,
    /// See [`catalog::report::Outage::fix`].
    pub fix: Option<String>,
}

/// The current time on both clocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Now {
    /// Monotonic milliseconds, for timers.
    pub mono_ms: u64,
    /// Unix time in nanoseconds, for records and for comparison with the engine's events.
    pub wall_nanos: i64,
}

/// Matches a response to its request. A response with an outdated token is dropped.
pub type Token = u64;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The engine's event stream is open; its events are being collected.
    EngineUp,
    /// The event stream ended or could not be opened.
    EngineDown {
        reason: String,
    },
    /// Containers that run, are paused or wait to be restarted, as the engine listed them.
    Listed {
        token: Token,
        containers: Vec<Summary>,
    },
    ListFailed {
        token: Token,
        reason: String,
    },
    Inspected {
        token: Token,
        /// Full id of the container.
        id: String,
        result: Inspected,
    },
    /// An event from the engine.
    Event(Event),
    /// All manual overrides in the store. Replaces the previous set.
    Overrides(Overrides),
    Name(NameInput),
    /// The single services whose holder could not be stored, each with the reason. Replaces the previous set.
    ClaimFailures(BTreeMap<String, ClaimFailure>),
    /// All policies in the store. Replaces the previous set.
    Policies(Policies),
    /// The owners of all routes, as the store has them.
    Owners(Owners),
    /// The registry denies read access, or may be filtering its response. The last known data stays valid.
    ReadDenied {
        data: Restricted,
        reason: String,
    },
    /// The host's addresses, detected from its routing table.
    HostAddresses(Vec<IpAddr>),
    /// The container networks that the agent sees now.
    Networks(Vec<catalog::reach::Network>),
    /// A new value of [`crate::rules::desired::Rules::unpublished`].
    Unpublished(Option<crate::rules::desired::Demand>),
    /// The engine keeps its containers' addresses from the host.
    Isolation(crate::rules::advice::Isolation),
    /// A separate confd serves routes on this host.
    LocalProxy,
    /// What an earlier agent has saved about forward auth services. Comes once, as early as possible.
    OwnLogins(catalog::expected::OwnLogins),
    /// What an earlier agent has saved, and what has become of it. Comes once, after the first listing has been inspected.
    Recalled(Box<Recalled>),
    /// A container that was created, and has not started.
    Unstarted(Box<Container>),
    /// Stopped containers that may hold protected routes, by id; `None` for a removed one. The first comes after `Recalled`.
    Rechecked(Vec<(String, Option<Container>)>),
    /// The engine has accepted a new connection.
    EngineAccepted {
        /// The wall time before the attempt.
        attempt_nanos: i64,
    },
    /// The ports that have no listener, each with the reason.
    PortsChecked {
        token: Token,
        check: Box<PortCheck>,
        dead: Vec<DeadPort>,
    },
    /// The lease is held, with these keys attached. Replaces the agent's view of the store.
    Leased {
        lease: i64,
        /// Whether the lease existed before this session.
        adopted: bool,
        /// Every key on the lease with its value, in key order.
        stored: Vec<(String, StoredKey)>,
    },
    /// The keys currently attached to the lease, in any order.
    LeaseKeys(Vec<String>),
    /// The same with their values, from a registry in which an overwritten key stays on the lease.
    LeaseValues(Vec<(String, StoredKey)>),
    /// Another client has changed or deleted one of the agent's keys.
    KeysChanged,
    /// The store is unreachable or the lease is lost. [`Input::Leased`] follows after recovery.
    StoreDown {
        reason: String,
        /// Whether the cause is that another agent has this node.
        standby: bool,
    },
    /// The transaction was committed.
    Committed {
        token: Token,
        revision: i64,
    },
    /// A guard of the transaction failed; nothing was written.
    Conflicted {
        token: Token,
        /// The current state of the transaction's keys; `None` for an absent key.
        actual: Vec<(String, Option<StoredKey>)>,
    },
    /// The request failed; the transaction may still have been committed.
    CommitFailed {
        token: Token,
        reason: String,
    },
    /// The result of a health check.
    Probed {
        token: Token,
        instance: String,
        /// The error is a one-line description of the failure.
        result: Result<(), String>,
    },
    /// The result of [`super::Effect::CheckEarly`] for the container with this id.
    CheckedEarly {
        token: Token,
        id: String,
        result: EarlyResult,
    },
    /// The deadline of [`super::Agent::next_deadline`] passed.
    Tick,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EarlyResult {
    Passed,
    Failed,
    /// The check has not run.
    NotListening,
    /// Why the engine has not run the check to its end.
    Refused(String),
}

/// What the claims to names depend on, besides the containers and the overrides.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameInput {
    /// What an earlier agent has saved. Comes before any other input.
    Saved(SavedClaims),
    /// The records of a service; `None` if they cannot be read.
    Surveyed {
        service: String,
        records: Option<Vec<Record>>,
    },
    /// A write of claims has ended. Only the next overrides show whether it has succeeded.
    Stored {
        service: String,
        refusal: Option<String>,
    },
    /// `None` if the container's sockets are not visible.
    Listens { id: String, listens: Option<bool> },
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recalled {
    pub expected: Vec<Expected>,
    /// The containers that do not run: those of `expected` that still exist, and the newest of the others.
    pub stopped: Vec<Container>,
    /// The events of the expected ones among them, if the engine has run all the time.
    pub events: Vec<Event>,
    pub has_rebooted: bool,
}

/// Data to which the registry may deny read access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Restricted {
    /// Manual overrides.
    Overrides,
    /// The policies of routes.
    Policies,
    /// This node's registrations.
    Keys,
}

impl std::fmt::Display for Restricted {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Overrides => "overrides (drain, maintenance, weight)",
            Self::Policies => "policies",
            Self::Keys => "the registrations of this node",
        })
    }
}

/// One entry of the engine's container list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// Full id.
    pub id: String,
    /// Name without the leading slash.
    pub name: String,
    /// Whether its process runs and is not paused.
    pub running: bool,
    /// Ports and addresses as text. Equal texts lead to equal registrations.
    pub fingerprint: String,
}

/// The result of an inspection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Inspected {
    Found(Box<Container>),
    /// There is no such container.
    NotFound,
    Failed(String),
}

/// One message of the engine's event stream about a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The engine's wall clock when it happened, nanoseconds since 1970.
    pub time_nanos: i64,
    /// Full id of the container.
    pub id: String,
    pub action: Action,
    /// Only for the end of a process.
    pub exit_status: Option<i64>,
}

/// What happened to a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Its process started.
    Start,
    /// Its process ended.
    Die,
    /// Its process exited on its own with a failure status.
    Fail,
    /// `docker stop` finished.
    Stop,
    /// A signal was delivered.
    Kill {
        signal: i32,
    },
    Pause,
    Unpause,
    Rename,
    /// Its resources or restart policy changed, or a network was attached or detached.
    Update,
    /// The result of its health check changed.
    Health,
    /// A client has connected to its output, as `docker run` does without `-d`.
    Attach,
    Destroy,
    /// `docker container prune` has finished. The event has no id.
    Prune,
}

impl Action {
    /// The action's name in the engine's API.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Die | Self::Fail => "die",
            Self::Stop => "stop",
            Self::Kill { .. } => "kill",
            Self::Pause => "pause",
            Self::Unpause => "unpause",
            Self::Rename => "rename",
            Self::Update => "update",
            Self::Health => "health_status",
            Self::Attach => "attach",
            Self::Destroy => "destroy",
            Self::Prune => "prune",
        }
    }
}

impl Input {
    /// Whether the host may have other container networks than at the wall time `read_nanos`. A container that has started
    /// since then may be on a new one.
    pub(crate) fn may_bring_networks(&self, read_nanos: i64) -> bool {
        match self {
            Self::Inspected {
                result: Inspected::Found(container),
                ..
            } => container.started_nanos > Some(read_nanos),
            _ => matches!(self, Self::Listed { .. }),
        }
    }
}
