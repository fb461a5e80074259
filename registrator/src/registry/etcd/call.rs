//! Runs one etcd request with a timeout, or follows a prefix.
//! A denied permission is distinguished from other failures.

use store_client::error::{Error, Kind};
use store_client::failure;
use store_client::mirror::{Event, Follow, KeyRange};
use tokio::time::timeout;

use super::CALL_TIMEOUT;
use super::override_store::is_permission_denied;
use crate::registry::RegistryError;

pub(super) async fn call<T>(
    request: impl Future<Output = Result<T, etcd_client::Error>>,
) -> Result<T, RegistryError> {
    match timeout(CALL_TIMEOUT, request).await {
        Ok(response) => response.map_err(|error| classify(&error)),
        Err(_) => Err(RegistryError::Timeout("request")),
    }
}

/// Like [`call`], but `None` if the store rejects just this request.
pub(super) async fn attempt<T>(
    request: impl Future<Output = Result<T, etcd_client::Error>>,
) -> Result<Option<T>, RegistryError> {
    match call(request).await {
        Err(RegistryError::Rejected(reason)) => {
            tracing::debug!("{reason}");
            Ok(None)
        }
        response => response.map(Some),
    }
}

/// Returns the keys below `prefix`, and their later changes.
pub(super) async fn follow(
    client: &etcd_client::Client,
    prefix: &str,
) -> Result<(Event, Follow), RegistryError> {
    let range = KeyRange::prefix(prefix.as_bytes());
    let mut changes = Follow::until_error(client, vec![range], CALL_TIMEOUT);
    Ok((changes.next().await?, changes))
}

/// Names the top-level folders that a transaction writes to, and the command that grants one.
pub(super) fn write_grant(txn: &crate::decide::plan::Txn) -> String {
    let folders = txn.writes.iter().map(|write| {
        let mut slashes = write.key.match_indices('/').filter(|(at, _)| *at > 0);
        slashes
            .next()
            .map_or(&*write.key, |(at, _)| &write.key[..=at])
    });
    let mut folders: Vec<&str> = folders.collect();
    folders.dedup();
    format!(
        "the keys are below {}: run `muster ctl role grant-permission ROLE readwrite FOLDER --prefix`",
        folders.join(" and ")
    )
}

impl From<Error> for RegistryError {
    fn from(error: Error) -> Self {
        match error.kind {
            Kind::Forbidden => Self::Denied(match error.hint {
                Some(hint) => format!("{}: {hint}", error.message),
                None => error.message,
            }),
            _ => Self::Failed(error.message),
        }
    }
}

fn classify(error: &etcd_client::Error) -> RegistryError {
    match is_permission_denied(error) {
        true if failure::is_restriction(error) => RegistryError::Rejected(failure::describe(error)),
        true => RegistryError::Denied(failure::describe(error)),
        false => RegistryError::Failed(failure::describe(error)),
    }
}
