//! Parse errors and execution errors. The messages are Go's.

use std::fmt::{self, Display};

/// The error of a template function.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// In Go's wording.
    pub message: String,
    /// How to fix the error. Kept out of `message`, because Go has no hints.
    pub hint: Option<String>,
}

impl Failure {
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            hint: None,
        }
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self::new(message)
    }
}

/// The stage in which an error occurred.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    Parsing,
    Running,
}

/// A template error, displayed as in Go: `template: a.tmpl:1:2: executing "a.tmpl" at <.A>: …`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    pub stage: Stage,
    pub file: String,
    /// 1-based.
    pub line: usize,
    /// Byte offset within the line, 0-based.
    pub column: usize,
    /// In Go's wording.
    pub message: String,
    /// How to fix the error, if known.
    pub hint: Option<String>,
    /// Set if the error is a call to an undefined function.
    pub unknown_function: Option<String>,
}

impl Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "template: {}:{}", self.file, self.line)?;
        if self.stage == Stage::Running {
            write!(f, ":{}", self.column)?;
        }
        write!(f, ": {}", self.message)
    }
}

impl std::error::Error for Fault {}

/// Converts a byte offset to a 1-based line and a 0-based byte column.
pub(crate) fn line_and_column(text: &[u8], offset: usize) -> (usize, usize) {
    let head = &text[..offset.min(text.len())];
    let breaks = head.iter().filter(|byte| **byte == b'\n').count();
    let start = head.iter().rposition(|byte| *byte == b'\n');
    (breaks + 1, head.len() - start.map_or(0, |at| at + 1))
}
