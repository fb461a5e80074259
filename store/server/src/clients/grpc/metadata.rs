//! The gRPC request metadata that etcd's server interprets:
//! `hasleader` and `client-api-version`.

use std::sync::Arc;

use http::HeaderMap;
use tonic::Status;

use super::errors::{self, ApiError};
use crate::clients::api::Api;

/// Requests an error if the member has no leader.
const REQUIRE_LEADER: &str = "hasleader";
/// Version of the client; only its form is checked.
const CLIENT_API_VERSION: &str = "client-api-version";

/// A condition that must hold before the request is served.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Precondition {
    None,
    Leader,
}

/// Parses the metadata. Fails with `invalid client api version` if the version is not UTF-8.
pub(crate) fn precondition(headers: &HeaderMap) -> Result<Precondition, Status> {
    if let Some(version) = headers.get(CLIENT_API_VERSION)
        && std::str::from_utf8(version.as_bytes()).is_err()
    {
        return Err(ApiError::InvalidClientApiVersion.into());
    }
    match headers.get(REQUIRE_LEADER) {
        Some(value) if value == "true" => Ok(Precondition::Leader),
        _ => Ok(Precondition::None),
    }
}

impl Precondition {
    /// Fails with `no leader` if a leader is required and the member has none.
    pub(crate) async fn check(self, api: &Arc<Api>) -> Result<(), Status> {
        match self {
            Self::None => Ok(()),
            Self::Leader if api.handle.counters().leader.get() != 0 => Ok(()),
            // Boxed so that this rare path does not enlarge the future of every call.
            Self::Leader => Box::pin(leader(Arc::clone(api))).await,
        }
    }
}

async fn leader(api: Arc<Api>) -> Result<(), Status> {
    let status = api.handle.status().await.map_err(errors::status)?;
    if status.body.leader == 0 {
        return Err(ApiError::NoLeader.into());
    }
    Ok(())
}
