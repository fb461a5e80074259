//! The queue consumer: finds the first free item, claims it, runs the command, then confirms or releases the item.
//! Claims are leased, so the item of a crashed consumer becomes free again.

use std::collections::BTreeSet;
use std::time::Duration;

use agent::shutdown;
use bytes::Bytes;
use store_client::link::{Link, Retry};
use store_client::lock::HeldKey;
use store_client::mirror::{Event, Follow, KeyRange, Snapshot};
use store_client::ops;
use store_client::session::Session;
use store_ctl::child::Job;
use store_ctl::connect;
use store_ctl::failure::Failure;
use store_ctl::flags::Globals;
use store_ctl::holding::{grace, run_while_held};
use store_ctl::process::{TOKEN, client_id, validate_ttl};
use store_proto::error::EtcdError;
use store_proto::mvccpb::KeyValue;

use super::{ConsumerArgs, QueueArgs, key_suffix};
use crate::recipes::rules::condition::Condition;
use crate::recipes::rules::queue::{self, Queue as Keys};

/// 1,000: more than a queue has consumers, so the first page contains a free item.
const ITEMS_READ: i64 = 1_000;

pub(super) struct Consumer {
    keys: Keys,
    name: String,
    link: Link,
    session: Session,
    at_most_once: bool,
    ttl_seconds: i64,
    grace: Duration,
}

struct FreeItem {
    id: String,
    created: i64,
}

struct ClaimedItem {
    id: String,
    value: Bytes,
    /// `None` in at-most-once mode, where the item is already removed.
    claim: Option<HeldKey>,
}

impl Consumer {
    pub(super) async fn open(
        target: &QueueArgs,
        consumer_args: ConsumerArgs,
        globals: &Globals,
    ) -> Result<Self, Failure> {
        validate_ttl(consumer_args.ttl)?;
        let link = connect::link(globals).await?;
        let grace = grace(consumer_args.grace, consumer_args.ttl);
        Ok(Self {
            keys: target.keys(),
            name: target.queue.to_string(),
            session: Session::open(&link, consumer_args.ttl, grace).await?,
            link,
            at_most_once: consumer_args.at_most_once,
            ttl_seconds: consumer_args.ttl,
            grace,
        })
    }

    /// Revokes the lease, which releases any claim.
    pub(super) async fn close(self) {
        self.session.close().await;
    }

    /// Processes one item. Returns `false` if `no_wait` is set and no item is available.
    ///
    /// # Errors
    /// The command failed, or the claim was lost while it ran.
    pub(super) async fn process_one(
        &mut self,
        no_wait: bool,
        command: &[std::ffi::OsString],
    ) -> Result<bool, Failure> {
        // Safe to cancel: a claim is attached to the lease, which is revoked next.
        let claimed = tokio::select! {
            claimed = self.next(no_wait) => claimed?,
            () = shutdown::interrupted() => return Err(Failure::error("context canceled")),
        };
        match claimed {
            None => Ok(false),
            Some(claimed) => self.process(claimed, command).await.map(|()| true),
        }
    }

    /// Processes items until interrupted or, with `until_empty`, until no item is available.
    pub(super) async fn process_all(
        &mut self,
        until_empty: bool,
        command: &[std::ffi::OsString],
    ) -> Result<(), Failure> {
        let mut stop = std::pin::pin!(shutdown::interrupted());
        loop {
            // Safe to cancel: a claim is attached to the lease, which is revoked next. The signal is polled first
            // because it may have arrived while the command ran.
            let claimed = tokio::select! {
                biased;
                () = &mut stop => return Ok(()),
                claimed = self.next(until_empty) => claimed?,
            };
            match claimed {
                None => return Ok(()),
                Some(claimed) => self.process(claimed, command).await?,
            }
        }
    }

    /// The next item, claimed or removed.
    async fn next(&mut self, no_wait: bool) -> Result<Option<ClaimedItem>, Failure> {
        loop {
            if let Some(free) = self.first_free().await? {
                if let Some(claimed) = self.claim(free).await? {
                    return Ok(Some(claimed));
                }
                // Another consumer took it first.
                continue;
            }
            if no_wait {
                return Ok(None);
            }
            // Both are safe to cancel: they only wait.
            tokio::select! {
                changed = wait_for_change(&self.keys, &self.link) => changed?,
                () = self.session.lost() => self.renew().await?,
            }
        }
    }

    /// Replaces a lease that was lost while no item was claimed.
    async fn renew(&mut self) -> Result<(), Failure> {
        self.session = Session::open(&self.link, self.ttl_seconds, self.grace).await?;
        Ok(())
    }

    /// Returns the first free item, provided that the start condition is met.
    async fn first_free(&self) -> Result<Option<FreeItem>, Failure> {
        let (items, claims) = (self.keys.items(), self.keys.claims());
        let mut limit = ITEMS_READ;
        loop {
            let request = ops::txn(
                [],
                [
                    ops::get_keys(&KeyRange::prefix(items.as_bytes()), limit),
                    ops::get_keys(&KeyRange::prefix(claims.as_bytes()), 0),
                    ops::get_key(self.keys.condition()),
                    ops::get_key(self.keys.started()),
                ],
                [],
            );
            let response = self.link.txn(Retry::Endless, request).await?;
            let (found, claimed) = (ops::kvs_of(&response, 0), ops::kvs_of(&response, 1));
            let more = ops::range_of(&response, 0).is_some_and(|range| range.more);
            let ids = found.iter().map(|kv| key_suffix(&items, kv));
            let ids = ids.filter(|id| queue::is_id(id));
            let claimed = claimed.iter().map(|kv| key_suffix(&claims, kv)).collect();
            let condition = ops::key_of(&response, 2);
            if let (Some(condition), None) = (condition, ops::key_of(&response, 3)) {
                if !is_fulfilled(condition, ids.clone())? {
                    if !more {
                        return Ok(None);
                    }
                    limit = 0;
                    continue;
                }
                self.start(condition).await?;
            }
            if let Some(id) = queue::next(ids, &claimed) {
                let created = found.iter().find(|kv| key_suffix(&items, kv) == id);
                return Ok(Some(FreeItem {
                    id: id.to_owned(),
                    created: created.map_or(0, |kv| kv.create_revision),
                }));
            }
            if !more {
                return Ok(None);
            }
            limit = 0;
        }
    }

    /// Records that the condition was met, unless it has been changed since.
    async fn start(&self, condition: &KeyValue) -> Result<(), Failure> {
        let (key, started) = (self.keys.condition(), self.keys.started());
        let conditions = [
            ops::modified_at(&key, condition.mod_revision),
            ops::absent(&started),
        ];
        let put = [ops::put(&started, condition.value.clone(), 0)];
        let request = ops::txn(conditions, put, []);
        Ok(self.link.txn(Retry::Endless, request).await.map(drop)?)
    }

    /// Takes a free item. Returns `None` if another consumer took it first.
    async fn claim(&self, free: FreeItem) -> Result<Option<ClaimedItem>, Failure> {
        let (item, claim) = (self.keys.item(&free.id), self.keys.claim(&free.id));
        let is_free = [ops::created_at(&item, free.created), ops::absent(&claim)];
        if self.at_most_once {
            let remove = [ops::get_key(&item), ops::delete(&item)];
            let request = ops::txn(is_free, remove, []);
            let response = self.link.txn(Retry::Once, request).await?;
            return Ok(ops::key_of(&response, 0).map(|kv| ClaimedItem {
                id: free.id,
                value: kv.value.clone(),
                claim: None,
            }));
        }
        let lease = self.session.lease();
        let reads = || [ops::get_key(&claim), ops::get_key(&item)];
        let [get_claim, value] = reads();
        let request = ops::txn(
            is_free,
            [ops::put(&claim, client_id(), lease), get_claim, value],
            reads(),
        );
        let response = match self.link.txn(Retry::Endless, request).await {
            Err(failure) if failure.is(EtcdError::LeaseNotFound) => return Ok(None),
            response => response?,
        };
        let at = usize::from(response.succeeded);
        // Compare leases: a retried transaction finds the claim that its first attempt created.
        let claimed = ops::key_of(&response, at).filter(|kv| kv.lease == lease);
        let (Some(claimed), Some(found)) = (claimed, ops::key_of(&response, at + 1)) else {
            return Ok(None);
        };
        Ok(Some(ClaimedItem {
            value: found.value.clone(),
            claim: Some(HeldKey {
                key: claim.into(),
                token: claimed.create_revision,
                revision: ops::revision_of(&response),
            }),
            id: free.id,
        }))
    }

    /// Runs the command for an item, then confirms or releases the item.
    async fn process(
        &mut self,
        claimed: ClaimedItem,
        command: &[std::ffi::OsString],
    ) -> Result<(), Failure> {
        if command.is_empty() {
            print(&claimed.value)?;
        }
        let mut variables = vec![
            ("MUSTER_QUEUE", self.name.clone()),
            ("MUSTER_QUEUE_ITEM", claimed.id.clone()),
        ];
        if let Some(claim) = &claimed.claim {
            variables.push((TOKEN, claim.token.to_string()));
        }
        let job = Job {
            args: command,
            variables,
            input: Some(claimed.value),
            grace: self.grace,
            ..Job::default()
        };
        let Some(claim) = claimed.claim else {
            return job.run(std::future::pending()).await;
        };
        let done = run_while_held(&mut self.session, &self.link, &claim, job).await;
        let item = self.keys.item(&claimed.id);
        let is_owner = [ops::created_at(&claim.key, claim.token)];
        match done {
            Ok(()) => {
                let removed = [ops::delete(&item), ops::delete(&claim.key)];
                let request = ops::txn(is_owner, removed, [ops::get_key(&item)]);
                let response = self.link.txn(Retry::Short, request).await?;
                // A retried transaction finds the item already removed.
                if response.succeeded || ops::key_of(&response, 0).is_none() {
                    return Ok(());
                }
                let line = format!(
                    "the claim on {} was lost before it was confirmed",
                    claimed.id
                );
                Err(Failure::error(line).hint("the item will be processed again"))
            }
            Err(failure) => {
                let request = ops::txn(is_owner, [ops::delete(&claim.key)], []);
                // If this fails, the item is released when the lease ends.
                let _ = self.link.txn(Retry::Short, request).await;
                Err(failure)
            }
        }
    }
}

fn is_fulfilled<'a>(
    condition: &KeyValue,
    ids: impl Iterator<Item = &'a str>,
) -> Result<bool, Failure> {
    let text = String::from_utf8_lossy(&condition.value);
    let condition: Condition = text.parse().map_err(|error| {
        Failure::error(format!("{error}")).hint("set a valid condition with `queue condition`")
    })?;
    Ok(condition.is_fulfilled(ids.map(queue::name)))
}

/// Waits until an item may be available.
async fn wait_for_change(keys: &Keys, link: &Link) -> Result<(), Failure> {
    let mut follow = Follow::new(link, KeyRange::prefix(keys.root().as_bytes()));
    loop {
        let (Event::Listed { snapshot, .. } | Event::Advanced { snapshot, .. }) =
            follow.next().await?;
        if may_claim(keys, &snapshot) {
            return Ok(());
        }
    }
}

fn may_claim(keys: &Keys, snapshot: &Snapshot) -> bool {
    let (items, claims) = (keys.items(), keys.claims());
    let ids = |prefix: &str| {
        let found = snapshot.prefix(prefix.as_bytes());
        let id = |key: &Bytes| String::from_utf8_lossy(&key[prefix.len()..]).into_owned();
        let ids = found.map(|(key, _)| id(key)).filter(|id| queue::is_id(id));
        ids.collect::<Vec<String>>()
    };
    let (items, claims) = (ids(&items), ids(&claims));
    let claims: BTreeSet<&str> = claims.iter().map(String::as_str).collect();
    let items = items.iter().map(String::as_str);
    let is_open = match snapshot.get(keys.condition().as_bytes()) {
        Some(condition) if snapshot.get(keys.started().as_bytes()).is_none() => {
            let text = String::from_utf8_lossy(&condition.value);
            // Return true for an invalid condition, so that the caller reads and reports it.
            text.parse().map_or(true, |condition: Condition| {
                condition.is_fulfilled(items.clone().map(queue::name))
            })
        }
        _ => true,
    };
    is_open && queue::next(items, &claims).is_some()
}

fn print(value: &Bytes) -> Result<(), Failure> {
    use std::io::Write as _;
    let mut out = std::io::stdout().lock();
    out.write_all(value)
        .and_then(|()| out.write_all(b"\n"))
        .and_then(|()| out.flush())
        .map_err(|cause| Failure::io(format!("write to stdout: {cause}")))
}
