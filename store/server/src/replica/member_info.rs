//! Converts between `MemberInfo` and the wire message `Member`.
//! Used for both clients and joining members.

use store_member::response::MemberInfo;
use store_proto::etcdserverpb as pb;

pub(crate) fn entry(info: impl Into<MemberInfo>) -> pb::Member {
    let info = info.into();
    pb::Member {
        id: info.id,
        name: info.name,
        peer_ur_ls: info.peer_urls,
        client_ur_ls: info.client_urls,
        is_learner: info.learner,
    }
}

pub(crate) fn info(entry: pb::Member) -> MemberInfo {
    MemberInfo {
        id: entry.id,
        name: entry.name,
        peer_urls: entry.peer_ur_ls,
        client_urls: entry.client_ur_ls,
        learner: entry.is_learner,
    }
}
