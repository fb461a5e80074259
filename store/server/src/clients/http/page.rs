//! Hands requests below `/ui/` to the embedding program's page. A POST is a computation on its body: it needs the same
//! login as a read, and runs outside the runtime's threads.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Method as Verb, Request, Response, StatusCode};
use http_body_util::{BodyExt as _, LengthLimitError, Limited};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::{gateway, text};
use crate::clients::api::Api;
use crate::clients::auth::Admission;
use crate::clients::body::Body;
use crate::clients::catch_up;
use crate::clients::grpc::method::Method;
use crate::clients::upload::Upload;
use crate::config::{PAGE_BODY_BYTES_MAX, Page};

/// 30 s to wait for a turn and send the body: 2 MB, or 2,000 instances, at 1 Mbit/s take 16 s.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(30);

/// 4 bodies in memory, so that one slow viewer does not hold up the others.
static UPLOADS: Semaphore = Semaphore::const_new(4);
/// One computation at a time leaves the other cores to the store.
static COMPUTATIONS: Semaphore = Semaphore::const_new(1);

pub(super) async fn serve(api: &Arc<Api>, page: Page, request: Request<Upload>) -> Response<Body> {
    let (head, body) = request.into_parts();
    if head.method != Verb::POST {
        return page(&Request::from_parts(head, Bytes::new())).map(Body::from);
    }
    if let Err(status) = catch_up::admit(api, Method::Range, &head.headers).await {
        return gateway::status_response(&status);
    }
    let admission = Admission::check(api, Method::Range, &head.headers, &head.extensions);
    if let Err(refused) = admission.call(api, Method::Range).await {
        return gateway::status_response(&refused.into());
    }
    let upload = async {
        let permit = UPLOADS.acquire().await;
        let body = Limited::new(body, PAGE_BODY_BYTES_MAX).collect().await;
        (permit, body)
    };
    let (upload, body) = match timeout(UPLOAD_TIMEOUT, upload).await {
        Ok((permit, Ok(body))) => (permit, body.to_bytes()),
        Ok((_, Err(cause))) if cause.is::<LengthLimitError>() => {
            let message = format!("The request is larger than {PAGE_BODY_BYTES_MAX} bytes.\n");
            return text(StatusCode::PAYLOAD_TOO_LARGE, message);
        }
        _ => return text(StatusCode::REQUEST_TIMEOUT, "The request is incomplete.\n"),
    };
    // The computation holds the permits, because it continues after its client has left.
    let permits = (upload, COMPUTATIONS.acquire().await);
    let compute = move || {
        let _permits = permits;
        page(&Request::from_parts(head, body))
    };
    match tokio::task::spawn_blocking(compute).await {
        Ok(response) => response.map(Body::from),
        Err(_) => text(StatusCode::INTERNAL_SERVER_ERROR, "Internal Server Error\n"),
    }
}
