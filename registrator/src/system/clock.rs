//! Reads the wall clock,
//! and derives random seeds from it.

use std::time::{SystemTime, UNIX_EPOCH};

/// Nanoseconds since 1970.
pub(crate) fn wall_nanos() -> i64 {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}

/// A seed that differs between agents started at the same time.
pub(crate) fn rand_seed() -> u64 {
    let pid = u64::from(std::process::id());
    u64::try_from(wall_nanos()).unwrap_or(0) ^ (pid << 40)
}
