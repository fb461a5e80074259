//! Serves the store to a client of a grant's socket. The voter that has the connection reads the grant itself, so a
//! worker gets no more than the grants that name it. `rights.rs` has the rules.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use catalog::fleet::{Host, Role};
use catalog::grant::{self, Grant, RIGHTS_PREFIX};
use fleet::{GrantConnection, GrantServer, worker};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use store_machine::request::{Compare, KeyRange, RangeRequest, TxnOp};
use store_machine::revision::{LeaseId, Revision};
use store_server::clients::guard::{Guard, Rejection, Scope};
use store_server::replica::handle::{Consistency, Failure, Handle};
use store_watch::watcher::WatchSpec;
use tokio::sync::watch;

use crate::rights::{DNS_GRANT, Granted, dns_grant};

/// What the keys of one grant may take: a thirty-second of the store's quota.
const BYTES_MAX: usize = 64 << 20;
/// What a grant may write through one voter between two measurements. The store keeps at least a minute of history.
const CREDIT_BYTES: usize = 4 << 20;
const MEASUREMENT_PAUSE: Duration = Duration::from_secs(1);
/// What a key takes in memory besides its name and value.
const KEY_OVERHEAD_BYTES: usize = 256;

/// Serves the store to the clients of all grants that reach this host's voter.
#[derive(Default)]
pub struct StoreServer {
    credits: Arc<Credits>,
}

impl GrantServer for StoreServer {
    fn serve(&self, connection: GrantConnection) -> BoxFuture<'_, ()> {
        serve(connection, Arc::clone(&self.credits)).boxed()
    }
}

/// Runs until the connection ends, or the grant loses a right to read. The client then connects again, and resumes the
/// watches that are still allowed.
async fn serve(connection: GrantConnection, credits: Arc<Credits>) {
    let GrantConnection {
        stream,
        caller,
        host,
        hosts,
        store,
        entrance,
    } = connection;
    let (name, key) = (
        &caller.grant,
        KeyRange::single(format!("{RIGHTS_PREFIX}{}", caller.grant).into()),
    );
    let rights = |found| {
        Arc::new(Granted::new(
            name,
            found,
            host.clone(),
            caller.addresses.clone(),
        ))
    };
    let read = async |consistency| {
        if name == DNS_GRANT {
            return Some(Ok(Some((dns_grant(&host), 0))));
        }
        grant::check_name(name).ok()?;
        let read = store
            .range(RangeRequest::latest(key.clone()), consistency)
            .await
            .ok()?;
        let pair = read.body.kvs.first();
        Some(
            pair.map(|pair| {
                Grant::from_json(name, &pair.value).map(|grant| (grant, pair.create_revision.0))
            })
            .transpose(),
        )
    };
    let Some(first) = read(Consistency::Linearizable).await else {
        return;
    };
    let (latest, granted) = watch::channel(rights(first.unwrap_or_default()));
    if host.role == Role::Worker && latest.borrow().check_exists().is_err() {
        // Connections are counted for each name, of which a worker could invent any number.
        return;
    }
    let follow = async {
        let mut changes = store.watch();
        changes.create(WatchSpec::plain(key.clone(), Revision(0)));
        while changes.next().await.is_some()
            && let Some(found) = read(Consistency::Serializable).await
        {
            // A damaged value changes nothing. The hosts report it.
            if let Ok(next) = found.map(rights)
                && !next.continues(&latest.send_replace(Arc::clone(&next)))
            {
                break;
            }
        }
    };
    let guard = Arc::new(GrantGuard {
        granted,
        hosts,
        credits,
    });
    tokio::select! {
        biased;
        // Safe to cancel: it only observes.
        () = follow => {}
        // Cancelling it closes the connection, which is the purpose.
        () = entrance.serve_with(stream, false, Some(guard)) => {}
    }
}

/// What each grant may write before its keys are measured again, by its name.
type Credits = Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<Credit>>>>;

#[derive(Default)]
struct Credit {
    bytes: usize,
    /// When the keys were last measured, and their size.
    measured: Option<(Instant, usize)>,
}

struct GrantGuard {
    granted: watch::Receiver<Arc<Granted>>,
    hosts: Option<watch::Receiver<Arc<Vec<Host>>>>,
    credits: Arc<Credits>,
}

impl GrantGuard {
    fn granted(&self) -> Arc<Granted> {
        Arc::clone(&self.granted.borrow())
    }

    /// Keeps one container from filling the store of all.
    async fn spend(
        &self,
        store: &Handle,
        granted: &Granted,
        bytes: usize,
    ) -> Result<(), Rejection> {
        let credit = {
            let mut all = self.credits.lock();
            Arc::clone(all.entry(granted.name.clone()).or_default())
        };
        let mut credit = credit.lock().await;
        if credit.bytes < bytes
            && credit
                .measured
                .is_none_or(|(at, _)| at.elapsed() >= MEASUREMENT_PAUSE)
        {
            let stored = worker::read(store, granted.areas()).await?;
            let pairs = granted
                .areas()
                .into_iter()
                .flat_map(|area| stored.range(area));
            let used = pairs.map(|pair| size(&pair.key, &pair.value)).sum();
            *credit = Credit {
                bytes: CREDIT_BYTES.min(BYTES_MAX.saturating_sub(used)),
                measured: Some((Instant::now(), used)),
            };
        }
        credit.bytes = match (credit.bytes.checked_sub(bytes), credit.measured) {
            (Some(left), _) => left,
            (None, Some((_, used))) if used + bytes > BYTES_MAX => {
                return Err(format!(
                    "the keys of the grant {} may take at most {} MiB; delete some",
                    granted.name,
                    BYTES_MAX >> 20
                )
                .into());
            }
            (None, _) => return Err(Failure::TooManyRequests.into()),
        };
        Ok(())
    }
}

const fn size(key: &[u8], value: &[u8]) -> usize {
    key.len() + value.len() + KEY_OVERHEAD_BYTES
}

impl Guard for GrantGuard {
    fn scope(&self) -> Scope {
        Scope::Application
    }

    fn read(&self, keys: &mut KeyRange) -> Result<(), Rejection> {
        Ok(self.granted().check_read(keys)?)
    }

    fn write<'a>(
        &'a self,
        store: &'a Handle,
        writes: &'a [&'a TxnOp],
    ) -> BoxFuture<'a, Result<Vec<Compare>, Rejection>> {
        async move {
            let granted = self.granted();
            let stored = worker::read(store, granted.ranges(writes)).await?;
            let hosts = self
                .hosts
                .as_ref()
                .map(|hosts| Arc::clone(&hosts.borrow()))
                .unwrap_or_default();
            let conditions = granted.check(writes, &hosts, &stored)?;
            let cost = |write: &&TxnOp| match write {
                TxnOp::Put(put) if put.ignore_value => {
                    size(&put.key, stored.get(&put.key).map_or(&[], |old| &old.value))
                }
                TxnOp::Put(put) => size(&put.key, &put.value),
                _ => 0,
            };
            self.spend(store, &granted, writes.iter().map(cost).sum())
                .await?;
            Ok(conditions)
        }
        .boxed()
    }

    fn own_lease(&self, id: LeaseId) -> LeaseId {
        self.granted().leases.requested(id, rand::random())
    }

    fn grant<'a>(
        &'a self,
        store: &'a Handle,
        ttl_seconds: i64,
    ) -> BoxFuture<'a, Result<(), Rejection>> {
        async move {
            let granted = self.granted();
            granted.check_exists()?;
            Ok(granted
                .leases
                .check_grant(ttl_seconds, &store.leases().await?.body)?)
        }
        .boxed()
    }

    fn renew<'a>(&'a self, _: &'a Handle, id: LeaseId) -> BoxFuture<'a, Result<(), Rejection>> {
        let is_own = self.granted().leases.contains(id).then_some(());
        std::future::ready(is_own.ok_or_else(|| {
            "the lease was not granted through this socket"
                .to_owned()
                .into()
        }))
        .boxed()
    }
}
