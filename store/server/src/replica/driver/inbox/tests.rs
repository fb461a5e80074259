//! Order, bounds and wake-ups of the queue.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use store_member::response::Consistency;

use super::*;

fn ask(inbox: &Inbox, bytes: u64) -> Result<(), Failure> {
    let (answer, _) = oneshot::channel();
    inbox.submit(
        Request::Read(Read::Status, Consistency::Serializable),
        bytes,
        answer,
    )
}

fn take_now(inbox: &Inbox) -> Vec<DriverMessage> {
    let mut taken = Vec::new();
    inbox.drain_into(&mut taken);
    taken
}

#[test]
fn the_inbox_returns_all_messages_in_order() {
    let inbox = Inbox::default();
    for number in 0..10 {
        inbox.push(DriverMessage::Synced(number));
    }
    let numbers: Vec<u64> = take_now(&inbox)
        .into_iter()
        .map(|message| match message {
            DriverMessage::Synced(number) => number,
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(numbers, (0..10).collect::<Vec<_>>());
    assert!(take_now(&inbox).is_empty());
}

#[test]
fn requests_are_bounded_and_internal_messages_are_not() {
    let inbox = Inbox::default();
    assert_eq!(ask(&inbox, REQUEST_BYTES_MAX), Ok(()));
    assert_eq!(ask(&inbox, 0), Err(Failure::TooManyRequests));
    inbox.push(DriverMessage::Synced(1));
    assert_eq!(take_now(&inbox).len(), 2);
    for _ in 0..REQUESTS_MAX {
        assert_eq!(ask(&inbox, 1), Ok(()));
    }
    assert_eq!(ask(&inbox, 1), Err(Failure::TooManyRequests));
    inbox.push(DriverMessage::Synced(2));
    assert_eq!(take_now(&inbox).len(), REQUESTS_MAX + 1);
    assert_eq!(ask(&inbox, 1), Ok(()));
}

#[test]
fn a_sleeping_driver_is_woken() {
    let inbox = Arc::new(Inbox::default());
    let driver = std::thread::spawn({
        let inbox = Arc::clone(&inbox);
        move || {
            let mut taken = Vec::new();
            let until = Instant::now() + Duration::from_secs(60);
            inbox.wait(Some(until));
            inbox.drain_into(&mut taken);
            (taken.len(), Instant::now() < until)
        }
    });
    inbox.push(DriverMessage::Synced(1));
    assert_eq!(driver.join().unwrap(), (1, true));
}

#[test]
fn a_closed_queue_takes_nothing() {
    let inbox = Inbox::default();
    assert_eq!(ask(&inbox, 1), Ok(()));
    assert_eq!(inbox.close().len(), 1);
    assert_eq!(ask(&inbox, 1), Err(Failure::Stopped));
    inbox.push(DriverMessage::Synced(1));
    assert!(take_now(&inbox).is_empty());
}

/// Sleeps as the driver does, until `until`; returns once it sleeps.
fn sleeps(inbox: &Arc<Inbox>, until: Option<Instant>) -> JoinHandle<()> {
    let driver = std::thread::spawn({
        let inbox = Arc::clone(inbox);
        move || inbox.wait(until)
    });
    while !is_asleep(inbox) {
        std::thread::yield_now();
    }
    driver
}

fn is_asleep(inbox: &Inbox) -> bool {
    inbox.state.lock().asleep
}

/// Queues writes as one round of a connection does. Returns whether the connection may run their turn; if not, they are
/// drained as the driver would.
fn runs_inline(inbox: &Arc<Inbox>, connection: task::Id, writes: usize) -> bool {
    let driver = sleeps(inbox, None);
    defer_wakes();
    for _ in 0..writes {
        let write = Request::TransferLeadership(None);
        inbox.submit(write, 1, oneshot::channel().0).unwrap();
    }
    assert!(resume_wakes());
    let taken = inbox.take_inline(Some(connection));
    inbox.wake();
    driver.join().unwrap();
    if taken.is_none() {
        assert_eq!(take_now(inbox).len(), writes);
    }
    taken.is_some()
}

#[tokio::test]
async fn a_connection_runs_its_write_only_if_it_made_the_previous_one() {
    let inbox = Arc::new(Inbox::default());
    let [a, b] = [(); 2].map(|()| tokio::spawn(async {}).id());
    let inline = [a, a, a, b, a, b, b].map(|connection| runs_inline(&inbox, connection, 1));
    assert_eq!(inline, [false, true, true, false, false, false, true]);
}

#[tokio::test]
async fn after_concurrent_writes_the_thread_runs_some_more_turns() {
    let inbox = Arc::new(Inbox::default());
    let connection = tokio::spawn(async {}).id();
    let inline = [1, 1, 4, 1, 1, 1].map(|writes| runs_inline(&inbox, connection, writes));
    assert_eq!(inline, [false, true, false, false, false, true]);
}

#[test]
fn a_sleep_is_disturbed_only_when_it_is_too_long() {
    let inbox = Arc::new(Inbox::default());
    take_now(&inbox);
    let until = Instant::now() + Duration::from_secs(60);
    let driver = sleeps(&inbox, Some(until));
    inbox.wake_by(None);
    inbox.wake_by(Some(until + Duration::from_secs(1)));
    assert!(is_asleep(&inbox));
    inbox.wake_by(Some(until - Duration::from_secs(1)));
    driver.join().unwrap();
    let driver = sleeps(&inbox, None);
    inbox.wake_by(Some(until));
    driver.join().unwrap();
}

#[test]
fn deferred_reads_are_taken_without_waking_the_driver() {
    let inbox = Arc::new(Inbox::default());
    take_now(&inbox);
    let driver = sleeps(&inbox, None);
    defer_wakes();
    ask(&inbox, 0).unwrap();
    ask(&inbox, 0).unwrap();
    assert!(resume_wakes());
    assert_eq!(inbox.take_inline(None).unwrap().len(), 2);
    assert!(is_asleep(&inbox));

    defer_wakes();
    ask(&inbox, 0).unwrap();
    inbox.push(DriverMessage::Stop);
    assert!(resume_wakes());
    assert!(inbox.take_inline(None).is_none());
    inbox.wake();
    driver.join().unwrap();
    assert_eq!(take_now(&inbox).len(), 2);
}
