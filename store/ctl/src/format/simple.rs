//! The default `simple` format: raw keys and values, one per line.
//! The texts match etcdctl, because scripts parse them.

use store_proto::authpb::{Permission, permission::Type};
use store_proto::etcdserverpb::{
    AlarmType, MemberAddResponse, ResponseHeader, ResponseOp, TxnResponse, response_op::Response,
};
use store_proto::mvccpb::KeyValue;
use store_proto::range::prefix_end;

use super::{CommandOutput, Health, quoted};

/// Returns bytes, because keys and values need not be UTF-8.
pub(crate) fn render(response: &CommandOutput, hex: bool) -> Vec<u8> {
    let mut out = Vec::new();
    match response {
        CommandOutput::Range(range, style) => {
            for kv in &range.kvs {
                pair(&mut out, kv, style.values_only, hex);
            }
        }
        CommandOutput::Put(put) => {
            line(&mut out, "OK");
            prev_kvs(&mut out, put.prev_kv.as_slice(), hex);
        }
        CommandOutput::Delete(deleted) => {
            line(&mut out, &deleted.deleted.to_string());
            prev_kvs(&mut out, &deleted.prev_kvs, hex);
        }
        CommandOutput::Txn(txn) => transaction(&mut out, txn, hex),
        CommandOutput::Compaction(_, revision) => {
            line(&mut out, &format!("compacted revision {revision}"));
        }
        CommandOutput::Grant(lease) => {
            line(
                &mut out,
                &format!("lease {:016x} granted with TTL({}s)", lease.id, lease.ttl),
            );
        }
        CommandOutput::Revoke(_, id) => line(&mut out, &format!("lease {id:016x} revoked")),
        CommandOutput::TimeToLive(lease, keys) => {
            if lease.granted_ttl == 0 && lease.ttl == -1 {
                line(
                    &mut out,
                    &format!("lease {:016x} already expired", lease.id),
                );
                return out;
            }
            out.extend(
                format!(
                    "lease {:016x} granted with TTL({}s), remaining({}s)",
                    lease.id, lease.granted_ttl, lease.ttl
                )
                .bytes(),
            );
            if *keys {
                out.extend(b", attached keys([");
                out.extend(lease.keys.join(&b' '));
                out.extend(b"])");
            }
            out.push(b'\n');
        }
        CommandOutput::KeepAlive(lease) if lease.ttl == 0 => {
            line(
                &mut out,
                &format!("lease {:016x} expired or revoked.", lease.id),
            );
        }
        CommandOutput::KeepAlive(lease) => {
            line(
                &mut out,
                &format!("lease {:016x} keepalived with TTL({})", lease.id, lease.ttl),
            );
        }
        CommandOutput::Leases(leases) => {
            line(&mut out, &format!("found {} leases", leases.leases.len()));
            for lease in &leases.leases {
                line(&mut out, &format!("{:016x}", lease.id));
            }
        }
        CommandOutput::Members(_) | CommandOutput::Status(_) | CommandOutput::Hash(_) => {
            for row in super::table::rows(response) {
                line(&mut out, &row.join(", "));
            }
        }
        CommandOutput::MemberAdd(added, name, urls) => member_added(&mut out, added, name, urls),
        CommandOutput::MemberRemove(done, id) => {
            line(&mut out, &member_text(*id, "removed from", done.header));
        }
        CommandOutput::MemberUpdate(done, id) => {
            line(&mut out, &member_text(*id, "updated in", done.header));
        }
        CommandOutput::MemberPromote(done, id) => {
            line(&mut out, &member_text(*id, "promoted in", done.header));
        }
        CommandOutput::Alarms(alarms) => {
            for alarm in &alarms.alarms {
                line(&mut out, &alarm_text(alarm.member_id, alarm.alarm));
            }
        }
        CommandOutput::Watch(watch) => {
            for event in &watch.events {
                line(&mut out, event.r#type().as_str_name());
                prev_kvs(&mut out, event.prev_kv.as_slice(), hex);
                prev_kvs(&mut out, event.kv.as_slice(), hex);
            }
        }
        CommandOutput::AuthStatus(status) => {
            line(
                &mut out,
                &format!("Authentication Status: {}", status.enabled),
            );
            line(&mut out, &format!("AuthRevision: {}", status.auth_revision));
        }
        CommandOutput::Role(name, role) => permissions(&mut out, name, &role.perm),
        CommandOutput::Roles(list) => list.roles.iter().for_each(|role| line(&mut out, role)),
        CommandOutput::User(name, user) => {
            line(&mut out, &format!("User: {name}"));
            let roles: String = user.roles.iter().map(|role| format!(" {role}")).collect();
            line(&mut out, &format!("Roles:{roles}"));
        }
        CommandOutput::Users(list) => list.users.iter().for_each(|user| line(&mut out, user)),
        CommandOutput::Done(done) => {
            out.extend(&done.line);
            out.push(b'\n');
        }
        CommandOutput::Health(all) => {
            let healthy = all.iter().filter(|health| health.error.is_none());
            healthy.for_each(|health| line(&mut out, &health_text(health)));
        }
    }
    out
}

fn member_text(id: u64, action: &str, header: Option<ResponseHeader>) -> String {
    let cluster = header.unwrap_or_default().cluster_id;
    format!("Member {id:16x} {action} cluster {cluster:16x}")
}

/// Prints the confirmation and the variables needed to start the new member.
fn member_added(out: &mut Vec<u8>, added: &MemberAddResponse, name: &str, urls: &str) {
    let id = added.member.as_ref().map_or(0, |member| member.id);
    let learner = added.member.as_ref().is_some_and(|info| info.is_learner);
    let action = if learner {
        "added as learner to"
    } else {
        "added to"
    };
    line(out, &member_text(id, action, added.header));
    let entries = added.members.iter().flat_map(|member| {
        let name = if member.id == id { name } else { &member.name };
        let urls = member.peer_ur_ls.iter();
        urls.map(move |url| format!("{name}={url}"))
    });
    let cluster = entries.collect::<Vec<_>>().join(",");
    line(out, "");
    for (setting, value) in [
        ("ETCD_NAME", name),
        ("ETCD_INITIAL_CLUSTER", &cluster),
        ("ETCD_INITIAL_ADVERTISE_PEER_URLS", urls),
        ("ETCD_INITIAL_CLUSTER_STATE", "existing"),
    ] {
        line(out, &format!("{setting}={}", quoted(value.as_bytes())));
    }
}

fn permissions(out: &mut Vec<u8>, role: &str, permissions: &[Permission]) {
    line(out, &format!("Role {role}"));
    if role == "root" && permissions.is_empty() {
        // The root role implicitly has all permissions.
        for head in ["KV Read:", "KV Write:"] {
            line(out, &format!("{head}\n\t[, <open ended>"));
        }
        return;
    }
    for (kind, head) in [(Type::Read, "KV Read:"), (Type::Write, "KV Write:")] {
        line(out, head);
        for permission in permissions {
            if [kind, Type::Readwrite].contains(&permission.perm_type()) {
                out.extend(range_text(&permission.key, &permission.range_end));
                out.push(b'\n');
            }
        }
    }
}

fn range_text(key: &[u8], end: &[u8]) -> Vec<u8> {
    let mut line = match end {
        b"" => return [b"\t", key].concat(),
        b"\0" => [b"\t[", key, b", <open ended>"].concat(),
        end => [b"\t[", key, b", ", end, b")"].concat(),
    };
    if !key.is_empty() && prefix_end(key) == end {
        line.extend([b" (prefix ", key, b")"].concat());
    }
    line
}

fn alarm_text(member: u64, alarm: i32) -> String {
    let name = AlarmType::try_from(alarm).map_or("", |alarm| alarm.as_str_name());
    format!("memberID:{member} alarm:{name} ")
}

pub(super) fn health_text(health: &Health) -> String {
    let Health {
        endpoint,
        took,
        error,
    } = health;
    match error {
        None => format!("{endpoint} is healthy: successfully committed proposal: took = {took}"),
        Some(error) => format!("{endpoint} is unhealthy: failed to commit proposal: {error}"),
    }
}

fn transaction(out: &mut Vec<u8>, txn: &TxnResponse, hex: bool) {
    line(out, if txn.succeeded { "SUCCESS" } else { "FAILURE" });
    for ResponseOp { response } in &txn.responses {
        line(out, "");
        let reply = match response {
            Some(Response::ResponseRange(range)) => {
                CommandOutput::Range(range.clone(), super::RangeStyle::default())
            }
            Some(Response::ResponsePut(put)) => CommandOutput::Put(put.clone()),
            Some(Response::ResponseDeleteRange(deleted)) => CommandOutput::Delete(deleted.clone()),
            Some(Response::ResponseTxn(txn)) => CommandOutput::Txn(txn.clone()),
            None => continue,
        };
        out.extend(render(&reply, hex));
    }
}

fn prev_kvs(out: &mut Vec<u8>, kvs: &[KeyValue], hex: bool) {
    for kv in kvs {
        pair(out, kv, false, hex);
    }
}

fn pair(out: &mut Vec<u8>, kv: &KeyValue, values_only: bool, hex: bool) {
    for bytes in [&kv.key, &kv.value]
        .into_iter()
        .skip(usize::from(values_only))
    {
        if hex {
            out.extend(
                bytes
                    .iter()
                    .flat_map(|byte| format!("\\x{byte:02x}").into_bytes()),
            );
        } else {
            out.extend(bytes);
        }
        out.push(b'\n');
    }
}

fn line(out: &mut Vec<u8>, text: &str) {
    out.extend(text.bytes());
    out.push(b'\n');
}
