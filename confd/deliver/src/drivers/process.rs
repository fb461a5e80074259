//! Reload drivers for local processes: a signal through a PID file, and nginx with reload confirmation.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use agent::process::{Stat, all_pids, command_line, listed_children};
use confd_decide::agent::Fault;
use confd_decide::reload::NginxSettings;
use confd_decide::reload::nginx::{Child, superseded, took_over};
use confd_decide::resource::Resource;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use tokio::time::Instant;

use super::handlers::{Handlers, START_MAX, await_handler, is_pending};
use super::{POLL_INTERVAL, RESUME_HINT, busy_max, fault, fault_with_hint};
use crate::command;

/// How long nginx's master lets old workers accept connections alongside the new ones.
const OVERLAP: Duration = Duration::from_millis(100);
/// Poll interval of a fast handover. New workers start in about 5 ms.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(1);
/// How long that interval is used. The master reads 1,000 routes in about 100 ms; after 1 s, a slower poll adds little.
const FAST_POLL_PERIOD: Duration = Duration::from_secs(1);

/// The longest time between two looks at the workers of a busy master.
const BUSY_WAIT_MAX: Duration = Duration::from_millis(100);
/// A busy master is polled after this share of the time so far, which is the most that polling adds to a reload.
const BUSY_POLL_SHARE: u32 = 32;

/// How long a fast handover waits for a master. A supervisor restarts one within this time.
const RESTART_TIMEOUT: Duration = Duration::from_secs(2);

/// Parses a signal name without the `SIG` prefix.
pub(crate) fn signal_number(name: &str) -> Option<Signal> {
    Some(match name {
        "HUP" => Signal::HUP,
        "INT" => Signal::INT,
        "QUIT" => Signal::QUIT,
        "TERM" => Signal::TERM,
        "USR1" => Signal::USR1,
        "USR2" => Signal::USR2,
        "WINCH" => Signal::WINCH,
        "ALRM" => Signal::ALARM,
        "CONT" => Signal::CONT,
        _ => return None,
    })
}

/// Sends a signal to the process named in the PID file, once that process can handle it, and waits until it has taken it.
pub(super) async fn signal_when_ready(
    pid_file: &Path,
    name: &str,
    may_be_absent: bool,
    timeout: Duration,
) -> Result<(), Fault> {
    let number = signal_number(name).ok_or_else(|| fault(format!("unknown signal {name}")))?;
    if let Ok(pid) = read_pid(pid_file) {
        await_handler_of(pid, number, timeout).await;
    }
    let was_blank = is_blank(pid_file);
    match signal(pid_file, number) {
        Err(fault) if was_blank || is_absent(pid_file) => {
            Err(fault.absent(may_be_absent && (was_blank || is_blank(pid_file))))
        }
        sent => await_taken(sent?, number, timeout, &mut Vec::new()).await,
    }
}

async fn await_handler_of(pid: Pid, signal: Signal, timeout: Duration) {
    if let Some(age) = age(pid) {
        let processes = || async move { Handlers::of(pid).into_iter().collect() };
        await_handler(signal, age, timeout, processes).await;
    }
}

/// Waits until a process has taken the signal. Children that it starts until then belong to an earlier reload, and replace
/// `before`.
async fn await_taken(
    pid: Pid,
    signal: Signal,
    timeout: Duration,
    before: &mut Vec<Child>,
) -> Result<(), Fault> {
    let (start, mut others) = (Instant::now(), BTreeSet::new());
    while is_pending(pid, signal) {
        if start.elapsed() >= busy_max(timeout) {
            let message = format!(
                "process {} is paused or busy, and has not taken the signal",
                pid.as_raw_nonzero()
            );
            return Err(fault_with_hint(message, RESUME_HINT).absent(false));
        }
        let found = children(pid, &mut others).await;
        if is_pending(pid, signal) {
            *before = found;
            tokio::time::sleep(
                (start.elapsed() / BUSY_POLL_SHARE).clamp(FAST_POLL_INTERVAL, POLL_INTERVAL),
            )
            .await;
        }
    }
    Ok(())
}

/// Whether the PID file names a process that runs, and that has taken the last such signal.
pub(super) fn is_responsive(pid_file: &Path, signal: Signal) -> bool {
    !is_absent(pid_file) && !read_pid(pid_file).is_ok_and(|pid| is_pending(pid, signal))
}

/// Whether the PID file names no running process. Invalid content does not count: it is an error of its own.
pub(super) fn is_absent(pid_file: &Path) -> bool {
    let has_ended = |pid: Pid| {
        test_kill_process(pid) == Err(rustix::io::Errno::SRCH)
            || Stat::of(pid.as_raw_nonzero().get()).is_some_and(|stat| stat.has_ended)
    };
    is_blank(pid_file) || read_pid(pid_file).is_ok_and(has_ended)
}

/// The time since a running process has started.
pub(super) fn age(pid: Pid) -> Option<Duration> {
    let stat = Stat::of(pid.as_raw_nonzero().get()).filter(|stat| !stat.has_ended)?;
    Some(stat.started_at()?.elapsed().unwrap_or_default())
}

/// Sends a signal to the process named in the PID file.
fn signal(pid_file: &Path, signal: Signal) -> Result<Pid, Fault> {
    let pid = read_pid(pid_file).map_err(Fault::unheard)?;
    kill_process(pid, signal).map_err(|error| {
        fault_with_hint(
            format!(
                "signal process {} of {}: {error}",
                pid.as_raw_nonzero(),
                pid_file.display()
            ),
            "check that the service is running and that confd may signal it",
        )
        .unheard()
    })?;
    Ok(pid)
}

/// Whether the PID file is missing or empty. `nginx -t` creates an empty one.
fn is_blank(pid_file: &Path) -> bool {
    !pid_file.exists() || std::fs::metadata(pid_file).is_ok_and(|file| file.len() == 0)
}

pub(super) fn read_pid(pid_file: &Path) -> Result<Pid, Fault> {
    let text = std::fs::read_to_string(pid_file).map_err(|error| {
        fault_with_hint(
            format!("read {}: {error}", pid_file.display()),
            "check that the service is running and that pid_file is right",
        )
    })?;
    // IDs of 0 and below address process groups, and 1 is init.
    let number = text.trim().parse().ok().filter(|pid: &i32| *pid > 1);
    let pid = number.and_then(Pid::from_raw);
    pid.ok_or_else(|| {
        fault(format!(
            "{} contains no valid process ID",
            pid_file.display()
        ))
    })
}

/// Runs `nginx -t`, sends SIGHUP and waits for new workers, which prove that the reload succeeded. The time in which the
/// master works does not count against `proof_timeout`, so a slow reload is not taken for a rejection.
pub(super) async fn nginx(settings: &NginxSettings, resource: &Resource) -> Result<(), Fault> {
    let mut check = (!settings.command.is_empty()).then(|| format!("{} -t", settings.command));
    let limit = resource.check_cmd_timeout;
    if let Some(check) = check.take_if(|_| !settings.is_fast || is_accepted_absence(settings)) {
        command::run("nginx -t", &check, limit).await?;
    }
    let mut master = running_master(settings).await?;
    let mut others = BTreeSet::new();
    let mut before = signal_master(master, settings, resource, &mut others).await?;
    let started = Instant::now();
    let (mut idle_since, mut ticks) = (started, idle_ticks(master));
    loop {
        await_idle(master, started).await;
        let now = children(master, &mut others).await;
        if took_over(&before, &now) {
            return Ok(());
        }
        if let Some(new) = read_pid(&settings.pid_file)
            .ok()
            .filter(|new| *new != master)
        {
            // nginx was restarted, possibly with the earlier file.
            master = new;
            others.clear();
            before = signal_master(master, settings, resource, &mut others).await?;
            continue;
        }
        if !settings.is_fast && is_absent(&settings.pid_file) {
            // An nginx that was stopped meanwhile has rejected nothing.
            running_master(settings).await?;
        }
        let earlier = std::mem::replace(&mut ticks, idle_ticks(master));
        if ticks.is_none() || ticks != earlier {
            idle_since = Instant::now();
        }
        if idle_since.elapsed() >= settings.proof_timeout {
            break;
        }
        if settings.is_fast && idle_since.elapsed() < OVERLAP {
            let old = superseded(&before, &now).into_iter();
            for worker in old.filter_map(|pid| Pid::from_raw(pid.cast_signed())) {
                // Graceful shutdown ("Controlling nginx"). If this fails, the master requests the same shortly.
                let _ = kill_process(worker, Signal::QUIT);
            }
        } else if let Some(check) = check.take() {
            // The master checks the file itself and keeps its old configuration if it is bad, but it does not say why.
            command::run("nginx -t", &check, limit).await?;
            continue;
        }
        tokio::time::sleep(
            if settings.is_fast && started.elapsed() < FAST_POLL_PERIOD {
                FAST_POLL_INTERVAL
            } else {
                POLL_INTERVAL
            },
        )
        .await;
    }
    Err(fault_with_hint(
        format!(
            "nginx started no new workers within {:?} and keeps its old configuration",
            settings.proof_timeout
        ),
        "nginx rejects a reload silently; see its error log for the reason",
    ))
}

/// Sends SIGHUP, and returns the workers that this reload must replace.
async fn signal_master(
    master: Pid,
    settings: &NginxSettings,
    resource: &Resource,
    others: &mut BTreeSet<u32>,
) -> Result<Vec<Child>, Fault> {
    let mut before = first_workers(master, others).await;
    signal(&settings.pid_file, Signal::HUP)?;
    await_taken(
        master,
        Signal::HUP,
        resource.reload_cmd_timeout,
        &mut before,
    )
    .await?;
    Ok(before)
}

/// Lists the master's children. nginx writes its PID file before it starts its first workers. A signal in between would be
/// lost, and those workers would look like the result of the reload.
async fn first_workers(master: Pid, others: &mut BTreeSet<u32>) -> Vec<Child> {
    let (mut idle_since, mut ticks) = (Instant::now(), idle_ticks(master));
    loop {
        let found = children(master, others).await;
        let earlier = std::mem::replace(&mut ticks, idle_ticks(master));
        if ticks.is_none() || ticks != earlier {
            idle_since = Instant::now();
        }
        let is_starting = age(master).is_some_and(|age| age < START_MAX);
        if !found.is_empty() || !is_starting || idle_since.elapsed() >= OVERLAP {
            return found;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits while the master reads its file, for at most [`BUSY_WAIT_MAX`]. Listing its workers costs ten times as much as
/// this, and a long reload needs no answer to the millisecond.
async fn await_idle(master: Pid, started: Instant) {
    let end = Instant::now() + BUSY_WAIT_MAX;
    while idle_ticks(master).is_none() && Instant::now() < end {
        tokio::time::sleep(FAST_POLL_INTERVAL.max(started.elapsed() / BUSY_POLL_SHARE)).await;
    }
}

/// The CPU time that a process has used; `None` while it runs, waits for the CPU or the disk, or is stopped.
pub(super) fn idle_ticks(pid: Pid) -> Option<u64> {
    match Stat::of(pid.as_raw_nonzero().get()) {
        Some(Stat {
            state: 'R' | 'D' | 'T',
            ..
        }) => None,
        stat => Some(stat.map_or(0, |stat| stat.cpu_ticks)),
    }
}

async fn running_master(settings: &NginxSettings) -> Result<Pid, Fault> {
    let end = Instant::now() + RESTART_TIMEOUT;
    loop {
        match nginx_master(&settings.pid_file) {
            Ok(master) => return Ok(master),
            Err(fault) if is_accepted_absence(settings) => return Err(fault.absent(true)),
            Err(_) if settings.is_fast && Instant::now() < end => {
                tokio::time::sleep(POLL_INTERVAL).await;
            }
            Err(fault) if is_absent(&settings.pid_file) => return Err(fault.absent(false)),
            // nginx may have appeared just now.
            Err(_) => return nginx_master(&settings.pid_file).map_err(Fault::unheard),
        }
    }
}

fn is_accepted_absence(settings: &NginxSettings) -> bool {
    settings.may_be_absent && is_blank(&settings.pid_file)
}

pub fn nginx_master(pid_file: &Path) -> Result<Pid, Fault> {
    if !is_absent(pid_file) {
        return read_pid(pid_file);
    }
    Err(fault_with_hint(
        format!(
            "nginx is not running: {} names no process",
            pid_file.display()
        ),
        "start nginx, or correct pid_file",
    ))
}

/// The PID file alone may be that of an earlier run. With `master_process off`, its process is the only worker.
pub(super) async fn has_workers(pid_file: &Path) -> bool {
    // nginx opens its sockets before it writes the file.
    let is_nginx = |stat: Stat| stat.name == "nginx" && !stat.has_ended;
    match nginx_master(pid_file) {
        Ok(pid)
            if Stat::of(pid.as_raw_nonzero().get()).is_some_and(is_nginx) && !is_master(pid) =>
        {
            true
        }
        Ok(master) => took_over(&[], &children(master, &mut BTreeSet::new()).await),
        Err(_) => false,
    }
}

fn is_master(pid: Pid) -> bool {
    command_line(pid.as_raw_nonzero().get()).is_some_and(|title| title.starts_with("nginx: master"))
}

/// Lists the children of a process. `others` caches the PIDs of all other processes, to speed up the next scan.
pub(super) async fn children(parent: Pid, others: &mut BTreeSet<u32>) -> Vec<Child> {
    let (parent, known) = (parent.as_raw_nonzero().get(), std::mem::take(others));
    let probe = move || {
        if let Some(pids) = listed_children(parent) {
            let found = pids.into_iter().filter_map(|pid| child(pid, parent));
            return (found.collect(), known);
        }
        let (mut found, mut others) = (Vec::new(), BTreeSet::new());
        for pid in all_pids() {
            match (!known.contains(&pid))
                .then(|| child(pid, parent))
                .flatten()
            {
                Some(child) => found.push(child),
                None => _ = others.insert(pid),
            }
        }
        (found, others)
    };
    // Fails only during shutdown.
    let (found, rest) = tokio::task::spawn_blocking(probe).await.unwrap_or_default();
    *others = rest;
    found
}

/// Returns the process `pid` if it is a child of `parent`.
fn child(pid: u32, parent: i32) -> Option<Child> {
    let stat = Stat::of(pid.cast_signed()).filter(|stat| stat.parent == parent)?;
    Some(Child {
        pid,
        started: stat.started,
        title: command_line(pid.cast_signed())?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_that_does_not_run_has_no_file_or_an_empty_one() {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("pid");
        assert!(is_blank(&file));
        std::fs::write(&file, "").unwrap();
        assert!(is_blank(&file));
        std::fs::write(&file, "x").unwrap();
        assert!(!is_blank(&file));
    }

    #[test]
    fn a_stopped_nginx_is_reported_as_not_running() {
        let file = tempfile::NamedTempFile::new().unwrap();
        for text in ["", "4194305\n"] {
            std::fs::write(&file, text).unwrap();
            let fault = nginx_master(file.path()).unwrap_err();
            assert!(
                fault.message.starts_with("nginx is not running"),
                "{fault:?}"
            );
        }
    }

    #[test]
    fn an_invalid_pid_file_and_a_dead_process_are_reported() {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("pid");
        let message = |text: Option<&str>| {
            if let Some(text) = text {
                std::fs::write(&file, text).unwrap();
            }
            signal(&file, Signal::HUP).unwrap_err().message
        };
        assert!(message(None).contains("No such file"));
        for text in ["", "x", "0", "-1", "1"] {
            assert!(
                message(Some(text)).contains("contains no valid process ID"),
                "{text}"
            );
        }
        // Above the largest number the kernel gives out.
        assert!(message(Some("4194305\n")).contains("No such process"));
    }

    #[tokio::test]
    async fn a_fast_handover_signals_first_and_asks_for_the_reason_afterwards() {
        use std::os::unix::process::ExitStatusExt as _;
        let home = tempfile::tempdir().unwrap();
        // A child inherits an ignored SIGHUP, as under nohup, but gets the default action for a handled one.
        let _handler = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::hangup());
        let mut master = std::process::Command::new("/bin/sleep")
            .arg("100")
            .spawn()
            .unwrap();
        let settings = NginxSettings {
            pid_file: home.path().join("pid"),
            command: "echo unknown directive; false".to_owned(),
            proof_timeout: Duration::from_secs(60),
            is_fast: true,
            may_be_absent: false,
        };
        std::fs::write(&settings.pid_file, master.id().to_string()).unwrap();
        let text = "{src: a.tera, dest: /a, keys: [/a]}";
        let resource = confd_decide::resource::parse("a.yaml", text, &Default::default());
        let fault = nginx(&settings, &resource.unwrap()).await.unwrap_err();
        assert!(fault.message.contains("unknown directive"), "{fault:?}");
        assert_eq!(master.wait().unwrap().signal(), Some(1));
    }

    #[tokio::test]
    async fn a_signal_comes_through_and_children_are_known() {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("pid");
        let mut child = std::process::Command::new("/bin/sleep")
            .arg("100")
            .spawn()
            .unwrap();
        std::fs::write(&file, format!("{}\n", child.id())).unwrap();
        let me = Pid::from_raw(i32::try_from(std::process::id()).unwrap()).unwrap();
        let known = children(me, &mut BTreeSet::new()).await;
        assert!(known.iter().any(|one| one.pid == child.id()), "{known:?}");
        signal(&file, Signal::TERM).unwrap();
        use std::os::unix::process::ExitStatusExt as _;
        assert_eq!(child.wait().unwrap().signal(), Some(15));
    }
}
