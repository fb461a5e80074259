//! Starts this host's store member when the leader lists the host. Its folder is set aside only when that member can never
//! be needed again: the store itself says so, the leader does, or the fleet was recovered.

use std::sync::Arc;
use std::time::Duration;

use catalog::fleet::HOSTS_PREFIX;
use store_machine::revision::Revision;
use store_server::config::Config as StoreConfig;
use store_server::config::address::Address;
use store_server::config::cluster::{ClusterState, InitialMember};
use store_server::lifecycle::server::StartError;
use store_server::replica::handle::Consistency;
use store_server::replica::store;
use store_watch::watcher::WatchSpec;

use crate::folder::STORE;
use crate::keys::{self, Stored};
use crate::local_store::StoreState;
use crate::message::{Listed, Order, Problem};
use crate::node::Node;
use crate::table::{Table, Version, peer_url};

/// Before a watch of the table is opened again. A watch ends when a snapshot arrives or the store stops.
const WATCH_PAUSE: Duration = Duration::from_millis(100);

/// Takes the place of an order if only another member can tell that a leader works.
pub(crate) async fn hear_of_leader(node: &Node) {
    let store = &node.store;
    let mut slot = store.server.lock().await;
    let members = node
        .order
        .borrow()
        .as_ref()
        .map(|(order, _)| order.members.clone());
    if store.check_health().await
        && let Some(members) = members
    {
        store.halt(&mut slot).await;
        // After a failure, the next order starts it and reports the cause.
        drop(store.launch(&mut slot, store_config(node, &members)).await);
    }
}

/// Starts the store of a fleet's host, if it has data. Does not wait for a majority.
pub(crate) async fn resume(node: &Node) -> Result<(), Problem> {
    let store = &node.store;
    let mut slot = store.server.lock().await;
    let (id, generation) = (
        node.config.folder.member_id()?,
        node.state().store_generation,
    );
    store
        .state
        .send_modify(|state| (state.id, state.generation) = (id, generation));
    if id.is_none() || generation < node.version().generation {
        return Ok(());
    }
    match store.launch(&mut slot, store_config(node, &[])).await {
        // It was stopped before it had received anything, and needs the list of members again.
        Err(StartError::Store(store::StartError::Bootstrap(store::BootstrapError::Joining(_)))) => {
            Ok(())
        }
        started => started
            .map(drop)
            .map_err(|error| start_problem(node, error)),
    }
}

/// Continues as the only member, in a new generation.
pub(crate) async fn recover(node: &Node, generation: u64) -> Result<(), Problem> {
    let store = &node.store;
    let mut slot = store.server.lock().await;
    node.update(|state| {
        state.store_generation = generation;
        state.table.version = Version {
            generation,
            revision: 0,
            is_restored: false,
        };
    })?;
    store.halt(&mut slot).await;
    store
        .state
        .send_modify(|state| state.generation = generation);
    let config = StoreConfig {
        force_new_cluster: true,
        ..store_config(node, &[])
    };
    Ok(store.launch(&mut slot, config).await?.ready().await?)
}

/// `started_with` has the ids of the members with which a joining store was started.
async fn reconcile(
    node: &Node,
    order: Option<&Order>,
    started_with: &mut Vec<u64>,
) -> Result<(), Problem> {
    let store = &node.store;
    let mut slot = store.server.lock().await;
    let (state, generation) = (store.state(), node.version().generation);
    if state.is_closed {
        return Ok(());
    }
    let order = order.filter(|order| order.generation == generation);
    let dismissed = store.tunnel.dismissed.borrow().clone();
    let reason = dismissed
        .or_else(|| (state.generation < generation).then(|| "the fleet was recovered".to_owned()))
        .or_else(|| (order?.gone == state.id).then(|| "the leader has removed it".to_owned()));
    if let (Some(id), Some(reason)) = (state.id, reason) {
        store.halt(&mut slot).await;
        if let Some(aside) = node.config.folder.set_aside(&[STORE])? {
            let reason = if state.generation < generation {
                "the fleet was recovered on another host"
            } else {
                &reason
            };
            tracing::warn!(
                hint = "delete that folder once you no longer need it",
                "this host's copy of the store is now in {}: {reason}",
                aside.display()
            );
        }
        store.tunnel.dismissed.send_replace(None);
        store.state.send_modify(|state| {
            (state.id, state.dismissed, state.problem) = (None, Some(id), None);
        });
        return Ok(());
    }
    let Some(order) = order else {
        return Ok(());
    };
    let is_listed = order
        .members
        .iter()
        .any(|one| one.started && state.id == Some(one.id));
    if is_listed && (state.running.is_none() || store.check_health().await) {
        store.halt(&mut slot).await;
        let started = store
            .launch(&mut slot, store_config(node, &order.members))
            .await;
        return started
            .map(drop)
            .map_err(|error| start_problem(node, error));
    }
    let is_due = |own: &&Listed| {
        !own.started && state.dismissed != Some(own.id) && state.id.is_none_or(|id| id == own.id)
    };
    let Some(own) = order
        .members
        .iter()
        .find(|one| one.host == node.identity.id)
        .filter(is_due)
    else {
        return Ok(());
    };
    // Until it has received data, a member talks only to those with which it was started.
    let ids: Vec<u64> = order.members.iter().map(|member| member.id).collect();
    if state.running.is_some_and(|running| {
        running.handle.counters().proposals_applied.get() > 0 || *started_with == ids
    }) {
        return Ok(());
    }
    *started_with = ids;
    store.halt(&mut slot).await;
    node.update(|state| state.store_generation = generation)?;
    store
        .state
        .send_modify(|state| (state.id, state.generation) = (Some(own.id), generation));
    if let Err(error) = store
        .launch(&mut slot, store_config(node, &order.members))
        .await
    {
        let id = node.config.folder.member_id()?;
        store.state.send_modify(|state| state.id = id);
        // The list of members changes while hosts join. The next order has the new one.
        let is_outdated = matches!(error, StartError::Store(store::StartError::Bootstrap(_)));
        tracing::debug!(%error, "failed to join the store");
        return if is_outdated {
            Ok(())
        } else {
            Err(start_problem(node, error))
        };
    }
    Ok(())
}

fn start_problem(node: &Node, error: StartError) -> Problem {
    let folder = &node.config.folder;
    let hint = match &error {
        StartError::Store(store::StartError::Open(error)) => folder.hint(error),
        StartError::Store(
            store::StartError::Snapshot { .. } | store::StartError::SnapshotMark { .. },
        ) => Some(folder.damage_hint()),
        _ => error.hint(),
    };
    Problem {
        hint,
        ..error.into()
    }
}

/// `members` is needed only by a store without data.
fn store_config(node: &Node, members: &[Listed]) -> StoreConfig {
    let name = node.state().name.clone();
    let entry = |name: &str, id: &str| InitialMember {
        name: name.to_owned(),
        peer_urls: Address::parse("", &peer_url(id)).into_iter().collect(),
    };
    let others = members
        .iter()
        .filter(|member| member.host != node.identity.id);
    let others = others.map(|member| entry(&member.host, &member.host));
    StoreConfig {
        initial_cluster: others.chain([entry(&name, &node.identity.id)]).collect(),
        initial_cluster_state: ClusterState::Existing,
        listen_client: Vec::new(),
        name,
        ..node.config.store.clone()
    }
}

/// Starts and discards the store as the leader's orders say.
pub(crate) async fn follow_orders(node: Arc<Node>) {
    let store = &node.store;
    let (mut orders, mut hosts, mut dismissed) = (
        node.order.subscribe(),
        node.hosts.subscribe(),
        store.tunnel.dismissed.subscribe(),
    );
    let mut started_with = Vec::new();
    loop {
        let order = orders.borrow_and_update().clone().map(|(order, _)| order);
        if let Err(problem) = reconcile(&node, order.as_ref(), &mut started_with).await {
            store
                .state
                .send_modify(|state| state.problem = Some(problem));
        }
        tokio::select! {
            // All arms are safe to cancel: an unseen change stays pending.
            _ = orders.changed() => {}
            _ = hosts.changed() => {}
            _ = dismissed.changed() => {}
        }
    }
}

/// Takes the table from this host's store, so that a voter closes a removed host's connections at once.
pub(crate) async fn follow_table(node: Arc<Node>) {
    let mut states = node.store.state.subscribe();
    loop {
        let state = states
            .wait_for(|state| state.running.is_some())
            .await
            .map(|state| state.clone());
        let Ok(StoreState {
            running: Some(running),
            generation,
            ..
        }) = state
        else {
            return;
        };
        let mut changes = running.handle.watch();
        changes.create(WatchSpec::plain(keys::below(HOSTS_PREFIX), Revision(0)));
        let follow = async {
            while changes.next().await.is_some() {
                // The leader reports a table that cannot be read.
                if let Ok(stored) = Stored::read(&running.handle, Consistency::Serializable).await {
                    adopt_stored(&node, generation, &stored);
                }
            }
        };
        tokio::select! {
            // Both are safe to cancel: the table is read again.
            () = follow => {}
            _ = states.changed() => {}
        }
        tokio::time::sleep(WATCH_PAUSE).await;
    }
}

/// A host leaves the store before it leaves the table. So a table without this host was deleted by mistake.
pub(crate) fn adopt_stored(node: &Node, generation: u64, stored: &Stored) {
    if stored.hosts.iter().any(|host| host.id == node.identity.id) {
        let version = Version {
            generation,
            revision: stored.revision,
            ..node.version()
        };
        node.adopt(Table {
            version,
            hosts: stored.hosts.clone(),
        });
    }
}
