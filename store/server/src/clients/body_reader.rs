//! Reads request bodies with a size limit, a memory reservation and the stall timeout.
//! The caller holds the reservation until the request has been served.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, ready};
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::Body;
use thiserror::Error;
use tonic::Status;

use crate::clients::budget::{Account, Exhausted, Reservation, SMALL_BYTES_MAX};
use crate::clients::grpc::errors::ApiError;
use crate::clients::stall::{Awaited, StallTimer};

/// A request up to this size is not counted. It never waits for the member, which bounds their number.
const UNCOUNTED_BYTES_MAX: usize = 1 << 10;

/// A complete request and its memory.
pub(crate) type Received = (Bytes, Option<Reservation>);

#[derive(Debug, Error)]
pub(crate) enum BodyError {
    #[error("http: request body too large")]
    TooLarge,
    #[error("no request data received for {} s", .0.as_secs())]
    Stalled(Duration),
    #[error("etcdserver: too many requests")]
    Full,
    /// The stream failed, so the client will not see the response.
    #[error("failed to read the request body: {0}")]
    Broken(hyper::Error),
}

impl From<Exhausted> for BodyError {
    fn from(Exhausted: Exhausted) -> Self {
        Self::Full
    }
}

impl From<Exhausted> for Status {
    fn from(Exhausted: Exhausted) -> Self {
        ApiError::TooManyRequests.into()
    }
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

/// Reads the next data chunk, subject to the stall timeout.
pub(crate) fn next_chunk(
    account: &Account,
    body: &mut (impl Body<Data = Bytes, Error = hyper::Error> + Unpin),
) -> impl Future<Output = Result<Option<Bytes>, BodyError>> {
    let mut timer = StallTimer::default();
    poll_fn(move |cx| {
        while let Poll::Ready(frame) = Pin::new(&mut *body).poll_frame(cx) {
            timer.progress(account);
            let Some(frame) = frame else {
                return Poll::Ready(Ok(None));
            };
            if let Ok(data) = frame.map_err(BodyError::Broken)?.into_data() {
                return Poll::Ready(Ok(Some(data)));
            }
        }
        let waited = ready!(timer.poll(cx, account, Awaited::Transfer));
        Poll::Ready(Err(BodyError::Stalled(waited)))
    })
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

/// Counts a request that has arrived in one chunk.
pub(crate) fn count_whole(account: &Arc<Account>, bytes: usize) -> Option<Reservation> {
    (bytes > UNCOUNTED_BYTES_MAX).then(|| account.in_use(bytes as u64))
}

/// The reservation of a partial request.
#[derive(Default)]
pub(crate) struct Partial {
    reservation: Option<Reservation>,
    reserved_bytes: usize,
}

impl Partial {
    /// Reserves memory for a request of at most `bytes_max`, of which `received` bytes have arrived. It takes two
    /// steps at most and holds nothing while it waits, so partial requests cannot wait for each other.
    pub(crate) async fn reserve(
        &mut self,
        account: &Arc<Account>,
        received: usize,
        bytes_max: usize,
    ) -> Result<(), Exhausted> {
        let bytes = match received {
            ..SMALL_BYTES_MAX => bytes_max.min(SMALL_BYTES_MAX),
            _ => bytes_max,
        };
        if bytes > self.reserved_bytes {
            *self = Self::default();
            self.reservation = Some(account.request(bytes).await?);
            self.reserved_bytes = bytes;
        }
        Ok(())
    }
}

/// Reads a whole body. Fails without reading if its declared length exceeds `bytes_max`.
pub(crate) async fn read_to_end(
    account: &Arc<Account>,
    mut body: impl Body<Data = Bytes, Error = hyper::Error> + Unpin,
    bytes_max: usize,
) -> Result<Received, BodyError> {
    let announced = body.size_hint();
    if announced.lower() > bytes_max as u64 {
        return Err(BodyError::TooLarge);
    }
    let Some(first) = next_chunk(account, &mut body).await? else {
        return Ok((Bytes::new(), None));
    };
    let fits = |bytes: usize| {
        let fits = bytes <= bytes_max;
        fits.then_some(()).ok_or(BodyError::TooLarge)
    };
    fits(first.len())?;
    if body.is_end_stream() {
        let reservation = count_whole(account, first.len());
        return Ok((first, reservation));
    }
    let expected = announced.exact().and_then(|all| usize::try_from(all).ok());
    let mut partial = Partial::default();
    let mut all = BytesMut::from(first);
    loop {
        let received = expected.unwrap_or(all.len());
        let expected = expected.unwrap_or(bytes_max);
        partial.reserve(account, received, expected).await?;
        let Some(chunk) = next_chunk(account, &mut body).await? else {
            break;
        };
        fits(all.len() + chunk.len())?;
        all.put_slice(&chunk);
    }
    if let Some(reservation) = &mut partial.reservation {
        reservation.shrink(all.len() as u64);
    }
    Ok((all.freeze(), partial.reservation))
}
