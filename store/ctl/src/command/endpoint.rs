//! Per-endpoint commands: `endpoint health`, `status`, `hashkv`, and `defrag`.
//! A failing endpoint is reported and does not stop the others from being queried.

use std::time::Instant;

use clap::{Args, Subcommand};
use store_proto::error::EtcdError;
use store_proto::etcdserverpb::cluster_client::ClusterClient;
use store_proto::etcdserverpb::kv_client::KvClient;
use store_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use store_proto::etcdserverpb::{
    AlarmRequest, AlarmType, DefragmentRequest, HashKvRequest, MemberListRequest, RangeRequest,
    StatusRequest,
};

use super::with_timeout;
use crate::connect::{Connection, connect, to_endpoints};
use crate::failure::Failure;
use crate::flags::Globals;
use crate::format::{CommandOutput, Health, Printer};

/// Endpoint subcommands.
#[derive(Debug, Subcommand)]
pub(crate) enum Endpoint {
    /// Check the health of each endpoint
    Health(EndpointArgs),
    /// Show each endpoint's version, size, leader and raft state
    Status(EndpointArgs),
    /// Print each endpoint's hash of all keys and their history
    Hashkv {
        #[command(flatten)]
        selection: EndpointArgs,
        /// Hash up to this revision
        #[arg(long, default_value_t = 0, value_parser = syntax::flags::integer)]
        rev: i64,
    },
}

/// Endpoint selection.
#[derive(Debug, Args)]
pub(crate) struct EndpointArgs {
    args: Vec<String>,
    /// Use the endpoints of all cluster members instead of --endpoints
    #[arg(long)]
    cluster: bool,
}

/// `defrag`
#[derive(Debug, Args)]
pub(crate) struct Defrag {
    #[command(flatten)]
    selection: EndpointArgs,
}

impl EndpointArgs {
    async fn endpoints(&self, globals: &Globals) -> Result<Vec<String>, Failure> {
        if !self.cluster {
            return Ok(globals.endpoints.clone());
        }
        let mut client = ClusterClient::new(connect(globals).await?);
        let request = MemberListRequest { linearizable: true };
        let list = with_timeout(globals, client.member_list(request)).await?;
        Ok(list
            .members
            .into_iter()
            .flat_map(|member| member.client_ur_ls)
            .collect())
    }
}

impl Endpoint {
    pub(super) async fn run(self, globals: &Globals, printer: &Printer) -> Result<(), Failure> {
        match self {
            Self::Health(selection) => {
                health(&selection.endpoints(globals).await?, globals, printer).await
            }
            Self::Status(selection) => {
                let mut all = Vec::new();
                let mut failed = false;
                for endpoint in selection.endpoints(globals).await? {
                    let call = async {
                        with_timeout(
                            globals,
                            maintenance(&endpoint, globals)
                                .await?
                                .status(StatusRequest {}),
                        )
                        .await
                    };
                    match call.await {
                        Ok(status) => all.push((endpoint, status)),
                        Err(failure) => {
                            eprintln!(
                                "Failed to get the status of endpoint {endpoint} ({failure})"
                            );
                            failed = true;
                        }
                    }
                }
                printer.print(&CommandOutput::Status(all))?;
                if failed {
                    Err(Failure::already_reported())
                } else {
                    Ok(())
                }
            }
            Self::Hashkv { selection, rev } => {
                let (mut all, mut last) = (Vec::new(), None);
                for endpoint in selection.endpoints(globals).await? {
                    let request = HashKvRequest { revision: rev };
                    let call = async {
                        with_timeout(
                            globals,
                            maintenance(&endpoint, globals).await?.hash_kv(request),
                        )
                        .await
                    };
                    match call.await {
                        Ok(hash) => all.push((endpoint, hash)),
                        Err(failure) => {
                            eprintln!("Failed to get the hash of endpoint {endpoint} ({failure})");
                            last = Some(failure);
                        }
                    }
                }
                printer.print(&CommandOutput::Hash(all))?;
                last.map_or(Ok(()), Err)
            }
        }
    }
}

impl Defrag {
    pub(super) async fn run(self, globals: &Globals) -> Result<(), Failure> {
        let mut failed = false;
        for endpoint in self.selection.endpoints(globals).await? {
            let started = Instant::now();
            let took = || syntax::duration::format(started.elapsed());
            let request = async {
                with_timeout(
                    globals,
                    maintenance(&endpoint, globals)
                        .await?
                        .defragment(DefragmentRequest {}),
                )
                .await
            };
            match request.await {
                Ok(_) => println!(
                    "Finished defragmenting etcd member[{endpoint}]. took {}",
                    took()
                ),
                Err(failure) => {
                    let took = took();
                    eprintln!(
                        "Failed to defragment etcd member[{endpoint}]. took {took}. ({failure})"
                    );
                    failed = true;
                }
            }
        }
        if failed {
            Err(Failure::already_reported())
        } else {
            Ok(())
        }
    }
}

async fn maintenance(
    endpoint: &str,
    globals: &Globals,
) -> Result<MaintenanceClient<Connection>, Failure> {
    Ok(MaintenanceClient::new(
        to_endpoints(&[endpoint.to_owned()], globals).await?,
    ))
}

async fn health(endpoints: &[String], globals: &Globals, printer: &Printer) -> Result<(), Failure> {
    // Check concurrently: each unresponsive endpoint takes the full timeout.
    let all = futures::future::join_all(endpoints.iter().map(async |endpoint| {
        let started = Instant::now();
        let error = check_health(endpoint, globals).await.err();
        let health = Health {
            endpoint: endpoint.clone(),
            took: syntax::duration::format(started.elapsed()),
            error: error.as_ref().map(ToString::to_string),
        };
        (health, error)
    }))
    .await;
    let last_error = all.iter().rev().find_map(|(_, error)| error.as_ref());
    let hint = last_error.map(Unhealthy::hint);
    let all = all.into_iter().map(|(health, _)| health).collect();
    printer.print(&CommandOutput::Health(all))?;
    match hint {
        Some(hint) => Err(Failure::error("unhealthy cluster").hint(hint)),
        None => Ok(()),
    }
}

#[derive(Debug, thiserror::Error)]
enum Unhealthy {
    /// The alarm names, each followed by a space as in etcdctl.
    #[error("Active Alarm(s): {0}")]
    Alarms(String),
    #[error("{0}")]
    Failed(Failure),
}

impl Unhealthy {
    const fn hint(&self) -> &'static str {
        match self {
            Self::Alarms(_) => {
                "`alarm list` shows the affected member. For NOSPACE, compact or raise the quota, then run \
                 `alarm disarm`; for CORRUPT, rebuild the member's data"
            }
            Self::Failed(_) => {
                "run `muster doctor` to check every member; writes continue while a majority is healthy"
            }
        }
    }
}

impl From<Failure> for Unhealthy {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure)
    }
}

/// An endpoint is healthy if a linearizable read succeeds and no alarm is active.
async fn check_health(endpoint: &str, globals: &Globals) -> Result<(), Unhealthy> {
    let connection = to_endpoints(&[endpoint.to_owned()], globals).await?;
    let request = RangeRequest {
        key: "health".into(),
        ..RangeRequest::default()
    };
    let read = with_timeout(globals, KvClient::new(connection.clone()).range(request)).await;
    // "Permission denied" also proves that the store works.
    if let Err(failure) = read
        && !failure.is(EtcdError::PermissionDenied)
    {
        return Err(failure.into());
    }
    let alarms = with_timeout(
        globals,
        MaintenanceClient::new(connection).alarm(AlarmRequest::default()),
    )
    .await
    .map_err(|_| Failure::error("Unable to fetch the alarm list"))?;
    if alarms.alarms.is_empty() {
        return Ok(());
    }
    let names = alarms
        .alarms
        .iter()
        .map(|alarm| AlarmType::try_from(alarm.alarm).map_or("", |alarm| alarm.as_str_name()));
    let mut text = String::new();
    for name in names {
        text.push_str(name);
        text.push(' ');
    }
    Err(Unhealthy::Alarms(text))
}
