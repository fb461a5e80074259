//! Discovers a backend's servers through SRV records. The records are resolved at startup, and again when the backend
//! keeps failing, since it may have moved.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use agent::chain;
use store_client::backoff::Backoff;
use store_client::mirror::{Event, FeedStatus, KeyRange};
use store_discovery::srv::{self, SrvEndpoint};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use super::error::Reason;
use super::follow::{RETRY, task_source};
use super::{Backend, BackendKind, Source};

/// How long a backend may fail before its records are resolved again. A restart takes less than 5 s, and one query
/// every 5 s is no load for DNS.
const REDISCOVER_AFTER: Duration = Duration::from_secs(5);

/// Builds the backend from the discovered servers.
pub(crate) type BackendFactory =
    dyn Fn(&[SrvEndpoint]) -> Result<BackendKind, String> + Send + Sync;

#[derive(Clone)]
pub struct Discovered {
    /// The kind of backend, as `--backend` names it.
    pub kind: &'static str,
    /// Record names, each with whether its servers use TLS. The first name that has records is used.
    pub records: Vec<(String, bool)>,
    /// The name server to query; `None` uses the system's.
    pub server: Option<SocketAddr>,
    pub factory: Arc<BackendFactory>,
}

impl std::fmt::Debug for Discovered {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Discovered({:?}, {:?})", self.records, self.server)
    }
}

impl Backend for Discovered {
    fn open(&self, ranges: Vec<KeyRange>, seed: u64) -> Box<dyn Source> {
        // Capacity 1, as for every source that reads all its keys at once.
        let (event_tx, events) = mpsc::channel(1);
        let (status_tx, status) = watch::channel(FeedStatus::default());
        let task = follow(self.clone(), (ranges, seed), event_tx, status_tx);
        task_source(events, status, tokio::spawn(task))
    }
}

impl Discovered {
    async fn discover(&self) -> Result<Vec<SrvEndpoint>, String> {
        let mut failed = None;
        for (name, secure) in &self.records {
            match srv::find_by_name(name, *secure, self.server).await {
                Ok(found) if found.is_empty() => {}
                Ok(found) => return Ok(found),
                Err(error) => failed = Some(chain(&error)),
            }
        }
        Err(failed.unwrap_or_else(|| {
            let names: Vec<&str> = self.records.iter().map(|(name, _)| &**name).collect();
            format!("there is no SRV record {}", names.join(" or "))
        }))
    }
}

async fn follow(
    wanted: Discovered,
    (ranges, seed): (Vec<KeyRange>, u64),
    event_tx: mpsc::Sender<Event>,
    status_tx: watch::Sender<FeedStatus>,
) {
    let mut backoff = Backoff::new(RETRY.0, RETRY.1, seed);
    let mut open: Option<(Vec<SrvEndpoint>, Box<dyn Source>)> = None;
    loop {
        let found = wanted.discover().await;
        let built = found.and_then(|found| {
            if open.as_ref().is_some_and(|(known, _)| *known == found) {
                return Ok(());
            }
            let kind = (wanted.factory)(&found)?;
            let urls: Vec<String> = found.iter().map(SrvEndpoint::address).collect();
            tracing::info!(
                "discovered servers through SRV records: {}",
                urls.join(", ")
            );
            open = Some((found, super::from_kind(&kind).open(ranges.clone(), seed)));
            Ok(())
        });
        match (built, &mut open) {
            (_, Some((_, source))) => {
                backoff.reset();
                if !forward(source, &event_tx, &status_tx).await {
                    return;
                }
            }
            (Err(message), None) => {
                if status_tx.borrow().error.as_ref() != Some(&message) {
                    tracing::warn!("{message}");
                }
                status_tx.send_modify(|status| {
                    status.error = Some(message);
                    status.reason = Some(Reason::Unreachable);
                    status.hint =
                        Some("check --srv-domain, --srv-record and the name server".to_owned());
                });
                sleep(backoff.delay()).await;
            }
            (Ok(()), None) => {}
        }
    }
}

/// Forwards events and status until the source has been failing for [`REDISCOVER_AFTER`]. Returns false if the source or the
/// receiver is gone.
async fn forward(
    source: &mut Box<dyn Source>,
    event_tx: &mpsc::Sender<Event>,
    status_tx: &watch::Sender<FeedStatus>,
) -> bool {
    let mut status = source.status();
    let mut failing_since: Option<Instant> = None;
    loop {
        let now = status.borrow_and_update().clone();
        failing_since = match now.error {
            Some(_) => failing_since.or_else(|| Some(Instant::now() + REDISCOVER_AFTER)),
            None => None,
        };
        status_tx.send_replace(now);
        let limit = async {
            match failing_since {
                Some(end) => sleep_until(end).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            // Cancel safe: an event stays in the source until a poll returns it.
            event = std::future::poll_fn(|context| source.poll_next(context)) => match event {
                Some(event) => if event_tx.send(event).await.is_err() {
                    return false;
                },
                None => return false,
            },
            // Cancel safe: the loop reads the latest status.
            changed = status.changed() => if changed.is_err() {
                return false;
            },
            // Cancel safe: the deadline is absolute.
            () = limit => return true,
        }
    }
}

#[cfg(test)]
mod tests {
    use end_to_end::dns::Dns;

    use super::*;

    #[tokio::test]
    async fn the_first_srv_name_with_records_is_used() {
        let dns = Dns::start(&[
            ("_consul._tcp.example.test", 2, 0, 8500, "b.example.test"),
            ("_consul._tcp.example.test", 1, 0, 8501, "a.example.test"),
        ]);
        let mut wanted = Discovered {
            kind: "consul",
            records: vec![
                ("_no._tcp.example.test".to_owned(), true),
                ("_consul._tcp.example.test".to_owned(), false),
            ],
            server: Some(dns.address()),
            factory: Arc::new(|_| Ok(BackendKind::Environment)),
        };
        let found = wanted.discover().await.unwrap();
        let found: Vec<String> = found.iter().map(SrvEndpoint::address).collect();
        assert_eq!(found, ["a.example.test:8501", "b.example.test:8500"]);
        wanted.records.truncate(1);
        let error = wanted.discover().await.unwrap_err();
        assert_eq!(error, "there is no SRV record _no._tcp.example.test");
    }
}
