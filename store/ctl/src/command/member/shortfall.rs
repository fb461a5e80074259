//! Adds a hint to a membership change that was refused because too few members are active. The server returns only
//! etcd's error text, which clients compare; the hint gives the voter counts and the next step.

use store_proto::error::EtcdError;
use store_proto::etcdserverpb::MemberListRequest;

use super::super::with_timeout;
use super::client;
use crate::failure::Failure;
use crate::flags::Globals;
use crate::members::{Member, members};

/// The requested membership change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    /// A voter that has yet to start.
    Add,
    Remove(u64),
    Promote(u64),
}

/// Passes a result through. If too few members are active, adds a hint based on the member list.
pub(super) async fn with_quorum_hint<T>(
    result: Result<T, Failure>,
    globals: &Globals,
    change: Change,
) -> Result<T, Failure> {
    let failure = match result {
        Ok(response) => return Ok(response),
        Err(failure) => failure,
    };
    if !failure.is(EtcdError::NotEnoughStarted) && !failure.is(EtcdError::Unhealthy) {
        return Err(failure);
    }
    let listed = async {
        let request = MemberListRequest {
            linearizable: false,
        };
        with_timeout(globals, client(globals).await?.member_list(request)).await
    };
    // No hint is possible without the member list.
    let Ok(list) = listed.await else {
        return Err(failure);
    };
    let (members, _) = members(list.members, globals).await;
    Err(failure.hint(hint(&members, change)))
}

fn hint(members: &[Member], change: Change) -> String {
    let (after, removed, promoted) = match change {
        Change::Add => ("with one more", None, None),
        Change::Remove(id) => ("without it", Some(id), None),
        Change::Promote(id) => ("with it", None, Some(id)),
    };
    let voters: Vec<&Member> = members
        .iter()
        .filter(|member| Some(member.id) != removed)
        .filter(|member| !member.learner || Some(member.id) == promoted)
        .collect();
    let count = voters.len() + usize::from(change == Change::Add);
    let quorum = count / 2 + 1;
    if count == 0 {
        return "it is the last voter: to dissolve the cluster, stop the member and delete its data folder"
            .to_owned();
    }
    let started = voters
        .iter()
        .filter(|member| !member.name.is_empty())
        .count();
    let responding = voters
        .iter()
        .filter(|member| member.reported.is_ok())
        .count();
    let inactive: Vec<String> = voters
        .iter()
        .filter(|member| member.reported.is_err())
        .map(|member| match member.name.as_str() {
            "" => format!("{:x} (never started)", member.id),
            name => format!("{name} ({:x})", member.id),
        })
        .collect();
    let numbers = format!(
        "{after} there would be {count} voters, {quorum} of them needed; {started} have started, {responding} answer"
    );
    match inactive.as_slice() {
        [] => format!(
            "{numbers}; try again once they have been connected for five election timeouts (5 s by default)"
        ),
        inactive => format!("{numbers}; start or first remove: {}", inactive.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::members::MemberStatus;

    fn member(id: u64, name: &str, learner: bool, answers: bool) -> Member {
        Member {
            id,
            name: name.to_owned(),
            endpoint: String::new(),
            learner,
            reported: match answers {
                true => Ok(MemberStatus::default()),
                false => Err("away".to_owned()),
            },
        }
    }

    #[test]
    fn the_hint_names_the_shortfall_and_the_remedy() {
        let three = [
            member(0xa, "n1", false, true),
            member(0xb, "n2", false, true),
            member(0xc, "", false, false),
            member(0xd, "n4", true, false),
        ];
        for (members, change, reported) in [
            (
                &three[..],
                Change::Remove(0xa),
                "without it there would be 2 voters, 2 of them needed; 1 have started, 1 answer; start or first remove: c (never started)",
            ),
            (
                &three[..2],
                Change::Add,
                "with one more there would be 3 voters, 2 of them needed; 2 have started, 2 answer; try again once \
                 they have been connected for five election timeouts (5 s by default)",
            ),
            (
                &three[..],
                Change::Promote(0xd),
                "with it there would be 4 voters, 3 of them needed; 3 have started, 2 answer; start or first remove: c (never started), n4 (d)",
            ),
            (
                &three[..1],
                Change::Remove(0xa),
                "it is the last voter: to dissolve the cluster, stop the member and delete its data folder",
            ),
        ] {
            assert_eq!(hint(members, change), reported, "{change:?}");
        }
    }
}
