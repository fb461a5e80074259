//! The TCP ports that are open in confd's network, and the container that owns that network.
//! All of it comes from `/proc` (proc_net(5)).

use std::collections::BTreeSet;

use agent::process::{Stat, all_pids, listed_children};
use transport::socket_table::{OWN, tcp_listeners};

const CONTAINER_ID_DIGITS: usize = 64;

pub(crate) fn all() -> BTreeSet<u16> {
    sockets().map(|(port, _)| port).collect()
}

/// The ports of the processes that confd has started, and of their children.
pub(crate) fn of_descendants() -> BTreeSet<u16> {
    let (mut open, mut parents) = (BTreeSet::new(), vec![std::process::id().cast_signed()]);
    while let Some(parent) = parents.pop() {
        let is_child =
            |pid: &u32| Stat::of(pid.cast_signed()).is_some_and(|stat| stat.parent == parent);
        for pid in listed_children(parent).unwrap_or_else(|| all_pids().filter(is_child).collect())
        {
            open.extend(agent::process::sockets(pid.cast_signed()).unwrap_or_default());
            parents.push(pid.cast_signed());
        }
    }
    sockets()
        .filter(|(_, inode)| open.contains(inode))
        .map(|(port, _)| port)
        .collect()
}

/// The id of confd's container, or of the container whose network it has joined. Docker and Podman both mount
/// `/etc/hosts` from a folder with that name.
pub(crate) fn container() -> Option<String> {
    let mut mounts = agent::process::mounts().into_iter();
    let hosts = mounts.find(|mount| mount.mount_point == *"/etc/hosts")?;
    let is_id = |name: &&str| {
        name.len() == CONTAINER_ID_DIGITS && name.bytes().all(|byte| byte.is_ascii_hexdigit())
    };
    hosts.root.rsplit('/').find(is_id).map(str::to_owned)
}

/// Each listener's port, with its inode.
fn sockets() -> impl Iterator<Item = (u16, u64)> {
    let listeners = tcp_listeners(OWN).into_iter().flatten();
    listeners.map(|one| (one.local.port(), one.inode))
}
