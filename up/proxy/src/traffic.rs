//! Counts the proxy's requests. The proxy writes a line for each into its output, which never blocks and uses no disk
//! (`output.rs`). The counter belongs to the process, like the threads that read that output.

mod counter;
mod line;
mod metrics;
mod saved;
mod series;
#[cfg(test)]
mod tests;

use std::hash::{BuildHasher as _, RandomState};
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};
use std::time::Instant;

use catalog::traffic::{Query, Sample};
use confd::Roster;
use parking_lot::{Mutex, MutexGuard};

pub use self::counter::{Counter, Failing};
pub(crate) use self::line::is_for_counter;
pub use self::metrics::METRICS;

const MARK_FILE: &str = "count-mark";
const MARK_CHARS: usize = 16;

static STARTED: LazyLock<Instant> = LazyLock::new(Instant::now);
static STATE: LazyLock<Mutex<State>> = LazyLock::new(Mutex::default);

#[derive(Default)]
struct State {
    counter: Counter,
    /// The proxy's configuration file; empty until it has started.
    dest: String,
    /// `None` if the proxy does not count.
    mark: Option<String>,
    /// The file for a mark that is new.
    unsaved: Option<PathBuf>,
    roster: Option<Arc<Roster>>,
    /// The folder for the failing instances, until counting has started.
    folder: Option<PathBuf>,
}

/// Also returns the counter's time in milliseconds, which never goes back from one holder to the next.
fn lock() -> (MutexGuard<'static, State>, u64) {
    let state = STATE.lock();
    (
        state,
        u64::try_from(STARTED.elapsed().as_millis()).unwrap_or(u64::MAX),
    )
}

/// The secret word in each line. nginx's error messages share the pipe, and quote text from clients with its line breaks.
/// It is kept in `folder`, so that a later muster can adopt the proxy, and a restart renders the same file.
pub(crate) fn mark(folder: &Path) -> String {
    lock().0.folder = Some(folder.to_owned());
    let path = folder.join(MARK_FILE);
    let saved = std::fs::read_to_string(&path).unwrap_or_default();
    if saved.len() == MARK_CHARS && saved.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return saved;
    }
    lock().0.unsaved = Some(path);
    format!("{:0MARK_CHARS$x}", RandomState::new().hash_one(()))
}

/// Saves a new mark only now, so that a start that fails earlier leaves no file.
pub(crate) fn start(dest: &Path, mark: Option<&str>) {
    let (mut state, _) = lock();
    if let Some((path, mark)) = state.unsaved.take().zip(mark) {
        // Without the file, a later muster counts from its first reload.
        let _ = path.parent().map(std::fs::create_dir_all);
        let _ = agent::atomic_file::replace(&path, mark.as_bytes());
    }
    if let Some(folder) = state
        .folder
        .take()
        .filter(|_| mark.is_some() && state.dest.is_empty())
    {
        let path = folder.join(saved::FILE);
        let failing = saved::read(&path);
        state.counter.restore(failing.clone());
        std::thread::spawn(move || saved::keep(&path, failing));
    }
    (state.dest, state.mark) = (dest.display().to_string(), mark.map(str::to_owned));
}

pub(crate) fn follow(roster: &Arc<Roster>) {
    let (mut state, now_ms) = lock();
    let before = state.roster.replace(Arc::clone(roster));
    if state.mark.is_some() && before.as_ref() != Some(roster) {
        state.counter.follow(now_ms, roster);
    }
}

/// `has_gap` says that the proxy may have dropped lines.
pub(crate) fn count(lines: &[&str], has_gap: bool) {
    let (mut state, now_ms) = lock();
    let State {
        counter,
        mark: Some(mark),
        ..
    } = &mut *state
    else {
        return;
    };
    if has_gap {
        counter.gap_ms = Some(now_ms);
    }
    for text in lines {
        counter.count_line(now_ms, text, mark);
    }
}

/// Notes a request that has no line yet, and whose client has given up.
pub(crate) fn count_abandoned(route: &str, server: &str) {
    let (mut state, now_ms) = lock();
    state
        .counter
        .count(now_ms, &line::Request::unlogged(route, server));
}

/// The requests of this process's proxy.
#[must_use]
pub fn sample(query: &Query) -> Sample {
    let (mut state, now_ms) = lock();
    let refusal = match (&state.roster, &state.mark) {
        (None, _) => Some("it has not read the routes yet"),
        (_, None) => Some("it runs with --proxy-no-count"),
        _ => None,
    };
    Sample {
        dest: state.dest.clone(),
        refusal: refusal.map(str::to_owned),
        ..state.counter.sample(now_ms, query)
    }
}

/// The same in Prometheus' text format.
pub(crate) fn metrics() -> String {
    let totals = {
        let (mut state, now_ms) = lock();
        state.counter.totals(now_ms)
    };
    metrics::page(&totals)
}
