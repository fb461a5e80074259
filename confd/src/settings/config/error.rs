//! Why a configuration cannot be used, and what to do about it.

use std::path::PathBuf;

use store_client::endpoint::EndpointError;

/// A configuration that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A file cannot be read.
    #[error("read {}", path.display())]
    Unreadable {
        /// The file.
        path: PathBuf,
        /// The cause.
        #[source]
        source: std::io::Error,
    },
    /// The configuration file is wrong.
    #[error("configuration {place}: {message}")]
    File {
        /// File and line.
        place: String,
        /// The message.
        message: String,
        /// A hint for the user.
        hint: Option<String>,
    },
    /// A value is wrong.
    #[error("{option} {value:?} {problem}")]
    Value {
        /// Name of the option.
        option: &'static str,
        /// The rejected value.
        value: String,
        /// What is wrong with it.
        problem: &'static str,
    },
    /// A backend cannot be used like this.
    #[error("backend {backend}: {message}")]
    Backend {
        /// Its name.
        backend: String,
        /// The message.
        message: String,
        /// A hint for the user.
        hint: Option<String>,
    },
    /// A store member is misspelt.
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
}

impl ConfigError {
    /// What to do about it.
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Unreadable { .. } => None,
            Self::File { hint, .. } | Self::Backend { hint, .. } => hint.clone(),
            Self::Value {
                option:
                    "--interval"
                    | "--startup-timeout"
                    | "--quiet-min"
                    | "--quiet-max"
                    | "--splay"
                    | "--stale-max"
                    | "--check-cmd-timeout"
                    | "--reload-cmd-timeout",
                ..
            } => Some("write a time like \"10m\" or \"30s\"".to_owned()),
            Self::Value {
                option: "--listen", ..
            } => Some("write it like 127.0.0.1:9190, or :9190 for all addresses".to_owned()),
            Self::Value {
                option: "--prefix-rule",
                ..
            } => Some("replace or join".to_owned()),
            Self::Value {
                option: "--failure-mode",
                ..
            } => Some("best-effort or fail-fast".to_owned()),
            Self::Value {
                option: "--log-format",
                ..
            } => Some("text or json".to_owned()),
            Self::Value {
                option: "--file", ..
            } => Some(
                "name the files or directories with --file, or as `file` in confd.toml".to_owned(),
            ),
            Self::Value { .. } => None,
            Self::Endpoint(error) => error.hint(),
        }
    }
}
