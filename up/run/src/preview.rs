//! What this binary would change in place of a running `muster up`, registrator or confd that has these flags. It runs
//! `registrator plan` and `confd diff` with their settings, and writes nothing. An error means that they are invalid.

use std::sync::Arc;
use std::time::Duration;

use agent::Failure;
use cli::upgrade::effects::{self, Check, Line};
use confd::cli::verb::diff::{self, Outcome};
use proxy::ProxyOptions;
use registrator::plan::Plan;
use registrator::settings::config::verbs::Verb;

use crate::confd_command;
use crate::membership::Membership;
use crate::settings::{self, Kind};

/// 10 s for confd's backend, which serves the running confd and so needs no time to start.
const BACKEND_TIMEOUT: Duration = Duration::from_secs(10);

pub async fn of_up(args: &settings::Args) -> Result<Vec<Line>, Failure> {
    let (mut lines, mut args) = (Vec::new(), args.clone());
    if args.proxy_stop {
        return Ok(lines);
    }
    let data_dir = args.data_dir()?;
    let (mut store, connection) = settings::connect(&args, &data_dir, &mut Vec::new())?;
    if let Some(store) = &mut store {
        store.apply(&mut args);
    }
    let is_worker = store.as_ref().is_some_and(Membership::is_worker);
    let runs = |kind| !args.without.contains(&kind);
    if runs(Kind::Registrator) {
        let mut config = settings::registrator(&args, &connection)?;
        config.rules.has_proxy = runs(Kind::Confd) && args.proxy.is_some();
        lines.extend(records(&settings::registrator_flags(&args, &connection), config).await);
    }
    if runs(Kind::Confd)
        && let Some(config) =
            settings::confd(&args, &data_dir, &connection, is_worker, &mut Vec::new())?
    {
        let mut config = config.with_existing_sealing_key(&data_dir);
        if store.is_none() {
            crate::leftovers::ignore_former_fleet(&data_dir, (Some(&mut config), None));
        }
        let proxy = settings::proxy_options(&args, &config, args.acme.options()?.is_some())?;
        lines.extend(files(config, proxy.filter(|_| !is_worker)).await);
    }
    Ok(lines)
}

pub async fn of_registrator(args: &registrator::Args) -> Result<Vec<Line>, Failure> {
    if args.verb.is_some_and(|verb| verb != Verb::Run) {
        return Ok(Vec::new());
    }
    let config = registrator::Config::resolve(args);
    let config = config.map_err(|error| Failure::from_error(&error).maybe_hint(error.hint()))?;
    Ok(records(args, config).await)
}

pub async fn of_confd(args: &confd_command::Args) -> Result<Vec<Line>, Failure> {
    if args.confd.verb.is_some() || args.front.proxy_stop {
        return Ok(Vec::new());
    }
    let (mut config, mut proxy) = args.resolve()?;
    if config.onetime || config.noop || config.check_config || config.preflight {
        return Ok(Vec::new());
    }
    if let (Some(proxy), Some(state_dir)) = (&mut proxy, config.state_dir.clone()) {
        proxy.wants_https = args.acme.options()?.is_some();
        config = config.with_existing_sealing_key(&state_dir);
    }
    Ok(files(config, proxy).await)
}

async fn records(args: &registrator::Args, config: registrator::Config) -> Vec<Line> {
    match Box::pin(Plan::of_agent(args, config)).await {
        Ok(plan) => effects::of_records(plan.keys, &plan.changes),
        Err(reason) => vec![Line::failed(
            Check::Services,
            "services and routes",
            &reason,
        )],
    }
}

async fn files(mut config: confd::Config, proxy: Option<ProxyOptions>) -> Vec<Line> {
    let is_vault = |backend: &confd::BackendKind| backend.name() == "vault";
    if is_vault(&config.backend) || config.layers.values().any(is_vault) {
        let line = Line::skipped(
            Check::Files,
            "files and modes were not checked, because a read from Vault can create credentials",
        );
        return vec![line.with_hint("run the new binary's `confd diff` with this confd's flags")];
    }
    let mut lines = Vec::new();
    match proxy.map(|options| proxy::preview(&options, &config)) {
        Some(Ok(service)) => config = config.with_built_in(Arc::new(service)),
        Some(Err(error)) => {
            let line = Line::failed(Check::Files, "the built-in proxy", &agent::chain(&error));
            lines.push(line);
        }
        None => {}
    }
    config.startup_timeout = config.startup_timeout.min(BACKEND_TIMEOUT);
    let outcomes = match Box::pin(diff::outcomes(&config)).await {
        Ok(outcomes) => outcomes,
        Err(fault) => {
            lines.push(Line::failed(
                Check::Files,
                "files and modes",
                &fault.message,
            ));
            return lines;
        }
    };
    let total = outcomes.len();
    let files = outcomes
        .into_iter()
        .filter_map(|(resource, dest, outcome)| {
            let is_built_in = config.built_in.is_some() && resource == proxy::NAME;
            let file = dest.map_or(resource, |dest| dest.display().to_string());
            match outcome {
                Outcome::Same => None,
                Outcome::Changes { difference } => {
                    Some(Line::changed_file(&file, difference, is_built_in))
                }
                Outcome::Waits { key } => {
                    let text =
                        format!("{file} was not checked, because it waits for the key {key}");
                    Some(Line::skipped(Check::Files, text).about(&file))
                }
                Outcome::Fault { message, hint, .. } => {
                    let text = format!("this binary cannot update {file}: {message}");
                    Some(
                        Line::warning(Check::Files, text)
                            .about(&file)
                            .with_hint(hint.unwrap_or_default()),
                    )
                }
            }
        });
    lines.extend(effects::of_files(total, files.collect()));
    lines
}
