//! Marks this host next to the lock of each route whose owner has a container here. The marks outlive the host's records
//! by the hold time, so a rename on another host takes no route from an instance that restarts or is cut off.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::route::lock::{HOST_SEPARATOR, Mark};
use etcd_client::{Client, PutOptions, Txn, TxnOp};

use super::call::{attempt, call};
use crate::decide::plan::OPS_MAX;
use crate::registry::RegistryError;

/// The marks of one session. The next session moves those that it still needs to its own lease; the others expire.
pub(super) struct HostMarks {
    prefix: String,
    node_id: String,
    hold: Duration,
    lease: Option<i64>,
    written: BTreeMap<String, Mark>,
}

impl HostMarks {
    pub(super) fn new(prefix: &str, node_id: &str, hold: Duration) -> Self {
        Self {
            prefix: prefix.to_owned(),
            node_id: node_id.to_owned(),
            hold,
            lease: None,
            written: BTreeMap::new(),
        }
    }

    /// Writes and deletes marks until they equal `wanted`.
    pub(super) async fn set(
        &mut self,
        client: &Client,
        wanted: &BTreeMap<String, Mark>,
    ) -> Result<(), RegistryError> {
        if *wanted == self.written {
            return Ok(());
        }
        let lease = match self.lease {
            Some(lease) => lease,
            None => {
                let seconds = i64::try_from(self.hold.as_secs()).unwrap_or(i64::MAX);
                call(client.lease_client().grant(seconds, None)).await?.id()
            }
        };
        let key = |name| format!("{}{name}{HOST_SEPARATOR}{}", self.prefix, self.node_id);
        let mut writes = Vec::new();
        for name in self
            .written
            .keys()
            .filter(|name| !wanted.contains_key(*name))
        {
            writes.push(TxnOp::delete(key(name), None));
        }
        for (name, mark) in wanted {
            if self.written.get(name) != Some(mark) {
                // Serializing a mark cannot fail.
                let value = serde_json::to_vec(mark).unwrap_or_default();
                let options = PutOptions::new().with_lease(lease);
                writes.push(TxnOp::put(key(name), value, Some(options)));
            }
        }
        for chunk in writes.chunks(OPS_MAX) {
            let mut kv = client.kv_client();
            if attempt(kv.txn(Txn::new().and_then(chunk))).await?.is_none() {
                for op in chunk.chunks(1) {
                    attempt(kv.txn(Txn::new().and_then(op))).await?;
                }
            }
        }
        self.lease = (!wanted.is_empty()).then_some(lease);
        self.written.clone_from(wanted);
        Ok(())
    }

    pub(super) async fn renew(&self, client: &Client) -> Result<(), RegistryError> {
        if let Some(lease) = self.lease {
            call(client.lease_client().keep_alive(lease)).await?;
        }
        Ok(())
    }
}
