//! Follows the drains and weights that apply to the record of `service register`.
//! No registrator does that for it.

use catalog::overrides::{self, Override, Overrides};
use catalog::record::Record;
use store_client::link::{Link, Retry};
use store_client::mirror::{Feed, FeedOptions, KeyRange};
use store_client::ops;

/// The override that applies to one record. It ends with its lease.
pub(super) struct Overridden {
    feed: Option<Feed>,
    current: Override,
}

impl Overridden {
    /// Reads the overrides first, so that a drained instance is never up. A user who may not read them follows none.
    pub(super) async fn start(link: &Link, record: &Record) -> Self {
        let range = KeyRange::prefix(overrides::PREFIX.as_bytes());
        let listed = link.range(Retry::Endless, ops::read(&range)).await.ok();
        let pairs = listed.iter().flat_map(|listed| &listed.kvs);
        let options = FeedOptions {
            connect: link.options().clone(),
            ranges: vec![range],
            seed: std::process::id().into(),
        };
        Self {
            current: applying(pairs.map(|pair| (&pair.key[..], &pair.value[..])), record),
            feed: listed.is_some().then(|| Feed::start(options)),
        }
    }

    /// Safe to cancel.
    pub(super) async fn changed(&mut self, record: &Record) {
        while let Some(feed) = &mut self.feed
            && let Some(event) = feed.next().await
        {
            let next = applying(event.snapshot().values(), record);
            if std::mem::replace(&mut self.current, next) != self.current {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    pub(super) fn apply(&self, record: Record) -> Record {
        Record {
            state: self.current.state.unwrap_or(record.state),
            weight: self.current.weight.unwrap_or(record.weight),
            ..record
        }
    }
}

/// The middle of an id `NODE:NAME:PORT` stands for the name of a container.
fn applying<'a>(pairs: impl Iterator<Item = (&'a [u8], &'a [u8])>, record: &Record) -> Override {
    let all =
        Overrides::read(pairs.filter_map(|(key, value)| Some((str::from_utf8(key).ok()?, value))));
    let name = record.id.split(':').nth(1).unwrap_or(&record.id);
    all.for_instance(&record.node, (name, ""), &record.name).0
}
