//! `/debug/vars` in the format of Go's expvar: the command line and the raft status.
//!
//! Go's heap statistics do not apply and are omitted.

use http::{Response, StatusCode};
use serde::Serialize;
use syntax::secret::{REDACTED, hide_credentials, names_secret};

use super::json;
use crate::clients::api::Api;
use crate::clients::body::Body;

#[derive(Serialize)]
struct Vars {
    cmdline: Vec<String>,
    file_descriptor_limit: u64,
    #[serde(rename = "raft.status")]
    raft_status: RaftStatus,
}

/// etcd's raft status format, with hexadecimal ids.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct RaftStatus {
    id: String,
    term: u64,
    commit: u64,
    lead: String,
    raft_state: &'static str,
    applied: u64,
}

/// `GET /debug/vars`.
pub(super) fn vars(api: &Api) -> Response<Body> {
    let counters = api.handle.counters();
    let (id, leader) = (api.handle.member_id(), counters.leader.get());
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    let arguments = std::env::args_os().map(|arg| arg.to_string_lossy().into_owned());
    let vars = Vars {
        cmdline: without_secrets(arguments),
        file_descriptor_limit: limit.unwrap_or(u64::MAX),
        raft_status: RaftStatus {
            id: format!("{id:x}"),
            term: counters.term.get(),
            commit: counters.proposals_committed.get(),
            lead: format!("{leader:x}"),
            raft_state: match leader {
                _ if leader == id => "StateLeader",
                // Candidates are reported as followers.
                _ => "StateFollower",
            },
            applied: counters.proposals_applied.get(),
        },
    };
    json(StatusCode::OK, &vars)
}

fn without_secrets(args: impl Iterator<Item = String>) -> Vec<String> {
    let mut flag = String::new();
    let redacted = args.map(|arg| {
        let previous = std::mem::take(&mut flag);
        match arg.split_once('=') {
            _ if !arg.starts_with('-') && names_secret(&previous, &arg) => REDACTED.to_owned(),
            Some((name, value)) if name.starts_with('-') && names_secret(name, value) => {
                format!("{name}={REDACTED}")
            }
            None if arg.starts_with('-') => {
                flag.clone_from(&arg);
                arg
            }
            _ => hide_credentials(&arg),
        }
    });
    redacted.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_not_shown() {
        for (line, wanted) in [
            ("etcd --name n", "etcd --name n"),
            (
                "etcd --discovery-password=p x",
                "etcd --discovery-password=[redacted] x",
            ),
            (
                "etcd --discovery=http://u:p@h",
                "etcd --discovery=http://u:[redacted]@h",
            ),
            (
                "etcd -discovery-password p x",
                "etcd -discovery-password [redacted] x",
            ),
            (
                "etcd --discovery-password --name n",
                "etcd --discovery-password --name n",
            ),
        ] {
            let words = line.split(' ').map(str::to_owned);
            assert_eq!(without_secrets(words).join(" "), wanted);
        }
    }
}
