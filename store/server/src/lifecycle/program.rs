//! The entry point of `muster store`.
//! Parses the flags, runs the server until a signal arrives, and returns the exit status.

use std::error::Error;
use std::ffi::OsString;
use std::process::ExitCode;

use agent::shutdown::{FORCED, Shutdown};
use agent::{Failure, chain, systemd};
use clap::error::ErrorKind;

use crate::config::args::Args;
use crate::config::sources::{ArgsError, ParsedSettings};
use crate::config::{Config, Page, help};
use crate::lifecycle::discovery;
use crate::lifecycle::server::Server;
use crate::process::version;

/// The name under which the store was invoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvokedAs {
    /// `muster store`.
    Muster,
    /// `etcd`. The help then uses etcd's format, which scripts parse, and web pages may use the store by default.
    Etcd,
}

/// Runs a store until a signal stops it. `flags` excludes the program name. Reads the environment as etcd does.
/// Requires a runtime with I/O and timers.
pub async fn run(
    flags: impl IntoIterator<Item = OsString>,
    invoked_as: InvokedAs,
    page: Page,
) -> ExitCode {
    let mut settings = match ParsedSettings::read(flags, environment()) {
        Err(ArgsError::Clap(error))
            if invoked_as == InvokedAs::Etcd && error.kind() == ErrorKind::DisplayHelp =>
        {
            print!("{}", help::as_etcd());
            return ExitCode::SUCCESS;
        }
        Ok(settings) => settings,
        Err(ArgsError::Clap(error)) => {
            // clap chooses the stream and the status: help goes to stdout and succeeds.
            return agent::output::status_after(error.print(), error.exit_code());
        }
        Err(ArgsError::Config(error)) => return usage_error(&error, error.hint()),
    };
    if settings.args.version {
        print!("{}", version::as_etcd());
        return ExitCode::SUCCESS;
    }
    if settings.args.print_config {
        for setting in &settings.effective {
            println!("{setting}");
        }
        return ExitCode::SUCCESS;
    }
    if invoked_as == InvokedAs::Etcd {
        for list in [&mut settings.args.cors, &mut settings.args.host_whitelist] {
            if list.is_empty() {
                list.push('*');
            }
        }
    }
    let requested = match discovery::is_requested(&settings.args) {
        Ok(requested) => requested,
        Err(error) => return usage_error(&error, error.hint()),
    };
    let mut config = match Config::validate(settings.args.clone()) {
        Ok(config) => config,
        Err(error) => return usage_error(&error, error.hint()),
    };
    agent::output::never_wait();
    if let Err(error) = config.logging.start() {
        return report(
            &format!("failed to open a log file: {error}"),
            Some("check --log-outputs: the folder must exist and be writable".into()),
        );
    }
    for warning in settings.warnings.iter().chain(&config.warnings) {
        tracing::warn!("{warning}");
    }
    if requested && !discovery::has_data(&config.data_dir) {
        config = match discover(settings.args).await {
            Ok(config) => config,
            Err(status) => return status,
        };
    }
    config.page = Some(page);
    serve(config).await
}

/// Runs discovery and rebuilds the configuration. A signal aborts it.
async fn discover(args: Args) -> Result<Config, ExitCode> {
    let mut signals = Shutdown::listen().map_err(|failure| failure.report())?;
    let found = tokio::select! {
        // Safe to cancel: the registration persists, and repeating it is idempotent.
        () = signals.requested() => return Err(ExitCode::SUCCESS),
        found = discovery::discover(args) => found,
    };
    let args =
        found.map_err(|error| report(&format!("failed to {}", chain(&error)), error.hint()))?;
    Config::validate(args).map_err(|error| usage_error(&error, error.hint()))
}

async fn serve(config: Config) -> ExitCode {
    let mut signals = match Shutdown::listen() {
        Ok(signals) => signals,
        Err(failure) => return failure.report(),
    };
    tracing::info!(
        version = version::PRODUCT_VERSION,
        build = version::build(),
        etcd_version = version::ETCD_VERSION,
        name = config.name,
        data_dir = %config.data_dir.display(),
        "starting"
    );
    let server = tokio::select! {
        // Safe to cancel: the process exits, and recovery can be repeated.
        () = signals.requested() => return ExitCode::SUCCESS,
        started = Server::start(config) => match started {
            Ok(server) => server,
            Err(error) => {
                let text = format!("failed to {}", chain(&error));
                return report(&text, error.hint());
            }
        },
    };
    let mut status = ExitCode::SUCCESS;
    tokio::select! {
        // Safe to cancel: it only waits.
        ready = server.ready() => if let Err(failure) = ready {
            status = report(&format!("failed to become ready: {failure:?}"), None);
        } else {
            let addresses = server.client_addrs();
            tracing::info!(?addresses, "ready to serve client requests");
            systemd::ready("serving");
            // The request goes through the driver, so a hung store stops the pings.
            let responses = || async { server.handle().status().await.is_ok() };
            tokio::select! {
                // Safe to cancel: a signal not returned stays pending.
                () = signals.requested() => {}
                // Safe to cancel: at most one watchdog ping is lost.
                () = systemd::watchdog(responses) => {}
            }
        },
        // Safe to cancel: a signal not returned stays pending.
        () = signals.requested() => {}
    }
    systemd::stopping();
    tracing::info!("stopping; send the signal again to force");
    tokio::select! {
        () = server.stop() => {
            tracing::info!("stopped");
            status
        }
        () = signals.requested() => {
            tracing::warn!("forced to stop");
            ExitCode::from(FORCED)
        }
    }
}

/// The environment, with `MUSTER_LOG_*` mapped to `ETCD_LOG_*`. The `ETCD_` variables take precedence.
fn environment() -> impl Iterator<Item = (OsString, OsString)> {
    let ours = [
        ("MUSTER_LOG_LEVEL", "ETCD_LOG_LEVEL"),
        ("MUSTER_LOG_FORMAT", "ETCD_LOG_FORMAT"),
    ];
    let ours = ours.into_iter().filter_map(|(ours, etcd)| {
        let value = std::env::var_os(ours)?;
        Some((OsString::from(etcd), value))
    });
    ours.chain(std::env::vars_os())
}

/// Reports invalid settings, with the same exit status as clap's usage errors.
fn usage_error(error: &dyn Error, hint: Option<String>) -> ExitCode {
    Failure::usage(chain(error)).maybe_hint(hint).report()
}

fn report(error: &str, hint: Option<String>) -> ExitCode {
    Failure::new(error).maybe_hint(hint).report()
}
