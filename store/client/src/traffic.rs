//! Asks a member of `muster up` for the requests that the front ends have counted.
//! [`catalog::traffic`] describes the key and its value.

use std::time::Duration;

use catalog::traffic::{PREFIX, Query, Summary};
use etcd_client::{GetOptions, KvClient};

use crate::failure::describe;

/// The member waits 1.5 s for a silent front end.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Needs no majority. An error is one line, and means that the figures are unknown.
pub async fn read(kv: &KvClient, query: &Query) -> Result<Summary, String> {
    let mut kv = kv.clone().max_decoding_message_size(usize::MAX);
    let get = kv.get(query.key(), Some(GetOptions::new().with_serializable()));
    let found = tokio::time::timeout(TIMEOUT, get).await;
    let found = found
        .map_err(|_| format!("read {PREFIX}: the store does not answer"))?
        .map_err(|error| format!("read {PREFIX}: {}", describe(&error)))?;
    let value = found
        .kvs()
        .first()
        .and_then(|pair| Summary::from_json(pair.value()));
    value.ok_or_else(|| "this store cannot ask the front ends: it is not part of `muster up`, or of an earlier version".to_owned())
}
