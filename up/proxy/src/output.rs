//! Passes the proxy's output on to muster's own, through two named pipes in its folder. The lines that report a request go
//! to the counter instead.
//!
//! The proxy holds each pipe open for reading too, and without blocking. While no muster reads, it therefore gets no
//! SIGPIPE and never waits: a pipe keeps the first lines for the next muster and drops the rest.

use std::borrow::Cow;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader};
use std::path::Path;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use agent::output::Stream;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{CWD, FileType, Mode, OFlags, mknodat};
use rustix::io::Errno;

use crate::crashes::{self, Ends};
use crate::repeats::Repeats;
use crate::traffic;

pub(crate) const STDOUT: &str = "stdout";
pub(crate) const STDERR: &str = "stderr";
/// The largest pipe that the kernel gives any user by default.
const PIPE_BYTES: usize = 1 << 20;
/// Spares the proxy a wake-up of the reader for each request. A pipe holds 10 ms of 400,000 requests per second.
const READ_PAUSE: Duration = Duration::from_millis(10);
/// Harmless lines of each reload that no setting prevents: haproxy's for each route, and nginx's if there is a gRPC route.
/// nginx also reports each write to a full pipe, and haproxy asks for a file for each server, which it needs only during a check.
/// confd repeats a command without the option that haproxy has not accepted.
const NOISE: [&str; 6] = [
    "'tcp-ut' option is not accepted for dynamic server",
    "] Cannot raise FD limit to ",
    ") too low for maxconn=",
    "write() to \"\" failed",
    " stopped (cumulated conns: ",
    "optimal grpc_headers_hash",
];

/// Writes one line of the proxy to standard output or standard error.
pub(crate) type Printer = fn(Stream, &[u8]);

static PRINTER: OnceLock<Printer> = OnceLock::new();

/// Lets a program that draws on the terminal place the proxy's lines. The first call counts.
pub fn print_through(printer: Printer) {
    PRINTER.get_or_init(|| printer);
}

/// Opens a pipe for the proxy.
pub(crate) fn writer(folder: &Path, name: &str) -> io::Result<File> {
    open(&folder.join(name), OFlags::NONBLOCK)
}

/// Opens such a pipe for the standard error of another process that outlives muster.
pub fn error_pipe(folder: &Path) -> io::Result<File> {
    writer(folder, STDERR)
}

/// Shows what is written to an [`error_pipe`], until muster exits.
pub fn show_errors(folder: &Path) {
    if let Err(error) = relay_to(&folder.join(STDERR), Stream::Stderr, None) {
        tracing::warn!(%error, folder = %folder.display(), "the output of a process is not shown");
    }
}

/// Starts a thread for each pipe. They run until muster exits.
pub(crate) fn forward(folder: &Path, ends: Ends) {
    let started = relay_to(&folder.join(STDOUT), Stream::Stdout, None)
        .and_then(|()| relay_to(&folder.join(STDERR), Stream::Stderr, Some(ends)));
    if let Err(error) = started {
        tracing::warn!(%error, "the proxy's output is not shown");
    }
}

fn relay_to(path: &Path, target: Stream, ends: Option<Ends>) -> io::Result<()> {
    let pipe = open(path, OFlags::empty())?;
    let capacity = rustix::pipe::fcntl_getpipe_size(&pipe)?;
    // The time of the requests that waited for this muster is not known.
    let mut is_backlog = rustix::io::ioctl_fionread(&pipe)? > 0;
    // Each read empties the pipe, and a line for the counter is written at once, so none is split.
    let mut pipe = BufReader::with_capacity(capacity, pipe);
    let work = move || {
        let mut line = String::new();
        let (mut repeats, start) = (Repeats::default(), Instant::now());
        loop {
            for count in repeats.counts(start.elapsed()) {
                print(target, &count);
            }
            if (repeats.next_deadline())
                .is_some_and(|due| !has_data(pipe.get_ref(), due.saturating_sub(start.elapsed())))
            {
                continue;
            }
            let Ok(read @ [_, ..]) = pipe.fill_buf() else {
                return;
            };
            let bytes = read.len();
            // The strict check is several times faster.
            let text =
                str::from_utf8(read).map_or_else(|_| String::from_utf8_lossy(read), Cow::from);
            let (requests, others): (Vec<_>, Vec<_>) = text
                .split_inclusive('\n')
                .partition(|line| traffic::is_for_counter(line));
            if !std::mem::take(&mut is_backlog) && !requests.is_empty() {
                // A write that does not fit into the last page begins another, so a full pipe may be half empty.
                traffic::count(&requests, bytes > capacity / 2);
            }
            for part in others {
                line.push_str(part);
                if line.ends_with('\n') {
                    if let Some((ends, cause)) = ends.as_ref().zip(crashes::of_nginx_worker(&line))
                    {
                        ends.send_replace(cause.to_owned());
                    }
                    if repeats.is_new(start.elapsed(), &line) {
                        print(target, &line);
                    }
                    line.clear();
                }
            }
            if !requests.is_empty() && bytes < capacity / 8 {
                std::thread::sleep(READ_PAUSE);
            }
            pipe.consume(bytes);
        }
    };
    let thread = std::thread::Builder::new().name("proxy output".to_owned());
    thread.spawn(work).map(drop)
}

/// Whether the pipe has data within this time.
fn has_data(pipe: &File, limit: Duration) -> bool {
    let limit = Timespec::try_from(limit).ok();
    poll(&mut [PollFd::new(pipe, PollFlags::IN)], limit.as_ref()) != Ok(0)
}

fn print(target: Stream, line: &str) {
    if !NOISE.iter().any(|noise| line.contains(noise)) {
        match PRINTER.get() {
            Some(print) => print(target, line.as_bytes()),
            None => target.print(line),
        }
    }
}

fn open(path: &Path, flags: OFlags) -> io::Result<File> {
    match mknodat(CWD, path, FileType::Fifo, Mode::RUSR | Mode::WUSR, 0) {
        Ok(()) | Err(Errno::EXIST) => {}
        Err(error) => return Err(error.into()),
    }
    let pipe = rustix::fs::open(path, OFlags::RDWR | OFlags::CLOEXEC | flags, Mode::empty())?;
    // The default size works too.
    let _ = rustix::pipe::fcntl_setpipe_size(&pipe, PIPE_BYTES);
    Ok(pipe.into())
}
