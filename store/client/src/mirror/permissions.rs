//! Checks which ranges a user may read. The store rejects a read unless the user may read the whole range (etcd
//! documentation, "Role-based access control"), so a read with limit 1 is enough.

use std::time::Duration;

use etcd_client::{Client, Error, GetOptions};

use super::ranges::KeyRange;
use crate::connect::{self, Connector};
use crate::failure::{self, Class};

/// 5 s, as for any short read.
const TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Denial {
    /// Names the ranges that the user's roles lack, and the commands that grant them.
    #[error("{0}")]
    Ranges(String),
    /// The store's own message has the reason; see [`failure::is_restriction`].
    #[error("waiting for that right")]
    Restriction,
}

/// Returns for each range whether the configured user may read it. Fails on any error other than a denied permission.
pub async fn may_read(
    options: &connect::Options,
    ranges: &[KeyRange],
) -> Result<Vec<bool>, String> {
    let connection = Connector::new(options.clone()).connect().await;
    let client = connection.map_err(|error| error.to_string())?.client;
    let is_forbidden = |error: &Error| failure::classify(error) == Class::Forbidden;
    let found = readable(&client, ranges, is_forbidden).await;
    found.map_err(|error| match error {
        Some(error) => failure::describe(&error),
        None => format!("read a key: no response within {TIMEOUT:?}"),
    })
}

/// Why the user may not read all ranges. `None` if it finds no reason.
pub(super) async fn denial(client: &Client, ranges: &[KeyRange]) -> Option<Denial> {
    let lacks_grant = |error: &Error| failure::is_denial(error) && !failure::is_restriction(error);
    let may = match readable(client, ranges, lacks_grant).await {
        Ok(may) => may,
        Err(Some(error)) if failure::is_restriction(&error) => return Some(Denial::Restriction),
        Err(_) => return None,
    };
    let denied = ranges.iter().zip(may).filter(|(_, may)| !may);
    let grants: Vec<String> = denied.map(|(range, _)| grant(range)).collect();
    (!grants.is_empty()).then(|| Denial::Ranges(grants.join("; ")))
}

fn grant(range: &KeyRange) -> String {
    let start = String::from_utf8_lossy(&range.start);
    let (keys, arguments) = match &range.end {
        _ if *range == KeyRange::key(&range.start) => (start.to_string(), String::new()),
        None if start.is_empty() => ("all keys".to_owned(), "'' --prefix".to_owned()),
        None => (
            format!("the keys from {start} on"),
            " --from-key".to_owned(),
        ),
        _ if *range == KeyRange::prefix(&range.start) => {
            (start.to_string(), " --prefix".to_owned())
        }
        Some(end) => {
            let end = String::from_utf8_lossy(end);
            (format!("the keys from {start} to {end}"), format!(" {end}"))
        }
    };
    format!(
        "this user may not read {keys}: run `muster ctl role grant-permission ROLE read {start}{arguments}`"
    )
}

/// Fails with `None` after a timeout.
async fn readable(
    client: &Client,
    ranges: &[KeyRange],
    is_denied: fn(&Error) -> bool,
) -> Result<Vec<bool>, Option<Box<Error>>> {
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
            Ok(Err(error)) if is_denied(&error) => found.push(false),
            Ok(Err(error)) => return Err(Some(Box::new(error))),
            Err(_) => return Err(None),
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_grant_covers_exactly_the_denied_range() {
        for (range, end) in [
            (KeyRange::key(b"/a"), "read /a`"),
            (KeyRange::tree("/a/"), "read /a/ --prefix`"),
            (KeyRange::tree("/a"), "read /a /a0`"),
            (KeyRange::prefix(b""), "read '' --prefix`"),
        ] {
            assert!(grant(&range).ends_with(end), "{}", grant(&range));
        }
    }
}
