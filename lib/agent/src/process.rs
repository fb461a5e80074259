//! Tells one run of a process from every other, across reused PIDs and reboots. Reads `/proc` (proc(5)).

use std::fs;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

/// Linux reports start times in hundredths of a second (`USER_HZ`).
const TICK_MS: u64 = 10;

/// The kernel's id of this boot; empty if it cannot be read.
#[must_use]
pub fn boot_id() -> &'static str {
    static ID: LazyLock<String> =
        LazyLock::new(|| fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default());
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
    /// A zombie has ended; only its parent has not noticed. A process whose main thread has exited looks like one, but runs
    /// as long as it has other threads.
    pub has_ended: bool,
    pub parent: i32,
    pub group: i32,
    /// 0 if its leader is outside this PID namespace.
    pub session: i32,
    /// Start time in clock ticks since boot.
    pub started: u64,
}

impl Stat {
    #[must_use]
    pub fn of(pid: i32) -> Option<Self> {
        Self::parse(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
    }

    fn parse(text: &str) -> Option<Self> {
        // The name may contain anything.
        let (name, rest) = text.split_once('(')?.1.rsplit_once(')')?;
        let mut fields = rest.split_whitespace();
        let state = fields.next()?;
        let threads: u32 = fields.clone().nth(16)?.parse().ok()?;
        Some(Self {
            name: name.to_owned(),
            has_ended: state == "X" || (state == "Z" && threads <= 1),
            parent: fields.next()?.parse().ok()?,
            group: fields.next()?.parse().ok()?,
            session: fields.next()?.parse().ok()?,
            started: fields.nth(15)?.parse().ok()?,
        })
    }

    /// The start time on today's wall clock.
    #[must_use]
    pub fn started_at(&self) -> Option<SystemTime> {
        let uptime = fs::read_to_string("/proc/uptime").ok()?;
        let uptime = Duration::try_from_secs_f64(uptime.split(' ').next()?.parse().ok()?).ok()?;
        let since_boot = Duration::from_millis(self.started.saturating_mul(TICK_MS));
        SystemTime::now().checked_sub(uptime.saturating_sub(since_boot))
    }
}

/// The ids of all visible processes.
pub fn all_pids<T: std::str::FromStr>() -> impl Iterator<Item = T> {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok())
}

/// The kernel's list of a process's children, which saves a scan of all processes; `None` without `CONFIG_PROC_CHILDREN`.
#[must_use]
pub fn listed_children(parent: i32) -> Option<Vec<u32>> {
    let read = || {
        let threads = fs::read_dir(format!("/proc/{parent}/task")).ok()?;
        let lists = threads.map(|one| fs::read_to_string(one?.path().join("children")));
        lists.collect::<Result<String, _>>().ok()
    };
    // A child that exits during a read can hide another one (proc(5)).
    let list = read().filter(|first| read().as_ref() == Some(first))?;
    list.split_whitespace()
        .map(|pid| pid.parse().ok())
        .collect()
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
        let text = fs::read_to_string(format!("/proc/{pid}/io")).unwrap_or_default();
        let mut lines = text.lines();
        let own = lines.find_map(|line| line.strip_prefix("write_bytes: ")?.parse::<u64>().ok());
        sum += own.unwrap_or(0);
        let children = listed_children(pid).into_iter().flatten();
        open.extend(children.map(u32::cast_signed));
    }
    sum
}

#[cfg(test)]
mod tests {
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
            let text =
                format!("7 (a) b) {state} 1 7 7 0 -1 4 0 0 0 0 0 0 0 0 20 0 {threads} 0 99 0");
            let stat = Stat::parse(&text).unwrap();
            assert_eq!((stat.has_ended, stat.started), (has_ended, 99), "{text}");
        }
    }
}
