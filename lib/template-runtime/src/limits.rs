//! The limits of one render, and its account.
//!
//! Template functions have no access to per-render state, so the account is a thread-local that [`run`] sets and clears.
//! A render is synchronous and never moves to another thread.

use std::cell::RefCell;
use std::time::Duration;

use gotemplate::{ELEMENT_BYTES, FORMATTED_BYTES_MAX, Meter, Size, Usage};
use syntax::depth::DEPTH_MAX;

use crate::hooks::Sites;

/// All values together may be this many times larger than one, because shared parts count once per variable.
const HELD_FACTOR: usize = 4;

#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// Iterations, calls and includes.
    pub steps_max: u64,
    /// Size of the output, and of any one value. Invariant: below [`FORMATTED_BYTES_MAX`].
    pub bytes_max: usize,
}

/// Called at each step; an error ends the render. This is how a caller with a clock limits the time.
pub type Interrupt = Box<dyn FnMut() -> Result<(), Exceeded>>;

/// Why a render was ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Exceeded {
    #[error("the render exceeds the limit of {0} iterations and calls")]
    Steps(u64),
    #[error("the render exceeds the time limit of {} s", .0.as_secs())]
    Time(Duration),
    #[error("the output exceeds the limit of {} MiB", .0 >> 20)]
    Output(usize),
    #[error("a value exceeds the limit of {} MiB", .0 >> 20)]
    Value(usize),
    #[error("all values together exceed the limit of {} MiB", .0 >> 20)]
    Held(usize),
    #[error("a value exceeds the limit of {DEPTH_MAX} nested levels")]
    Depth,
    /// The caller no longer needs the result.
    #[error("the render was cancelled")]
    Cancelled,
}

pub(crate) struct Account {
    limits: Limits,
    interrupt: Option<Interrupt>,
    steps: u64,
    /// The bytes that Tera has written into `set` blocks and other buffers.
    captured_bytes: usize,
    pub(crate) sites: Sites,
    /// The first limit that was exceeded.
    exceeded: Option<Exceeded>,
}

thread_local! {
    static ACCOUNT: RefCell<Option<Account>> = const { RefCell::new(None) };
}

impl Account {
    pub(crate) fn step(&mut self) -> Result<(), Exceeded> {
        self.steps += 1;
        if self.steps > self.limits.steps_max {
            return Err(Exceeded::Steps(self.limits.steps_max));
        }
        self.interrupt.as_mut().map_or(Ok(()), |check| check())
    }

    pub(crate) fn bytes_max(&self) -> usize {
        self.limits.bytes_max
    }

    pub(crate) fn check_output(&self, bytes: usize) -> Result<(), Exceeded> {
        at_most(bytes, self.limits.bytes_max, Exceeded::Output)
    }

    pub(crate) fn capture(&mut self, bytes: usize) -> Result<(), Exceeded> {
        self.captured_bytes = self.captured_bytes.saturating_add(bytes);
        self.check_output(self.captured_bytes)
    }

    /// A `set` block has ended, so its text now counts as a value.
    pub(crate) const fn release(&mut self, bytes: usize) {
        self.captured_bytes = self.captured_bytes.saturating_sub(bytes);
    }

    pub(crate) fn check_value(&self, size: Size) -> Result<(), Exceeded> {
        if size.depth() > DEPTH_MAX {
            return Err(Exceeded::Depth);
        }
        at_most(size.bytes(), self.limits.bytes_max, Exceeded::Value)
    }

    pub(crate) fn check_held(&self, bytes: usize) -> Result<(), Exceeded> {
        at_most(bytes, self.limits.bytes_max * HELD_FACTOR, Exceeded::Held)
    }
}

fn at_most(bytes: usize, max: usize, error: fn(usize) -> Exceeded) -> Result<(), Exceeded> {
    if bytes > max { Err(error(max)) } else { Ok(()) }
}

/// Runs `render` under the limits. Returns its result, and the limit that ended it.
pub fn run<T>(
    limits: Limits,
    interrupt: Option<Interrupt>,
    render: impl FnOnce() -> T,
) -> (T, Option<Exceeded>) {
    assert!(limits.bytes_max < FORMATTED_BYTES_MAX, "{limits:?}");
    let outer = ACCOUNT.replace(Some(Account {
        limits,
        interrupt,
        steps: 0,
        captured_bytes: 0,
        sites: Sites::default(),
        exceeded: None,
    }));
    let result = render();
    (result, ACCOUNT.replace(outer).and_then(|own| own.exceeded))
}

/// Runs a check on the current account and records its failure. Outside of [`run`] every check passes.
pub(crate) fn charge(
    check: impl FnOnce(&mut Account) -> Result<(), Exceeded>,
) -> Result<(), Exceeded> {
    ACCOUNT.with_borrow_mut(|account| match account {
        Some(account) => check(account).map_err(|error| *account.exceeded.get_or_insert(error)),
        None => Ok(()),
    })
}

/// Checks the size of a value before it is built. Any function whose result can be many times larger than its
/// arguments must call this, or one of the functions below.
pub fn reserve(bytes: usize) -> Result<(), Exceeded> {
    charge(|account| account.check_value(Size::of_text(bytes)))
}

/// For a text of `bytes` that grows `count` times by `each`.
pub fn reserve_repeated(bytes: usize, count: usize, each: usize) -> Result<(), Exceeded> {
    reserve(bytes.saturating_add(count.saturating_mul(each)))
}

/// For replacing `old` by `new` at most `count` times.
pub fn reserve_replace(text: &str, old: &str, new: &str, count: usize) -> Result<(), Exceeded> {
    match new.len().saturating_sub(old.len()) {
        0 => Ok(()),
        growth => reserve_repeated(text.len(), text.matches(old).take(count).count(), growth),
    }
}

pub fn reserve_split(text: &str, separator: &str) -> Result<(), Exceeded> {
    reserve_repeated(0, text.matches(separator).count(), ELEMENT_BYTES)
}

/// For parsing a JSON document.
pub fn reserve_json(text: &[u8]) -> Result<(), Exceeded> {
    let elements = text
        .iter()
        .filter(|byte| matches!(byte, b',' | b'[' | b'{'));
    reserve_repeated(0, elements.count(), ELEMENT_BYTES)
}

impl From<Exceeded> for gotemplate::Failure {
    fn from(exceeded: Exceeded) -> Self {
        Self::new(exceeded.to_string())
    }
}

impl From<Exceeded> for tera::Error {
    fn from(exceeded: Exceeded) -> Self {
        Self::message(exceeded.to_string())
    }
}

/// Charges a Go template's usage to the current render.
#[derive(Debug)]
pub struct GoMeter;

impl Meter for GoMeter {
    fn check(&self, usage: Usage) -> Result<(), String> {
        let checked = charge(|account| match usage {
            Usage::Step => account.step(),
            Usage::Output(bytes) => account.check_output(bytes),
            Usage::Value(size) => account.check_value(size),
            Usage::Held(bytes) => account.check_held(bytes),
        });
        checked.map_err(|exceeded| exceeded.to_string())
    }
}

#[cfg(test)]
#[path = "limits_tests.rs"]
mod tests;
