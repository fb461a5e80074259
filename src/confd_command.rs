//! `muster confd`: confd, with the built-in proxy if it is asked for.
//! This is the only place besides `muster up` that joins the two.

use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use agent::Failure;

use crate::logging::Logging;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Args {
    #[command(flatten)]
    confd: confd::Args,
    #[command(flatten)]
    front: front::FrontArgs,
}

/// `notes` are warnings about the flags of the original confd.
pub(crate) fn run(args: &Args, logging: &Logging, notes: &[String]) -> Result<ExitCode, Failure> {
    let invalid = |error: confd::ConfigError| Failure::from_error(&error).maybe_hint(error.hint());
    let config = args.confd.resolve().map_err(invalid)?;
    let proxy = args.front.proxy_options(config.onetime).map_err(invalid)?;
    // confd's configuration file may set the log level and format.
    logging.or_json(config.log_json).start(&config.log_level);
    for note in notes {
        tracing::warn!("{note}");
    }
    if args.front.proxy_stop {
        return stop_proxy(config.state_dir.as_deref());
    }
    let add_proxy = |config: confd::Config| {
        let Some(options) = &proxy else {
            return Ok(config);
        };
        let front = front::resolve(options, &config)
            .map_err(|error| Failure::from_error(&error).maybe_hint(error.hint()))?;
        tracing::info!("{}", front.front().summary());
        Ok(config.with_own_sealing_key().with_built_in(Arc::new(front)))
    };
    Ok(crate::runtime()?.block_on(confd::run_config(config, add_proxy)))
}

/// Performs `--proxy-stop`. It succeeds if no proxy runs.
pub(crate) fn stop_proxy(state_dir: Option<&Path>) -> Result<ExitCode, Failure> {
    let was_running = front::stop(state_dir)
        .map_err(|error| Failure::from_error(&error).maybe_hint(error.hint()))?;
    let folder = state_dir.unwrap_or(Path::new("")).display();
    crate::up::print_line(&match was_running {
        true => "the proxy has stopped".to_owned(),
        false => format!("no proxy runs for the state folder {folder}"),
    });
    Ok(ExitCode::SUCCESS)
}
