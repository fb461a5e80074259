//! The `Maintenance` service: alarms, status, hashes and leader transfer.
//! Snapshots are in `snapshot.rs`, downgrades in `downgrade.rs`.

use std::sync::Arc;
use std::time::Instant;

use prost::Message as _;
use store_machine::alarm::{Alarm, AlarmKind};
use store_machine::auth::Need;
use store_machine::command::Command;
use store_machine::reply::Reply;
use store_machine::revision::Revision;
use store_proto::etcdserverpb as pb;
use tonic::Status;

use super::errors::{ApiError, status};
use super::{kv, translate};
use crate::clients::api::Api;
use crate::clients::call::Call;
use crate::process::version;

/// Among a status response's errors while the member's disk is full. `muster status` and `muster doctor` look for it.
pub(crate) const DISK_FULL: &str = "disk full";

/// Among a status response's errors until the member serves clients. `muster doctor` looks for it.
pub(crate) const CATCHING_UP: &str = "catching up";

pub(crate) async fn alarm(
    call: Call,
    request: pb::AlarmRequest,
) -> Result<pb::AlarmResponse, Status> {
    use pb::alarm_request::AlarmAction;
    let bytes = request.encoded_len();
    let member = request.member_id;
    // Alarm types of later versions cannot be raised here, so treat them as NONE.
    let kind = match pb::AlarmType::try_from(request.alarm) {
        Ok(pb::AlarmType::Nospace) => Some(AlarmKind::NoSpace),
        Ok(pb::AlarmType::Corrupt) => Some(AlarmKind::Corrupt),
        Ok(pb::AlarmType::None) | Err(_) => None,
    };
    let action = AlarmAction::try_from(request.action).unwrap_or(AlarmAction::Get);
    if action != AlarmAction::Get {
        call.require(&Need::Root)?;
    }
    let command = match (action, kind) {
        (AlarmAction::Activate, Some(kind)) => Command::AlarmRaise { member, kind },
        (AlarmAction::Deactivate, Some(kind)) => Command::AlarmClear { member, kind },
        (AlarmAction::Get, _) => return active_alarms(&call, member, kind).await,
        // Activating or deactivating NONE returns an empty list.
        (AlarmAction::Activate | AlarmAction::Deactivate, None) => {
            let mut response = active_alarms(&call, member, kind).await?;
            response.alarms.clear();
            return Ok(response);
        }
    };
    let reply = kv::propose(&call, bytes, command).await?;
    match reply.body {
        Reply::Alarm(alarms) => Ok(pb::AlarmResponse {
            header: Some(translate::header(reply.header)),
            alarms: alarms.into_iter().map(alarm_member).collect(),
        }),
        other => Err(kv::mismatch("alarm", &other)),
    }
}

/// Lists active alarms. `member == 0` matches all members, and `kind == None` all kinds.
async fn active_alarms(
    api: &Api,
    member: u64,
    kind: Option<AlarmKind>,
) -> Result<pb::AlarmResponse, Status> {
    let response = api.handle.status().await.map_err(status)?;
    let matches = |alarm: &Alarm| {
        (member == 0 || alarm.member == member) && kind.is_none_or(|kind| alarm.kind == kind)
    };
    let alarms = response.body.alarms.into_iter().filter(matches);
    Ok(pb::AlarmResponse {
        header: Some(translate::header(response.header)),
        alarms: alarms.map(alarm_member).collect(),
    })
}

fn alarm_member(alarm: Alarm) -> pb::AlarmMember {
    pb::AlarmMember {
        member_id: alarm.member,
        alarm: match alarm.kind {
            AlarmKind::NoSpace => pb::AlarmType::Nospace,
            AlarmKind::Corrupt => pb::AlarmType::Corrupt,
        }
        .into(),
    }
}

/// etcd's display name of an alarm.
pub(crate) const fn alarm_name(kind: AlarmKind) -> &'static str {
    match kind {
        AlarmKind::NoSpace => "NOSPACE",
        AlarmKind::Corrupt => "CORRUPT",
    }
}

/// Minimum reported size: one page, since even an empty store holds the membership and log position. JSON would omit a
/// size of 0, and scripts expect the field.
const STORE_BYTES_MIN: u64 = 4096;

/// Replaces the hash 0 of an empty store, which JSON would omit.
const fn nonzero_hash(hash: u32) -> u32 {
    if hash == 0 { u32::MAX } else { hash }
}

pub(crate) async fn member_status(
    api: Arc<Api>,
    _request: pb::StatusRequest,
) -> Result<pb::StatusResponse, Status> {
    let response = api.handle.status().await.map_err(status)?;
    let report = response.body;
    let mut errors = Vec::new();
    if report.leader == 0 {
        errors.push(ApiError::NoLeader.text().to_owned());
    }
    if !api.handle.has_caught_up() {
        errors.push(CATCHING_UP.to_owned());
    }
    if report.disk_full {
        errors.push(DISK_FULL.to_owned());
    }
    for alarm in &report.alarms {
        let kind = alarm_name(alarm.kind);
        errors.push(format!("memberID:{} alarm:{kind} ", alarm.member));
    }
    Ok(pb::StatusResponse {
        header: Some(translate::header(response.header)),
        version: version::ETCD_VERSION.to_owned(),
        db_size: bytes(report.size_bytes.max(STORE_BYTES_MIN)),
        leader: report.leader,
        raft_index: report.raft_index,
        raft_term: response.header.term,
        raft_applied_index: report.applied_index,
        errors,
        db_size_in_use: bytes(report.size_in_use_bytes.max(STORE_BYTES_MIN)),
        is_learner: report.learner,
        storage_version: version::STORAGE_VERSION.to_owned(),
        db_size_quota: bytes(report.quota_bytes),
        downgrade_info: Some(pb::DowngradeInfo::default()),
    })
}

/// Converts a size for the wire. A disabled quota becomes `i64::MAX`.
fn bytes(size: u64) -> i64 {
    i64::try_from(size).unwrap_or(i64::MAX)
}

/// Transfers leadership. The response has no header, as in etcd.
pub(crate) async fn move_leader(
    api: Arc<Api>,
    request: pb::MoveLeaderRequest,
) -> Result<pb::MoveLeaderResponse, Status> {
    let moved = api.handle.transfer_leadership(Some(request.target_id));
    moved.await.map_err(status)?;
    Ok(pb::MoveLeaderResponse { header: None })
}

/// Succeeds immediately, for tools that defragment on a schedule. There is nothing to do: the state is in memory and
/// the log is purged by segment. The response has no header, as in etcd.
pub(crate) async fn defragment(
    _api: Arc<Api>,
    _request: pb::DefragmentRequest,
) -> Result<pb::DefragmentResponse, Status> {
    Ok(pb::DefragmentResponse { header: None })
}

/// Returns the hash of the whole store, which here covers all key-value pairs.
pub(crate) async fn hash(
    api: Arc<Api>,
    _request: pb::HashRequest,
) -> Result<pb::HashResponse, Status> {
    let started = Instant::now();
    let response = api.handle.hash_kv(Revision(0)).await.map_err(status)?;
    api.call_stats.hash.observe(started.elapsed());
    let (hash, _, _) = response.body;
    Ok(pb::HashResponse {
        header: Some(translate::header(response.header)),
        hash: nonzero_hash(hash),
    })
}

pub(crate) async fn hash_kv(
    api: Arc<Api>,
    request: pb::HashKvRequest,
) -> Result<pb::HashKvResponse, Status> {
    let revision = Revision(request.revision);
    let started = Instant::now();
    let response = api.handle.hash_kv(revision).await.map_err(status)?;
    api.call_stats.hash_kv.observe(started.elapsed());
    let (hash, compacted, hashed) = response.body;
    Ok(pb::HashKvResponse {
        header: Some(translate::header(response.header)),
        hash: nonzero_hash(hash),
        // etcd reports -1 before the first compaction.
        compact_revision: if compacted.0 == 0 { -1 } else { compacted.0 },
        hash_revision: hashed.0,
    })
}
