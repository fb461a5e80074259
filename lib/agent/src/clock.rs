//! The wall clock, as the time since 1970. A clock that is set before then gives 0.

use std::time::{Duration, UNIX_EPOCH};

#[must_use]
pub fn unix_time() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}

#[must_use]
pub fn unix_seconds() -> i64 {
    unix_time().as_secs().cast_signed()
}

#[must_use]
pub fn unix_millis() -> u64 {
    unix_time().as_millis().try_into().unwrap_or(u64::MAX)
}

#[must_use]
pub fn unix_nanos() -> i64 {
    unix_time().as_nanos().try_into().unwrap_or(i64::MAX)
}
