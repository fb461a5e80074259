//! Runs `check_cmd` and `reload_cmd` with `/bin/sh -c` in a new process group. On timeout the whole group gets SIGTERM,
//! then SIGKILL. Captured output is bounded.

use std::io;
use std::path::Path;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::time::Instant;

use confd_decide::format::EMPTY_UPSTREAM_HINT;
use confd_templates::render::engine::shell_quote;

/// How much output is kept for messages and logs. The end is kept, because errors appear there. The rest is read and
/// discarded so that the command never blocks on a full pipe.
const OUTPUT_BYTES_MAX: usize = 16 << 10;
/// Time between SIGTERM and SIGKILL. Cleanup handlers normally need milliseconds.
const KILL_GRACE: Duration = Duration::from_secs(2);
/// How long to keep reading after the shell exits. A background process may hold the pipe open indefinitely.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(50);

/// Why a command did not succeed.
#[derive(Debug, thiserror::Error)]
pub enum CommandError {
    #[error("{setting} could not be started")]
    Start {
        /// `check_cmd` or `reload_cmd`.
        setting: &'static str,
        #[source]
        source: io::Error,
    },
    /// The command exited with a non-zero status.
    #[error("{setting} failed ({status}){}", summary(output))]
    Failed {
        /// `check_cmd` or `reload_cmd`.
        setting: &'static str,
        status: ExitStatus,
        /// The tail of stdout and stderr.
        output: String,
    },
    /// The command timed out and its process group was killed.
    #[error("{setting} was killed after {timeout:?}{}", summary(output))]
    TimedOut {
        /// `check_cmd` or `reload_cmd`.
        setting: &'static str,
        /// The time limit.
        timeout: Duration,
        /// The tail of stdout and stderr.
        output: String,
    },
}

impl CommandError {
    pub fn hint(&self) -> Option<String> {
        Some(match self {
            Self::Start { .. } => "commands are run by /bin/sh".to_owned(),
            Self::Failed { status, .. } if status.code() == Some(127) => {
                "the shell did not find the program; use its full path".to_owned()
            }
            // nginx has the same exit status for every error.
            Self::Failed { output, .. } if output.contains("no servers are inside upstream") => {
                EMPTY_UPSTREAM_HINT.to_owned()
            }
            Self::Failed {
                setting: "check_cmd",
                ..
            } => "the old file is unchanged".to_owned(),
            // The pass adds this hint, because the outcome of a failed reload depends on the previous content.
            Self::Failed { .. } => return None,
            Self::TimedOut { setting, .. } => {
                format!("check whether the command hangs, or raise {setting}_timeout")
            }
        })
    }

    /// The tail of stdout and stderr.
    pub fn output(&self) -> &str {
        match self {
            Self::Start { .. } => "",
            Self::Failed { output, .. } | Self::TimedOut { output, .. } => output,
        }
    }
}

/// Picks the line for the error message: the first with the level at which nginx or haproxy give up, or else the first that
/// mentions an error, or else the last. A warning counts only if there is nothing else.
fn summary(output: &str) -> String {
    let has_any = |line: &str, words: &[&str]| {
        let line = line.to_ascii_lowercase();
        words.iter().any(|word| line.contains(word))
    };
    let lines = output
        .lines()
        .map(str::trim)
        .filter(|line| !line.is_empty());
    let warnings = ["[warn", "[notice", ":warn]", "warning:", "level=warn"];
    let others = lines.clone().filter(|line| !has_any(line, &warnings));
    let found = (["[emerg]", "[alert]"].into_iter())
        .find_map(|level| lines.clone().find(|line| has_any(line, &[level])))
        .or_else(|| {
            others
                .clone()
                .find(|line| has_any(line, &["emerg", "alert", "error", "fatal"]))
        })
        .or_else(|| others.clone().next_back())
        .or_else(|| lines.clone().next_back());
    match found {
        Some(line) => format!(": {}", without_time_and_pid(line)),
        None => String::new(),
    }
}

/// Shortens the prefix of an nginx or haproxy log line to its level, so that a repeated failure has the same text.
pub fn without_time_and_pid(line: &str) -> String {
    let is_numeric = |text: &str| {
        text.chars()
            .all(|char| char.is_ascii_digit() || "/:#() ".contains(char))
    };
    if let Some((time, rest)) = line.split_once('[')
        && let Some((level, rest)) = rest.split_once(']')
        && let Some((pid, message)) = rest.split_once(": ")
        && is_numeric(time)
        && is_numeric(pid)
        && pid.contains(['#', '('])
    {
        return format!("[{level}] {message}");
    }
    line.to_owned()
}

/// Substitutes `{{src}}` (the staged file) and `{{dest}}` in a command. confd's spelling `{{.src}}` works too.
pub fn expand(command: &str, src: &Path, dest: &Path) -> String {
    let placeholders = Placeholders {
        src,
        dest,
        set: None,
        wrap: None,
    };
    placeholders.in_command(command)
}

/// The values of the path placeholders in a resource's commands and texts.
#[derive(Debug, Clone, Copy)]
pub struct Placeholders<'a> {
    /// `{{src}}`, the staged file.
    pub src: &'a Path,
    /// `{{dest}}`.
    pub dest: &'a Path,
    /// `{{set}}`, a directory that holds the files of a set at their destination paths.
    pub set: Option<&'a Path>,
    /// `{{wrap}}`, the wrapper file that includes the staged file.
    pub wrap: Option<&'a Path>,
}

impl Placeholders<'_> {
    /// Substitutes the paths with shell quoting.
    pub fn in_command(&self, command: &str) -> String {
        // Quoting fails only for NUL, which a path cannot contain.
        self.fill(command, |path| shell_quote(path).unwrap_or_default())
    }

    /// Substitutes the paths without quoting.
    pub fn in_text(&self, text: &str) -> String {
        self.fill(text, str::to_owned)
    }

    fn fill(&self, text: &str, form: impl Fn(&str) -> String) -> String {
        let mut out = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(open) = rest.find("{{") {
            let (head, tail) = rest.split_at(open);
            out.push_str(head);
            let inner = tail
                .find("}}")
                .map(|close| (tail[2..close].trim(), &tail[close + 2..]));
            let path = inner.and_then(|(name, suffix)| {
                let path = match name.trim_start_matches('.') {
                    "src" => Some(self.src),
                    "dest" => Some(self.dest),
                    "set" => self.set,
                    "wrap" => self.wrap,
                    _ => None,
                };
                Some((path?, suffix))
            });
            match path {
                Some((path, suffix)) => {
                    out.push_str(&form(&path.to_string_lossy()));
                    rest = suffix;
                }
                None => {
                    out.push_str("{{");
                    rest = &tail[2..];
                }
            }
        }
        out.push_str(rest);
        out
    }
}

/// Kills the process group if the future is dropped early, as on shutdown.
pub(super) struct ProcessGroup(pub(super) Option<Pid>);

impl ProcessGroup {
    fn signal(&self, signal: Signal) {
        if let Some(group) = self.0 {
            // Fails only if the group has already exited.
            let _ = kill_process_group(group, signal);
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}

/// The last bytes of a command's output.
#[derive(Default)]
struct Tail {
    bytes: Vec<u8>,
    dropped: usize,
}

impl Tail {
    fn push(&mut self, bytes: &[u8]) {
        self.bytes.extend_from_slice(bytes);
        // Cut in large steps: each byte is moved at most once.
        if self.bytes.len() > 2 * OUTPUT_BYTES_MAX {
            self.truncate();
        }
    }

    fn truncate(&mut self) {
        let excess = self.bytes.len().saturating_sub(OUTPUT_BYTES_MAX);
        self.bytes.drain(..excess);
        self.dropped += excess;
    }

    fn text(mut self) -> String {
        self.truncate();
        let text = String::from_utf8_lossy(&self.bytes);
        match self.dropped {
            0 => text.into_owned(),
            dropped => format!("[{dropped} bytes left out]\n{text}"),
        }
    }
}

/// Runs a command until it exits or times out. After a timeout no process of its group remains.
pub async fn run(
    setting: &'static str,
    command: &str,
    timeout: Duration,
) -> Result<(), CommandError> {
    let start = |source| CommandError::Start { setting, source };
    let (mut child, mut output) = spawn(command).map_err(start)?;
    let mut group = ProcessGroup(
        child
            .id()
            .and_then(|id| i32::try_from(id).ok())
            .and_then(Pid::from_raw),
    );
    let mut tail = Tail::default();
    let deadline = Instant::now() + timeout;
    let Some(status) = wait(&mut child, &mut output, &mut tail, deadline)
        .await
        .map_err(start)?
    else {
        group.signal(Signal::TERM);
        let ended = wait(
            &mut child,
            &mut output,
            &mut tail,
            Instant::now() + KILL_GRACE,
        )
        .await
        .map_err(start)?;
        // Kill even if the shell has exited: its children may have ignored SIGTERM.
        group.signal(Signal::KILL);
        if ended.is_none() {
            let _ = child.wait().await;
        }
        group.0 = None;
        drain(&mut output, &mut tail).await;
        return Err(CommandError::TimedOut {
            setting,
            timeout,
            output: tail.text(),
        });
    };
    // Leave background processes running; the command may have started a daemon.
    group.0 = None;
    drain(&mut output, &mut tail).await;
    match status.success() {
        true => Ok(()),
        false => Err(CommandError::Failed {
            setting,
            status,
            output: tail.text(),
        }),
    }
}

fn spawn(command: &str) -> io::Result<(Child, pipe::Receiver)> {
    // stdout and stderr share one pipe, which keeps the lines in order.
    let (reader, writer) = io::pipe()?;
    let child = Command::new("/bin/sh")
        .arg("-c")
        .arg(command)
        .stdin(Stdio::null())
        .stdout(writer.try_clone()?)
        .stderr(writer)
        .process_group(0)
        .spawn()?;
    Ok((child, pipe::Receiver::from_owned_fd(reader.into())?))
}

/// Waits for the exit while reading the output. Returns `None` at the deadline.
async fn wait(
    child: &mut Child,
    output: &mut pipe::Receiver,
    tail: &mut Tail,
    deadline: Instant,
) -> io::Result<Option<ExitStatus>> {
    let mut buffer = vec![0; 4096];
    let mut open = true;
    loop {
        tokio::select! {
            biased;
            // Cancel safe: the exit status stays available.
            status = child.wait() => return status.map(Some),
            // Cancel safe: the deadline is absolute.
            () = tokio::time::sleep_until(deadline) => return Ok(None),
            // Cancel safe: an incomplete read consumes nothing.
            read = output.read(&mut buffer), if open => match read {
                Ok(0) | Err(_) => open = false,
                Ok(count) => tail.push(&buffer[..count]),
            },
        }
    }
}

/// Reads what is left in the pipe.
async fn drain(output: &mut pipe::Receiver, tail: &mut Tail) {
    let mut buffer = vec![0; 4096];
    let end = Instant::now() + DRAIN_TIMEOUT;
    while let Ok(Ok(count @ 1..)) = tokio::time::timeout_at(end, output.read(&mut buffer)).await {
        tail.push(&buffer[..count]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(20);

    #[tokio::test]
    async fn status_and_output() {
        run("check_cmd", "true", LONG).await.unwrap();
        let error = run("check_cmd", "echo one; echo two >&2; exit 3", LONG)
            .await
            .unwrap_err();
        assert_eq!(error.to_string(), "check_cmd failed (exit status: 3): two");
        assert_eq!(error.output(), "one\ntwo\n");
        let error = run(
            "check_cmd",
            "echo 'nginx: [emerg] bad'; echo test failed; exit 1",
            LONG,
        )
        .await
        .unwrap_err();
        assert_eq!(
            error.to_string(),
            "check_cmd failed (exit status: 1): nginx: [emerg] bad"
        );
        let error = run("reload_cmd", "no-such-program-anywhere", LONG)
            .await
            .unwrap_err();
        assert!(
            error.hint().unwrap().contains("did not find the program"),
            "{error}"
        );
    }

    #[tokio::test]
    async fn a_flood_neither_blocks_nor_grows() {
        let error = run(
            "check_cmd",
            "head -c 3000000 /dev/zero; echo end; exit 1",
            LONG,
        )
        .await
        .unwrap_err();
        assert!(error.output().len() < OUTPUT_BYTES_MAX + 100);
        assert!(error.output().starts_with('[') && error.output().ends_with("end\n"));
    }

    fn alive(pid: &str) -> bool {
        // A killed process whose parent is gone may wait for init; it is a zombie then.
        match std::fs::read_to_string(format!("/proc/{pid}/stat")) {
            Ok(stat) => !stat
                .rsplit(')')
                .next()
                .unwrap_or_default()
                .trim_start()
                .starts_with('Z'),
            Err(_) => false,
        }
    }

    /// Runs `setup` and then `rest` with a timeout of 100 ms, which cannot interrupt `setup`. Returns the error and the
    /// time since `setup` ended.
    async fn time_out_after(setup: &str, rest: &str) -> (CommandError, Duration) {
        use end_to_end::wait;
        use futures::FutureExt as _;
        let home = tempfile::tempdir().unwrap();
        let ready = home.path().join("ready");
        let command = format!("{setup}; : > {}; {rest}", ready.display());
        let mut running = std::pin::pin!(run("reload_cmd", &command, Duration::from_millis(100)));
        // The first poll starts the shell. No signal is sent before the next poll.
        assert!(running.as_mut().now_or_never().is_none());
        wait::until("the shell to be ready", LONG, || {
            std::fs::metadata(&ready).map_err(|error| error.to_string())
        });
        let started = Instant::now();
        (running.await.unwrap_err(), started.elapsed())
    }

    #[tokio::test]
    async fn a_hanging_command_is_killed_with_its_children() {
        // The shell and one child ignore SIGTERM.
        let (error, took) = time_out_after("trap '' TERM; sleep 100 & echo $!", "sleep 100").await;
        assert!(
            error
                .to_string()
                .starts_with("reload_cmd was killed after 100ms"),
            "{error}"
        );
        assert!(took < Duration::from_secs(10));
        let child = error.output().trim().to_owned();
        while alive(&child) {
            tokio::task::yield_now().await;
        }
    }

    #[tokio::test]
    async fn a_command_that_honours_the_first_signal_exits_on_it() {
        let setup = "trap 'echo bye; exit 0' TERM";
        let (error, took) = time_out_after(setup, "while :; do sleep 0.01; done").await;
        assert!(error.output().contains("bye"), "{error}");
        assert!(took < KILL_GRACE);
    }

    #[tokio::test]
    async fn a_daemon_left_behind_is_neither_waited_for_nor_killed() {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("pid");
        let started = Instant::now();
        run(
            "reload_cmd",
            &format!("sleep 100 & echo $! > {}", file.display()),
            LONG,
        )
        .await
        .unwrap();
        assert!(started.elapsed() < Duration::from_secs(5));
        let pid = std::fs::read_to_string(&file).unwrap().trim().to_owned();
        assert!(alive(&pid));
        let pid = Pid::from_raw(pid.parse().unwrap()).unwrap();
        rustix::process::kill_process(pid, Signal::KILL).unwrap();
    }

    #[tokio::test]
    async fn a_dropped_command_is_killed() {
        let home = tempfile::tempdir().unwrap();
        let file = home.path().join("pid");
        let command = format!("echo $$ > {}; sleep 100", file.display());
        let task = tokio::spawn(async move { run("check_cmd", &command, LONG).await });
        let pid = loop {
            let pid = std::fs::read_to_string(&file).unwrap_or_default();
            if pid.ends_with('\n') {
                break pid.trim().to_owned();
            }
            tokio::task::yield_now().await;
        };
        task.abort();
        while alive(&pid) {
            tokio::task::yield_now().await;
        }
    }

    #[test]
    fn paths_are_put_in_quoted() {
        let expand = |command| {
            expand(
                command,
                Path::new("/a b/.x.staged"),
                Path::new("/etc/x.conf"),
            )
        };
        for (command, wanted) in [
            ("check {{src}}", "check '/a b/.x.staged'"),
            (
                "check {{ .src }} {{.dest}}",
                "check '/a b/.x.staged' /etc/x.conf",
            ),
            ("echo {{other}} {{", "echo {{other}} {{"),
            ("awk '{print $1}' {{dest}}", "awk '{print $1}' /etc/x.conf"),
        ] {
            assert_eq!(expand(command), wanted);
        }
    }

    #[test]
    fn a_summary_quotes_the_error_and_not_a_warning() {
        for (output, expected) in [
            (
                "[WARNING] (7) : '15min' will be an error\n  | error\n[ALERT] (7) : balance\n[ALERT] (7) : Fatal",
                ": [ALERT] balance",
            ),
            (
                "nginx: [alert] could not open error log\nnginx: [emerg] bad",
                ": nginx: [emerg] bad",
            ),
            (
                "Warning: error_page is old\nbad port\nWarning: b",
                ": bad port",
            ),
            ("Warning: a\nWarning: b", ": Warning: b"),
        ] {
            assert_eq!(summary(output), expected);
        }
    }

    #[test]
    fn a_summary_has_no_time_or_pid() {
        for (line, expected) in [
            (
                "2026/01/02 03:04:05 [emerg] 7#7: bad: x",
                ": [emerg] bad: x",
            ),
            ("[ALERT]    (7) : config : bad", ": [ALERT] config : bad"),
            ("[error] 12: bad", ": [error] 12: bad"),
        ] {
            assert_eq!(summary(line), expected);
        }
    }
}
