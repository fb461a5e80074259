//! Keeps the proxy running: adopts or starts it, and starts it again when its master dies. The proxy does not depend on
//! muster, so it outlives a crash. Its resource handles reloads.

use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

use agent::process::Stat;
use confd_deliver::supervisor::{Change, SupervisorCommand};
use parking_lot::Mutex;
use rustix::process::{getpid, getppid};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use crate::crashes::Ends;
use crate::guard;
use crate::output;
use crate::process::{self, Process};
use crate::proxy::{Front, STOP_TIMEOUT};

/// The first restart is immediate. Further ones wait between these times, to avoid a busy loop.
const RESTART: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(5));
/// A proxy that runs this long is restarted immediately again.
const STABLE_AFTER: Duration = Duration::from_secs(10);
/// How long a shutdown waits for open requests. A longer wait would keep the ports closed during a restart.
const STOP_WAIT: Duration = Duration::from_millis(200);
const READY_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Programs that run as PID 1 of a container and exit with their child.
const INITS: [&str; 4] = ["catatonit", "docker-init", "dumb-init", "tini"];
/// The parents of a container's first process, which it sees if it shares the host's PID namespace.
const RUNTIMES: [&str; 2] = ["conmon", "containerd-shim"];

/// Reports how the master ended.
type Exit = oneshot::Receiver<String>;

pub(crate) struct Supervisor<'a> {
    front: &'a Front,
    /// The newest proxy, which may have lost its master.
    current: Mutex<Option<Process>>,
    ends: &'a Ends,
}

impl<'a> Supervisor<'a> {
    /// `found` is the proxy that an earlier run left.
    pub(crate) fn new(front: &'a Front, found: Option<Process>, ends: &'a Ends) -> Self {
        Self {
            front,
            current: Mutex::new(found),
            ends,
        }
    }

    /// Runs until it is ordered to stop. Then it stops the proxy, unless `keep` is set.
    pub(crate) async fn run(
        self,
        is_adopted: bool,
        keep: bool,
        changes: mpsc::Receiver<Change>,
        mut commands: mpsc::Receiver<SupervisorCommand>,
    ) {
        let obeying = async {
            while let Some(SupervisorCommand::Signal(signal)) = commands.recv().await {
                if let Some(process) = self.current() {
                    process.signal(signal);
                }
            }
        };
        tokio::select! {
            // Cancel safe: `current` names every proxy that is not retired.
            () = self.keep_running(is_adopted, changes) => {}
            () = obeying => {}
        }
        if keep && self.current().is_some() {
            return tracing::info!("the proxy keeps running; stop it with --proxy-stop");
        }
        self.retire(match ends_container() {
            true => STOP_TIMEOUT,
            false => STOP_WAIT,
        })
        .await;
        Process::forget(&self.front.folder);
    }

    /// Returns only if confd ends before the proxy's file is in place.
    async fn keep_running(&self, is_adopted: bool, mut changes: mpsc::Receiver<Change>) {
        let mut adopted = self.current().filter(|_| is_adopted);
        let mut unanswered = None;
        if adopted.is_none() {
            let Some(change) = changes.recv().await else {
                return;
            };
            unanswered = Some(change);
        }
        let mut delay = Duration::ZERO;
        loop {
            let since = Instant::now();
            let started = match adopted.take() {
                Some(process) => adopt(process),
                None => self.start().await,
            };
            let cause = match started {
                Ok((process, exit)) => {
                    let ended = self.watch(&process, exit, &mut unanswered).await;
                    tracing::warn!("the proxy's master ended ({ended}); starting it again");
                    ended
                }
                Err(error) => {
                    tracing::error!(%error, "the proxy could not be started");
                    error.to_string()
                }
            };
            self.ends.send_replace(cause);
            if since.elapsed() >= STABLE_AFTER {
                delay = Duration::ZERO;
            }
            tokio::time::sleep(delay).await;
            delay = (delay * 2).clamp(RESTART.0, RESTART.1);
        }
    }

    /// Reports the start to confd once the proxy can be reloaded, and keeps its guard running. Returns how its master ended.
    async fn watch(
        &self,
        process: &Process,
        exit: Exit,
        unanswered: &mut Option<Change>,
    ) -> String {
        let announce = async {
            while !process.is_ready() {
                tokio::time::sleep(READY_POLL_INTERVAL).await;
            }
            let mut recorded = self.record(process);
            if let Some(change) = unanswered.take() {
                // Fails only if confd has stopped waiting.
                let _ = change.send(Ok(()));
            }
            if let Err(error) = &recorded {
                tracing::error!(%error, "cannot record the proxy's process, so it can be neither reloaded nor adopted; retrying");
            }
            while recorded.is_err() {
                tokio::time::sleep(RESTART.0).await;
                recorded = self.record(process);
            }
            guard::supervise(&self.front.folder).await;
            std::future::pending().await
        };
        tokio::select! {
            // Neither arm holds state.
            ended = exit => ended.unwrap_or_default(),
            never = announce => never,
        }
    }

    fn record(&self, process: &Process) -> io::Result<()> {
        process.record(&self.front.folder)?;
        process::replace(&self.front.master_file(), &format!("{}\n", process.pid))
    }

    /// Retires the last proxy and starts a new one on the file that is in place.
    async fn start(&self) -> io::Result<(Process, Exit)> {
        self.retire(Duration::ZERO).await;
        let folder = &self.front.folder;
        let mut command = Command::new("/bin/sh");
        // `exec` replaces the shell, so that the master leads the group.
        let (limit, line) = (self.front.raise_limit(), self.front.process().command);
        command.args(["-c", &format!("{limit}exec {line}")]);
        command.process_group(0).stdin(Stdio::null());
        command.stdout(output::writer(folder, output::STDOUT)?);
        command.stderr(output::writer(folder, output::STDERR)?);
        let mut child = command.spawn()?;
        let process = Process::new(self.front, child.id());
        self.set_current(Some(process.clone()));
        tracing::info!(pid = process.pid, "service started");
        // At once, in case muster is killed now. `watch` repeats it and reports a failure.
        let _ = process.record(folder);
        let exit = in_thread(move || match child.wait() {
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        });
        Ok((process, exit?))
    }

    async fn retire(&self, wait: Duration) {
        if let Some(process) = self.current() {
            // Fails only during shutdown.
            let _ = tokio::task::spawn_blocking(move || process.retire(wait)).await;
            self.set_current(None);
        }
    }

    fn current(&self) -> Option<Process> {
        let current = self.current.lock();
        current.clone()
    }

    fn set_current(&self, process: Option<Process>) {
        *self.current.lock() = process;
    }
}

fn adopt(process: Process) -> io::Result<(Process, Exit)> {
    tracing::info!(pid = process.pid, "adopted the running proxy");
    let master = process.clone();
    let exit = in_thread(move || {
        master.wait();
        "exit status unknown".to_owned()
    });
    Ok((process, exit?))
}

/// Waits in a thread that, unlike a blocking task, does not delay muster's exit.
fn in_thread(wait: impl FnOnce() -> String + Send + 'static) -> io::Result<Exit> {
    let (sender, exit) = oneshot::channel();
    let thread = std::thread::Builder::new().name("proxy master".to_owned());
    thread.spawn(move || sender.send(wait()))?;
    Ok(exit)
}

/// Whether muster's exit ends a container, and with it the requests that the proxy is finishing.
#[must_use]
pub fn ends_container() -> bool {
    let parent = getppid().and_then(|parent| Stat::of(parent.as_raw_nonzero().get()));
    getpid().is_init()
        || parent.is_some_and(|parent| RUNTIMES.contains(&parent.name.as_str()))
        || (getppid().is_some_and(|parent| parent.is_init())
            && Stat::of(1).is_some_and(|init| INITS.contains(&init.name.as_str())))
}
