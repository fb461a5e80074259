//! Reads from Consul's key-value store, and the response to a transaction.

use hyper::StatusCode;
use serde::Deserialize;
use serde_json::json;
use syntax::percent;

use super::api::Api;
use super::pair::KvPair;
use crate::registry::RegistryError;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct TxnResponse {
    #[serde(default)]
    pub(super) results: Option<Vec<TxnResult>>,
    #[serde(default)]
    pub(super) errors: Option<Vec<TxnError>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub(super) struct TxnResult {
    pub(super) kv: Option<KvPair>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct TxnError {
    pub(super) what: String,
}

/// Strips the leading slash, which Consul's keys do not have.
pub(super) fn key_of(key: &str) -> &str {
    key.strip_prefix('/').unwrap_or(key)
}

pub(super) async fn read(api: &Api, key: &str) -> Result<Option<KvPair>, RegistryError> {
    let path = format!("/v1/kv/{}", percent::path(key));
    let response = api.get(&path).await?;
    if response.status == StatusCode::NOT_FOUND {
        return Ok(None);
    }
    let found: Vec<KvPair> = response.error_for_status(&path)?.json(&path)?;
    Ok(found.into_iter().next())
}

/// Returns all keys under `prefix`, and Consul's index.
///
/// A listing omits keys that the token may not read (404 if that is all of them), and only Consul 1.11 and later report
/// that (Consul API, "Filtered results by ACLs"). So read access is verified separately: a `check-index` transaction is
/// denied without it, whether or not the key exists.
pub(super) async fn read_prefix(
    api: &Api,
    prefix: &str,
) -> Result<(Vec<KvPair>, u64), RegistryError> {
    let path = format!("/v1/kv/{}?recurse", percent::path(key_of(prefix)));
    let response = api.get(&path).await?;
    let (index, is_filtered) = (response.index, response.is_filtered);
    let found = match response.status {
        StatusCode::NOT_FOUND => Vec::new(),
        StatusCode::FORBIDDEN => return Err(RegistryError::Denied(response.error_line(&path))),
        _ => response.error_for_status(&path)?.json(&path)?,
    };
    let folder = format!("{}/", key_of(prefix).trim_end_matches('/'));
    if is_filtered || !may_read(api, &folder).await? {
        let reason = format!("{path}: Consul does not let this token read all keys below {prefix}");
        return Err(RegistryError::Denied(reason));
    }
    Ok((found, index))
}

async fn may_read(api: &Api, key: &str) -> Result<bool, RegistryError> {
    const PATH: &str = "/v1/txn";
    let request = json!([{"KV": {"Verb": "check-index", "Key": key, "Index": 1}}]);
    let response = api.put(PATH, request.to_string()).await?;
    match response.status {
        StatusCode::OK => Ok(true),
        StatusCode::CONFLICT => {
            let body: TxnResponse = response.json(PATH)?;
            let errors = body.errors.unwrap_or_default();
            Ok(errors.iter().any(|error| error.what.contains("index")))
        }
        StatusCode::FORBIDDEN => Ok(false),
        _ => Err(RegistryError::Failed(response.error_line(PATH))),
    }
}
