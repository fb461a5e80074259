//! Both sides of a grant's socket: a program in a container finds its folder and its host,
//! and the host finds the addresses of a program that has connected.

use std::collections::BTreeSet;
use std::fs;
use std::net::{IpAddr, Ipv6Addr};
use std::path::Path;

use agent::process::{MountInfo, mounts};
use catalog::grant::{FOLDER, MOUNT, STORE_SOCKET};
use catalog::usage::{NOTICE_FILE, Notice};

/// A container has a few addresses, and the list is sent with each connection.
const ADDRESSES_MAX: usize = 32;

/// The grant's folder in this container. It is still empty if the container has started before muster.
#[must_use]
pub fn mounted() -> Option<&'static Path> {
    let folder = Some(Path::new(MOUNT)).filter(|folder| folder.is_dir())?;
    let is_grants = |mount: &MountInfo| {
        let parent = Path::new(&mount.root).parent();
        parent.is_some_and(|parent| parent.ends_with(FOLDER)) && mount.mount_point == folder
    };
    (folder.join(STORE_SOCKET).exists() || mounts().iter().any(is_grants)).then_some(folder)
}

/// `None` until muster has served this folder.
#[must_use]
pub fn notice(folder: &Path) -> Option<Notice> {
    Notice::from_json(&fs::read(folder.join(NOTICE_FILE)).ok()?)
}

/// The addresses in a process's network namespace at which others may reach it; IPv4 first.
#[must_use]
pub fn addresses_of(pid: i32) -> Vec<IpAddr> {
    let read = |name| fs::read_to_string(format!("/proc/{pid}/net/{name}")).unwrap_or_default();
    addresses(&read("fib_trie"), &read("if_inet6"))
}

fn addresses(fib_trie: &str, if_inet6: &str) -> Vec<IpAddr> {
    let (mut found, mut leaf) = (BTreeSet::<IpAddr>::new(), "");
    for line in fib_trie.lines().map(str::trim) {
        leaf = line.strip_prefix("|-- ").unwrap_or(leaf);
        found.extend(
            leaf.parse::<IpAddr>()
                .ok()
                .filter(|_| line == "/32 host LOCAL"),
        );
    }
    let v6 = if_inet6
        .lines()
        .filter_map(|line| u128::from_str_radix(line.get(..32)?, 16).ok());
    found.extend(
        v6.map(Ipv6Addr::from)
            .filter(|one| !one.is_unicast_link_local())
            .map(IpAddr::V6),
    );
    found
        .into_iter()
        .filter(|one| !one.is_loopback())
        .take(ADDRESSES_MAX)
        .collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_addresses_that_others_reach_are_listed() {
        let v4 = " |-- 127.0.0.1\n  /32 host LOCAL\n |-- 172.17.0.0\n  /16 link UNICAST\n |-- 172.17.0.2\n  /32 host LOCAL\n";
        let v6 = format!("{:032x} 01\nfe80{:028x} 02\nfd00{:028x} 02\n", 1, 2, 3);
        assert_eq!(
            format!("{:?}", super::addresses(v4, &v6)),
            "[172.17.0.2, fd00::3]"
        );
    }
}
