//! Process metrics from `/proc` and the resource limits.
//! Unavailable values are omitted.

use agent::metrics::{Exposition, Kind};

pub(super) fn process(page: &mut Exposition) {
    use Kind::Gauge;
    let page_bytes = rustix::param::page_size() as u64;
    if let Some(pages) = std::fs::read_to_string("/proc/self/statm")
        .ok()
        .and_then(|text| text.split_ascii_whitespace().nth(1)?.parse::<u64>().ok())
    {
        page.single(
            "process_resident_memory_bytes",
            Gauge,
            "Resident memory size in bytes.",
            pages * page_bytes,
        );
    }
    if let Ok(files) = std::fs::read_dir("/proc/self/fd") {
        let open = files.count();
        page.single("process_open_fds", Gauge, "Open file descriptors.", open);
        page.single("os_fd_used", Gauge, "Open file descriptors.", open);
    }
    if let Some(limit) = rustix::process::getrlimit(rustix::process::Resource::Nofile).current {
        let help = "Maximum number of open file descriptors.";
        page.single("process_max_fds", Gauge, help, limit);
        page.single("os_fd_limit", Gauge, help, limit);
    }
    let ticks_per_second = rustix::param::clock_ticks_per_second();
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let booted = std::fs::read_to_string("/proc/stat").unwrap_or_default();
    if let (Some(booted), Some(ticks)) = (boot_seconds(&booted), field(&stat, START)) {
        page.single(
            "process_start_time_seconds",
            Gauge,
            "When the process was started, in seconds since 1970.",
            booted as f64 + ticks as f64 / ticks_per_second as f64,
        );
    }
    if let Some(ticks) = cpu_ticks(&stat) {
        page.single(
            "process_cpu_seconds_total",
            Kind::Counter,
            "User and system CPU time in seconds.",
            ticks as f64 / ticks_per_second as f64,
        );
    }
}

/// Fields of `/proc/self/stat` as proc(5) counts them: `utime`, `stime` and `starttime`, in ticks.
const USER: usize = 14;
const SYSTEM: usize = 15;
const START: usize = 22;

/// Parses a numeric field. Counts from the last `)`, because field 2 (the command name) may contain spaces.
fn field(stat: &str, number: usize) -> Option<u64> {
    let (_, fields) = stat.rsplit_once(')')?;
    fields
        .split_ascii_whitespace()
        .nth(number - 3)?
        .parse()
        .ok()
}

/// User and system time.
fn cpu_ticks(stat: &str) -> Option<u64> {
    Some(field(stat, USER)? + field(stat, SYSTEM)?)
}

/// When the machine was started, from `/proc/stat`, in seconds since 1970.
fn boot_seconds(stat: &str) -> Option<u64> {
    let mut lines = stat.lines();
    lines.find_map(|line| line.strip_prefix("btime ")?.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processor_time_is_found_behind_any_name() {
        let stat = "42 (a b) c) S 1 1 1 0 -1 4194304 100 0 0 0 17 5 0 0 20 0 4 0 1000 1 1";
        assert_eq!(cpu_ticks(stat), Some(22));
        assert_eq!(field(stat, START), Some(1000));
        assert_eq!(boot_seconds("cpu 1 2\nbtime 17\n"), Some(17));
        assert_eq!(cpu_ticks("42 (a"), None);
    }
}
