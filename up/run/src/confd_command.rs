//! `muster confd`: confd, with the built-in proxy and the ACME orderer if they are asked for.
//! This is the only place besides `muster up` that joins them.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use agent::Failure;
use confd::settings::config::Verb;
use logging::Logging;
use tokio::runtime::Runtime;

#[derive(Debug, clap::Args)]
#[group(skip)]
pub struct Args {
    #[command(flatten)]
    pub(crate) confd: confd::Args,
    /// Data folder of this host's `muster up`, for `reach: fleet`, and for render and diff of the folder that it renders
    /// [default: /var/lib/muster as root, else ~/.local/share/muster]
    #[arg(long, value_name = "FOLDER")]
    data_dir: Option<PathBuf>,
    /// With lint: check this folder of additions for the built-in proxy instead of the resources, also with the proxy itself
    #[arg(long, value_name = "FOLDER", conflicts_with = "subject")]
    additions: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) front: proxy::FrontArgs,
    #[command(flatten)]
    pub(crate) acme: acme::Args,
}

impl Args {
    /// confd's configuration, and the proxy that is asked for.
    pub(crate) fn resolve(&self) -> Result<(confd::Config, Option<proxy::ProxyOptions>), Failure> {
        let config = self.confd.resolve().map_err(|error| invalid(&error))?;
        let config = config.beside_up(self.data_dir.clone().or_else(cli::default_data_dir));
        let proxy = self.front.proxy_options(config.onetime);
        Ok((config, proxy.map_err(|error| invalid(&error))?))
    }
}

fn invalid(error: &confd::ConfigError) -> Failure {
    Failure::from_error(error).maybe_hint(error.hint())
}

/// `notes` are warnings about the flags of the original confd.
pub fn run(
    args: &Args,
    runtime: &Runtime,
    logging: &Logging,
    notes: &[String],
) -> Result<ExitCode, Failure> {
    let (mut config, mut proxy) = args.resolve()?;
    // The variables of a service's environment must not disturb `confd lint` or `--proxy-stop`.
    let runs_agent = config.request.is_none() && !args.front.proxy_stop;
    let acme = args.acme.options()?.filter(|_| runs_agent);
    let folder = args.front.proxy_certs.clone();
    let acme = acme
        .map(|options| crate::orderer::config(options, &config, folder, true))
        .transpose()?;
    if let Some(options) = &mut proxy {
        options.wants_https = acme.is_some();
    }
    // confd's configuration file may set the log level and format.
    logging.or_json(config.log_json).start(&config.log_level);
    for note in notes {
        tracing::warn!("{note}");
    }
    if let Some(folder) = &args.additions {
        if config.request.as_ref().map(|request| request.verb) != Some(Verb::Lint) {
            return Err(Failure::new("--additions belongs to `muster confd lint`")
                .hint("a running proxy takes its additions from --proxy-include"));
        }
        let mut flags = args.front.clone();
        flags.proxy = flags
            .proxy
            .filter(|name| !name.is_empty())
            .or(Some("any".to_owned()));
        if let Some(options) = flags
            .proxy_options(false)
            .map_err(|error| invalid(&error))?
        {
            let lint = Box::pin(proxy::lint_additions(&options, &config, folder));
            return runtime.block_on(lint);
        }
    }
    if args.front.proxy_stop {
        return stop_proxy(config.state_dir.as_deref());
    }
    let containers = Box::pin(crate::containers::for_command(&args.confd, &config));
    config.containers = runtime.block_on(containers)?.map(Arc::new);
    let mut orderer = None;
    let prepare = |mut config: confd::Config| {
        if let Some(options) = &proxy {
            let front = proxy::resolve(options, &config)
                .map_err(|error| Failure::from_error(&error).maybe_hint(error.hint()))?;
            tracing::info!("{}", front.front().summary());
            config = config.with_own_sealing_key().with_built_in(Arc::new(front));
        }
        orderer = acme.map(acme::Orderer::start);
        Ok(config)
    };
    let status = runtime.block_on(confd::run_config(config, prepare));
    if let Some(orderer) = orderer {
        runtime.block_on(orderer.stop());
    }
    Ok(status)
}

/// Performs `--proxy-stop`. It succeeds if no proxy runs.
pub(crate) fn stop_proxy(state_dir: Option<&Path>) -> Result<ExitCode, Failure> {
    let was_running = proxy::stop(state_dir)
        .map_err(|error| Failure::from_error(&error).maybe_hint(error.hint()))?;
    let folder = state_dir.unwrap_or(Path::new("")).display();
    crate::print_line(&match was_running {
        true => "the proxy has stopped".to_owned(),
        false => format!("no proxy runs for the state folder {folder}"),
    });
    Ok(ExitCode::SUCCESS)
}
