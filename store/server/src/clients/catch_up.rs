//! Holds back the requests of clients until the member has caught up once. Before that, its keys and its users are
//! incomplete, so this runs ahead of authentication. Requests for the member's own health and status pass.

use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;
use tokio::time::timeout;
use tonic::Status;

use crate::clients::api::Api;
use crate::clients::grpc::errors::ApiError;
use crate::clients::grpc::metadata;
use crate::clients::grpc::method::Method;
use crate::replica::handle::{Consistency, Failure};

/// The default request timeout. A client then gets an error that sends it to another member.
const WAIT_MAX: Duration = Duration::from_secs(7);

/// Waits until the member has caught up.
pub(crate) async fn wait(api: &Api) -> Result<(), Failure> {
    if api.handle.has_caught_up() {
        return Ok(());
    }
    let caught_up = timeout(WAIT_MAX, api.handle.counters().caught_up.wait());
    match api.closing.run_until_cancelled(caught_up).await {
        Some(Ok(_)) => Ok(()),
        Some(Err(_)) => Err(Failure::TimedOut),
        None => Err(Failure::Stopped),
    }
}

/// Waits until the member can serve the method. A call that requires a leader fails at once without one.
pub(crate) async fn admit(
    api: &Arc<Api>,
    method: Method,
    headers: &HeaderMap,
) -> Result<(), Status> {
    match method {
        Method::Status | Method::HealthCheck | Method::HealthWatch => return Ok(()),
        // An operator needs the list to see whom the member is waiting for.
        Method::MemberList if knows_members(api).await => return Ok(()),
        _ => {}
    }
    metadata::precondition(headers)?.check(api).await?;
    Ok(wait(api).await.map_err(ApiError::from)?)
}

/// False for an added member until it has received a snapshot.
async fn knows_members(api: &Api) -> bool {
    let members = api.handle.members(Consistency::Serializable).await;
    members.is_ok_and(|members| !members.body.is_empty())
}
