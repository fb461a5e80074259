//! Compares stored and computed checksums.
//! All checks go through here, so that fuzzing builds can bypass them.

/// Accepted in place of any checksum in fuzzing builds only. A fuzzer cannot guess a CRC and would otherwise never
/// reach the code after a check.
const FUZZED: u32 = u32::MAX;

pub(crate) const fn matches(stored: u32, computed: u32) -> bool {
    stored == computed || cfg!(fuzzing) && stored == FUZZED
}
