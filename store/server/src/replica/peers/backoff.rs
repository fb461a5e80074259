//! The delay before redialing a peer:
//! exponential backoff with jitter.

use std::time::Duration;

/// Initial delay. A restarting member is back within a few of these.
const FIRST: Duration = Duration::from_millis(20);

/// Initial delay after a working connection was lost. A failover waits for the result of these attempts.
const AFTER_LOSS: Duration = Duration::from_millis(2);

/// Maximum delay: half of etcd's default election timeout, so a returning member takes part in the next election.
const LONGEST: Duration = Duration::from_millis(500);

/// Delay after a rejected handshake, which an operator has to fix from the logs of both members.
const REFUSED: Duration = Duration::from_secs(5);

/// Doubles from [`FIRST`] or [`AFTER_LOSS`] to [`LONGEST`].
#[derive(Debug)]
pub(super) struct Backoff(Duration);

impl Backoff {
    pub(super) const fn new() -> Self {
        Self(FIRST)
    }

    pub(super) const fn after_loss() -> Self {
        Self(AFTER_LOSS)
    }

    /// Returns the next delay. `refused` means that a retry will probably be rejected too. The random `jitter` in
    /// `0..1` shortens the delay by up to half, so members do not dial in lockstep.
    pub(super) fn next(&mut self, refused: bool, jitter: f64) -> Duration {
        let pause = if refused { REFUSED } else { self.0 };
        self.0 = (self.0 * 2).min(LONGEST);
        pause.mul_f64(1.0 - jitter / 2.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pauses_double_up_to_a_bound() {
        let mut backoff = Backoff::new();
        let pauses: Vec<u128> = (0..7)
            .map(|_| backoff.next(false, 0.0).as_millis())
            .collect();
        assert_eq!(pauses, [20, 40, 80, 160, 320, 500, 500]);
        assert_eq!(backoff.next(true, 0.0), REFUSED);
        assert_eq!(backoff.next(false, 1.0).as_millis(), 250);
    }

    #[test]
    fn the_first_pauses_after_a_loss_are_short() {
        let mut backoff = Backoff::after_loss();
        let pauses: Vec<u128> = (0..5)
            .map(|_| backoff.next(false, 0.0).as_millis())
            .collect();
        assert_eq!(pauses, [2, 4, 8, 16, 32]);
    }
}
