//! Differences that are meant, each with its reason; `docs/store/compatibility.md` lists them for people.

use end_to_end::store::StoreKind;
use serde_json::Value;
use tonic::Code;

use crate::store::differential::answer::Answer;
use crate::store::differential::operation::Act;

/// Which etcd it is compared with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Series {
    /// The distribution's package.
    V3_4,
    V3_5,
}

impl Series {
    /// The kind of store for this series.
    pub(crate) fn store_kind(self) -> StoreKind {
        match self {
            Self::V3_4 => StoreKind::EtcdOfDistribution,
            Self::V3_5 => StoreKind::Etcd,
        }
    }
}

/// Why these two answers may differ; `None` when they may not.
pub(crate) fn of(
    series: Series,
    act: &Act,
    muster: &Answer,
    etcd: &Answer,
) -> Option<&'static str> {
    match act {
        Act::Contest(contest) if contest.elects && same_but_for_the_expired(muster, etcd) => {
            Some("etcd elects a candidate whose key was deleted while it waited")
        }
        Act::Contest(_) if series == Series::V3_4 && same_but_for_the_expired(muster, etcd) => {
            Some("3.4 grants a lock to a waiter whose lease has expired")
        }
        Act::AuthStatus(_) if !etcd.granted() && muster.granted() => {
            Some("from 3.7 on, any caller may read the authentication status")
        }
        Act::Hash(_) | Act::HashKv(_) | Act::Defragment(_) | Act::MoveLeader(_) | Act::Alarm(_)
            if etcd.refusal().strip_prefix("auth: ")
                == muster.refusal().strip_prefix("etcdserver: ") =>
        {
            Some(
                "3.4 and 3.5.1 leave the errors of authentication untranslated in maintenance calls",
            )
        }
        _ if is_of_auth(muster)
            && !is_of_auth(etcd)
            && etcd.code() == Some(Code::InvalidArgument) =>
        {
            Some("the caller is authenticated before the request is validated")
        }
        Act::Txn(request)
            if is_of_auth(muster) && request.success.is_empty() && request.failure.is_empty() =>
        {
            Some("a transaction without operations takes an identity, too")
        }
        Act::KeepAlive(_) | Act::MemberList(_) | Act::Status(_) if is_of_auth(muster) => {
            Some("takes an identity; from 2026 on so in etcd")
        }
        Act::Alarm(_) if is_of_auth(muster) => {
            Some("alarms are root's to take back; from 2026 on so in etcd")
        }
        Act::Range(_) | Act::Txn(_) if same_but_for_ties(muster, etcd) => {
            Some("muster keeps ties of a sort in key order; etcd leaves them unordered")
        }
        Act::UserGet(request) if request.name.is_empty() && is_of_auth(muster) => {
            Some("3.4 treats an anonymous caller as the user with the empty name")
        }
        Act::RoleGet(request) if request.role == "root" && muster.granted() && etcd.granted() => {
            Some("3.4 does not list the permissions of the role root")
        }
        Act::MoveLeader(_) if is_of_auth(muster) => {
            Some("moving the lead takes root; from 3.6 on so in etcd")
        }
        Act::TimeToLive(_) if is_of_auth(muster) => {
            Some("only authenticated callers may read leases, as in etcd from 2026 on")
        }
        Act::Revoke(_) if is_of_auth(muster) && etcd.code() == Some(Code::NotFound) => {
            Some("only authenticated callers may read leases, as in etcd from 2026 on")
        }
        Act::MemberUpdate(_)
            if muster.refusal() == "etcdserver: given member URLs are invalid"
                && etcd.refusal() == "etcdserver: member not found" =>
        {
            Some("etcd does not look at the addresses a member is to be given")
        }
        _ if etcd.refusal() == "Not Found\n" => {
            Some("the gateways of 3.4 and 3.5.1 lack some paths")
        }
        _ if muster.code() == Some(Code::FailedPrecondition)
            && muster.code() == etcd.code()
            && muster.refusal() == etcd.refusal() =>
        {
            Some("the gateway of 3.4 has another status for it")
        }
        Act::Lock(_)
        | Act::Unlock(_)
        | Act::Campaign(_)
        | Act::Proclaim(_)
        | Act::Leader(_)
        | Act::Resign(_)
            if etcd.code() == Some(Code::Unknown) && muster.refusal() == etcd.refusal() =>
        {
            Some("errors lose their code on etcd's way to its own locks and elections")
        }
        Act::Json { .. } if is_of_parser(muster) && is_of_parser(etcd) => {
            Some("each parser has its own message for a malformed request")
        }
        Act::Json { .. }
            if muster.code() == Some(Code::InvalidArgument)
                && etcd.refusal().contains("unexpected token null") =>
        {
            Some("from 3.6 on the gateway takes null for no request, before for an empty one")
        }
        Act::Json { .. } if muster.refusal().starts_with("unknown variant") && etcd.granted() => {
            Some("from 3.6 on the gateway takes a comparison that it does not know for EQUAL")
        }
        Act::Range(_) | Act::Txn(_) if same_but_for_leases(muster, etcd) => {
            Some("from 3.7 on etcd leaves out leases where only keys are asked for")
        }
        _ => None,
    }
}

/// Is it the gateway's refusal of an invalid request?
fn is_of_parser(answer: &Answer) -> bool {
    answer.code() == Some(Code::InvalidArgument) && !answer.refusal().starts_with("etcdserver: ")
}

/// Do all get the same responses, except those that learn here that their lease has ended?
fn same_but_for_the_expired(muster: &Answer, etcd: &Answer) -> bool {
    let (Answer::Success(muster), Answer::Success(etcd)) = (muster, etcd) else {
        return false;
    };
    let (Some(muster), Some(etcd)) = (muster["answers"].as_array(), etcd["answers"].as_array())
    else {
        return false;
    };
    let expired = |response: &Value| response.to_string().contains("mutex: session is expired");
    muster.len() == etcd.len()
        && muster.iter().zip(etcd).all(|(muster, etcd)| {
            muster == etcd || muster["who"] == etcd["who"] && expired(muster) && !expired(etcd)
        })
}

/// Are they the same when pairs are put in key order?
fn same_but_for_ties(muster: &Answer, etcd: &Answer) -> bool {
    let (Answer::Success(muster), Answer::Success(etcd)) = (muster, etcd) else {
        return false;
    };
    let in_order = |answer: &Value| {
        let mut answer = answer.clone();
        put_pairs_in_order(&mut answer);
        answer
    };
    in_order(muster) == in_order(etcd)
}

/// Whether etcd's answer differs only by missing leases.
fn same_but_for_leases(muster: &Answer, etcd: &Answer) -> bool {
    let (Answer::Success(muster), Answer::Success(etcd)) = (muster, etcd) else {
        return false;
    };
    let mut muster = muster.clone();
    take_leases_of_bare_keys(&mut muster);
    muster == *etcd
}

fn take_leases_of_bare_keys(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            if fields.contains_key("mod_revision") && !fields.contains_key("value") {
                fields.shift_remove("lease");
            }
            fields.values_mut().for_each(take_leases_of_bare_keys);
        }
        Value::Array(items) => items.iter_mut().for_each(take_leases_of_bare_keys),
        _ => {}
    }
}

fn put_pairs_in_order(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            for (name, field) in fields {
                if let ("kvs", Value::Array(pairs)) = (name.as_str(), &mut *field) {
                    pairs.sort_by_key(|pair| pair["key"].to_string());
                } else {
                    put_pairs_in_order(field);
                }
            }
        }
        Value::Array(items) => items.iter_mut().for_each(put_pairs_in_order),
        _ => {}
    }
}

/// Is it an authentication or permission error?
fn is_of_auth(answer: &Answer) -> bool {
    [
        "etcdserver: user name is empty",
        "etcdserver: invalid auth token",
        "etcdserver: permission denied",
        "etcdserver: revision of auth store is old",
    ]
    .contains(&answer.refusal())
}

/// Progress on demand: 3.4 and 3.5.1 answer even if watchers still lag, later ones once all of the stream have caught up and none
/// begins in the future. So muster may answer less often, and with the events that came while it waited.
/// A later one looks at its watchers ten times a second, and does not answer a request made before that.
pub(crate) fn progress(muster: &[Value], etcd: &[Value]) -> bool {
    muster.len() <= etcd.len() || etcd.is_empty()
}

/// A watcher from the revision compacted last: deletions at exactly that revision are missing in 3.4 and 3.5.1 (etcd issues 18089
/// and 19179).
pub(crate) fn deletes_at_compaction(muster: &[Value], etcd: &[Value]) -> bool {
    let revision = |response: &Value| {
        let event = response.get("event")?;
        let deleted = event.get("type")? == "DELETE";
        let revision = event.get("kv")?.get("mod_revision")?.clone();
        deleted.then_some(revision)
    };
    let common = muster.iter().zip(etcd).take_while(|(a, b)| a == b).count();
    let more = muster.len().saturating_sub(etcd.len());
    let lacking = &muster[common..(common + more).min(muster.len())];
    // The first response after its creation.
    common == 1
        && lacking.iter().all(|response| revision(response).is_some())
        && lacking
            .windows(2)
            .all(|pair| revision(&pair[0]) == revision(&pair[1]))
        && muster[common + more..] == etcd[common..]
}

/// A watcher's row in the words both use.
///
/// A watch request refused for lack of permission: 3.4 and 3.5.1 return "permission denied" for every reason.
pub(crate) fn normalize_refusal(row: &[Value]) -> Vec<Value> {
    let mut row = row.to_vec();
    for message in &mut row {
        if message.get("canceled").is_some() && message.get("compact_revision").is_none() {
            // A cancel is not waited for; the writes seen meanwhile depend on timing.
            message["header"]["revision"] = Value::Null;
        }
        if let Some(reason) = message.get_mut("cancel_reason")
            && reason
                .as_str()
                .is_some_and(|text| text.starts_with("rpc error: code = "))
        {
            *reason = "not permitted".into();
        }
    }
    row
}
