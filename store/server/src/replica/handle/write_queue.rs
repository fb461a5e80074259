//! Lets a burst of larger writes wait, instead of running into the member's limit on pending proposals.
//!
//! Medium and large writes each get a third of that limit. The last third stays free for small ones, which do not queue.

use std::sync::Arc;
use std::time::Duration;

use store_machine::command::Command;
use store_machine::reply::Reply;
use store_member::response::Body;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, sleep, timeout_at};

use super::{Failure, Handle, PendingResponse, WithHeader, reply};
use crate::replica::driver::inbox::Request;

/// A third of the limit holds 8,000 commands of this size, so they need no queue.
pub(super) const UNQUEUED_BYTES_MAX: u64 = 1 << 10;

const MEDIUM_BYTES_MAX: u64 = 64 << 10;

/// Pending bytes per queue. One append writes as much.
const PENDING_BYTES_MAX: u32 = 8 << 20;

/// As long as a call waits for memory.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The pause after the leader was busy with the writes of other members: about one sync of a full append.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// One permit per byte.
pub(super) struct WriteQueue {
    medium: Arc<Semaphore>,
    large: Arc<Semaphore>,
}

impl Default for WriteQueue {
    fn default() -> Self {
        let permits = || Arc::new(Semaphore::new(PENDING_BYTES_MAX as usize));
        Self {
            medium: permits(),
            large: permits(),
        }
    }
}

impl Handle {
    pub(super) async fn propose_queued(
        &self,
        command: Command,
        bytes: u64,
    ) -> Result<WithHeader<Reply>, Failure> {
        let queue = match bytes {
            ..=MEDIUM_BYTES_MAX => &self.writes.medium,
            _ => &self.writes.large,
        };
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX);
        let permits = permits.min(PENDING_BYTES_MAX);
        let deadline = Instant::now() + WAIT_MAX;
        let permit = timeout_at(deadline, Arc::clone(queue).acquire_many_owned(permits)).await;
        // The semaphore is never closed.
        let Ok(Ok(permit)) = permit else {
            self.counters.refused_busy.add(1);
            return Err(Failure::TooManyRequests);
        };
        let mut pending = PendingWrite {
            response: None,
            permit: Some(permit),
        };
        loop {
            let (sender, outcome) = oneshot::channel();
            let request = Request::Propose(command.clone());
            let result = match self.count_refusal(self.inbox.submit(request, bytes, sender)) {
                Ok(()) => {
                    let pick: Pick = reply;
                    let response = pending.response.insert(PendingResponse { outcome, pick });
                    response.await
                }
                Err(failure) => Err(failure),
            };
            pending.response = None;
            match result {
                // The command was not proposed, so it is safe to repeat.
                Err(Failure::TooManyRequests) if Instant::now() < deadline => {
                    sleep(RETRY_PAUSE).await;
                }
                result => return result,
            }
        }
    }
}

type Pick = fn(Body) -> Option<Reply>;

/// Keeps the permit until the member has finished, even if the client cancels its call.
struct PendingWrite {
    response: Option<PendingResponse<Pick>>,
    permit: Option<OwnedSemaphorePermit>,
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        if let Some(response) = self.response.take()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let permit = self.permit.take();
            runtime.spawn(async move {
                let _ = response.await;
                drop(permit);
            });
        }
    }
}
