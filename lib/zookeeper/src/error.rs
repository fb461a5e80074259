//! The client's errors.
//! Maps ZooKeeper's numeric error codes to them.

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The list of servers or a path is malformed.
    #[error("{0}")]
    Invalid(String),
    /// No server accepted a session; the last cause.
    #[error("no server answers: {0}")]
    Unreachable(String),
    /// The connection was lost before the response arrived. The request may have been applied.
    #[error("the connection to the server was lost")]
    ConnectionLoss,
    /// The session has ended, and its ephemeral nodes with it.
    #[error("the session has expired")]
    SessionExpired,
    #[error("another connection uses the session")]
    SessionMoved,
    /// The servers refuse the user or the password.
    #[error("authentication failed")]
    AuthFailed,
    /// The node or its parent does not exist.
    #[error("the node does not exist")]
    NoNode,
    /// The node's access list forbids the call.
    #[error("not authorized")]
    NoAuth,
    /// The node has changed.
    #[error("the node's version does not match")]
    BadVersion,
    #[error("the node exists already")]
    NodeExists,
    #[error("the node has children")]
    NotEmpty,
    /// The server is too old for the call.
    #[error("the server does not support this request")]
    Unimplemented,
    /// Any other server error code.
    #[error("the server reports error {0}")]
    Server(i32),
    #[error("malformed response from the server")]
    Malformed,
}

impl Error {
    /// Converts an error code; `None` for 0, which is success.
    pub(crate) fn from_code(code: i32) -> Option<Self> {
        Some(match code {
            0 => return None,
            -4 => Self::ConnectionLoss,
            -6 => Self::Unimplemented,
            -101 => Self::NoNode,
            -102 => Self::NoAuth,
            -103 => Self::BadVersion,
            -110 => Self::NodeExists,
            -111 => Self::NotEmpty,
            -112 => Self::SessionExpired,
            -115 | -124 => Self::AuthFailed,
            -118 => Self::SessionMoved,
            other => Self::Server(other),
        })
    }

    /// Whether this error ends the session.
    #[must_use]
    pub fn ends_session(&self) -> bool {
        matches!(
            self,
            Self::SessionExpired | Self::SessionMoved | Self::AuthFailed
        )
    }
}
