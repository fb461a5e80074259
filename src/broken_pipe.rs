//! Handles a closed output pipe, as in `muster ctl get "" --prefix | head`.
//!
//! Rust panics when it prints to a closed pipe. A panic hook turns that into a silent exit, like other Unix tools.

use std::panic::{self, PanicHookInfo};

use crate::failure::SUCCESS;

/// Installs the hook for all threads. Other panics are reported as before.
pub(crate) fn install_hook() {
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic: &PanicHookInfo<'_>| {
        if panic.payload_as_str().is_some_and(is_broken_pipe) {
            std::process::exit(SUCCESS.into());
        }
        report(panic);
    }));
}

/// Whether this is the standard library's panic message for a closed pipe.
fn is_broken_pipe(panic: &str) -> bool {
    let cause = std::io::Error::from_raw_os_error(rustix::io::Errno::PIPE.raw_os_error());
    ["stdout", "stderr"]
        .iter()
        .any(|label| panic == format!("failed printing to {label}: {cause}"))
}
