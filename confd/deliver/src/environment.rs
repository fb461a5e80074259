//! The variables that the `--exec` service gets from the files of `--env-from` and `--exec-env`.
//! A running process cannot receive new ones, so the supervisor compares those of its start with the files at each change.

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;

use confd_decide::child::Settings;
use confd_decide::env_from;
use syntax::dotenv::{self, Dialect};

/// Later files override earlier ones.
#[derive(Debug, Clone)]
pub(crate) struct Files(Vec<(PathBuf, Dialect)>);

/// The content of the files at one moment.
pub(crate) struct Environment {
    files: Files,
    pub(crate) variables: BTreeMap<String, String>,
}

impl Files {
    pub(crate) fn of(settings: &Settings) -> Self {
        let files = [
            (&settings.env_from_file, env_from::DIALECT),
            (&settings.env_file, Dialect::Literal),
        ];
        let given = files
            .into_iter()
            .filter_map(|(path, dialect)| Some((path.clone()?, dialect)));
        Self(given.collect())
    }

    pub(crate) fn read(&self) -> io::Result<Environment> {
        let mut variables = BTreeMap::new();
        for (path, dialect) in &self.0 {
            let with_path = |cause: &dyn std::fmt::Display| format!("{}: {cause}", path.display());
            let text = agent::input::read_text(path)
                .map_err(|error| io::Error::new(error.kind(), with_path(&error)))?;
            for entry in dotenv::entries(&text, *dialect) {
                let entry = entry.map_err(|error| {
                    io::Error::new(io::ErrorKind::InvalidData, with_path(&error))
                })?;
                variables.insert(entry.name.to_owned(), entry.value.unwrap_or_default());
            }
        }
        let files = self.clone();
        Ok(Environment { files, variables })
    }
}

impl Environment {
    /// Whether the files are valid, and have other variables now.
    pub(crate) fn is_outdated(&self) -> bool {
        (self.files.read()).is_ok_and(|newest| newest.variables != self.variables)
    }
}

impl std::fmt::Debug for Environment {
    /// Never prints a value.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.files.fmt(f)
    }
}
