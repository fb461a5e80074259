//! Keeps the name table in sync with the store.
//! Registrations use a separate connection, so their changes never wait for other keys.

use std::sync::Arc;
use std::time::Duration;

use agent::clock::unix_millis;
use catalog::{fleet, overrides};
use store_client::connect;
use store_client::mirror::{Event, Feed, FeedOptions, FeedStatus, KeyRange, Snapshot};
use tokio::sync::watch;

use crate::copy_file::CopyFile;
use crate::handler::Handler;
use crate::local::Local;
use crate::table::HOSTS;

/// Watches the store forever and publishes the connection status to `publish`. The first listing of the registrations
/// replaces the restored keys.
pub(crate) async fn follow(
    handler: Arc<Handler>,
    (connect, follows_fleet): (connect::Options, bool),
    prefix: String,
    publish: watch::Sender<FeedStatus>,
    file: Option<Arc<CopyFile>>,
    mut local: Local,
) {
    let mut registrations = Feed::start(options(&connect, KeyRange::tree(&format!("{prefix}/"))));
    // A feed for each, because the user may be allowed to read only one of them.
    let [mut overrides, mut hosts] = [overrides::PREFIX, HOSTS]
        .map(|prefix| Feed::start(options(&connect, KeyRange::prefix(prefix.as_bytes()))));
    let table = KeyRange::prefix(fleet::HOSTS_PREFIX.as_bytes());
    let mut table = follows_fleet.then(|| Feed::start(options(&connect, table)));
    let mut status = registrations.status();
    let mut next_ms = handler.table_mut().apply_pending(unix_millis());
    // The latest snapshots of the feeds.
    let (mut registered, mut other) = (None::<Snapshot>, <[Snapshot; 3]>::default());
    // These stay until the table itself has been read: without them, other hosts' containers would be served.
    let is_host = |key: &mut String| follows_fleet && key.starts_with(fleet::HOSTS_PREFIX);
    let mut saved_hosts = Vec::from_iter(local.restored.extract_if(.., is_host));
    loop {
        let mut has_changed = false;
        tokio::select! {
            // Cancel-safe: no feed loses an event.
            Some(event) = registrations.next() => {
                has_changed = registered.is_none() || !event.changes().is_empty();
                let mut gone = std::mem::take(&mut local.restored);
                gone.retain(|key| other.iter().all(|one| one.get(key.as_bytes()).is_none()));
                next_ms = apply(&handler, &event, Some(&mut local), &gone);
                registered = Some(event.snapshot().clone());
                handler.freshness.read();
                // A queued event may arrive after the connection was lost.
                let is_connected = status.borrow().endpoint.is_some();
                handler.freshness.connected(is_connected);
                local.connected(is_connected, event.snapshot());
            }
            Some(event) = overrides.next() => {
                has_changed = !event.changes().is_empty();
                next_ms = apply(&handler, &event, None, &[]);
                other[0] = event.snapshot().clone();
            }
            Some(event) = hosts.next() => {
                has_changed = !event.changes().is_empty();
                next_ms = apply(&handler, &event, None, &[]);
                other[1] = event.snapshot().clone();
            }
            Some(event) = async { table.as_mut()?.next().await } => {
                has_changed = !event.changes().is_empty();
                let gone = saved_hosts.extract_if(.., |key| event.snapshot().get(key.as_bytes()).is_none());
                next_ms = apply(&handler, &event, None, &Vec::from_iter(gone));
                saved_hosts.clear();
                other[2] = event.snapshot().clone();
            }
            // Cancel-safe: a change stays pending until it is read.
            Ok(()) = status.changed() => {
                let now = status.borrow_and_update().clone();
                // A connection alone does not make a saved copy current.
                if let Some(registered) = &registered {
                    handler.freshness.connected(now.endpoint.is_some());
                    local.connected(now.endpoint.is_some(), registered);
                }
                publish.send_replace(now);
            }
            // Cancel-safe: it changes its state only when it returns.
            changes = local.changed() => {
                let mut table = handler.table_mut();
                for (key, value) in changes {
                    table.record_change(&key, Some(&value));
                }
                next_ms = table.apply_pending(unix_millis());
            }
            // Cancel-safe: a timer.
            () = sleep_ms(next_ms) => next_ms = handler.table_mut().apply_pending(unix_millis()),
            else => return,
        }
        if let (true, Some(file), Some(registered)) = (has_changed, &file, &registered) {
            let [overrides, hosts, table] = other.clone();
            file.update([registered.clone(), overrides, hosts, table]);
        }
        handler.changed.notify_one();
    }
}

fn options(connect: &connect::Options, range: KeyRange) -> FeedOptions {
    FeedOptions {
        connect: connect.clone(),
        ranges: vec![range],
        seed: unix_millis(),
    }
}

/// Removes the keys in `gone` from the table and applies an event. Returns the milliseconds until the next override expires.
/// `local` is given for the registrations.
fn apply(
    handler: &Handler,
    event: &Event,
    local: Option<&mut Local>,
    gone: &[String],
) -> Option<u64> {
    let (Event::Listed {
        snapshot, changes, ..
    }
    | Event::Advanced { snapshot, changes }) = event;
    let mut table = handler.table_mut();
    for key in gone {
        table.record_change(key.as_bytes(), None);
    }
    for change in changes {
        let value = change.after.as_ref().map(|entry| &entry.value[..]);
        table.record_change(&change.key, value);
    }
    if let Some(local) = local {
        for (key, value) in local.read(snapshot) {
            table.record_change(&key, Some(&value));
        }
        table.set_revision(snapshot.revision());
    }
    table.apply_pending(unix_millis())
}

async fn sleep_ms(wait_ms: Option<u64>) {
    match wait_ms {
        Some(wait) => tokio::time::sleep(Duration::from_millis(wait)).await,
        None => std::future::pending().await,
    }
}
