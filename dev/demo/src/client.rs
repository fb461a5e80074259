//! The client that sends requests through nginx during a change, and counts those that fail. Each request opens a new
//! connection, so that retries on idle connections cannot hide a failure.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parts::http;

/// One sender for each. nginx never repeats a POST, and a request of 200 ms is always in flight when a container stops.
const REQUESTS: [&str; 3] = ["GET /", "POST /", "GET /slow/200"];
/// 10 ms between two requests of a sender cover every phase of a reload without loading the machine.
const PAUSE: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(crate) struct Count {
    /// Answered with 200.
    pub(crate) answered: usize,
    /// The request and the reason, for each of the others.
    pub(crate) failures: Vec<String>,
}

/// Sends requests for `host` while `change` runs.
pub(crate) fn during<T>(proxy: SocketAddr, host: &str, change: impl FnOnce() -> T) -> (T, Count) {
    /// Also stops the senders if the change panics.
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    let is_over = &AtomicBool::new(false);
    std::thread::scope(|scope| {
        let stop = Stop(is_over);
        let senders = REQUESTS.map(|what| scope.spawn(move || send(proxy, host, what, is_over)));
        let result = change();
        drop(stop);
        let mut total = Count::default();
        for sender in senders {
            let count = sender
                .join()
                .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            total.answered += count.answered;
            total.failures.extend(count.failures);
        }
        (result, total)
    })
}

fn send(proxy: SocketAddr, host: &str, what: &str, is_over: &AtomicBool) -> Count {
    let text = format!(
        "{what} HTTP/1.1\r\nHost: {host}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n"
    );
    let mut count = Count::default();
    while !is_over.load(Ordering::Relaxed) {
        match http::request(proxy, &text).map(|response| response.status) {
            Ok(200) => count.answered += 1,
            Ok(status) => count.failures.push(format!("{what}: status {status}")),
            Err(reason) => count.failures.push(format!("{what}: {reason}")),
        }
        std::thread::sleep(PAUSE);
    }
    count
}
