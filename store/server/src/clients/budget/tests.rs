//! The sharing rule of the budget.

use futures::FutureExt as _;

use super::*;

const MIB: u64 = 1 << 20;
const LONG: Duration = Duration::from_secs(3_600);

fn budget(mib: u64) -> Arc<Budget> {
    Budget::new(mib * MIB, LONG, LONG)
}

/// Takes responses of 1 MiB until one would have to wait.
fn fill(account: &Arc<Account>) -> Vec<Reservation> {
    std::iter::from_fn(|| account.response(MIB).now_or_never()?.ok()).collect()
}

#[tokio::test]
async fn each_greedy_connection_gets_half_of_what_is_free() {
    let budget = budget(256);
    let held = [(); 4].map(|()| fill(&Account::new(&budget)));
    assert_eq!(held.each_ref().map(Vec::len), [128, 64, 32, 16]);
    drop(held);
    assert_eq!((budget.used_bytes(), budget.has_waiters()), (0, false));
}

#[tokio::test]
async fn small_messages_and_scans_pass_when_the_budget_is_used_up() {
    let account = Account::new(&budget(16));
    let _all = account.in_use(32 * MIB);
    assert!(account.is_within_allowance());
    let small = account.request(SMALL_BYTES_MAX).now_or_never();
    assert!(matches!(small, Some(Ok(_))));
    assert!(matches!(account.scan(MIB / 2).now_or_never(), Some(Ok(_))));
    let large = account.request(SMALL_BYTES_MAX + 1).now_or_never();
    assert!(large.is_none());
    let _unsent = account.unsent(MIB);
    assert!(!account.is_within_allowance());
    assert!(account.admit().now_or_never().is_none());
}

#[tokio::test]
async fn a_response_larger_than_the_budget_leaves_a_fifth_and_excludes_another() {
    let budget = budget(100);
    let (first, second) = (Account::new(&budget), Account::new(&budget));
    let huge = first.response(u64::MAX).await.unwrap();
    assert_eq!(budget.used_bytes(), 80 * MIB);
    assert_eq!(fill(&second).len(), 10);
    let mut waiting = Box::pin(second.response(u64::MAX));
    assert!((&mut waiting).now_or_never().is_none());
    assert!(budget.has_waiters());
    drop(huge);
    assert!(waiting.await.is_ok());
}

#[tokio::test]
async fn a_wait_ends_with_a_refusal_after_its_limit() {
    let account = Account::new(&Budget::new(0, Duration::from_millis(1), LONG));
    let _all = fill(&account);
    assert_eq!(account.response(MIB).await.err(), Some(Exhausted));
}

#[tokio::test]
async fn waiting_uploads_are_bounded_and_leave_memory_for_each_other() {
    for (mib, uploads) in [(64, 256), (256, 1_024), (1_024, 1_024)] {
        let budget = budget(mib);
        let account = Account::new(&budget);
        let all = account.in_use(mib * MIB);
        let mut waiting = Vec::new();
        loop {
            let mut upload = Box::pin(tokio::task::unconstrained(account.request(1 << 20)));
            match (&mut upload).now_or_never() {
                Some(outcome) => break assert!(outcome.is_err()),
                None => waiting.push(upload),
            }
        }
        assert_eq!(waiting.len(), uploads, "{mib}");
        drop(all);
        for upload in waiting {
            assert!(upload.await.is_ok());
        }
        assert_eq!(budget.used_bytes(), 0);
    }
}

#[tokio::test]
async fn a_reservation_grows_and_shrinks() {
    let budget = budget(100);
    let mut reservation = Account::new(&budget).response(10).await.unwrap();
    for (bytes, used) in [(1, 10), (MIB, MIB), (90 * MIB, 80 * MIB), (1, 80 * MIB)] {
        reservation.grow(bytes).await.unwrap();
        assert_eq!(budget.used_bytes(), used, "{bytes}");
    }
    reservation.shrink(MIB);
    assert_eq!(budget.used_bytes(), MIB);
}
