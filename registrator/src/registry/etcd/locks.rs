//! Keeps the locks of routes in the store: follows all of them, takes those that this host's services claim, and renews those that
//! they own. `routes/ownership.rs` and `decide/succession.rs` decide.
//! Registration never waits for a lock: a free route is served at once.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use catalog::layout::Kind;
use catalog::merged;
use catalog::record::Record;
use catalog::route::lock::{self, Lock, Owner, Owners};
use etcd_client::{Client, Compare, CompareOp, GetOptions, PutOptions, Txn, TxnOp};
use store_client::mirror::Follow;
use tokio::time::{Instant, sleep, sleep_until};

use super::DENIED_RETRY;
use super::call::{attempt, call};
use super::host_marks::HostMarks;
use super::lock_table::LockTable;
use super::override_store::EtcdOverrides;
use crate::decide::succession::{Successor, Tenure};
use crate::registry::{RegistryError, RouteOwners};
use crate::rules::routes::ownership::{Claimant, acquisitions, unprotected};

/// 20 s between two renewals at most: the host that granted a lease may have a shorter `--route-hold`.
const RENEWAL_MAX: Duration = Duration::from_secs(20);
/// 1 s after a failed call. A lost connection also ends the session, which has its own backoff.
const RETRY: Duration = Duration::from_secs(1);

/// The lock of each claimant, and the owner that it would be.
fn locks_of<'a>(claimants: impl IntoIterator<Item = &'a Claimant>) -> BTreeSet<(String, Owner)> {
    let pair = |claimant: &Claimant| (claimant.lock.clone(), claimant.owner.clone());
    claimants.into_iter().map(pair).collect()
}

/// Keeps the locks for one agent.
#[derive(Clone)]
pub(super) struct LockKeeper(pub(super) RouteOwners);

impl LockKeeper {
    /// Sends the current owners to the agent.
    pub(super) async fn begin(&self, client: &Client) -> Result<(), RegistryError> {
        match self.load(client).await {
            Err(RegistryError::Denied(_)) => self
                .0
                .observe(&EtcdOverrides(client.clone()))
                .await
                .map(drop),
            loaded => loaded.map(drop),
        }
    }

    /// Reads and follows the locks. Fails unless this user may also write them.
    async fn load(&self, client: &Client) -> Result<(LockTable, Follow), RegistryError> {
        let table = LockTable::follow(client, &self.0.layout).await;
        if let Err(RegistryError::Denied(_)) = table
            && !self.0.observed().is_empty()
        {
            // The records have taken over; locks read earlier would never expire.
            self.0.set_locked(Owners::new());
        }
        let (table, changes) = table?;
        self.0.set_locked(table.owners());
        // The store checks the permission for a branch that it does not take.
        let probe = Txn::new().or_else([TxnOp::delete(table.prefix.as_str(), None)]);
        match call(client.kv_client().txn(probe)).await {
            Err(denied @ RegistryError::Denied(_)) => Err(denied),
            _ => Ok((table, changes)),
        }
    }

    /// Runs until it is dropped. Safe to cancel: every write is guarded.
    pub(super) async fn run(self, client: Client) {
        let mut warned = false;
        loop {
            let Err(error) = self.follow(&client).await;
            match error {
                RegistryError::Denied(reason) => {
                    // A host without routes does not need this permission.
                    if !warned && !self.0.status.borrow().claimants.is_empty() {
                        warned = true;
                        tracing::warn!(
                            "cannot store the owners of routes, so they are polled from the records: {reason}; \
                             let the user read and write {}",
                            lock::PREFIX
                        );
                    }
                    let store = EtcdOverrides(client.clone());
                    self.0.poll_during(&store, sleep(DENIED_RETRY)).await;
                }
                error => {
                    tracing::debug!("owners of routes: {error}");
                    sleep(RETRY).await;
                }
            }
        }
    }

    async fn follow(&self, client: &Client) -> Result<Infallible, RegistryError> {
        let (mut table, mut changes) = self.load(client).await?;
        // After the permission was granted, the observed owners need time to take their locks.
        let handover = Instant::now() + DENIED_RETRY + RETRY;
        let period = (self.0.hold / 3).min(RENEWAL_MAX);
        let mut renewal = Instant::now() + period;
        let mut claimants: Vec<Claimant> = Vec::new();
        let mut tenure = Tenure::default();
        let mut marks = HostMarks::new(&table.prefix, &self.0.node_id, self.0.hold);
        let (mut written, mut has_news) = (0, false);
        // Locks that this agent did not get. It tries again when one changes hands, or at the next renewal.
        let mut missed = BTreeSet::new();
        // The locks that this agent has tried to open since their claims changed.
        let mut opened = BTreeSet::new();
        // The locks in which this agent could not name a project or a container. It tries again at the next renewal.
        let mut refused = BTreeSet::new();
        let mut status = self.0.status.clone();
        loop {
            let other_claims = async {
                let other = status
                    .wait_for(|now| {
                        now.synced && (now.claimants != claimants || now.tenure != tenure)
                    })
                    .await;
                other.map(|now| (now.claimants.clone(), now.tenure.clone()))
            };
            let mut locks = table.locks.values();
            let has_held = locks.any(|stored| stored.lock.held_by.is_some());
            tokio::select! {
                // Safe to cancel: each loses no item.
                event = changes.next() => {
                    has_news |= table.apply(&event?);
                    missed.retain(|name| !table.locks.contains_key(name));
                    if table.revision >= written && std::mem::take(&mut has_news) {
                        self.0.set_locked(table.owners());
                    }
                }
                Ok((now, new_tenure)) = other_claims => {
                    // A returning owner's lock may be about to expire; a leaving owner gets the full hold time.
                    let (old, new) = (BTreeSet::from_iter(&claimants), BTreeSet::from_iter(&now));
                    let changed = Vec::from_iter(old.symmetric_difference(&new).copied());
                    // A worker gets a lock only once it has a record.
                    missed.retain(|name| changed.iter().all(|one| one.lock != *name));
                    opened.retain(|name| changed.iter().all(|one| one.lock != *name));
                    table.renew(client, locks_of(changed)).await?;
                    (claimants, tenure) = (now, new_tenure);
                    marks.set(client, &tenure.present).await?;
                }
                () = sleep_until(handover), if !self.0.observed().is_empty() => self.0.forget_observed(),
                () = sleep_until(renewal), if !claimants.is_empty() || !tenure.present.is_empty() || has_held => {
                    renewal = Instant::now() + period;
                    missed.clear();
                    refused.clear();
                    table.renew(client, locks_of(&claimants)).await?;
                    marks.renew(client).await?;
                    table.renew_shared(client, &self.0.node_id, &tenure).await;
                }
            }
            // The table is behind until the watch has brought this agent's own writes.
            if table.revision >= written {
                let is_locked = |name: &str| table.locks.contains_key(name);
                for claimant in acquisitions(&claimants, is_locked, &self.0.observed()) {
                    if !missed.contains(&claimant.lock) {
                        let lock = self.lock_for(claimant, &tenure);
                        match self
                            .acquire(client, &table, (&claimant.lock, lock), 0)
                            .await?
                        {
                            Some(revision) => written = revision,
                            None => drop(missed.insert(claimant.lock.clone())),
                        }
                    }
                }
                let marked = self.mark(client, &mut table, &claimants, &mut opened);
                written = marked.await?.unwrap_or(written);
                let passed = self.pass_on(client, &mut table, &claimants, &tenure);
                written = passed.await?.unwrap_or(written);
            }
            let claims = (claimants.as_slice(), &tenure);
            written = self
                .amend(client, &mut table, claims, &mut refused, written)
                .await?;
        }
    }

    /// Keeps the content of the existing locks true. Each step waits until the table has the revision `written` of the last write,
    /// and the result is the new value of that.
    async fn amend(
        &self,
        client: &Client,
        table: &mut LockTable,
        (claimants, tenure): (&[Claimant], &Tenure),
        refused: &mut BTreeSet<(String, i64)>,
        mut written: i64,
    ) -> Result<i64, RegistryError> {
        if table.revision >= written {
            let settled = self.settle(client, table, (claimants, tenure), refused);
            written = settled.await?.unwrap_or(written);
        }
        if table.revision >= written {
            let named = self.name_projects(client, table, claimants, refused);
            written = named.await?.unwrap_or(written);
        }
        if table.revision >= written {
            let named = self.name_holders(client, table, tenure, refused);
            written = named.await?.unwrap_or(written);
        }
        Ok(written)
    }

    /// Gives each successor its one attempt, and returns the revision of the last write.
    async fn pass_on(
        &self,
        client: &Client,
        table: &mut LockTable,
        claimants: &[Claimant],
        tenure: &Tenure,
    ) -> Result<Option<i64>, RegistryError> {
        let mut written = None;
        for successor in &tenure.successors {
            // A container that has not passed its health gate is no successor yet.
            let claimant = claimants
                .iter()
                .filter(|claim| !claim.is_withheld)
                .find(|claim| claim.lock == successor.lock && claim.owner == successor.claimant);
            if let Some(claimant) = claimant.filter(|_| !self.0.has_attempted(successor)) {
                let lock = self.lock_for(claimant, tenure);
                written = self
                    .succeed(client, table, lock, successor)
                    .await?
                    .or(written);
                self.0.attempted(successor, &tenure.successors);
            }
        }
        Ok(written)
    }

    /// Gives each provisional lock to its first registered claimant, and returns the revision of the last write.
    async fn settle(
        &self,
        client: &Client,
        table: &LockTable,
        (claimants, tenure): (&[Claimant], &Tenure),
        refused: &mut BTreeSet<(String, i64)>,
    ) -> Result<Option<i64>, RegistryError> {
        let mut written = None;
        for claimant in claimants.iter().filter(|claimant| !claimant.is_withheld) {
            let name = &claimant.lock;
            if let Some(stored) = table
                .locks
                .get(name)
                .filter(|stored| stored.lock.provisional)
                && refused.insert((name.clone(), stored.revision))
            {
                let lock = self.lock_for(claimant, tenure);
                let revision = self.acquire(client, table, (name, lock), stored.revision);
                written = revision.await?.or(written);
            }
        }
        Ok(written)
    }

    fn lock_for(&self, claimant: &Claimant, tenure: &Tenure) -> Lock {
        let mut lock = Lock {
            service: claimant.owner.service.clone(),
            project: claimant.owner.project.clone(),
            strip: claimant.strip,
            provisional: claimant.is_withheld
                && tenure
                    .stopped
                    .contains(&(claimant.lock.clone(), claimant.owner.clone())),
            ..Lock::default()
        };
        lock.held_by = tenure.held_by(&self.0.node_id, &claimant.lock, &lock);
        lock
    }

    /// Adds the project to each lock that lacks one although a claimant is named after its image, and returns the revision of the
    /// last write. It is the project of the oldest record, whichever host writes it. The lock keeps its lease, which the
    /// hosts of that project may renew.
    async fn name_projects(
        &self,
        client: &Client,
        table: &mut LockTable,
        claimants: &[Claimant],
        refused: &mut BTreeSet<(String, i64)>,
    ) -> Result<Option<i64>, RegistryError> {
        let mut written = None;
        for Claimant {
            lock: name, owner, ..
        } in claimants
        {
            let stored = table.locks.get(name).filter(|stored| {
                owner.project.is_some()
                    && stored.lock.project.is_none()
                    && stored.lock.service == owner.service
            });
            let Some(stored) = stored else { continue };
            let (mut lock, guard) = (stored.lock.clone(), stored.revision);
            if refused.insert((name.clone(), guard))
                && let Some(lease) = table.lease(client, name, owner).await?
            {
                let records = self.claiming_records(client, name, &owner.service).await?;
                let oldest = records.into_iter().find_map(|record| record.container);
                lock.project = oldest
                    .map(|container| container.project.unwrap_or_default())
                    .or(owner.project.clone());
                written = write(client, table, (name, lock), (guard, lease))
                    .await?
                    .or(written);
            }
        }
        Ok(written)
    }

    /// Keeps [`Lock::held_by`] true to this host's containers, and returns the revision of the last write.
    async fn name_holders(
        &self,
        client: &Client,
        table: &mut LockTable,
        tenure: &Tenure,
        refused: &mut BTreeSet<(String, i64)>,
    ) -> Result<Option<i64>, RegistryError> {
        let outdated = table.locks.iter().filter_map(|(name, stored)| {
            let held_by = tenure.held_by(&self.0.node_id, name, &stored.lock);
            (held_by != stored.lock.held_by).then(|| {
                let lock = Lock {
                    held_by,
                    fall_through: false,
                    ..stored.lock.clone()
                };
                ((name.clone(), stored.revision), lock)
            })
        });
        let outdated: Vec<_> = outdated.filter(|(key, _)| !refused.contains(key)).collect();
        let mut written = None;
        for ((name, guard), lock) in outdated {
            let revision = match table.lease(client, &name, &lock.owner()).await? {
                Some(_) => self.acquire(client, table, (&name, lock), guard).await?,
                None => None,
            };
            refused.extend(revision.is_none().then_some((name, guard)));
            written = revision.or(written);
        }
        Ok(written)
    }

    /// Keeps [`Lock::fall_through`] true to this host's claims, and returns the revision of the last write. A host always
    /// clears the mark but sets it only once, so a protection on any host wins.
    async fn mark(
        &self,
        client: &Client,
        table: &mut LockTable,
        claimants: &[Claimant],
        opened: &mut BTreeSet<String>,
    ) -> Result<Option<i64>, RegistryError> {
        let mut written = None;
        for (claimant, is_open) in unprotected(claimants) {
            let (name, owner) = (&claimant.lock, &claimant.owner);
            let stored = table.locks.get(name);
            let Some(stored) = stored.filter(|stored| stored.lock.owner().admits(owner)) else {
                opened.remove(name);
                continue;
            };
            let wanted = is_open && self.0.falls_through && stored.lock.held_by.is_none();
            let (guard, before) = (stored.revision, stored.lock.clone());
            let is_due = !wanted || opened.insert(name.clone());
            if is_due
                && stored.lock.fall_through != wanted
                && table.lease(client, name, owner).await?.is_some()
            {
                let lock = Lock {
                    strip: claimant.strip,
                    fall_through: wanted,
                    ..before
                };
                let revision = self.acquire(client, table, (name, lock), guard);
                written = revision.await?.or(written);
            }
        }
        Ok(written)
    }

    /// Takes the lock from a borrower, or from a removed owner that exists nowhere else. A permanent lock stays.
    async fn succeed(
        &self,
        client: &Client,
        table: &mut LockTable,
        lock: Lock,
        successor: &Successor,
    ) -> Result<Option<i64>, RegistryError> {
        let Successor {
            lock: name, owner, ..
        } = successor;
        let is_marked = table.marks.iter().any(|((lock, node), service)| {
            lock == name && *service == owner.service && *node != self.0.node_id
        });
        let is_rename = successor.gap.is_some();
        if (is_rename && is_marked)
            || successor.gap > Some(self.0.hold)
            || table.lease(client, name, owner).await?.is_none()
            || (is_rename && self.has_other_record(client, successor).await?)
        {
            return Ok(None);
        }
        let guard = table.locks.get(name).map_or(0, |stored| stored.revision);
        let written = self.acquire(client, table, (name, lock), guard).await?;
        if written.is_some() && !is_rename {
            tracing::info!(
                "route {name} returns to the project that has the name {}",
                owner.service
            );
        } else if written.is_some() {
            tracing::info!(
                "route {name} passes from the removed service {} to {}",
                owner.service,
                successor.claimant.service
            );
        }
        Ok(written)
    }

    /// Whether the owner has an instance without a host mark, such as one that was registered by hand.
    async fn has_other_record(
        &self,
        client: &Client,
        successor: &Successor,
    ) -> Result<bool, RegistryError> {
        let Successor { lock, owner, .. } = successor;
        let records = self.claiming_records(client, lock, &owner.service).await?;
        let node = self.0.status.borrow().node.clone();
        // The deletion of the removed container's record may still be in flight.
        Ok(records.iter().any(|record| {
            (record.node != node || record.container.is_none())
                && owner.admits(&merged::claimant(record))
        }))
    }

    /// The records of a service that claim a route, oldest first. Empty if this user may not read them.
    async fn claiming_records(
        &self,
        client: &Client,
        name: &str,
        service: &str,
    ) -> Result<Vec<Record>, RegistryError> {
        if self.0.layout.kind() != Kind::Native {
            return Ok(Vec::new());
        }
        let folder = format!("{}{service}/", self.0.layout.root());
        let mut kv = client.kv_client().max_decoding_message_size(usize::MAX);
        let mut pairs = match call(kv.get(folder, Some(GetOptions::new().with_prefix()))).await {
            Err(RegistryError::Denied(_)) => return Ok(Vec::new()),
            found => found?.take_kvs(),
        };
        pairs.sort_by_key(etcd_client::KeyValue::create_revision);
        let records = pairs
            .iter()
            .flat_map(|pair| Record::from_json(pair.value()));
        let claims = |record: &Record| record.routes.iter().any(|route| lock::name(route) == name);
        Ok(records.filter(claims).collect())
    }

    /// Writes the lock if its revision is `guard`. Returns the revision of the write; `None` if another agent was
    /// faster, or if this host may not take the lock.
    async fn acquire(
        &self,
        client: &Client,
        table: &LockTable,
        (name, lock): (&str, Lock),
        guard: i64,
    ) -> Result<Option<i64>, RegistryError> {
        let seconds = i64::try_from(self.0.hold.as_secs()).unwrap_or(i64::MAX);
        let lease = call(client.lease_client().grant(seconds, None)).await?.id();
        let written = write(client, table, (name, lock), (guard, lease)).await?;
        if written.is_none() {
            attempt(client.lease_client().revoke(lease)).await?;
        }
        Ok(written)
    }
}

/// Like [`LockKeeper::acquire`], with a lease that exists.
async fn write(
    client: &Client,
    table: &LockTable,
    (name, lock): (&str, Lock),
    (guard, lease): (i64, i64),
) -> Result<Option<i64>, RegistryError> {
    let key = format!("{}{name}", table.prefix);
    // Serializing strings cannot fail.
    let value = serde_json::to_vec(&lock).unwrap_or_default();
    let txn = Txn::new()
        .when([Compare::mod_revision(key.as_str(), CompareOp::Equal, guard)])
        .and_then([TxnOp::put(
            key,
            value,
            Some(PutOptions::new().with_lease(lease)),
        )]);
    let response = attempt(client.kv_client().txn(txn)).await?;
    let response = response.filter(etcd_client::TxnResponse::succeeded);
    Ok(response.and_then(|response| response.header().map(etcd_client::ResponseHeader::revision)))
}
