//! Holds back each large message of a response stream until there is memory to encode it.
//! gRPC and the JSON gateway both use it.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use futures::future::BoxFuture;
use futures::{FutureExt as _, Stream, StreamExt as _};
use tonic::Status;

use crate::clients::budget::{Account, Reservation, UNRESERVED_BYTES_MAX};
use crate::clients::grpc::services::StreamMessage;

pub(crate) struct Paced<A, S> {
    responses: S,
    account: Arc<Account>,
    /// A message that waits for its reservation.
    waiting: Option<BoxFuture<'static, (A, Reservation)>>,
    /// The memory of the latest message. The next one is requested only when that one has been sent.
    reservation: Option<Reservation>,
}

impl<A, S> Paced<A, S> {
    pub(crate) const fn new(responses: S, account: Arc<Account>) -> Self {
        Self {
            responses,
            account,
            waiting: None,
            reservation: None,
        }
    }
}

impl<A: StreamMessage, S: Stream<Item = Result<A, Status>> + Unpin> Stream for Paced<A, S> {
    type Item = Result<A, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        this.reservation = None;
        loop {
            if let Some(waiting) = &mut this.waiting {
                let (message, reservation) = ready!(waiting.poll_unpin(cx));
                (this.waiting, this.reservation) = (None, Some(reservation));
                return Poll::Ready(Some(Ok(message)));
            }
            let Some(message) = ready!(this.responses.poll_next_unpin(cx)?) else {
                return Poll::Ready(None);
            };
            let bytes = message.memory_bytes();
            if bytes <= UNRESERVED_BYTES_MAX {
                return Poll::Ready(Some(Ok(message)));
            }
            let account = Arc::clone(&this.account);
            this.waiting = Some(Box::pin(async move {
                let reservation = account.stream_response(bytes as u64).await;
                (message, reservation)
            }));
        }
    }
}
