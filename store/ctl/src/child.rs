//! Runs a child process while a lock or lease is held. If that is lost, the child gets SIGTERM, and SIGKILL after a
//! grace period. Signals sent to this process are forwarded to the child, and the child is killed if this process is.

use std::ffi::OsString;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use bytes::Bytes;
use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};

use crate::failure::Failure;
use crate::prompt;

/// Signals forwarded to the child.
const FORWARDED_SIGNALS: [Signal; 6] = [
    Signal::HUP,
    Signal::INT,
    Signal::QUIT,
    Signal::TERM,
    Signal::USR1,
    Signal::USR2,
];
/// Signals that a terminal already sends to every foreground process.
const TERMINAL_SIGNALS: [Signal; 2] = [Signal::INT, Signal::QUIT];

/// A command to run.
#[derive(Clone, Debug, Default)]
pub struct Job<'a> {
    /// The program and its arguments. If empty, nothing is run.
    pub args: &'a [OsString],
    /// Additional environment variables.
    pub variables: Vec<(&'static str, String)>,
    /// Additional environment variables whose values need not be UTF-8.
    pub byte_variables: Vec<(&'static str, OsString)>,
    /// The child's stdin. `None` inherits ours.
    pub input: Option<Bytes>,
    /// Time between SIGTERM and SIGKILL.
    pub grace: Duration,
    /// Receives a copy of each line of the child's stdout.
    pub lines: Option<mpsc::UnboundedSender<String>>,
}

impl Job<'_> {
    /// Runs the command to completion. If `lost` completes first, terminates the child and waits for it.
    ///
    /// # Errors
    /// The command cannot be started, or it fails. In the second case the failure carries the child's exit status.
    pub async fn run(self, lost: impl Future<Output = ()>) -> Result<(), Failure> {
        let [program, arguments @ ..] = self.args else {
            return Ok(());
        };
        let mut command = Command::new(program);
        command
            .args(arguments)
            .envs(self.variables.iter().map(|(name, value)| (*name, value)))
            .envs(
                self.byte_variables
                    .iter()
                    .map(|(name, value)| (*name, value)),
            )
            .stdin(if self.input.is_some() {
                Stdio::piped()
            } else {
                Stdio::inherit()
            });
        if self.lines.is_some() {
            command.stdout(Stdio::piped());
        }
        // A process group lets us terminate the child's descendants too. A child that reads from a terminal must stay
        // in the foreground group, though.
        let is_interactive = prompt::is_interactive();
        if !is_interactive {
            command.process_group(0);
        }
        // Install the handlers before spawning, so that no signal is missed.
        let mut forwarded = Signals::new();
        let mut child = command.spawn().map_err(|cause| match cause.kind() {
            std::io::ErrorKind::NotFound => Failure::error(format!(
                "exec: {program:?}: executable file not found in $PATH"
            )),
            _ => Failure::error(format!("exec: {program:?}: {cause}")),
        })?;
        let _guard = guard(&child, is_interactive);
        if let (Some(input), Some(mut pipe)) = (self.input, child.stdin.take()) {
            // The child may not read all of its input.
            tokio::spawn(async move { pipe.write_all(&input).await });
        }
        let copied = copy(&mut child, self.lines);
        let mut lost = std::pin::pin!(lost);
        // Deadline for SIGKILL, set when SIGTERM is sent. Further signals do not extend it.
        let mut end: Option<Instant> = None;
        let status = loop {
            // Each is safe to cancel: `wait` can be resumed, and the others hold no state.
            tokio::select! {
                status = child.wait() => break status,
                signal = forwarded.next() => {
                    if !is_interactive || !TERMINAL_SIGNALS.contains(&signal) {
                        send(&child, signal, is_interactive);
                    }
                }
                () = &mut lost, if end.is_none() => {
                    end = Some(Instant::now() + self.grace);
                    send(&child, Signal::TERM, is_interactive);
                }
                () = sleep_until(end.unwrap_or_else(Instant::now)), if end.is_some() => {
                    send(&child, Signal::KILL, is_interactive);
                    break child.wait().await;
                }
            }
        };
        if let Some(copied) = copied {
            let _ = copied.await;
        }
        let status =
            status.map_err(|cause| Failure::error(format!("wait for {program:?}: {cause}")))?;
        match exit_error(status) {
            None => Ok(()),
            Some((line, code)) => Err(Failure::from_child(line, code)),
        }
    }
}

/// Stops each process before it lists that one's children, so that none starts another. In a terminal the child has no group of its own.
/// It first waits for the holder's exit to finish: the kernel hangs up on a group that loses its parent while a member is stopped.
const GUARD: &str = r#"end() {
    kill -s STOP "$1"
    for list in /proc/"$1"/task/*/children; do
        children=; read -r children <"$list"
        for child in $children; do end "$child"; done
    done
    kill -s KILL "$1"
}
read -r line
while read -r _ _ _ parent _ </proc/self/stat && [ "$parent" = "$2" ]; do :; done
end "$0"; [ "$1" = false ] && kill -s KILL -- "-$0""#;

/// Starts a shell that kills the child's descendants and group if this process dies, which closes the shell's input. Dropping the
/// result ends that shell first. The kernel's parent-death signal would miss the child's own children, such as a script's commands.
fn guard(child: &Child, is_interactive: bool) -> Option<Child> {
    let mut command = Command::new("/bin/sh");
    command.args([
        "-c",
        GUARD,
        &child.id()?.to_string(),
        &is_interactive.to_string(),
        &std::process::id().to_string(),
    ]);
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    // A signal to this process's group must not reach the shell.
    command.process_group(0).kill_on_drop(true).spawn().ok()
}

/// Copies the child's stdout to ours and sends each line to `lines`.
fn copy(
    child: &mut Child,
    lines: Option<mpsc::UnboundedSender<String>>,
) -> Option<tokio::task::JoinHandle<()>> {
    let (lines, pipe) = (lines?, child.stdout.take()?);
    Some(tokio::spawn(async move {
        let mut reader = BufReader::new(pipe).lines();
        while let Ok(Some(line)) = reader.next_line().await {
            println!("{line}");
            let _ = lines.send(line);
        }
    }))
}

/// Stream of the signals to forward.
struct Signals(mpsc::UnboundedReceiver<Signal>);

impl Signals {
    fn new() -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        for kind in FORWARDED_SIGNALS {
            // Without a handler the signal keeps its default action and terminates this process.
            let Ok(mut stream) = signal(SignalKind::from_raw(kind.as_raw())) else {
                continue;
            };
            let sender = sender.clone();
            tokio::spawn(async move {
                loop {
                    tokio::select! {
                        // Both are safe to cancel: they only wait.
                        received = stream.recv() => if received.is_none() || sender.send(kind).is_err() {
                            return;
                        },
                        () = sender.closed() => return,
                    }
                }
            });
        }
        Self(receiver)
    }

    /// Safe to cancel.
    async fn next(&mut self) -> Signal {
        match self.0.recv().await {
            Some(signal) => signal,
            None => std::future::pending().await,
        }
    }
}

/// Signals the child, or its whole process group if it has one.
fn send(child: &Child, signal: Signal, child_only: bool) {
    let id = child.id().and_then(|id| i32::try_from(id).ok());
    let Some(id) = id.and_then(Pid::from_raw) else {
        return;
    };
    // The child may have just exited.
    let _ = if child_only {
        kill_process(id, signal)
    } else {
        kill_process_group(id, signal)
    };
}

/// Returns the error message and exit status for a failed child.
fn exit_error(status: ExitStatus) -> Option<(String, u8)> {
    use std::os::unix::process::ExitStatusExt as _;
    match (status.code(), status.signal()) {
        (Some(0), _) => None,
        (Some(code), _) => Some((
            format!("exit status {code}"),
            u8::try_from(code).unwrap_or(u8::MAX),
        )),
        (None, signal) => Some((format!("signal: {}", signal.unwrap_or_default()), u8::MAX)),
    }
}
