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
const BUSY: usize = 8;

/// A reply and the channel to its requester.
type Letter = (oneshot::Sender<Outcome>, Outcome);

pub(crate) struct Replies {
    /// `None` for a driver that was started outside of a runtime.
    carrier: Option<UnboundedSender<Vec<Letter>>>,
}

impl Replies {
    /// Spawns the dispatcher task, which exits when this value is dropped.
    pub(crate) fn new() -> Self {
        let carrier = Handle::try_current().ok().map(|runtime| {
            let (carrier, mut bags) = unbounded_channel();
            runtime.spawn(async move {
                while let Some(bag) = bags.recv().await {
                    deliver(bag);
                }
            });
            carrier
        });
        Self { carrier }
    }

    pub(crate) fn send(&self, letters: impl ExactSizeIterator<Item = Option<Letter>>) {
        match &self.carrier {
            Some(carrier) if letters.len() >= BUSY => {
                // In an abrupt shutdown, the runtime may stop before the driver.
                if let Err(unsent) = carrier.send(letters.flatten().collect()) {
                    deliver(unsent.0);
                }
            }
            _ => deliver(letters.flatten()),
        }
    }
}

fn deliver(letters: impl IntoIterator<Item = Letter>) {
    for (answer, outcome) in letters {
        // The request may have been cancelled.
        let _ = answer.send(outcome);
    }
}

#[cfg(test)]
mod tests {
    use store_member::answer::{Failure, Header};
    use tokio::runtime::Runtime;

    use super::*;

    /// Sends replies and waits for them. Every third one has no requester.
    fn all_arrive(post: &Replies, letters: u64) {
        let mut awaited = Vec::new();
        let letters = (0..letters).map(|number| {
            let (answer, outcome) = oneshot::channel();
            awaited.push(outcome);
            let header = Header {
                member: number,
                ..Header::default()
            };
            (number % 3 > 0).then_some((answer, (header, Err(Failure::Stopped))))
        });
        let letters: Vec<_> = letters.collect();
        post.send(letters.into_iter());
        for (number, outcome) in (0..).zip(awaited) {
            let came = outcome.blocking_recv().map(|(header, _)| header.member);
            assert_eq!(came.ok(), (number % 3 > 0).then_some(number));
        }
    }

    #[test]
    fn answers_arrive_with_a_carrier_without_one_and_after_it() {
        let runtime = Runtime::new().unwrap();
        let (alone, served) = (Replies::new(), {
            let _inside = runtime.enter();
            Replies::new()
        });
        assert!(alone.carrier.is_none() && served.carrier.is_some());
        for letters in [1, BUSY as u64, 100] {
            all_arrive(&alone, letters);
            all_arrive(&served, letters);
        }
        drop(runtime);
        all_arrive(&served, 100);
    }
}
