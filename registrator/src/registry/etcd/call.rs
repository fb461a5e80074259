//! Runs one etcd request with a timeout.
//! A denied permission is distinguished from other failures.

use store_client::failure;
use tokio::time::timeout;

use super::override_store::lacks_right;
use super::{CALL_TIMEOUT, Unread};

pub(super) async fn call<T>(
    request: impl Future<Output = Result<T, etcd_client::Error>>,
) -> Result<T, Unread> {
    match timeout(CALL_TIMEOUT, request).await {
        Ok(answer) => answer.map_err(|error| unread(&error)),
        Err(_) => Err(Unread::Failed(format!("no answer within {CALL_TIMEOUT:?}"))),
    }
}

pub(super) fn unread(error: &etcd_client::Error) -> Unread {
    match lacks_right(error) {
        true => Unread::Hidden(failure::describe(error)),
        false => Unread::Failed(failure::describe(error)),
    }
}
