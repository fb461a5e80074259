//! v2 watches (`wait=true`).
//! Responds with the next change, or with every change if `stream=true`.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use http::{Response, StatusCode};
use store_machine::reply::Event;
use store_machine::revision::Revision;
use store_v2::{Code, Error, Params, Scope, watch_responses};
use store_watch::batch::Batch;
use store_watch::watcher::WatchSpec;
use tokio_util::sync::CancellationToken;

use super::{V2Caller, now_ms, to_v2_error, with_index};
use crate::clients::api::Api;
use crate::clients::body::Body;
use crate::clients::budget::Reservation;
use crate::clients::grpc::watch::codec::event_bytes;
use crate::clients::http::{JSON, response};
use crate::replica::handle::WatchStream;

struct V2Watch {
    scope: Scope,
    hub: WatchStream,
    closing: CancellationToken,
    api: Arc<Api>,
    /// End after the first event.
    once: bool,
    lines: VecDeque<Bytes>,
    /// The memory of the latest batch, until its lines have been sent.
    reservation: Option<Reservation>,
    ended: bool,
}

/// Sends the headers immediately and the events as they occur.
pub(super) async fn serve(
    api: &Arc<Api>,
    caller: &V2Caller,
    params: &Params,
) -> Result<Response<Body>, Error> {
    let status = caller.handle(api).status().await.map_err(to_v2_error)?;
    let (revision, compacted) = (status.header.revision.0, status.body.compacted.0);
    let wait_index = i64::try_from(params.wait_index).unwrap_or(i64::MAX);
    if wait_index != 0 && wait_index < compacted {
        return Err(Error {
            code: Code::EventIndexCleared,
            cause: format!("the requested history has been cleared [{compacted}/{wait_index}]"),
            index: revision,
        });
    }
    let scope = Scope {
        path: params.path.clone(),
        recursive: params.recursive,
    };
    let hub = caller.handle(api).watch();
    hub.create(WatchSpec {
        prev_kv: true,
        ..WatchSpec::plain(
            scope.keys(),
            Revision(if wait_index == 0 {
                revision + 1
            } else {
                wait_index
            }),
        )
    });
    let waiting = V2Watch {
        scope,
        hub,
        closing: api.closing.clone(),
        api: Arc::clone(api),
        once: !params.stream,
        lines: VecDeque::new(),
        reservation: None,
        ended: false,
    };
    api.v2.watchers.fetch_add(1, Relaxed);
    let lines = stream::unfold(waiting, async |mut waiting| {
        let line = waiting.next().await?;
        Some((line, waiting))
    });
    let mut reply = response(StatusCode::OK, JSON, Body::Lines(lines.boxed()));
    with_index(api, &mut reply, revision);
    Ok(reply)
}

impl Drop for V2Watch {
    fn drop(&mut self) {
        self.api.v2.watchers.fetch_sub(1, Relaxed);
    }
}

impl V2Watch {
    async fn next(&mut self) -> Option<Bytes> {
        loop {
            if let Some(line) = self.lines.pop_front() {
                self.ended |= self.once;
                return Some(line);
            }
            if self.ended {
                return None;
            }
            self.reservation = None;
            let batch = tokio::select! {
                biased;
                // Safe to cancel: it stays cancelled.
                () = self.closing.cancelled() => return None,
                // Safe to cancel: a batch is either still queued or returned.
                batch = self.hub.next() => batch?.1,
            };
            if let Batch::Events { events, .. } = &batch {
                let bytes: usize = events.iter().map(|event| event_bytes(event, true)).sum();
                self.reservation = Some(self.api.account.stream_response(bytes as u64).await);
            }
            self.push_batch(batch)?;
        }
    }

    /// Queues a batch's events. Returns `None` if the watch has ended.
    fn push_batch(&mut self, batch: Batch) -> Option<()> {
        match batch {
            Batch::Events { events, .. } => {
                let events: Vec<&Event> = events.iter().map(|shared| &shared.event).collect();
                let mut responses = watch_responses(&self.scope, &events, now_ms());
                if self.once {
                    responses.truncate(1);
                }
                let lines = responses
                    .iter()
                    .map(|response| Bytes::from(response.json()));
                self.lines.extend(lines);
                Some(())
            }
            Batch::Compacted { .. } | Batch::Refused { .. } | Batch::Canceled { .. } => None,
            Batch::Created { .. } | Batch::Progress { .. } => Some(()),
        }
    }
}
