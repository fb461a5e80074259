//! Resolves the defaults for resources: key prefix, debounce times, command timeouts and the engine.

use std::time::Duration;

use confd_decide::defaults::{Defaults, KeyOrigin, PrefixRule};
use syntax::duration::NO_LIMIT;

use super::{Args, ConfigError, File, flag_or_file};

/// Parses an optional duration. As in confd, a plain number means seconds.
pub(super) fn duration(
    option: &'static str,
    given: Option<String>,
    default: Duration,
) -> Result<Duration, ConfigError> {
    let Some(text) = given else {
        return Ok(default);
    };
    syntax::duration::parse_setting(&text).ok_or(ConfigError::Value {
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
    let limit = duration(option, given, default)?;
    Ok(if limit.is_zero() { NO_LIMIT } else { limit })
}

/// A registrator in the same process may have the engine `none`, or a list of `NODE=URL`.
fn first_url(engines: &str) -> Option<String> {
    let (start, rest) = engines.split(',').next()?.trim().split_once("://")?;
    Some(format!("{}://{rest}", start.rsplit('=').next()?))
}

impl Args {
    pub(super) fn defaults(&self, file: &File) -> Result<Defaults, ConfigError> {
        let defaults = Defaults::default();
        let quiet_min = flag_or_file(&self.quiet_min, file.duration("quiet_min")?);
        let quiet_max = flag_or_file(&self.quiet_max, file.duration("quiet_max")?);
        let backend = flag_or_file(&self.backend, file.text("backend")?).unwrap_or_default();
        // Other backends deliver a multi-key change in several steps, so even the first change must wait.
        let quiet_first = match backend.as_str() {
            "" | "store" | "etcd" | "etcdv3" => defaults.quiet_first,
            _ => defaults.quiet_min,
        };
        Ok(Defaults {
            origin: KeyOrigin::from_backend(&backend),
            prefix: flag_or_file(&self.prefix, file.text("prefix")?).unwrap_or_default(),
            prefix_rule: self.prefix_rule(file)?,
            quiet_first: duration("--quiet-min", quiet_min.clone(), quiet_first)?,
            quiet_min: duration("--quiet-min", quiet_min, defaults.quiet_min)?,
            quiet_max: quiet_max
                .map(|given| duration("--quiet-max", Some(given), Duration::ZERO))
                .transpose()?,
            splay: duration(
                "--splay",
                flag_or_file(&self.splay, file.duration("splay")?),
                defaults.splay,
            )?,
            check_cmd_timeout: limit(
                "--check-cmd-timeout",
                flag_or_file(&self.check_cmd_timeout, file.duration("check_cmd_timeout")?),
                defaults.check_cmd_timeout,
            )?,
            reload_cmd_timeout: limit(
                "--reload-cmd-timeout",
                flag_or_file(
                    &self.reload_cmd_timeout,
                    file.duration("reload_cmd_timeout")?,
                ),
                defaults.reload_cmd_timeout,
            )?,
            docker_host: (self.docker_host.as_deref())
                .and_then(first_url)
                .unwrap_or_else(engine_client::default_host),
        })
    }

    fn prefix_rule(&self, file: &File) -> Result<PrefixRule, ConfigError> {
        match flag_or_file(&self.prefix_rule, file.text("prefix_rule")?).as_deref() {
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

#[cfg(test)]
mod tests {
    #[test]
    fn the_driver_docker_gets_the_first_of_a_registrators_engines() {
        for (engines, expected) in [
            ("unix:///run/a.sock", Some("unix:///run/a.sock")),
            ("vm=unix:///run/a.sock", Some("unix:///run/a.sock")),
            ("tcp://a:2375,b=tcp://b:2375", Some("tcp://a:2375")),
            ("none", None),
        ] {
            assert_eq!(super::first_url(engines).as_deref(), expected);
        }
    }
}
