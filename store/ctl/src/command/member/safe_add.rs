//! `member add --safe`: the new member starts as a learner, is promoted once it has caught up, and is removed if it
//! does not respond. Each change of stage is printed to stderr.

use std::net::IpAddr;
use std::time::Duration;

use store_proto::error::EtcdError;
use store_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use store_proto::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberPromoteRequest,
    MemberPromoteResponse, MemberRemoveRequest, StatusRequest,
};
use tokio::time::Instant;
use tonic::{Code, Status};
use transport::dial::{Destination, Target};

use super::super::with_timeout;
use super::client;
use crate::connect::to_endpoints;
use crate::failure::Failure;
use crate::flags::Globals;

/// Poll interval: responsive for the user, and little load for the cluster.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Timeout of a status request to the new member. Short, because the request is repeated.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// Three times the 5 s for which a cluster refuses additions after the previous member has connected.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(15);

/// Progress of the new member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// It has not published its name to the cluster yet.
    Unstarted,
    /// It has started and applied the log up to this index; `None` if it does not respond.
    Learning(Option<u64>),
    /// It has caught up, but too few other members are available for the promotion.
    Ready,
}

/// Adds the learner. Retries while the cluster is unhealthy, so that members can be added one right after the other.
pub(super) async fn add_learner(
    globals: &Globals,
    request: MemberAddRequest,
) -> Result<MemberAddResponse, Failure> {
    let deadline = Instant::now() + HEALTHY_TIMEOUT;
    let mut client = client(globals).await?;
    let added = loop {
        match with_timeout(globals, client.member_add(request.clone())).await {
            Err(failure) if failure.is(EtcdError::Unhealthy) && Instant::now() < deadline => {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            added => break added?,
        }
    };
    if let Some(member) = unreachable_from(&request.peer_ur_ls, &added.members) {
        eprintln!(
            "warning: member {:x} advertises {}, which other machines cannot reach: update its peer URLs (member \
             update) and make it listen there (--listen-peer-urls)",
            member.id,
            member.peer_ur_ls.join(",")
        );
    }
    Ok(added)
}

/// Returns a member that has only loopback addresses, unless `urls` are loopback addresses too.
fn unreachable_from<'a>(urls: &[String], members: &'a [Member]) -> Option<&'a Member> {
    let local = |url: &String| match Target::parse(url).map(|target| target.destination) {
        Ok(Destination::Host(host, _)) => {
            host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
        }
        _ => false,
    };
    let member = members
        .iter()
        .find(|member| member.peer_ur_ls.iter().all(local));
    member.filter(|_| !urls.iter().all(local))
}

/// Waits until member `id` has been promoted.
///
/// # Errors
/// The member did not respond for `undo_after` and was removed, or it cannot be promoted for another reason.
pub(super) async fn promote_when_ready(
    globals: &Globals,
    id: u64,
    name: &str,
    undo_after: Duration,
) -> Result<MemberPromoteResponse, Failure> {
    eprintln!(
        "{name} is a learner until it has caught up; start it now with an empty data folder and the settings above"
    );
    eprintln!(
        "Ctrl-C leaves it a learner: then run `member promote {id:x}` or `member remove {id:x}`"
    );
    let mut stage = None;
    let mut last_contact = Instant::now();
    loop {
        let refused = match promote(globals, id).await {
            Ok(promoted) => return Ok(promoted),
            Err(status) => status,
        };
        let now = match refused.code() {
            Code::NotFound => {
                let line = format!("member {id:x} was removed by another client");
                return Err(Failure::error(line));
            }
            Code::PermissionDenied | Code::Unauthenticated | Code::InvalidArgument => {
                return Err(refused.into());
            }
            Code::FailedPrecondition if !EtcdError::LearnerNotReady.matches(refused.message()) => {
                Some(Stage::Ready)
            }
            _ => query_stage(globals, id).await,
        };
        if let Some(now) = now {
            let silent = matches!(now, Stage::Unstarted | Stage::Learning(None));
            if !silent || Some(now) != stage && now != Stage::Unstarted {
                last_contact = Instant::now();
            }
            if stage != Some(now) {
                eprintln!("{name} {}", describe(now, &refused));
                stage = Some(now);
            }
        }
        if last_contact.elapsed() >= undo_after {
            return Err(undo(globals, id, name, undo_after).await);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn describe(stage: Stage, refused: &Status) -> String {
    match stage {
        Stage::Unstarted => "has not been started yet".to_owned(),
        Stage::Learning(Some(index)) => {
            format!("is catching up; it has applied the log up to {index}")
        }
        Stage::Learning(None) => {
            "has started, but its client URLs do not answer from here".to_owned()
        }
        Stage::Ready => format!(
            "has caught up, but cannot be promoted yet: {}",
            refused.message()
        ),
    }
}

async fn promote(globals: &Globals, id: u64) -> Result<MemberPromoteResponse, Status> {
    // Connection failures are temporary: the caller retries.
    let unreachable = |failure: Failure| Status::unavailable(failure.to_string());
    let mut client = client(globals).await.map_err(unreachable)?;
    let request = MemberPromoteRequest { id };
    // Safe to cancel: the retry detects a promotion that already happened.
    match tokio::time::timeout(globals.command_timeout, client.member_promote(request)).await {
        Ok(Ok(promoted)) => Ok(promoted.into_inner()),
        Ok(Err(status)) if EtcdError::MemberNotLearner.matches(status.message()) => {
            // An earlier attempt succeeded, but its response was lost.
            Ok(MemberPromoteResponse::default())
        }
        Ok(Err(status)) => Err(status),
        Err(_) => Err(Status::unavailable(crate::connect::DEADLINE_EXCEEDED)),
    }
}

/// Returns the member's stage, or `None` if it cannot be determined.
async fn query_stage(globals: &Globals, id: u64) -> Option<Stage> {
    let request = MemberListRequest { linearizable: true };
    let list = with_timeout(globals, client(globals).await.ok()?.member_list(request)).await;
    let member = list
        .ok()?
        .members
        .into_iter()
        .find(|member| member.id == id)?;
    if member.name.is_empty() {
        return Some(Stage::Unstarted);
    }
    let mut probe_flags = globals.clone();
    probe_flags.command_timeout = STATUS_TIMEOUT;
    let status = async {
        let mut client =
            MaintenanceClient::new(to_endpoints(&member.client_ur_ls, &probe_flags).await?);
        with_timeout(&probe_flags, client.status(StatusRequest {})).await
    };
    Some(Stage::Learning(
        status.await.ok().map(|status| status.raft_applied_index),
    ))
}

/// Removes the member and returns the failure to report.
async fn undo(globals: &Globals, id: u64, name: &str, after: Duration) -> Failure {
    let silent = format!("no response from {name} for {} s", after.as_secs());
    let removed = async {
        let request = MemberRemoveRequest { id };
        with_timeout(globals, client(globals).await?.member_remove(request)).await
    };
    match removed.await {
        Ok(_) => Failure::error(format!("{silent}: member {id:x} was removed again")).hint(
            "check that it was started, that the members can reach each other's peer URLs, and that this machine \
             can reach its client URLs",
        ),
        Err(failure) => Failure::error(format!(
            "{silent}, and it could not be removed again: {failure}"
        ))
        .hint(format!(
            "it is still a learner; remove it with: member remove {id:x}"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_remote_member_cannot_reach_a_loopback_address() {
        for (new, old, unreachable) in [
            ("http://b:1", "http://localhost:1", true),
            ("http://b:1", "http://[::1]:1", true),
            ("http://b:1", "http://a:1", false),
            ("http://127.0.0.1:2", "http://localhost:1", false),
        ] {
            let members = [Member {
                peer_ur_ls: vec![old.to_owned()],
                ..Member::default()
            }];
            let found = unreachable_from(&[new.to_owned()], &members);
            assert_eq!(found.is_some(), unreachable, "{new} {old}");
        }
    }

    #[test]
    fn each_stage_has_a_description() {
        let refused = Status::unavailable("etcdserver: unhealthy cluster");
        for (stage, expected) in [
            (Stage::Unstarted, "not been started"),
            (Stage::Learning(Some(7)), "up to 7"),
            (Stage::Learning(None), "do not answer"),
            (Stage::Ready, "unhealthy cluster"),
        ] {
            assert!(describe(stage, &refused).contains(expected), "{stage:?}");
        }
    }
}
