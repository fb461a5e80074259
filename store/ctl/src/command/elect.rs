//! `elect`: campaigns with a proposal and leads until interrupted or while a command runs. It can also observe the
//! leader or force it to resign. Candidates queue up as in etcd's own elections.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::time::Duration;

use agent::shutdown;
use clap::Args;
use store_client::channel::backoff;
use store_client::elect;
use store_client::link::Link;
use store_client::lock::wait_lost;
use store_client::retry::FailureKind;
use store_client::session::Session;
use store_proto::etcdserverpb::RangeResponse;
use store_proto::v3electionpb::LeaderRequest;
use store_proto::v3electionpb::election_client::ElectionClient;
use syntax::flags::integer;
use tokio::time::sleep;
use tonic::Status;

use super::bytes;
use super::lock::show;
use crate::child::Job;
use crate::connect::{self, Connection, connect};
use crate::failure::Failure;
use crate::flags::{Globals, duration};
use crate::format::{CommandOutput, Printer, RangeStyle};
use crate::holding::{expired_error, run_while_held, with_lease};
use crate::process::{TOKEN, print_line, validate_ttl};

/// `elect NAME [PROPOSAL [-- COMMAND]]`
#[derive(Debug, Args)]
pub(crate) struct Elect {
    args: Vec<OsString>,
    /// Command to run while this candidate is the leader
    #[arg(last = true)]
    command: Vec<OsString>,
    /// Only observe the leader
    #[arg(short, long)]
    listen: bool,
    /// Force the current leader to resign: its command is terminated and the next candidate takes over
    #[arg(long, conflicts_with = "listen")]
    resign: bool,
    /// Seconds after which an unresponsive leader loses the leadership
    #[arg(long, default_value_t = 60, value_parser = integer)]
    ttl: i64,
    /// Time the command gets to exit when leadership is lost; it is killed before another candidate can lead [default:
    /// a third of the ttl]
    #[arg(long, value_parser = duration, value_name = "DURATION")]
    grace: Option<Duration>,
}

impl Elect {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        let (name, proposal) = match self.args.as_slice() {
            [name] => (name.as_bytes(), None),
            [name, proposal] => (name.as_bytes(), Some(proposal)),
            _ => {
                return Err(Failure::bad_arguments(
                    "elect takes one election name argument and an optional proposal argument",
                ));
            }
        };
        validate_ttl(self.ttl)?;
        match (self.listen, proposal) {
            (true, Some(_)) => Err(Failure::bad_arguments("proposal given but -l is set")),
            (false, Some(_)) if self.resign => {
                Err(Failure::bad_arguments("proposal given but --resign is set"))
            }
            (false, None) if self.resign => resign(name, globals).await,
            (false, None) => Err(Failure::bad_arguments(
                "no proposal argument but -l not set",
            )),
            (true, None) => listen(name, connect(globals).await?, printer).await,
            (false, Some(proposal)) => {
                // Revoking the lease deletes the candidate's key, which resigns.
                with_lease(
                    self.ttl,
                    self.grace,
                    globals,
                    async |link, session, grace| {
                        lead(
                            name,
                            (proposal, &self.command),
                            link,
                            session,
                            grace,
                            printer,
                        )
                        .await
                    },
                )
                .await
            }
        }
    }
}

async fn lead(
    name: &[u8],
    (proposal, command): (&OsString, &[OsString]),
    link: &Link,
    session: &mut Session,
    grace: Duration,
    printer: &Printer,
) -> Result<(), Failure> {
    let campaign = elect::campaign(link, name, bytes(proposal), session.lease());
    // One listener for all steps: a signal that arrives between two listeners is lost.
    let mut interrupted = std::pin::pin!(shutdown::interrupted());
    // Each is safe to cancel: the candidate's key is attached to the lease, which is revoked next.
    let held = tokio::select! {
        held = campaign => held?,
        () = session.lost() => return Err(expired_error()),
        () = &mut interrupted => return Err(Failure::error("context canceled")),
    };
    if command.is_empty() {
        show(&held.key, link, printer).await?;
        return tokio::select! {
            () = wait_lost(session, link, &held) => Err(Failure::error("elect: session expired")),
            () = &mut interrupted => Ok(()),
        };
    }
    let variables = [
        ("MUSTER_ELECTION", name.to_vec()),
        ("MUSTER_ELECTION_KEY", held.key.to_vec()),
    ];
    let variables = variables.map(|(name, value)| (name, OsString::from_vec(value)));
    let job = Job {
        args: command,
        variables: vec![(TOKEN, held.token.to_string())],
        byte_variables: variables.into(),
        grace,
        ..Job::default()
    };
    run_while_held(session, link, &held, job).await
}

/// Deletes the current leader's key.
async fn resign(name: &[u8], globals: &Globals) -> Result<(), Failure> {
    let link = connect::link(globals).await?;
    let Some(proposal) = elect::depose(&link, name).await? else {
        let name = String::from_utf8_lossy(name);
        return Err(Failure::error(format!("election {name} has no leader")));
    };
    print_line(String::from_utf8_lossy(&proposal))
}

/// Why an observe stream ended.
enum Stopped {
    Broken(Status),
    Failed(Failure),
}

impl From<Status> for Stopped {
    fn from(status: Status) -> Self {
        Self::Broken(status)
    }
}

impl From<Failure> for Stopped {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

async fn listen(name: &[u8], connection: Connection, printer: &Printer) -> Result<(), Failure> {
    let mut client = ElectionClient::new(connection.clone());
    let request = LeaderRequest {
        name: name.to_vec().into(),
    };
    let mut last_printed = None;
    let watched = async {
        let mut backoff = backoff();
        loop {
            let number = connection.number();
            let ended = async {
                let mut leaders = client.observe(request.clone()).await?.into_inner();
                while let Some(leader) = leaders.message().await? {
                    // A reopened stream starts by repeating the current leader.
                    if leader.kv == last_printed {
                        continue;
                    }
                    last_printed.clone_from(&leader.kv);
                    backoff.reset();
                    let range = RangeResponse {
                        header: leader.header,
                        kvs: leader.kv.into_iter().collect(),
                        ..RangeResponse::default()
                    };
                    printer.print(&CommandOutput::Range(range, RangeStyle::default()))?;
                }
                Ok::<_, Stopped>(())
            };
            match ended.await {
                Err(Stopped::Failed(failure)) => return Err(failure),
                Err(Stopped::Broken(status)) if !FailureKind::from_status(&status).may_resume() => {
                    return Err(status.into());
                }
                Ok(()) | Err(Stopped::Broken(_)) => {}
            }
            sleep(backoff.delay()).await;
            connection.replace(number).await;
        }
    };
    // Safe to cancel: it only prints.
    tokio::select! {
        ended = watched => ended,
        () = shutdown::interrupted() => Ok(()),
    }
}
