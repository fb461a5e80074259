//! `muster pause`: holds PID and network namespaces for other containers, so that each of them can restart
//! independently. As PID 1 it reaps their orphaned processes.

use std::process::ExitCode;

use agent::Failure;
use agent::shutdown::Shutdown;
use rustix::process::{WaitOptions, wait};
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

/// Runs until SIGTERM or Ctrl-C.
pub fn run() -> Result<ExitCode, Failure> {
    let failed = |cause: std::io::Error| Failure::new(format!("listen for signals: {cause}"));
    // One thread is enough for an idle process.
    let runtime = Builder::new_current_thread().enable_all().build();
    runtime.map_err(failed)?.block_on(async {
        let mut shutdown = Shutdown::listen()?;
        let mut child = signal(SignalKind::child()).map_err(failed)?;
        loop {
            tokio::select! {
                // Both are safe to cancel: a signal that was not received is kept for the next call.
                () = shutdown.requested() => return Ok(ExitCode::SUCCESS),
                _ = child.recv() => while let Ok(Some(_)) = wait(WaitOptions::NOHANG) {},
            }
        }
    })
}
