//! `muster up`: runs the store and the agents of a host in one process. This file has the sequence: start, print the status,
//! print changes, stop. `parts.rs` runs the components, and `display.rs` shows their status.
//!
//! `invite`, `hosts` and `recover` are the commands that ask a running `muster up`. `confd_command` gives `muster confd` the
//! same proxy and certificates. `preview` is the part of `muster upgrade --check` that needs the agents' settings.

#[macro_use]
extern crate agent;

mod board;
mod causes;
mod closed_port;
pub mod confd_command;
mod containers;
mod counts;
mod demand;
mod display;
mod frame;
mod help;
pub mod hosts;
pub mod invite;
mod leftovers;
mod membership;
pub mod metrics;
mod orderer;
mod parts;
pub mod preview;
pub mod recover;
mod relay;
mod rename;
mod renewal;
mod report;
mod running;
mod settings;
mod stand_ins;
mod store_flags;
mod store_socket;

use std::process::ExitCode;
use std::time::{Duration, Instant};

use agent::Failure;
use agent::shutdown::{FORCED, Shutdown};
use agent::systemd;
use store_server::process::fatal::Exit;
use tokio::runtime::Runtime;
use tokio::sync::{mpsc, oneshot};

use crate::display::Display;
use crate::parts::Parts;
use crate::relay::Program;
use crate::renewal::Renewal;
pub use crate::running::name_in_fleet;
pub use crate::settings::Args;
use crate::settings::Settings;
use crate::store_socket::Sockets;
use logging::Logging;

/// 3 s: a component that is not ready by then is waiting for the engine or a remote store.
/// The status block then names the cause.
const READY_TIMEOUT: Duration = Duration::from_secs(3);
/// 1 s: a relay without connections ends within a quarter of that.
const RELAY_STOP_WAIT: Duration = Duration::from_secs(1);
/// 100 ms: batches related changes without a noticeable delay.
const DEBOUNCE: Duration = Duration::from_millis(100);

/// Runs until SIGTERM or Ctrl-C, then drains; a second signal forces the exit. If a component fails to start, the
/// others are stopped. `build` is this program's build name.
pub fn run(
    args: &Args,
    runtime: Runtime,
    logging: &Logging,
    build: &'static str,
) -> Result<ExitCode, Failure> {
    if args.proxy_stop {
        return runtime.block_on(stop_kept(args));
    }
    let program = Program {
        build,
        log_flags: logging.flags(),
    };
    let status = runtime.block_on(serve(args, &program));
    if let Ok(data_dir) = args.data_dir() {
        let _renewal = Renewal::start(data_dir);
        // After an interrupted start, this waits until the store has opened.
        drop(runtime);
    }
    status
}

async fn stop_kept(args: &Args) -> Result<ExitCode, Failure> {
    let status = confd_command::stop_proxy(Some(&args.data_dir()?.join("confd")))?;
    match ::relay::stop(&args.data_dir()?, RELAY_STOP_WAIT).await {
        Some(true) => print_line("the relay has stopped"),
        Some(false) => print_line(
            "the relay has stopped accepting connections; it ends with its last one, within 30 s",
        ),
        None => {}
    }
    Ok(status)
}

async fn serve(args: &Args, program: &Program) -> Result<ExitCode, Failure> {
    // Before validation, which creates the proxy's folder.
    let mut signals = Shutdown::listen()?;
    loop {
        if let Some(status) = Box::pin(run_parts(args, program, &mut signals)).await? {
            return Ok(status);
        }
    }
}

/// Returns `None` if the parts should start again.
async fn run_parts(
    args: &Args,
    program: &Program,
    signals: &mut Shutdown,
) -> Result<Option<ExitCode>, Failure> {
    let started_at = Instant::now();
    let renew = || args.data_dir().ok().map(Renewal::start);
    let renewal = renew();
    let (settings, sockets) = tokio::select! {
        // Cancel-safe: the next start finishes an interrupted join.
        settings = Box::pin(validate_and_join(args, program)) => settings?,
        () = signals.requested() => return Ok(Some(ExitCode::SUCCESS)),
        () = calm_watchdog() => return Ok(None),
    };
    let mut parts = tokio::select! {
        // Cancel-safe: the process exits, and an interrupted recovery leaves the store's data intact.
        started = Parts::start(&settings, sockets) => started?,
        () = signals.requested() => return Ok(Some(ExitCode::SUCCESS)),
        () = calm_watchdog() => return Ok(None),
    };
    let has_lease = parts.has_lease();
    tokio::spawn(async move {
        has_lease.await;
        drop(renewal);
    });
    let outdated = parts.outdated(&settings);
    // Capacity 1: the watchdog waits for each answer.
    let (check, checks) = mpsc::channel(1);
    let is_alive = || async {
        let (reply, replied) = oneshot::channel();
        check.send(reply).await.is_ok() && replied.await == Ok(true)
    };
    let outdated = tokio::select! {
        // All arms are safe to cancel: they only wait and print.
        restarts = outdated => Some(restarts),
        () = show(&mut parts, started_at, checks) => None,
        () = systemd::watchdog(is_alive) => None,
        () = signals.requested() => None,
    };
    let _renewal = renew();
    let restarts = outdated == Some(true);
    let rejoins = outdated.is_some() && parts.has_new_token();
    print_line(if restarts {
        "starting again with the new address"
    } else {
        "stopping (once more to force)"
    });
    tokio::select! {
        stopped = parts.stop() => {
            // A kept proxy would go on serving the routes of the fleet that has removed this host.
            if stopped.is_err() && args.proxy_keep {
                // The settings hold the lock of its folder.
                drop(settings);
                let _ = confd_command::stop_proxy(Some(&args.data_dir()?.join("confd")))?;
            }
            if rejoins && stopped.as_ref().is_err_and(|failure| failure.status == Exit::Removed as u8) {
                print_line("this host was removed from its fleet; its data is set aside, and it joins with the new token");
                return Ok(None);
            }
            print_line("stopped");
            stopped.map(|()| (!restarts).then_some(ExitCode::SUCCESS))
        }
        // Cancelling the stop cuts clients and commands short; that is what a second signal asks for.
        () = signals.requested() => Ok(Some(ExitCode::from(FORCED))),
    }
}

/// Pings systemd's watchdog while the parts start. It is running if they start a second time. Never returns.
async fn calm_watchdog() {
    systemd::watchdog(|| async { true }).await;
}

/// The flags and the store's port come first, so that a mistyped flag or a busy port does not leave the host half joined.
async fn validate_and_join(
    args: &Args,
    program: &Program,
) -> Result<(Settings, Option<Sockets>), Failure> {
    let settings = Settings::validate(args, program)?;
    store_socket::remove_stale();
    let Some(store) = &settings.store else {
        return Ok((settings, None));
    };
    let sockets = (args.listen_client_urls.is_none())
        .then(|| Sockets::bind(args.docker_host.as_deref()))
        .transpose()?;
    if fleet::enter(&store.config).await? != store.state {
        drop(settings);
        return Ok((Settings::validate(args, program)?, sockets));
    }
    Ok((settings, sockets))
}

/// Prints the status block once all components are ready or [`READY_TIMEOUT`] has passed, then prints changes forever.
/// It answers the watchdog's `checks` between two boards, so a store that hangs stops the answers too.
async fn show(
    parts: &mut Parts,
    started: Instant,
    mut checks: mpsc::Receiver<oneshot::Sender<bool>>,
) {
    let mut board = loop {
        let board = parts.board().await;
        if parts.ready() || started.elapsed() > READY_TIMEOUT {
            break board;
        }
        parts.changed().await;
    };
    systemd::ready("running");
    let mut display = Display::new(started.elapsed());
    loop {
        display.show(board);
        tokio::select! {
            // All arms are safe to cancel.
            () = parts.changed() => tokio::time::sleep(DEBOUNCE).await,
            Some(reply) = checks.recv() => {
                // The watchdog waits as long as this function runs.
                let _ = reply.send(parts.are_alive().await);
            }
            () = display.disturbed() => {}
        }
        board = parts.board().await;
    }
}

/// Prints to stdout, above the status display.
pub(crate) fn print_line(text: &str) {
    let line = format!("{}\n", text.trim_end());
    logging::terminal::write_above(agent::output::Stream::Stdout, line.as_bytes());
}
