//! Keeps the name table in sync with the store.
//! Registrations use a separate connection, so their changes never wait for other keys.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use catalog::overrides;
use store_client::connect;
use store_client::mirror::{Event, Feed, FeedOptions, FeedStatus, KeyRange};
use tokio::sync::watch;

use crate::handler::Handler;
use crate::table::HOSTS;

/// Watches the store forever and publishes the connection status to `publish`.
pub(crate) async fn follow(
    handler: Arc<Handler>,
    connect: connect::Options,
    prefix: String,
    publish: watch::Sender<FeedStatus>,
) {
    let mut registrations = Feed::start(options(&connect, KeyRange::tree(&format!("{prefix}/"))));
    // The override and host keys sort close together, so one watch covers both.
    let range = KeyRange {
        start: Bytes::from_static(overrides::PREFIX.as_bytes()),
        end: KeyRange::prefix(HOSTS.as_bytes()).end,
    };
    let mut others = Feed::start(options(&connect, range));
    let mut status = registrations.status();
    let mut next_ms = None;
    loop {
        tokio::select! {
            // Cancel-safe: neither feed loses an event.
            Some(event) = registrations.next() => {
                next_ms = apply(&handler, &event, true);
                handler.freshness.read();
                // A queued event may arrive after the connection was lost.
                handler.freshness.connected(status.borrow().endpoint.is_some());
            }
            Some(event) = others.next() => next_ms = apply(&handler, &event, false),
            // Cancel-safe: a change stays pending until it is read.
            Ok(()) = status.changed() => {
                let now = status.borrow_and_update().clone();
                handler.freshness.connected(now.endpoint.is_some());
                publish.send_replace(now);
            }
            // Cancel-safe: a timer.
            () = sleep_ms(next_ms) => next_ms = handler.table_mut().apply_pending(now_ms()),
            else => return,
        }
        handler.changed.notify_one();
    }
}

fn options(connect: &connect::Options, range: KeyRange) -> FeedOptions {
    FeedOptions {
        connect: connect.clone(),
        ranges: vec![range],
        seed: now_ms(),
    }
}

/// Applies an event to the table. Returns the milliseconds until the next override expires.
fn apply(handler: &Handler, event: &Event, is_registry: bool) -> Option<u64> {
    let (Event::Listed {
        snapshot, changes, ..
    }
    | Event::Advanced { snapshot, changes }) = event;
    let mut table = handler.table_mut();
    for change in changes {
        let value = change.after.as_ref().map(|entry| &entry.value[..]);
        table.record_change(&change.key, value);
    }
    if is_registry {
        table.set_revision(snapshot.revision());
    }
    table.apply_pending(now_ms())
}

async fn sleep_ms(wait_ms: Option<u64>) {
    match wait_ms {
        Some(wait) => tokio::time::sleep(Duration::from_millis(wait)).await,
        None => std::future::pending().await,
    }
}

fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| {
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    })
}
