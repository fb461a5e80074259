//! Collects the data for `muster status`: members and their status, alarms, leases and the compacted revision. If a
//! query fails, its error is shown in place of the value.

use bytes::Bytes;
use catalog::fleet::Vote;
use store_client::majority::runs_on;
use store_proto::error::EtcdError;
use store_proto::etcdserverpb::alarm_request::AlarmAction;
use store_proto::etcdserverpb::cluster_client::ClusterClient;
use store_proto::etcdserverpb::kv_client::KvClient;
use store_proto::etcdserverpb::lease_client::LeaseClient;
use store_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use store_proto::etcdserverpb::watch_client::WatchClient;
use store_proto::etcdserverpb::watch_request::RequestUnion;
use store_proto::etcdserverpb::{
    AlarmRequest, AlarmType, LeaseLeasesRequest, LeaseTimeToLiveRequest, MemberListRequest,
    MemberListResponse, RangeRequest, ResponseHeader, StatusRequest, WatchCreateRequest,
    WatchRequest,
};
use tokio::task::JoinSet;
use tokio_stream::StreamExt as _;
use verdict::hosts::Fleet;

use super::fleet::{self, Store};
use super::status::{ClusterStatus, Lease, Leases};
use crate::doctor::certificates::expiring;
use store_ctl::connect::{Connection, RESPONSE_BYTES_MAX, connect, with_timeout};
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;
use store_ctl::members::{MEMBER_TIMEOUT, Member, MemberStatus, members};

/// 1,000 leases at one request each take about a second. That is a tenth of a large cluster's leases; the output then
/// states how many were checked.
const LEASES_MAX: usize = 1_000;
/// 16 concurrent requests: negligible for the store, and much faster than one at a time.
const CONCURRENT_REQUESTS: usize = 16;
/// An unused key, read only to find out how far back the history goes.
const PROBE_KEY: Bytes = Bytes::from_static(b"\0muster status");

/// Collects the cluster status. Fails only if the member list is unavailable.
pub(crate) async fn cluster_status(globals: &Globals) -> Result<ClusterStatus, Failure> {
    let connection = connect(globals).await?;
    let mut client = ClusterClient::new(connection.clone());
    let local = match fleet::identify(&connection, globals).await? {
        Store::Fleet(fleet, list) => {
            return Ok(Box::pin(of_fleet(fleet, &list, &connection, globals)).await);
        }
        Store::Cluster(list) => list,
    };
    // Without a leader, fall back to the contacted member's local list.
    let linearizable = client.member_list(MemberListRequest { linearizable: true });
    let list = with_timeout(globals, linearizable).await.unwrap_or(local);
    let (members, statuses) = members(list.members.clone(), globals).await;
    let answers = |id| {
        members
            .iter()
            .any(|one| one.id == id && one.reported.is_ok())
    };
    let answering = list.members.iter().filter(|member| answers(member.id));
    let urls = Vec::from_iter(answering.flat_map(|member| member.client_ur_ls.clone()));
    let certificates = Box::pin(expiring(urls, globals)).await;
    let freshest = statuses
        .iter()
        .max_by_key(|status| (status.raft_term, status.header.unwrap_or_default().revision));
    let is_denied = statuses.is_empty() && members.iter().any(|member| member.reported.is_ok());
    let confirmed = if is_denied {
        confirmed_header(&connection, globals).await
    } else {
        None
    };
    let header = freshest.and_then(|status| status.header).or(confirmed);
    let header = header.unwrap_or_default();
    let leader = freshest.map_or(0, |status| status.leader);
    Ok(ClusterStatus {
        cluster: list.header.unwrap_or_default().cluster_id,
        revision: header.revision,
        term: freshest.map_or(header.raft_term, |status| status.raft_term),
        leader,
        has_unknown_leader: confirmed.is_some(),
        compacted: compacted_revision(&connection, globals).await,
        members,
        certificates: certificates.into_iter().map(|one| one.text).collect(),
        alarms: alarms(&connection, globals)
            .await
            .map_err(|failure| failure.to_string()),
        leases: match leader {
            0 if confirmed.is_none() => Err("no leader".to_owned()),
            _ => leases(&connection, globals)
                .await
                .map_err(|failure| failure.to_string()),
        },
        fleet: None,
    })
}

/// The header of a read that a leader has confirmed. It is empty if this user may not read the key; the store checks that only
/// after the confirmation.
async fn confirmed_header(connection: &Connection, globals: &Globals) -> Option<ResponseHeader> {
    let read = RangeRequest {
        key: catalog::agent::PREFIX.into(),
        ..RangeRequest::default()
    };
    match with_timeout(globals, KvClient::new(connection.clone()).range(read)).await {
        Ok(response) => response.header,
        Err(failure) => failure
            .is(EtcdError::PermissionDenied)
            .then(ResponseHeader::default),
    }
}

/// Only the contacted member can be asked. The others are known from the table of hosts and from their ports.
async fn of_fleet(
    fleet: Fleet,
    list: &MemberListResponse,
    connection: &Connection,
    globals: &Globals,
) -> ClusterStatus {
    let mut client = MaintenanceClient::new(connection.clone());
    let status = with_timeout(globals, client.status(StatusRequest {})).await;
    let status = status.unwrap_or_default();
    let contacted = status.header.map(|header| header.member_id);
    let row_of = |member| {
        let mut rows = fleet.rows.iter();
        rows.find(|row| runs_on(member, &row.host.id))
    };
    let (mut members, mut leader) = (Vec::new(), status.leader);
    for member in &list.members {
        let row = row_of(member);
        if leader == 0 && row.is_some_and(|row| row.vote() == Vote::Leader) {
            leader = member.id;
        }
        let reported = match row {
            _ if contacted == Some(member.id) => Ok(MemberStatus::from(status.clone())),
            Some(row) if fleet.answers(row) => Ok(MemberStatus::default()),
            Some(row) => Err(row.problem().unwrap_or_else(|| "silent".to_owned())),
            None => Err("its host is not in the fleet".to_owned()),
        };
        members.push(Member {
            id: member.id,
            name: row.map_or(&member.name, |row| &row.host.name).clone(),
            endpoint: row.map_or_else(
                || member.client_ur_ls.join(","),
                |row| row.host.socket().to_string(),
            ),
            learner: member.is_learner,
            reported,
        });
    }
    members.sort_by(|one, other| one.name.cmp(&other.name));
    let mut all = ClusterStatus {
        cluster: list.header.or(status.header).unwrap_or_default().cluster_id,
        revision: fleet.revision,
        term: status.raft_term,
        leader: 0,
        has_unknown_leader: false,
        compacted: Err("no leader".to_owned()),
        members,
        certificates: Vec::new(),
        alarms: Err("no leader".to_owned()),
        leases: Err("no leader".to_owned()),
        fleet: None,
    };
    if fleet.is_current {
        all.leader = leader;
        all.compacted = compacted_revision(connection, globals).await;
        let text = |failure: Failure| failure.to_string();
        all.alarms = alarms(connection, globals).await.map_err(text);
        all.leases = leases(connection, globals).await.map_err(text);
    }
    all.fleet = Some(fleet);
    all
}

async fn alarms(connection: &Connection, globals: &Globals) -> Result<Vec<(String, u64)>, Failure> {
    let mut client = MaintenanceClient::new(connection.clone());
    let request = AlarmRequest {
        action: AlarmAction::Get.into(),
        ..AlarmRequest::default()
    };
    let response = with_timeout(globals, client.alarm(request)).await?;
    let name = |kind| AlarmType::try_from(kind).map_or("UNKNOWN", |kind| kind.as_str_name());
    let alarms = response.alarms.iter();
    Ok(alarms
        .map(|alarm| (name(alarm.alarm).to_owned(), alarm.member_id))
        .collect())
}

async fn leases(connection: &Connection, globals: &Globals) -> Result<Leases, Failure> {
    let mut client =
        LeaseClient::new(connection.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let all = with_timeout(globals, client.lease_leases(LeaseLeasesRequest {})).await?;
    let count = all.leases.len();
    let mut ids = all
        .leases
        .into_iter()
        .map(|lease| lease.id)
        .take(LEASES_MAX);
    let mut found = Leases {
        count,
        queried: count.min(LEASES_MAX),
        expiring: Vec::new(),
    };
    let mut tasks = JoinSet::new();
    loop {
        while tasks.len() < CONCURRENT_REQUESTS
            && let Some(id) = ids.next()
        {
            let (mut client, globals) = (client.clone(), globals.clone());
            tasks.spawn(async move {
                let request = LeaseTimeToLiveRequest { id, keys: true };
                with_timeout(&globals, client.lease_time_to_live(request)).await
            });
        }
        let Some(response) = tasks.join_next().await else {
            break;
        };
        let lease = response.map_err(|cause| Failure::error(cause.to_string()))??;
        // A lease that has expired since the listing has a TTL of -1.
        if lease.ttl >= 0 && lease.ttl < lease.granted_ttl / 2 {
            let key = lease.keys.first();
            found.expiring.push(Lease {
                id: lease.id,
                left: lease.ttl,
                granted: lease.granted_ttl,
                keys: lease.keys.len(),
                key: key.map_or_else(String::new, |key| String::from_utf8_lossy(key).into_owned()),
            });
        }
    }
    found.expiring.sort_by_key(|lease| (lease.left, lease.id));
    Ok(found)
}

/// Returns the last revision removed by compaction. No RPC reports it, but a watch from a compacted revision is
/// cancelled with the compact revision.
async fn compacted_revision(connection: &Connection, globals: &Globals) -> Result<i64, String> {
    let read = RangeRequest {
        key: PROBE_KEY,
        revision: 1,
        count_only: true,
        ..RangeRequest::default()
    };
    match with_timeout(globals, KvClient::new(connection.clone()).range(read)).await {
        Ok(_) => return Ok(0),
        Err(failure) if failure.is(EtcdError::Compacted) => {}
        // etcd returns this if nothing has been written yet.
        Err(failure) if failure.is(EtcdError::FutureRevision) => return Ok(0),
        Err(failure) => return Err(failure.to_string()),
    }
    let create = WatchCreateRequest {
        key: PROBE_KEY,
        start_revision: 1,
        ..WatchCreateRequest::default()
    };
    let request = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    // Keep the request stream open: closing it would end the watch.
    let requests = tokio_stream::once(request).chain(tokio_stream::pending());
    let call = async {
        let mut client = WatchClient::new(connection.clone());
        let mut responses = client.watch(requests).await?.into_inner();
        while let Some(response) = responses.message().await? {
            if response.canceled {
                return match response.compact_revision {
                    0 => Err(Failure::error(response.cancel_reason)),
                    revision => Ok(revision - 1),
                };
            }
        }
        Err(Failure::error("the store closed the watch stream"))
    };
    // Safe to cancel: it only reads.
    match tokio::time::timeout(globals.command_timeout.min(MEMBER_TIMEOUT), call).await {
        Ok(response) => response.map_err(|failure| failure.to_string()),
        Err(_) => Err("request timed out".to_owned()),
    }
}
