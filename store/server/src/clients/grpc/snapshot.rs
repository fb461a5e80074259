//! `Maintenance.Snapshot`: streams the state at one revision as an etcd database file.
//!
//! The member only captures a cursor. Blocking threads build the file concurrently with writes, one chunk ahead of the
//! client. A stalled client therefore holds two chunks, plus the data compacted since it began.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::Stream;
use ring::digest::{Context, SHA256};
use store_bolt::etcd::{self, Export};
use store_proto::etcdserverpb as pb;
use tokio::sync::Semaphore;
use tokio::task::{JoinError, JoinHandle, spawn_blocking};
use tonic::Status;

use super::errors::{ApiError, status};
use crate::clients::api::Api;
use crate::clients::budget::Reservation;

/// Payload size of one message, as in etcd.
const BLOB_BYTES: usize = 32 << 10;

/// Bytes built per blocking task. That takes a few milliseconds, which amortizes the thread switch.
const CHUNK_BYTES: usize = 1 << 20;

/// Threads that build chunks. Four allows a manual snapshot, a scheduled one and two that overlap. More take turns.
const THREADS_MAX: usize = 4;

/// A snapshot reserves the budget divided by this: for its two chunks, and for the compacted data that it keeps.
const BUDGET_DIVISOR: u64 = 16;

/// Creates the semaphore that limits the building threads.
pub(crate) fn permits() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(THREADS_MAX))
}

struct SnapshotStream {
    api: Arc<Api>,
    /// The task that builds the next chunk. `None` once the file is complete.
    build_task: Option<JoinHandle<FileBuilder>>,
    /// SHA-256 of the file, set once it is complete.
    digest: Bytes,
    /// Bytes built but not yet sent.
    ready: Bytes,
    /// Bytes to send, without the digest.
    left: u64,
    ended: bool,
    started_at: Instant,
    _reservation: Reservation,
}

/// Builds the file incrementally.
struct FileBuilder {
    export: Export,
    /// Hashing dominates the time for a gibibyte. ring's SHA-256 takes half as long as the alternatives.
    digest: Context,
    /// The latest chunk, or `None` at the end of the file.
    chunk: Option<Vec<u8>>,
}

impl FileBuilder {
    fn next(mut self) -> Self {
        self.chunk = self.export.next_chunk(CHUNK_BYTES);
        if let Some(chunk) = &self.chunk {
            self.digest.update(chunk);
        }
        self
    }
}

pub(crate) async fn snapshot(
    api: Arc<Api>,
    _request: pb::SnapshotRequest,
) -> Result<impl Stream<Item = Result<pb::SnapshotResponse, Status>> + Send, Status> {
    let reservation = api.account.response(api.budget.bytes() / BUDGET_DIVISOR);
    let reservation = reservation.await?;
    let response = api.handle.snapshot().await.map_err(status)?;
    let (term, content) = (response.header.term, response.body);
    let begin = move || FileBuilder {
        export: Export::new(content, term),
        digest: Context::new(&SHA256),
        chunk: None,
    };
    let builder = build(&api, begin)
        .await
        .await
        .map_err(|error| build_failed(&error))?;
    let sending = SnapshotStream {
        left: builder.export.bytes(),
        build_task: Some(build(&api, || builder.next()).await),
        api,
        digest: Bytes::new(),
        ready: Bytes::new(),
        ended: false,
        started_at: Instant::now(),
        _reservation: reservation,
    };
    Ok(futures::stream::unfold(sending, async |mut sending| {
        if sending.ended {
            return None;
        }
        let chunk = sending.next().await;
        sending.ended |= chunk.is_err();
        Some((chunk, sending))
    }))
}

impl SnapshotStream {
    async fn next(&mut self) -> Result<pb::SnapshotResponse, Status> {
        if self.api.closing.is_cancelled() {
            return Err(ApiError::Stopped.into());
        }
        if self.ready.is_empty() {
            self.advance().await?;
        }
        let blob = if self.ready.is_empty() {
            self.ended = true;
            self.api
                .call_stats
                .snapshots
                .observe(self.started_at.elapsed());
            std::mem::take(&mut self.digest)
        } else {
            self.ready.split_to(BLOB_BYTES.min(self.ready.len()))
        };
        if !self.ended {
            self.left = self.left.saturating_sub(blob.len() as u64);
        }
        Ok(pb::SnapshotResponse {
            // As in etcd.
            header: None,
            remaining_bytes: self.left,
            blob,
            version: etcd::SINCE_RELEASE.to_owned(),
        })
    }

    /// Waits for the next chunk and starts building the following one. Leaves `ready` empty at the end.
    async fn advance(&mut self) -> Result<(), Status> {
        let Some(task) = self.build_task.take() else {
            return Ok(());
        };
        let mut builder = task.await.map_err(|error| build_failed(&error))?;
        match builder.chunk.take() {
            Some(chunk) => {
                self.ready = Bytes::from(chunk);
                self.build_task = Some(build(&self.api, || builder.next()).await);
            }
            None => self.digest = Bytes::copy_from_slice(builder.digest.finish().as_ref()),
        }
        Ok(())
    }
}

/// Waits for one of the building threads and starts `step` on it.
async fn build(
    api: &Api,
    step: impl FnOnce() -> FileBuilder + Send + 'static,
) -> JoinHandle<FileBuilder> {
    // The semaphore is never closed.
    let permit = Arc::clone(&api.snapshots).acquire_owned().await;
    spawn_blocking(move || {
        let _permit = permit;
        step()
    })
}

fn build_failed(error: &JoinError) -> Status {
    Status::internal(format!("failed to build the snapshot: {error}"))
}
