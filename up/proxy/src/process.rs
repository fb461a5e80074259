//! A running proxy: its master, which leads a process group with the workers. A record in the proxy's folder lets a later
//! muster find it. The boot id and the start time tell it from another process with the same PID.

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use agent::atomic_file;
use agent::process::{
    Stat, Status, all_pids, boot_id, command_line, has_signal, listed_children, status,
};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::process::{Pid, PidfdFlags, Signal, kill_process, kill_process_group, pidfd_open};
use serde::{Deserialize, Serialize};

use crate::proxy::{Front, Proxy, STOP_TIMEOUT};

/// Name of the record.
const NAME: &str = "process.json";
/// A proxy closes its ports within milliseconds of its stop signal. One that takes this long is stuck, and is killed.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often the stop signal is sent in that time.
const STOP_SIGNALS: u32 = 8;
/// How long haproxy's master may take to begin a reload that was ordered before its stop signal.
const RELOAD_DELAY_MAX: Duration = Duration::from_millis(100);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// Poll interval for the end of an adopted master on kernels before 5.3, which cannot report it.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Process {
    proxy: Proxy,
    boot: String,
    /// The master, and the id of the group.
    pub(crate) pid: i32,
    /// The master's start time in clock ticks since boot.
    started: u64,
    /// What a reload cannot change, besides the addresses; see [`identity`].
    identity: String,
    pub(crate) sockets: Vec<SocketAddr>,
}

impl Process {
    /// Describes the master that was just started for `front`.
    pub(crate) fn new(front: &Front, pid: u32) -> Self {
        let pid = pid.cast_signed();
        Self {
            proxy: front.proxy,
            boot: boot_id().to_owned(),
            pid,
            started: Stat::of(pid).map_or(0, |stat| stat.started),
            identity: identity(front),
            sockets: front.sockets(),
        }
    }

    pub(crate) fn record(&self, folder: &Path) -> io::Result<()> {
        replace(&folder.join(NAME), &serde_json::to_string(self)?)
    }

    pub(crate) fn is_recorded(folder: &Path) -> bool {
        folder.join(NAME).exists()
    }

    pub(crate) fn forget(folder: &Path) {
        // A record that stays names no running process.
        let _ = std::fs::remove_file(folder.join(NAME));
    }

    /// The recorded proxy, if its master or one of its workers still runs.
    pub(crate) fn find(folder: &Path) -> Option<Self> {
        let found: Self = serde_json::from_slice(&std::fs::read(folder.join(NAME)).ok()?).ok()?;
        let is_worker = |member: Stat| member.name == found.proxy.name();
        let is_running = found.pid > 1
            && found.boot == boot_id()
            && (found.has_master() || found.members().any(is_worker));
        is_running.then_some(found)
    }

    /// Whether a reload is enough to make it the proxy that `front` describes. A reload opens further addresses.
    pub(crate) fn serves(&self, front: &Front) -> bool {
        // A master that is shutting down has closed its ports.
        self.has_master()
            && !self.has_closed_ports()
            && self.identity == identity(front)
            && self.sockets.iter().all(|one| front.sockets().contains(one))
    }

    /// False for a proxy that has no port.
    fn has_closed_ports(&self) -> bool {
        !self.sockets.is_empty() && self.sockets.iter().all(is_free)
    }

    pub(crate) fn kind(&self) -> Proxy {
        self.proxy
    }

    pub(crate) fn has_master(&self) -> bool {
        Stat::of(self.pid).is_some_and(|stat| stat.started == self.started && !stat.has_ended)
    }

    /// The running processes of the group. The kernel reuses the master's PID only after all have ended.
    fn members(&self) -> impl Iterator<Item = Stat> {
        let is_reused = Stat::of(self.pid).is_some_and(|stat| stat.started != self.started);
        let pids = all_pids().filter(move |_| !is_reused);
        pids.filter_map(Stat::of)
            .filter(|stat| stat.group == self.pid && !stat.has_ended)
    }

    /// The workers that still run on an earlier configuration, then the current ones. Each has its start time, and the
    /// oldest come first.
    pub(crate) fn workers(&self) -> [Vec<(i32, u64)>; 2] {
        let listed = listed_children(self.pid)
            .map(|all| Vec::from_iter(all.into_iter().map(u32::cast_signed)));
        let pids = listed.unwrap_or_else(|| all_pids().collect()).into_iter();
        let child = |pid| {
            Some((
                pid,
                Stat::of(pid)
                    .filter(|one| one.parent == self.pid && !one.has_ended)?
                    .started,
            ))
        };
        let mut workers = Vec::from_iter(pids.filter_map(child));
        workers.sort_by_key(|(_, started)| *started);
        let mut current = Vec::new();
        match self.proxy {
            Proxy::Haproxy => current.extend(workers.pop()),
            Proxy::Nginx => workers.retain(|worker| {
                let title = command_line(worker.0).unwrap_or_default();
                let is_earlier = title.contains("shutting down");
                current
                    .extend((!is_earlier && title.contains("worker process")).then_some(*worker));
                is_earlier
            }),
        }
        [workers, current]
    }

    pub(crate) fn is_gone(&self) -> bool {
        !self.has_master() && self.members().next().is_none()
    }

    /// Whether the master handles signals and has a worker. A reload before that would kill it.
    pub(crate) fn is_ready(&self) -> bool {
        status(self.pid).is_some_and(|status| has_signal(status.sigcgt, Signal::HUP))
            && self.has_master()
            && self.members().count() > 1
    }

    /// Whether haproxy's master may have a reload before it. It blocks its signals during one, and does not sleep while one is
    /// ordered, however long it waits for a processor. nginx's master ignores a reload after its stop signal.
    fn may_reload(&self) -> bool {
        let is_idle = |status: Status| {
            status.state.starts_with('S') && !has_signal(status.sigblk, Signal::USR1)
        };
        self.proxy == Proxy::Haproxy && self.has_master() && !status(self.pid).is_some_and(is_idle)
    }

    pub(crate) fn signal(&self, signal: Signal) {
        if let Some(pid) = Pid::from_raw(self.pid).filter(|_| self.has_master()) {
            // Fails only if the master has just exited.
            let _ = kill_process(pid, signal);
        }
    }

    fn signal_group(&self, signal: Signal) {
        if let Some(group) = Pid::from_raw(self.pid).filter(|_| !self.is_gone()) {
            // Fails only if the group has just ended.
            let _ = kill_process_group(group, signal);
        }
    }

    /// Blocks until the master, which need not be a child, has exited.
    pub(crate) fn wait(&self) {
        let handle =
            Pid::from_raw(self.pid).and_then(|pid| pidfd_open(pid, PidfdFlags::empty()).ok());
        while self.has_master() {
            let polled = handle
                .as_ref()
                .map(|handle| poll(&mut [PollFd::new(handle, PollFlags::IN)], None));
            if !matches!(polled, Some(Ok(_))) {
                std::thread::sleep(EXIT_POLL_INTERVAL);
            }
        }
    }

    /// Stops the proxy gracefully. Blocks until its ports are free, and for up to `wait` until it has ended. Requests
    /// that are still open then get the rest of [`STOP_TIMEOUT`] in the background.
    pub(crate) fn retire(&self, wait: Duration) {
        let signal = match self.proxy {
            Proxy::Nginx => Signal::QUIT,
            Proxy::Haproxy => Signal::USR1,
        };
        // The ports come last, because a reload that ends between the two looks has opened them again.
        let is_released = || (!self.may_reload() && self.has_closed_ports()) || self.is_gone();
        // haproxy's master ignores the signal while it reloads. A reload that it has not begun yet opens the ports again.
        let stops = |_| {
            match self.has_master() {
                true => self.signal(signal),
                false => self.signal_group(signal),
            }
            wait_until(RELEASE_TIMEOUT / STOP_SIGNALS, is_released)
                && (self.proxy == Proxy::Nginx
                    || wait_until(RELOAD_DELAY_MAX, || self.is_gone())
                    || is_released())
        };
        if (0..STOP_SIGNALS).any(stops) || self.sockets.is_empty() {
            let rest = STOP_TIMEOUT.saturating_sub(wait);
            if wait_until(wait, || self.is_gone())
                || (!rest.is_zero() && self.kill_after(rest).is_ok())
            {
                return;
            }
        }
        tracing::warn!("the proxy did not stop in time; killing it");
        self.signal_group(Signal::KILL);
        wait_until(RELEASE_TIMEOUT, || self.is_gone());
    }

    /// Leaves a shell that kills the group after `delay`, also if muster has exited. It ends with the group.
    fn kill_after(&self, delay: Duration) -> io::Result<()> {
        let (group, seconds) = (self.pid, delay.as_secs());
        let script = format!(
            "left={seconds}; while kill -s 0 -- -{group}; do \
             [ $left -gt 0 ] || {{ kill -s KILL -- -{group}; exit; }}; left=$((left - 1)); sleep 1; done"
        );
        let mut command = Command::new("/bin/sh");
        command.args(["-c", &script]).process_group(0);
        command.stdin(Stdio::null());
        let mut shell = command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        std::thread::Builder::new()
            .spawn(move || shell.wait())
            .map(drop)
    }
}

fn is_free(address: &SocketAddr) -> bool {
    !TcpListener::bind(address).is_err_and(|error| error.kind() == ErrorKind::AddrInUse)
}

/// The command line, and the version of the program's file.
fn identity(front: &Front) -> String {
    let file = std::fs::metadata(&front.program).map(|file| (file.size(), file.mtime()));
    format!("{} {:?}", front.process().command, file.ok())
}

/// Replaces a file in one step.
pub(crate) fn replace(path: &Path, text: &str) -> io::Result<()> {
    atomic_file::replace_unsynced(path, atomic_file::PUBLIC, text.as_bytes())
}

/// Returns whether the condition came true in time.
fn wait_until(limit: Duration, condition: impl Fn() -> bool) -> bool {
    let end = Instant::now() + limit;
    while !condition() {
        if Instant::now() >= end {
            return false;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process_of(master: &std::process::Child, proxy: Proxy) -> Process {
        let pid = master.id().cast_signed();
        Process {
            proxy,
            boot: boot_id().to_owned(),
            pid,
            started: Stat::of(pid).unwrap().started,
            identity: String::new(),
            sockets: vec!["127.0.0.1:0".parse().unwrap()],
        }
    }

    /// A `sleep` that blocks the stop signal stands for the master.
    #[test]
    fn the_closed_ports_of_a_reloading_haproxy_do_not_count_as_its_stop() {
        let mut command = Command::new("env");
        command.args(["--block-signal=USR1", "sleep", "60"]);
        let mut child = command.process_group(0).spawn().unwrap();
        let process = process_of(&child, Proxy::Haproxy);
        let is_blocked = || has_signal(status(process.pid).unwrap().sigblk, Signal::USR1);
        assert!(wait_until(STOP_TIMEOUT, is_blocked));
        process.retire(Duration::ZERO);
        assert!(process.is_gone());
        child.wait().unwrap();
    }

    /// A stopped `sleep` stands for a master that gets no processor, with a reload before it.
    #[test]
    fn the_closed_ports_of_a_haproxy_that_has_yet_to_run_do_not_count_as_its_stop() {
        let mut child = Command::new("sleep")
            .arg("60")
            .process_group(0)
            .spawn()
            .unwrap();
        let process = process_of(&child, Proxy::Haproxy);
        process.signal(Signal::STOP);
        assert!(wait_until(STOP_TIMEOUT, || Stat::of(process.pid)
            .unwrap()
            .state
            == 'T'));
        process.retire(Duration::ZERO);
        let is_gone = process.is_gone();
        process.signal(Signal::KILL);
        child.wait().unwrap();
        assert!(is_gone);
    }

    #[test]
    fn a_record_names_no_process_of_another_boot_or_start_time() {
        let folder = tempfile::tempdir().unwrap();
        let mut child = Command::new("sleep")
            .arg("60")
            .process_group(0)
            .spawn()
            .unwrap();
        let process = process_of(&child, Proxy::Nginx);
        let is_found = |change: fn(&mut Process)| {
            let mut process = process.clone();
            change(&mut process);
            process.record(folder.path()).unwrap();
            Process::find(folder.path()).is_some()
        };
        assert!(is_found(|_| {}));
        assert!(!is_found(|process| process.boot.push('x')));
        assert!(!is_found(|process| process.started += 1));
        process.kill_after(Duration::ZERO).unwrap();
        assert!(!child.wait().unwrap().success());
        assert!(!is_found(|_| {}));
    }
}
