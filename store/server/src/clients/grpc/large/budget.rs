//! The memory budget for large responses, shared by all calls.
//! A call reserves its share first, and fails with "too many requests" if it has to wait too long.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::clients::grpc::errors::ApiError;

/// Bytes per semaphore permit.
const PERMIT_BYTES: u64 = 1 << 10;

/// Maximum wait for a reservation. With a longer wait, the client would time out first.
pub(crate) const RESERVE_TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) struct Budget {
    permits: Arc<Semaphore>,
    units: u32,
}

/// One response's share of the budget, released on drop.
pub(crate) struct Reservation(OwnedSemaphorePermit);

impl Budget {
    pub(crate) fn new(bytes: u64) -> Self {
        let units = u32::try_from(bytes / PERMIT_BYTES)
            .unwrap_or(u32::MAX)
            .max(1);
        Self {
            permits: Arc::new(Semaphore::new(units as usize)),
            units,
        }
    }

    /// Total size of the budget.
    pub(super) fn bytes(&self) -> u64 {
        u64::from(self.units) * PERMIT_BYTES
    }

    /// Reserves `bytes`, capped at the whole budget.
    pub(crate) async fn reserve(
        &self,
        bytes: u64,
        timeout: Duration,
    ) -> Result<Reservation, ApiError> {
        self.reserve_units(self.units(bytes), timeout)
            .await
            .map(Reservation)
    }

    /// Grows a reservation to at least `bytes`.
    pub(crate) async fn grow(
        &self,
        reservation: &mut Reservation,
        bytes: u64,
        timeout: Duration,
    ) -> Result<(), ApiError> {
        let missing = (self.units(bytes) as usize).saturating_sub(reservation.0.num_permits());
        if let Ok(missing @ 1..) = u32::try_from(missing) {
            // Two calls may wait for each other's permits here. The timeout breaks that deadlock.
            reservation
                .0
                .merge(self.reserve_units(missing, timeout).await?);
        }
        Ok(())
    }

    /// Shrinks a reservation to at most `bytes`.
    pub(super) fn shrink(&self, reservation: &mut Reservation, bytes: u64) {
        let left = reservation.0.num_permits();
        drop(
            reservation
                .0
                .split(left.saturating_sub(self.units(bytes) as usize)),
        );
    }

    fn units(&self, bytes: u64) -> u32 {
        let units = u32::try_from(bytes.div_ceil(PERMIT_BYTES)).unwrap_or(u32::MAX);
        units.min(self.units)
    }

    async fn reserve_units(
        &self,
        units: u32,
        timeout: Duration,
    ) -> Result<OwnedSemaphorePermit, ApiError> {
        let reservation = Arc::clone(&self.permits).acquire_many_owned(units);
        match tokio::time::timeout(timeout, reservation).await {
            Ok(Ok(reservation)) => Ok(reservation),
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
    async fn a_reservation_that_waits_too_long_is_refused() {
        let budget = Budget::new(1 << 20);
        let all = budget.reserve(u64::MAX, AT_ONCE).await.ok().unwrap();
        let refused = budget.reserve(PERMIT_BYTES, AT_ONCE).await.err();
        assert_eq!(refused, Some(ApiError::TooManyRequests));
        drop(all);
        let half = budget.reserve(1 << 19, AT_ONCE).await.ok().unwrap();
        let other = budget.reserve(1 << 19, RESERVE_TIMEOUT).await.ok().unwrap();
        drop((half, other));
    }

    #[tokio::test]
    async fn a_reservation_is_resized_to_the_needed_amount() {
        let budget = Budget::new(100 * PERMIT_BYTES);
        let free = || budget.permits.available_permits();
        let mut reservation = budget
            .reserve(10 * PERMIT_BYTES, AT_ONCE)
            .await
            .ok()
            .unwrap();
        assert_eq!(free(), 90);
        for (bytes, left) in [(1, 90), (20 * PERMIT_BYTES - 1, 80), (u64::MAX, 0), (1, 0)] {
            let grown = budget.grow(&mut reservation, bytes, AT_ONCE).await;
            assert_eq!((grown, free()), (Ok(()), left), "{bytes}");
        }
        budget.shrink(&mut reservation, 30 * PERMIT_BYTES);
        assert_eq!(free(), 70);
        budget.shrink(&mut reservation, 31 * PERMIT_BYTES);
        assert_eq!(free(), 70);
        let other = budget
            .reserve(70 * PERMIT_BYTES, AT_ONCE)
            .await
            .ok()
            .unwrap();
        let refused = budget
            .grow(&mut reservation, 31 * PERMIT_BYTES, AT_ONCE)
            .await;
        assert_eq!(refused, Err(ApiError::TooManyRequests));
        drop((reservation, other));
        assert_eq!(free(), 100);
    }
}
