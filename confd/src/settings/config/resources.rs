//! Resolves the defaults for resources: key prefix, debounce times and command timeouts.

use std::time::Duration;

use syntax::duration::NO_LIMIT;

use super::{Args, ConfigError, File, or};
use crate::decide::defaults::{Defaults, KeyOrigin, PrefixRule};

/// Parses an optional duration. As in confd, a plain number means seconds.
pub(super) fn time(
    option: &'static str,
    given: Option<String>,
    default: Duration,
) -> Result<Duration, ConfigError> {
    let Some(text) = given else {
        return Ok(default);
    };
    syntax::duration::setting(&text).ok_or(ConfigError::Value {
        option,
        value: text,
        problem: "is not a duration",
    })
}

/// Parses a command timeout. 0 means no limit, as in confd's fork.
fn limit(
    option: &'static str,
    given: Option<String>,
    default: Duration,
) -> Result<Duration, ConfigError> {
    let limit = time(option, given, default)?;
    Ok(if limit.is_zero() { NO_LIMIT } else { limit })
}

impl Args {
    pub(super) fn defaults(&self, file: &File) -> Result<Defaults, ConfigError> {
        let defaults = Defaults::default();
        let quiet_min = or(&self.quiet_min, file.time("quiet_min")?);
        let quiet_max = or(&self.quiet_max, file.time("quiet_max")?);
        let backend = or(&self.backend, file.text("backend")?).unwrap_or_default();
        // Other backends deliver a multi-key change in several steps, so even the first change must wait.
        let quiet_first = match backend.as_str() {
            "" | "store" | "etcd" | "etcdv3" => defaults.quiet_first,
            _ => defaults.quiet_min,
        };
        Ok(Defaults {
            origin: KeyOrigin::of(&backend),
            prefix: or(&self.prefix, file.text("prefix")?).unwrap_or_default(),
            prefix_rule: self.prefix_rule(file)?,
            quiet_first: time("--quiet-min", quiet_min.clone(), quiet_first)?,
            quiet_min: time("--quiet-min", quiet_min, defaults.quiet_min)?,
            quiet_max: quiet_max
                .map(|given| time("--quiet-max", Some(given), Duration::ZERO))
                .transpose()?,
            splay: time(
                "--splay",
                or(&self.splay, file.time("splay")?),
                defaults.splay,
            )?,
            check_cmd_timeout: limit(
                "--check-cmd-timeout",
                or(&self.check_cmd_timeout, file.time("check_cmd_timeout")?),
                defaults.check_cmd_timeout,
            )?,
            reload_cmd_timeout: limit(
                "--reload-cmd-timeout",
                or(&self.reload_cmd_timeout, file.time("reload_cmd_timeout")?),
                defaults.reload_cmd_timeout,
            )?,
        })
    }

    fn prefix_rule(&self, file: &File) -> Result<PrefixRule, ConfigError> {
        match or(&self.prefix_rule, file.text("prefix_rule")?).as_deref() {
            None | Some("replace") => Ok(PrefixRule::Replace),
            Some("join") => Ok(PrefixRule::Join),
            Some(other) => Err(ConfigError::Value {
                option: "--prefix-rule",
                value: other.to_owned(),
                problem: "is not known",
            }),
        }
    }
}
