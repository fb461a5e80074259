//! Splits a request stream into gRPC length-prefixed messages and decodes them.
//!
//! A stream may idle indefinitely between messages, as watches and keep-alives do. A partial message must make progress
//! and fit the memory budget, or the stream fails. A message within one frame is decoded without copying.

use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::Stream;
use futures::future::BoxFuture;
use hyper::body::{Body as _, Incoming};
use prost::Message;
use tonic::Status;

use crate::clients::api::Api;
use crate::clients::body_reader::{self, BodyError};
use crate::clients::grpc::stats::{MessageCount, RequestCounter};
use crate::clients::grpc::unary::{PREFIX_BYTES, decode, frame_len, unframe};

pub(super) struct RequestStream<M> {
    source: Source,
    /// Bytes received but not yet decoded.
    buffered: Bytes,
    api: Arc<Api>,
    stats: RequestCounter,
    messages: PhantomData<fn() -> M>,
}

/// Where the next bytes come from.
enum Source {
    Body(Incoming),
    /// Reassembling a message that spans several frames.
    Joining(BoxFuture<'static, Result<(Incoming, Bytes), Status>>),
    Ended,
}

impl<M: Message + Default> RequestStream<M> {
    pub(super) fn new(body: Incoming, api: Arc<Api>, stats: RequestCounter) -> Self {
        Self {
            source: Source::Body(body),
            buffered: Bytes::new(),
            api,
            stats,
            messages: PhantomData,
        }
    }

    /// Decodes the first buffered message, if it is complete.
    fn decode_buffered(&mut self) -> Result<Option<M>, Status> {
        let Some(message) = split(&mut self.buffered, self.api.limits.receive_bytes_max)? else {
            return Ok(None);
        };
        self.stats.received(MessageCount::one(message.len()));
        decode(message).map(Some)
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<M>, Status>> {
        loop {
            match &mut self.source {
                Source::Ended => return Poll::Ready(Ok(None)),
                Source::Joining(joining) => {
                    let (body, joined) = ready!(joining.as_mut().poll(cx))?;
                    self.source = Source::Body(body);
                    self.buffered = joined;
                }
                Source::Body(_) if !self.buffered.is_empty() => {
                    if let Some(message) = self.decode_buffered()? {
                        return Poll::Ready(Ok(Some(message)));
                    }
                    let partial = std::mem::take(&mut self.buffered);
                    if let Source::Body(body) = std::mem::replace(&mut self.source, Source::Ended) {
                        let joining = read_remainder(Arc::clone(&self.api), body, partial);
                        self.source = Source::Joining(Box::pin(joining));
                    }
                }
                Source::Body(body) => match ready!(Pin::new(body).poll_frame(cx)) {
                    None => self.source = Source::Ended,
                    Some(frame) => {
                        let frame = frame.map_err(BodyError::Broken)?;
                        // The only other frames are trailers, which are ignored.
                        self.buffered = frame.into_data().unwrap_or_default();
                    }
                },
            }
        }
    }
}

impl<M: Message + Default> Stream for RequestStream<M> {
    type Item = Result<M, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let message = ready!(this.poll(cx));
        if message.is_err() {
            this.source = Source::Ended;
            this.buffered = Bytes::new();
        }
        Poll::Ready(message.transpose())
    }
}

/// Splits off the first message, if it is complete, and strips its prefix.
fn split(bytes: &mut Bytes, bytes_max: usize) -> Result<Option<Bytes>, Status> {
    let needed = frame_len(bytes, bytes_max)?;
    if bytes.len() < needed {
        return Ok(None);
    }
    unframe(bytes.split_to(needed), bytes_max).map(Some)
}

/// Reads until the message that starts in `partial` is complete. The result includes any bytes after it.
async fn read_remainder(
    api: Arc<Api>,
    mut body: Incoming,
    partial: Bytes,
) -> Result<(Incoming, Bytes), Status> {
    let bytes_max = api.limits.receive_bytes_max;
    let mut joined = BytesMut::from(partial);
    let mut reservation = None;
    loop {
        let needed = frame_len(&joined, bytes_max)?;
        if joined.len() >= needed {
            return Ok((body, joined.freeze()));
        }
        if joined.len() >= PREFIX_BYTES && reservation.is_none() {
            reservation = Some(api.account.request(needed).await?);
            joined.reserve(needed - joined.len());
        }
        match body_reader::next_chunk(&api.account, &mut body).await? {
            Some(chunk) => joined.put_slice(&chunk),
            None => return Err(Status::internal("grpc: the stream ends inside a message")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_taken_off_one_by_one() {
        let mut wire = BytesMut::new();
        let sizes = [0, 1, 300, 0, 7];
        for size in sizes {
            wire.put_u8(0);
            wire.put_u32(size);
            wire.put_bytes(b'm', size as usize);
        }
        let wire = wire.freeze();
        for cut in 0..=wire.len() {
            let mut bytes = wire.slice(..cut);
            let mut taken = 0;
            while let Some(message) = split(&mut bytes, 300).unwrap() {
                assert_eq!(message.len(), sizes[taken] as usize);
                taken += 1;
            }
            let ends = sizes.iter().scan(0, |end, size| {
                *end += PREFIX_BYTES + *size as usize;
                Some(*end)
            });
            assert_eq!(taken, ends.filter(|end| *end <= cut).count(), "{cut}");
        }
        let mut large = wire.slice(PREFIX_BYTES + PREFIX_BYTES + 1..);
        assert!(split(&mut large, 299).is_err());
    }
}
