//! The gRPC health checking protocol.
//! The service `""` stands for the whole server. The program that embeds the store may name one more.

use std::sync::Arc;

use futures::{Stream, StreamExt as _};
use store_proto::health::{HealthCheckRequest, HealthCheckResponse, health_check_response};
use tonic::Status;

use self::health_check_response::ServingStatus;
use super::errors::ApiError;
use crate::clients::api::Api;

/// Status of the named service while the server is running.
fn serving(api: &Api, service: &str) -> ServingStatus {
    match service.is_empty() || api.health_service == Some(service) {
        true if api.handle.has_caught_up() => ServingStatus::Serving,
        true => ServingStatus::NotServing,
        false => ServingStatus::ServiceUnknown,
    }
}

fn response(status: ServingStatus) -> HealthCheckResponse {
    HealthCheckResponse {
        status: status.into(),
    }
}

pub(crate) async fn check(
    api: Arc<Api>,
    request: HealthCheckRequest,
) -> Result<HealthCheckResponse, Status> {
    match serving(&api, &request.service) {
        ServingStatus::ServiceUnknown => Err(Status::not_found("unknown service")),
        status => Ok(response(status)),
    }
}

/// Sends the current status, `SERVING` when the member has caught up, and `NOT_SERVING` at shutdown.
pub(crate) async fn watch(
    api: Arc<Api>,
    request: HealthCheckRequest,
) -> Result<impl Stream<Item = Result<HealthCheckResponse, Status>> + Send, Status> {
    let now = serving(&api, &request.service);
    let closing = api.closing.clone().cancelled_owned();
    let catching_up = futures::stream::iter((now == ServingStatus::NotServing).then_some(api));
    let caught_up = catching_up.filter_map(async |api| {
        let caught_up = api.handle.counters().caught_up.wait();
        api.closing.run_until_cancelled(caught_up).await?;
        Some(Ok(response(ServingStatus::Serving)))
    });
    let end = futures::stream::once(async move {
        closing.await;
        Ok(response(ServingStatus::NotServing))
    });
    let status = futures::stream::once(async { Err(ApiError::Stopped.into()) });
    let first = futures::stream::iter([Ok(response(now))]);
    Ok(first.chain(caught_up).chain(end).chain(status))
}
