//! How answers get to those who asked.
//!
//! Each answer wakes a task, and the driver's thread stands outside of the runtime: there a wake goes through the one queue
//! that all workers share, and the first of a turn may take the core from the driver while it has the others in its hand,
//! who then leave one by one. So the answers of a busy turn are handed to a carrier inside the runtime, at the price of one
//! wake for all of them.

use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

use crate::replica::driver::inbox::Outcome;

/// Answers of one turn from which on the carrier takes them: with fewer, its own wake is no bargain.
const BUSY: usize = 8;

/// An answer and the way to who waits for it.
type Letter = (oneshot::Sender<Outcome>, Outcome);

/// See above.
pub(crate) struct Replies {
    /// `None` for a driver that was started outside of a runtime.
    carrier: Option<UnboundedSender<Vec<Letter>>>,
}

impl Replies {
    /// Starts the carrier, who ends with this.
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

    /// Sees to it that all of them arrive.
    pub(crate) fn send(&self, letters: impl ExactSizeIterator<Item = Option<Letter>>) {
        match &self.carrier {
            Some(carrier) if letters.len() >= BUSY => {
                // The runtime ends before the driver when a process ends in a hurry.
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
        // Whoever asked may have gone.
        let _ = answer.send(outcome);
    }
}

#[cfg(test)]
mod tests {
    use store_member::answer::{Failure, Header};
    use tokio::runtime::Runtime;

    use super::*;

    /// Sends so many answers and waits for them; one in three has nobody who waits.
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
