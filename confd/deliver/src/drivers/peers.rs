//! Finds the user's nginx or haproxy that reads a resource's file, and the addresses to which it has requests in flight.
//! Unlike `in_flight.rs`, it relies on no names of servers, and follows a proxy into a network namespace of its own.

use std::collections::BTreeMap;
use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use agent::process::{Stat, all_pids};
use confd_decide::agent::Fault;
use confd_decide::listing::Reload;
use confd_decide::reload::Driver;
use transport::socket_table::{self, Entry, OWN};

use super::haproxy::{await_master, is_absent, send_command};
use super::in_flight::{RECEIVING, sockets_of};
use super::process::read_pid;
use super::{docker, fault};

/// A slow engine must not hold up the status.
const INSPECT_TIMEOUT: Duration = Duration::from_secs(2);
/// 8: a worker is a few generations below a container's first process.
const ANCESTORS_MAX: usize = 8;

/// How confd finds a proxy.
enum Handle<'a> {
    /// A socket of haproxy, and whether it is the master's.
    Socket(&'a Path, bool),
    /// The proxies at or below these processes; without any, those in confd's network.
    Processes(Option<Vec<i32>>),
}

/// One address for each request or connection; `None` if confd sees no such proxy. An error may pass.
pub async fn request_peers(reload: &Reload) -> Result<Option<Vec<SocketAddr>>, Fault> {
    match handle(reload).await {
        None => Ok(None),
        Some(Handle::Socket(socket, is_master)) => ask_haproxy(socket, is_master).await,
        Some(Handle::Processes(roots)) => {
            let found = tokio::task::spawn_blocking(move || connections(roots.as_deref())).await;
            found.map_err(|error| fault(error.to_string()))
        }
    }
}

/// Whether the proxy runs, as far as confd can see.
pub async fn sees_proxy(reload: &Reload) -> bool {
    match handle(reload).await {
        None => false,
        Some(Handle::Socket(socket, _)) => !is_absent(socket).await,
        Some(Handle::Processes(roots)) => {
            let found = tokio::task::spawn_blocking(move || proxies(roots.as_deref())).await;
            found.is_ok_and(|proxies| !proxies.is_empty())
        }
    }
}

async fn handle(reload: &Reload) -> Option<Handle<'_>> {
    let named_in = |pid_file: &Path| {
        read_pid(pid_file)
            .map(|pid| pid.as_raw_nonzero().get())
            .into_iter()
            .collect()
    };
    Some(Handle::Processes(match reload {
        Reload::None => return None,
        Reload::Command => None,
        Reload::Exec => Some(vec![std::process::id().cast_signed()]),
        Reload::Driver(driver) => match driver {
            Driver::HaproxyMaster { socket, .. }
            | Driver::HaproxyRuntime {
                master: Some(socket),
                ..
            } => return Some(Handle::Socket(socket, true)),
            Driver::HaproxyRuntime { socket, .. } => return Some(Handle::Socket(socket, false)),
            Driver::Nginx(settings) => Some(named_in(&settings.pid_file)),
            Driver::Signal { pid_file, .. } => Some(named_in(pid_file)),
            Driver::Docker { label, host, .. } => {
                let containers = docker::inspect(label, host, INSPECT_TIMEOUT).await;
                let pids = containers
                    .iter()
                    .flatten()
                    .filter_map(|one| one["State"]["Pid"].as_i64());
                Some(
                    pids.flat_map(i32::try_from)
                        .filter(|pid| *pid > 0)
                        .collect(),
                )
            }
            Driver::Systemd { .. } | Driver::Http { .. } => None,
        },
    }))
}

/// Asks each worker for its own servers, because a name such as `web1` may mean another address after a reload.
async fn ask_haproxy(socket: &Path, is_master: bool) -> Result<Option<Vec<SocketAddr>>, Fault> {
    let mut workers = vec![String::new()];
    if is_master {
        let Ok(all) = await_master(socket).await else {
            return Ok(None);
        };
        let pids = all.workers.iter().chain(&all.old_workers);
        workers = pids.map(|pid| format!("@!{pid} ")).collect();
    } else if send_command(socket, "show info").await.is_err() {
        return Ok(None);
    }
    let mut peers = Vec::new();
    for worker in &workers {
        let servers = send_command(socket, &format!("{worker}show servers state")).await?;
        let streams = send_command(socket, &format!("{worker}show sess")).await?;
        // The command's own stream is always listed.
        if !servers.contains("srv_addr") || !streams.contains(" srv=") {
            return Err(fault("a worker of haproxy did not answer"));
        }
        peers.extend(stream_peers(&servers, &streams));
    }
    if !is_master {
        // Last, so that a worker which a reload replaces meanwhile counts twice and not never.
        let info = send_command(socket, "show info").await?;
        let old = tokio::task::spawn_blocking(move || old_workers_peers(&info)).await;
        peers.extend(
            old.map_err(|error| fault(error.to_string()))?
                .unwrap_or_default(),
        );
    }
    Ok((!workers.is_empty()).then_some(peers))
}

/// Only the master passes commands to the workers from before a reload, so without its socket their connections count. They are
/// the siblings of the worker that has given this response to `show info`.
fn old_workers_peers(info: &str) -> Option<Vec<SocketAddr>> {
    let current: i32 = info
        .lines()
        .find_map(|line| line.strip_prefix("Pid: ")?.parse().ok())?;
    let parent_of = |pid| Some(Stat::of(pid).filter(|stat| stat.name == "haproxy")?.parent);
    let parent = parent_of(current)?;
    let old: Vec<i32> = all_pids()
        .filter(|pid| *pid != current && parent_of(*pid) == Some(parent))
        .collect();
    connections(Some(&old))
}

/// haproxy's management guide, "show servers state" and "show sess".
fn stream_peers(servers: &str, streams: &str) -> Vec<SocketAddr> {
    let servers = BTreeMap::from_iter(servers.lines().filter_map(|line| {
        let fields = Vec::from_iter(line.split(' '));
        let address = SocketAddr::new(fields.get(4)?.parse().ok()?, fields.get(18)?.parse().ok()?);
        Some(((fields[1], fields[3]), address))
    }));
    let peers = streams.lines().filter_map(|line| {
        let field = |name| line.split(' ').find_map(|word| word.strip_prefix(name));
        servers.get(&(field("be=")?, field("srv=")?)).copied()
    });
    peers.collect()
}

/// The processes of [`Handle::Processes`], by a process that stands for their network.
fn proxies(roots: Option<&[i32]>) -> BTreeMap<String, Vec<i32>> {
    let processes = BTreeMap::from_iter(all_pids().filter_map(|pid| Some((pid, Stat::of(pid)?))));
    let network = |pid: &str| fs::read_link(format!("/proc/{pid}/ns/net")).ok();
    let mut proxies = BTreeMap::<String, Vec<i32>>::new();
    for (&pid, stat) in &processes {
        if stat.has_ended || !["nginx", "openresty", "haproxy"].contains(&stat.name.as_str()) {
            continue;
        }
        let ancestors = std::iter::successors(Some(pid), |pid| Some(processes.get(pid)?.parent));
        let root = match roots {
            Some(roots) => ancestors
                .take(ANCESTORS_MAX)
                .find(|pid| roots.contains(pid))
                .map(|pid| pid.to_string()),
            None => network(&pid.to_string())
                .is_none_or(|one| Some(one) == network(OWN))
                .then(|| OWN.to_owned()),
        };
        if let Some(root) = root {
            proxies.entry(root).or_default().push(pid);
        }
    }
    proxies
}

/// The peers of those processes.
fn connections(roots: Option<&[i32]>) -> Option<Vec<SocketAddr>> {
    let (proxies, mut peers) = (proxies(roots), Vec::new());
    for (root, pids) in &proxies {
        let files = sockets_of(pids.iter().copied());
        let is_held = |one: &Entry| {
            one.inode != 0
                && RECEIVING.contains(&one.state)
                && files.as_ref().is_none_or(|all| all.contains(&one.inode))
        };
        peers.extend(
            socket_table::tcp(root, is_held)
                .ok()?
                .iter()
                .map(|one| one.peer),
        );
    }
    (!proxies.is_empty()).then_some(peers)
}
