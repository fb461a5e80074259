//! Configuration errors and their hints.

use std::path::PathBuf;

use store_client::access::AccessError;
use store_client::endpoint::EndpointError;

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error("read {}", path.display())]
    Unreadable {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// The configuration file is invalid.
    #[error("configuration {location}: {message}")]
    File {
        /// File and line.
        location: String,
        message: String,
        hint: Option<String>,
    },
    /// An option has an invalid value.
    #[error("{option} {value:?} {problem}")]
    Value {
        option: &'static str,
        /// The rejected value.
        value: String,
        problem: &'static str,
    },
    #[error("--onetime does not start the program of --exec")]
    ExecWithOnetime,
    /// The settings of a backend are invalid.
    #[error("backend {backend}: {message}")]
    Backend {
        backend: String,
        message: String,
        hint: Option<String>,
    },
    /// A store endpoint is malformed.
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error(transparent)]
    SealingKey(#[from] certs::sealing::KeyFileError),
}

impl ConfigError {
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Unreadable { .. } => None,
            Self::ExecWithOnetime => Some(
                "remove one of them; to render once and then run it, write `muster confd --onetime && exec PROGRAM`".to_owned(),
            ),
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
            } => Some("write a duration like \"10m\" or \"30s\"".to_owned()),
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
            Self::Access(error) => error.hint(),
            Self::SealingKey(error) => Some(error.hint().to_owned()),
        }
    }
}
