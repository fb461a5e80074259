//! The recipes with real processes: holders that are killed, stores that restart or lose their leader in the middle,
//! several that want the same. Each runs against our store and against a real etcd, as they are to work with either.

mod coordination;
mod holding;
mod layouts;
mod queues;
mod rust;
mod services;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use end_to_end::process::{Process, Signal};
use end_to_end::store::{Store, StoreKind};
use end_to_end::wait;

const MUSTER: &str = env!("CARGO_BIN_EXE_muster");

/// A command that runs for as long as the program that started it, and prints its token first.
const WHILE_HELD: &str =
    "echo holding $MUSTER_FENCING_TOKEN; while kill -0 $PPID 2>/dev/null; do sleep 0.05; done";

/// The lease TTL in seconds for processes that are killed: long enough for a machine that is busy with other things to keep it,
/// short enough to wait for its end.
const SHORT_TTL: &str = "4";

/// Goes with [`SHORT_TTL`]. With the default grace period, a holder gives up its lease when a renewal is 1.3 s late.
const NO_GRACE: &str = "--grace=0s";

/// Seconds of a lease whose end no test waits for: it outlasts any stall and any restart of the store.
const LONG_TTL: &str = "60";

/// For commands whose requests may meet a restart of the store, which can take longer than the default 5 s.
const LONG_TIMEOUT: &str = "--command-timeout=60s";

/// A store and a folder for the commands' files.
struct Fixture {
    store: Store,
    folder: tempfile::TempDir,
}

/// Plays `act` on a muster store and on a real etcd, side by side: most of it is waiting.
fn on_both(act: impl Fn(&mut Fixture) + Sync) {
    std::thread::scope(|scope| {
        for store_kind in [StoreKind::Muster(PathBuf::from(MUSTER)), StoreKind::Etcd] {
            scope.spawn(|| {
                act(&mut Fixture {
                    store: Store::start(store_kind),
                    folder: tempfile::tempdir().expect("temporary folder"),
                });
            });
        }
    });
}

/// `muster ctl` with these endpoints and words.
fn ctl_at(endpoints: &str, words: &[&str]) -> Command {
    let mut command = Command::new(MUSTER);
    command
        .env_clear()
        .env("PATH", "/usr/bin:/bin")
        .args(["ctl", "--endpoints", endpoints])
        .args(words);
    command
}

/// Exit status, stdout and stderr.
type Outcome = (i32, String, String);

impl Fixture {
    fn ctl(&self, words: &[&str]) -> Command {
        ctl_at(&self.store.endpoint(), words)
    }

    /// Runs it to its end.
    fn outcome(&self, words: &[&str]) -> Outcome {
        let output = self
            .ctl(words)
            .stdin(Stdio::null())
            .output()
            .expect("muster runs");
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text");
        let (out, err) = (text(output.stdout), text(output.stderr));
        (output.status.code().unwrap_or(-1), out, err)
    }

    /// Runs a command that must succeed and returns its output.
    #[track_caller]
    fn run(&self, words: &[&str]) -> String {
        let (status, out, err) = self.outcome(words);
        assert_eq!(status, 0, "{words:?}: {out}{err}");
        out
    }

    /// Leaves it running.
    fn spawn(&self, words: &[&str]) -> Process {
        Process::spawn(words.join(" "), &mut self.ctl(words))
    }

    /// Waits until a command prints exactly that.
    #[track_caller]
    fn becomes(&self, words: &[&str], wanted: &str) {
        wait::until(
            &format!("{words:?} to print {wanted:?}"),
            wait::LONG,
            || {
                let (_, out, err) = self.outcome(words);
                if out == wanted {
                    Ok(())
                } else {
                    Err(format!("{out}{err}"))
                }
            },
        );
    }

    /// Kills the store and starts it again on its data.
    fn restart(&mut self) {
        self.store.kill();
        self.store.restart();
    }

    /// Ends every lease there is.
    fn end_leases(&self) {
        for lease in self.run(&["lease", "list"]).lines().skip(1) {
            self.run(&["lease", "revoke", lease]);
        }
    }

    fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }
}

/// The lines of a file that a command writes; none while there is no file.
fn lines(path: &Path) -> Vec<String> {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    text.lines().map(str::to_owned).collect()
}

/// The number behind a word that a process prints.
#[track_caller]
fn number(process: &mut Process, word: &str) -> i64 {
    let line = process.wait_line(word, wait::LONG);
    let text = line.rsplit(' ').next().unwrap_or_default();
    text.parse().unwrap_or_else(|_| panic!("no number: {line}"))
}

/// Waits until it handles SIGTERM, and so SIGINT, whose handler it installs first. Until then either kills it.
#[track_caller]
fn handles_signals(process: &Process) {
    wait::until("a handler for SIGTERM", wait::LONG, || {
        let status = lines(Path::new(&format!("/proc/{}/status", process.pid())));
        let mask = status.iter().find_map(|line| line.strip_prefix("SigCgt:"));
        let mask = mask.and_then(|mask| u64::from_str_radix(mask.trim(), 16).ok());
        let handled = mask.is_some_and(|mask| mask & (1 << (Signal::TERM.as_raw() - 1)) != 0);
        handled.then_some(()).ok_or_else(|| process.tail())
    });
}

/// Signals the process to stop, and checks that it exits cleanly.
#[track_caller]
fn assert_succeeds(process: &mut Process) {
    process.signal(Signal::TERM);
    assert_eq!(process.wait_exit(wait::LONG).code(), Some(0));
}
