//! Loads the resources, and applies changed settings (`confd.toml` and the files that it names) at run time. All resources
//! are first loaded with the new settings. If that breaks a valid resource, the old settings stay active.

use std::time::Duration;

use agent::chain;
use confd_decide::agent::Effect;
use confd_decide::env_from;
use confd_decide::resource::Definition;

use super::{Runner, backend};
use crate::settings::confdir::{self, CompiledResource, CompiledResources, ConfdirError};
use crate::settings::config::{Config, ConfigError};
use crate::settings::{built_in, layers};

pub(super) struct Reloaded {
    /// The new settings, if they changed and are valid.
    pub(super) config: Option<Config>,
    /// The resources, loaded with the active settings.
    pub(super) compiled_resources: CompiledResources,
    /// The reason why changed settings were rejected or need a restart.
    pub(super) problem: Option<String>,
}

/// Loads the configured resources.
pub(crate) fn load(config: &Config) -> Result<CompiledResources, ConfdirError> {
    let mut compiled_resources = confdir::load(&config.confdir, &config.defaults)?;
    built_in::add_resource(&mut compiled_resources, config);
    if let Some(env_from) = &config.env_from {
        env_from.add_resource(&mut compiled_resources, &config.defaults);
    }
    if let Some(only) = &config.only {
        // The program cannot start without its variables.
        let is_needed = config.env_from.is_some() && config.request.is_none();
        let needed = compiled_resources
            .get(env_from::NAME)
            .filter(|_| is_needed)
            .cloned();
        confdir::retain_only(&mut compiled_resources, only);
        if let Some(needed) = needed.filter(|_| !compiled_resources.is_empty()) {
            compiled_resources.insert(env_from::NAME.to_owned(), needed);
        }
    }
    apply_settings(config, &mut compiled_resources);
    Ok(compiled_resources)
}

/// Compiles a resource that an earlier run has saved. Returns `None` if it is invalid with today's settings.
pub(super) fn compile_saved(config: &Config, definition: &Definition) -> Option<CompiledResource> {
    let compiled = confdir::compile_saved(&config.confdir, definition, &config.defaults).ok()?;
    let mut compiled_resources: CompiledResources =
        [(definition.name.clone(), Ok(compiled))].into();
    apply_settings(config, &mut compiled_resources);
    compiled_resources.pop_first()?.1.ok()
}

fn apply_settings(config: &Config, compiled_resources: &mut CompiledResources) {
    layers::reject_invalid(config, compiled_resources);
    let child = config.child.as_ref();
    if let Some(file) = child.and_then(|child| child.env_file.as_ref()) {
        confdir::require_env_format(compiled_resources, file);
    }
}

/// Reloads settings and resources.
pub(super) fn reload(old: &Config) -> Result<Reloaded, ConfdirError> {
    let compiled_resources = load(old)?;
    let kept = |compiled_resources, problem| {
        Ok(Reloaded {
            config: None,
            compiled_resources,
            problem,
        })
    };
    let new = match old.reread() {
        None => return kept(compiled_resources, None),
        Some(Err(error)) => return kept(compiled_resources, Some(refused(&error))),
        Some(Ok(new)) if new.fingerprint == old.fingerprint => {
            return kept(compiled_resources, needs_restart(old, &new));
        }
        Some(Ok(new)) => new,
    };
    // An unknown key is ignored at startup, as in the original confd. A newly added one is probably a typo.
    if let Some(note) = new.notes.iter().find(|note| !old.notes.contains(note)) {
        return kept(compiled_resources, Some(rejection(note)));
    }
    let reloaded = load(&new)?;
    let broken = reloaded.iter().find_map(|(name, compiled)| {
        let was_good = compiled_resources.get(name).is_some_and(Result::is_ok);
        compiled.as_ref().err().filter(|_| was_good)
    });
    if let Some(fault) = broken {
        return kept(compiled_resources, Some(rejection(&fault.message)));
    }
    let problem = needs_restart(old, &new);
    Ok(Reloaded {
        config: Some(old.with_settings_of(new)),
        compiled_resources: reloaded,
        problem,
    })
}

fn refused(error: &ConfigError) -> String {
    let hint = error.hint().map(|hint| format!(" ({hint})"));
    rejection(&format!("{}{}", chain(error), hint.unwrap_or_default()))
}

fn rejection(reason: &str) -> String {
    format!("changed settings rejected, keeping the previous ones: {reason}")
}

/// Reports changed settings that take effect only after a restart.
fn needs_restart(old: &Config, new: &Config) -> Option<String> {
    let time = |time: Duration| format!("{time:?}");
    let fixed = |config: &Config| {
        [
            ("listen", format!("{:?}", config.listen)),
            ("stale_max", format!("{:?}", config.stale_max)),
            ("state_dir", format!("{:?}", config.state_dir)),
            ("interval", time(config.interval)),
            ("log-level", config.log_level.clone()),
            ("exec", format!("{:?}", config.child)),
            ("noop", config.noop.to_string()),
            ("sync-only", config.sync_only.to_string()),
            ("publish_status", config.publish_status.to_string()),
            ("status_name", format!("{:?}", config.status_name)),
        ]
    };
    let changed: Vec<&str> = fixed(old)
        .iter()
        .zip(fixed(new))
        .filter(|(old, new)| old.1 != new.1)
        .map(|(old, _)| old.0)
        .collect();
    (!changed.is_empty())
        .then(|| format!("changed settings need a restart: {}", changed.join(", ")))
}

impl Runner {
    /// The number of connection slots is one of the built-in resource's settings.
    pub(super) async fn follow_old_workers(
        &mut self,
        found: catalog::agent::OldWorkers,
        effects: &mut Vec<Effect>,
    ) {
        let last = self.old_workers.replace(found);
        if last.is_some_and(|last| last.slots != found.slots) {
            self.reload(effects).await;
        }
    }

    pub(super) async fn reload(&mut self, effects: &mut Vec<Effect>) {
        let config = self.config.clone();
        let loaded = tokio::task::spawn_blocking(move || reload(&config)).await;
        match loaded {
            Ok(Ok(found)) => {
                if let Some(problem) = &found.problem
                    && self.settings_problem != found.problem
                {
                    tracing::warn!("{problem}");
                }
                self.settings_problem = found.problem;
                if let Some(config) = found.config {
                    tracing::info!("applied the changed settings");
                    self.backend = std::sync::Arc::from(backend(&config));
                    self.config = config;
                    // `loaded` reopens the source. Files stay unchanged until it has been read.
                    self.source = None;
                }
                self.loaded(found.compiled_resources, effects);
            }
            Ok(Err(error)) => {
                tracing::warn!(error = %chain(&error), "configuration not reloaded");
            }
            Err(error) => tracing::error!(%error, "configuration not reloaded"),
        }
    }
}
