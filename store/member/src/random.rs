//! A small seeded random number generator.
//! It is a member's only source of randomness, which makes runs reproducible.

/// `SplitMix64` (Steele, Lea, Flood 2014): one multiplication-xorshift chain per number. Not for
/// secrets.
#[derive(Clone, Debug)]
pub(crate) struct Random(u64);

impl Random {
    pub(crate) const fn new(seed: u64) -> Self {
        Self(seed)
    }

    pub(crate) const fn next(&mut self) -> u64 {
        store_machine::checksum::split_mix(&mut self.0)
    }

    /// Returns a number in `from..to`, or `from` if the range is empty. The modulo bias is negligible for timeouts.
    pub(crate) const fn between(&mut self, from: u64, to: u64) -> u64 {
        if to <= from {
            return from;
        }
        from + self.next() % (to - from)
    }
}
