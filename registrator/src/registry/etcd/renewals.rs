//! What an agent without a session does on etcd: it renews its lease through every member, and marks its status as stale.
//! See `registry/bridge.rs`.

use std::time::Duration;

use catalog::agent::STALE_AFTER;
use etcd_client::Client;
use futures::FutureExt as _;
use futures::future::select_all;
use store_client::connect::{Connector, Options};
use store_client::failure::{Class, classify};
use store_client::lease::{KeepAliveEnd, Lease};
use tokio::time::{Instant, sleep, sleep_until};

use super::Presence;
use crate::registry::bridge::until_replaced;

/// 500 ms after a failed request: a quarter of the shortest TTL.
const RETRY: Duration = Duration::from_millis(500);
/// Before each new connection. The next session is usually open before the first.
const CONNECT_PAUSE: Duration = Duration::from_secs(1);

/// Ends with the lease. The client connects again by itself, to the same member.
pub(super) async fn through(client: Client, lease: Lease) {
    while let KeepAliveEnd::Broken(_) = lease.keep_alive(&client, |_| {}).await {
        sleep(RETRY).await;
    }
}

/// Uses the failed session's client, and a new connection to each member: one may be silent while the others are slow.
/// Ends with the lease, or when another agent has the node.
pub(super) async fn through_all(old: Client, options: Options, lease: Lease, presence: Presence) {
    let (presence, stale_at) = (&presence, Instant::now() + STALE_AFTER);
    let keep = move |client: Client| async move {
        let mark = async {
            sleep_until(stale_at).await;
            while let Err(error) = presence.mark_stale(&client).await
                && classify(&error) == Class::Unreachable
            {
                sleep(RETRY).await;
            }
        };
        let renewals = futures::future::join(through(client.clone(), lease), mark).boxed();
        until_replaced(renewals, || presence.is_lost(&client)).await;
    };
    let mut all = vec![keep(old).boxed()];
    for endpoint in &options.endpoints {
        let patient = Connector::new(Options {
            endpoints: vec![endpoint.clone()],
            connect_timeout: lease.ttl / 2,
            ping_timeout: lease.ttl,
            ..options.clone()
        });
        all.push(connect(patient).then(keep).boxed());
    }
    select_all(all).await;
}

async fn connect(mut connector: Connector) -> Client {
    loop {
        sleep(CONNECT_PAUSE).await;
        if let Ok(connection) = connector.connect().await {
            return connection.client;
        }
    }
}
