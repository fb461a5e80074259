//! The memory budget for large responses, shared by all calls.
//! A call reserves its share first, and fails with "too many requests" if it has to wait too long.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::clients::grpc::errors::ApiError;

/// Bytes per semaphore permit.
const UNIT_BYTES: u64 = 1 << 10;

/// Maximum wait for a reservation. With a longer wait, the client would time out first.
pub(crate) const PATIENCE: Duration = Duration::from_secs(3);

pub(crate) struct Budget {
    places: Arc<Semaphore>,
    units: u32,
}

/// One response's share of the budget, released on drop.
pub(crate) struct Part(OwnedSemaphorePermit);

impl Budget {
    pub(crate) fn new(bytes: u64) -> Self {
        let units = u32::try_from(bytes / UNIT_BYTES).unwrap_or(u32::MAX).max(1);
        Self {
            places: Arc::new(Semaphore::new(units as usize)),
            units,
        }
    }

    /// Total size of the budget.
    pub(super) fn bytes(&self) -> u64 {
        u64::from(self.units) * UNIT_BYTES
    }

    /// Reserves `bytes`, capped at the whole budget.
    pub(crate) async fn take(&self, bytes: u64, patience: Duration) -> Result<Part, ApiError> {
        self.take_units(self.units(bytes), patience).await.map(Part)
    }

    /// Grows a reservation to at least `bytes`.
    pub(crate) async fn grow(
        &self,
        part: &mut Part,
        bytes: u64,
        patience: Duration,
    ) -> Result<(), ApiError> {
        let missing = (self.units(bytes) as usize).saturating_sub(part.0.num_permits());
        if let Ok(missing @ 1..) = u32::try_from(missing) {
            // Two calls may wait for each other's permits here. The timeout breaks that deadlock.
            part.0.merge(self.take_units(missing, patience).await?);
        }
        Ok(())
    }

    /// Shrinks a reservation to at most `bytes`.
    pub(super) fn shrink(&self, part: &mut Part, bytes: u64) {
        let left = part.0.num_permits();
        drop(
            part.0
                .split(left.saturating_sub(self.units(bytes) as usize)),
        );
    }

    fn units(&self, bytes: u64) -> u32 {
        let units = u32::try_from(bytes.div_ceil(UNIT_BYTES)).unwrap_or(u32::MAX);
        units.min(self.units)
    }

    async fn take_units(
        &self,
        units: u32,
        patience: Duration,
    ) -> Result<OwnedSemaphorePermit, ApiError> {
        let part = Arc::clone(&self.places).acquire_many_owned(units);
        match tokio::time::timeout(patience, part).await {
            Ok(Ok(part)) => Ok(part),
            // The semaphore is never closed.
            Ok(Err(_)) | Err(_) => Err(ApiError::TooManyRequests),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT_ONCE: Duration = Duration::ZERO;

    #[tokio::test]
    async fn who_waits_too_long_for_memory_is_refused() {
        let budget = Budget::new(1 << 20);
        let all = budget.take(u64::MAX, AT_ONCE).await.ok().unwrap();
        let refused = budget.take(UNIT_BYTES, AT_ONCE).await.err();
        assert_eq!(refused, Some(ApiError::TooManyRequests));
        drop(all);
        let half = budget.take(1 << 19, AT_ONCE).await.ok().unwrap();
        let other = budget.take(1 << 19, PATIENCE).await.ok().unwrap();
        drop((half, other));
    }

    #[tokio::test]
    async fn a_part_becomes_what_is_needed() {
        let budget = Budget::new(100 * UNIT_BYTES);
        let free = || budget.places.available_permits();
        let mut part = budget.take(10 * UNIT_BYTES, AT_ONCE).await.ok().unwrap();
        assert_eq!(free(), 90);
        for (bytes, left) in [(1, 90), (20 * UNIT_BYTES - 1, 80), (u64::MAX, 0), (1, 0)] {
            let grown = budget.grow(&mut part, bytes, AT_ONCE).await;
            assert_eq!((grown, free()), (Ok(()), left), "{bytes}");
        }
        budget.shrink(&mut part, 30 * UNIT_BYTES);
        assert_eq!(free(), 70);
        budget.shrink(&mut part, 31 * UNIT_BYTES);
        assert_eq!(free(), 70);
        let other = budget.take(70 * UNIT_BYTES, AT_ONCE).await.ok().unwrap();
        let refused = budget.grow(&mut part, 31 * UNIT_BYTES, AT_ONCE).await;
        assert_eq!(refused, Err(ApiError::TooManyRequests));
        drop((part, other));
        assert_eq!(free(), 100);
    }
}
