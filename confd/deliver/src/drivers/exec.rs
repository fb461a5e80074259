//! Looks at the process of the `--exec` service: which program it is, and whether it has taken a reload. nginx and haproxy
//! keep their old workers if they reject a file, and tell only their log. `confd/decide/src/program.rs` knows their signals.

use std::collections::BTreeSet;
use std::time::Duration;

use agent::process::{Stat, all_pids};
use confd_decide::agent::Fault;
use confd_decide::program::{Program, asks_for_master};
use confd_decide::reload::nginx::{Child, took_over};
use rustix::process::{Pid, Signal};
use tokio::time::{Instant, sleep};

use super::handlers::is_ignored;
use super::process::{children, idle_ticks};
use super::{POLL_INTERVAL, busy_max, fault, fault_with_hint};

/// How long an idle proxy may take to start its first workers. One that has none by then runs without a master.
const START_TIMEOUT: Duration = Duration::from_millis(500);
/// How long an idle master may take to start new workers, as for the driver `nginx`. It may be waiting for DNS.
const PROOF_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a new worker of haproxy must last. From version 3.1, it is the worker that reads the file.
const WORKER_TRIAL: Duration = Duration::from_millis(300);

/// The current run of the service.
#[derive(Debug, Clone, Copy, Default)]
pub struct Running {
    pub pid: Option<Pid>,
    /// As configured.
    pub reload_signal: Option<&'static str>,
    /// It was told to stop. A reload would make haproxy open its ports again.
    pub is_leaving: bool,
}

/// The workers of a master before its reload.
pub struct Workers {
    master: Master,
    before: Vec<Child>,
}

struct Master {
    pid: Pid,
    program: Program,
    /// See [`children`].
    others: BTreeSet<u32>,
    ticks: Option<u64>,
    idle_since: Instant,
}

impl Running {
    pub(crate) fn program(self) -> Program {
        self.pid
            .map_or(Program::Other, |pid| program_of(pid.as_raw_nonzero().get()))
    }

    /// The signal that applies changed files; `None` if that takes a restart.
    pub(crate) fn signal_for_change(self) -> Option<&'static str> {
        let program = self.program();
        let has_master = program != Program::Haproxy || self.pid.is_some_and(is_haproxy_master);
        let signal = program.reload_signal(self.reload_signal?, has_master);
        if signal.is_none() {
            tracing::warn!(
                "haproxy cannot reload without -W, so it is restarted, which cuts its requests; run `haproxy -W -db`"
            );
        }
        signal
    }

    /// From 3.1 on, haproxy's master is idle while a worker loads, and ignores the signal for a reload.
    pub async fn await_loaded(self, timeout: Duration) -> Result<(), Fault> {
        let end = Instant::now() + busy_max(timeout);
        while let Some(pid) = self.pid
            && self.program() == Program::Haproxy
            && is_ignored(pid, Signal::USR2)
            && is_haproxy_master(pid)
        {
            if Instant::now() >= end {
                return Err(fault("haproxy still loads an earlier file").unheard());
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// `None` unless the workers will show the result of a reload. A master that is starting would lose the signal, so
    /// this waits until it is idle.
    pub async fn workers(self) -> Option<Workers> {
        let program = self.program();
        if !program.replaces_workers_at(self.reload_signal?) {
            return None;
        }
        let mut master = Master {
            pid: self.pid?,
            program,
            others: BTreeSet::new(),
            ticks: None,
            idle_since: Instant::now(),
        };
        // A proxy without a master is never idle under load.
        let end = Instant::now() + PROOF_TIMEOUT;
        loop {
            let (before, idle) = master.observe().await;
            let is_late = idle >= START_TIMEOUT || Instant::now() >= end;
            if is_late || (idle >= POLL_INTERVAL && !before.is_empty()) {
                return (!before.is_empty()).then_some(Workers { master, before });
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

impl Workers {
    /// Waits for the workers that replace these. The supervisor handles a master that exits.
    pub async fn await_successors(mut self) -> Result<(), Fault> {
        let mut first_seen = None;
        while program_of(self.master.pid.as_raw_nonzero().get()) == self.master.program {
            let (now, idle) = self.master.observe().await;
            let is_new = |one: &Child| self.before.iter().all(|old| old.pid != one.pid);
            let is_proven = match self.master.program {
                Program::Nginx => took_over(&self.before, &now),
                _ => {
                    now.iter().any(is_new)
                        && first_seen.get_or_insert_with(Instant::now).elapsed() >= WORKER_TRIAL
                }
            };
            if is_proven {
                break;
            }
            if idle >= PROOF_TIMEOUT {
                return Err(fault_with_hint(
                    format!(
                        "the proxy started no new workers within {PROOF_TIMEOUT:?} and keeps its old configuration"
                    ),
                    "the proxy's output has the reason; a check_cmd finds it before the file is replaced",
                ));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }
}

impl Master {
    /// Its workers, and for how long it has been idle.
    async fn observe(&mut self) -> (Vec<Child>, Duration) {
        let earlier = std::mem::replace(&mut self.ticks, idle_ticks(self.pid));
        if self.ticks.is_none() || self.ticks != earlier {
            self.idle_since = Instant::now();
        }
        let idle = self.idle_since.elapsed();
        let mut workers = children(self.pid, &mut self.others).await;
        workers.retain(|one| program_of(one.pid.cast_signed()) == self.program);
        (workers, idle)
    }
}

fn program_of(pid: i32) -> Program {
    let stat = Stat::of(pid).filter(|stat| !stat.has_ended);
    stat.map_or(Program::Other, |stat| Program::named(&stat.name))
}

/// The mode can also be set in the file, with `master-worker`.
fn is_haproxy_master(pid: Pid) -> bool {
    let pid = pid.as_raw_nonzero().get();
    let is_worker =
        |stat: Stat| stat.parent == pid && Program::named(&stat.name) == Program::Haproxy;
    agent::process::command_line(pid).is_some_and(|line| asks_for_master(&line))
        || all_pids().filter_map(Stat::of).any(is_worker)
}
