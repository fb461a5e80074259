//! What `/proc` says about a process (proc(5)). Tells one run of a process from every other, across reused PIDs and reboots.

use std::collections::BTreeSet;
use std::fs;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

use procfs::process::{FDTarget, Process};
pub use procfs::process::{MountInfo, Status};
use procfs::{Current as _, Uptime};
use rustix::process::Signal;

/// Linux reports start times in hundredths of a second (`USER_HZ`).
const TICK_MS: u64 = 10;

/// The kernel's id of this boot; empty if it cannot be read.
#[must_use]
pub fn boot_id() -> &'static str {
    static ID: LazyLock<String> =
        LazyLock::new(|| procfs::sys::kernel::random::boot_id().unwrap_or_default());
    ID.trim()
}

/// The PID namespace of this process, such as `pid:[4026531836]`; empty if it cannot be read.
#[must_use]
pub fn namespace() -> &'static str {
    static NAME: LazyLock<String> = LazyLock::new(|| {
        let link = fs::read_link("/proc/self/ns/pid").unwrap_or_default();
        link.display().to_string()
    });
    &NAME
}

/// Fields of `/proc/PID/stat`.
#[derive(Debug)]
pub struct Stat {
    pub name: String,
    /// Such as `R` for running, `S` for sleeping and `T` for stopped.
    pub state: char,
    /// A zombie has ended; only its parent has not noticed. A process whose main thread has exited looks like one, but runs
    /// as long as it has other threads.
    pub has_ended: bool,
    pub parent: i32,
    pub group: i32,
    /// 0 if its leader is outside this PID namespace.
    pub session: i32,
    /// Start time in clock ticks since boot.
    pub started: u64,
    /// User and system time in clock ticks.
    pub cpu_ticks: u64,
}

impl From<procfs::process::Stat> for Stat {
    fn from(stat: procfs::process::Stat) -> Self {
        Self {
            name: stat.comm,
            state: stat.state,
            has_ended: stat.state == 'X' || (stat.state == 'Z' && stat.num_threads <= 1),
            parent: stat.ppid,
            group: stat.pgrp,
            session: stat.session,
            started: stat.starttime,
            cpu_ticks: stat.utime + stat.stime,
        }
    }
}

impl Stat {
    #[must_use]
    pub fn of(pid: i32) -> Option<Self> {
        read(pid, Process::stat).map(Self::from)
    }

    /// The start time on today's wall clock.
    #[must_use]
    pub fn started_at(&self) -> Option<SystemTime> {
        let uptime = Uptime::current().ok()?.uptime_duration();
        let since_boot = Duration::from_millis(self.started.saturating_mul(TICK_MS));
        SystemTime::now().checked_sub(uptime.saturating_sub(since_boot))
    }
}

/// `None` if the process is gone, or this one may not inspect it.
fn read<T>(pid: i32, part: impl FnOnce(&Process) -> procfs::ProcResult<T>) -> Option<T> {
    part(&Process::new(pid).ok()?).ok()
}

/// The ids of all visible processes.
pub fn all_pids<T: TryFrom<i32>>() -> impl Iterator<Item = T> {
    let processes = procfs::process::all_processes().into_iter().flatten();
    processes.filter_map(|process| process.ok()?.pid.try_into().ok())
}

/// The arguments with spaces between them, or the title that the process has given itself.
#[must_use]
pub fn command_line(pid: i32) -> Option<String> {
    read(pid, Process::cmdline).map(|arguments| arguments.join(" "))
}

#[must_use]
pub fn status(pid: i32) -> Option<Status> {
    read(pid, Process::status)
}

/// Whether a mask of a [`Status`] has the signal.
#[must_use]
pub fn has_signal(mask: u64, signal: Signal) -> bool {
    mask >> (signal.as_raw() - 1) & 1 == 1
}

/// The inodes of a process's sockets. `None` if none of its open files is readable: in a container, even root cannot read another user's.
#[must_use]
pub fn sockets(pid: i32) -> Option<BTreeSet<u64>> {
    let mut files = read(pid, Process::fd)?.flatten().peekable();
    files.peek()?;
    let inodes = files.filter_map(|file| match file.target {
        FDTarget::Socket(inode) => Some(inode),
        _ => None,
    });
    Some(inodes.collect())
}

/// Whether a process belongs to the container with this id. In another PID namespace, the engine's PID names some other process.
#[must_use]
pub fn is_in_container(pid: i32, id: &str) -> bool {
    let mut groups = read(pid, Process::cgroups).into_iter().flatten();
    groups.any(|group| group.pathname.contains(id))
}

/// The mounts that this process sees; none if they cannot be read.
#[must_use]
pub fn mounts() -> Vec<MountInfo> {
    let mounts = Process::myself().and_then(|own| own.mountinfo());
    mounts.map(|mounts| mounts.0).unwrap_or_default()
}

/// The kernel's list of a process's children, which saves a scan of all processes; `None` without `CONFIG_PROC_CHILDREN`.
#[must_use]
pub fn listed_children(parent: i32) -> Option<Vec<u32>> {
    let list = || {
        let threads = read(parent, Process::tasks)?;
        let lists: Result<Vec<_>, _> = threads.map(|thread| thread?.children()).collect();
        Some(lists.ok()?.concat())
    };
    // A child that exits during a read can hide another one (proc(5)).
    list().filter(|first| list().as_ref() == Some(first))
}

/// Names the run of a process as `BOOT/NAMESPACE/PID/START`; `None` if it does not run.
#[must_use]
pub fn run_name(pid: i32) -> Option<String> {
    let started = Stat::of(pid).filter(|stat| !stat.has_ended)?.started;
    let (boot, namespace) = (boot_id(), namespace());
    (!boot.is_empty()).then(|| format!("{boot}/{namespace}/{pid}/{started}"))
}

/// Whether the run that [`run_name`] named still lasts; `None` if it is not visible from this process.
#[must_use]
pub fn is_running(name: &str) -> Option<bool> {
    let rest = name.strip_prefix(boot_id())?.strip_prefix('/')?;
    let rest = rest.strip_prefix(namespace())?.strip_prefix('/')?;
    let pid = rest.split_once('/')?.0.parse().ok()?;
    match run_name(pid) {
        Some(found) => Some(found == name),
        // `hidepid` hides the processes of other users, and so the first one.
        None => Stat::of(1).map(|_| false),
    }
}

/// The PID of the run that [`run_name`] named, if it still lasts and is visible.
#[must_use]
pub fn pid_of(name: &str) -> Option<i32> {
    is_running(name)?.then_some(())?;
    name.rsplit('/').nth(1)?.parse().ok()
}

/// The bytes that a run and its descendants have written to disks. A process that this one may not inspect adds nothing.
#[must_use]
pub fn written_bytes(name: &str) -> u64 {
    let mut open = Vec::from_iter(pid_of(name));
    let mut sum = 0;
    while let Some(pid) = open.pop() {
        // A parent's figure includes the children that it has waited for.
        sum += read(pid, Process::io).map_or(0, |io| io.write_bytes);
        let children = listed_children(pid).into_iter().flatten();
        open.extend(children.map(u32::cast_signed));
    }
    sum
}

#[cfg(test)]
mod tests {
    use procfs::FromRead as _;

    use super::*;

    #[test]
    fn a_run_lasts_until_its_process_ends_and_is_unknown_elsewhere() {
        let mut child = std::process::Command::new("sleep")
            .arg("60")
            .spawn()
            .unwrap();
        let name = run_name(child.id().cast_signed()).unwrap();
        assert_eq!(is_running(&name), Some(true));
        assert_eq!(is_running(&format!("{name}0")), Some(false));
        assert_eq!(is_running(&name.replace(boot_id(), "other")), None);
        assert_eq!(is_running(&name.replace(namespace(), "other")), None);
        child.kill().unwrap();
        child.wait().unwrap();
        assert_eq!(is_running(&name), Some(false));
    }

    #[test]
    fn the_writes_of_a_child_count_for_its_parent() {
        // The temporary folder may be in memory, where no write counts.
        let file = std::env::current_exe().unwrap().with_extension("written");
        let own = run_name(std::process::id().cast_signed()).unwrap();
        let before = written_bytes(&own);
        let mut child = std::process::Command::new("sh")
            .args([
                "-c",
                "head -c 300000 /dev/zero >\"$0\"; rm \"$0\"; echo; exec cat",
            ])
            .arg(file)
            .stdin(std::process::Stdio::piped())
            .stdout(std::process::Stdio::piped())
            .spawn()
            .unwrap();
        std::io::Read::read_exact(child.stdout.as_mut().unwrap(), &mut [0]).unwrap();
        let written = written_bytes(&own) - before;
        child.wait().unwrap();
        assert!(written >= 300_000, "{written}");
        assert_eq!(written_bytes(&format!("{own}0")), 0);
    }

    #[test]
    fn a_process_runs_on_after_its_main_thread_has_exited() {
        for (state, threads, has_ended) in [("S", 1, false), ("Z", 2, false), ("Z", 1, true)] {
            let text = format!(
                "7 (a) b) {state} 1 7 7 0 -1 4 0 0 0 0 0 0 0 0 20 0 {threads} 0 99{}",
                " 0".repeat(30)
            );
            let stat = procfs::process::Stat::from_read(text.as_bytes()).unwrap();
            let stat = Stat::from(stat);
            assert_eq!((stat.has_ended, stat.started), (has_ended, 99), "{text}");
        }
    }
}
