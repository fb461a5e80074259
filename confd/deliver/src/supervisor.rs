//! Executes the effects of `confd/decide/src/child.rs`: runs the service in a new process group and signals it. Once the
//! service has ended, it stops the rest of that group. It also reaps the orphans that confd gets as PID 1, or adopts.

use std::collections::BTreeSet;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use agent::process::{Stat, all_pids, listed_children};
use confd_decide::child::{Effect, Ending, Failure, Input, Machine, Settings};
use confd_decide::program::{self, Program};
use rustix::process::{
    Pid, Signal, WaitOptions, child_subreaper, getpid, kill_process, kill_process_group,
    test_kill_process_group, waitpid,
};
use tokio::process::{Child, Command};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::command::ProcessGroup;
use crate::background::{Remains, Run};
use crate::drivers::{Running, signal_number};
use crate::environment::{self, Environment};
use crate::shell::{self, SHELL};

/// The remedy for a program that goes into the background.
const FOREGROUND: &str =
    "keep it in the foreground, as with nginx -g 'daemon off;' or haproxy -W -db";
/// Interval between scans for orphaned zombies. They are harmless for 1 s.
const REAP_INTERVAL: Duration = Duration::from_secs(1);
/// Interval between looks at a group that is being stopped. Each reads all of `/proc`.
const STOP_INTERVAL: Duration = Duration::from_millis(50);
/// Interval between looks at the groups of daemons. An empty group is forgotten long before its id is used again.
const DAEMON_INTERVAL: Duration = Duration::from_secs(1);

/// An external request to the supervisor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SupervisorCommand {
    /// Stop the child, then the supervisor.
    Stop,
    /// Forward a signal to the child.
    Signal(Signal),
}

/// How the service has ended when confd stops.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stopped {
    InTime,
    /// One of its processes needed SIGKILL.
    Killed,
}

/// Reports that all files are in place or have changed. The reply is `Ok` once the child has been started or signalled,
/// or the reason why it keeps running unchanged.
pub type Change = oneshot::Sender<Result<(), String>>;

/// The agent's end of its connection to the supervisor.
#[derive(Debug, Clone)]
pub struct Link {
    pub changes: mpsc::Sender<Change>,
    /// Updated before the reply to a change, so after that reply it is not about earlier files.
    pub failure: watch::Receiver<Option<Failure>>,
    /// Changes when the child is started, also before the reply to a change.
    pub starts: watch::Receiver<()>,
    /// See [`Input::Hold`].
    pub hold: watch::Sender<bool>,
    /// Announces each reload, also one by a command or a driver.
    pub reloads: watch::Sender<()>,
    /// Updated before the reply to a change.
    pub running: watch::Receiver<Running>,
    /// That of the child's last start.
    environment: watch::Receiver<Option<Arc<Environment>>>,
}

impl Link {
    /// Whether only a restart gives the child the variables that its files have now.
    pub fn has_outdated_environment(&self) -> bool {
        let started_with = self.environment.borrow().clone();
        started_with.is_some_and(|environment| environment.is_outdated())
    }

    /// Starts a child that waits for its restart.
    pub fn revive(&self) {
        if self
            .failure
            .borrow()
            .as_ref()
            .is_some_and(|one| one.is_down)
        {
            // Fails if another change is on its way, or if the supervisor has ended.
            let _ = self.changes.try_send(oneshot::channel().0);
        }
    }
}

/// The supervisor's end.
#[derive(Debug)]
pub struct Inbox {
    pub changes: mpsc::Receiver<Change>,
    failure: watch::Sender<Option<Failure>>,
    starts: watch::Sender<()>,
    is_held: watch::Receiver<bool>,
    running: watch::Sender<Running>,
    reloads: watch::Receiver<()>,
    environment: watch::Sender<Option<Arc<Environment>>>,
}

pub fn link() -> (Link, Inbox) {
    // Capacity 1: a blocked sender would have to wait for the reply anyway.
    let (sender, changes) = mpsc::channel(1);
    let (failure, receiver) = watch::channel(None);
    let (hold, is_held) = watch::channel(false);
    let starts = watch::Sender::new(());
    let running = watch::Sender::new(Running::default());
    let environment = watch::Sender::new(None);
    let link = Link {
        environment: environment.subscribe(),
        running: running.subscribe(),
        changes: sender,
        failure: receiver,
        starts: starts.subscribe(),
        hold,
        reloads: watch::Sender::new(()),
    };
    let inbox = Inbox {
        changes,
        failure,
        starts,
        is_held,
        running,
        reloads: link.reloads.subscribe(),
        environment,
    };
    (link, inbox)
}

/// Keeps the child running until it is ordered to stop.
pub async fn supervise(
    settings: Settings,
    mut inbox: Inbox,
    mut commands: mpsc::Receiver<SupervisorCommand>,
) -> Stopped {
    let started = Instant::now();
    let seed = u64::from(std::process::id());
    let mut supervisor = Supervisor {
        command: match settings.reload_signal {
            Some(_) => program::with_master(&settings.command),
            None => settings.command.clone(),
        },
        env_files: environment::Files::of(&settings),
        environment: inbox.environment,
        stopped: Stopped::InTime,
        reload_signal: settings.reload_signal,
        is_leaving: false,
        stop_signal: None,
        stopping: None,
        child: None,
        guard: None,
        group: ProcessGroup(None),
        daemons: Vec::new(),
        run: None,
        reloads: inbox.reloads,
        remains: None,
        cause: String::new(),
    };
    let (kill_timeout, stop_timeout) = (settings.kill_timeout, settings.stop_timeout);
    let mut machine = Machine::new(settings, seed);
    let mut effects = Vec::new();
    let mut unanswered: Vec<Change> = Vec::new();
    let mut input = Input::Tick;
    loop {
        machine.step(started.elapsed(), input, &mut effects);
        if effects.contains(&Effect::Start) {
            inbox.starts.send_replace(());
        }
        let failed = effects.drain(..).any(|effect| !supervisor.perform(effect));
        if failed {
            input = Input::Exited(Ending::Error);
            continue;
        }
        inbox.running.send_replace(supervisor.running());
        let failure = machine.failure(&supervisor.cause);
        inbox
            .failure
            .send_if_modified(|known| std::mem::replace(known, failure) != *known);
        if machine.is_up_to_date() {
            for change in unanswered.drain(..) {
                // Fails only if the caller has stopped waiting.
                let _ = change.send(Ok(()));
            }
        }
        if machine.is_stopped() {
            let daemons = std::mem::take(&mut supervisor.daemons);
            supervisor
                .stop_groups(daemons, Instant::now() + stop_timeout)
                .await;
            return supervisor.stopped;
        }
        let deadline = machine.next_deadline().map(|deadline| started + deadline);
        input = loop {
            tokio::select! {
                // Cancel safe: a change stays in the channel until received.
                Some(change) = inbox.changes.recv() => match supervisor.restart_error() {
                    // Fails only if the caller has stopped waiting.
                    Some(restart_error) => _ = change.send(Err(restart_error)),
                    None => {
                        unanswered.push(change);
                        machine.set_reload_signal(supervisor.signal_for_change());
                        break Input::Changed;
                    }
                },
                // Cancel safe: the newest value stays in the channel.
                Ok(()) = inbox.is_held.changed() => break Input::Hold(*inbox.is_held.borrow_and_update()),
                // Cancel safe: the exit status stays available.
                ended = supervisor.wait() => {
                    let is_success = ended.as_ref().is_ok_and(ExitStatus::success);
                    let mut ending = ended.as_ref().map_or(Ending::Error, |status| supervisor.ending(*status));
                    if supervisor.was_stopped(&ended) || machine.ends_with(started.elapsed(), ending) {
                        machine.step(started.elapsed(), Input::StopForwarded, &mut effects);
                    }
                    let mut ended = ended.map_or_else(|error| error.to_string(), |status| status.to_string());
                    let kill_at = if machine.is_stopping() || machine.ends_with(started.elapsed(), ending) {
                        tracing::info!("the service ended: {ended}");
                        supervisor.end_run();
                        machine.is_stopping().then(|| deadline.unwrap_or_else(Instant::now))
                    } else {
                        if let Some(pid) = supervisor.background(is_success) {
                            ended = format!("{ended}; it went into the background as process {pid}; {FOREGROUND}");
                            if ending != Ending::Detached {
                                ending = Ending::Background;
                            }
                        }
                        tracing::warn!("the service ended: {ended}");
                        supervisor.cause = ended;
                        (!is_success).then(|| Instant::now() + kill_timeout)
                    };
                    supervisor.end_group(kill_at).await;
                    break Input::Exited(ending);
                }
                () = tokio::time::sleep(DAEMON_INTERVAL), if !supervisor.daemons.is_empty() => {
                    supervisor.daemons.retain(|group| test_kill_process_group(*group).is_ok());
                }
                () = sleep_until(deadline) => break Input::Tick,
                // Cancel safe: an order stays in the channel until received.
                order = commands.recv() => match order {
                    Some(SupervisorCommand::Signal(signal)) => break supervisor.forward(signal),
                    Some(SupervisorCommand::Stop) | None => break Input::Stop,
                },
            }
        };
    }
}

async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

struct Supervisor {
    command: String,
    env_files: environment::Files,
    /// See [`Link::environment`].
    environment: watch::Sender<Option<Arc<Environment>>>,
    /// Of the last run.
    stopped: Stopped,
    /// With `None`, a change restarts the child, so the env file must be validated before the child is stopped.
    reload_signal: Option<&'static str>,
    /// See [`Running::is_leaving`].
    is_leaving: bool,
    /// The container's stop signal, if this run was passed it while it was no known program, such as an entry point.
    stop_signal: Option<Signal>,
    /// The program below the shell, once it has got SIGTERM. The rest of its pipeline must outlast it.
    stopping: Option<Pid>,
    child: Option<Child>,
    /// See [`guard`].
    guard: Option<Child>,
    /// The child's process group, which can outlast the child. A forced exit kills it, so that no worker keeps a port.
    group: ProcessGroup,
    /// The groups of earlier children that exited with 0 by themselves, as a program does that goes into the background.
    /// They run until confd stops.
    daemons: Vec<Pid>,
    run: Option<Run>,
    /// Has changed if this run has been reloaded.
    reloads: watch::Receiver<()>,
    /// What the last child that went into the background has left.
    remains: Option<Remains>,
    /// How the child last ended by itself.
    cause: String,
}

impl Supervisor {
    /// Returns false if the child failed to start.
    fn perform(&mut self, effect: Effect) -> bool {
        match effect {
            Effect::Start => return self.start(),
            Effect::Signal(name) => {
                if let Some(signal) = signal_number(name) {
                    tracing::info!("sending SIG{name} to the service");
                    self.signal(signal);
                }
            }
            Effect::Kill => {
                tracing::warn!("the service did not stop in time; killing it");
                self.stopped = Stopped::Killed;
                if let Some(pid) = self.pid() {
                    // Fails only if the group has exited.
                    let _ = kill_process_group(pid, Signal::KILL);
                }
            }
        }
        true
    }

    fn start(&mut self) -> bool {
        match self.spawn() {
            Ok(child) => {
                tracing::info!(pid = child.id(), "service started");
                self.guard = child.id().and_then(guard);
                self.child = Some(child);
                self.group.0 = self.pid();
                self.run = self.group.0.and_then(Run::new);
                self.reloads.mark_unchanged();
                self.stop_signal = None;
                self.stopped = Stopped::InTime;
                true
            }
            Err(error) => {
                tracing::error!(%error, "the service could not be started");
                self.cause = error.to_string();
                false
            }
        }
    }

    fn spawn(&self) -> io::Result<Child> {
        let environment = self.env_files.read()?;
        let mut command = shell::command(&self.command, Path::new(SHELL).exists())?;
        // As in a shell, an assignment in the command line wins.
        let assigned: Vec<_> = command
            .as_std()
            .get_envs()
            .map(|(name, _)| name.to_owned())
            .collect();
        let variables = environment.variables.iter();
        command.envs(variables.filter(|(name, _)| !assigned.contains(&name.into())));
        self.environment.send_replace(Some(Arc::new(environment)));
        let spawned = command.process_group(0).kill_on_drop(true).spawn();
        let program = command.as_std().get_program().display();
        spawned.map_err(|error| io::Error::new(error.kind(), format!("{program}: {error}")))
    }

    /// `None` if the change takes a restart.
    fn signal_for_change(&self) -> Option<&'static str> {
        let started_with = self.environment.borrow().clone();
        if self.child.is_some() && started_with.is_some_and(|environment| environment.is_outdated())
        {
            tracing::info!("the environment has changed: restarting the service");
            return None;
        }
        self.running().signal_for_change()
    }

    /// Returns an error message if the running child must not be restarted because its env file is invalid. confd
    /// validates the files that it renders; this catches edits by others.
    fn restart_error(&self) -> Option<String> {
        if self.reload_signal.is_some() || self.child.is_none() {
            return None;
        }
        let error = self.env_files.read().err()?;
        Some(format!("the service was not restarted: {error}"))
    }

    fn pid(&self) -> Option<Pid> {
        let id = self.child.as_ref()?.id()?;
        Pid::from_raw(i32::try_from(id).ok()?)
    }

    fn running(&self) -> Running {
        Running {
            pid: self.pid(),
            reload_signal: self.reload_signal,
            is_leaving: self.is_leaving,
        }
    }

    /// Passes a signal on. `docker stop` sends the one that the program's image names, which need not be SIGTERM.
    fn forward(&mut self, signal: Signal) -> Input {
        let stops =
            |program: Program| program.stop_signal().and_then(signal_number) == Some(signal);
        let is_meant_to_stop = signal == Signal::QUIT || stops(Program::of_command(&self.command));
        let program = self.running().program();
        self.signal(signal);
        if stops(program) || (is_meant_to_stop && self.child.is_none()) {
            self.is_leaving = true;
            return Input::StopForwarded;
        }
        if program != Program::Other
            || ![Signal::QUIT, Signal::USR1, Signal::WINCH].contains(&signal)
        {
            return Input::OtherForwarded;
        }
        self.stop_signal = is_meant_to_stop.then_some(signal);
        Input::SignalForwarded
    }

    /// Whether the child had no handler for [`Self::stop_signal`].
    fn was_stopped(&self, ended: &io::Result<ExitStatus>) -> bool {
        let killed_by = ended.as_ref().ok().and_then(|status| status.signal());
        self.stop_signal
            .is_some_and(|signal| killed_by == Some(signal.as_raw()))
    }

    fn signal(&mut self, signal: Signal) {
        let Some(pid) = self.pid() else {
            return;
        };
        let mut receivers = shell::path_to_program(pid, &self.command, signal);
        if signal == Signal::TERM {
            // A shell that is still there must end too, or it would start its next command.
            self.stopping = receivers.last().copied().filter(|program| *program != pid);
        } else {
            receivers.drain(..receivers.len() - 1);
        }
        for receiver in receivers {
            // Fails only if the process has exited, which `wait` reports.
            let _ = kill_process(receiver, signal);
        }
    }

    /// Cancel safe: the child is kept until its exit has been observed.
    async fn wait(&mut self) -> io::Result<ExitStatus> {
        let Some(child) = &mut self.child else {
            return std::future::pending().await;
        };
        let ended = child.wait().await;
        self.child = None;
        ended
    }

    fn ending(&self, status: ExitStatus) -> Ending {
        let crashes = [
            Signal::SEGV,
            Signal::ABORT,
            Signal::BUS,
            Signal::FPE,
            Signal::ILL,
        ];
        let is_crash = |number| crashes.iter().any(|signal| signal.as_raw() == number);
        // Shells and the JVM report a signal as 128 plus its number.
        let reported = status.code().filter(|code| (129..160).contains(code));
        // An adopted zombie stays in its group until it is reaped.
        let is_alive = |group| {
            test_kill_process_group(group).is_ok()
                && processes()
                    .any(|(_, stat)| !stat.has_ended && Pid::from_raw(stat.group) == Some(group))
        };
        match status.signal().or(reported.map(|code| code - 128)) {
            Some(number) if !is_crash(number) => Ending::Interrupted,
            _ if !status.success() => Ending::Error,
            _ if self.group.0.is_some_and(is_alive) => Ending::Detached,
            _ => Ending::Success,
        }
    }

    /// Ends the run. One that has lasted shows that the program works in the foreground, whatever earlier ones have left.
    fn end_run(&mut self) -> Option<Remains> {
        let remains = self.run.take()?.end();
        if remains.is_none() {
            self.remains = None;
        }
        remains
    }

    /// Ends the run, and returns a process with which it or an earlier run has gone into the background.
    fn background(&mut self, is_success: bool) -> Option<i32> {
        // A reload can end a program that is in the foreground, and leave its children.
        let was_reloaded = self.reloads.has_changed().unwrap_or_default();
        let newest = self.end_run().filter(|_| is_success && !was_reloaded);
        let mut candidates = self.remains.take().into_iter().chain(newest);
        let (pid, remains) = candidates.find_map(|one| Some((one.survivor()?, one)))?;
        self.remains = Some(remains);
        Some(pid)
    }

    /// Stops the processes that the ended child has left, or without `kill_at` keeps them as daemons.
    async fn end_group(&mut self, kill_at: Option<Instant>) {
        let program = self.stopping.take();
        match kill_at {
            Some(kill_at) => {
                let stat = || Stat::of(program?.as_raw_nonzero().get());
                while stat().is_some_and(|stat| !stat.has_ended) && Instant::now() < kill_at {
                    tokio::time::sleep(STOP_INTERVAL).await;
                }
                self.stop_groups(self.group.0.into_iter().collect(), kill_at)
                    .await;
            }
            None => self.daemons.extend(self.group.0),
        }
        self.group.0 = None;
        self.guard = None;
    }

    /// Sends SIGTERM to the groups, waits for their processes, and sends SIGKILL at `kill_at`.
    async fn stop_groups(&mut self, mut groups: Vec<Pid>, kill_at: Instant) {
        groups.retain(|group| kill_process_group(*group, Signal::TERM).is_ok());
        // A zombie still counts for `kill`, and its new parent may never reap it.
        let is_member = |stat: &Stat| {
            !stat.has_ended && Pid::from_raw(stat.group).is_some_and(|own| groups.contains(&own))
        };
        while !groups.is_empty() && processes().any(|(_, stat)| is_member(&stat)) {
            if Instant::now() >= kill_at {
                tracing::warn!("processes of the service did not stop in time; killing them");
                self.stopped = Stopped::Killed;
                break;
            }
            tokio::time::sleep(STOP_INTERVAL).await;
        }
        // Also after a scan that found none: it misses a process that starts meanwhile.
        for group in &groups {
            // Fails only if the group has exited.
            let _ = kill_process_group(*group, Signal::KILL);
        }
    }
}

/// Under systemd, starts a shell that kills the child's group if confd dies, which closes the shell's input. The shipped
/// unit signals only confd, so that the built-in proxy can outlive it.
fn guard(group: u32) -> Option<Child> {
    std::env::var_os("NOTIFY_SOCKET")?;
    let mut command = Command::new(SHELL);
    command.args(["-c", &format!("read -r line; kill -s KILL -- -{group}")]);
    command.stdin(Stdio::piped()).kill_on_drop(true);
    command.spawn().ok()
}

/// If this process gets orphans, reaps zombies that appear in two consecutive scans. Processes that confd spawned are reaped by
/// their own tasks long before the second scan. Never returns.
pub async fn reap_orphans() {
    if !getpid().is_init() && !matches!(child_subreaper(), Ok(Some(_))) {
        return std::future::pending().await;
    }
    let mut before = BTreeSet::new();
    loop {
        tokio::time::sleep(REAP_INTERVAL).await;
        let found: BTreeSet<i32> = zombies().into_iter().collect();
        for pid in found.intersection(&before) {
            if let Some(pid) = Pid::from_raw(*pid) {
                // Fails only if the process has been reaped meanwhile.
                let _ = waitpid(Some(pid), WaitOptions::NOHANG);
            }
        }
        before = found;
    }
}

/// The zombie children of this process.
fn zombies() -> Vec<i32> {
    let is_own = |stat: &Stat| stat.has_ended && Pid::from_raw(stat.parent) == Some(getpid());
    let children = listed_children(getpid().as_raw_nonzero().get());
    let pids = children.unwrap_or_else(|| all_pids().collect());
    let pids = pids.into_iter().map(u32::cast_signed);
    pids.filter(|pid| Stat::of(*pid).is_some_and(|stat| is_own(&stat)))
        .collect()
}

fn processes() -> impl Iterator<Item = (i32, Stat)> {
    all_pids().filter_map(|pid| Some((pid, Stat::of(pid)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn change(changes: &mpsc::Sender<Change>) {
        let (answer, response) = oneshot::channel();
        changes.send(answer).await.unwrap();
        response.await.unwrap().unwrap();
    }

    async fn wait_for_log(log: &Path, text: &str) {
        let holds = async {
            while std::fs::read_to_string(log).unwrap_or_default() != text {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        if tokio::time::timeout(Duration::from_secs(20), holds)
            .await
            .is_err()
        {
            panic!("{:?}", std::fs::read_to_string(log));
        }
    }

    #[tokio::test]
    async fn a_child_is_started_signalled_restarted_and_stopped() {
        let home = tempfile::tempdir().unwrap();
        let (log, script) = (home.path().join("log"), home.path().join("service"));
        let text = format!(
            "say() {{ echo $1 >> {}; }}\ntrap 'say told' USR2\ntrap 'say other' USR1\ntrap 'say end; exit 0' TERM\n\
             say start\nwhile :; do sleep 0.02; done\n",
            log.display()
        );
        std::fs::write(&script, text).unwrap();
        let settings = Settings {
            command: format!("/bin/sh {}", script.display()),
            // Not HUP: started by nohup, a shell can do nothing about that one.
            reload_signal: Some("USR2"),
            stop_signal: "TERM",
            kill_timeout: Duration::from_secs(20),
            stop_timeout: Duration::from_secs(20),
            env_file: None,
            env_from_file: None,
            only: None,
        };
        let (Link { changes, .. }, changed) = link();
        let (order, orders) = mpsc::channel(1);
        let running = tokio::spawn(supervise(settings, changed, orders));
        change(&changes).await;
        wait_for_log(&log, "start\n").await;
        change(&changes).await;
        wait_for_log(&log, "start\ntold\n").await;
        order
            .send(SupervisorCommand::Signal(Signal::USR1))
            .await
            .unwrap();
        wait_for_log(&log, "start\ntold\nother\n").await;
        // The child exits and is restarted.
        order
            .send(SupervisorCommand::Signal(Signal::TERM))
            .await
            .unwrap();
        wait_for_log(&log, "start\ntold\nother\nend\nstart\n").await;
        order.send(SupervisorCommand::Stop).await.unwrap();
        tokio::time::timeout(Duration::from_secs(20), running)
            .await
            .expect("it ends")
            .unwrap();
        wait_for_log(&log, "start\ntold\nother\nend\nstart\nend\n").await;
    }

    #[tokio::test]
    async fn a_child_has_the_environment_of_its_file_as_it_is_at_each_start() {
        let home = tempfile::tempdir().unwrap();
        let (log, file) = (home.path().join("log"), home.path().join("env"));
        let settings = Settings {
            command: format!(
                "sh -c 'echo $SHOP $PLACE >> {}; exec sleep 60'",
                log.display()
            ),
            reload_signal: None,
            stop_signal: "TERM",
            kill_timeout: Duration::from_secs(20),
            stop_timeout: Duration::from_secs(20),
            env_file: Some(file.clone()),
            env_from_file: None,
            only: None,
        };
        let (Link { changes, .. }, changed) = link();
        let (order, orders) = mpsc::channel(1);
        // An invalid env file delays the start until it is fixed.
        std::fs::write(&file, "SHOP\n").unwrap();
        let running = tokio::spawn(supervise(settings, changed, orders));
        let (answer, response) = oneshot::channel();
        changes.send(answer).await.unwrap();
        std::fs::write(&file, "SHOP=open all day\nPLACE=here\n").unwrap();
        response.await.unwrap().unwrap();
        wait_for_log(&log, "open all day here\n").await;
        // A running child keeps running when the file becomes invalid.
        std::fs::write(&file, "SHOP=a\nexport SHOP=b\n").unwrap();
        let (answer, response) = oneshot::channel();
        changes.send(answer).await.unwrap();
        let refused = response.await.unwrap().unwrap_err();
        assert!(refused.ends_with("line 2 is not NAME=value"), "{refused}");
        std::fs::write(&file, "SHOP=closed\n").unwrap();
        change(&changes).await;
        wait_for_log(&log, "open all day here\nclosed\n").await;
        order.send(SupervisorCommand::Stop).await.unwrap();
        tokio::time::timeout(Duration::from_secs(20), running)
            .await
            .expect("it ends")
            .unwrap();
    }

    /// Runs a service that starts `worker` in the background and then runs `end`; later starts only sleep. Waits for the
    /// log to become `running`, stops the supervisor, and returns whether the worker ran before that and the final log.
    async fn leave(worker: &str, end: &str, running: &str, kill_seconds: u64) -> (bool, String) {
        let home = tempfile::tempdir().unwrap();
        let (log, script) = (home.path().join("log"), home.path().join("service"));
        let text = format!(
            "cd {}\n[ -e pid ] && echo again >> log && exec sleep 60\n\
             ({worker}; echo ready >> log; while :; do sleep 0.02; done) &\n\
             echo $! > pid\nuntil [ -s log ]; do sleep 0.02; done\necho on >> log\n{end}\n",
            home.path().display()
        );
        std::fs::write(&script, text).unwrap();
        let settings = Settings {
            command: format!("/bin/sh {}", script.display()),
            reload_signal: None,
            stop_signal: "TERM",
            kill_timeout: Duration::from_secs(kill_seconds),
            stop_timeout: Duration::from_secs(kill_seconds),
            env_file: None,
            env_from_file: None,
            only: None,
        };
        let (Link { changes, .. }, changed) = link();
        let (order, orders) = mpsc::channel(1);
        let supervisor = tokio::spawn(supervise(settings, changed, orders));
        change(&changes).await;
        wait_for_log(&log, running).await;
        let pid = std::fs::read_to_string(home.path().join("pid")).unwrap();
        let runs = || Stat::of(pid.trim().parse().unwrap()).is_some_and(|stat| !stat.has_ended);
        let ran = runs();
        order.send(SupervisorCommand::Stop).await.unwrap();
        let all_end = async {
            supervisor.await.unwrap();
            while runs() {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        let ended = tokio::time::timeout(Duration::from_secs(20), all_end).await;
        ended.expect("the worker ends");
        (ran, std::fs::read_to_string(&log).unwrap())
    }

    const SLOW_WORKER: &str = "trap 'sleep 0.2; echo done >> log; exit' TERM";

    #[tokio::test]
    async fn a_stop_lets_the_workers_of_a_child_finish() {
        let found = leave(SLOW_WORKER, "wait", "ready\non\n", 60).await;
        assert_eq!(found, (true, "ready\non\ndone\n".to_owned()));
    }

    #[tokio::test]
    async fn a_worker_that_ignores_the_stop_is_killed() {
        let found = leave("trap '' TERM", "wait", "ready\non\n", 1).await;
        assert_eq!(found, (true, "ready\non\n".to_owned()));
    }

    #[tokio::test]
    async fn the_workers_of_a_failed_child_end_before_its_restart() {
        let log = "ready\non\ndone\nagain\n";
        let found = leave(SLOW_WORKER, "exit 1", log, 60).await;
        assert_eq!(found, (false, log.to_owned()));
    }

    #[tokio::test]
    async fn a_child_that_goes_into_the_background_runs_until_the_stop() {
        let found = leave(SLOW_WORKER, "exit 0", "ready\non\nagain\n", 60).await;
        assert_eq!(found, (true, "ready\non\nagain\ndone\n".to_owned()));
    }
}
