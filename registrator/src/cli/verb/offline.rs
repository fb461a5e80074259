//! What the labels in a Compose file refer to. `lint FILE` needs neither an engine nor a store, and uses a store's
//! policies only if it answers.

use std::time::Duration;

use super::inspector::{policies, store};
use crate::cli::policy_files;
use crate::rules::routes::Context;
use crate::rules::routes::policy::Policies;
use crate::settings::config::{Args, Config, label_context};

/// 2 s: a check in CI must not wait long for a store that is not there.
const STORE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) fn context(args: &Args) -> Result<Context, String> {
    let context = label_context(
        args.labels.as_deref(),
        args.require_traefik_enable,
        args.traefik_entry_points.as_deref(),
    );
    let mut context = context.map_err(|error| error.to_string())?;
    let config = Config::resolve(args).ok();
    if let Some(config) = &config {
        context = config.rules.context.clone();
    }
    if args.policies.is_empty() {
        context.definitions.policies = config.as_ref().and_then(stored).unwrap_or_default();
        return Ok(context);
    }
    let read = policy_files::read(&args.policies)?;
    for (name, reason) in &read.incomplete {
        eprintln!("warning: policy {name} is left out: {reason}");
    }
    let policies = read.policies.into_iter();
    context.definitions.policies = policies
        .map(|(name, policy)| (name, Some(policy)))
        .collect();
    Ok(context)
}

fn stored(config: &Config) -> Option<Policies> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    let read = Box::pin(async { policies(&store(config).await.ok()?).await });
    runtime
        .ok()?
        .block_on(async { tokio::time::timeout(STORE_TIMEOUT, read).await.ok()? })
}
