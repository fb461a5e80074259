//! Formats an error and its sources as one line.
//! Called once, where the error is handled.

use std::error::Error;

/// The error and its causes, outermost first, joined by colons. A cause that an outer error quotes is not repeated.
#[must_use]
pub fn chain(error: &dyn Error) -> String {
    let mut line = error.to_string();
    for cause in std::iter::successors(error.source(), |&cause| cause.source()) {
        let text = cause.to_string();
        if !line.contains(&text) {
            line = format!("{line}: {text}");
        }
    }
    line
}
