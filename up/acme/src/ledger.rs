//! The orderer's writes. Each is conditional on its election, so one that was replaced changes nothing.

use std::sync::atomic::{AtomicI64, Ordering};

use serde::Serialize;
use store_client::error::Error;
use store_client::link::{Link, Retry};
use store_client::lock::HeldKey;
use store_client::ops::{self, Operation};

pub(crate) struct Ledger {
    link: Link,
    held: HeldKey,
    /// The revision of the latest put.
    written: AtomicI64,
}

impl Ledger {
    pub(crate) fn new(link: Link, held: HeldKey) -> Self {
        Self {
            link,
            written: AtomicI64::new(held.token),
            held,
        }
    }

    pub(crate) fn held(&self) -> &HeldKey {
        &self.held
    }

    /// A mirror at this revision shows all puts so far.
    pub(crate) fn written(&self) -> i64 {
        self.written.load(Ordering::Relaxed)
    }

    /// Puts `value` and makes the further changes in one transaction.
    pub(crate) async fn put(
        &self,
        key: &str,
        value: &(impl Serialize + Sync),
        mut further: Vec<Operation>,
    ) -> Result<(), Error> {
        further.push(put(key, value, 0));
        self.written
            .fetch_max(self.write(further).await?, Ordering::Relaxed);
        Ok(())
    }

    /// Returns the store's revision.
    pub(crate) async fn write(&self, operations: Vec<Operation>) -> Result<i64, Error> {
        let request = ops::txn(
            [ops::created_at(&self.held.key, self.held.token)],
            operations,
            [],
        );
        // Safe to retry: only this orderer writes these keys.
        let response = self.link.txn(Retry::Short, request).await?;
        match response.succeeded {
            true => Ok(ops::revision_of(&response)),
            false => Err(Error::failed("another process was elected")),
        }
    }
}

pub(crate) fn put(key: &str, value: &impl Serialize, lease: i64) -> Operation {
    // Serialising strings and numbers cannot fail.
    ops::put(key, serde_json::to_vec(value).unwrap_or_default(), lease)
}
