//! The requests that an old worker began before a container ended. One of them may wait for another instance or for a login
//! service, and then be sent to the old address. The worker makes that choice alone, after any test that `stale.rs` can set.
//!
//! So this part of the guard lowers the worker's limit of open files to 0. Its connections go on, and it opens no other.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use rustix::process::{Gid, Pid, Resource, Rlimit, Uid, prlimit};
use rustix::thread::{set_thread_res_gid, set_thread_res_uid};
use transport::socket_table::{self, Entry, OWN, SYN_SENT};

use super::marks::ANY_PEER;
use super::take_out;
use super::unix_table;
use crate::proxy::Proxy;
use crate::streams::Stream;

/// Each needs a command, and the guard has little time. A further stream counts as waiting.
const STREAMS_MAX: usize = 500;

/// Limits the `old` workers in which a request may wait for one of `peers`, and returns their PIDs. `marks::peers` names those.
/// A worker whose connections cannot be listed is limited too.
pub(crate) fn stop_connecting(
    (kind, folder): (Proxy, &Path),
    old: &[(i32, u64)],
    peers: &BTreeSet<String>,
) -> Vec<i32> {
    if old.is_empty() || peers.is_empty() {
        return Vec::new();
    }
    let inodes = (kind == Proxy::Nginx).then(|| sockets_to(peers).ok());
    let may_wait = |pid: i32| match &inodes {
        None => has_stream(folder, pid, peers).unwrap_or(true),
        Some(None) => true,
        Some(Some(inodes)) => {
            !inodes.is_empty() && as_owner(pid, || has_socket(pid, inodes)).unwrap_or(true)
        }
    };
    let none = Rlimit {
        current: Some(0),
        maximum: Some(0),
    };
    let limit = |pid: &i32| {
        if kind == Proxy::Haproxy {
            // A further request would get an error. After a closed connection, its client asks a current worker.
            // A limited worker takes no command.
            take_out::close_in_old_worker(folder, *pid, take_out::ALL_ROUTES);
        }
        let lower = || Ok(prlimit(Pid::from_raw(*pid), Resource::Nofile, none)?);
        let result = as_owner(*pid, lower);
        if let Err(error) = &result
            && agent::process::run_name(*pid).is_some()
        {
            tracing::error!(%error, "cannot keep the proxy's old worker {pid} from an ended container's address");
        }
        result.is_ok()
    };
    let pids = old.iter().map(|(pid, _)| *pid);
    pids.filter(|pid| may_wait(*pid)).filter(limit).collect()
}

/// Whether one of the `old` workers is known to wait for `address` to accept a connection.
pub(crate) fn is_connecting(old: &[(i32, u64)], address: &str) -> bool {
    let is_attempt = |one: &Entry| one.state == SYN_SENT && one.peer.to_string() == address;
    let attempts = socket_table::tcp(OWN, is_attempt).unwrap_or_default();
    let inodes = BTreeSet::from_iter(attempts.iter().map(|one| one.inode));
    let has_attempt = |pid| as_owner(pid, || has_socket(pid, &inodes)).unwrap_or(false);
    !inodes.is_empty() && old.iter().any(|(pid, _)| has_attempt(*pid))
}

/// The inodes of this host's sockets that are connected, or connecting, to one of `peers`.
fn sockets_to(peers: &BTreeSet<String>) -> io::Result<BTreeSet<u64>> {
    if peers.contains(ANY_PEER) {
        return Err(io::Error::other(
            "a forward auth service has no known address",
        ));
    }
    let is_wanted = |one: &Entry| peers.contains(&one.peer.to_string());
    let tcp = socket_table::tcp(OWN, is_wanted)?.into_iter();
    let mut all = Vec::from_iter(tcp.map(|one| (one.peer.to_string(), one.inode)));
    if peers.iter().any(|peer| peer.starts_with('/')) {
        all.extend(unix_table::read()?);
    }
    all.retain(|(peer, inode)| *inode != 0 && peers.contains(peer));
    Ok(all.into_iter().map(|(_, inode)| inode).collect())
}

/// Unlike `agent::process::sockets`, this fails if a link is not readable, which must not count as "no socket".
fn has_socket(pid: i32, inodes: &BTreeSet<u64>) -> io::Result<bool> {
    for file in fs::read_dir(format!("/proc/{pid}/fd"))?.flatten() {
        let target = match fs::read_link(file.path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => continue,
            other => other?.display().to_string(),
        };
        let inode = (target.strip_prefix("socket:["))
            .and_then(|rest| rest.trim_end_matches(']').parse().ok());
        if inode.is_some_and(|inode| inodes.contains(&inode)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// haproxy lists its streams, so a WebSocket or a download does not count. nginx has no such list.
fn has_stream(folder: &Path, pid: i32, peers: &BTreeSet<String>) -> io::Result<bool> {
    // The command's own stream is always among them.
    let text = take_out::ask_worker(folder, pid, "show sess", " proto=")?;
    let streams = text.lines().filter_map(Stream::parse);
    let streams = streams.filter(|one| peers.contains(&format!("{}/{}", one.backend, one.server)));
    for (index, stream) in streams.enumerate() {
        let ask = |command: &str| take_out::ask_worker(folder, pid, command, "\n");
        if index >= STREAMS_MAX || stream.is_unanswered(ask)? {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Runs `work` in a thread that has the account of a process. As root, muster's unit and its container lack the
/// capabilities for another account's files and limits.
fn as_owner<T: Send>(pid: i32, work: impl FnOnce() -> io::Result<T> + Send) -> io::Result<T> {
    let status = agent::process::status(pid).ok_or(io::ErrorKind::NotFound)?;
    let (user, group) = (Uid::from_raw(status.ruid), Gid::from_raw(status.rgid));
    let run = || {
        set_thread_res_gid(group, group, group)?;
        set_thread_res_uid(user, user, user)?;
        work()
    };
    std::thread::scope(|scope| {
        std::thread::Builder::new()
            .spawn_scoped(scope, run)?
            .join()
            .unwrap_or_else(|_| Err(io::Error::other("a thread panicked")))
    })
}
