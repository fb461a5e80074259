//! Checks which ranges a user may read. The store rejects a read unless the user may read the whole range (etcd
//! documentation, "Role-based access control"), so a read with limit 1 is enough.

use std::time::Duration;

use etcd_client::GetOptions;

use super::ranges::KeyRange;
use crate::connect::{self, Connector};
use crate::failure::{self, Class};

/// 5 s, as for any short read.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Returns for each range whether the configured user may read it. Fails on any error other than a denied permission.
pub async fn may_read(
    options: &connect::Options,
    ranges: &[KeyRange],
) -> Result<Vec<bool>, String> {
    let connection = Connector::new(options.clone()).connect().await;
    let client = connection.map_err(|error| error.to_string())?.client;
    let mut found = Vec::with_capacity(ranges.len());
    for range in ranges {
        let (key, range_end) = range.to_wire();
        let mut get = GetOptions::new().with_limit(1).with_keys_only();
        if !range_end.is_empty() {
            get = get.with_range(range_end);
        }
        let mut reads = client.kv_client();
        match tokio::time::timeout(TIMEOUT, reads.get(key, Some(get))).await {
            Ok(Ok(_)) => found.push(true),
            Ok(Err(error)) if failure::classify(&error) == Class::Forbidden => found.push(false),
            Ok(Err(error)) => return Err(failure::describe(&error)),
            Err(_) => return Err(format!("read a key: no response within {TIMEOUT:?}")),
        }
    }
    Ok(found)
}
