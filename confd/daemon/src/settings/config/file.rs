//! Parses `confd.toml`, or `confd.yaml` with the same keys, and provides typed access to its values.

use std::path::{Path, PathBuf};

use syntax::spelling;

use super::ConfigError;
use crate::settings::dialect::{self, Setting};

/// The supported keys other than [`BACKEND_KEYS`]. `dialect.rs` handles the remaining keys of confd and its fork.
pub(super) const FILE_KEYS: &[&str] = &[
    "confdir",
    "prefix",
    "prefix_rule",
    "interval",
    "watch",
    "onetime",
    "noop",
    "sync-only",
    "keep_stage_file",
    "failure_mode",
    "quiet_min",
    "quiet_max",
    "splay",
    "check_cmd_timeout",
    "reload_cmd_timeout",
    "startup_timeout",
    "log-level",
    "log_format",
    "state_dir",
    "secret_keyring",
    "listen",
    "stale_max",
    "publish_status",
    "status_name",
    "backends",
    "exec",
    "exec_signal",
    "exec_kill_timeout",
    "exec_env",
    "env_from",
];

/// The keys that configure a backend, at the top level or in a `[backends.NAME]` table.
pub(super) const BACKEND_KEYS: &[&str] = &[
    "backend",
    "nodes",
    "endpoints",
    "scheme",
    "file",
    "filter",
    "basic_auth",
    "client_insecure",
    "username",
    "password",
    "client_cakeys",
    "client_cert",
    "client_key",
    "auth_token",
    "auth_type",
    "app_id",
    "user_id",
    "role_id",
    "secret_id",
    "path",
    "separator",
    "srv_domain",
    "srv_record",
    "table",
    "poll_interval",
    "accept_partial",
];

fn is_yaml(path: &Path) -> bool {
    let extension = path.extension().and_then(|extension| extension.to_str());
    matches!(extension, Some("yaml" | "yml"))
}

/// Picks `confd.toml` or `confd.yaml`. Fails if both exist.
pub(super) fn default_path(confdir: &Path) -> Result<PathBuf, ConfigError> {
    let toml = confdir.join("confd.toml");
    let yaml = ["confd.yaml", "confd.yml"].map(|name| confdir.join(name));
    match yaml.into_iter().find(|path| path.exists()) {
        Some(yaml) if toml.exists() => Err(ConfigError::File {
            location: yaml.display().to_string(),
            message: "conflicts with confd.toml in the same directory".to_owned(),
            hint: Some("keep one of them".to_owned()),
        }),
        Some(yaml) => Ok(yaml),
        None => Ok(toml),
    }
}

fn toml(name: &str, text: &str) -> Result<toml::Table, ConfigError> {
    toml::from_str(text).map_err(|error| {
        let line = error.span().map_or(1, |span| {
            text.get(..span.start).unwrap_or("").matches('\n').count() + 1
        });
        ConfigError::File {
            location: format!("{name}:{line}"),
            message: format!("not TOML: {}", error.message()),
            hint: syntax::textfile::lookalike(text, line),
        }
    })
}

fn yaml(name: &str, text: &str) -> Result<toml::Table, ConfigError> {
    // An empty document parses as `None`.
    let table: Option<toml::Table> = syntax::yaml::from_str(text).map_err(|error| {
        let line = error.location().map_or(usize::MAX, |at| at.line());
        let location = match error.location() {
            Some(at) => format!("{name}:{}:{}", at.line(), at.column()),
            None => name.to_owned(),
        };
        ConfigError::File {
            location,
            message: format!("not YAML as expected: {error}"),
            hint: syntax::textfile::lookalike(text, line),
        }
    })?;
    Ok(table.unwrap_or_default())
}

/// Whether the file accepts this key, even if the key has no effect.
pub(crate) fn accepts_key(key: &str) -> bool {
    let table = toml::Table::from_iter([(key.to_owned(), toml::Value::from(""))]);
    File::from_table(
        String::new(),
        table,
        &[FILE_KEYS, BACKEND_KEYS].concat(),
        false,
    )
    .is_ok()
}

/// `confd.toml` or `confd.yaml`.
#[derive(Clone)]
pub(super) struct File {
    name: String,
    table: toml::Table,
    /// One warning for each setting that has no effect.
    notes: Vec<String>,
}

/// Normalizes a key for comparison. confd ignores case; `-` and `_` are dropped too, because confd and its fork differ
/// in them.
fn normalize_key(name: &str) -> String {
    name.replace(['-', '_'], "").to_lowercase()
}

impl File {
    /// Reads the file. For TOML, the original's format, unknown keys and a missing file are only warnings. An
    /// explicitly named YAML file must exist.
    pub(super) fn read(named: Option<&Path>, confdir: &Path) -> Result<Self, ConfigError> {
        let path = match named {
            Some(path) => path.to_owned(),
            None => default_path(confdir)?,
        };
        let name = path.display().to_string();
        let lenient = !is_yaml(&path);
        let mut is_missing = false;
        let text = match agent::input::read_text(&path) {
            Ok(text) => text,
            Err(error)
                if (named.is_none() || lenient) && error.kind() == std::io::ErrorKind::NotFound =>
            {
                is_missing = true;
                String::new()
            }
            Err(source) => return Err(ConfigError::Unreadable { path, source }),
        };
        let table = match lenient {
            true => toml(&name, &text)?,
            false => yaml(&name, &text)?,
        };
        let mut file = Self::from_table(name, table, &[FILE_KEYS, BACKEND_KEYS].concat(), lenient)?;
        if is_missing && named.is_some() {
            let note = format!("configuration file {} does not exist", file.name);
            file.notes.push(note);
        }
        Ok(file)
    }

    /// The settings as text, for hashing.
    pub(super) fn fingerprint(&self) -> String {
        self.table.to_string()
    }

    /// All certificate and key files, from the top level and the backend tables.
    pub(super) fn certificates(&self) -> Vec<PathBuf> {
        let named = self.table.get("backends").and_then(toml::Value::as_table);
        let named = named.into_iter().flat_map(toml::Table::values);
        let tables = named.filter_map(toml::Value::as_table);
        let files = std::iter::once(&self.table)
            .chain(tables)
            .flat_map(|table| {
                let keys = ["client_cakeys", "client_cert", "client_key"];
                keys.into_iter().filter_map(|key| table.get(key)?.as_str())
            });
        files.map(PathBuf::from).collect()
    }

    /// Wraps the table of one backend. `name` identifies it in messages.
    pub(super) fn for_backend(name: String, table: toml::Table) -> Result<Self, ConfigError> {
        Self::from_table(name, table, BACKEND_KEYS, false)
    }

    /// The tables `[backends.NAME]`.
    pub(super) fn backends(&self) -> Result<Vec<(String, Self)>, ConfigError> {
        let tables = match self.table.get("backends") {
            None => return Ok(Vec::new()),
            Some(toml::Value::Table(tables)) => tables,
            Some(_) => return Err(self.fault("backends", "must be a table of backends")),
        };
        let mut found = Vec::new();
        for (name, table) in tables {
            let toml::Value::Table(table) = table else {
                return Err(self.fault("backends", "must contain only tables"));
            };
            let location = format!("{} [backends.{name}]", self.name);
            found.push((name.clone(), Self::for_backend(location, table.clone())?));
        }
        Ok(found)
    }

    /// Checks the keys against `known` and resolves aliases. With `lenient`, an unknown key is only a warning.
    fn from_table(
        name: String,
        table: toml::Table,
        known: &[&str],
        lenient: bool,
    ) -> Result<Self, ConfigError> {
        let (own, others): (toml::Table, toml::Table) = table
            .into_iter()
            .partition(|(key, _)| known.contains(&key.as_str()));
        let mut file = Self {
            name,
            table: own,
            notes: Vec::new(),
        };
        let canonical = |key: &str| {
            known
                .iter()
                .find(|known| normalize_key(known) == normalize_key(key))
        };
        for (key, value) in others {
            let ours = match dialect::setting(&key) {
                _ if canonical(&key).is_some() => canonical(&key),
                Some(Setting::Mapped(name)) => canonical(name),
                Some(Setting::Ignored(reason)) => {
                    let note = format!("{}: {key} has no effect: {reason}", file.name);
                    file.notes.push(note);
                    continue;
                }
                None => None,
            };
            let Some(ours) = ours else {
                if !lenient {
                    return Err(file.unknown(&key, known));
                }
                let suggestion = spelling::nearest(&key, known.iter().copied());
                let suggestion = suggestion.map_or_else(String::new, |suggestion| {
                    format!("; did you mean {suggestion:?}?")
                });
                let note = format!(
                    "{}: {key} is not known and has no effect{suggestion}",
                    file.name
                );
                file.notes.push(note);
                continue;
            };
            // The canonical name wins over an alias.
            file.table.entry(*ours).or_insert(value);
        }
        Ok(file)
    }

    fn unknown(&self, key: &str, known: &[&str]) -> ConfigError {
        ConfigError::File {
            location: self.name.clone(),
            message: format!("unknown key {key:?}"),
            hint: Some(match spelling::nearest(key, known.iter().copied()) {
                Some(suggestion) => format!("did you mean {suggestion:?}?"),
                None => format!("known: {}", known.join(", ")),
            }),
        }
    }

    /// The warnings for the file and its backend tables.
    pub(super) fn notes(&self) -> Result<Vec<String>, ConfigError> {
        let backends = self.backends()?.into_iter();
        let theirs = backends.flat_map(|(_, table)| table.notes);
        Ok(self.notes.iter().cloned().chain(theirs).collect())
    }

    fn fault(&self, key: &str, problem: &str) -> ConfigError {
        ConfigError::File {
            location: self.name.clone(),
            message: format!("{key} {problem}"),
            hint: None,
        }
    }

    pub(super) fn text(&self, key: &str) -> Result<Option<String>, ConfigError> {
        match self.table.get(key) {
            None => Ok(None),
            Some(toml::Value::String(text)) => Ok(Some(text.clone())),
            Some(_) => Err(self.fault(key, "is not a string")),
        }
    }

    pub(super) fn flag(&self, key: &str) -> Result<bool, ConfigError> {
        Ok(self.boolean(key)?.unwrap_or(false))
    }

    pub(super) fn boolean(&self, key: &str) -> Result<Option<bool>, ConfigError> {
        match self.table.get(key) {
            None => Ok(None),
            Some(toml::Value::Boolean(flag)) => Ok(Some(*flag)),
            Some(_) => Err(self.fault(key, "is neither true nor false")),
        }
    }

    pub(super) fn duration(&self, key: &str) -> Result<Option<String>, ConfigError> {
        match self.table.get(key) {
            Some(toml::Value::Integer(seconds)) => Ok(Some(seconds.to_string())),
            _ => self.text(key),
        }
    }

    pub(super) fn list(&self, key: &str) -> Result<Option<String>, ConfigError> {
        match self.table.get(key) {
            Some(toml::Value::Array(list)) => {
                let texts: Option<Vec<&str>> = list.iter().map(toml::Value::as_str).collect();
                texts
                    .map(|texts| Some(texts.join(",")))
                    .ok_or_else(|| self.fault(key, "is not a list of strings"))
            }
            _ => self.text(key),
        }
    }
}
