//! Runs a connection and all its HTTP/2 streams in one task.
//!
//! Requests that arrive together are then decoded, answered and written together, while their state is in the CPU
//! cache. With one task per stream, other connections run between those steps and evict it. The price is that one
//! connection uses one core at a time. A stream whose client stops reading is dropped, which resets it.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering::SeqCst};
use std::task::{Context, Poll, Wake, Waker};

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::task::AtomicWaker;
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::{Mutex, MutexGuard};
use tokio::task::unconstrained;

use crate::clients::budget::Account;
use crate::clients::stall::{Awaited, StallTimer};

/// Rounds before the task yields to other connections. A request that is answered inline takes about four.
const ROUNDS_MAX: usize = 8;

enum Finished {
    Stream,
    Connection,
}

/// Collects the streams that hyper starts on one connection.
#[derive(Clone)]
pub(super) struct StreamExecutor(Arc<Streams>);

struct Streams {
    started: Mutex<Vec<BoxFuture<'static, Finished>>>,
    account: Arc<Account>,
}

impl<F: Future + Send + 'static> hyper::rt::Executor<F> for StreamExecutor {
    fn execute(&self, stream: F) {
        // All streams would share the task's budget. They need none: they wait for the connection, which has it.
        let stream = unconstrained(until_stalled(stream, Arc::clone(&self.0.account)));
        self.started().push(Box::pin(stream));
    }
}

/// Runs a stream until it ends or its client stops reading.
///
/// hyper asks a body for more as soon as it has queued the previous data. If data was the body's last result, the
/// stream therefore waits for the client.
async fn until_stalled(stream: impl Future, account: Arc<Account>) -> Finished {
    let mut stream = pin!(stream);
    let (mut timer, mut awaited) = (StallTimer::default(), None);
    poll_fn(|cx| {
        let ended = stream.as_mut().poll(cx).is_ready();
        if let Some(offer) = account.flow.take_offer() {
            timer.progress(&account);
            awaited = offer;
        }
        match awaited {
            _ if ended => Poll::Ready(Finished::Stream),
            Some(awaited) => timer.poll(cx, &account, awaited).map(|_| match awaited {
                Awaited::Subscription => Finished::Connection,
                Awaited::Transfer | Awaited::Buffered => Finished::Stream,
            }),
            None => Poll::Pending,
        }
    })
    .await
}

impl StreamExecutor {
    pub(super) fn new(account: Arc<Account>) -> Self {
        let started = Mutex::default();
        Self(Arc::new(Streams { started, account }))
    }

    /// Runs until `connection` ends, then drops its streams. Each round of polls holds a value from `round_guard`.
    pub(super) fn run<G>(
        self,
        connection: impl Future + Send + 'static,
        round_guard: impl Fn() -> G,
    ) -> impl Future<Output = ()> {
        let mut futures = FuturesUnordered::new();
        futures.push(connection.map(|_| Finished::Connection).boxed());
        let task = Arc::new(TaskWaker::default());
        let waker = Waker::from(Arc::clone(&task));
        poll_fn(move |cx| {
            task.waker.register(cx.waker());
            for _ in 0..ROUNDS_MAX {
                task.state.swap(POLLING, SeqCst);
                let guard = round_guard();
                if self.poll_round(&mut futures, &waker).is_ready() {
                    futures.clear();
                    // A stream may hold a clone of this executor.
                    self.started().clear();
                    return Poll::Ready(());
                }
                drop(guard);
                if task.state.swap(IDLE, SeqCst) == POLLING {
                    return Poll::Pending;
                }
            }
            cx.waker().wake_by_ref();
            Poll::Pending
        })
    }

    /// Polls the woken and the new futures. Ready when the connection has ended.
    fn poll_round(
        &self,
        futures: &mut FuturesUnordered<BoxFuture<'static, Finished>>,
        waker: &Waker,
    ) -> Poll<()> {
        loop {
            match futures.poll_next_unpin(&mut Context::from_waker(waker)) {
                Poll::Ready(Some(Finished::Stream)) => {}
                Poll::Ready(Some(Finished::Connection) | None) => return Poll::Ready(()),
                Poll::Pending => {
                    let mut started = self.started();
                    if started.is_empty() {
                        return Poll::Pending;
                    }
                    for stream in started.drain(..) {
                        futures.push(stream);
                    }
                }
            }
        }
    }

    fn started(&self) -> MutexGuard<'_, Vec<BoxFuture<'static, Finished>>> {
        self.0.started.lock()
    }
}

const IDLE: u8 = 0;
const POLLING: u8 = 1;
const WOKEN: u8 = 2;

/// Turns a wake-up during a round into another round. The runtime would move the task to the back of its queue.
#[derive(Default)]
struct TaskWaker {
    state: AtomicU8,
    waker: AtomicWaker,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.swap(WOKEN, SeqCst) == IDLE {
            self.waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::time::Duration;

    use hyper::rt::Executor as _;
    use tokio::sync::oneshot;

    use super::*;
    use crate::clients::budget::Budget;

    fn executor() -> StreamExecutor {
        StreamExecutor::new(Account::new(&Budget::new(
            0,
            Duration::ZERO,
            Duration::ZERO,
        )))
    }

    #[test]
    fn a_stream_responds_within_one_poll_of_the_task() {
        let executor = executor();
        let streams = executor.clone();
        let connection = async move {
            let (sender, response) = oneshot::channel();
            streams.execute(async { sender.send(()) });
            response.await.unwrap();
        };
        assert_eq!(executor.run(connection, || ()).now_or_never(), Some(()));
    }

    #[test]
    fn streams_end_with_their_connection() {
        let (executor, resource) = (executor(), Arc::new(()));
        let held = (executor.clone(), Arc::clone(&resource));
        executor.execute(pending().map(|()| drop(held)));
        executor.run(async {}, || ()).now_or_never().unwrap();
        assert_eq!(Arc::strong_count(&resource), 1);
    }

    #[tokio::test]
    async fn a_busy_stream_starves_neither_other_tasks_nor_its_connection() {
        let executor = executor();
        executor.execute(poll_fn(|cx| {
            cx.waker().wake_by_ref();
            Poll::<()>::Pending
        }));
        let (sender, other) = oneshot::channel();
        let connection = tokio::spawn(async { sender.send(7) });
        executor.run(connection, || ()).await;
        assert_eq!(other.await, Ok(7));
    }
}
