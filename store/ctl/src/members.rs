//! Asks each member of a cluster for its status.
//! `member` explains a refused change with it, and `muster status` and `doctor` show it.

use std::time::Duration;

use store_proto::error::EtcdError;
use store_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use store_proto::etcdserverpb::{Member as Listed, StatusRequest, StatusResponse};
use tokio::task::JoinSet;

use crate::connect::{to_endpoints, with_timeout};
use crate::failure::Failure;
use crate::flags::Globals;

/// 2 s: an unresponsive member must not delay the output for longer.
pub const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: u64,
    /// Empty if the member has never started.
    pub name: String,
    pub endpoint: String,
    pub learner: bool,
    pub reported: Result<MemberStatus, String>,
}

/// The displayed fields of a member's status response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberStatus {
    pub version: String,
    pub size: u64,
    /// 0 if not reported (etcd before 3.6).
    pub quota: u64,
    pub applied: u64,
    pub errors: Vec<String>,
}

impl From<StatusResponse> for MemberStatus {
    fn from(status: StatusResponse) -> Self {
        Self {
            version: status.version,
            size: u64::try_from(status.db_size).unwrap_or(0),
            quota: u64::try_from(status.db_size_quota).unwrap_or(0),
            applied: status.raft_applied_index,
            errors: status.errors,
        }
    }
}

/// Queries the status of all members concurrently. A member that denies its status, as etcd 3.6.0 to 3.6.11 do to every user but
/// root, gets an empty [`MemberStatus`] and no response.
pub async fn members(list: Vec<Listed>, globals: &Globals) -> (Vec<Member>, Vec<StatusResponse>) {
    let mut tasks = JoinSet::new();
    for member in list {
        let mut globals = globals.clone();
        globals.command_timeout = globals.command_timeout.min(MEMBER_TIMEOUT);
        tasks.spawn(async move {
            let reported = member_status(&member, &globals).await;
            (member, reported)
        });
    }
    let mut members = Vec::new();
    let mut statuses = Vec::new();
    for (member, reported) in tasks.join_all().await {
        if let Ok(Some(status)) = &reported {
            statuses.push(status.clone());
        }
        members.push(Member {
            id: member.id,
            name: member.name,
            endpoint: member.client_ur_ls.join(","),
            learner: member.is_learner,
            reported: reported.map(|status| status.map(MemberStatus::from).unwrap_or_default()),
        });
    }
    members.sort_by(|a, b| {
        (a.name.is_empty(), &a.name, a.id).cmp(&(b.name.is_empty(), &b.name, b.id))
    });
    (members, statuses)
}

async fn member_status(
    member: &Listed,
    globals: &Globals,
) -> Result<Option<StatusResponse>, String> {
    match find_endpoint(&member.client_ur_ls, member.id, globals).await {
        Ok((_, status)) => Ok(Some(status)),
        Err(failure) if failure.is(EtcdError::PermissionDenied) => Ok(None),
        Err(failure) => Err(failure.one_line()),
    }
}

/// Finds a working endpoint for member `id` and returns it with the member's status. Tries the configured endpoints
/// first, because advertised URLs (container names, for example) may be unreachable or lead to another member from
/// here.
///
/// # Errors
/// The member has never started and has no URLs, or the error of its last advertised URL.
pub async fn find_endpoint(
    advertised: &[String],
    id: u64,
    globals: &Globals,
) -> Result<(String, StatusResponse), Failure> {
    let mut last = Failure::error("it has never started");
    if advertised.is_empty() {
        return Err(last);
    }
    let is_member = |status: &StatusResponse| {
        let header = status.header.as_ref();
        header.is_some_and(|header| header.member_id == id)
    };
    let configured = globals.endpoints.iter();
    for endpoint in configured.filter(|configured| !advertised.contains(configured)) {
        if let Some(status) = status(endpoint, globals).await.ok().filter(is_member) {
            return Ok((endpoint.clone(), status));
        }
    }
    for endpoint in advertised {
        match status(endpoint, globals).await {
            Ok(status) if is_member(&status) => return Ok((endpoint.clone(), status)),
            Ok(_) => last = Failure::error(format!("another member answers at {endpoint}")),
            Err(failure) => last = failure,
        }
    }
    Err(last)
}

/// The status of the member that `endpoint` leads to.
pub async fn status(endpoint: &str, globals: &Globals) -> Result<StatusResponse, Failure> {
    let connection = to_endpoints(&[endpoint.to_owned()], globals).await?;
    let mut client = MaintenanceClient::new(connection);
    with_timeout(globals, client.status(StatusRequest {})).await
}
