//! Reads the keys from which [`verdict`] finds the cause of a failure.

use std::time::Duration;

use etcd_client::{GetOptions, KvClient};
use tokio::time::timeout;
use verdict::Keys;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Adds the keys below these prefixes. Needs no majority. A prefix that cannot be read is named in [`Keys::unread`].
pub async fn read(kv: &KvClient, prefixes: &[impl AsRef<str> + Sync], keys: &mut Keys) {
    let mut kv = kv.clone().max_decoding_message_size(usize::MAX);
    let mut is_silent = false;
    for prefix in prefixes {
        let prefix = prefix.as_ref();
        let options = GetOptions::new().with_prefix().with_serializable();
        let found = match is_silent {
            true => None,
            false => timeout(TIMEOUT, kv.get(prefix, Some(options))).await.ok(),
        };
        is_silent = found.is_none();
        match found.and_then(Result::ok) {
            Some(found) => (found.kvs().iter()).for_each(|pair| {
                keys.add(
                    &String::from_utf8_lossy(pair.key()),
                    pair.value(),
                    pair.create_revision(),
                );
            }),
            None => keys.unread.push(prefix.to_owned()),
        }
    }
}

/// Reads all that a verdict needs. `registry` is the prefix of the records. Without those, the result is empty: every service
/// would seem to be missing.
pub async fn read_all(kv: &KvClient, registry: &str) -> Keys {
    let mut keys = Keys::new(registry);
    read(kv, &[registry], &mut keys).await;
    if keys.unread.is_empty() {
        read(kv, &keys.prefixes(), &mut keys).await;
    }
    keys
}
