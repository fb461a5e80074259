//! Reads the v2 data of an etcd data folder without modifying it. `member/snap` holds periodic JSON snapshots of the
//! key tree (`snapshot.rs`), and `member/wal` every request since (`log.rs`). `tree.rs` replays the requests, and
//! `message.rs` defines their encoding. The formats are those of etcd 2.1 to 3.5 (packages `walpb`, `snappb`, `raftpb`
//! and `etcdserverpb`).

mod log;
mod message;
mod snapshot;
#[cfg(test)]
mod tests;
mod tree;

use std::path::{Path, PathBuf};

use agent::Failure;

use self::message::{ConfChange, ConfChangeKind, EntryKind, Proposal};
use self::tree::Unreadable;
pub(crate) use self::tree::{Content, Node, Tree};

pub(crate) struct V2Data {
    /// All v2 keys, including etcd's own cluster metadata.
    pub(crate) tree: Tree,
    /// Number of v3 requests in the log. They do not affect the tree.
    pub(crate) v3_requests: u64,
    /// Skipped snapshot files, each with the reason.
    pub(crate) skipped: Vec<String>,
    /// The log ends in a partial record, as it does after a crash.
    pub(crate) torn: bool,
}

/// Reads an etcd data folder or a backup of one.
pub(crate) fn read(dir: &Path, wal: Option<&Path>) -> Result<V2Data, Failure> {
    let base = base(dir)?;
    let wal = wal.map_or_else(|| base.join("wal"), Path::to_owned);
    let (start, skipped) = snapshot::newest(&base.join("snap"))?;
    let log = log::read(&wal, (start.index, start.term))?;
    let mut tree = match &start.tree {
        Some((bytes, file)) => Tree::from_json(bytes).map_err(|cause| match cause {
            Unreadable::Expected(expected) => damaged(
                file,
                format_args!("expected {expected} in the tree of keys"),
            ),
            Unreadable::TooDeep(cause) => Failure::new(format!("read {}: {cause}", file.display()))
                .hint("delete the key in etcd (without the leading /1), and let etcd write a new snapshot"),
        })?,
        None => Tree::new(),
    };
    let mut v3_requests = 0;
    for entry in &log.entries {
        let unreadable = |detail: &str| {
            let detail = format_args!("entry {} is not a valid {detail}", entry.index);
            damaged(&wal, detail)
        };
        match entry.kind() {
            EntryKind::Normal => match Proposal::decode(&entry.data) {
                Some(Proposal::None) => {}
                Some(Proposal::V3) => v3_requests += 1,
                Some(Proposal::Request(request)) => match request.method() {
                    Some(method) => tree.perform(method, &request),
                    None => return Err(unreadable("request (unknown method)")),
                },
                None => return Err(unreadable("request")),
            },
            EntryKind::ConfChange => match ConfChange::decode(&entry.data) {
                Some(change) => change_members(&mut tree, &change),
                None => return Err(unreadable("membership change")),
            },
            EntryKind::Other => {}
        }
    }
    Ok(V2Data {
        tree,
        v3_requests,
        skipped,
        torn: log.torn,
    })
}

/// Replays a membership change. Members are stored in the tree, so their changes advance its index.
fn change_members(tree: &mut Tree, change: &ConfChange) {
    let member = format!("/0/members/{:x}", change.member);
    let attributes = format!("{member}/raftAttributes");
    let removed = format!("/0/removed_members/{:x}", change.member);
    let (exists, was_removed) = (tree.get(&member).is_some(), tree.get(&removed).is_some());
    match change.kind() {
        _ if was_removed => {}
        ConfChangeKind::Add if !exists => tree.ensure_file(&attributes),
        ConfChangeKind::Add if change.promotes() => tree.touch(&attributes),
        ConfChangeKind::Update if exists => tree.touch(&attributes),
        ConfChangeKind::Remove if exists => {
            tree.drop_all(&member);
            tree.ensure_file(&removed);
        }
        _ => {}
    }
}

/// Returns the folder that contains `snap` and `wal`.
fn base(dir: &Path) -> Result<PathBuf, Failure> {
    let member = dir.join("member");
    if member.join("snap").is_dir() || member.join("wal").is_dir() {
        return Ok(member);
    }
    let display = dir.display();
    if !dir.exists() {
        return Err(Failure::new(format!(
            "stat {display}: no such file or directory"
        )));
    }
    Err(
        Failure::new(format!("{display} is not the data folder of an etcd")).hint(
            "pass etcd's --data-dir, or a folder created by `etcdctl backup`; it must contain member/snap and \
             member/wal",
        ),
    )
}

fn damaged(file: &Path, detail: impl std::fmt::Display) -> Failure {
    Failure::new(format!("read {}: {detail}", file.display()))
        .hint("stop etcd and copy the folder again, or use the folder of another member")
}
