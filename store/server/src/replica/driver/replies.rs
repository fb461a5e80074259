//! Delivers replies to the waiting tasks.
//!
//! The driver thread is outside the runtime, so each wake goes through the runtime's global queue. The first woken task
//! may also preempt the driver, and the remaining replies then go out one by one. A busy turn therefore passes its
//! replies to a dispatcher task inside the runtime, with a single wake.

use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

use crate::replica::driver::inbox::Outcome;

/// Minimum replies per turn for using the dispatcher. With fewer, waking it costs more than it saves.
const DISPATCH_REPLIES_MIN: usize = 8;

/// A reply and the channel to its requester.
type Delivery = (oneshot::Sender<Outcome>, Outcome);

pub(crate) struct Replies {
    /// `None` for a driver that was started outside of a runtime.
    dispatcher: Option<UnboundedSender<Vec<Delivery>>>,
}

impl Replies {
    /// Spawns the dispatcher task, which exits when this value is dropped.
    pub(crate) fn new() -> Self {
        let dispatcher = Handle::try_current().ok().map(|runtime| {
            let (dispatcher, mut batches) = unbounded_channel();
            runtime.spawn(async move {
                while let Some(batch) = batches.recv().await {
                    deliver(batch);
                }
            });
            dispatcher
        });
        Self { dispatcher }
    }

    pub(crate) fn send(&self, deliveries: impl ExactSizeIterator<Item = Option<Delivery>>) {
        match &self.dispatcher {
            Some(dispatcher)
                if deliveries.len() >= DISPATCH_REPLIES_MIN && Handle::try_current().is_err() =>
            {
                // In an abrupt shutdown, the runtime may stop before the driver.
                if let Err(unsent) = dispatcher.send(deliveries.flatten().collect()) {
                    deliver(unsent.0);
                }
            }
            _ => deliver(deliveries.flatten()),
        }
    }
}

fn deliver(deliveries: impl IntoIterator<Item = Delivery>) {
    for (response, outcome) in deliveries {
        // The request may have been cancelled.
        let _ = response.send(outcome);
    }
}

#[cfg(test)]
mod tests {
    use store_member::response::{Failure, Header};
    use tokio::runtime::Runtime;

    use super::*;

    /// Sends replies and waits for them. Every third one has no requester.
    fn all_arrive(replies: &Replies, deliveries: u64) {
        let mut awaited = Vec::new();
        let deliveries = (0..deliveries).map(|number| {
            let (answer, outcome) = oneshot::channel();
            awaited.push(outcome);
            let header = Header {
                member: number,
                ..Header::default()
            };
            (number % 3 > 0).then_some((answer, (header, Err(Failure::Stopped))))
        });
        let deliveries: Vec<_> = deliveries.collect();
        replies.send(deliveries.into_iter());
        for (number, outcome) in (0..).zip(awaited) {
            let came = outcome.blocking_recv().map(|(header, _)| header.member);
            assert_eq!(came.ok(), (number % 3 > 0).then_some(number));
        }
    }

    #[test]
    fn replies_arrive_with_without_and_after_a_dispatcher() {
        let runtime = Runtime::new().unwrap();
        let (alone, served) = (Replies::new(), {
            let _inside = runtime.enter();
            Replies::new()
        });
        assert!(alone.dispatcher.is_none() && served.dispatcher.is_some());
        for deliveries in [1, DISPATCH_REPLIES_MIN as u64, 100] {
            all_arrive(&alone, deliveries);
            all_arrive(&served, deliveries);
        }
        drop(runtime);
        all_arrive(&served, 100);
    }
}
