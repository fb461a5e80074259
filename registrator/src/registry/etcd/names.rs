//! Reads the records of a name, and stores this host's claims to it. `decide/agent/names.rs` asks for both.

use catalog::names::Entry;
use catalog::record::Record;
use etcd_client::{Client, Compare, CompareOp, GetOptions, KeyValue, Txn, TxnOp};

use super::call::call;
use crate::decide::agent::{Input, NameInput, NameRequest};
use crate::registry::RegistryError;

pub(super) async fn execute(client: Client, request: NameRequest) -> Result<Input, RegistryError> {
    Ok(Input::Name(match request {
        NameRequest::Survey { service, folder } => {
            let mut kv = client.kv_client().max_decoding_message_size(usize::MAX);
            let records = match call(kv.get(folder, Some(GetOptions::new().with_prefix()))).await {
                Err(RegistryError::Denied(_) | RegistryError::Rejected(_)) => None,
                found => {
                    let pairs = found?.take_kvs();
                    Some(
                        pairs
                            .iter()
                            .flat_map(|pair| Record::from_json(pair.value()))
                            .collect(),
                    )
                }
            };
            NameInput::Surveyed { service, records }
        }
        NameRequest::Store {
            service,
            key,
            before,
            entry,
        } => {
            let refusal = match store(&client, &key, before, entry).await {
                Err(RegistryError::Denied(reason) | RegistryError::Rejected(reason)) => {
                    Some(format!("cannot write {key}: {reason}"))
                }
                Ok(()) => None,
                // A full store still takes the deletions of records, so the session goes on. The agent tries again.
                Err(error) => {
                    tracing::debug!("write {key}: {error}");
                    None
                }
            };
            NameInput::Stored { service, refusal }
        }
    }))
}

/// Writes nothing if an operator has changed the entry. The agent learns of that through its watch.
async fn store(
    client: &Client,
    key: &str,
    before: Option<Entry>,
    entry: Option<Entry>,
) -> Result<(), RegistryError> {
    let mut kv = client.kv_client();
    let found = call(kv.get(key, None)).await?;
    let found = found.kvs().first();
    if found.and_then(|pair| Entry::from_json(pair.value())) != before {
        return Ok(());
    }
    let unchanged = Compare::mod_revision(
        key,
        CompareOp::Equal,
        found.map_or(0, KeyValue::mod_revision),
    );
    let write = entry.map_or_else(
        || TxnOp::delete(key, None),
        |entry| TxnOp::put(key, entry.to_json(), None),
    );
    call(kv.txn(Txn::new().when([unchanged]).and_then([write])))
        .await
        .map(drop)
}
