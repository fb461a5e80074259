//! Follows the order of `muster config` on the connection of the status, and reads the proposed values.
//! It is not part of the agent's mirror, where a second range would make every change wait for a fence.

use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use catalog::change::{ORDER_KEY, Order, PROPOSED_PREFIX};
use confd_decide::change::{Offer, Overlay};
use etcd_client::{Client, GetOptions};
use store_client::announce::Companion;
use store_client::error::{Error, Kind};
use store_client::mirror::{Follow, KeyRange};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::daemon::status::Status;

/// 5 s: a store with a leader answers within milliseconds.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// A right that an operator adds takes effect within this time.
const DENIED_RETRY: Duration = Duration::from_secs(30);
/// Before a new connection, so that the status is written even if the order can never be read.
const FAILED_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Default)]
pub(crate) enum News {
    #[default]
    Disconnected,
    Denied,
    Read(Option<Offer>),
}

/// Reports the end of its connection when it is dropped.
struct Reporter(watch::Sender<News>);

impl Drop for Reporter {
    fn drop(&mut self) {
        self.0.send_replace(News::Disconnected);
    }
}

pub(super) fn companion(status: watch::Receiver<Status>, news: watch::Sender<News>) -> Companion {
    Box::new(move |client| {
        let (mut status, reporter) = (status.clone(), Reporter(news.clone()));
        Box::pin(async move {
            // The built-in proxy reads no settings, so alone it needs no watch.
            if status
                .wait_for(|status| !status.settings.reads.is_empty())
                .await
                .is_err()
            {
                return std::future::pending().await;
            }
            loop {
                let Err(error) = follow(&client, &status, &reporter.0).await;
                if error.kind != Kind::Forbidden {
                    drop(reporter);
                    sleep(FAILED_PAUSE).await;
                    return error.message;
                }
                reporter.0.send_replace(News::Denied);
                sleep(DENIED_RETRY).await;
            }
        })
    })
}

async fn follow(
    client: &Client,
    status: &watch::Receiver<Status>,
    news: &watch::Sender<News>,
) -> Result<Infallible, Error> {
    let mut follow = Follow::until_error(
        client,
        vec![KeyRange::key(ORDER_KEY.as_bytes())],
        CALL_TIMEOUT,
    );
    let mut offer: Option<Offer> = None;
    loop {
        let event = follow.next().await?;
        let reader = status.borrow().settings.clone();
        let stored = event.snapshot().get(ORDER_KEY.as_bytes());
        let order = stored.and_then(|one| {
            Some((
                serde_json::from_slice::<Order>(&one.value).ok()?,
                one.mod_revision,
            ))
        });
        let known = offer.take();
        if let Some((order, revision)) =
            order.filter(|(order, _)| order.written || order.check.contains(&reader.run))
        {
            let overlay = match known.filter(|known| known.order.change == order.change) {
                Some(known) => known.overlay,
                None if order.written => Ok(Overlay::default()),
                None => proposed(client, &reader.reads, order.change).await?,
            };
            offer = Some(Offer {
                order,
                revision,
                overlay,
            });
        }
        news.send_replace(News::Read(offer.clone()));
    }
}

/// Reads the proposed values in these ranges. The inner error names a missing right.
async fn proposed(
    client: &Client,
    ranges: &[(String, String)],
    change: i64,
) -> Result<Result<Overlay, String>, Error> {
    let (mut overlay, mut denial) = (
        Overlay {
            change,
            ..Overlay::default()
        },
        None,
    );
    for (start, end) in ranges {
        let (mut keys, start) = (client.kv_client(), format!("{PROPOSED_PREFIX}{start}"));
        let options = GetOptions::new().with_range(format!("{PROPOSED_PREFIX}{end}"));
        let read = timeout(CALL_TIMEOUT, keys.get(start.as_str(), Some(options))).await;
        match read
            .map_err(|_| Error::failed("read the proposed values: no response"))?
            .map_err(Error::from)
        {
            Ok(found) => overlay.values.extend(found.kvs().iter().filter_map(|pair| {
                let key = Bytes::copy_from_slice(pair.key().get(PROPOSED_PREFIX.len()..)?);
                Some((key, serde_json::from_slice(pair.value()).ok()?))
            })),
            Err(error) if error.kind == Kind::Forbidden => denial = denial.or(Some(start)),
            Err(error) => return Err(error),
        }
    }
    // With only some of the values, it would try a state that will never exist.
    Ok(denial.map_or(Ok(overlay), |start| {
        Err(format!("it may not read the proposed values: run `muster ctl role grant-permission ROLE read {start} --prefix`"))
    }))
}
