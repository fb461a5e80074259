//! Configuration errors,
//! each with a hint on how to fix it.

use std::path::PathBuf;

use catalog::layout::LayoutError;
use store_client::access::AccessError;
use store_client::endpoint::EndpointError;

use super::file::NAMES;

#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    #[error(transparent)]
    Access(#[from] AccessError),
    #[error("option layout: {0}")]
    Layout(#[from] LayoutError),
    #[error("option {name}: {text:?} is not {expected}")]
    Value {
        name: &'static str,
        text: String,
        /// Completes the sentence "… is not".
        expected: &'static str,
    },
    #[error("option filter: {text:?}: {reason}")]
    Filter { text: String, reason: String },
    #[error("option tags: {text:?}: {reason}")]
    Tag { text: String, reason: String },
    #[error("option layout-template: {text:?}: {reason}")]
    Template { text: String, reason: String },
    #[error("read {path}: {source}", path = path.display())]
    Read {
        path: PathBuf,
        source: std::io::Error,
    },
    #[error("{path}:{line}: unknown option {name:?}", path = path.display())]
    Unknown {
        path: PathBuf,
        /// Line, counted from 1.
        line: usize,
        name: String,
        /// The option that was probably meant.
        suggestion: Option<&'static str>,
    },
    /// The file is not valid YAML, or a value has the wrong type.
    #[error("read configuration {path}: {source}", path = path.display())]
    File {
        path: PathBuf,
        source: Box<serde_yaml::Error>,
        /// A character that may be the cause.
        lookalike: Option<String>,
    },
}

impl ConfigError {
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Endpoint(error) => error.hint(),
            Self::Access(error) => error.hint(),
            Self::Layout(_) => Some(
                "example with all layouts: --layout native,registrator=/compat,skydns=cluster.local,grpc,traefik"
                    .to_owned(),
            ),
            Self::Value { name, .. } => Some(format!(
                "correct --{name} or its entry in the --config file; --help lists the valid values"
            )),
            Self::Filter { .. } => Some(
                "names: labels, image, name, networks, compose, swarm, env, node; such as \
                 'compose.project == \"shop\" and not labels.internal'"
                    .to_owned(),
            ),
            Self::Tag { .. } => Some(
                "names: labels, image, name, networks, compose, swarm, env, node; such as '{{ node }}'"
                    .to_owned(),
            ),
            Self::Template { .. } => Some(
                "write it as '/mine/{{ name }}/{{ instance }} = {{ address }}:{{ port }}'".to_owned(),
            ),
            // An encoding error already includes its remedy.
            Self::Read { source, .. } if source.kind() == std::io::ErrorKind::InvalidData => None,
            Self::Read { .. } => Some("check the path and that this user may read it".to_owned()),
            Self::Unknown {
                suggestion: Some(name), ..
            } => Some(format!("did you mean {name}?")),
            Self::File {
                lookalike: Some(hint),
                ..
            } => Some(hint.clone()),
            Self::Unknown { .. } | Self::File { .. } => {
                Some(format!("known options: {}", NAMES.join(", ")))
            }
        }
    }
}
