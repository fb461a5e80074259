//! The `protobuf` format: the encoded response message.

use prost::Message as _;
use store_proto::etcdserverpb::AuthEnableResponse;

use super::Answer;

/// Returns `None` for results that are not a single message.
pub(crate) fn told(answer: &Answer) -> Option<Vec<u8>> {
    // etcdctl prints only the header for these, because its Go types for them are not protobuf messages.
    let header = match answer {
        Answer::Grant(lease) => lease.header,
        Answer::TimeToLive(lease, _) => lease.header,
        Answer::KeepAlive(lease) => lease.header,
        Answer::Leases(leases) => leases.header,
        _ => None,
    };
    if let Some(header) = header {
        return Some(header.encode_to_vec());
    }
    Some(match answer {
        Answer::Range(range, _) => range.encode_to_vec(),
        Answer::Put(put) => put.encode_to_vec(),
        Answer::Delete(deleted) => deleted.encode_to_vec(),
        Answer::Txn(txn) => txn.encode_to_vec(),
        Answer::Compaction(done, _) => done.encode_to_vec(),
        Answer::Revoke(done, _) => done.encode_to_vec(),
        Answer::Members(members) => members.encode_to_vec(),
        Answer::MemberAdd(added, ..) => added.encode_to_vec(),
        Answer::MemberRemove(removed, _) => removed.encode_to_vec(),
        Answer::MemberUpdate(updated, _) => updated.encode_to_vec(),
        Answer::MemberPromote(promoted, _) => promoted.encode_to_vec(),
        Answer::Alarms(alarms) => alarms.encode_to_vec(),
        Answer::Grant(_) | Answer::TimeToLive(..) | Answer::KeepAlive(_) | Answer::Leases(_) => {
            Vec::new()
        }
        Answer::Watch(watch) => watch.encode_to_vec(),
        Answer::AuthStatus(status) => status.encode_to_vec(),
        Answer::Role(_, role) => role.encode_to_vec(),
        Answer::Roles(list) => list.encode_to_vec(),
        Answer::User(_, user) => user.encode_to_vec(),
        Answer::Users(list) => list.encode_to_vec(),
        // All header-only messages encode to the same bytes.
        Answer::Done(done) => AuthEnableResponse {
            header: done.header,
        }
        .encode_to_vec(),
        Answer::Health(_) | Answer::Status(_) | Answer::Hash(_) => return None,
    })
}
