//! The environment backend. As in confd, a variable's key is its lowercase name with slashes for underscores:
//! `APP_NAME` becomes `/app/name`. If several names give the same key, the one that confd reads wins.

use std::cmp::Reverse;
use std::task::{Context, Poll};

use bytes::Bytes;
use store_client::mirror::{Event, FeedStatus, KeyRange};
use tokio::sync::watch;

use super::complete::{LastKnown, PrefixRead};
use super::diff::Differ;
use super::{Backend, Source};

/// The variables as they were at the start of the process; they never change.
#[derive(Debug, Clone)]
pub struct Environment {
    variables: Vec<(String, String)>,
}

impl Environment {
    pub fn new(variables: impl IntoIterator<Item = (String, String)>) -> Self {
        let mut variables: Vec<_> = variables.into_iter().collect();
        // The last name of a key wins. confd matches the upper-case form of `keys` against the start of a name, and
        // keeps extra underscores in the key. In byte order, upper case comes first.
        variables.sort_by_cached_key(|(name, _)| {
            let is_regular = !name.split('_').any(str::is_empty);
            (is_regular, Reverse(name.clone()))
        });
        Self { variables }
    }
}

impl Backend for Environment {
    fn open(&self, ranges: Vec<KeyRange>, _: u64) -> Box<dyn Source> {
        let keys = self.variables.iter().map(|(name, value)| {
            // Consecutive underscores become one slash.
            let name = name.to_lowercase();
            let names: Vec<&str> = name.split('_').filter(|name| !name.is_empty()).collect();
            let key = format!("/{}", names.join("/"));
            (Bytes::from(key), Bytes::from(value.clone()))
        });
        // A process sees all of its own environment (environ(7)).
        let keys = LastKnown::default().merge(PrefixRead::complete(keys.collect()));
        let event = keys
            .ok()
            .and_then(|(keys, _)| Differ::new(ranges).advance(keys));
        let status = FeedStatus {
            endpoint: Some("environment".to_owned()),
            revision: 1,
            ..FeedStatus::default()
        };
        let (keep, status) = watch::channel(status);
        Box::new(EnvSource {
            event,
            status,
            _status_tx: keep,
        })
    }
}

struct EnvSource {
    event: Option<Event>,
    status: watch::Receiver<FeedStatus>,
    /// Keeps the channel open. Without a sender, `changed()` would always return immediately.
    _status_tx: watch::Sender<FeedStatus>,
}

impl Source for EnvSource {
    fn poll_next(&mut self, _: &mut Context<'_>) -> Poll<Option<Event>> {
        Poll::Ready(self.event.take())
    }

    fn status(&self) -> watch::Receiver<FeedStatus> {
        self.status.clone()
    }
}

/// The variables of this process.
pub fn environment() -> impl Iterator<Item = (String, String)> {
    // Skip variables that are not UTF-8; templates cannot use them.
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn variables_are_keys_within_the_ranges() {
        let variables = [
            ("APP_NAME", "n"),
            ("APP_DB_HOST", "h"),
            ("HOME", "/"),
            ("APP__TWO_", "2"),
        ];
        let backend =
            Environment::new(variables.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let mut source = backend.open(vec![KeyRange::tree("/app")], 0);
        let next = std::future::poll_fn(|context| source.poll_next(context)).await;
        let Some(Event::Listed {
            snapshot, changes, ..
        }) = next
        else {
            panic!("a listing comes first")
        };
        let keys: Vec<&[u8]> = snapshot.iter().map(|(key, _)| key.as_ref()).collect();
        assert_eq!(keys, [&b"/app/db/host"[..], b"/app/name", b"/app/two"]);
        assert_eq!(changes.len(), 3);
        assert!(
            std::future::poll_fn(|context| source.poll_next(context))
                .await
                .is_none()
        );
    }
}
