//! Derives random seeds from the wall clock
//! and the process id.

use agent::clock::unix_nanos;

/// A seed that differs between agents started at the same time.
pub(crate) fn rand_seed() -> u64 {
    let pid = u64::from(std::process::id());
    u64::try_from(unix_nanos()).unwrap_or(0) ^ (pid << 40)
}
