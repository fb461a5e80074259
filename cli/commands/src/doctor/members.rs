//! Member checks: reachability, leadership, lag, versions, quota use, history and open files.
//! Data collection is separate from evaluation, so `upgrade.rs` can reuse it.

use std::time::{Duration, Instant};

use store_client::majority::runs_on;
use store_proto::error::EtcdError;
use store_proto::etcdserverpb::kv_client::KvClient;
use store_proto::etcdserverpb::{Member, RangeRequest, StatusResponse};
use verdict::Finding;
use verdict::hosts::Fleet;
use verdict::hosts::findings::release;

use super::finding::{LOAD, bytes};
use super::page::{self, Page};
use store_ctl::connect::{to_endpoints, with_timeout};
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;
use store_ctl::members::{find_endpoint, status};

const CHECK: &str = "member";

/// 1000 entries: even a busy follower does not lag this far for long.
const LAG_MAX: u64 = 1000;
/// Half the shortest usual election timeout. A slower read indicates a problem.
const READ_SLOW: Duration = Duration::from_millis(500);
/// Warning threshold in percent of the quota. The store uses the same one.
const QUOTA_WARNING: u64 = 80;
/// Above this percentage a burst of writes raises the NOSPACE alarm.
const QUOTA_ERROR: u64 = 95;
/// 64 MiB: several times the memory that the rest of a small host takes.
const HISTORY_LARGE: u64 = 64 << 20;
/// Warning threshold in percent of the open file limit.
const FILES_WARNING: f64 = 80.0;
/// 4096: a lower limit is a shell default and too low for a server, which needs one descriptor per client.
const FILES_MIN: f64 = 4096.0;

/// The data collected from one member.
#[derive(Clone, Debug)]
pub(crate) struct MemberProbe {
    /// Its name, or its id if it has none.
    pub(crate) name: String,
    pub(crate) endpoint: String,
    /// ID from the member list.
    pub(crate) id: u64,
    pub(crate) learner: bool,
    pub(crate) status: Result<StatusResponse, String>,
    /// Whether the member answers, but gives its status only to root, as etcd 3.6.0 to 3.6.11 do.
    pub(crate) is_status_denied: bool,
    /// Latency of a linearizable read.
    pub(crate) read: Result<Duration, String>,
    /// `None` if the endpoint does not serve `/metrics`.
    pub(crate) metrics: Option<Page>,
}

impl MemberProbe {
    fn answers(&self) -> bool {
        self.status.is_ok() || self.is_status_denied
    }
}

pub(crate) async fn probe(member: Member, globals: Globals) -> MemberProbe {
    let name = match member.name.is_empty() {
        true => format!("{:x}", member.id),
        false => member.name,
    };
    let mut examined = MemberProbe {
        name,
        endpoint: member.client_ur_ls.first().cloned().unwrap_or_default(),
        id: member.id,
        learner: member.is_learner,
        status: Err(String::new()),
        is_status_denied: false,
        read: Err(String::new()),
        metrics: None,
    };
    match find_endpoint(&member.client_ur_ls, member.id, &globals).await {
        Ok((endpoint, status)) => (examined.endpoint, examined.status) = (endpoint, Ok(status)),
        Err(failure) => {
            examined.is_status_denied = failure.is(EtcdError::PermissionDenied);
            examined.status = Err(failure.one_line());
        }
    }
    if examined.answers() {
        let endpoint = &examined.endpoint;
        examined.read = read(endpoint, &globals)
            .await
            .map_err(|failure| failure.one_line());
        examined.metrics = page::get(endpoint, "/metrics", &globals).await.ok();
    }
    examined
}

/// Queries the member that the first working endpoint leads to. In a fleet, no other one takes this host's clients.
pub(super) async fn probe_contacted(
    fleet: &Fleet,
    listed: &[Member],
    globals: &Globals,
) -> Option<MemberProbe> {
    for endpoint in &globals.endpoints {
        let Ok(status) = status(endpoint, globals).await else {
            continue;
        };
        let id = status.header?.member_id;
        let member = listed.iter().find(|member| member.id == id)?;
        let row = fleet.rows.iter().find(|row| runs_on(member, &row.host.id));
        let read = match fleet.is_current {
            true => read(endpoint, globals)
                .await
                .map_err(|failure| failure.one_line()),
            false => Err("no majority".to_owned()),
        };
        return Some(MemberProbe {
            name: row.map_or(&member.name, |row| &row.host.name).clone(),
            endpoint: endpoint.clone(),
            id,
            learner: member.is_learner,
            status: Ok(status),
            is_status_denied: false,
            read,
            metrics: page::get(endpoint, "/metrics", globals).await.ok(),
        });
    }
    None
}

/// The checks that need no other member.
pub(super) fn evaluate_alone(member: &MemberProbe, has_majority: bool) -> Vec<Finding> {
    let mut found = Vec::new();
    if has_majority {
        found = health_findings(std::slice::from_ref(member));
    }
    found.extend(quota(member));
    found.extend(history(member));
    found.push(files(member));
    found
}

async fn read(endpoint: &str, globals: &Globals) -> Result<Duration, Failure> {
    let connection = to_endpoints(&[endpoint.to_owned()], globals).await?;
    let request = RangeRequest {
        key: "health".into(),
        ..RangeRequest::default()
    };
    let started = Instant::now();
    match with_timeout(globals, KvClient::new(connection).range(request)).await {
        // The store confirms the read with a quorum before it checks permissions.
        Err(failure) if failure.is(EtcdError::PermissionDenied) => Ok(started.elapsed()),
        Err(failure) => Err(failure),
        Ok(_) => Ok(started.elapsed()),
    }
}

/// Runs all member checks.
pub(crate) fn evaluate(all: &[MemberProbe]) -> Vec<Finding> {
    let mut found = health_findings(all);
    found.push(quorum(all));
    found.push(versions(all));
    found.extend(all.iter().filter_map(quota));
    found.extend(all.iter().find_map(history));
    found.extend(all.iter().map(files));
    found
}

/// Checks that each member responds and keeps up.
pub(crate) fn health_findings(all: &[MemberProbe]) -> Vec<Finding> {
    let highest_index = all.iter().flat_map(|member| &member.status);
    let highest_index = highest_index
        .map(|status| status.raft_index)
        .max()
        .unwrap_or(0);
    all.iter()
        .map(|member| evaluate_member(member, highest_index))
        .collect()
}

fn evaluate_member(member: &MemberProbe, highest_index: u64) -> Finding {
    let status = match &member.status {
        Ok(status) => status,
        Err(_) if member.is_status_denied => {
            let name = format!("{} at {}", member.name, member.endpoint);
            return failed_read(member, &name).unwrap_or_else(|| {
                Finding::skipped(CHECK, format!("{name}: this user may not read its status"))
            });
        }
        Err(reason) => {
            return Finding::error(
                CHECK,
                format!("{} at {}: {reason}", member.name, member.endpoint),
                "start it or check its log; if it is permanently gone, run `muster ctl member remove`",
            ).about(CHECK, &member.name);
        }
    };
    let role = match (member.learner, status.leader == member.id) {
        (true, _) => "learner",
        (_, true) => "leader",
        _ => "follower",
    };
    let mut detail = format!(
        "{} at {}: {role}, {}",
        member.name, member.endpoint, status.version
    );
    if let Some(finding) = failed_read(member, &detail) {
        return finding;
    }
    if let Ok(took) = &member.read {
        detail.push_str(&format!(
            ", a read takes {:.1} ms",
            took.as_secs_f64() * 1e3
        ));
    }
    if !status.errors.is_empty() {
        let advice = if status.errors.iter().any(|error| error == super::DISK_FULL) {
            super::DISK_FULL_ADVICE
        } else if status.errors.iter().any(|error| error == "catching up") {
            "wait until it has received the data; its log says whom it is waiting for"
        } else {
            "run `muster ctl alarm list` and see the manual for each alarm"
        };
        return Finding::error(
            CHECK,
            format!("{detail}; {}", status.errors.join("; ")),
            advice,
        )
        .about(CHECK, &member.name);
    }
    let lag = highest_index.saturating_sub(status.raft_applied_index);
    if lag > LAG_MAX {
        let advice = "it is catching up, or its machine is too slow: check again in a minute";
        return Finding::warning(CHECK, format!("{detail}, {lag} entries behind"), advice)
            .about(CHECK, &member.name);
    }
    if member.read.as_ref().is_ok_and(|took| *took > READ_SLOW) {
        let advice = "check its disk, its CPU and the network between the members";
        return Finding::warning(CHECK, detail, advice)
            .about(LOAD, format!("reads of {}", member.name));
    }
    Finding::ok(CHECK, detail)
}

/// `detail` describes the member.
fn failed_read(member: &MemberProbe, detail: &str) -> Option<Finding> {
    // Learners always reject linearizable reads.
    let reason = member.read.as_ref().err().filter(|_| !member.learner)?;
    let text = format!("{detail}, a read fails: {reason}");
    let advice = "reads need a majority of the members: check the others";
    Some(Finding::error(CHECK, text, advice).about(CHECK, &member.name))
}

/// Checks that there is a leader and that the cluster can tolerate a failure.
fn quorum(all: &[MemberProbe]) -> Finding {
    const CHECK: &str = "quorum";
    let voters = all.iter().filter(|member| !member.learner).count();
    let healthy = all
        .iter()
        .filter(|member| !member.learner && member.answers())
        .count();
    let needed = voters / 2 + 1;
    let verb = if needed == 1 { "is" } else { "are" };
    let detail = format!("{healthy} of {voters} voters answer, {needed} {verb} needed");
    let leaders: std::collections::BTreeSet<u64> = all
        .iter()
        .filter_map(|member| member.status.as_ref().ok().map(|status| status.leader))
        .collect();
    // Only a leader can confirm a read.
    let has_leader = leaders.iter().any(|leader| *leader != 0)
        || all
            .iter()
            .any(|member| member.is_status_denied && member.read.is_ok());
    if healthy < needed || !has_leader {
        return Finding::error(
            CHECK,
            format!("{detail}; there is no leader"),
            "start the other members",
        )
        .about("no-leader", "");
    }
    if leaders.len() > 1 {
        let advice =
            "a member is partitioned, or an election is in progress: check again in a minute";
        return Finding::warning(
            CHECK,
            format!("{detail}; members report different leaders"),
            advice,
        )
        .about("several-leaders", "");
    }
    if healthy == needed && voters > 1 {
        let advice =
            "one more failure stops all writes: restore the missing members, or add a member";
        return Finding::warning(CHECK, detail, advice);
    }
    if voters.is_multiple_of(2) {
        let advice = "use an odd number of voters: the extra voter adds no fault tolerance";
        return Finding::warning(CHECK, detail, advice).about("even-voters", "");
    }
    Finding::ok(CHECK, detail)
}

fn versions(all: &[MemberProbe]) -> Finding {
    const CHECK: &str = "version";
    let distinct: std::collections::BTreeSet<&str> = all
        .iter()
        .filter_map(|member| {
            member
                .status
                .as_ref()
                .ok()
                .map(|status| status.version.as_str())
        })
        .collect();
    let list = distinct.iter().copied().collect::<Vec<_>>().join(", ");
    let releases: std::collections::BTreeSet<(u64, u64)> =
        distinct.iter().map(|version| release(version)).collect();
    let first = releases.first().copied().unwrap_or_default();
    let last = releases.last().copied().unwrap_or_default();
    if distinct.is_empty() && all.iter().any(|member| member.is_status_denied) {
        Finding::skipped(CHECK, "this user may not read the members' status")
    } else if distinct.len() <= 1 {
        Finding::ok(CHECK, format!("all members: {list}"))
    } else if first.0 != last.0 || last.1 - first.1 > 1 {
        let advice = "members may be at most one minor version apart: upgrade the oldest";
        Finding::error(CHECK, list, advice)
    } else {
        let advice = "finish the upgrade: new features stay off until all members have them";
        Finding::warning(CHECK, list, advice)
    }
}

fn quota(member: &MemberProbe) -> Option<Finding> {
    const CHECK: &str = "quota";
    let status = member.status.as_ref().ok()?;
    let size = u64::try_from(status.db_size).unwrap_or(0);
    let reported = u64::try_from(status.db_size_quota)
        .ok()
        .filter(|reported| *reported > 0);
    let from_metrics = || {
        let text = &member.metrics.as_ref()?.text;
        page::number(text, "etcd_server_quota_backend_bytes").map(|quota| quota as u64)
    };
    let Some(limit) = reported.or_else(from_metrics).filter(|limit| *limit > 0) else {
        let detail = format!("{}: {} used, quota not reported", member.name, bytes(size));
        return Some(Finding::skipped(CHECK, detail));
    };
    let percent = u64::try_from(u128::from(size) * 100 / u128::from(limit)).unwrap_or(u64::MAX);
    let (size, limit) = (bytes(size), bytes(limit));
    let detail = format!("{}: {size} of {limit} ({percent} %)", member.name);
    const ADVICE: &str = "delete unneeded keys, compact (`muster ctl compaction`), defragment (etcd only), or raise \
                          --quota-backend-bytes; the prefixes below show what uses the space";
    Some(if percent >= QUOTA_ERROR {
        Finding::error(CHECK, detail, ADVICE).about(CHECK, &member.name)
    } else if percent >= QUOTA_WARNING {
        Finding::warning(CHECK, detail, ADVICE).about(CHECK, &member.name)
    } else {
        Finding::ok(CHECK, detail)
    })
}

/// Only a note, because a long history may be intended. In etcd, the same difference of sizes is free space in its file.
fn history(member: &MemberProbe) -> Option<Finding> {
    let status = member.status.as_ref().ok()?;
    let is_muster = member.metrics.as_ref()?.text.contains("muster_source_info");
    let size = u64::try_from(status.db_size.saturating_sub(status.db_size_in_use)).ok()?;
    (is_muster && size >= HISTORY_LARGE).then(|| {
        let text = format!(
            "old values take {} in memory and in each backup; to keep less, start each member with \
             --auto-compaction-retention 1h",
            bytes(size)
        );
        Finding::note("history", text)
    })
}

fn files(member: &MemberProbe) -> Finding {
    const CHECK: &str = "files";
    let text = member
        .metrics
        .as_ref()
        .map_or("", |page| page.text.as_str());
    let numbers = ["process_open_fds", "process_max_fds"].map(|name| page::number(text, name));
    let [Some(open), Some(max)] = numbers else {
        let detail = format!(
            "{}: unknown (no /metrics at {})",
            member.name, member.endpoint
        );
        return Finding::skipped(CHECK, detail);
    };
    let detail = format!("{}: {open} open, limit {max}", member.name);
    const ADVICE: &str = "each client needs a file descriptor: raise the limit (LimitNOFILE= in the unit, ulimit -n)";
    if max < FILES_MIN || open * 100.0 > max * FILES_WARNING {
        Finding::warning(CHECK, detail, ADVICE).about(CHECK, &member.name)
    } else {
        Finding::ok(CHECK, detail)
    }
}

#[cfg(test)]
pub(crate) mod tests;
