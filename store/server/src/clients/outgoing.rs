//! Hands a response body to the HTTP library, in pieces that count against the budget until they are written.
//! The library accepts a piece only when the client has made room, so each accepted piece is progress.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use hyper::body::{Frame, SizeHint};
use tonic::Status;

use crate::clients::body::Body;
use crate::clients::budget::{Account, Reservation};
use crate::clients::stall::Awaited;

/// Larger data is split. The chunks of large ranges, which slightly exceed 64 KiB, are not.
const WHOLE_BYTES_MAX: usize = 80 << 10;

/// Two HTTP/2 frames.
const PIECE_BYTES: usize = 32 << 10;

/// The library's state of a call, which lives as long as the call's last piece.
const PIECE_OVERHEAD_BYTES: u64 = 1 << 10;

pub(crate) struct Outgoing {
    body: Body,
    /// The rest of the data that is being split.
    rest: Bytes,
    account: Arc<Account>,
}

impl Outgoing {
    pub(crate) const fn new(body: Body, account: Arc<Account>) -> Self {
        Self {
            body,
            rest: Bytes::new(),
            account,
        }
    }

    fn piece(&self, bytes: Bytes) -> Frame<Piece> {
        self.account
            .flow
            .offer(Some(match self.body.is_subscription() {
                true => Awaited::Subscription,
                false => Awaited::Transfer,
            }));
        let charged = bytes.len() as u64 + PIECE_OVERHEAD_BYTES;
        Frame::data(Piece {
            bytes,
            _reservation: self.account.unsent(charged),
        })
    }
}

impl hyper::body::Body for Outgoing {
    type Data = Piece;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Piece>, Status>>> {
        if self.rest.is_empty() {
            self.account.flow.offer(None);
            let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(cx)?) else {
                return Poll::Ready(None);
            };
            match frame.into_data() {
                Ok(data) if data.len() > WHOLE_BYTES_MAX => self.rest = data,
                Ok(data) => return Poll::Ready(Some(Ok(self.piece(data)))),
                Err(frame) => {
                    return Poll::Ready(frame.into_trailers().ok().map(Frame::trailers).map(Ok));
                }
            }
        }
        // A copy, because a slice would keep all the data in memory after its reservation has ended.
        let length = self.rest.len().min(PIECE_BYTES);
        let piece = Bytes::copy_from_slice(&self.rest[..length]);
        self.rest = self.rest.slice(length..);
        Poll::Ready(Some(Ok(self.piece(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let hint = self.body.size_hint();
        match hint.exact() {
            Some(bytes) => SizeHint::with_exact(bytes + self.rest.len() as u64),
            None => hint,
        }
    }
}

pub(crate) struct Piece {
    bytes: Bytes,
    _reservation: Reservation,
}

impl Buf for Piece {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
    }
}
