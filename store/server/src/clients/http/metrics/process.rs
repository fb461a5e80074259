//! Process metrics from `/proc` and the resource limits.
//! Unavailable values are omitted.

use agent::metrics::{Exposition, Kind};
use procfs::process::Process;

pub(super) fn process(page: &mut Exposition) {
    use Kind::Gauge;
    let own = Process::myself().ok();
    let stat = own.as_ref().and_then(|own| own.stat().ok());
    if let Some(stat) = &stat {
        page.single(
            "process_resident_memory_bytes",
            Gauge,
            "Resident memory size in bytes.",
            stat.rss * procfs::page_size(),
        );
    }
    if let Some(open) = own.and_then(|own| own.fd_count().ok()) {
        page.single("process_open_fds", Gauge, "Open file descriptors.", open);
        page.single("os_fd_used", Gauge, "Open file descriptors.", open);
    }
    if let Some(limit) = rustix::process::getrlimit(rustix::process::Resource::Nofile).current {
        let help = "Maximum number of open file descriptors.";
        page.single("process_max_fds", Gauge, help, limit);
        page.single("os_fd_limit", Gauge, help, limit);
    }
    let seconds = |ticks: u64| ticks as f64 / procfs::ticks_per_second() as f64;
    if let (Ok(booted), Some(stat)) = (procfs::boot_time_secs(), &stat) {
        page.single(
            "process_start_time_seconds",
            Gauge,
            "When the process was started, in seconds since 1970.",
            booted as f64 + seconds(stat.starttime),
        );
    }
    if let Some(stat) = &stat {
        page.single(
            "process_cpu_seconds_total",
            Kind::Counter,
            "User and system CPU time in seconds.",
            seconds(stat.utime + stat.stime),
        );
    }
}
