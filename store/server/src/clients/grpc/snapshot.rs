//! `Maintenance.Snapshot`: everything there is, as a file of etcd, in pieces, all at one revision.
//!
//! The member only notes what there is now; making the file of it goes on beside the writes, on the threads that may block:
//! a piece is made while the client takes the one before. So what a client that does not read costs is two of them, and the
//! memory of what has been compacted since.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use futures::Stream;
use ring::digest::{Context, SHA256};
use store_bolt::etcd::{self, Export};
use store_proto::etcdserverpb as pb;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::task::{JoinError, JoinHandle, spawn_blocking};
use tonic::Status;

use super::errors::{ApiError, status};
use crate::clients::api::Api;

/// Bytes of a message, as in etcd.
const BLOB_BYTES: usize = 32 << 10;

/// Bytes made at once: some milliseconds on a thread that may block, so that changing threads does not count.
const PIECE_BYTES: usize = 1 << 20;

/// Snapshots taken at the same time. Each keeps a thread busy as long as its client is fast enough; four are an
/// operator's, a schedule's and two that overlap.
const SNAPSHOTS_MAX: usize = 4;

/// The places for snapshots.
pub(crate) fn places() -> Arc<Semaphore> {
    Arc::new(Semaphore::new(SNAPSHOTS_MAX))
}

/// A snapshot on its way out.
struct Sending {
    api: Arc<Api>,
    /// `None` once all of it has been made.
    making: Option<JoinHandle<Making>>,
    /// Of all there is, once that has been made.
    digest: Bytes,
    /// Made and not yet sent.
    ready: Bytes,
    /// Bytes to send, without the digest.
    left: u64,
    ended: bool,
    began: Instant,
    _place: OwnedSemaphorePermit,
}

/// The file as far as it has been made.
struct Making {
    export: Export,
    /// Of a gibibyte it takes more time than all else, which ring's needs half as much of as others.
    digest: Context,
    /// What was made last; `None` behind the end.
    piece: Option<Vec<u8>>,
}

impl Making {
    fn next(mut self) -> Self {
        self.piece = self.export.piece(PIECE_BYTES);
        if let Some(piece) = &self.piece {
            self.digest.update(piece);
        }
        self
    }
}

/// Opens the stream.
pub(crate) async fn snapshot(
    api: Arc<Api>,
    _request: pb::SnapshotRequest,
) -> Result<impl Stream<Item = Result<pb::SnapshotResponse, Status>> + Send, Status> {
    let place = Arc::clone(&api.snapshots).try_acquire_owned();
    let place = place.map_err(|_| Status::from(ApiError::TooManyRequests))?;
    let answer = api.handle.snapshot().await.map_err(status)?;
    let (term, content) = (answer.header.term, answer.body);
    let begin = move || Making {
        export: Export::new(content, term),
        digest: Context::new(&SHA256),
        piece: None,
    };
    let begun = spawn_blocking(begin)
        .await
        .map_err(|error| broken(&error))?;
    let sending = Sending {
        api,
        left: begun.export.bytes(),
        making: Some(spawn_blocking(|| begun.next())),
        digest: Bytes::new(),
        ready: Bytes::new(),
        ended: false,
        began: Instant::now(),
        _place: place,
    };
    Ok(futures::stream::unfold(sending, async |mut sending| {
        if sending.ended {
            return None;
        }
        let piece = sending.next().await;
        sending.ended |= piece.is_err();
        Some((piece, sending))
    }))
}

impl Sending {
    async fn next(&mut self) -> Result<pb::SnapshotResponse, Status> {
        if self.api.closing.is_cancelled() {
            return Err(ApiError::Stopped.into());
        }
        if self.ready.is_empty() {
            self.make().await?;
        }
        let blob = if self.ready.is_empty() {
            self.ended = true;
            self.api.accounts.snapshots.observe(self.began.elapsed());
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

    /// Takes the next piece, and has the one behind it made; nothing is ready after the last.
    async fn make(&mut self) -> Result<(), Status> {
        let Some(making) = self.making.take() else {
            return Ok(());
        };
        let mut made = making.await.map_err(|error| broken(&error))?;
        match made.piece.take() {
            Some(piece) => {
                self.ready = Bytes::from(piece);
                self.making = Some(spawn_blocking(|| made.next()));
            }
            None => self.digest = Bytes::copy_from_slice(made.digest.finish().as_ref()),
        }
        Ok(())
    }
}

fn broken(error: &JoinError) -> Status {
    Status::internal(format!("make a snapshot: {error}"))
}
