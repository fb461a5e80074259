//! Formats an error and its sources as one line.
//! Called once, where the error is handled.

use std::error::Error;

/// The causes of an error, outermost first.
pub fn causes(error: &dyn Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(error.source(), |&cause| cause.source())
}

/// The error and its causes, outermost first, joined by colons. A cause that an outer error quotes is not repeated.
#[must_use]
pub fn chain(error: &dyn Error) -> String {
    join(error.to_string(), causes(error))
}

/// Like [`chain`], for a caller that shortens the messages.
pub fn join(mut line: String, causes: impl Iterator<Item: ToString>) -> String {
    for cause in causes {
        let text = cause.to_string();
        if !line.contains(&text) {
            line = format!("{line}: {text}");
        }
    }
    line
}

/// The message of the innermost error, which is the most specific.
#[must_use]
pub fn root_cause(error: &dyn Error) -> String {
    causes(error)
        .last()
        .map_or_else(|| error.to_string(), ToString::to_string)
}
