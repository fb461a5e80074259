//! The invariants that clients can observe, one per file: a check takes the model that has applied the log, and returns the first
//! invariant that is violated.

pub mod lease;
pub mod reads;
pub mod watch;
pub mod writes;

use std::fmt;

/// A violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the violated invariant.
    pub invariant: &'static str,
    /// How.
    pub detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.detail)
    }
}

/// The result of a check.
pub type Check = Result<(), Violation>;

/// A violated invariant, as the result of a check.
///
/// # Errors
/// Always.
pub fn broken<T>(invariant: &'static str, detail: String) -> Result<T, Violation> {
    Err(Violation { invariant, detail })
}
