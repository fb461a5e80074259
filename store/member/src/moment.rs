//! The member's notion of time.
//! The shell passes it in as a number; this crate never reads a clock.

/// Milliseconds since a fixed point of the shell's choice (its start, the simulation's start).
/// Comparable only within one run of the process; never stored or sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Moment(pub u64);

impl Moment {
    /// A deadline that is never reached.
    pub const NEVER: Self = Self(u64::MAX);

    #[must_use]
    pub const fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Milliseconds since `earlier`; 0 if the clock has stepped back.
    #[must_use]
    pub const fn ms_since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}
