//! Runs one etcd request with a timeout.
//! A denied permission is distinguished from other failures.

use store_client::failure;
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

pub(super) fn classify(error: &etcd_client::Error) -> RegistryError {
    match is_permission_denied(error) {
        true => RegistryError::Denied(failure::describe(error)),
        false => RegistryError::Failed(failure::describe(error)),
    }
}
