//! Backs off after HTTP 429 from Consul (Consul documentation, "Limit traffic rates") or a proxy, honouring
//! `Retry-After` (RFC 9110, 10.2.3). All clients of one Consul share the deadline.

use std::sync::Arc;
use std::time::Duration;

use hyper::header::HeaderMap;
use parking_lot::Mutex;
use store_client::backoff::Backoff;
use tokio::time::Instant;

/// 1 s without `Retry-After`. Up to 1 s of jitter is added, because many agents get the same response.
const DELAY_DEFAULT: Duration = Duration::from_secs(1);
/// 10 min: a longer wait is probably a wrong date.
const DELAY_MAX: Duration = Duration::from_secs(600);

/// The earliest time for the next request. Shared between clones.
#[derive(Clone, Debug, Default)]
pub struct RateLimit(Arc<Mutex<Option<Instant>>>);

/// Always equal, so that runtime state does not affect the comparison of options.
impl PartialEq for RateLimit {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for RateLimit {}

impl RateLimit {
    /// Records a 429 response. `seed` determines the jitter.
    pub(super) fn record_rejection(&self, headers: &HeaderMap, seed: u64) {
        let retry_after = http_client::retry_after(headers);
        let spread = Backoff::new(DELAY_DEFAULT, DELAY_DEFAULT, seed).delay();
        let wait = retry_after.unwrap_or(DELAY_DEFAULT).min(DELAY_MAX) + spread;
        *self.lock() = Some(Instant::now() + wait);
    }

    /// Time left until Consul may be asked again.
    pub(super) fn remaining(&self) -> Option<Duration> {
        let until = *self.lock();
        until.and_then(|until| until.checked_duration_since(Instant::now()))
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, Option<Instant>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_honoured_with_jitter() {
        let left = |text: Option<&str>, seed| {
            let (limit, mut headers) = (RateLimit::default(), HeaderMap::new());
            assert_eq!(limit.remaining(), None);
            if let Some(text) = text {
                headers.insert("retry-after", text.parse().unwrap());
            }
            limit.clone().record_rejection(&headers, seed);
            limit.remaining().unwrap()
        };
        for (text, seconds) in [
            (Some("30"), 30),
            (None, 1),
            (Some("soon"), 1),
            (Some("Fri, 31 Dec 1999 23:59:59 GMT"), 1),
            (Some("Tue, 31 Dec 2999 23:59:59 GMT"), 600),
        ] {
            let left = left(text, 7);
            let least = Duration::from_secs(seconds);
            assert!(
                left > least && left <= least + DELAY_DEFAULT,
                "{text:?}: {left:?}"
            );
        }
        let all: std::collections::BTreeSet<_> = (0..100)
            .map(|seed| left(Some("9"), seed).as_millis())
            .collect();
        assert!(all.len() > 50, "{} distinct", all.len());
    }
}
