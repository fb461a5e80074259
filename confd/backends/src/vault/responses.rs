//! [pure] Interprets Vault's responses (<https://developer.hashicorp.com/vault/api-docs>, "HTTP status codes"). A 404
//! can mean an empty path or a hidden one, so an empty result must be confirmed by the token's capabilities
//! (<https://developer.hashicorp.com/vault/api-docs/system/capabilities-self>).

use http_client::Response;
use serde_json::Value;

use crate::error::{Reason, SourceError};

/// Each of Vault's successful responses to confd's requests has one of these.
const RESULT_FIELDS: [&str; 4] = ["data", "auth", "lease_duration", "capabilities"];

/// Returns the JSON body, or `None` if nothing is stored at the path.
pub(super) fn parse_response(
    response: &Response,
    name: &str,
    path: &str,
) -> Result<Option<Value>, SourceError> {
    let json = serde_json::from_slice::<Value>(&response.body).ok();
    let fault = json
        .as_ref()
        .and_then(|json| json.pointer("/errors/0")?.as_str());
    let message = || {
        let text = fault.map_or_else(|| response.excerpt(), str::to_owned);
        format!(
            "Vault at {name}: {path}: status {}: {text}",
            response.status
        )
    };
    let invalid = || {
        let hint = "is there another service or a proxy at this address?";
        SourceError::hinted(message(), hint).with_reason(Reason::Invalid)
    };
    let busy = |hint: Option<&str>| SourceError {
        hint: hint.map(str::to_owned),
        retry_after: http_client::retry_after(&response.headers),
        ..SourceError::new(message()).with_reason(Reason::Busy)
    };
    // A proxy may answer with JSON too, but not with Vault's fields.
    let has = |field: &str| json.as_ref().is_some_and(|json| json.get(field).is_some());
    let has_no_errors = json
        .as_ref()
        .is_some_and(|json| json["errors"].as_array().is_some_and(Vec::is_empty));
    match response.status {
        204 => Ok(None),
        // An error means that the mount is missing.
        404 if fault.is_some() => Err(SourceError::hinted(
            message(),
            "no secrets engine is mounted there; the last known keys stay in use",
        )
        .with_reason(Reason::Refused)),
        // For a missing secret, Vault's 404 lists no errors; a deleted KV 2 secret comes with metadata.
        404 if has_no_errors || has("data") => Ok(None),
        // The path does not support this operation, so it stores nothing.
        405 if fault.is_some() => Ok(None),
        200 if RESULT_FIELDS.into_iter().any(has) => Ok(json.clone()),
        // Wrong credentials at a login.
        400 if fault.is_some() && path.starts_with("auth/") && path.contains("/login") => {
            Err(SourceError::new(message()).with_reason(Reason::Refused))
        }
        401 | 403 => Err(SourceError::hinted(
            message(),
            "the token has expired, or its policy lacks read and list on this path",
        )
        .with_reason(Reason::Refused)),
        503 => Err(busy(Some(
            "if the server is sealed, run vault operator unseal",
        ))),
        // Replication lag, a rate limit, or a server error.
        412 | 429 | 472 | 473 | 500..=599 => Err(busy(None)),
        _ => Err(invalid()),
    }
}

/// Whether a `sys/capabilities-self` response allows listing.
pub(super) fn may_list(response: &Value) -> bool {
    let capabilities = response
        .get("capabilities")
        .or_else(|| response.pointer("/data/capabilities"));
    let capabilities = capabilities.and_then(Value::as_array).into_iter().flatten();
    capabilities
        .filter_map(Value::as_str)
        .any(|capabilities| matches!(capabilities, "list" | "root"))
}

/// The origin of the active server that a standby redirects to
/// (<https://developer.hashicorp.com/vault/docs/concepts/ha>, "Client redirection"). A redirect from HTTPS to HTTP is
/// not followed, because it would expose the token.
pub(super) fn redirect(response: &Response, is_secure: bool) -> Option<String> {
    let location = response
        .header("location")
        .filter(|_| matches!(response.status, 307 | 308))?;
    let url: hyper::Uri = location.parse().ok()?;
    let (scheme, host) = (url.scheme_str()?, url.authority()?);
    let is_allowed = scheme == "https" || (scheme == "http" && !is_secure);
    is_allowed.then(|| format!("{scheme}://{host}"))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use hyper::header::HeaderMap;
    use serde_json::json;

    use super::*;

    fn answer(status: u16, header: Option<(&'static str, &str)>, body: &str) -> Response {
        let mut headers = HeaderMap::new();
        if let Some((name, value)) = header {
            headers.insert(name, value.parse().unwrap());
        }
        Response {
            status,
            headers,
            body: Bytes::from(body.to_owned()),
        }
    }

    /// The bodies are from Vault's documentation.
    #[test]
    fn only_a_genuine_vault_response_means_that_a_secret_is_absent() {
        let deleted =
            r#"{"data":{"data":null,"metadata":{"deletion_time":"2024-01-01T00:00:00Z"}}}"#;
        for (status, body, what) in [
            (200, r#"{"data":{}}"#, Ok(true)),
            (204, "", Ok(false)),
            (404, r#"{"errors":[]}"#, Ok(false)),
            (404, deleted, Ok(false)),
            (
                404,
                r#"{"errors":["no handler for route \"kv/a\""]}"#,
                Err(Reason::Refused),
            ),
            (404, "<html>Not found</html>", Err(Reason::Invalid)),
            (404, r#"{"message":"no route"}"#, Err(Reason::Invalid)),
            (405, r#"{"kind":"Status","code":405}"#, Err(Reason::Invalid)),
            (200, r#"{"status":"ok"}"#, Err(Reason::Invalid)),
            (200, "<html>Log in</html>", Err(Reason::Invalid)),
            (200, r#"{"data":{"#, Err(Reason::Invalid)),
            (
                400,
                r#"{"errors":["missing client token"]}"#,
                Err(Reason::Invalid),
            ),
            (
                403,
                r#"{"errors":["permission denied"]}"#,
                Err(Reason::Refused),
            ),
            (
                405,
                r#"{"errors":["1 error occurred:\n\t* unsupported operation\n\n"]}"#,
                Ok(false),
            ),
            (
                412,
                r#"{"errors":["required index state not present"]}"#,
                Err(Reason::Busy),
            ),
            (
                429,
                r#"{"errors":["request path \"kv/a\": rate limit quota exceeded"]}"#,
                Err(Reason::Busy),
            ),
            (500, r#"{"errors":["internal error"]}"#, Err(Reason::Busy)),
            (503, r#"{"errors":["Vault is sealed"]}"#, Err(Reason::Busy)),
        ] {
            let judged = parse_response(&answer(status, None, body), "v", "kv/a");
            let judged = judged
                .map(|value| value.is_some())
                .map_err(|fault| fault.reason);
            assert_eq!(judged, what, "{status} {body}");
        }
        let limited = answer(429, Some(("retry-after", "3")), "");
        assert!(
            parse_response(&limited, "v", "p")
                .unwrap_err()
                .retry_after
                .is_some()
        );
    }

    #[test]
    fn rights_on_a_path() {
        for (answer, may) in [
            (
                json!({"capabilities": ["list", "read"], "kv/a/": ["list", "read"]}),
                true,
            ),
            (json!({"data": {"capabilities": ["root"]}}), true),
            (json!({"capabilities": ["read"]}), false),
            (json!({"capabilities": ["deny"]}), false),
            (json!({}), false),
        ] {
            assert_eq!(may_list(&answer), may, "{answer}");
        }
    }

    #[test]
    fn a_standby_names_the_active_server() {
        for (status, place, is_secure, target) in [
            (
                307,
                "http://10.0.0.2:8200/v1/kv/a",
                false,
                Some("http://10.0.0.2:8200"),
            ),
            (307, "https://active/v1/kv/a", true, Some("https://active")),
            (307, "http://active/v1/kv/a", true, None),
            (302, "http://active/login", false, None),
            (307, "/v1/kv/a", false, None),
        ] {
            let answer = answer(status, Some(("location", place)), "");
            assert_eq!(redirect(&answer, is_secure).as_deref(), target, "{place}");
        }
    }
}
