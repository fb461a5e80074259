//! Checks whether a web page in a browser can use a member. It sends the two requests that such a page can make: one
//! from another origin, and one for a host name of its own that resolves to the member (DNS rebinding).

use http::header::{ACCEPT_LANGUAGE, HOST, ORIGIN};
use http_body_util::Full;
use store_ctl::connect::{self, to_endpoints, with_timeout};
use store_ctl::flags::Globals;
use store_proto::etcdserverpb::AuthStatusRequest;
use store_proto::etcdserverpb::auth_client::AuthClient;
use verdict::Finding;

const CHECK: &str = "browsers";
/// A name that cannot exist (RFC 6761 6.4).
const FOREIGN: &str = "doctor.invalid";

/// Returns a warning if a member without users and TLS accepts such a request.
pub(super) async fn check(endpoint: &str, globals: &Globals) -> Option<Finding> {
    let address = endpoint.strip_prefix("http://")?.trim_end_matches('/');
    let mut client = AuthClient::new(to_endpoints(&[endpoint.to_owned()], globals).await.ok()?);
    let status = with_timeout(globals, client.auth_status(AuthStatusRequest {})).await;
    if status.ok()?.enabled {
        return None;
    }
    let mut missing = Vec::new();
    if accepts(endpoint, address, Some(FOREIGN), globals).await {
        missing.push("--cors to the origins that may call it");
    }
    if accepts(endpoint, FOREIGN, None, globals).await {
        missing.push("--host-whitelist to its own names and addresses");
    }
    (!missing.is_empty()).then(|| {
        let detail = format!(
            "any web page in a browser that reaches {endpoint} can read and write all keys"
        );
        Finding::warning(
            CHECK,
            detail,
            format!("set {}, or enable authentication", missing.join(" and ")),
        )
        .about(CHECK, endpoint)
    })
}

async fn accepts(endpoint: &str, host: &str, origin: Option<&str>, globals: &Globals) -> bool {
    let send = async {
        let request = http::Request::post("/v3/maintenance/status").header(HOST, host);
        let mut request = request.header(ACCEPT_LANGUAGE, "en");
        if let Some(origin) = origin {
            request = request.header(ORIGIN, format!("http://{origin}"));
        }
        let stream = connect::stream(endpoint, globals, false).await.ok()?;
        http_client::send_once(stream, request.body(Full::from("{}")).ok()?)
            .await
            .ok()
    };
    // Safe to cancel: it only reads.
    let response = tokio::time::timeout(globals.command_timeout, send).await;
    response
        .ok()
        .flatten()
        .is_some_and(|response| response.status().is_success())
}
