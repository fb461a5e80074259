//! Leases: `lease grant`, `revoke`, `timetolive`, `list` and `keep-alive`.
//! Leases that back locks and elections are managed by `session.rs`.

use std::time::Duration;

use clap::Subcommand;
use store_client::channel::backoff;
use store_client::retry::FailureKind;
use store_proto::etcdserverpb::lease_client::LeaseClient;
use store_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseRevokeRequest, LeaseTimeToLiveRequest,
};
use store_utl::Exit;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::{bad_number, lease_id, with_timeout};
use crate::connect::{Connection, DEADLINE_EXCEEDED, connect};
use crate::failure::Failure;
use crate::flags::Globals;
use crate::format::{CommandOutput, Format, Printer};

/// Lease subcommands; IDs are in hex.
#[derive(Debug, Subcommand)]
pub(crate) enum Lease {
    /// Create a lease with a TTL in seconds
    Grant { args: Vec<String> },
    /// Revoke a lease and delete its keys
    Revoke { args: Vec<String> },
    /// Show the remaining TTL of a lease
    Timetolive {
        args: Vec<String>,
        /// Also list the attached keys
        #[arg(long)]
        keys: bool,
    },
    /// List all leases
    List { args: Vec<String> },
    /// Keep renewing a lease
    KeepAlive {
        args: Vec<String>,
        /// Renew once and exit
        #[arg(long)]
        once: bool,
    },
}

impl Lease {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        match self {
            Self::Grant { args } => {
                let ttl = single_arg(&args, "grant command needs TTL argument")?;
                let ttl = ttl.parse().map_err(|_| {
                    Failure::bad_arguments(format!("bad TTL ({})", bad_number(ttl)))
                })?;
                let request = LeaseGrantRequest { ttl, id: 0 };
                let lease = with_timeout(globals, client(globals).await?.lease_grant(request))
                    .await
                    .map_err(|failure| failure.context("failed to grant lease"))?;
                printer.print(&CommandOutput::Grant(lease))
            }
            Self::Revoke { args } => {
                let id = lease_id(
                    single_arg(&args, "revoke command needs 1 argument")?,
                    " arg",
                )?;
                let request = LeaseRevokeRequest { id };
                let done = with_timeout(globals, client(globals).await?.lease_revoke(request))
                    .await
                    .map_err(|failure| failure.context("failed to revoke lease"))?;
                printer.print(&CommandOutput::Revoke(done, id))
            }
            Self::Timetolive { args, keys } => {
                let id = lease_id(
                    single_arg(&args, "timetolive command needs lease ID as argument")?,
                    " arg",
                )?;
                let request = LeaseTimeToLiveRequest { id, keys };
                let lease =
                    with_timeout(globals, client(globals).await?.lease_time_to_live(request))
                        .await?;
                printer.print(&CommandOutput::TimeToLive(lease, keys))
            }
            Self::List { .. } => {
                let call = client(globals)
                    .await?
                    .lease_leases(LeaseLeasesRequest {})
                    .await;
                printer.print(&CommandOutput::Leases(call?.into_inner()))
            }
            Self::KeepAlive { args, once } => {
                let id = lease_id(
                    single_arg(&args, "keep-alive command needs lease ID as argument")?,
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
        let response = match renew_once(&connection, id, globals.command_timeout).await {
            Ok(response) => response,
            Err(status) => {
                let pause = backoff.delay();
                let is_transient = FailureKind::from_status(&status).may_resume();
                if !is_transient || Instant::now() + pause >= end {
                    return Err(Failure::from(status).with_exit(Exit::BadConnection));
                }
                sleep(pause).await;
                connection.recover(number).await?;
                continue;
            }
        };
        backoff.reset();
        if response.ttl == 0 && once {
            return Err(Failure::bad_connection(
                "etcdserver: requested lease not found",
            ));
        }
        if response.ttl == 0 {
            if printer.format == Format::Simple {
                println!("lease {id:016x} expired or revoked.");
            }
            return Ok(());
        }
        let ttl = Duration::from_secs(response.ttl.unsigned_abs());
        end = Instant::now() + ttl;
        printer.print(&CommandOutput::KeepAlive(response))?;
        if once {
            return Ok(());
        }
        sleep(ttl / 3).await;
    }
}

/// Renews the lease once, on a new stream.
async fn renew_once(
    connection: &Connection,
    id: i64,
    limit: Duration,
) -> Result<LeaseKeepAliveResponse, Status> {
    let call = async {
        let request = tokio_stream::once(LeaseKeepAliveRequest { id });
        let mut client = LeaseClient::new(connection.clone());
        let mut responses = client.lease_keep_alive(request).await?.into_inner();
        let response = responses.message().await?;
        response.ok_or_else(|| Status::unavailable("the stream ended without a response"))
    };
    // Safe to cancel: a renewal that was sent does no harm.
    let call = timeout(limit, call).await;
    call.unwrap_or_else(|_| Err(Status::deadline_exceeded(DEADLINE_EXCEEDED)))
}

fn single_arg<'a>(args: &'a [String], usage: &str) -> Result<&'a str, Failure> {
    match args {
        [arg] => Ok(arg),
        _ => Err(Failure::bad_arguments(format!("lease {usage}"))),
    }
}
