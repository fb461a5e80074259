//! Finds out whether a separate confd serves routes on this host. That decides a container's network only in rare cases
//! (`rules/address.rs`), so the statuses of confd are read only once such a container runs.

use std::time::Duration;

use catalog::agent::{Agent, CONFD_PREFIX};
use store_client::connect::Options;
use store_client::mirror::{Feed, FeedOptions, KeyRange};
use tokio::sync::{mpsc, watch};

use crate::decide::agent::{Input, Inspected};
use crate::rules::address::has_better_bridge;
use crate::settings::config::{Config, Registry};
use crate::system::clock::rand_seed;

/// How long such a container waits for the first read. Without the wait, each restart would change its address twice.
const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) struct LocalProxy {
    /// `None` if the answer cannot matter.
    store: Option<Options>,
    node: String,
    inputs: mpsc::Sender<Input>,
    /// True after the first read; `None` until it begins.
    is_read: Option<watch::Receiver<bool>>,
}

impl LocalProxy {
    pub(super) fn new(config: &Config, node: &str, inputs: mpsc::Sender<Input>) -> Self {
        let rules = &config.rules;
        let matters = rules.internal && !rules.has_proxy && config.registry == Registry::Etcd;
        Self {
            store: matters.then(|| config.store.clone()),
            node: node.to_owned(),
            inputs,
            is_read: None,
        }
    }

    /// Returns the input, unless it must wait for the first read. It then comes again through the queue.
    pub(super) fn pass(&mut self, input: Input) -> Option<Input> {
        let depends = matches!(&input, Input::Inspected { result: Inspected::Found(container), .. } if has_better_bridge(container));
        let Some(store) = self.store.as_ref().filter(|_| depends) else {
            return Some(input);
        };
        let inputs = self.inputs.clone();
        let is_read = self.is_read.get_or_insert_with(|| {
            let (sender, receiver) = watch::channel(false);
            tokio::spawn(follow(
                store.clone(),
                self.node.clone(),
                inputs.clone(),
                sender,
            ));
            receiver
        });
        if *is_read.borrow() {
            return Some(input);
        }
        let mut is_read = is_read.clone();
        tokio::spawn(async move {
            // Both fail only during shutdown.
            if is_read.wait_for(|done| *done).await.is_ok() {
                let _ = inputs.send(input).await;
            }
        });
        None
    }
}

/// Ends with the first front end on this host, so that a restart of that changes no record.
async fn follow(
    connect: Options,
    node: String,
    inputs: mpsc::Sender<Input>,
    is_read: watch::Sender<bool>,
) {
    let mut feed = Feed::start(FeedOptions {
        connect,
        ranges: vec![KeyRange::prefix(CONFD_PREFIX.as_bytes())],
        seed: rand_seed(),
    });
    let mut is_found = false;
    while !is_found {
        let is_first = !*is_read.borrow();
        tokio::select! {
            // All are safe to cancel.
            event = feed.next() => {
                let Some(event) = event else { return };
                let mut values = event.changes().iter().filter_map(|one| one.after.as_ref());
                is_found = values.any(|one| is_proxy_on(&node, &one.value));
            }
            () = tokio::time::sleep(FIRST_READ_TIMEOUT), if is_first => {}
            () = inputs.closed() => return,
        }
        if is_found {
            // Fails only during shutdown.
            let _ = inputs.send(Input::LocalProxy).await;
        }
        is_read.send_replace(true);
    }
}

/// Whether a status is that of a confd that serves routes on this host.
pub(crate) fn is_proxy_on(node: &str, status: &[u8]) -> bool {
    matches!(Agent::from_json(status), Some(Agent::Confd(confd))
        if confd.node == node && confd.resources.iter().any(|one| one.proxy.is_some()))
}
