//! What hosts say to each other. A connection opens with a [`Hello`] and a [`Reply`]. After that it ends, or carries the
//! store's own protocol. Within one [`PROTOCOL`], fields are only ever added, so that hosts can be upgraded one by one.

use std::collections::BTreeMap;
use std::io;
use std::net::{IpAddr, SocketAddr};

use agent::Failure;
use catalog::fleet::{Limits, Settings};
use catalog::traffic::{Connections, Query, Sample};
use serde::{Deserialize, Serialize};
use transport::Stream;

use crate::admission::{Application, Invitation};
use crate::table::{Table, Version};
use crate::wire;

pub(crate) const PROTOCOL: u32 = 1;
/// A working fleet's answer to the hosts of a restore.
pub(crate) const RESTORE_REFUSAL: &str = "it refuses this restore, because the fleet was running; to roll back to the backup, \
    stop muster on all members, restore again, and start this host first";

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Hello {
    pub(crate) protocol: u32,
    pub(crate) fleet: String,
    /// Of the sender's table.
    pub(crate) version: Version,
    /// Where the sender listens now.
    pub(crate) socket: SocketAddr,
    pub(crate) request: Request,
}

impl Hello {
    pub(crate) fn new(fleet: &str, version: Version, socket: SocketAddr, request: Request) -> Self {
        Self {
            protocol: PROTOCOL,
            fleet: fleet.to_owned(),
            version,
            socket,
            request,
        }
    }

    /// Sends it, and waits for a reply of at most `bytes_max`.
    pub(crate) async fn ask(&self, stream: &mut Stream, bytes_max: usize) -> io::Result<Reply> {
        wire::send(stream, self).await?;
        wire::receive(stream, bytes_max).await
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Request {
    /// Without `commit`, it is only checked.
    Join {
        application: Application,
        commit: bool,
    },
    Ping {
        /// The sender's, unless the receiver is known to have it.
        table: Option<Table>,
        /// Only from the leader.
        order: Option<Order>,
    },
    /// For a client of the store. `loopback` says that it connected to a loopback address of the sender.
    Store {
        loopback: bool,
    },
    /// For a client that has connected to a grant's socket on the sender.
    Grant(GrantCaller),
    /// For the sender's member of the store.
    Peer,
    /// From the leader: the receiver may use this connection for a call of its own; see `callbacks.rs`.
    Callback,
    Command(Command),
    /// For the counts of the receiver's proxy.
    Traffic(Query),
    /// For the connections through its grants, within this many seconds.
    Connections(u32),
    #[serde(untagged)]
    Unknown(serde_json::Value),
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Reply {
    Refused(Problem),
    /// The sender is not in the receiver's table, which has this version.
    Stranger(Version),
    /// The receiver does not vote, so it serves no clients.
    NoVote,
    /// The store's protocol follows.
    Open {
        has_leader: bool,
    },
    /// The table is included if it is later than the sender's.
    Pong {
        report: Box<Report>,
        table: Option<Table>,
    },
    /// The join would succeed. The joining host must be able to reach these ports of these hosts.
    Checked {
        ports: Vec<(String, SocketAddr)>,
        sealing_key_id: String,
    },
    /// Only a member gets the sealing key.
    Joined {
        table: Table,
        sealing_key: Option<String>,
        /// Any member may lead and compact, so all keep the same history.
        #[serde(default)]
        has_short_history: bool,
    },
    Done(Outcome),
    /// `None` from a host without a proxy.
    Traffic(Option<Sample>),
    Connections(Vec<Connections>),
}

/// A client of a grant's socket, as its host describes it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GrantCaller {
    pub grant: String,
    /// Those of its network namespace, without loopback.
    pub addresses: Vec<IpAddr>,
}

/// The store's members, as the leader has read them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Order {
    pub(crate) generation: u64,
    pub(crate) members: Vec<Listed>,
    /// The id of the receiver's store member, if that has been removed.
    pub(crate) gone: Option<u64>,
    /// The leader's [`Report::working_since_ms`].
    pub(crate) working_since_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Listed {
    pub(crate) id: u64,
    pub(crate) host: String,
    pub(crate) learner: bool,
    pub(crate) started: bool,
}

/// A host's answer to a ping.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Report {
    /// Of its table.
    pub(crate) version: Version,
    pub(crate) program: String,
    pub(crate) parts: Vec<String>,
    /// The member id in its store's folder.
    #[serde(rename = "copy")]
    pub(crate) member_id: Option<u64>,
    /// The id of a member that its store has given up. It never starts that one again.
    pub(crate) dismissed: Option<u64>,
    /// Its store's applied index; `None` unless it runs.
    pub(crate) applied: Option<u64>,
    /// It votes and knows a leader.
    pub(crate) has_leader: bool,
    /// See [`crate::Config::is_cut_off`].
    pub(crate) is_cut_off: bool,
    /// Its last attempt to connect to the caller has failed.
    pub(crate) wants_callback: bool,
    pub(crate) problem: Option<String>,
    /// See [`catalog::relay::State::unreached`].
    pub(crate) unreached: BTreeMap<String, String>,
    /// Why its relay does not run.
    pub(crate) relay_fault: Option<String>,
    /// The address that it announces.
    pub(crate) socket: Option<SocketAddr>,
    /// Its wall clock.
    pub(crate) now_ms: Option<u64>,
    /// The wall time since which the fleet has had a leader without a gap. Hosts pass it on, so it survives a restart.
    pub(crate) working_since_ms: Option<u64>,
    /// Set by the receiver: how far `now_ms` lies outside the time of its call.
    #[serde(skip)]
    pub(crate) clock_ahead_seconds: i64,
}

/// What an operator asks of the fleet.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Command {
    Invite(Invite),
    Invitations,
    Revoke {
        id: String,
    },
    /// `None` is the host that is asked.
    Remove {
        name: Option<String>,
        /// Whether to revoke the invitations that the host may hold.
        #[serde(default)]
        revoke: bool,
    },
    /// Changes what is given, and returns the settings.
    Voters {
        count: Option<usize>,
        replace_after_seconds: Option<u64>,
    },
    /// Without `confirmed`, it only says what would be lost.
    Recover {
        confirmed: bool,
    },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Invite {
    pub worker: bool,
    pub limits: Limits,
    pub replace: Option<String>,
    pub lifetime_ms: u64,
    pub uses_max: Option<u32>,
    /// For the first invitation, which founds the fleet.
    pub address: Option<crate::address::Given>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    Invited {
        token: String,
        invitation: Box<Invitation>,
        /// The name and address of the host that made the token.
        host: (String, SocketAddr),
        /// Whether the invited host should run a proxy.
        has_proxy: bool,
    },
    Invitations(Vec<Invitation>),
    Revoked,
    /// `open_invitations` could let the host join again under another name.
    Removed {
        name: String,
        open_invitations: usize,
        /// The ids of the invitations that were revoked with it.
        #[serde(default)]
        revoked: Vec<String>,
    },
    Voters(Settings),
    /// The names of the members that do not answer, and the revision of this host's copy.
    Recovery {
        silent: Vec<String>,
        revision: u64,
    },
}

/// A [`Failure`] between processes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    pub message: String,
    pub hint: Option<String>,
    /// Asking again, or another member, may succeed, and the request may have taken effect.
    #[serde(default)]
    pub is_temporary: bool,
    /// No majority of the voters answers.
    #[serde(default)]
    pub lacks_majority: bool,
}

impl Problem {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            hint: None,
            is_temporary: false,
            lacks_majority: false,
        }
    }

    pub(crate) fn temporary(message: impl Into<String>) -> Self {
        Self {
            is_temporary: true,
            ..Self::new(message)
        }
    }

    pub(crate) fn hint(self, hint: impl Into<String>) -> Self {
        Self {
            hint: Some(hint.into()),
            ..self
        }
    }
}

impl From<Failure> for Problem {
    fn from(failure: Failure) -> Self {
        Self {
            hint: failure.hint,
            ..Self::new(failure.message)
        }
    }
}

impl From<Problem> for Failure {
    fn from(problem: Problem) -> Self {
        Self::new(problem.message).maybe_hint(problem.hint)
    }
}
