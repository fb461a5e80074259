//! The relay as `muster up` sees it: adopts or starts it, replaces one of another build, starts it again when it dies, and
//! gives it its table and its callers.
//!
//! It holds a copy of each listener. New connections then wait for the successor of a killed relay, because nginx avoids
//! an address for 10 s once it has refused a connection.

use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;
use std::{fs, io};

use agent::process::{is_running, run_name};
use catalog::relay::services::{COUNTS_PREFIX, Counts};
use catalog::relay::{HOSTS_FILE, Hosts, INSTANCES_PREFIX, Instances, STAND_INS_FILE, State};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::AsyncReadExt as _;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use crate::control::{self, CALLER, PING, STOP, Sockets, WAIT};
use crate::limits::DIAL_TIMEOUT;
use crate::table::{Folder, StandInTable};

/// Between two questions for the relay's state.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Between two copies of the listeners, for each listener. The relay carries no data while it sends them.
const COPY_PAUSE: Duration = Duration::from_millis(5);
const START_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A relay that does not answer for this long is killed.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Between two attempts to replace a relay that has to stay.
const REPLACE_PAUSE: Duration = Duration::from_secs(2);
/// The first restart is immediate. Further ones wait between these times, to avoid a busy loop.
const RESTART: (Duration, Duration) = (Duration::from_millis(100), Duration::from_millis(800));
/// A relay that runs this long is restarted immediately again.
const STABLE_AFTER: Duration = Duration::from_secs(10);

pub struct Supervisor {
    folder: Folder,
    build: String,
    /// Gives the command for a new relay.
    command: Box<dyn Fn() -> io::Result<Command> + Send + Sync>,
    /// The relay's state, or why none runs; `None` before the first answer.
    pub state: watch::Sender<Option<Result<State, String>>>,
    table_changed: Notify,
}

impl Supervisor {
    /// `command` must start a relay with this `build`. Unless a relay still runs, the instances of the last one are
    /// forgotten, because their addresses may have passed to other containers.
    pub async fn new(
        folder: Folder,
        build: String,
        command: impl Fn() -> io::Result<Command> + Send + Sync + 'static,
    ) -> Self {
        let found = tokio::net::UnixStream::connect(folder.control_socket()).await;
        let stale = folder
            .list(INSTANCES_PREFIX)
            .ok()
            .filter(|_| found.is_err());
        for name in stale.unwrap_or_default() {
            // The relay also refuses a container of an earlier boot.
            let _ = fs::remove_file(folder.path().join(name));
        }
        Self {
            folder,
            build,
            command: Box::new(command),
            state: watch::Sender::default(),
            table_changed: Notify::new(),
        }
    }

    pub fn set_hosts(&self, hosts: &Hosts) -> io::Result<()> {
        self.write(HOSTS_FILE, hosts)
    }

    /// Replaces the instances that one `source` knows of.
    pub fn set_instances(&self, source: &str, instances: &Instances) -> io::Result<()> {
        self.write(&format!("{INSTANCES_PREFIX}{source}.json"), instances)
    }

    /// The file exists from the first stand-in on.
    pub fn set_stand_ins(&self, table: &StandInTable) -> io::Result<()> {
        match table.is_empty() && !self.folder.path().join(STAND_INS_FILE).exists() {
            true => Ok(()),
            false => self.write(STAND_INS_FILE, table),
        }
    }

    /// Holds up the calling task, so that no write overtakes another, but no other task.
    fn write(&self, name: &str, value: &impl serde::Serialize) -> io::Result<()> {
        tokio::task::block_in_place(|| self.folder.write(name, value))?;
        self.table_changed.notify_one();
        Ok(())
    }

    /// Keeps a relay of this build running. Cancelling it leaves the relay as it is.
    pub async fn run(&self) {
        let (mut delay, mut held) = (Duration::ZERO, Sockets::new());
        let mut earlier = None;
        loop {
            let since = Instant::now();
            let problem = match self.adopt_or_start(std::mem::take(&mut held)).await {
                Ok(state) if state.build != self.build => {
                    if earlier.replace(state.pid) != Some(state.pid) {
                        tracing::warn!(
                            "the earlier relay stays for now, because it reaches a host that takes no new connection; `muster hosts` shows where muster does not answer"
                        );
                    }
                    match timeout(REPLACE_PAUSE, self.watch(state.pid, &mut held)).await {
                        Ok(reason) => reason.to_owned(),
                        Err(_) => continue,
                    }
                }
                Ok(state) => self.watch(state.pid, &mut held).await.to_owned(),
                Err(error) => format!("it could not be started: {error}"),
            };
            let before = self.state.send_replace(Some(Err(problem.clone())));
            if before != Some(Err(problem.clone())) {
                tracing::warn!("starting the relay again, because {problem}");
            }
            if since.elapsed() >= STABLE_AFTER {
                delay = Duration::ZERO;
            }
            sleep(delay).await;
            delay = (delay * 2).clamp(RESTART.0, RESTART.1);
        }
    }

    /// The state of the relay that answers, whatever its build.
    async fn running(&self) -> Option<State> {
        let state = timeout(DIAL_TIMEOUT, control::sync(&self.folder)).await;
        state.ok()?.ok()
    }

    async fn current(&self) -> Option<State> {
        (self.running().await).filter(|state| state.build == self.build)
    }

    /// The state is that of another build if the new relay has left that one in place.
    async fn adopt_or_start(&self, held: Sockets) -> io::Result<State> {
        if let Some(state) = self.current().await {
            return Ok(state);
        }
        let mut command = (self.command)()?;
        command.process_group(0);
        let (own, input) = UnixStream::pair()?;
        command.stdin(OwnedFd::from(input)).stdout(Stdio::null());
        tokio::task::spawn_blocking(move || {
            let listeners = held.iter().map(|(one, socket)| (one, socket.as_fd()));
            control::send_listeners(own, listeners, None).map(drop)
        });
        let mut child = tokio::process::Command::from(command).spawn()?;
        let answer = async {
            loop {
                sleep(START_POLL_INTERVAL).await;
                if let Some(state) = self.current().await {
                    return state;
                }
            }
        };
        let started = tokio::select! {
            // Both only observe.
            status = child.wait() => {
                let status = status?;
                let earlier = self.running().await.filter(|_| status.success());
                return earlier.ok_or_else(|| io::Error::other(status.to_string()));
            }
            started = timeout(2 * ANSWER_TIMEOUT, answer) => started,
        };
        if started.is_err() {
            child.start_kill()?;
        }
        tokio::spawn(async move { child.wait().await });
        Ok(started?)
    }

    /// Publishes the relay's state. Returns why it is no longer there.
    async fn watch(&self, pid: i32, held: &mut Sockets) -> &'static str {
        let run = run_name(pid);
        let Ok(life) = control::call(&self.folder, WAIT, None).await else {
            return "it has ended";
        };
        let ask = async {
            let (mut copied, mut copies_at) = (0, Instant::now());
            loop {
                match timeout(ANSWER_TIMEOUT / 2, control::sync(&self.folder)).await {
                    Ok(Ok(state)) if state.pid == pid => {
                        let now = Instant::now();
                        if state.sockets != copied
                            && now >= copies_at
                            && let Ok(sockets) = control::copy(&self.folder).await
                        {
                            (*held, copied) = (sockets, state.sockets);
                            copies_at =
                                now + COPY_PAUSE * u32::try_from(held.len()).unwrap_or(u32::MAX);
                        }
                        let state = Some(Ok(state));
                        self.state
                            .send_if_modified(|last| std::mem::replace(last, state) != *last);
                    }
                    Ok(_) => return "it has ended",
                    // A relay that waits for the disk still carries connections.
                    Err(_) if timeout(ANSWER_TIMEOUT / 2, self.ping()).await.is_ok() => {}
                    Err(_) => break,
                }
                // The relay is asked either way.
                let _ = timeout(POLL_INTERVAL, self.table_changed.notified()).await;
            }
            let is_same = run.is_some_and(|run| is_running(&run) == Some(true));
            if let Some(pid) = Pid::from_raw(pid).filter(|_| is_same) {
                // Fails only if it has just ended.
                let _ = kill_process(pid, Signal::KILL);
            }
            "it did not answer"
        };
        tokio::select! {
            // Both only observe.
            reason = ask => reason,
            () = closed(life) => "it has ended",
        }
    }

    /// Also completes if the relay has ended, which the next question shows.
    async fn ping(&self) {
        if let Ok(stream) = control::call(&self.folder, PING, None).await {
            closed(stream).await;
        }
    }
}

/// Whether a relay runs for this data folder.
pub async fn is_listening(data_dir: &Path) -> bool {
    let call = async { control::call(&Folder::open(data_dir)?, PING, None).await };
    call.await.is_ok()
}

/// Passes on a connection to the fleet's port. It waits for a relay that is starting, as long as its caller does.
pub async fn pass(data_dir: &Path, socket: std::net::TcpStream) {
    let call = async || control::call(&Folder::open(data_dir)?, CALLER, Some(socket.as_fd())).await;
    let pass = async {
        while call().await.is_err() {
            sleep(START_POLL_INTERVAL).await;
        }
    };
    // The caller notices the closed connection.
    let _ = timeout(DIAL_TIMEOUT, pass).await;
}

/// Completes when the relay has closed a connection.
async fn closed(mut stream: tokio::net::UnixStream) {
    // An error is an end too.
    let _ = stream.read_to_end(&mut Vec::new()).await;
}

/// Has the relay read its table. Returns its state, and the counts of all its processes from after that.
pub async fn counts(folder: &Folder) -> io::Result<(State, Counts)> {
    let (state, mut sum) = (
        timeout(DIAL_TIMEOUT, control::sync(folder)).await??,
        Counts::default(),
    );
    for name in folder.list(COUNTS_PREFIX)? {
        let path = folder.path().join(name);
        let counts = serde_json::from_slice::<Counts>(&fs::read(&path)?).ok();
        match counts.filter(|counts| is_running(&counts.run) == Some(true)) {
            Some(counts) => sum.add(counts),
            None => fs::remove_file(path)?,
        }
    }
    Ok((state, sum))
}

/// Closes the listeners of a data folder's relay, and waits up to `wait` for its end. Its open connections get a limited
/// time to finish. Returns whether it has ended, and `None` if no relay ran.
pub async fn stop(data_dir: &Path, wait: Duration) -> Option<bool> {
    let stop = async {
        let folder = Folder::open(data_dir)?;
        let life = control::call(&folder, WAIT, None).await?;
        closed(control::call(&folder, STOP, None).await?).await;
        Ok::<_, io::Error>(life)
    };
    let life = timeout(ANSWER_TIMEOUT, stop).await.ok()?.ok()?;
    Some(timeout(wait, closed(life)).await.is_ok())
}
