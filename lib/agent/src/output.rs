//! Standard output and standard error, for work that must not depend on their reader.
//!
//! Text for a closed pipe is dropped, and the work goes on. The standard macros would panic, so each crate that prints takes
//! this crate's `println!` and its siblings, with `#[macro_use] extern crate agent`. A command waits for a slow reader. An agent
//! calls [`never_wait`], and then a thread for each stream does the waiting.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::process::ExitCode;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

use crate::Failure;

/// About ten thousand lines. Further lines are dropped, and counted in a warning once the reader has caught up.
const QUEUE_BYTES_MAX: usize = 1 << 20;
/// The memory that a queued line takes beside its text.
const JOB_BYTES: usize = 64;
/// How long the end of an agent waits for the reader of each stream.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

static NEVER_WAITS: AtomicBool = AtomicBool::new(false);
static QUEUES: [Queue; 2] = [Queue::new(), Queue::new()];
/// The first failure of standard output.
static STDOUT_ERROR: OnceLock<io::Error> = OnceLock::new();

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    Stdout,
    Stderr,
}

type Job = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + Send>;

struct Queue {
    state: Mutex<State>,
    changed: Condvar,
}

struct State {
    /// Each with its size.
    jobs: VecDeque<(usize, Job)>,
    /// The size of `jobs`, and of the job that is running.
    bytes: usize,
    dropped: u64,
    has_thread: bool,
}

impl Stream {
    pub fn print(self, text: impl Into<Vec<u8>>) {
        let text = text.into();
        self.submit(text.len(), move |target| target.write_all(&text));
    }

    /// Runs a job that writes about this many `bytes`, after all earlier jobs of this stream.
    pub fn submit(
        self,
        bytes: usize,
        job: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
    ) {
        if !NEVER_WAITS.load(Ordering::Relaxed) {
            return self.perform(job);
        }
        let queue = &QUEUES[self as usize];
        let mut state = queue.lock();
        if !state.has_thread {
            let thread = std::thread::Builder::new().name("output".to_owned());
            // After a failure, the next line tries again.
            state.has_thread = thread.spawn(move || self.work_off(queue)).is_ok();
        }
        if state.bytes >= QUEUE_BYTES_MAX {
            state.dropped += 1;
            return;
        }
        state.bytes += bytes + JOB_BYTES;
        state.jobs.push_back((bytes + JOB_BYTES, Box::new(job)));
        queue.changed.notify_all();
    }

    fn perform(self, job: impl FnOnce(&mut dyn Write) -> io::Result<()>) {
        // A failure of standard error cannot be reported anywhere.
        if self == Self::Stderr {
            let _ = job(&mut io::stderr());
        } else if let Err(error) = job(&mut io::stdout()).and_then(|()| io::stdout().flush()) {
            let _ = STDOUT_ERROR.set(error);
        }
    }

    fn work_off(self, queue: &Queue) {
        loop {
            let mut state = queue.lock();
            (queue.changed).wait_while(&mut state, |state| state.jobs.is_empty());
            let next = state.jobs.pop_front();
            drop(state);
            let Some((bytes, job)) = next else { continue };
            self.perform(job);
            let mut state = queue.lock();
            state.bytes -= bytes;
            if state.bytes == 0 {
                let lines = std::mem::take(&mut state.dropped);
                drop(state);
                if lines > 0 {
                    tracing::warn!(lines, "dropped output, because its reader had stalled");
                }
                queue.changed.notify_all();
            }
        }
    }
}

impl Write for Stream {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        self.print(text);
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Queue {
    const fn new() -> Self {
        Self {
            state: Mutex::new(State {
                jobs: VecDeque::new(),
                bytes: 0,
                dropped: 0,
                has_thread: false,
            }),
            changed: Condvar::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

/// Makes all further output a log, which is queued, and dropped if the reader stalls. [`flush`] must precede the exit.
pub fn never_wait() {
    NEVER_WAITS.store(true, Ordering::Relaxed);
}

/// Waits until the queued output is written, unless its reader has stalled.
pub fn flush() {
    for queue in &QUEUES {
        let is_busy = |state: &mut State| state.bytes > 0;
        (queue.changed).wait_while_for(&mut queue.lock(), is_busy, FLUSH_TIMEOUT);
    }
}

/// Whether a write to standard output has failed. A command whose only job is to print a stream then ends.
pub fn has_stdout_failed() -> bool {
    STDOUT_ERROR.get().is_some()
}

/// The program's last step. Turns a success into a failure if a command's output was lost, as on a full disk. The reader of a
/// closed pipe did not want the rest.
pub fn finish(status: ExitCode) -> ExitCode {
    flush();
    let is_command = !NEVER_WAITS.load(Ordering::Relaxed);
    match STDOUT_ERROR.get() {
        Some(error)
            if is_command
                && status == ExitCode::SUCCESS
                && error.kind() != io::ErrorKind::BrokenPipe =>
        {
            Failure::during("write to stdout", error).report()
        }
        _ => status,
    }
}

/// The exit status after a parser of command lines has printed its help or its error itself, and asks for `status`.
pub fn status_after(printed: io::Result<()>, status: i32) -> ExitCode {
    match printed.and_then(|()| io::stdout().flush()) {
        Err(error) if status == 0 && error.kind() != io::ErrorKind::BrokenPipe => {
            Failure::during("write to stdout", &error).report()
        }
        _ => ExitCode::from(u8::try_from(status).unwrap_or(1)),
    }
}

/// Like the standard macro, but never panics.
#[macro_export]
macro_rules! print {
    ($($argument:tt)*) => {
        $crate::output::Stream::Stdout.print(::std::fmt::format(format_args!($($argument)*)))
    };
}

/// Like the standard macro, but never panics.
#[macro_export]
macro_rules! println {
    () => { $crate::output::Stream::Stdout.print("\n") };
    ($($argument:tt)*) => {
        $crate::output::Stream::Stdout.print(::std::fmt::format(format_args!($($argument)*)) + "\n")
    };
}

/// Like the standard macro, but never panics.
#[macro_export]
macro_rules! eprint {
    ($($argument:tt)*) => {
        $crate::output::Stream::Stderr.print(::std::fmt::format(format_args!($($argument)*)))
    };
}

/// Like the standard macro, but never panics.
#[macro_export]
macro_rules! eprintln {
    () => { $crate::output::Stream::Stderr.print("\n") };
    ($($argument:tt)*) => {
        $crate::output::Stream::Stderr.print(::std::fmt::format(format_args!($($argument)*)) + "\n")
    };
}
