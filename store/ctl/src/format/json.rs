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
pub(crate) fn render(response: &CommandOutput, hex: bool) -> String {
    let text = value(response, hex).to_string();
    // Go escapes these HTML characters. They can only occur inside strings.
    text.replace('<', "\\u003c")
        .replace('>', "\\u003e")
        .replace('&', "\\u0026")
        + "\n"
}

fn value(response: &CommandOutput, hex: bool) -> Value {
    match response {
        CommandOutput::Range(range, _) => range_object(range),
        CommandOutput::Put(put) => Object::with_header(put.header.as_ref())
            .set_optional("prev_kv", put.prev_kv.as_ref().map(pair))
            .finish(),
        CommandOutput::Delete(deleted) => Object::with_header(deleted.header.as_ref())
            .set("deleted", deleted.deleted)
            .set("prev_kvs", pairs(&deleted.prev_kvs))
            .finish(),
        CommandOutput::Txn(txn) => transaction(txn),
        CommandOutput::Compaction(done, _) => Object::with_header(done.header.as_ref()).finish(),
        CommandOutput::Revoke(done, _) => Object::with_header(done.header.as_ref()).finish(),
        CommandOutput::Grant(lease) => Object::flat(lease.header.as_ref())
            .set_always("ID", lease.id)
            .set_always("TTL", lease.ttl)
            .set_always("Error", lease.error.clone())
            .finish(),
        CommandOutput::TimeToLive(lease, _) => Object::flat(lease.header.as_ref())
            .set_always("id", lease.id)
            .set_always("ttl", lease.ttl)
            .set_always("granted-ttl", lease.granted_ttl)
            .set_always("keys", match lease.keys.as_slice() {
                [] => Value::Null,
                keys => keys.iter().map(|key| json!(base64(key))).collect(),
            })
            .finish(),
        CommandOutput::KeepAlive(lease) => Object::flat(lease.header.as_ref())
            .set_always("ID", lease.id)
            .set_always("TTL", lease.ttl)
            .finish(),
        CommandOutput::Leases(leases) => Object::flat(leases.header.as_ref())
            .set_always("leases", leases.leases.iter().map(|LeaseStatus { id }| json!({ "id": id })).collect::<Value>())
            .finish(),
        CommandOutput::Members(list) => member_object(list.header.as_ref(), None, &list.members, hex),
        CommandOutput::MemberAdd(added, ..) => {
            member_object(added.header.as_ref(), added.member.as_ref(), &added.members, hex)
        }
        CommandOutput::MemberRemove(done, _) => member_object(done.header.as_ref(), None, &done.members, hex),
        CommandOutput::MemberUpdate(done, _) => member_object(done.header.as_ref(), None, &done.members, hex),
        CommandOutput::MemberPromote(done, _) => member_object(done.header.as_ref(), None, &done.members, hex),
        CommandOutput::Alarms(alarms) => {
            let list: Value = alarms.alarms.iter().map(|alarm| {
                Object::default().set("memberID", alarm.member_id).set("alarm", alarm.alarm).finish()
            }).collect();
            Object::with_header(alarms.header.as_ref()).set("alarms", list).finish()
        }
        CommandOutput::Watch(watch) => json!({
            "Header": Object::flat(watch.header.as_ref()).finish(),
            "Events": if watch.events.is_empty() { Value::Null } else { watch.events.iter().map(|event| {
                Object::default()
                    .set("type", event.r#type)
                    .set_optional("kv", event.kv.as_ref().map(pair))
                    .set_optional("prev_kv", event.prev_kv.as_ref().map(pair))
                    .finish()
            }).collect::<Value>() },
            "CompactRevision": watch.compact_revision,
            "Canceled": watch.canceled,
            "Created": watch.created,
            "CancelReason": watch.cancel_reason,
        }),
        CommandOutput::AuthStatus(status) => Object::with_header(status.header.as_ref())
            .set("enabled", status.enabled)
            .set("authRevision", status.auth_revision)
            .finish(),
        CommandOutput::Role(_, role) => Object::with_header(role.header.as_ref())
            .set("perm", role.perm.iter().map(permission).collect::<Value>())
            .finish(),
        CommandOutput::Roles(list) => Object::with_header(list.header.as_ref()).set("roles", list.roles.clone()).finish(),
        CommandOutput::User(_, user) => Object::with_header(user.header.as_ref()).set("roles", user.roles.clone()).finish(),
        CommandOutput::Users(list) => Object::with_header(list.header.as_ref()).set("users", list.users.clone()).finish(),
        CommandOutput::Done(done) => Object::with_header(done.header.as_ref()).finish(),
        CommandOutput::Health(all) => all.iter().map(|health| {
            Object::default()
                .set_always("endpoint", health.endpoint.clone())
                .set_always("health", health.error.is_none())
                .set_always("took", health.took.clone())
                .set("error", health.error.clone().unwrap_or_default())
                .finish()
        }).collect(),
        CommandOutput::Status(all) => all.iter().map(|(endpoint, status)| {
            json!({ "Endpoint": endpoint, "Status": status_object(status) })
        }).collect(),
        CommandOutput::Hash(all) => all.iter().map(|(endpoint, hash)| {
            let object = Object::with_header(hash.header.as_ref())
                // Printed even if 0 (an empty store), because scripts compare it.
                .set_always("hash", hash.hash)
                .set("compact_revision", hash.compact_revision)
                .set("hash_revision", hash.hash_revision)
                .finish();
            json!({ "Endpoint": endpoint, "HashKV": object })
        }).collect(),
    }
}

#[derive(Default)]
struct Object(Map<String, Value>);

impl Object {
    fn with_header(header: Option<&ResponseHeader>) -> Self {
        Self::default().set_optional(
            "header",
            header.map(|header| Self::flat(Some(header)).finish()),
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

    fn set_always(mut self, name: &str, value: impl Into<Value>) -> Self {
        self.0.insert(name.to_owned(), value.into());
        self
    }

    /// Sets a field unless the value is zero, false or empty.
    fn set(self, name: &str, value: impl Into<Value>) -> Self {
        let value = value.into();
        let empty = match &value {
            Value::Null => true,
            Value::Bool(flag) => !flag,
            Value::Number(number) => number.as_i64() == Some(0),
            Value::String(text) => text.is_empty(),
            Value::Array(list) => list.is_empty(),
            Value::Object(_) => false,
        };
        if empty {
            self
        } else {
            self.set_always(name, value)
        }
    }

    fn set_optional(self, name: &str, value: Option<Value>) -> Self {
        match value {
            Some(value) => self.set_always(name, value),
            None => self,
        }
    }

    fn finish(self) -> Value {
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
        .finish()
}

fn pairs(kvs: &[KeyValue]) -> Value {
    kvs.iter().map(pair).collect()
}

fn range_object(range: &RangeResponse) -> Value {
    Object::with_header(range.header.as_ref())
        .set("kvs", pairs(&range.kvs))
        .set("more", range.more)
        .set("count", range.count)
        .finish()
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
    Object::with_header(txn.header.as_ref())
        .set("succeeded", txn.succeeded)
        .set("responses", responses)
        .finish()
}

fn permission(permission: &Permission) -> Value {
    Object::default()
        .set("permType", permission.perm_type)
        .set("key", base64(&permission.key))
        .set("range_end", base64(&permission.range_end))
        .finish()
}

/// Renders a membership response, optionally with IDs in hex.
fn member_object(
    header: Option<&ResponseHeader>,
    one: Option<&Member>,
    all: &[Member],
    hex: bool,
) -> Value {
    let object = match header.filter(|_| hex) {
        None => Object::with_header(header),
        Some(header) => Object::default().set_always(
            "header",
            Object::default()
                .set_always("cluster_id", format!("{:x}", header.cluster_id))
                .set_always("member_id", format!("{:x}", header.member_id))
                .set("revision", header.revision)
                .set("raft_term", header.raft_term)
                .finish(),
        ),
    };
    object
        .set_optional("member", one.map(|one| member(one, hex)))
        .set(
            "members",
            all.iter().map(|one| member(one, hex)).collect::<Value>(),
        )
        .finish()
}

fn member(member: &Member, hex: bool) -> Value {
    let object = if hex {
        Object::default().set_always("ID", format!("{:x}", member.id))
    } else {
        Object::default().set("ID", member.id)
    };
    object
        .set("name", member.name.clone())
        .set("peerURLs", member.peer_ur_ls.clone())
        .set("clientURLs", member.client_ur_ls.clone())
        .set("isLearner", member.is_learner)
        .finish()
}

fn status_object(status: &StatusResponse) -> Value {
    Object::with_header(status.header.as_ref())
        .set("version", status.version.clone())
        // Printed even if 0 (an empty store), because scripts compute with it.
        .set_always("dbSize", status.db_size)
        .set("leader", status.leader)
        .set("raftIndex", status.raft_index)
        .set("raftTerm", status.raft_term)
        .set("raftAppliedIndex", status.raft_applied_index)
        .set("errors", status.errors.clone())
        .set("dbSizeInUse", status.db_size_in_use)
        .set("isLearner", status.is_learner)
        .set("storageVersion", status.storage_version.clone())
        .set("dbSizeQuota", status.db_size_quota)
        .set_optional(
            "downgradeInfo",
            status.downgrade_info.as_ref().map(|downgrade| {
                Object::default()
                    .set("enabled", downgrade.enabled)
                    .set("targetVersion", downgrade.target_version.clone())
                    .finish()
            }),
        )
        .finish()
}
