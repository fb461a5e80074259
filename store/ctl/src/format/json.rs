//! The `json` format, matching Go's encoding of etcdctl's values: 64-bit integers stay numbers, bytes are base64, and
//! zero values are omitted where protobuf omits them.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};
use store_proto::authpb::Permission;
use store_proto::etcdserverpb::{
    LeaseStatus, Member, RangeResponse, ResponseHeader, ResponseOp, StatusResponse, TxnResponse,
    response_op::Response,
};
use store_proto::mvccpb::KeyValue;

use super::CommandOutput;

/// Renders one line of JSON.
pub(crate) fn render(answer: &CommandOutput, hex: bool) -> String {
    let text = value(answer, hex).to_string();
    // Go escapes these HTML characters. They can only occur inside strings.
    text.replace('<', "\\u003c")
        .replace('>', "\\u003e")
        .replace('&', "\\u0026")
        + "\n"
}

fn value(answer: &CommandOutput, hex: bool) -> Value {
    match answer {
        CommandOutput::Range(range, _) => range_object(range),
        CommandOutput::Put(put) => Object::of(put.header.as_ref())
            .maybe("prev_kv", put.prev_kv.as_ref().map(pair))
            .done(),
        CommandOutput::Delete(deleted) => Object::of(deleted.header.as_ref())
            .set("deleted", deleted.deleted)
            .set("prev_kvs", pairs(&deleted.prev_kvs))
            .done(),
        CommandOutput::Txn(txn) => transaction(txn),
        CommandOutput::Compaction(done, _) => Object::of(done.header.as_ref()).done(),
        CommandOutput::Revoke(done, _) => Object::of(done.header.as_ref()).done(),
        CommandOutput::Grant(lease) => Object::flat(lease.header.as_ref())
            .always("ID", lease.id)
            .always("TTL", lease.ttl)
            .always("Error", lease.error.clone())
            .done(),
        CommandOutput::TimeToLive(lease, _) => Object::flat(lease.header.as_ref())
            .always("id", lease.id)
            .always("ttl", lease.ttl)
            .always("granted-ttl", lease.granted_ttl)
            .always("keys", match lease.keys.as_slice() {
                [] => Value::Null,
                keys => keys.iter().map(|key| json!(base64(key))).collect(),
            })
            .done(),
        CommandOutput::KeepAlive(lease) => Object::flat(lease.header.as_ref())
            .always("ID", lease.id)
            .always("TTL", lease.ttl)
            .done(),
        CommandOutput::Leases(leases) => Object::flat(leases.header.as_ref())
            .always("leases", leases.leases.iter().map(|LeaseStatus { id }| json!({ "id": id })).collect::<Value>())
            .done(),
        CommandOutput::Members(list) => member_object(list.header.as_ref(), None, &list.members, hex),
        CommandOutput::MemberAdd(added, ..) => {
            member_object(added.header.as_ref(), added.member.as_ref(), &added.members, hex)
        }
        CommandOutput::MemberRemove(done, _) => member_object(done.header.as_ref(), None, &done.members, hex),
        CommandOutput::MemberUpdate(done, _) => member_object(done.header.as_ref(), None, &done.members, hex),
        CommandOutput::MemberPromote(done, _) => member_object(done.header.as_ref(), None, &done.members, hex),
        CommandOutput::Alarms(alarms) => {
            let list: Value = alarms.alarms.iter().map(|alarm| {
                Object::default().set("memberID", alarm.member_id).set("alarm", alarm.alarm).done()
            }).collect();
            Object::of(alarms.header.as_ref()).set("alarms", list).done()
        }
        CommandOutput::Watch(watch) => json!({
            "Header": Object::flat(watch.header.as_ref()).done(),
            "Events": if watch.events.is_empty() { Value::Null } else { watch.events.iter().map(|event| {
                Object::default()
                    .set("type", event.r#type)
                    .maybe("kv", event.kv.as_ref().map(pair))
                    .maybe("prev_kv", event.prev_kv.as_ref().map(pair))
                    .done()
            }).collect::<Value>() },
            "CompactRevision": watch.compact_revision,
            "Canceled": watch.canceled,
            "Created": watch.created,
            "CancelReason": watch.cancel_reason,
        }),
        CommandOutput::AuthStatus(status) => Object::of(status.header.as_ref())
            .set("enabled", status.enabled)
            .set("authRevision", status.auth_revision)
            .done(),
        CommandOutput::Role(_, role) => Object::of(role.header.as_ref())
            .set("perm", role.perm.iter().map(permission).collect::<Value>())
            .done(),
        CommandOutput::Roles(list) => Object::of(list.header.as_ref()).set("roles", list.roles.clone()).done(),
        CommandOutput::User(_, user) => Object::of(user.header.as_ref()).set("roles", user.roles.clone()).done(),
        CommandOutput::Users(list) => Object::of(list.header.as_ref()).set("users", list.users.clone()).done(),
        CommandOutput::Done(done) => Object::of(done.header.as_ref()).done(),
        CommandOutput::Health(all) => all.iter().map(|health| {
            Object::default()
                .always("endpoint", health.endpoint.clone())
                .always("health", health.error.is_none())
                .always("took", health.took.clone())
                .set("error", health.error.clone().unwrap_or_default())
                .done()
        }).collect(),
        CommandOutput::Status(all) => all.iter().map(|(endpoint, status)| {
            json!({ "Endpoint": endpoint, "Status": status_object(status) })
        }).collect(),
        CommandOutput::Hash(all) => all.iter().map(|(endpoint, hash)| {
            let object = Object::of(hash.header.as_ref())
                // Printed even if 0 (an empty store), because scripts compare it.
                .always("hash", hash.hash)
                .set("compact_revision", hash.compact_revision)
                .set("hash_revision", hash.hash_revision)
                .done();
            json!({ "Endpoint": endpoint, "HashKV": object })
        }).collect(),
    }
}

#[derive(Default)]
struct Object(Map<String, Value>);

impl Object {
    fn of(header: Option<&ResponseHeader>) -> Self {
        Self::default().maybe(
            "header",
            header.map(|header| Self::flat(Some(header)).done()),
        )
    }

    /// Starts an object with the header's fields at the top level.
    fn flat(header: Option<&ResponseHeader>) -> Self {
        let header = header.copied().unwrap_or_default();
        Self::default()
            .set("cluster_id", header.cluster_id)
            .set("member_id", header.member_id)
            .set("revision", header.revision)
            .set("raft_term", header.raft_term)
    }

    fn always(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.0.insert(name.to_owned(), value.into());
        self
    }

    /// Sets a field unless the value is zero, false or empty.
    fn set(self, name: &str, value: impl Into<Value>) -> Self {
        let value = value.into();
        let empty = match &value {
            Value::Null => true,
            Value::Bool(yes) => !yes,
            Value::Number(number) => number.as_i64() == Some(0),
            Value::String(text) => text.is_empty(),
            Value::Array(list) => list.is_empty(),
            Value::Object(_) => false,
        };
        if empty {
            self
        } else {
            self.always(name, value)
        }
    }

    fn maybe(self, name: &str, value: Option<Value>) -> Self {
        match value {
            Some(value) => self.always(name, value),
            None => self,
        }
    }

    fn done(self) -> Value {
        Value::Object(self.0)
    }
}

fn base64(bytes: &[u8]) -> String {
    STANDARD.encode(bytes)
}

fn pair(kv: &KeyValue) -> Value {
    Object::default()
        .set("key", base64(&kv.key))
        .set("create_revision", kv.create_revision)
        .set("mod_revision", kv.mod_revision)
        .set("version", kv.version)
        .set("value", base64(&kv.value))
        .set("lease", kv.lease)
        .done()
}

fn pairs(kvs: &[KeyValue]) -> Value {
    kvs.iter().map(pair).collect()
}

fn range_object(range: &RangeResponse) -> Value {
    Object::of(range.header.as_ref())
        .set("kvs", pairs(&range.kvs))
        .set("more", range.more)
        .set("count", range.count)
        .done()
}

fn transaction(txn: &TxnResponse) -> Value {
    let responses: Value = txn
        .responses
        .iter()
        .map(|ResponseOp { response }| {
            let response = match response {
                Some(Response::ResponseRange(range)) => json!({ "response_range": range_object(range) }),
                Some(Response::ResponsePut(put)) => json!({ "response_put": value(&CommandOutput::Put(put.clone()), false) }),
                Some(Response::ResponseDeleteRange(deleted)) => {
                    json!({ "response_delete_range": value(&CommandOutput::Delete(deleted.clone()), false) })
                }
                Some(Response::ResponseTxn(txn)) => json!({ "response_txn": transaction(txn) }),
                None => Value::Null,
            };
            json!({ "Response": response })
        })
        .collect();
    Object::of(txn.header.as_ref())
        .set("succeeded", txn.succeeded)
        .set("responses", responses)
        .done()
}

fn permission(permission: &Permission) -> Value {
    Object::default()
        .set("permType", permission.perm_type)
        .set("key", base64(&permission.key))
        .set("range_end", base64(&permission.range_end))
        .done()
}

/// Renders a membership response, optionally with IDs in hex.
fn member_object(
    header: Option<&ResponseHeader>,
    one: Option<&Member>,
    all: &[Member],
    hex: bool,
) -> Value {
    let object = match header.filter(|_| hex) {
        None => Object::of(header),
        Some(header) => Object::default().always(
            "header",
            Object::default()
                .always("cluster_id", format!("{:x}", header.cluster_id))
                .always("member_id", format!("{:x}", header.member_id))
                .set("revision", header.revision)
                .set("raft_term", header.raft_term)
                .done(),
        ),
    };
    object
        .maybe("member", one.map(|one| member(one, hex)))
        .set(
            "members",
            all.iter().map(|one| member(one, hex)).collect::<Value>(),
        )
        .done()
}

fn member(member: &Member, hex: bool) -> Value {
    let object = if hex {
        Object::default().always("ID", format!("{:x}", member.id))
    } else {
        Object::default().set("ID", member.id)
    };
    object
        .set("name", member.name.clone())
        .set("peerURLs", member.peer_ur_ls.clone())
        .set("clientURLs", member.client_ur_ls.clone())
        .set("isLearner", member.is_learner)
        .done()
}

fn status_object(status: &StatusResponse) -> Value {
    Object::of(status.header.as_ref())
        .set("version", status.version.clone())
        // Printed even if 0 (an empty store), because scripts compute with it.
        .always("dbSize", status.db_size)
        .set("leader", status.leader)
        .set("raftIndex", status.raft_index)
        .set("raftTerm", status.raft_term)
        .set("raftAppliedIndex", status.raft_applied_index)
        .set("errors", status.errors.clone())
        .set("dbSizeInUse", status.db_size_in_use)
        .set("isLearner", status.is_learner)
        .set("storageVersion", status.storage_version.clone())
        .set("dbSizeQuota", status.db_size_quota)
        .maybe(
            "downgradeInfo",
            status.downgrade_info.as_ref().map(|downgrade| {
                Object::default()
                    .set("enabled", downgrade.enabled)
                    .set("targetVersion", downgrade.target_version.clone())
                    .done()
            }),
        )
        .done()
}
