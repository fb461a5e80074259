//! Takes changed settings (`confd.toml`, and files it names) over while the agent runs. In two phases: they are read and
//! everything is loaded with them; only if no resource breaks by them do they count. Otherwise those before stay.

use std::time::Duration;

use diagnostics::chain;

use super::load;
use crate::settings::confdir::{ConfdirError, Units};
use crate::settings::config::{Config, ConfigError};

/// What was found on a reload.
pub(super) struct Reloaded {
    /// Other settings than before.
    pub(super) config: Option<Config>,
    /// The resources, under the settings that count.
    pub(super) units: Units,
    /// Why changed settings do not count, or not yet.
    pub(super) problem: Option<String>,
}

/// Reads everything again.
pub(super) fn reload(old: &Config) -> Result<Reloaded, ConfdirError> {
    let units = load(old)?;
    let kept = |units, problem| {
        Ok(Reloaded {
            config: None,
            units,
            problem,
        })
    };
    let new = match old.again() {
        None => return kept(units, None),
        Some(Err(error)) => return kept(units, Some(refused(&error))),
        Some(Ok(new)) if new.said == old.said => return kept(units, waits(old, &new)),
        Some(Ok(new)) => new,
    };
    // At a start, a name that nobody knows has no effect, as in the original. In an edit it may be a slip.
    if let Some(note) = new.notes.iter().find(|note| !old.notes.contains(note)) {
        return kept(units, Some(stay(note)));
    }
    let under_new = load(&new)?;
    let broken = under_new.iter().find_map(|(name, unit)| {
        let was_good = units.get(name).is_some_and(Result::is_ok);
        unit.as_ref().err().filter(|_| was_good)
    });
    if let Some(fault) = broken {
        return kept(units, Some(stay(&fault.message)));
    }
    let problem = waits(old, &new);
    Ok(Reloaded {
        config: Some(old.with_settings_of(new)),
        units: under_new,
        problem,
    })
}

fn refused(error: &ConfigError) -> String {
    let hint = error.hint().map(|hint| format!(" ({hint})"));
    stay(&format!("{}{}", chain(error), hint.unwrap_or_default()))
}

fn stay(why: &str) -> String {
    format!("changed settings do not count, those before stay in force: {why}")
}

/// Settings that count from the next start on.
fn waits(old: &Config, new: &Config) -> Option<String> {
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
        .then(|| format!("changed settings take a restart: {}", changed.join(", ")))
}
