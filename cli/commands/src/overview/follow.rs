//! Drives a [`View`]: follows its keys and prints the result. After a broken watch it lists again and reports the
//! differences as changes.

use std::convert::Infallible;
use std::time::Duration;

use store_client::link::{Link, Retry};
use store_client::mirror::{Follow, KeyRange};
use store_client::ops;
use store_ctl::connect;
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;
use store_proto::etcdserverpb::RangeRequest;

use super::screen::Screen;
use super::view::{Change, Listed, Rows, View, apply, replace};
use crate::recipes::instances::warn_if_invalid;

/// 1 s between reconnects: short, because a user is watching.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// 1 s: ages are shown in seconds.
const REDRAW_INTERVAL: Duration = Duration::from_secs(1);
/// 100 ms: batches a burst of events into one redraw.
const BATCH_DELAY: Duration = Duration::from_millis(100);

/// The current rows.
pub(crate) async fn rows<V: View>(view: &V, globals: &Globals) -> Result<Rows<V::Row>, Failure> {
    let (listed, _) = list(view, globals).await?;
    let mut rows = Rows::new();
    replace(view, &mut rows, &listed);
    for (key, (value, _)) in listed.iter().filter(|(key, _)| !rows.contains_key(*key)) {
        warn_if_invalid(key, value);
    }
    Ok(rows)
}

/// Prints the current rows and then every change, until interrupted.
///
/// # Errors
/// The first listing fails, or printing fails. Later store errors are retried.
pub(crate) async fn live<V: View>(
    view: &V,
    globals: &Globals,
    mut screen: Screen,
) -> Result<(), Failure> {
    let mut rows = Rows::new();
    let mut seen = false;
    loop {
        let Err(end) = session(view, globals, &mut rows, &mut screen, &mut seen).await;
        match end {
            SessionEnd::Printing(failure) => return Err(failure),
            SessionEnd::Store(failure) if !seen => return Err(failure),
            SessionEnd::Store(failure) => screen.store_error(view, &rows, &failure.one_line())?,
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Why a session ended.
enum SessionEnd {
    Store(Failure),
    Printing(Failure),
}

async fn session<V: View>(
    view: &V,
    globals: &Globals,
    rows: &mut Rows<V::Row>,
    screen: &mut Screen,
    seen: &mut bool,
) -> Result<Infallible, SessionEnd> {
    let (listed, mut follow) = list(view, globals).await.map_err(SessionEnd::Store)?;
    let changes = replace(view, rows, &listed);
    drop(listed);
    *seen = true;
    screen
        .print_changes(view, rows, &changes)
        .map_err(SessionEnd::Printing)?;
    let mut changes: Vec<Change<V::Row>> = Vec::new();
    let mut redraw_timer = tokio::time::interval(REDRAW_INTERVAL);
    loop {
        let has_changes = !changes.is_empty();
        tokio::select! {
            // Safe to cancel: the event stays in the queue.
            event = follow.next() => {
                let event = event.map_err(|error| SessionEnd::Store(error.into()))?;
                for change in event.changes() {
                    let value = change.after.as_ref().map(|state| (&state.value[..], state.create_revision));
                    changes.extend(apply(view, rows, &change.key, value));
                }
            }
            // Both only wait.
            () = tokio::time::sleep(BATCH_DELAY), if has_changes => {
                let batch = std::mem::take(&mut changes);
                screen.print_changes(view, rows, &batch).map_err(SessionEnd::Printing)?;
            }
            _ = redraw_timer.tick() => screen.redraw(view, rows).map_err(SessionEnd::Printing)?,
        }
    }
}

/// Connects, and returns the view's keys at one revision and their changes after it.
async fn list<V: View>(view: &V, globals: &Globals) -> Result<(Listed, Follow), Failure> {
    let link = connect::link(globals).await?;
    let ranges = readable_ranges(view, &link).await?;
    let mut follow = Follow::until_error(link.client(), ranges, globals.command_timeout);
    let first = follow.next().await?;
    let pairs = first.snapshot().iter();
    let pairs =
        pairs.map(|(key, state)| (key.to_vec(), (state.value.to_vec(), state.create_revision)));
    Ok((pairs.collect(), follow))
}

/// The view's ranges, without the optional ones that this user may not read.
async fn readable_ranges<V: View>(view: &V, link: &Link) -> Result<Vec<KeyRange>, Failure> {
    let range = |prefix: &String| KeyRange::prefix(prefix.as_bytes());
    let mut ranges: Vec<KeyRange> = view.prefixes().iter().map(range).collect();
    let context = view.context_prefixes();
    for prefix in view.optional_prefixes().into_iter().chain(context.clone()) {
        let request = RangeRequest {
            count_only: true,
            ..ops::read(&range(&prefix))
        };
        match link.range(Retry::Once, request).await {
            Ok(_) => ranges.push(range(&prefix)),
            // Each further range would take as long.
            Err(error) if error.is_timeout => return Err(error.into()),
            Err(_) if context.contains(&prefix) => {}
            Err(error) => eprintln!(
                "note: shown without {prefix}: {}",
                Failure::from(error).one_line()
            ),
        }
    }
    Ok(ranges)
}
