//! The `table` format, for member lists and per-endpoint results.
//! This file builds the rows; `store-utl` draws the borders.

use store_utl::{render_table, size};

use super::CommandOutput;

/// Returns `None` for results that have no rows.
pub(crate) fn render(response: &CommandOutput) -> Option<String> {
    let head: &[&str] = match response {
        CommandOutput::Members(_) => &[
            "ID",
            "STATUS",
            "NAME",
            "PEER ADDRS",
            "CLIENT ADDRS",
            "IS LEARNER",
        ],
        CommandOutput::Health(_) => &["ENDPOINT", "HEALTH", "TOOK", "ERROR"],
        CommandOutput::Status(_) => &[
            "ENDPOINT",
            "ID",
            "VERSION",
            "STORAGE VERSION",
            "DB SIZE",
            "IN USE",
            "PERCENTAGE NOT IN USE",
            "QUOTA",
            "IS LEADER",
            "IS LEARNER",
            "RAFT TERM",
            "RAFT INDEX",
            "RAFT APPLIED INDEX",
            "ERRORS",
            "DOWNGRADE TARGET VERSION",
            "DOWNGRADE ENABLED",
        ],
        CommandOutput::Hash(_) => &["ENDPOINT", "HASH", "HASH REVISION"],
        _ => return None,
    };
    Some(render_table(head, &rows(response)))
}

/// The rows, which the simple format prints too.
pub(crate) fn rows(response: &CommandOutput) -> Vec<Vec<String>> {
    match response {
        CommandOutput::Members(list) => list
            .members
            .iter()
            .map(|member| {
                let status = if member.name.is_empty() {
                    "unstarted"
                } else {
                    "started"
                };
                vec![
                    format!("{:x}", member.id),
                    status.to_owned(),
                    member.name.clone(),
                    member.peer_ur_ls.join(","),
                    member.client_ur_ls.join(","),
                    member.is_learner.to_string(),
                ]
            })
            .collect(),
        CommandOutput::Health(all) => all
            .iter()
            .map(|health| {
                vec![
                    health.endpoint.clone(),
                    health.error.is_none().to_string(),
                    health.took.clone(),
                    health.error.clone().unwrap_or_default(),
                ]
            })
            .collect(),
        CommandOutput::Status(all) => all
            .iter()
            .map(|(endpoint, status)| {
                let member = status.header.unwrap_or_default().member_id;
                let used = status.db_size_in_use.saturating_mul(100);
                let free = 100 - used.checked_div(status.db_size).unwrap_or(100);
                let downgrade = status.downgrade_info.clone().unwrap_or_default();
                vec![
                    endpoint.clone(),
                    format!("{member:x}"),
                    status.version.clone(),
                    status.storage_version.clone(),
                    size(status.db_size),
                    size(status.db_size_in_use),
                    format!("{free}%"),
                    size(status.db_size_quota),
                    (status.leader == member).to_string(),
                    status.is_learner.to_string(),
                    status.raft_term.to_string(),
                    status.raft_index.to_string(),
                    status.raft_applied_index.to_string(),
                    status.errors.join(", "),
                    downgrade.target_version,
                    downgrade.enabled.to_string(),
                ]
            })
            .collect(),
        CommandOutput::Hash(all) => all
            .iter()
            .map(|(endpoint, hash)| {
                vec![
                    endpoint.clone(),
                    hash.hash.to_string(),
                    hash.hash_revision.to_string(),
                ]
            })
            .collect(),
        _ => Vec::new(),
    }
}
