//! Checks the built-in proxies: the version, the old workers and the additions of each, and whether one on this machine
//! hangs or still runs on replaced libraries.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::Path;

use catalog::agent::{CONFD_PREFIX, FrontEnd};
use catalog::text::plural;
use futures::future::join_all;
use procfs::process::{MMPermissions, MMapPath, MemoryMaps, Process};
use store_ctl::flags::Globals;
use verdict::Finding;
use verdict::trace::additions::{DIFFERENCE_HINT, differences};
use verdict::trace::{HUNG_PROXY, HUNG_PROXY_HINT};

use super::finding::bytes;
use crate::certificates::PREFIX_DEFAULT;
use crate::overview::table::printable;

const CHECK: &str = "proxy";

/// Reports nothing without permission to read the status of front ends.
pub(super) async fn check(globals: &Globals) -> Vec<Finding> {
    let pairs = super::readable(CONFD_PREFIX, globals).await;
    let registry = format!("{PREFIX_DEFAULT}/");
    let all = pairs.iter();
    let all = Vec::from_iter(all.flat_map(|pair| FrontEnd::from_status(&pair.value, &registry)));
    // Hosts may use the same path.
    let files = BTreeSet::from_iter(all.iter().map(|one| one.dest.as_str()));
    let versions = all.iter().filter_map(version);
    let different = differences(&all, None).into_iter();
    let local = all.iter().filter(|one| master_pid(&one.dest).is_some());
    let addresses: BTreeSet<SocketAddr> = local.filter_map(|one| one.proxy.http).collect();
    let hung = join_all(addresses.into_iter().map(hang)).await;
    versions
        .chain(hung.into_iter().flatten())
        .chain(all.iter().filter_map(old_workers))
        .chain(all.iter().flat_map(additions))
        .chain(different.map(|text| {
            Finding::warning(CHECK, printable(&text), DIFFERENCE_HINT).about("additions", "")
        }))
        .chain(files.into_iter().filter_map(libraries))
        .collect()
}

fn version(front_end: &FrontEnd) -> Option<Finding> {
    // One that keeps ending has an error among the findings of the agents.
    let program =
        (front_end.proxy.program.as_ref()).filter(|_| front_end.proxy.crashes.is_none())?;
    let detail = format!("{} runs {program}", front_end.name);
    Some(Finding::ok(CHECK, detail.replace(char::is_control, "?")))
}

fn old_workers(front_end: &FrontEnd) -> Option<Finding> {
    let old = front_end.proxy.old_workers.filter(|old| old.count > 0)?;
    let (name, count, ended) = (printable(&front_end.name), old.count, old.ended);
    let (used, limit) = (bytes(old.bytes), bytes(old.bytes_max));
    let detail = format!(
        "{name} keeps {} for open connections, in {used} of {limit}",
        plural(count, "old worker")
    );
    Some(match ended {
        0 => Finding::ok(CHECK, detail),
        _ => Finding::warning(
            CHECK,
            format!("{detail}; it has ended {ended} early, with their connections"),
            "look for a container that keeps restarting, or raise --proxy-reload-memory",
        )
        .about("old-workers", name),
    })
}

fn additions(front_end: &FrontEnd) -> Vec<Finding> {
    let (mut found, advice) = (Vec::new(), catalog::agent::Addition::HINT);
    let detail = |text: &String| printable(&format!("{}: {text}", front_end.name));
    for (file, one) in &front_end.proxy.additions {
        let is_closed = one.content.is_none() && !one.host.is_empty();
        found.extend(one.message(file).map(|text| match is_closed {
            true => Finding::error(CHECK, detail(&text), advice),
            false => Finding::warning(CHECK, detail(&text), advice),
        }));
        let refused = one.refused.iter();
        found.extend(refused.map(|text| Finding::warning(CHECK, detail(text), advice)));
    }
    let about = |one: Finding| one.about("additions", printable(&front_end.name));
    found.into_iter().map(about).collect()
}

/// Warns if the workers of the proxy that listens at `address` hang.
async fn hang(mut address: SocketAddr) -> Option<Finding> {
    match address {
        _ if !address.ip().is_unspecified() => {}
        SocketAddr::V4(_) => address.set_ip(Ipv4Addr::LOCALHOST.into()),
        SocketAddr::V6(_) => address.set_ip(Ipv6Addr::LOCALHOST.into()),
    }
    registrator::is_proxy_hung(address).await.then(|| {
        let text = format!("the proxy at {address} {HUNG_PROXY}");
        Finding::warning(CHECK, text, HUNG_PROXY_HINT).about(CHECK, address.to_string())
    })
}

/// The master process of the built-in proxy with this configuration file, if that proxy runs on this machine.
fn master_pid(file: &str) -> Option<u32> {
    let pid = std::fs::read_to_string(Path::new(file).with_file_name("master.pid")).ok()?;
    let pid: u32 = pid.trim().parse().ok()?;
    let command_line = agent::process::command_line(pid.cast_signed())?;
    command_line.contains(file).then_some(pid)
}

/// Warns if the built-in proxy with this configuration file runs here, and its master maps code that was deleted.
fn libraries(file: &str) -> Option<Finding> {
    let pid = master_pid(file)?;
    let maps = Process::new(pid.cast_signed()).ok()?.maps().ok()?;
    let replaced = Vec::from_iter(replaced_code(&maps)).join(", ");
    (!replaced.is_empty()).then(|| {
        Finding::warning(
            CHECK,
            format!("the proxy on this machine (pid {pid}) still uses the replaced {replaced}"),
            "a restart with --proxy-keep adopts it: stop muster, run its command with --proxy-stop, and start it again",
        )
        .about("libraries", "")
    })
}

/// The names of the deleted files that are mapped as code (proc_pid_maps(5)). Shared memory counts as deleted too, but
/// is not private and executable.
fn replaced_code(maps: &MemoryMaps) -> BTreeSet<&str> {
    let private_code = MMPermissions::EXECUTE | MMPermissions::PRIVATE;
    let code = maps.iter().filter(|map| map.perms.contains(private_code));
    let names = code.filter_map(|map| match &map.pathname {
        MMapPath::Path(path) => path.file_name()?.to_str()?.strip_suffix(" (deleted)"),
        _ => None,
    });
    names.filter(|name| !name.starts_with("memfd:")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shared_memory_is_no_replaced_library() {
        let maps = "1-2 r-xp 0 8:1 7 /usr/lib/libssl.so.3 (deleted)\n\
                    2-3 rw-s 0 0:1 8 /dev/zero (deleted)\n\
                    3-4 r-xp 0 0:1 9 /memfd:jit (deleted)\n\
                    4-5 r-xp 0 8:1 6 /usr/lib/libc.so.6\n";
        let maps = procfs::FromBufRead::from_buf_read(maps.as_bytes()).unwrap();
        assert_eq!(Vec::from_iter(replaced_code(&maps)), ["libssl.so.3"]);
    }
}
