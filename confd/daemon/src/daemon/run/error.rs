//! Why the agent cannot start.

use std::net::SocketAddr;

use crate::settings::confdir;

/// An error that prevents the start. The agent retries on all other errors.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("listen on {address}")]
    Listen {
        address: SocketAddr,
        #[source]
        source: std::io::Error,
    },
    #[error("start the agent's thread")]
    Thread {
        #[source]
        source: std::io::Error,
    },
    #[error("keep the variables of --env-from in {}", path.display())]
    Variables {
        path: std::path::PathBuf,
        #[source]
        source: std::io::Error,
    },
    /// The configuration directory cannot be read.
    #[error(transparent)]
    Confdir(#[from] confdir::ConfdirError),
}

impl StartError {
    /// `listen_flag` sets the address of the status server.
    pub fn hint(&self, listen_flag: &str) -> Option<String> {
        match self {
            Self::Listen { source, .. } if source.kind() == std::io::ErrorKind::AddrInUse => Some(
                format!("the port is in use; choose another with {listen_flag}"),
            ),
            Self::Listen { .. } => Some("use an address of this host".to_owned()),
            Self::Thread { .. } => Some("raise the limit on threads and open files".to_owned()),
            Self::Variables { .. } => Some("choose a writable folder with --state-dir".to_owned()),
            Self::Confdir(error) => error.hint(),
        }
    }
}
