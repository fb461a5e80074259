//! [pure] Interprets Consul KV responses. A listing omits keys that the token may not read, and is a 404 if it omits
//! all. Consul reports this only since 1.11, and not to anonymous clients
//! (<https://developer.hashicorp.com/consul/api-docs/kv>,
//! <https://developer.hashicorp.com/consul/api-docs/features/filtering>). So read access is probed separately: without
//! it a `check-index` transaction is denied, whether or not the key exists
//! (<https://developer.hashicorp.com/consul/api-docs/txn>).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http_client::Response;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::diff::Keys;
use crate::error::{Reason, SourceError};

/// The keys under a prefix at one index.
#[derive(Debug, Clone)]
pub(super) struct Listing {
    /// Never 0, because a query with index 0 does not block.
    pub(super) index: u64,
    pub(super) keys: Keys,
    /// The server reported that ACLs filtered the result.
    pub(super) is_filtered: bool,
}

/// One entry of a KV response.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct KvPair {
    key: String,
    /// Base64; `None` for an empty value.
    value: Option<String>,
}

/// Parses the status and headers of a listing into `(index, is_filtered, has_keys)`.
fn parse_head(response: &Response, name: &str) -> Result<(u64, bool, bool), SourceError> {
    let index = response.header("x-consul-index");
    let index = index.and_then(|index| index.parse::<u64>().ok());
    let exists = match (response.status, index) {
        (200, Some(_)) => true,
        (404, Some(_)) => false,
        // A response without an index is not from Consul, which sets one on every such endpoint
        // (https://developer.hashicorp.com/consul/api-docs/features/blocking).
        (200 | 404, None) => {
            let problem = format!(
                "status {} without an X-Consul-Index header: {}",
                response.status,
                response.excerpt()
            );
            return Err(invalid(name, &problem));
        }
        _ => return Err(response_error(response, name)),
    };
    let filtered = response.header("x-consul-results-filtered-by-acls");
    Ok((
        index.unwrap_or_default().max(1),
        filtered == Some("true"),
        exists,
    ))
}

fn invalid(name: &str, reason: &str) -> SourceError {
    let error = SourceError::hinted(
        format!("Consul at {name}: {reason}"),
        "is there another service or a proxy at this address?",
    );
    error.with_reason(Reason::Invalid)
}

/// Converts an error response.
fn response_error(response: &Response, name: &str) -> SourceError {
    let message = format!(
        "Consul at {name}: status {}: {}",
        response.status,
        response.excerpt()
    );
    match response.status {
        401 | 403 => SourceError::hinted(
            message,
            "set a token that may list these keys with --auth-token or CONSUL_HTTP_TOKEN",
        )
        .with_reason(Reason::Refused),
        // A rate or connection limit, no leader, or a proxy without an upstream
        // (https://developer.hashicorp.com/consul/docs/agent/limits).
        429 | 500..=599 => SourceError {
            retry_after: http_client::retry_after(&response.headers),
            ..SourceError::new(message).with_reason(Reason::Busy)
        },
        _ => SourceError::new(message).with_reason(Reason::Invalid),
    }
}

pub(super) fn parse_listing(response: &Response, name: &str) -> Result<Listing, SourceError> {
    let (index, is_filtered, exists) = parse_head(response, name)?;
    let visible: Vec<KvPair> = match exists {
        true => serde_json::from_slice(&response.body)
            .map_err(|error| invalid(name, &format!("invalid response: {error}")))?,
        false => Vec::new(),
    };
    let mut keys = Keys::new();
    for KvPair { key, value } in visible {
        let value = STANDARD
            .decode(value.unwrap_or_default())
            .map_err(|error| invalid(name, &format!("the value of {key}: {error}")))?;
        let path = format!("/{}", key.trim_matches('/'));
        keys.insert(Bytes::from(path), Bytes::from(value));
    }
    Ok(Listing {
        index,
        keys,
        is_filtered,
    })
}

/// Returns the index of a keys-only listing and whether ACLs filtered it.
pub(super) fn names(response: &Response, name: &str) -> Result<(u64, bool), SourceError> {
    parse_head(response, name).map(|(index, is_filtered, _)| (index, is_filtered))
}

/// The body of a transaction that probes read access to `key`.
pub(super) fn read_probe(key: &str) -> Value {
    json!([{"KV": {"Verb": "check-index", "Key": key, "Index": 1}}])
}

/// Interprets the probe's response. Only success or an index error proves read access.
pub(super) fn may_read(response: &Response, name: &str) -> Result<bool, SourceError> {
    match response.status {
        200 => Ok(true),
        409 => {
            let body: Value = serde_json::from_slice(&response.body)
                .map_err(|error| invalid(name, &format!("invalid response: {error}")))?;
            let problem = body.pointer("/Errors/0/What").and_then(Value::as_str);
            // A denial may quote the key, so only the beginning counts.
            let starts = ["failed to check index", "failed index check"];
            Ok(
                problem
                    .is_some_and(|problem| starts.iter().any(|start| problem.starts_with(start))),
            )
        }
        401 | 403 => Ok(false),
        _ => Err(response_error(response, name)),
    }
}

#[cfg(test)]
mod tests {
    use hyper::header::{HeaderMap, HeaderName, HeaderValue};

    use super::*;

    fn response(status: u16, headers: &[(&'static str, &str)], body: &str) -> Response {
        let pair = |(name, value): &(&'static str, &str)| {
            (
                HeaderName::from_static(name),
                HeaderValue::from_str(value).unwrap(),
            )
        };
        Response {
            status,
            headers: headers.iter().map(pair).collect::<HeaderMap>(),
            body: Bytes::from(body.to_owned()),
        }
    }

    #[test]
    fn responses_parse_into_keys_and_an_index() {
        let body = r#"[{"Key":"app/name","Value":"eA=="},{"Key":"app/folder/","Value":null}]"#;
        let known = parse_listing(&response(200, &[("x-consul-index", "7")], body), "c").unwrap();
        assert_eq!((known.index, known.is_filtered), (7, false));
        let shown: Vec<_> = known
            .keys
            .iter()
            .map(|(key, value)| (key.as_ref(), value.as_ref()))
            .collect();
        assert_eq!(
            shown,
            [
                (&b"/app/folder"[..], &b""[..]),
                (&b"/app/name"[..], &b"x"[..])
            ]
        );
        let known = parse_listing(&response(404, &[("x-consul-index", "0")], ""), "c").unwrap();
        assert!(known.keys.is_empty() && known.index == 1);
    }

    #[test]
    fn failed_listings_are_classified_by_reason() {
        let index = ("x-consul-index", "1");
        for (status, headers, body, reason) in [
            (403, &[index][..], "Permission denied", Reason::Refused),
            // As 1.8.7 answers an unknown token.
            (403, &[], "ACL not found", Reason::Refused),
            (429, &[("retry-after", "7")], "too many", Reason::Busy),
            (500, &[], "No cluster leader", Reason::Busy),
            (502, &[], "<html>Bad gateway</html>", Reason::Busy),
            (200, &[], "<html>Log in</html>", Reason::Invalid),
            (404, &[], "<html>Not found</html>", Reason::Invalid),
            (302, &[], "", Reason::Invalid),
            (200, &[index], "{", Reason::Invalid),
            (
                200,
                &[index],
                r#"[{"Key":"a","Value":"?"}]"#,
                Reason::Invalid,
            ),
        ] {
            let fault = parse_listing(&response(status, headers, body), "c")
                .err()
                .unwrap();
            assert_eq!(fault.reason, reason, "{status} {body}");
            assert_eq!(fault.retry_after.is_some(), status == 429);
        }
    }

    #[test]
    fn the_acl_filter_header_marks_a_listing_as_filtered() {
        let headers = [
            ("x-consul-index", "5"),
            ("x-consul-results-filtered-by-acls", "true"),
        ];
        assert!(
            parse_listing(&response(404, &headers, ""), "c")
                .unwrap()
                .is_filtered
        );
        assert!(names(&response(200, &headers, "[]"), "c").unwrap().1);
    }

    /// Answers recorded from Consul 1.8.7 with `default_policy` deny.
    #[test]
    fn only_an_index_check_error_proves_read_permission() {
        let errors =
            |what: &str| json!({"Results": null, "Errors": [{"OpIndex": 0, "What": what}]});
        for (status, body, may) in [
            (
                409,
                errors("failed to check index, key \"app/\" doesn't exist"),
                true,
            ),
            (
                409,
                errors("failed index check for key \"app/a\", current modify index 15 != 1"),
                true,
            ),
            (409, errors("Permission denied"), false),
            // Later versions name the key.
            (
                409,
                errors(
                    "Permission denied: anonymous token lacks permission 'key:read' on \"indexer/\"",
                ),
                false,
            ),
            (409, json!({"Results": null, "Errors": null}), false),
            (200, json!({"Results": []}), true),
            (403, json!("ACL not found"), false),
        ] {
            let response = response(status, &[], &body.to_string());
            assert_eq!(may_read(&response, "c").unwrap(), may, "{body}");
        }
        assert!(may_read(&response(409, &[], "<html>"), "c").is_err());
        assert!(may_read(&response(500, &[], "No cluster leader"), "c").is_err());
    }
}
