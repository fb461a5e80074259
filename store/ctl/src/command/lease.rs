//! Leases: `lease grant`, `revoke`, `timetolive`, `list` and `keep-alive`.

use std::time::Duration;

use clap::Subcommand;
use store_client::retry::Meaning;
use store_proto::etcdserverpb::lease_client::LeaseClient;
use store_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseRevokeRequest, LeaseTimeToLiveRequest,
};
use store_utl::Exit;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::{bad_number, in_time, lease_id};
use crate::channel::backoff;
use crate::connect::{Connection, LATE, connect};
use crate::failure::Failure;
use crate::flags::Globals;
use crate::format::{Answer, Format, Printer};

/// Lease subcommands; IDs are in hex.
#[derive(Debug, Subcommand)]
pub enum Lease {
    /// Create a lease with a TTL in seconds
    Grant { words: Vec<String> },
    /// Revoke a lease and delete its keys
    Revoke { words: Vec<String> },
    /// Show the remaining TTL of a lease
    Timetolive {
        words: Vec<String>,
        /// Also list the attached keys
        #[arg(long)]
        keys: bool,
    },
    /// List all leases
    List { words: Vec<String> },
    /// Keep renewing a lease
    KeepAlive {
        words: Vec<String>,
        /// Renew once and exit
        #[arg(long)]
        once: bool,
    },
}

impl Lease {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        match self {
            Self::Grant { words } => {
                let ttl = one(&words, "grant command needs TTL argument")?;
                let ttl = ttl.parse().map_err(|_| {
                    Failure::bad_arguments(format!("bad TTL ({})", bad_number(ttl)))
                })?;
                let request = LeaseGrantRequest { ttl, id: 0 };
                let lease = in_time(globals, client(globals).await?.lease_grant(request))
                    .await
                    .map_err(|failure| failure.because("failed to grant lease"))?;
                printer.print(&Answer::Grant(lease))
            }
            Self::Revoke { words } => {
                let id = lease_id(one(&words, "revoke command needs 1 argument")?, " arg")?;
                let request = LeaseRevokeRequest { id };
                let done = in_time(globals, client(globals).await?.lease_revoke(request))
                    .await
                    .map_err(|failure| failure.because("failed to revoke lease"))?;
                printer.print(&Answer::Revoke(done, id))
            }
            Self::Timetolive { words, keys } => {
                let id = lease_id(
                    one(&words, "timetolive command needs lease ID as argument")?,
                    " arg",
                )?;
                let request = LeaseTimeToLiveRequest { id, keys };
                let lease =
                    in_time(globals, client(globals).await?.lease_time_to_live(request)).await?;
                printer.print(&Answer::TimeToLive(lease, keys))
            }
            Self::List { .. } => {
                let call = client(globals)
                    .await?
                    .lease_leases(LeaseLeasesRequest {})
                    .await;
                printer.print(&Answer::Leases(call?.into_inner()))
            }
            Self::KeepAlive { words, once } => {
                let id = lease_id(
                    one(&words, "keep-alive command needs lease ID as argument")?,
                    " arg",
                )?;
                keep_alive(id, once, globals, printer).await
            }
        }
    }
}

async fn client(globals: &Globals) -> Result<LeaseClient<Connection>, Failure> {
    Ok(LeaseClient::new(connect(globals).await?))
}

/// Renews the lease every third of its TTL, as etcd's clients do, until it is gone. Fails over between members.
async fn keep_alive(
    id: i64,
    once: bool,
    globals: &Globals,
    printer: &Printer,
) -> Result<(), Failure> {
    let connection = connect(globals).await?;
    let mut backoff = backoff();
    // Failed renewals are retried until this time, when the lease must be assumed expired.
    let mut end = Instant::now() + globals.command_timeout;
    loop {
        let number = connection.number();
        let answer = match renewed(&connection, id, globals.command_timeout).await {
            Ok(answer) => answer,
            Err(status) => {
                let pause = backoff.delay();
                let may_pass = Meaning::of_status(&status).may_resume();
                if !may_pass || Instant::now() + pause >= end {
                    return Err(Failure::from(status).ending(Exit::BadConnection));
                }
                sleep(pause).await;
                connection.replace(number).await;
                connection.log_in().await?;
                continue;
            }
        };
        backoff.reset();
        if answer.ttl == 0 && once {
            return Err(Failure::bad_connection(
                "etcdserver: requested lease not found",
            ));
        }
        if answer.ttl == 0 {
            if printer.format == Format::Simple {
                println!("lease {id:016x} expired or revoked.");
            }
            return Ok(());
        }
        let ttl = Duration::from_secs(answer.ttl.unsigned_abs());
        end = Instant::now() + ttl;
        printer.print(&Answer::KeepAlive(answer))?;
        if once {
            return Ok(());
        }
        sleep(ttl / 3).await;
    }
}

/// Renews the lease once, on a new stream.
async fn renewed(
    connection: &Connection,
    id: i64,
    limit: Duration,
) -> Result<LeaseKeepAliveResponse, Status> {
    let asked = async {
        let request = tokio_stream::once(LeaseKeepAliveRequest { id });
        let mut client = LeaseClient::new(connection.clone());
        let mut answers = client.lease_keep_alive(request).await?.into_inner();
        let answer = answers.message().await?;
        answer.ok_or_else(|| Status::unavailable("the stream ended without a response"))
    };
    // Safe to cancel: a renewal that was sent does no harm.
    let asked = timeout(limit, asked).await;
    asked.unwrap_or_else(|_| Err(Status::deadline_exceeded(LATE)))
}

fn one<'a>(words: &'a [String], otherwise: &str) -> Result<&'a str, Failure> {
    match words {
        [word] => Ok(word),
        _ => Err(Failure::bad_arguments(format!("lease {otherwise}"))),
    }
}
