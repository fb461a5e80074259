//! HTTP/1 requests to a member's client port, with one connection per request.
//! Used by the v2 client, `muster ui` and `check datascale`.

use bytes::Bytes;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::HOST;
use hyper::{Request, Response};

use crate::connect::target;
use crate::failure::Failure;
use crate::flags::Globals;

/// Sends a request whose URI is only a path. Returns before the response body is read.
pub async fn send(
    endpoint: &str,
    mut request: Request<Full<Bytes>>,
    globals: &Globals,
) -> Result<Response<Incoming>, Failure> {
    let (target, options) = target(endpoint, globals)?;
    let failed = |cause: &dyn std::fmt::Display| Failure::error(format!("{endpoint}: {cause}"));
    let host = target.authority().parse();
    request
        .headers_mut()
        .insert(HOST, host.map_err(|cause| failed(&cause))?);
    let stream = target
        .open(&options)
        .await
        .map_err(|cause| failed(&cause))?;
    http_client::send_once(stream, request)
        .await
        .map_err(|cause| failed(&cause))
}
