//! Sends one request to an engine, for `muster doctor`, which has none of the agent's settings.

use std::io::ErrorKind;
use std::time::Duration;

use bollard::errors::Error;
use bytes::Bytes;

use crate::client::{Client, within};
use crate::errors;

/// 3 s: an engine normally responds within milliseconds.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug, thiserror::Error)]
pub enum QueryError {
    /// The socket is missing, closed or not accessible.
    #[error("{reason}")]
    Connect { kind: ErrorKind, reason: String },
    #[error("status {0}")]
    Status(u16),
    #[error("{0}")]
    NoResponse(String),
}

/// Returns the body of the response to a GET. `host` is the engine's URL. The body is not parsed, because the doctor also reports
/// on a server whose response `bollard` rejects.
pub async fn query(host: &str, path: &str) -> Result<Bytes, QueryError> {
    let client = Client::open(host, None, None).map_err(QueryError::NoResponse)?;
    let response = within(QUERY_TIMEOUT, client.get(path)).await;
    response.map_err(|error| {
        let reason = errors::reason(&error);
        match (&error, errors::connect_error(&error)) {
            (Error::DockerResponseServerError { status_code, .. }, _) => {
                QueryError::Status(*status_code)
            }
            (_, Some(kind)) => QueryError::Connect { kind, reason },
            _ => QueryError::NoResponse(reason),
        }
    })
}
