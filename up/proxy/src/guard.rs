//! The proxy's guard: a small process that lives as long as the proxy does, and takes a server out when its container has
//! ended. An engine gives that address to the next container, which would get the route's requests.
//!
//! confd does the same, but may be stopped, hang, or fail to replace the file. The guard needs only that file (`marks.rs`),
//! and the list of servers that haproxy has got ahead of it. `stale.rs` covers the workers that still run on an earlier file.

mod exits;
mod marks;
mod reuse;
mod stale;
mod take_out;
mod unix_table;
mod waiting;

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::fd::{AsFd as _, BorrowedFd, OwnedFd};
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, UNIX_EPOCH};

use confd_decide::reload::ahead_file;
use rustix::fs::inotify::{self, CreateFlags, WatchFlags};
use rustix::process::{Pid, Resource, getppid, getrlimit, setrlimit};

use self::exits::{Exits, POLL_INTERVAL};
use self::marks::{Mark, marks};
use self::reuse::accepting;
use self::stale::Stale;
use self::take_out::{Haproxy, edit_nginx};
use crate::output;
use crate::process::{self, Process};
use crate::proxy::Proxy;

/// Names the current guard. A guard ends when this file changes.
const PID_FILE: &str = "guard.pid";
/// How long a running confd has to replace the file, which saves a reload. An engine needs longer to start a container.
const CONFD_WAIT: Duration = Duration::from_millis(150);
/// A step reads the proxy's whole file, so it is rare while the guard only looks for a reused address.
const STEP_PAUSE: Duration = Duration::from_millis(500);
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// The arguments of the guard's process.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub struct Args {
    /// The proxy's folder
    #[arg(long, value_name = "FOLDER")]
    folder: PathBuf,
    /// The muster that has started the guard
    #[arg(long, value_name = "PID")]
    parent: i32,
}

struct Guard<'a> {
    args: &'a Args,
    proxy: Process,
    master: String,
    exits: Exits,
    haproxy: Haproxy,
    stale: Stale,
    /// When the file first named a process that has ended, if the guard has yet to act.
    due_since: Option<Instant>,
    /// The inode of the file and the ended processes that it has acted on.
    handled: (u64, BTreeSet<String>),
    /// Whether the proxy still has their servers.
    has_failed: bool,
}

/// Starts a guard, which replaces an earlier one, and starts it again when it dies. Cancelling this leaves it running.
pub(crate) async fn supervise(folder: &Path) {
    let mut is_reported = false;
    loop {
        let run = async {
            // This program, also after an upgrade has replaced its file.
            let mut command = Command::new("/proc/self/exe");
            command.arg0("muster").args(["proxy-guard", "--folder"]);
            command.arg(folder);
            command.args(["--parent", &std::process::id().to_string()]);
            command.process_group(0);
            command.stdin(Stdio::null()).stdout(Stdio::null());
            command.stderr(output::writer(folder, output::STDERR)?);
            tokio::process::Command::from(command).status().await
        };
        if let Err(error) = run.await
            && !std::mem::replace(&mut is_reported, true)
        {
            tracing::error!(%error, "cannot start the proxy's guard, so only a running muster checks for reused addresses; retrying");
        }
        tokio::time::sleep(RESTART_PAUSE).await;
    }
}

/// Runs the guard until the proxy has ended, or another guard has taken its place.
pub fn run(args: &Args) {
    // The name and the limit are only conveniences.
    let _ = rustix::thread::set_name(c"proxy-guard");
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    let _ = setrlimit(Resource::Nofile, limit);
    let Some(proxy) = Process::find(&args.folder) else {
        return;
    };
    let (changes, pid_file) = (watch(&args.folder).ok(), args.folder.join(PID_FILE));
    // On a full disk, two guards do the same work.
    let _ = process::replace(&pid_file, &std::process::id().to_string());
    let own = fs::read(&pid_file).ok();
    let mut guard = Guard {
        args,
        master: agent::process::run_name(proxy.pid).unwrap_or_default(),
        proxy,
        exits: Exits::default(),
        haproxy: Haproxy::default(),
        stale: Stale::load(&args.folder),
        due_since: None,
        handled: Default::default(),
        has_failed: false,
    };
    while fs::read(&pid_file).ok() == own && !guard.proxy.is_gone() {
        let Ok(mut limit) = guard.step() else {
            // The proxy's file cannot be read just now.
            std::thread::sleep(POLL_INTERVAL);
            continue;
        };
        // Workers may outlive their master.
        if changes.is_none() || !guard.proxy.has_master() {
            limit = limit.or(Some(POLL_INTERVAL));
        }
        let file = changes.as_ref().map(|changes| changes.as_fd());
        guard.wait(file, limit);
        while file.is_some_and(|file| rustix::io::read(file, &mut [0_u8; 4096]).is_ok()) {}
    }
}

/// Reports the files that are replaced or removed.
fn watch(folder: &Path) -> io::Result<OwnedFd> {
    let changes = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
    inotify::add_watch(&changes, folder, WatchFlags::MOVED_TO | WatchFlags::DELETE)?;
    Ok(changes)
}

impl Guard<'_> {
    /// Blocks until the next step is due. `changes` reports a new file.
    fn wait(&self, changes: Option<BorrowedFd<'_>>, limit: Option<Duration>) {
        let is_idle = self.due_since.is_none() && !self.has_failed && changes.is_some();
        let start = Instant::now();
        while !self.exits.wait(changes, limit)
            && is_idle
            && limit != Some(Duration::ZERO)
            && start.elapsed() < STEP_PAUSE
            && self.stale.awaits_reuse(&self.exits)
        {}
    }

    /// Brings the proxy in line with the processes. Returns when the next step is due without an event.
    fn step(&mut self) -> io::Result<Option<Duration>> {
        let (folder, kind) = (&self.args.folder, self.proxy.kind());
        let path = kind.file_in(folder);
        // In this order, because confd removes the list after it has replaced the file.
        let ahead = fs::read_to_string(ahead_file(&path)).unwrap_or_default();
        let mut file = File::options().read(true).write(true).open(path)?;
        let mut text = String::new();
        file.read_to_string(&mut text)?;
        text.extend(["\n", &ahead]);
        let all = marks(&text);
        let stat = file.metadata()?;
        // A rename keeps the time of the last write.
        let (seconds, nanos) = (
            stat.ctime().unsigned_abs(),
            stat.ctime_nsec().unsigned_abs(),
        );
        let changed = UNIX_EPOCH + Duration::from_secs(seconds) + Duration::from_nanos(nanos);
        self.stale.update((kind, folder), (&text, &all), changed);
        let runs = all.iter().map(|mark| mark.run).chain(self.stale.runs());
        self.exits.follow(runs.chain([self.master.as_str()]));
        self.stale.note_exits(&self.exits);
        let (ended, running): (Vec<_>, Vec<_>) =
            (all.into_iter()).partition(|mark| self.exits.has_ended(mark.run));
        self.haproxy.restore(folder, &text, [&ended, &running]);
        let stale = (self.stale).step(
            (&self.proxy, folder),
            &text,
            (&self.exits, &mut self.haproxy),
        );
        let current = self.take_out((&file, stat.ino()), [&text, &ahead], &ended);
        Ok(stale.into_iter().chain(current).min())
    }

    /// Acts on the servers of the current file whose processes have ended. Returns the same as [`Self::step`].
    fn take_out(
        &mut self,
        (file, inode): (&File, u64),
        texts @ [text, _]: [&str; 2],
        ended: &[Mark<'_>],
    ) -> Option<Duration> {
        let (folder, kind) = (&self.args.folder, self.proxy.kind());
        let act = |guard: &mut Self| match kind {
            Proxy::Nginx => edit_nginx(&guard.proxy, (file, text), ended),
            Proxy::Haproxy => (guard.haproxy).take_out((&guard.proxy, folder), texts, ended),
        };
        if ended.is_empty() {
            (self.due_since, self.has_failed) = (None, false);
            self.handled = Default::default();
            return None;
        }
        let runs = ended.iter().map(|mark| mark.run.to_owned()).collect();
        let work = (inode, runs);
        if work != self.handled {
            let waited = self.due_since.get_or_insert_with(Instant::now).elapsed();
            if waited < CONFD_WAIT && self.is_muster_running() {
                return Some(CONFD_WAIT - waited);
            }
            let result = act(self);
            self.report(ended, &result);
            (self.handled, self.due_since, self.has_failed) = (work, None, result.is_err());
            // An edit in place causes no event.
            return Some(Duration::ZERO);
        }
        if self.has_failed
            && !self.is_muster_running()
            && !accepting(ended.iter().map(|mark| mark.address)).is_empty()
        {
            // On a busy host, the proxy may only have been slow.
            if act(self).is_ok() {
                tracing::info!("the proxy has now dropped the ended containers");
                self.has_failed = false;
                return Some(Duration::ZERO);
            }
            tracing::error!(
                "stopping the proxy, because it would send a route's requests to another container; start muster"
            );
            self.proxy.retire(Duration::ZERO);
            self.has_failed = false;
        }
        self.has_failed.then_some(POLL_INTERVAL)
    }

    /// A running muster reports the ended containers and its proxy's faults itself.
    fn report(&self, ended: &[Mark<'_>], result: &io::Result<()>) {
        if self.is_muster_running() {
            return;
        }
        let new = ended.iter().filter(|one| !self.handled.1.contains(one.run));
        for address in BTreeSet::from_iter(new.map(|mark| mark.address)) {
            match result {
                Ok(()) => tracing::warn!(
                    "the container at {address} ended while muster was away; taking it out of the proxy"
                ),
                Err(error) => tracing::error!(
                    %error,
                    "the container at {address} ended while muster was away, and the proxy still has its address"
                ),
            }
        }
    }

    /// False if it has exited, or is stopped by a signal.
    fn is_muster_running(&self) -> bool {
        getppid() == Pid::from_raw(self.args.parent)
            && agent::process::Stat::of(self.args.parent).is_some_and(|stat| stat.state != 'T')
    }
}
