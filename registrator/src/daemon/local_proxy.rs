//! Finds out whether a separate confd serves routes on this host. That decides a container's network only in rare cases
//! (`rules/address.rs`), so the statuses of confd are read only once such a container runs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use catalog::agent::{Agent, CONFD_PREFIX};
use store_client::connect::Options;
use store_client::mirror::{Feed, FeedOptions, KeyRange, Reason};
use tokio::sync::{mpsc, watch};

use crate::decide::agent::{Action, Input, Inspected};
use crate::rules::address::has_better_bridge;
use crate::rules::container::Container;
use crate::settings::config::{Config, Registry};
use crate::system::clock::rand_seed;

/// How long such a container waits for the first read. Without the wait, each restart would change its address twice.
const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(2);

/// The engine names a container's host after this many characters of its id.
const HOST_NAME_CHARS: usize = 12;

type Names = BTreeMap<String, Vec<String>>;

pub(super) struct LocalProxy {
    /// `None` if the answer cannot matter.
    store: Option<Options>,
    /// The node names of a confd that runs here: that of this host, and those of each container, by its id.
    names: watch::Sender<Names>,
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
            names: watch::Sender::new([(String::new(), vec![node.to_owned()])].into()),
            inputs,
            is_read: None,
        }
    }

    /// Returns the input, unless it must wait for the first read. It then comes again through the queue.
    pub(super) fn pass(&mut self, input: Input) -> Option<Input> {
        self.note_container(&input);
        let depends = matches!(&input, Input::Inspected { result: Inspected::Found(container), .. } if has_better_bridge(container));
        let Some(store) = self.store.as_ref().filter(|_| depends) else {
            return Some(input);
        };
        let inputs = self.inputs.clone();
        let is_read = self.is_read.get_or_insert_with(|| {
            let (sender, receiver) = watch::channel(false);
            tokio::spawn(follow(
                store.clone(),
                self.names.subscribe(),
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

    fn note_container(&self, input: &Input) {
        match input {
            _ if self.store.is_none() => {}
            Input::Inspected {
                id,
                result: Inspected::Found(container),
                ..
            } => {
                let own = node_names(container).map(str::to_owned).collect();
                (self.names).send_if_modified(|names| names.insert(id.clone(), own).is_none());
            }
            Input::Event(event) if event.action == Action::Destroy => {
                (self.names).send_if_modified(|names| names.remove(&event.id).is_some());
            }
            _ => {}
        }
    }
}

/// The names under which a confd in this container may publish its status.
pub(crate) fn node_names(container: &Container) -> impl Iterator<Item = &str> {
    let own = container.setup.host_names.iter().map(String::as_str);
    own.chain(container.id.get(..HOST_NAME_CHARS))
}

/// Ends with the first front end on this host, so that a restart of that changes no record.
async fn follow(
    connect: Options,
    mut names: watch::Receiver<Names>,
    inputs: mpsc::Sender<Input>,
    is_read: watch::Sender<bool>,
) {
    let mut feed = Feed::start(FeedOptions {
        connect,
        ranges: vec![KeyRange::prefix(CONFD_PREFIX.as_bytes())],
        seed: rand_seed(),
    });
    let (mut proxies, mut is_found) = (BTreeSet::new(), false);
    let mut status = feed.status();
    while !is_found {
        let is_first = !*is_read.borrow();
        tokio::select! {
            // All are safe to cancel.
            event = feed.next() => {
                let Some(event) = event else { return };
                let statuses = event.snapshot().values();
                proxies = statuses.filter_map(|(_, status)| node_of_proxy(status)).collect();
            }
            Ok(()) = names.changed(), if !is_first => {}
            Ok(()) = status.changed(), if !is_first => {}
            () = tokio::time::sleep(FIRST_READ_TIMEOUT), if is_first => {}
            () = inputs.closed() => return,
        }
        is_found =
            (names.borrow_and_update().values().flatten()).any(|name| proxies.contains(name));
        if status.borrow_and_update().reason == Some(Reason::Refused) {
            tracing::warn!(
                "cannot read {CONFD_PREFIX}, so a routed container is registered on its bridge; if its proxy runs on another \
                 host, allow that read, or name the other network in muster.network"
            );
            is_found = true;
        }
        if is_found {
            // Fails only during shutdown.
            let _ = inputs.send(Input::LocalProxy).await;
        }
        is_read.send_replace(true);
    }
}

/// The node in the status of a confd that serves routes.
pub(crate) fn node_of_proxy(status: &[u8]) -> Option<String> {
    match Agent::from_json(status)? {
        Agent::Confd(confd) if confd.resources.iter().any(|one| one.proxy.is_some()) => {
            Some(confd.node)
        }
        _ => None,
    }
}
