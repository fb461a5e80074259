//! Members: `member list`, `add`, `remove`, `update` and `promote`. `add --safe` continues in `safe_add.rs`.
//! `shortfall.rs` explains changes that were refused to protect the quorum.

mod safe_add;
mod shortfall;

use std::time::Duration;

use clap::Subcommand;
use store_proto::etcdserverpb::cluster_client::ClusterClient;
use store_proto::etcdserverpb::{
    MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest,
    MemberUpdateRequest,
};

use self::shortfall::Change;
use super::with_timeout;
use crate::connect::{Connection, connect};
use crate::failure::Failure;
use crate::flags::{Globals, duration};
use crate::format::{CommandOutput, Printer};

/// Member subcommands; IDs are in hex.
#[derive(Debug, Subcommand)]
pub(crate) enum Member {
    /// List all members
    List {
        args: Vec<String>,
        /// Linearizable (l) or serializable (s: the contacted member's local view)
        #[arg(long, default_value = "l")]
        consistency: String,
    },
    /// Add a member; start it afterwards with an empty data folder
    Add {
        args: Vec<String>,
        /// Comma-separated peer URLs of the new member
        #[arg(long, value_name = "URLS", default_value = "")]
        peer_urls: String,
        /// Add it as a learner (a non-voting member)
        #[arg(long)]
        learner: bool,
        /// Add it as a learner, promote it once it has caught up, and remove it if it does not respond, so that a
        /// member that never starts cannot break the quorum
        #[arg(long)]
        safe: bool,
        /// With --safe: remove the member after this long without a response
        #[arg(long, value_name = "TIME", value_parser = duration, default_value = "5m")]
        undo_after: Duration,
    },
    /// Remove a member permanently
    Remove { args: Vec<String> },
    /// Update a member's peer URLs
    Update {
        args: Vec<String>,
        /// Comma-separated new peer URLs
        #[arg(long, value_name = "URLS", default_value = "")]
        peer_urls: String,
    },
    /// Promote a learner that has caught up to a voting member
    Promote { args: Vec<String> },
}

impl Member {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        match self {
            Self::List { consistency, .. } => {
                let linearizable = match consistency.as_str() {
                    "l" => true,
                    "s" => false,
                    _ => {
                        let line = format!("unknown consistency flag {consistency:?}");
                        return Err(Failure::bad_feature(line));
                    }
                };
                let request = MemberListRequest { linearizable };
                let list =
                    with_timeout(globals, client(globals).await?.member_list(request)).await?;
                printer.print(&CommandOutput::Members(list))
            }
            Self::Add {
                args,
                peer_urls,
                learner,
                safe,
                undo_after,
            } => {
                let name = name(&args)?;
                let request = MemberAddRequest {
                    peer_ur_ls: urls(&peer_urls)?,
                    is_learner: learner || safe,
                };
                let result = if safe {
                    safe_add::add_learner(globals, request).await
                } else {
                    with_timeout(globals, client(globals).await?.member_add(request)).await
                };
                let added = shortfall::with_quorum_hint(result, globals, Change::Add).await?;
                let id = added.member.as_ref().map_or(0, |member| member.id);
                printer.print(&CommandOutput::MemberAdd(added, name.to_owned(), peer_urls))?;
                if safe {
                    let promoted =
                        safe_add::promote_when_ready(globals, id, name, undo_after).await?;
                    printer.print(&CommandOutput::MemberPromote(promoted, id))?;
                }
                Ok(())
            }
            Self::Remove { args } => {
                let id = id(&args)?;
                let request = MemberRemoveRequest { id };
                let result =
                    with_timeout(globals, client(globals).await?.member_remove(request)).await;
                let done = shortfall::with_quorum_hint(result, globals, Change::Remove(id)).await?;
                printer.print(&CommandOutput::MemberRemove(done, id))
            }
            Self::Update { args, peer_urls } => {
                let id = id(&args)?;
                let peer_ur_ls = urls(&peer_urls)?;
                let request = MemberUpdateRequest { id, peer_ur_ls };
                let done =
                    with_timeout(globals, client(globals).await?.member_update(request)).await?;
                printer.print(&CommandOutput::MemberUpdate(done, id))
            }
            Self::Promote { args } => {
                let id = id(&args)?;
                let request = MemberPromoteRequest { id };
                let result =
                    with_timeout(globals, client(globals).await?.member_promote(request)).await;
                let done =
                    shortfall::with_quorum_hint(result, globals, Change::Promote(id)).await?;
                printer.print(&CommandOutput::MemberPromote(done, id))
            }
        }
    }
}

async fn client(globals: &Globals) -> Result<ClusterClient<Connection>, Failure> {
    Ok(ClusterClient::new(connect(globals).await?))
}

fn name(args: &[String]) -> Result<&str, Failure> {
    match args {
        [] => Err(Failure::bad_arguments("member name not provided")),
        [name] => Ok(name),
        more => {
            let mut line = String::from("too many arguments");
            for arg in more {
                if arg.to_lowercase().starts_with("http") {
                    line.push_str(&format!(", did you mean --peer-urls={arg}"));
                }
            }
            Err(Failure::bad_arguments(line))
        }
    }
}

fn urls(urls: &str) -> Result<Vec<String>, Failure> {
    if urls.is_empty() {
        return Err(Failure::bad_arguments("member peer urls not provided"));
    }
    Ok(urls.split(',').map(str::to_owned).collect())
}

fn id(args: &[String]) -> Result<u64, Failure> {
    let [arg] = args else {
        return Err(Failure::bad_arguments("member ID is not provided"));
    };
    u64::from_str_radix(arg, 16).map_err(|_| {
        Failure::bad_arguments(format!(
            "bad member ID arg (strconv.ParseUint: parsing {arg:?}: invalid syntax), expecting ID in Hex"
        ))
    })
}
