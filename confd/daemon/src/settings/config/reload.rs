//! Reloads the settings while the agent is running.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use confd_templates::render::hash::ContentHash;

use super::file::default_path;
use super::{Args, CONFDIR_DEFAULT, Config, ConfigError, File};

/// The original command line, kept to resolve the configuration again.
#[derive(Clone)]
pub struct Origin(pub(super) Arc<Args>);

impl std::fmt::Debug for Origin {
    /// Never prints a password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Origin")
    }
}

impl Config {
    /// Resolves the configuration again with the current file; `None` if it did not come from a command line.
    pub fn reread(&self) -> Option<Result<Self, ConfigError>> {
        let new = self.origin.as_ref()?.0.resolve();
        // Keep the built-in service as it was resolved at startup, since it now occupies its ports.
        Some(new.map(|new| match &self.built_in {
            None => new,
            Some(built_in) => new.with_built_in(built_in.clone()),
        }))
    }

    /// The file given with `--config-file`.
    pub fn config_file(&self) -> Option<&Path> {
        let origin = self.origin.as_ref()?;
        origin.0.config_file.as_deref()
    }

    /// The path of the configuration file: `--config-file`, or the default next to `conf.d/`. The file need not exist.
    pub fn settings_file(&self) -> Option<PathBuf> {
        let args = &self.origin.as_ref()?.0;
        let sibling = || default_path(&args.confdir_or_default()).ok();
        args.config_file.clone().or_else(sibling)
    }

    /// Whether the backend is `etcd`, by name or as the original's default.
    pub fn is_etcd(&self) -> bool {
        let Some(Origin(args)) = &self.origin else {
            return false;
        };
        let file = File::read(args.config_file.as_deref(), &args.confdir_or_default());
        file.and_then(|file| args.is_etcd(&file)).unwrap_or(false)
    }

    /// Returns a copy with the reloadable settings taken from `new`.
    pub fn with_settings_of(&self, new: Self) -> Self {
        Self {
            backend: new.backend,
            layers: new.layers,
            defaults: new.defaults,
            fingerprint: new.fingerprint,
            ..self.clone()
        }
    }
}

impl Args {
    /// The directory of the default configuration file.
    pub(super) fn confdir_or_default(&self) -> PathBuf {
        let given = self.confdir.clone();
        given.unwrap_or_else(|| CONFDIR_DEFAULT.into())
    }

    /// See [`Config::fingerprint`].
    pub(super) fn fingerprint(&self, file: &File) -> ContentHash {
        let given = [
            &self.connection.cacert,
            &self.connection.cert,
            &self.connection.key,
        ]
        .into_iter()
        .flatten();
        let mut all = file.fingerprint().into_bytes();
        for path in given.cloned().chain(file.certificates()) {
            // An unreadable file has been reported already, or the value is a Redis password.
            all.extend(agent::input::read(path).unwrap_or_default());
            all.push(0);
        }
        ContentHash::of(&all)
    }
}
