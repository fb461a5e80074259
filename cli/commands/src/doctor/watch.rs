//! One run of the watch: reads the output of `muster doctor --json`, and runs the operator's command if `alarm.rs` has a
//! message. `deploy/systemd/watch.sh` runs the checks in another process, so that their crash or hang is told too.

use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use agent::atomic_file;
use store_ctl::failure::Failure;
use verdict::Severity;

use super::alarm::{Alarm, Message, NO_REPORT, Reported};
use super::finding::words;

/// A change must last for `seconds`.
pub(super) fn run(seconds: u64) -> Result<(), Failure> {
    let found = problems().map_err(|error| Failure::error(format!("read the report: {error}")))?;
    // The first is in memory, so a full disk does not repeat a message. The second outlasts a reboot.
    let files = [
        ("RUNTIME_DIRECTORY", "/run/muster-watch"),
        ("STATE_DIRECTORY", "/var/lib/muster-watch"),
    ]
    .map(|(name, default)| Path::new(&env::var_os(name).unwrap_or(default.into())).join("verdict"));
    let mut alarm = load(&files);
    // Without a state, no problem would ever seem to last.
    let seconds = if save(&files, &alarm) {
        seconds
    } else {
        eprintln!(
            "warning: cannot write {}, so each run repeats its message; set STATE_DIRECTORY",
            files[1].display()
        );
        0
    };
    let message = alarm.look(agent::clock::unix_time().as_secs(), found, seconds);
    save(&files, &alarm);
    if let Some(message) = message {
        send(&message).map_err(|error| {
            Failure::error(format!("run MUSTER_WATCH_COMMAND: {error}"))
                .hint("the next run tries again")
        })?;
        save(&files, &message.next);
    }
    Ok(())
}

fn problems() -> io::Result<Vec<Reported>> {
    let mut output = Vec::new();
    io::stdin().read_to_end(&mut output)?;
    let output = String::from_utf8_lossy(&output);
    let report = output
        .lines()
        .find_map(|line| serde_json::from_str(line).ok());
    let mut found =
        report.unwrap_or_else(|| vec![Reported::new(NO_REPORT, Severity::Error, output.trim())]);
    let backup = Command::new("systemctl")
        .args(["is-failed", "muster-backup.service"])
        .output();
    if backup.is_ok_and(|output| output.status.success()) {
        let detail = "the last one failed; see `journalctl -u muster-backup`";
        found.push(Reported::new("backup", Severity::Warning, detail));
    }
    Ok(found)
}

fn load([runtime, lasting]: &[PathBuf; 2]) -> Alarm {
    if let Ok(saved) = fs::read_to_string(runtime) {
        return Alarm::parse(&saved);
    }
    let mut alarm = Alarm::parse(&fs::read_to_string(lasting).unwrap_or_default());
    alarm.looked_at = None;
    alarm
}

/// Returns whether any file took it.
fn save(files: &[PathBuf; 2], alarm: &Alarm) -> bool {
    let write = |file: &PathBuf| {
        fs::create_dir_all(file.with_file_name(""))?;
        atomic_file::replace_unsynced(file, atomic_file::PUBLIC, &serde_json::to_vec(alarm)?)
    };
    files.each_ref().map(write).iter().any(Result::is_ok)
}

fn send(message: &Message) -> io::Result<()> {
    let command = env::var_os("MUSTER_WATCH_COMMAND").ok_or(io::ErrorKind::NotFound)?;
    let (system, verdict) = (rustix::system::uname(), words(message.verdict).1);
    let mut text = format!(
        "muster on {}: {verdict}\n",
        system.nodename().to_string_lossy()
    );
    text.extend(message.lines.iter().flat_map(|line| [line.as_str(), "\n"]));
    let mut shell = Command::new("sh");
    shell.arg("-c").arg(command).env("MUSTER_VERDICT", verdict);
    let mut child = shell.stdin(Stdio::piped()).spawn()?;
    if let Some(mut input) = child.stdin.take() {
        // A command need not read it.
        let _ = input.write_all(text.as_bytes());
    }
    let status = child.wait()?;
    status
        .success()
        .then_some(())
        .ok_or_else(|| io::Error::other(status.to_string()))
}
