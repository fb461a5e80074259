//! Every code and text that etcd 3.7 answers with (its `rpctypes`), and whether a read and a write are retried.

use tonic::{Code, Status};

use super::{Effect, FailureKind};

/// Whether a read and a write are retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Again {
    Both,
    Reads,
    Neither,
}

const ANSWERS: &str = "
InvalidArgument    | etcdserver: key is not provided | Neither
InvalidArgument    | etcdserver: key not found | Neither
InvalidArgument    | etcdserver: value is provided | Neither
InvalidArgument    | etcdserver: lease is provided | Neither
InvalidArgument    | etcdserver: too many operations in txn request | Neither
InvalidArgument    | etcdserver: duplicate key given in txn request | Neither
InvalidArgument    | etcdserver: invalid client api version | Neither
InvalidArgument    | etcdserver: invalid sort option | Neither
OutOfRange         | etcdserver: mvcc: required revision has been compacted | Neither
OutOfRange         | etcdserver: mvcc: required revision is a future revision | Neither
ResourceExhausted  | etcdserver: mvcc: database space exceeded | Neither
NotFound           | etcdserver: requested lease not found | Neither
FailedPrecondition | etcdserver: lease already exists | Neither
OutOfRange         | etcdserver: too large lease TTL | Neither
Canceled           | etcdserver: watch canceled | Reads
FailedPrecondition | etcdserver: member ID already exist | Neither
FailedPrecondition | etcdserver: Peer URLs already exists | Neither
FailedPrecondition | etcdserver: re-configuration failed due to not enough started members | Neither
InvalidArgument    | etcdserver: given member URLs are invalid | Neither
NotFound           | etcdserver: member not found | Neither
FailedPrecondition | etcdserver: can only promote a learner member | Neither
FailedPrecondition | etcdserver: can only promote a learner member which is in sync with leader | Neither
FailedPrecondition | etcdserver: too many learner members in cluster | Neither
FailedPrecondition | etcdserver: cluster ID mismatch | Neither
InvalidArgument    | etcdserver: request is too large | Neither
ResourceExhausted  | etcdserver: too many requests | Both
Unknown            | etcdserver: too many requests | Both
FailedPrecondition | etcdserver: root user does not exist | Neither
FailedPrecondition | etcdserver: root user does not have root role | Neither
FailedPrecondition | etcdserver: user name already exists | Neither
InvalidArgument    | etcdserver: user name is empty | Both
FailedPrecondition | etcdserver: user name not found | Neither
FailedPrecondition | etcdserver: role name already exists | Neither
FailedPrecondition | etcdserver: role name not found | Neither
InvalidArgument    | etcdserver: role name is empty | Neither
InvalidArgument    | etcdserver: authentication failed, invalid user ID or password | Neither
InvalidArgument    | etcdserver: permission not given | Neither
PermissionDenied   | etcdserver: permission denied | Neither
FailedPrecondition | etcdserver: role is not granted to the user | Neither
FailedPrecondition | etcdserver: permission is not granted to the role | Neither
FailedPrecondition | etcdserver: authentication is not enabled | Neither
Unauthenticated    | etcdserver: invalid auth token | Both
InvalidArgument    | etcdserver: invalid auth management | Neither
InvalidArgument    | etcdserver: revision of auth store is old | Both
Unavailable        | etcdserver: no leader | Both
FailedPrecondition | etcdserver: not leader | Neither
Unavailable        | etcdserver: leader changed | Reads
FailedPrecondition | etcdserver: not capable | Neither
Unavailable        | etcdserver: server stopped | Reads
Unavailable        | etcdserver: request timed out | Reads
Unavailable        | etcdserver: request timed out, possibly due to previous leader failure | Reads
Unavailable        | etcdserver: request timed out, possibly due to connection lost | Reads
Unavailable        | etcdserver: request timed out, waiting for the applied index took too long | Reads
Unavailable        | etcdserver: unhealthy cluster | Reads
DataLoss           | etcdserver: corrupt cluster | Neither
FailedPrecondition | etcdserver: rpc not supported for learner | Both
FailedPrecondition | etcdserver: bad leader transferee | Neither
InvalidArgument    | etcdserver: wrong downgrade target version format | Neither
InvalidArgument    | etcdserver: invalid downgrade target version | Neither
FailedPrecondition | etcdserver: cluster version not found during downgrade | Neither
FailedPrecondition | etcdserver: cluster has a downgrade job in progress | Neither
FailedPrecondition | etcdserver: no inflight downgrade job | Neither
Canceled           | etcdserver: request canceled | Reads
DeadlineExceeded   | etcdserver: context deadline exceeded | Reads
DeadlineExceeded   | context deadline exceeded | Reads
Unimplemented      | RangeStream does not support custom sort orders | Neither
Unknown            | raft proposal dropped | Both
Unknown            | auth: authentication failed, password was given for no password user | Neither
Unknown            | election: no leader | Neither
Internal           | anything | Neither
Unavailable        | anything | Reads
";

fn code(name: &str) -> Code {
    match name {
        "Canceled" => Code::Cancelled,
        name => (0..=16)
            .map(Code::from_i32)
            .find(|code| format!("{code:?}") == name)
            .expect("a code of gRPC"),
    }
}

#[test]
fn a_read_is_repeated_and_a_write_only_when_nothing_was_done() {
    let mut count = 0;
    for line in ANSWERS.trim().lines() {
        let [name, text, wanted] = line.split('|').map(str::trim).collect::<Vec<_>>()[..] else {
            panic!("{line}");
        };
        let meaning = FailureKind::from_response(code(name), text);
        let again = match [Effect::Repeatable, Effect::Write].map(|one| meaning.may_repeat(one)) {
            [true, true] => Again::Both,
            [true, false] => Again::Reads,
            [false, _] => Again::Neither,
        };
        assert_eq!(format!("{again:?}"), wanted, "{line}: {meaning:?}");
        assert_eq!(
            FailureKind::from_status(&Status::new(code(name), text)),
            meaning
        );
        count += 1;
    }
    assert_eq!(count, 71);
}

#[test]
fn streams_are_opened_again_unless_the_store_refuses() {
    for (code, text, again) in [
        (Code::Unavailable, "etcdserver: no leader", true),
        (Code::Unavailable, "anything", true),
        (Code::Internal, "anything", true),
        (
            Code::InvalidArgument,
            "etcdserver: revision of auth store is old",
            true,
        ),
        (Code::DataLoss, "etcdserver: corrupt cluster", false),
        (
            Code::PermissionDenied,
            "etcdserver: permission denied",
            false,
        ),
        (
            Code::OutOfRange,
            "etcdserver: mvcc: required revision has been compacted",
            false,
        ),
    ] {
        assert_eq!(
            FailureKind::from_response(code, text).may_resume(),
            again,
            "{text}"
        );
    }
}

#[test]
fn methods_are_writes_unless_they_are_known_to_be_harmless() {
    for (path, effect) in [
        ("/etcdserverpb.KV/Range", Effect::Repeatable),
        ("/etcdserverpb.KV/Put", Effect::Write),
        ("/etcdserverpb.KV/DeleteRange", Effect::Write),
        ("/etcdserverpb.KV/Txn", Effect::Write),
        ("/etcdserverpb.KV/Compact", Effect::Write),
        ("/etcdserverpb.Lease/LeaseGrant", Effect::Repeatable),
        ("/etcdserverpb.Cluster/MemberList", Effect::Repeatable),
        ("/etcdserverpb.Cluster/MemberAdd", Effect::Write),
        ("/etcdserverpb.Maintenance/Defragment", Effect::Write),
        ("/etcdserverpb.Auth/UserAdd", Effect::Write),
        ("/v3electionpb.Election/Leader", Effect::Repeatable),
        ("/of.another/Kind", Effect::Write),
    ] {
        assert_eq!(Effect::from_method(path), effect, "{path}");
    }
}

#[test]
fn an_unsent_request_is_classified_as_not_executed() {
    use std::io;
    let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
    let unsent = tonic::ConnectError(Box::new(refused()));
    assert_eq!(
        FailureKind::from_connection_error(&unsent),
        Some(FailureKind::NotExecuted)
    );
    // Out of a connection that is there, the same may come late.
    assert_eq!(
        FailureKind::from_connection_error(&refused()),
        Some(FailureKind::Unknown)
    );
    let reset = h2::Error::from(h2::Reason::CANCEL);
    assert_eq!(
        FailureKind::from_connection_error(&reset),
        Some(FailureKind::Unknown)
    );
    let other = std::fmt::Error;
    assert_eq!(FailureKind::from_connection_error(&other), None);
    assert_eq!(
        FailureKind::from_status(&Status::from_error(Box::new(unsent))),
        FailureKind::NotExecuted
    );
}
