//! The `fields` format for scripts: one `"Name" : value` per line, numbers in decimal, bytes quoted.
//! Field names and their order match etcdctl.

use std::fmt::Display;

use store_proto::etcdserverpb::{
    AlarmType, MemberListResponse, ResponseHeader, ResponseOp, StatusResponse, TxnResponse,
    response_op::Response,
};
use store_proto::mvccpb::KeyValue;

use super::quoted;
use super::{CommandOutput, RangeStyle};

/// Returns `None` for results that etcdctl does not print in this format.
pub(crate) fn render(response: &CommandOutput, hex: bool) -> Option<String> {
    let mut out = Lines {
        text: String::new(),
        hex,
    };
    match response {
        CommandOutput::Range(range, _) => {
            out.header(range.header.as_ref());
            range.kvs.iter().for_each(|kv| out.pair("", kv));
            out.field("More", range.more);
            out.field("Count", range.count);
        }
        CommandOutput::Put(put) => {
            out.header(put.header.as_ref());
            put.prev_kv.iter().for_each(|kv| out.pair("Prev", kv));
        }
        CommandOutput::Delete(deleted) => {
            out.header(deleted.header.as_ref());
            out.field("Deleted", deleted.deleted);
            deleted.prev_kvs.iter().for_each(|kv| out.pair("Prev", kv));
        }
        CommandOutput::Txn(txn) => out.transaction(txn),
        CommandOutput::Compaction(done, _) => out.header(done.header.as_ref()),
        CommandOutput::Grant(lease) => {
            out.header(lease.header.as_ref());
            out.lease("ID", lease.id);
            out.field("TTL", lease.ttl);
        }
        CommandOutput::Revoke(done, _) => out.header(done.header.as_ref()),
        CommandOutput::TimeToLive(lease, _) => {
            out.header(lease.header.as_ref());
            out.lease("ID", lease.id);
            out.field("TTL", lease.ttl);
            out.field("GrantedTTL", lease.granted_ttl);
            lease
                .keys
                .iter()
                .for_each(|key| out.field("Key", quoted(key)));
        }
        CommandOutput::KeepAlive(lease) => {
            out.header(lease.header.as_ref());
            out.lease("ID", lease.id);
            out.field("TTL", lease.ttl);
        }
        CommandOutput::Leases(leases) => {
            out.header(leases.header.as_ref());
            leases
                .leases
                .iter()
                .for_each(|lease| out.lease("ID", lease.id));
        }
        CommandOutput::Members(list) => out.members(list),
        CommandOutput::MemberAdd(..)
        | CommandOutput::MemberRemove(..)
        | CommandOutput::MemberUpdate(..)
        | CommandOutput::MemberPromote(..) => return None,
        CommandOutput::Alarms(alarms) => {
            out.header(alarms.header.as_ref());
            for alarm in &alarms.alarms {
                out.id("MemberID", alarm.member_id);
                let name = AlarmType::try_from(alarm.alarm).map_or("", |alarm| alarm.as_str_name());
                out.field("AlarmType", name);
                out.blank();
            }
        }
        CommandOutput::Watch(watch) => {
            out.header(watch.header.as_ref());
            for event in &watch.events {
                out.field("Type", event.r#type().as_str_name());
                event.prev_kv.iter().for_each(|kv| out.pair("Prev", kv));
                event.kv.iter().for_each(|kv| out.pair("", kv));
            }
        }
        CommandOutput::AuthStatus(_) | CommandOutput::User(..) | CommandOutput::Users(_) => {
            return None;
        }
        CommandOutput::Role(_, role) => {
            out.header(role.header.as_ref());
            for permission in &role.perm {
                // etcdctl prints two spaces here.
                let kind = permission.perm_type().as_str_name();
                out.field("PermType", format_args!(" {kind}"));
                out.field("Key", quoted(&permission.key));
                out.field("RangeEnd", quoted(&permission.range_end));
            }
        }
        CommandOutput::Roles(list) => {
            out.header(list.header.as_ref());
            let roles = list.roles.iter();
            let roles: String = roles
                .map(|role| format!(" {}", quoted(role.as_bytes())))
                .collect();
            out.text.push_str(&format!("\"Roles\" :{roles}\n"));
        }
        CommandOutput::Done(done) => out.header(done.header.as_ref()),
        CommandOutput::Health(all) => {
            for health in all {
                out.field("Endpoint", quoted(health.endpoint.as_bytes()));
                out.field("Health", health.error.is_none());
                out.field("Took", &health.took);
                out.field("Error", health.error.as_deref().unwrap_or_default());
                out.blank();
            }
        }
        CommandOutput::Status(all) => all
            .iter()
            .for_each(|(endpoint, status)| out.status(endpoint, status)),
        CommandOutput::Hash(all) => {
            for (endpoint, hash) in all {
                out.header(hash.header.as_ref());
                out.field("Endpoint", quoted(endpoint.as_bytes()));
                out.field("Hash", hash.hash);
                out.field("HashRevision", hash.hash_revision);
                out.blank();
            }
        }
    }
    Some(out.text)
}

struct Lines {
    text: String,
    /// Print IDs in hex.
    hex: bool,
}

impl Lines {
    fn field(&mut self, name: &str, value: impl Display) {
        self.text.push_str(&format!("\"{name}\" : {value}\n"));
    }

    /// Prints a cluster or member ID.
    fn id(&mut self, name: &str, id: u64) {
        if self.hex {
            self.field(name, format_args!("{id:x}"));
        } else {
            self.field(name, id);
        }
    }

    fn lease(&mut self, name: &str, lease: i64) {
        if self.hex {
            self.field(name, format_args!("{lease:016x}"));
        } else {
            self.field(name, lease);
        }
    }

    fn blank(&mut self) {
        self.text.push('\n');
    }

    fn header(&mut self, header: Option<&ResponseHeader>) {
        let header = header.copied().unwrap_or_default();
        self.id("ClusterID", header.cluster_id);
        self.id("MemberID", header.member_id);
        // Some responses, such as the member list, have no revision.
        if header.revision > 0 {
            self.field("Revision", header.revision);
        }
        self.field("RaftTerm", header.raft_term);
    }

    fn pair(&mut self, prefix: &str, kv: &KeyValue) {
        self.field(&format!("{prefix}Key"), quoted(&kv.key));
        self.field(&format!("{prefix}CreateRevision"), kv.create_revision);
        self.field(&format!("{prefix}ModRevision"), kv.mod_revision);
        self.field(&format!("{prefix}Version"), kv.version);
        self.field(&format!("{prefix}Value"), quoted(&kv.value));
        self.lease(&format!("{prefix}Lease"), kv.lease);
    }

    fn transaction(&mut self, txn: &TxnResponse) {
        self.header(txn.header.as_ref());
        self.field("Succeeded", txn.succeeded);
        for ResponseOp { response } in &txn.responses {
            let text = match response {
                Some(Response::ResponseRange(range)) => render(
                    &CommandOutput::Range(range.clone(), RangeStyle::default()),
                    self.hex,
                ),
                Some(Response::ResponsePut(put)) => {
                    render(&CommandOutput::Put(put.clone()), self.hex)
                }
                Some(Response::ResponseDeleteRange(deleted)) => {
                    render(&CommandOutput::Delete(deleted.clone()), self.hex)
                }
                Some(Response::ResponseTxn(txn)) => {
                    render(&CommandOutput::Txn(txn.clone()), self.hex)
                }
                None => continue,
            };
            self.text.push_str(&text.unwrap_or_default());
        }
    }

    fn members(&mut self, list: &MemberListResponse) {
        self.header(list.header.as_ref());
        for member in &list.members {
            self.id("ID", member.id);
            self.field("Name", quoted(member.name.as_bytes()));
            member
                .peer_ur_ls
                .iter()
                .for_each(|url| self.field("PeerURL", quoted(url.as_bytes())));
            member
                .client_ur_ls
                .iter()
                .for_each(|url| self.field("ClientURL", quoted(url.as_bytes())));
            self.field("IsLearner", member.is_learner);
            self.blank();
        }
    }

    fn status(&mut self, endpoint: &str, status: &StatusResponse) {
        self.header(status.header.as_ref());
        self.field("Version", quoted(status.version.as_bytes()));
        self.field("StorageVersion", quoted(status.storage_version.as_bytes()));
        self.field("DBSize", status.db_size);
        self.field("DBSizeInUse", status.db_size_in_use);
        self.field("DBSizeQuota", status.db_size_quota);
        self.field("Leader", status.leader);
        self.field("IsLearner", status.is_learner);
        self.field("RaftIndex", status.raft_index);
        self.field("RaftTerm", status.raft_term);
        self.field("RaftAppliedIndex", status.raft_applied_index);
        self.field("Errors", format!("[{}]", status.errors.join(" ")));
        self.field("Endpoint", quoted(endpoint.as_bytes()));
        let downgrade = status.downgrade_info.clone().unwrap_or_default();
        let target = quoted(downgrade.target_version.as_bytes());
        self.field("DowngradeTargetVersion", target);
        self.field("DowngradeEnabled", downgrade.enabled);
        self.blank();
    }
}
