//! CPU time and memory of a process, from proc(5).

use end_to_end::process::Process;
use end_to_end::programs;

use crate::Result;

/// User and system time of all threads since the process started, and of the children that it has waited for.
pub(crate) fn cpu_seconds(pid: u32) -> Result<f64> {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let ticks = ticks(&stat).ok_or_else(|| format!("no CPU time in {stat:?}"))?;
    Ok(ticks as f64 / rustix::param::clock_ticks_per_second() as f64)
}

/// The same for a process and all its descendants.
pub(crate) fn tree_cpu_seconds(pid: u32) -> Result<f64> {
    let below = children(pid)?.into_iter().map(tree_cpu_seconds);
    Ok(cpu_seconds(pid)? + below.sum::<Result<f64>>()?)
}

pub(crate) fn children(pid: u32) -> Result<Vec<u32>> {
    let mut found = Vec::new();
    for thread in std::fs::read_dir(format!("/proc/{pid}/task"))? {
        // A thread may end at any time; its children then pass to another one.
        let children = std::fs::read_to_string(thread?.path().join("children"));
        for child in children.unwrap_or_default().split_whitespace() {
            found.push(child.parse()?);
        }
    }
    Ok(found)
}

pub(crate) fn resident_mib(process: &Process) -> f64 {
    process.resident_kib() as f64 / 1024.0
}

/// A size in the `smaps_rollup` of these processes, such as `Rss:`, added up. Only root may read that of another user.
pub(crate) fn mapped_mib(pids: &[u32], field: &str) -> Result<f64> {
    let files = pids.iter().map(|pid| format!("/proc/{pid}/smaps_rollup"));
    let text = String::from_utf8(programs::as_root("cat").args(files).output()?.stdout)?;
    let sizes = text.lines().filter_map(|line| line.strip_prefix(field));
    let kib = sizes.map(|size| size.trim_end_matches("kB").trim().parse::<f64>());
    Ok(kib.sum::<std::result::Result<f64, _>>()? / 1024.0)
}

/// Adds fields 14 to 17. The name in field 2 may contain spaces and parentheses, so counting starts after it.
fn ticks(stat: &str) -> Option<u64> {
    let fields = stat.rsplit_once(')')?.1.split_whitespace();
    fields
        .skip(11)
        .take(4)
        .map(|field| field.parse::<u64>().ok())
        .sum()
}

#[cfg(test)]
mod tests {
    #[test]
    fn cpu_ticks_are_parsed_for_any_process_name() {
        for name in ["etcd", "a b", "x) S 1 2 (y"] {
            let stat = format!("7 ({name}) S 1 7 7 0 -1 4194560 2000 0 1 0 150 20 3 2 20 0 9 0 1");
            assert_eq!(super::ticks(&stat), Some(175), "{name}");
        }
    }
}
