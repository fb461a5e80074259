//! Drives a [`View`]: lists its keys at one revision, watches from the next, and prints the result. After a broken
//! watch it lists again and reports the differences as changes.

use std::time::Duration;

use bytes::Bytes;
use store_proto::etcdserverpb::kv_client::KvClient;
use store_proto::etcdserverpb::watch_client::WatchClient;
use store_proto::etcdserverpb::watch_request::RequestUnion;
use store_proto::etcdserverpb::{RangeRequest, WatchCreateRequest, WatchRequest, WatchResponse};
use store_proto::mvccpb::event::EventType;
use store_proto::range::prefix_end;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Request, Streaming};

use super::screen::Screen;
use super::view::{Change, Listed, Rows, View, apply, replace};
use store_ctl::connect::with_timeout;
use store_ctl::connect::{Connection, RESPONSE_BYTES_MAX, connect};
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;
use store_ctl::warn_if_invalid;

/// 2,000 pairs in a page: a few MB of records.
const PAGE_KEYS: i64 = 2_000;
/// 1 s between reconnects: short, because a user is watching.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// 1 s: ages are shown in seconds.
const REDRAW_INTERVAL: Duration = Duration::from_secs(1);
/// 100 ms: batches a burst of events into one redraw.
const BATCH_DELAY: Duration = Duration::from_millis(100);

/// Prints the current rows.
pub(super) async fn once<V: View>(
    view: &V,
    globals: &Globals,
    mut screen: Screen,
) -> Result<(), Failure> {
    let connection = connect(globals).await?;
    let prefixes = readable_prefixes(view, &connection, globals).await;
    let (listed, _) = list(prefixes, &connection, globals).await?;
    let mut rows = Rows::new();
    replace(view, &mut rows, &listed);
    for (key, (value, _)) in listed.iter().filter(|(key, _)| !rows.contains_key(*key)) {
        warn_if_invalid(key, value);
    }
    screen.print_all(view, &rows)
}

/// Prints the current rows and then every change, until interrupted.
///
/// # Errors
/// The first listing fails, or printing fails. Later store errors are retried.
pub(super) async fn live<V: View>(
    view: &V,
    globals: &Globals,
    mut screen: Screen,
) -> Result<(), Failure> {
    let mut rows = Rows::new();
    let mut seen = false;
    loop {
        match session(view, globals, &mut rows, &mut screen, &mut seen).await {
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

impl From<Failure> for SessionEnd {
    fn from(failure: Failure) -> Self {
        Self::Store(failure)
    }
}

async fn session<V: View>(
    view: &V,
    globals: &Globals,
    rows: &mut Rows<V::Row>,
    screen: &mut Screen,
    seen: &mut bool,
) -> SessionEnd {
    match follow(view, globals, rows, screen, seen).await {
        Ok(never) => never,
        Err(end) => end,
    }
}

async fn follow<V: View>(
    view: &V,
    globals: &Globals,
    rows: &mut Rows<V::Row>,
    screen: &mut Screen,
    seen: &mut bool,
) -> Result<SessionEnd, SessionEnd> {
    let connection = connect(globals).await?;
    let prefixes = readable_prefixes(view, &connection, globals).await;
    let (listed, revision) = list(prefixes.clone(), &connection, globals).await?;
    let changes = replace(view, rows, &listed);
    drop(listed);
    *seen = true;
    screen
        .print_changes(view, rows, &changes)
        .map_err(SessionEnd::Printing)?;
    let (_requests, mut responses) = watch(prefixes, connection, revision + 1).await?;
    let mut changes: Vec<Change<V::Row>> = Vec::new();
    let mut redraw_timer = tokio::time::interval(REDRAW_INTERVAL);
    loop {
        let has_changes = !changes.is_empty();
        tokio::select! {
            // Safe to cancel: a partial message stays in the stream.
            response = responses.message() => {
                let response = response.map_err(|status| SessionEnd::Store(status.into()))?;
                let Some(response) = response.filter(|response| !response.canceled) else {
                    let end = Failure::interrupted("watch is canceled by the server");
                    return Ok(SessionEnd::Store(end));
                };
                for event in &response.events {
                    let Some(pair) = &event.kv else { continue };
                    let value = (event.r#type() == EventType::Put)
                        .then_some((pair.value.as_ref(), pair.create_revision));
                    changes.extend(apply(view, rows, &pair.key, value));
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

/// The view's prefixes, without the optional ones that this user may not read.
async fn readable_prefixes<V: View>(
    view: &V,
    connection: &Connection,
    globals: &Globals,
) -> Vec<String> {
    let mut prefixes = view.prefixes();
    for prefix in view.optional_prefixes() {
        let request = RangeRequest {
            range_end: prefix_end(prefix.as_bytes()),
            key: Bytes::from(prefix.clone()),
            count_only: true,
            ..RangeRequest::default()
        };
        match with_timeout(globals, KvClient::new(connection.clone()).range(request)).await {
            Ok(_) => prefixes.push(prefix),
            Err(failure) => eprintln!("note: shown without {prefix}: {}", failure.one_line()),
        }
    }
    prefixes
}

/// All pairs below the prefixes at one revision, and that revision.
async fn list(
    prefixes: Vec<String>,
    connection: &Connection,
    globals: &Globals,
) -> Result<(Listed, i64), Failure> {
    let mut client =
        KvClient::new(connection.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX);
    let mut listed = Listed::new();
    let mut revision = 0;
    for prefix in prefixes {
        let mut request = RangeRequest {
            range_end: prefix_end(prefix.as_bytes()),
            key: Bytes::from(prefix),
            limit: PAGE_KEYS,
            revision,
            ..RangeRequest::default()
        };
        loop {
            let page = with_timeout(globals, client.range(request.clone())).await?;
            if revision == 0 {
                revision = page.header.map_or(0, |header| header.revision);
                request.revision = revision;
            }
            let more = page.more;
            let last = page.kvs.last().map(|pair| pair.key.clone());
            let pairs = page.kvs.into_iter();
            let pairs = pairs.map(|pair| {
                let value = (pair.value.to_vec(), pair.create_revision);
                (pair.key.to_vec(), value)
            });
            listed.extend(pairs);
            let Some(last) = last.filter(|_| more) else {
                break;
            };
            request.key = [last.as_ref(), b"\0"].concat().into();
        }
    }
    Ok((listed, revision))
}

/// Opens one stream with a watch per prefix. The caller must keep the returned sender alive.
async fn watch(
    prefixes: Vec<String>,
    connection: Connection,
    start_revision: i64,
) -> Result<
    (
        mpsc::UnboundedSender<WatchRequest>,
        Streaming<WatchResponse>,
    ),
    Failure,
> {
    let (requests, receiver) = mpsc::unbounded_channel();
    for prefix in prefixes {
        let request = WatchCreateRequest {
            range_end: prefix_end(prefix.as_bytes()),
            key: Bytes::from(prefix),
            start_revision,
            ..WatchCreateRequest::default()
        };
        // Cannot fail: we still hold the receiver.
        let _ = requests.send(WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(request)),
        });
    }
    let mut request = Request::new(UnboundedReceiverStream::new(receiver));
    // Require a leader, so that a partitioned member fails the watch instead of staying silent.
    request
        .metadata_mut()
        .insert("hasleader", MetadataValue::from_static("true"));
    let mut client = WatchClient::new(connection).max_decoding_message_size(RESPONSE_BYTES_MAX);
    Ok((requests, client.watch(request).await?.into_inner()))
}
