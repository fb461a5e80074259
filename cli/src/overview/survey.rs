//! Collects the data for `muster status`: members and their status, alarms, leases and the compacted revision. If a
//! query fails, its error is shown in place of the value.

use bytes::Bytes;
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
    RangeRequest, WatchCreateRequest, WatchRequest,
};
use tokio::task::JoinSet;
use tokio_stream::StreamExt as _;

use super::status::{ClusterStatus, Lease, Leases};
use crate::doctor::certificates::expiring;
use store_ctl::connect::{Connection, RESPONSE_BYTES_MAX, connect, with_timeout};
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;
use store_ctl::members::{MEMBER_TIMEOUT, members};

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
    // Without a leader, fall back to the contacted member's local list.
    let linearizable = client.member_list(MemberListRequest { linearizable: true });
    let list = match with_timeout(globals, linearizable).await {
        Ok(list) => list,
        Err(_) => {
            let local = MemberListRequest {
                linearizable: false,
            };
            with_timeout(globals, client.member_list(local)).await?
        }
    };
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
    let header = freshest
        .and_then(|status| status.header)
        .unwrap_or_default();
    let leader = freshest.map_or(0, |status| status.leader);
    Ok(ClusterStatus {
        cluster: list.header.unwrap_or_default().cluster_id,
        revision: header.revision,
        term: freshest.map_or(0, |status| status.raft_term),
        leader,
        compacted: compacted_revision(&connection, globals).await,
        members,
        certificates: certificates.into_iter().map(|one| one.detail).collect(),
        alarms: alarms(&connection, globals)
            .await
            .map_err(|failure| failure.to_string()),
        leases: match leader {
            0 => Err("no leader".to_owned()),
            _ => leases(&connection, globals)
                .await
                .map_err(|failure| failure.to_string()),
        },
    })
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
