//! The agent's output: requests to the engine and the registry, probes and log lines. A request's token comes back in
//! the input that carries its response.

use std::fmt;
use std::net::SocketAddr;

use catalog::names::Entry;

use super::input::Token;
use crate::decide::plan::Txn;
use crate::rules::check::Check;
use crate::rules::container::Container;
use crate::rules::setup::HealthCheck;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// List the containers that run, are paused or wait to be restarted.
    List {
        token: Token,
    },
    /// Inspect one container.
    Inspect {
        token: Token,
        /// Full id of the container.
        id: String,
    },
    Registry(RegistryRequest),
    /// Run a health check; answered by [`super::Input::Probed`].
    Probe {
        token: Token,
        check: Box<Check>,
    },
    /// Run a container's `HEALTHCHECK`; answered by [`super::Input::CheckedEarly`].
    CheckEarly {
        token: Token,
        request: Box<EarlyRequest>,
    },
    /// Look for listeners; answered by [`super::Input::PortsChecked`].
    CheckPorts {
        token: Token,
        check: Box<PortCheck>,
    },
    /// Look whether a process listens on one of these TCP ports; answered by [`super::NameInput::Listens`].
    FindListener {
        id: String,
        process: String,
        ports: Vec<u16>,
    },
    Note(Note),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EarlyRequest {
    pub container: Container,
    pub check: HealthCheck,
    /// The TCP ports inside the container, each with its registered address. The check runs once one of them has a listener.
    pub ports: Vec<(u16, SocketAddr)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortCheck {
    /// Full id of the container.
    pub id: String,
    /// See [`crate::rules::container::Container::process`].
    pub process: Option<String>,
    pub ports: Vec<CheckedPort>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckedPort {
    /// The port inside the container.
    pub number: u16,
    /// Where a proxy connects to.
    pub address: SocketAddr,
    pub is_published: bool,
    /// Whether it may get a connection if it has no visible listener.
    pub may_connect: bool,
}

/// A request that the current registry session executes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegistryRequest {
    /// Commit one transaction, every put on the agent's lease.
    Commit { token: Token, txn: Txn },
    /// List the keys on the lease; answered by [`super::Input::LeaseKeys`] or [`super::Input::LeaseValues`].
    ListKeys,
    /// Read everything on the lease again; answered by [`super::Input::Leased`].
    Reload,
    /// Answered by [`super::Input::Name`].
    Name(Box<NameRequest>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameRequest {
    /// Read the records of all hosts below `folder`.
    Survey { service: String, folder: String },
    /// Replace this host's claims without a lease, if they are still `before`. `None` is an absent key.
    Store {
        service: String,
        key: String,
        before: Option<Entry>,
        entry: Option<Entry>,
    },
}

/// A log line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Note {
    pub level: Level,
    /// Name of the container, or `engine`, `store`.
    pub subject: String,
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// State change.
    Info,
    /// Something went wrong, and the agent continues.
    Warn,
}

impl fmt::Display for Effect {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::List { token } => write!(f, "list #{token}"),
            Self::Inspect { token, id } => write!(f, "inspect #{token} {id}"),
            Self::Registry(RegistryRequest::ListKeys) => write!(f, "check"),
            Self::Probe { token, check } => {
                let name = check.spec.probe.name();
                write!(
                    f,
                    "probe #{token} {} by {name} at {}",
                    check.instance, check.address
                )
            }
            Self::CheckEarly { token, request } => {
                write!(f, "check early #{token} {}", request.container.id)
            }
            Self::CheckPorts { token, check } => write!(f, "check ports #{token} {}", check.id),
            Self::Registry(RegistryRequest::Reload) => write!(f, "reload"),
            Self::Registry(RegistryRequest::Name(request)) => match &**request {
                NameRequest::Survey { folder, .. } => write!(f, "read {folder}"),
                NameRequest::Store { key, .. } => write!(f, "store {key}"),
            },
            Self::FindListener { id, .. } => write!(f, "find the listener of {id}"),
            Self::Note(note) => {
                let level = if note.level == Level::Warn {
                    "warn"
                } else {
                    "info"
                };
                write!(f, "{level}: {}: {}", note.subject, note.text)
            }
            Self::Registry(RegistryRequest::Commit { token, txn }) => {
                write!(f, "commit #{token}")?;
                for write in &txn.writes {
                    let guard = write.guard;
                    match &write.value {
                        Some(value) => write!(f, "\n  put {} = {value} if @{guard}", write.key)?,
                        None => write!(f, "\n  delete {} if @{guard}", write.key)?,
                    }
                }
                Ok(())
            }
        }
    }
}
