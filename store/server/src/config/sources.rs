//! Merges the command line, the `ETCD_…` variables and the configuration file into [`Args`], in that order of
//! precedence.
//!
//! Accepts the syntax of Go's flag package: one dash or two, and `-flag=value`. Unimplemented etcd flags are checked
//! against `ignored_flags.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::fmt;

use clap::{ArgMatches, CommandFactory as _, FromArgMatches as _};

use super::args::Args;
use super::error::ConfigError;
use super::{file, ignored_flags};

/// etcd's prefix for variables that are flags.
const PREFIX: &str = "ETCD_";

/// Old spelling of flags that have since become stable.
const EXPERIMENTAL: &str = "experimental-";

/// Flags that select an action instead of configuring the store.
const NOT_SETTINGS: [&str; 3] = ["help", "version", "print-config"];

/// `ETCD_…` variables that container images and scripts set for other purposes.
const NOT_FLAGS: [&str; 2] = ["ETCD_UNSUPPORTED_ARCH", "ETCD_VERSION"];

/// The merged settings of all sources.
#[derive(Clone, Debug)]
pub struct ParsedSettings {
    pub args: Args,
    /// Warnings to emit once logging is set up.
    pub warnings: Vec<String>,
    /// Every setting with its value and source, in help order.
    pub effective: Vec<Effective>,
}

/// The effective value of a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effective {
    pub name: String,
    /// Empty if unset.
    pub value: String,
    pub source: Source,
}

/// Where a value came from. Later variants take precedence.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Source {
    #[default]
    Default,
    File,
    /// The environment variable with this name.
    Environment(String),
    Flag,
}

impl fmt::Display for Effective {
    /// Formats a YAML line for `--config-file`, with the source as a comment.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            name,
            value,
            source,
        } = self;
        let value = serde_json::Value::from(value.as_str());
        write!(f, "{name}: {value}  # ")?;
        match source {
            Source::Default => f.write_str("default"),
            Source::File => f.write_str("configuration file"),
            Source::Environment(variable) => write!(f, "{variable}"),
            Source::Flag => f.write_str("flag"),
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum ArgsError {
    /// An unknown flag, an invalid value or a help request. clap supplies the text and exit code.
    #[error(transparent)]
    Clap(#[from] clap::Error),
    /// An unsupported flag or an invalid configuration file.
    #[error(transparent)]
    Config(#[from] ConfigError),
}

impl ParsedSettings {
    /// Parses the arguments (without the program name) and the environment.
    pub fn read(
        flags: impl IntoIterator<Item = OsString>,
        environment: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Self, ArgsError> {
        let mut warnings = Vec::new();
        let mut explicit = BTreeSet::new();
        let mut sources = BTreeMap::new();
        let flags = flags_from_args(flags, &mut explicit, &mut warnings)?;
        let environment = flags_from_env(environment, &explicit, &mut warnings)?;
        let mut line = vec![OsString::from("muster store")];
        if let Some(path) = config_file(&flags, &environment) {
            let settings = file::settings(&path, &mut warnings)?;
            // An empty value means unset, as in the environment.
            for (name, value) in settings.into_iter().filter(|(_, value)| !value.is_empty()) {
                let setting = format!("{path}: {name}");
                let Some((name, value)) = resolve_setting(&name, &value, &setting, &mut warnings)?
                else {
                    continue;
                };
                sources.insert(name.clone(), Source::File);
                line.push(format!("--{name}={value}").into());
            }
        }
        for (variable, name, value) in environment {
            sources.insert(name.clone(), Source::Environment(variable));
            line.push(format!("--{name}={value}").into());
        }
        sources.extend(explicit.into_iter().map(|name| (name, Source::Flag)));
        line.extend(flags);
        let matches = Args::command().try_get_matches_from(line)?;
        let args = Args::from_arg_matches(&matches)?;
        let effective = effective(&matches, &mut sources);
        Ok(Self {
            args,
            warnings,
            effective,
        })
    }
}

/// Lists every setting with its value and source.
fn effective(matches: &ArgMatches, sources: &mut BTreeMap<String, Source>) -> Vec<Effective> {
    let command = Args::command();
    let flags = command.get_arguments().filter_map(|arg| {
        let name = arg.get_long().filter(|name| !NOT_SETTINGS.contains(name))?;
        let values = matches.get_raw(arg.get_id().as_str());
        let value = values.into_iter().flatten().next_back();
        let value = value.map(|value| value.to_string_lossy().into_owned());
        Some(Effective {
            name: name.to_owned(),
            value: value.unwrap_or_default(),
            source: sources.remove(name).unwrap_or_default(),
        })
    });
    flags.collect()
}

/// The file to read, if any: a flag wins over the variable.
fn config_file(flags: &[OsString], environment: &[(String, String, String)]) -> Option<String> {
    let mut from_flag = flags.iter().enumerate().filter_map(|(at, flag)| {
        let flag = flag.to_str()?;
        match flag.strip_prefix("--config-file")? {
            "" => flags.get(at + 1)?.to_str().map(str::to_owned),
            value => value.strip_prefix('=').map(str::to_owned),
        }
    });
    let from_env = || {
        let set = environment
            .iter()
            .find(|(_, name, _)| name == "config-file");
        set.map(|(_, _, value)| value.clone())
    };
    let path = from_flag.next_back().or_else(from_env)?;
    (!path.is_empty()).then_some(path)
}

/// Resolves a file setting to a flag and value. Returns `None` if it is ignored.
fn resolve_setting(
    name: &str,
    value: &str,
    setting: &str,
    warnings: &mut Vec<String>,
) -> Result<Option<(String, String)>, ConfigError> {
    let stable = stable_name(name, warnings);
    if ignored_flags::DEPRECATED.contains(&stable) {
        let replacement = ignored_flags::translate_deprecated(stable, value, warnings);
        return Ok(replacement.map(|(name, value)| (name.to_owned(), value.to_owned())));
    }
    if let Some(ignored) = ignored_flags::find(stable) {
        check_ignored(ignored, value, &format!("{setting}: {value}"))?;
        return Ok(None);
    }
    let command = Args::command();
    let names = || command.get_arguments().filter_map(clap::Arg::get_long);
    if names().any(|command| command == stable) {
        return Ok(Some((stable.to_owned(), value.to_owned())));
    }
    let near = names().max_by(|a, b| {
        let similarity = |name: &str| strsim::jaro_winkler(name, stable);
        similarity(a).total_cmp(&similarity(b))
    });
    warnings.push(format!(
        "{setting} is unknown and ignored{}",
        near.map_or_else(String::new, |near| format!("; did you mean {near}?"))
    ));
    Ok(None)
}

/// Rewrites the arguments in clap's syntax and records their names in `explicit`.
fn flags_from_args(
    flags: impl IntoIterator<Item = OsString>,
    explicit: &mut BTreeSet<String>,
    warnings: &mut Vec<String>,
) -> Result<Vec<OsString>, ConfigError> {
    let mut line = Vec::new();
    // Deprecated flags override their replacements regardless of order, as in etcd 3.4.
    let mut from_deprecated = Vec::new();
    let mut flags = flags.into_iter().peekable();
    while let Some(flag) = flags.next() {
        let Some((name, value)) = flag.to_str().and_then(long_flag) else {
            line.push(flag);
            continue;
        };
        let stable = stable_name(name, warnings);
        explicit.insert(stable.to_owned());
        let is_former = ignored_flags::DEPRECATED.contains(&stable);
        let ignored = ignored_flags::find(stable);
        if ignored.is_none() && !is_former {
            line.push(match value {
                Some(value) => format!("--{stable}={value}").into(),
                None => format!("--{stable}").into(),
            });
            continue;
        }
        let value = match value {
            Some(value) => value.to_owned(),
            None if ignored.is_some_and(|ignored| ignored.switch)
                || stable == ignored_flags::DEBUG =>
            {
                "true".to_owned()
            }
            None => flags
                .next_if(|next| next.to_str().and_then(long_flag).is_none())
                .map(|value| value.to_string_lossy().into_owned())
                .unwrap_or_default(),
        };
        if let Some(ignored) = ignored {
            check_ignored(ignored, &value, &format!("--{stable}={value}"))?;
        } else if let Some((name, value)) =
            ignored_flags::translate_deprecated(stable, &value, warnings)
        {
            explicit.insert(name.to_owned());
            from_deprecated.push(format!("--{name}={value}").into());
        }
    }
    line.extend(from_deprecated);
    Ok(line)
}

/// Returns (variable, flag, value) triples. Skips variables that a flag overrides, with a warning.
fn flags_from_env(
    environment: impl IntoIterator<Item = (OsString, OsString)>,
    explicit: &BTreeSet<String>,
    warnings: &mut Vec<String>,
) -> Result<Vec<(String, String, String)>, ConfigError> {
    let command = Args::command();
    let is_flag = |name: &str| {
        command
            .get_arguments()
            .any(|arg| arg.get_long() == Some(name))
    };
    // Ordered, so that the same environment always gives the same error first.
    let variables: BTreeMap<String, String> = environment
        .into_iter()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .filter(|(name, value)| name.starts_with(PREFIX) && !value.is_empty())
        .filter(|(name, _)| !NOT_FLAGS.contains(&name.as_str()))
        .collect();
    let mut line = Vec::new();
    for (variable, value) in variables {
        let name = variable[PREFIX.len()..].to_lowercase().replace('_', "-");
        let name = stable_name(&name, warnings);
        if explicit.contains(name) {
            warnings.push(format!(
                "{variable} is overridden by the flag --{name} and not used"
            ));
        } else if ignored_flags::DEPRECATED.contains(&name) {
            let replacement = ignored_flags::translate_deprecated(name, &value, warnings);
            let replacement = replacement.filter(|(name, _)| !explicit.contains(*name));
            line.extend(
                replacement.map(|(name, value)| (variable, name.to_owned(), value.to_owned())),
            );
        } else if let Some(ignored) = ignored_flags::find(name) {
            check_ignored(ignored, &value, &format!("{variable}={value}"))?;
        } else if is_flag(name) {
            let name = name.to_owned();
            line.push((variable, name, value));
        } else {
            warnings.push(format!("{variable} is unknown and ignored"));
        }
    }
    Ok(line)
}

fn check_ignored(
    ignored: &ignored_flags::IgnoredFlag,
    value: &str,
    setting: &str,
) -> Result<(), ConfigError> {
    if ignored.accepts(value) {
        return Ok(());
    }
    Err(ConfigError::Unsupported {
        setting: setting.to_owned(),
        feature: "this setting",
        alternative: ignored.alternative,
    })
}

/// Name and value of a flag in long form, with one dash or two. A single letter is left to clap.
fn long_flag(flag: &str) -> Option<(&str, Option<&str>)> {
    let name = flag.strip_prefix("--").or_else(|| flag.strip_prefix('-'))?;
    let (name, value) = match name.split_once('=') {
        Some((name, value)) => (name, Some(value)),
        None => (name, None),
    };
    let long = name.len() > 1 && name.starts_with(|first: char| first.is_ascii_alphabetic());
    long.then_some((name, value))
}

/// Strips the `experimental-` prefix, with a warning.
fn stable_name<'n>(name: &'n str, warnings: &mut Vec<String>) -> &'n str {
    match name.strip_prefix(EXPERIMENTAL) {
        Some(stable) => {
            warnings.push(format!("--{name} is now called --{stable}"));
            stable
        }
        None => name,
    }
}

#[cfg(test)]
mod tests;
