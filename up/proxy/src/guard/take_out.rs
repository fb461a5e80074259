//! Takes servers out of the running proxy without confd: through the runtime API of haproxy, or by an edit and a reload of
//! nginx. `guard.rs` decides when.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};

use super::marks::{Mark, haproxy_servers, nginx_edits};
use super::stale::RELOAD_TIME;
use crate::process::Process;
use crate::streams::send;

/// In place of a backend's name.
pub(crate) const ALL_ROUTES: &str = "all";
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long haproxy's socket may be away.
const IDLE_TIMEOUT: Duration = Duration::from_millis(500);
/// haproxy's master answers nothing while it reads its file.
const MASTER_TIMEOUT: Duration = Duration::from_secs(2);

/// `text` begins with the content of `file`. The edits are made in place: they then need no free space, and cannot undo a newer file
/// that confd has renamed to the same path. If nginx is slow or rejects the file, `stale.rs` closes the routes.
pub(crate) fn edit_nginx(
    proxy: &Process,
    (file, text): (&File, &str),
    ended: &[Mark<'_>],
) -> io::Result<()> {
    for (range, new) in nginx_edits(text, ended) {
        file.write_all_at(new.as_bytes(), range.start as u64)?;
    }
    let ([_, before], start) = (proxy.workers(), Instant::now());
    proxy.signal(Signal::HUP);
    while start.elapsed() < RELOAD_TIME {
        let [_, now] = proxy.workers();
        let (old, new): (Vec<_>, Vec<_>) = now.into_iter().partition(|one| before.contains(one));
        if !new.is_empty() && new.len() >= old.len() {
            // The master would let them accept connections for another 100 ms.
            for pid in old.iter().filter_map(|(pid, _)| Pid::from_raw(*pid)) {
                // Fails only if it has just ended.
                let _ = kill_process(pid, Signal::QUIT);
            }
            break;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    Ok(())
}

/// The servers that the guard has put into maintenance, each as `BACKEND/SERVER`.
#[derive(Default)]
pub(crate) struct Haproxy(BTreeSet<String>);

impl Haproxy {
    /// `text` includes the servers of `ahead`, which haproxy may never have got.
    pub(crate) fn take_out(
        &mut self,
        (proxy, folder): (&Process, &Path),
        [text, ahead]: [&str; 2],
        ended: &[Mark<'_>],
    ) -> io::Result<()> {
        let ([old, _], mut result) = (proxy.workers(), Ok(()));
        let ahead = haproxy_servers(ahead, ended);
        for server in BTreeSet::from_iter(haproxy_servers(text, ended)) {
            match order(folder, &format!("set server {server} state maint")) {
                Err(error)
                    if error.to_string().starts_with("No such") && ahead.contains(&server) => {}
                outcome => result = result.and(outcome),
            }
            close_in_old_workers(&old, folder, &server);
            self.0.insert(server);
        }
        result
    }

    /// Takes out a server of an earlier file. The current worker has it too if its reload is still under way.
    pub(crate) fn take_out_stale(
        &mut self,
        (old, folder): (&[(i32, u64)], &Path),
        text: &str,
        server: &str,
    ) {
        let command = format!("set server {server} state maint");
        let name = server.rsplit('/').next().unwrap_or_default();
        if !text.contains(&format!("server {name} ")) {
            // Usually it does not know the server any more.
            let _ = send(&folder.join("admin.sock"), &command);
            self.0.insert(server.to_owned());
        }
        close_in_old_workers(old, folder, server);
    }

    /// Brings back the servers that a new process serves. confd may have applied that file just before they were taken out.
    pub(crate) fn restore(
        &mut self,
        folder: &Path,
        text: &str,
        [ended, running]: [&[Mark<'_>]; 2],
    ) {
        if self.0.is_empty() {
            return;
        }
        let (ended, running) = (haproxy_servers(text, ended), haproxy_servers(text, running));
        for server in self.0.extract_if(.., |server| !ended.contains(server)) {
            if running.contains(&server) {
                // A haproxy that is reloading reads the state from its file.
                let _ = order(folder, &format!("set server {server} state ready"));
            }
        }
    }
}

fn close_in_old_workers(old: &[(i32, u64)], folder: &Path, server: &str) {
    let backend = server.split('/').next().unwrap_or_default();
    for (pid, _) in old {
        close_in_old_worker(folder, *pid, backend);
    }
}

/// A worker that is stopping changes no server, but it still changes an ACL. `haproxy.d/backends.tera` tests this one.
pub(crate) fn close_in_old_worker(folder: &Path, pid: i32, backend: &str) {
    // The worker may have ended.
    let _ = ask_worker(folder, pid, &format!("add acl /dev/null {backend}"), "");
}

/// Has an old worker execute a command, whose response must contain `expected`. The master passes it on, and drops its
/// connections when it reloads.
pub(crate) fn ask_worker(
    folder: &Path,
    pid: i32,
    command: &str,
    expected: &str,
) -> io::Result<String> {
    let start = Instant::now();
    loop {
        match send(&folder.join("master.sock"), &format!("@!{pid} {command}")) {
            Ok(response) if response.contains(expected) => return Ok(response),
            other
                if start.elapsed() >= MASTER_TIMEOUT || agent::process::run_name(pid).is_none() =>
            {
                return Err(other.map_or_else(|error| error, io::Error::other));
            }
            _ => std::thread::sleep(POLL_INTERVAL),
        }
    }
}

/// Has the current worker execute a command that prints nothing on success. Its socket is away for a moment during a reload.
fn order(folder: &Path, command: &str) -> io::Result<()> {
    let start = Instant::now();
    loop {
        match send(&folder.join("admin.sock"), command) {
            Ok(response) if response.trim().is_empty() => return Ok(()),
            Ok(response) => return Err(io::Error::other(response.trim().to_owned())),
            Err(error) if start.elapsed() >= IDLE_TIMEOUT => return Err(error),
            Err(_) => std::thread::sleep(POLL_INTERVAL),
        }
    }
}
