//! Settings that are read again while an agent runs on them.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::file::default_path;
use super::{Args, CONFDIR_DEFAULT, Config, ConfigError, File};
use crate::render::hash::ContentHash;

/// The command line, to read the configuration file again by.
#[derive(Clone)]
pub struct Origin(pub(super) Arc<Args>);

impl std::fmt::Debug for Origin {
    /// Never prints a password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Origin")
    }
}

impl Config {
    /// The same with the configuration file as it is now; `None` if there was no command line.
    pub fn again(&self) -> Option<Result<Self, ConfigError>> {
        let new = self.origin.as_ref()?.0.resolve();
        // Its place was found at the start, and is taken by itself now.
        Some(new.map(|new| match &self.front {
            None => new,
            Some(front) => Self {
                child: self.child.clone(),
                front: Some(front.clone()),
                ..new
            },
        }))
    }

    /// The configuration file that was named.
    pub fn config_file(&self) -> Option<&Path> {
        let origin = self.origin.as_ref()?;
        origin.0.config_file.as_deref()
    }

    /// The folder with certificates for the proxy that confd keeps.
    pub fn certificates(&self) -> Option<&Path> {
        let (_, folder) = self.front.as_ref()?.tls.as_ref()?;
        Some(folder)
    }

    /// The configuration file that is read, if it exists: the one that was named, or that beside `conf.d/`.
    pub fn settings_file(&self) -> Option<PathBuf> {
        let args = &self.origin.as_ref()?.0;
        let beside = || default_path(&args.confdir_or_default()).ok();
        args.config_file.clone().or_else(beside)
    }

    /// Whether keys come from what the original calls its backend etcd, by name or by default.
    pub fn is_etcd(&self) -> bool {
        let Some(Origin(args)) = &self.origin else {
            return false;
        };
        let file = File::read(args.config_file.as_deref(), &args.confdir_or_default());
        file.and_then(|file| args.is_etcd(&file)).unwrap_or(false)
    }

    /// With what can change while an agent runs.
    pub fn with_settings_of(&self, new: Self) -> Self {
        Self {
            backend: new.backend,
            layers: new.layers,
            defaults: new.defaults,
            said: new.said,
            ..self.clone()
        }
    }
}

impl Args {
    /// Where the configuration file is looked for.
    pub(super) fn confdir_or_default(&self) -> PathBuf {
        let given = self.confdir.clone();
        given.unwrap_or_else(|| CONFDIR_DEFAULT.into())
    }

    /// See [`Config::said`].
    pub(super) fn said(&self, file: &File) -> ContentHash {
        let given = [&self.cacert, &self.cert, &self.key].into_iter().flatten();
        let mut all = file.said().into_bytes();
        for path in given.cloned().chain(file.certificates()) {
            // What cannot be read was told of, or is a password.
            all.extend(std::fs::read(path).unwrap_or_default());
            all.push(0);
        }
        ContentHash::of(&all)
    }
}
