//! The registrator as a program of its own: its runtime, signals and exit status.

use std::process::ExitCode;

use agent::Failure;
use agent::shutdown::{FORCED, Shutdown};

use super::run::Agent;
use super::systemd;
use crate::settings::config::{Args, Config};

/// The program: runs until SIGTERM or Ctrl-C, then stops by its policy; a second one ends it at once.
/// Exit codes: 0 stopped as asked, 1 could not start, 2 wrong configuration, 130 forced by a second signal.
pub(crate) fn main(args: &Args) -> ExitCode {
    let config = match Config::resolve(args) {
        Ok(config) => config,
        Err(error) => return fail(2, &error, error.hint()),
    };
    agent::output::never_wait();
    // One thread is enough for a few milliseconds of work per second. It also reuses freed memory better than several
    // threads do.
    let runtime = match tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
    {
        Ok(runtime) => runtime,
        Err(error) => return fail(1, &error, None),
    };
    runtime.block_on(async {
        let policy = config.on_stop;
        let agent = match Agent::start(config) {
            Ok(agent) => agent,
            Err(error) => return fail(1, &error, error.hint()),
        };
        let mut shutdown = match Shutdown::listen() {
            Ok(shutdown) => shutdown,
            Err(failure) => return failure.report(),
        };
        tokio::select! {
            // Safe to cancel: it only waits for a signal.
            () = shutdown.requested() => {}
            // Safe to cancel: it only reports the status.
            () = systemd::run(&agent) => {}
        }
        tracing::info!("stopping");
        tokio::select! {
            // Safe to cancel: the process ends right after.
            () = agent.stop(policy) => ExitCode::SUCCESS,
            () = shutdown.requested() => ExitCode::from(FORCED),
        }
    })
}

fn fail(status: u8, error: &dyn std::error::Error, hint: Option<String>) -> ExitCode {
    Failure::new(error.to_string())
        .with_status(status)
        .maybe_hint(hint)
        .report()
}
