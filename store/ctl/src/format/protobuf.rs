//! The `protobuf` format: the encoded response message.
//! Results that combine several endpoints are not supported.

use prost::Message as _;
use store_proto::etcdserverpb::AuthEnableResponse;

use super::CommandOutput;

/// Returns `None` for results that are not a single message.
pub(crate) fn render(response: &CommandOutput) -> Option<Vec<u8>> {
    // etcdctl prints only the header for these, because its Go types for them are not protobuf messages.
    let header = match response {
        CommandOutput::Grant(lease) => lease.header,
        CommandOutput::TimeToLive(lease, _) => lease.header,
        CommandOutput::KeepAlive(lease) => lease.header,
        CommandOutput::Leases(leases) => leases.header,
        _ => None,
    };
    if let Some(header) = header {
        return Some(header.encode_to_vec());
    }
    Some(match response {
        CommandOutput::Range(range, _) => range.encode_to_vec(),
        CommandOutput::Put(put) => put.encode_to_vec(),
        CommandOutput::Delete(deleted) => deleted.encode_to_vec(),
        CommandOutput::Txn(txn) => txn.encode_to_vec(),
        CommandOutput::Compaction(done, _) => done.encode_to_vec(),
        CommandOutput::Revoke(done, _) => done.encode_to_vec(),
        CommandOutput::Members(members) => members.encode_to_vec(),
        CommandOutput::MemberAdd(added, ..) => added.encode_to_vec(),
        CommandOutput::MemberRemove(removed, _) => removed.encode_to_vec(),
        CommandOutput::MemberUpdate(updated, _) => updated.encode_to_vec(),
        CommandOutput::MemberPromote(promoted, _) => promoted.encode_to_vec(),
        CommandOutput::Alarms(alarms) => alarms.encode_to_vec(),
        CommandOutput::Grant(_)
        | CommandOutput::TimeToLive(..)
        | CommandOutput::KeepAlive(_)
        | CommandOutput::Leases(_) => Vec::new(),
        CommandOutput::Watch(watch) => watch.encode_to_vec(),
        CommandOutput::AuthStatus(status) => status.encode_to_vec(),
        CommandOutput::Role(_, role) => role.encode_to_vec(),
        CommandOutput::Roles(list) => list.encode_to_vec(),
        CommandOutput::User(_, user) => user.encode_to_vec(),
        CommandOutput::Users(list) => list.encode_to_vec(),
        // All header-only messages encode to the same bytes.
        CommandOutput::Done(done) => AuthEnableResponse {
            header: done.header,
        }
        .encode_to_vec(),
        CommandOutput::Health(_) | CommandOutput::Status(_) | CommandOutput::Hash(_) => {
            return None;
        }
    })
}
