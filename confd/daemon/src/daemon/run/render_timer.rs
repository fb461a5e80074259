//! Ends renders that take too long, that block the agent's task, or whose input has changed.
//! `render/engine/limits.rs` has the limits on memory.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use rustix::time::{ClockId, clock_gettime};
use template_runtime::limits::{Exceeded, Interrupt};
use tokio::sync::watch;

use confd_templates::render::engine::Timer;

/// 60 s of processor time, so that a busy machine does not reach it. 10,000 routes take about a second.
const CPU_TIME_MAX: Duration = Duration::from_secs(60);
/// Elapsed time may be this many times longer. That bounds a loop of DNS lookups, which uses no processor.
const ELAPSED_FACTOR: u32 = 10;
/// The processor time is read from a file, so only this often. Most renders end before the first reading.
const CPU_READ_INTERVAL: Duration = Duration::from_millis(100);
/// An outdated render may run for at least this long.
pub(super) const GRACE_MIN: Duration = Duration::from_secs(1);

/// Applies only the time limit.
#[derive(Debug)]
pub(super) struct TimeLimit(Duration);

impl Default for TimeLimit {
    fn default() -> Self {
        Self(CPU_TIME_MAX)
    }
}

impl TimeLimit {
    fn stopwatch(&self) -> impl FnMut(Instant) -> Result<(), Exceeded> + use<> {
        let (max, started) = (self.0, Instant::now());
        let mut next_read = started + CPU_READ_INTERVAL;
        let mut first_reading = None;
        move |now| {
            if now < next_read {
                return Ok(());
            }
            next_read = now + CPU_READ_INTERVAL;
            let elapsed = now - started;
            let used = thread_cpu_time().map_or(elapsed, |total| {
                total.saturating_sub(*first_reading.get_or_insert(total))
            });
            match () {
                () if used > max => Err(Exceeded::Time(max)),
                () if elapsed > max * ELAPSED_FACTOR => Err(Exceeded::Time(max * ELAPSED_FACTOR)),
                () => Ok(()),
            }
        }
    }
}

impl Timer for TimeLimit {
    fn start(&self) -> Interrupt {
        let mut check = self.stopwatch();
        Box::new(move || check(Instant::now()))
    }
}

/// `None` if the system does not report it.
fn thread_cpu_time() -> Option<Duration> {
    clock_gettime(ClockId::ThreadCPUTime).try_into().ok()
}

/// The timer of one pass. Besides the time limit, it cancels the renders once they are outdated and the grace period has
/// ended. Clones share their state.
#[derive(Debug, Clone)]
pub(super) struct PassTimer(Arc<Pass>);

#[derive(Debug)]
struct Pass {
    started: Instant,
    grace_end: Instant,
    /// Set if a change waits for this step, which then ends after [`GRACE_MIN`].
    is_hurried: watch::Sender<bool>,
    is_outdated: AtomicBool,
    is_cancelled: AtomicBool,
}

impl PassTimer {
    pub(super) fn new(grace: Duration) -> Self {
        Self(Arc::new(Pass {
            started: Instant::now(),
            is_hurried: watch::Sender::new(false),
            grace_end: Instant::now() + grace,
            is_outdated: AtomicBool::new(false),
            is_cancelled: AtomicBool::new(false),
        }))
    }

    pub(super) fn mark_outdated(&self) {
        self.0.is_outdated.store(true, Ordering::Relaxed);
    }

    pub(super) fn hurry(&self) {
        self.0.is_hurried.send_replace(true);
    }

    /// Returns when a hurried check has had its grace period. Cancel safe.
    pub(super) async fn hurried(&self) {
        // Cannot fail: this timer has the sender.
        let _ = self
            .0
            .is_hurried
            .subscribe()
            .wait_for(|is_hurried| *is_hurried)
            .await;
        tokio::time::sleep_until(self.0.grace_end.into()).await;
    }

    /// Whether a render was cancelled.
    pub(super) fn is_cancelled(&self) -> bool {
        self.0.is_cancelled.load(Ordering::Relaxed)
    }
}

impl Timer for PassTimer {
    fn start(&self) -> Interrupt {
        let (pass, mut check) = (self.0.clone(), TimeLimit::default().stopwatch());
        Box::new(move || {
            let now = Instant::now();
            let is_hurried = now >= pass.started + GRACE_MIN && *pass.is_hurried.borrow();
            if is_hurried || (pass.is_outdated.load(Ordering::Relaxed) && now >= pass.grace_end) {
                pass.is_cancelled.store(true, Ordering::Relaxed);
                return Err(Exceeded::Cancelled);
            }
            check(now)
        })
    }
}

#[cfg(test)]
mod tests {
    use confd_templates::render::engine::{self, CompileOptions, Globals};
    use confd_templates::render::tree::{Reader, Scope};
    use store_client::mirror::Snapshot;

    use super::*;

    #[test]
    fn a_loop_without_output_ends_at_the_time_limit() {
        let tera = "{% for a in range(end=90000) %}{% for b in range(end=90000) %}{% endfor %}{% endfor %}";
        let go = "{{range seq 1 900000}}{{range seq 1 900000}}{{end}}{{end}}";
        for (name, source) in [("t.tera", tera), ("t.tmpl", go)] {
            let sources = [(name.to_owned(), source.as_bytes().to_vec())].into();
            let options = CompileOptions { trim_blocks: true };
            let template = engine::for_file(name, None)
                .compile(name, &sources, &options)
                .unwrap();
            let globals = Globals {
                timer: Some(Arc::new(TimeLimit(Duration::from_millis(100)))),
                ..Globals::default()
            };
            let reader = Reader::new(
                Snapshot::from_entries(1, Default::default()),
                Scope::new("", &[]),
            );
            let rendered = template.render(reader, &globals);
            assert!(rendered.is_over_limit);
            let error = rendered.result.unwrap_err();
            assert!(error.message.contains("time limit"), "{error}");
            assert!(error.location.position.is_some(), "{error}");
        }
    }
}
