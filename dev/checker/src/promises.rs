//! The store's promises to its clients, one per file: a check takes the model that has applied the log, and returns the first
//! promise that is broken.

pub mod lease;
pub mod reads;
pub mod watch;
pub mod writes;

use std::fmt;

/// A broken promise.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Which one.
    pub promise: &'static str,
    /// How.
    pub detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.promise, self.detail)
    }
}

/// The result of a check.
pub type Check = Result<(), Violation>;

/// A broken promise, as the result of a check.
///
/// # Errors
/// Always.
pub fn broken<T>(promise: &'static str, detail: String) -> Result<T, Violation> {
    Err(Violation { promise, detail })
}
