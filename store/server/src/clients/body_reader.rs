//! Reads request bodies with a size limit, a shared memory budget and a stall timeout.
//!
//! A body that arrives in one chunk needs no reservation. A longer one reserves its full size until it is complete,
//! which bounds the memory held by partial requests.

use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::FutureExt as _;
use http_body_util::BodyExt as _;
use hyper::body::Body;
use thiserror::Error;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tonic::Status;

use crate::clients::grpc::errors::ApiError;

/// Bytes per semaphore permit.
const PERMIT_BYTES: usize = 1 << 10;

/// The budget holds this many partial requests of the maximum size, 128 MiB by default. Further uploads wait.
const LARGEST_AT_ONCE: usize = 64;

#[derive(Debug, Error)]
pub(crate) enum BodyError {
    #[error("http: request body too large")]
    TooLarge,
    #[error("no request data received for {} s", .0.as_secs())]
    Stalled(Duration),
    /// Other partial requests have exhausted the budget.
    #[error("too many partially received requests")]
    Full,
    /// The stream failed, so the client will not see the response.
    #[error("failed to read the request body: {0}")]
    Broken(hyper::Error),
}

impl From<BodyError> for Status {
    fn from(unread: BodyError) -> Self {
        match unread {
            BodyError::TooLarge => ApiError::RequestTooLarge.into(),
            BodyError::Full => ApiError::TooManyRequests.into(),
            BodyError::Stalled(_) => Self::deadline_exceeded(unread.to_string()),
            BodyError::Broken(_) => Self::cancelled(unread.to_string()),
        }
    }
}

pub(crate) struct BodyReader {
    permits: Arc<Semaphore>,
    units: u32,
    /// Maximum time between two chunks.
    read_timeout: Duration,
}

impl BodyReader {
    /// `largest_bytes` is the maximum request size.
    pub(crate) fn new(largest_bytes: usize, read_timeout: Duration) -> Self {
        let units = (largest_bytes / PERMIT_BYTES).saturating_mul(LARGEST_AT_ONCE);
        let units = u32::try_from(units).unwrap_or(u32::MAX).max(1);
        let permits = usize::try_from(units).unwrap_or(usize::MAX);
        Self {
            permits: Arc::new(Semaphore::new(permits.min(Semaphore::MAX_PERMITS))),
            units,
            read_timeout,
        }
    }

    /// Reads the next data chunk, subject to the stall timeout.
    pub(crate) async fn next_chunk(
        &self,
        body: &mut (impl Body<Data = Bytes, Error = hyper::Error> + Unpin),
    ) -> Result<Option<Bytes>, BodyError> {
        loop {
            // The frame is nearly always ready, so start a timer only if it is not.
            let frame = match body.frame().now_or_never() {
                Some(frame) => frame,
                // Boxed so that the timer does not enlarge the future of every call.
                None => Box::pin(timeout(self.read_timeout, body.frame()))
                    .await
                    .map_err(|_| BodyError::Stalled(self.read_timeout))?,
            };
            match frame {
                None => return Ok(None),
                Some(Err(error)) => return Err(BodyError::Broken(error)),
                Some(Ok(frame)) => {
                    if let Ok(data) = frame.into_data() {
                        return Ok(Some(data));
                    }
                }
            }
        }
    }

    /// Reads the next data chunk without a timeout.
    pub(crate) async fn next_chunk_untimed(
        body: &mut (impl Body<Data = Bytes, Error = hyper::Error> + Unpin),
    ) -> Result<Option<Bytes>, BodyError> {
        while let Some(frame) = body.frame().await {
            if let Ok(data) = frame.map_err(BodyError::Broken)?.into_data() {
                return Ok(Some(data));
            }
        }
        Ok(None)
    }

    /// Reserves memory for a body of up to `bytes`, capped at the whole budget.
    pub(crate) async fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit, BodyError> {
        let units = u32::try_from(bytes.div_ceil(PERMIT_BYTES)).unwrap_or(u32::MAX);
        let permits = Arc::clone(&self.permits).acquire_many_owned(units.min(self.units));
        match Box::pin(timeout(self.read_timeout, permits)).await {
            Ok(Ok(permits)) => Ok(permits),
            // The semaphore is never closed.
            Ok(Err(_)) | Err(_) => Err(BodyError::Full),
        }
    }

    /// Reads a whole body. Fails without reading if its declared length exceeds `bytes_max`.
    pub(crate) async fn read_to_end(
        &self,
        mut body: impl Body<Data = Bytes, Error = hyper::Error> + Unpin,
        bytes_max: usize,
    ) -> Result<Bytes, BodyError> {
        let announced = body.size_hint().lower();
        if announced > bytes_max as u64 {
            return Err(BodyError::TooLarge);
        }
        let Some(first) = self.next_chunk(&mut body).await? else {
            return Ok(Bytes::new());
        };
        let fits = |bytes: usize| {
            let fits = bytes <= bytes_max;
            fits.then_some(()).ok_or(BodyError::TooLarge)
        };
        fits(first.len())?;
        if body.is_end_stream() {
            return Ok(first);
        }
        let expected = body.size_hint().exact();
        let expected = expected.and_then(|rest| usize::try_from(rest).ok());
        let expected = expected.map_or(bytes_max, |rest| first.len() + rest);
        let _reservation = self.reserve(expected).await?;
        let mut all = BytesMut::from(first);
        while let Some(chunk) = self.next_chunk(&mut body).await? {
            fits(all.len() + chunk.len())?;
            all.put_slice(&chunk);
        }
        Ok(all.freeze())
    }
}
