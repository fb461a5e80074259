//! Error responses with the status, headers and wording of Boulder, Let's Encrypt's server. Each names its source file.

use serde_json::json;

/// The status line's end with any headers, and the body.
pub(super) type Answer = (String, String);

/// `web/send_error.go`.
fn problem(status: u16, kind: &str, detail: &str) -> Answer {
    let body = json!({"type": format!("urn:ietf:params:acme:error:{kind}"), "detail": detail, "status": status});
    (
        format!("{status} Error\r\nContent-Type: application/problem+json"),
        body.to_string(),
    )
}

/// `probs/probs.go`: the type is that of a bad request.
pub(super) fn not_found(detail: &str) -> Answer {
    problem(404, "malformed", detail)
}

/// `wfe2/wfe.go`.
pub(super) fn not_ready() -> Answer {
    problem(
        403,
        "orderNotReady",
        "Order's status (\"pending\") is not acceptable for finalization",
    )
}

/// `wfe2/verify.go`.
pub(super) fn no_account() -> Answer {
    let detail = "Unable to validate JWS :: Account \"https://ca.test/acme/acct/1\" not found";
    problem(400, "accountDoesNotExist", detail)
}

/// `ratelimits/limiter.go` and `errors/errors.go`.
pub(super) fn limit(what: &str, seconds: u32) -> Answer {
    let detail = format!(
        "too many {what} in the last 168h0m0s, retry after 2026-01-02 03:04:05 UTC: see https://letsencrypt.org/docs/rate-limits/"
    );
    let (head, body) = problem(429, "rateLimited", &detail);
    (format!("{head}\r\nRetry-After: {seconds}"), body)
}

/// `wfe2/wfe.go`: a limit without `Retry-After`. Returns the link too.
pub(super) fn paused(name: &str) -> (Answer, String) {
    let link = format!(
        "https://portal.ca.test/sfe/v1/unpause?jwt={}.end",
        "eyJh".repeat(80)
    );
    let detail = format!(
        "Your account is temporarily prevented from requesting certificates for {name} and possibly others. Please visit: {link}"
    );
    (problem(429, "rateLimited", &detail), link)
}
