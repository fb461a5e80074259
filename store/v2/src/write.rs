//! Plans a v2 write as one conditional transaction and prepares its response.
//! The transaction fails if any key that the plan relied on has changed since the lookup.

use bytes::Bytes;
use store_machine::reply::KeyValue;
use store_machine::request::{
    Compare, CompareTarget, DeleteRequest, KeyRange, PutRequest, Relation, TxnOp, TxnRequest,
};
use store_machine::revision::LeaseId;

use crate::action::Action;
use crate::error::{Code, Error};
use crate::expiration::Expiration;
use crate::lookup::{Lookup, PathKeys, single_key};
use crate::node::{Clock, KeysResponse, LeaseTtls, Node};
use crate::params::{Params, Verb};
use crate::path::Path;

/// A planned write.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The lease to grant first, and for how many seconds.
    pub lease: Option<(Expiration, i64)>,
    compare: Vec<Compare>,
    ops: Vec<TxnOp>,
    /// The lease inherited from an ancestor directory. Puts use it unless a new lease is granted.
    inherited: LeaseId,
    response: KeysResponse,
    silent: bool,
}

impl Plan {
    /// Builds the transaction. `lease` is the newly granted lease, if the plan asked for one.
    #[must_use]
    pub fn txn(&self, lease: Option<LeaseId>) -> TxnRequest {
        let mut success = self.ops.clone();
        for op in &mut success {
            if let TxnOp::Put(put) = op {
                put.lease = self.inherited;
            }
        }
        // Only the last put, the node itself, gets the new lease. Its parent directories outlive it.
        if let (Some(TxnOp::Put(put)), Some(lease)) = (success.last_mut(), lease) {
            put.lease = lease;
        }
        TxnRequest {
            compare: self.compare.clone(),
            success,
            failure: Vec::new(),
        }
    }

    /// Returns the response after the transaction has succeeded at `revision`.
    #[must_use]
    pub fn finish(mut self, revision: i64) -> KeysResponse {
        self.response.index = revision;
        if let Some(node) = &mut self.response.node {
            node.modified = revision;
            if node.created == 0 {
                node.created = revision;
            }
        }
        if self.silent {
            self.response.node = None;
            self.response.prev = None;
        }
        self.response
    }
}

/// Plans a write from the looked-up state, or returns the error that etcd 2 would.
pub fn decide(
    params: &Params,
    lookup: &Lookup,
    lease_ttls: &LeaseTtls,
    now_ms: i64,
) -> Result<Plan, Error> {
    let planner = WritePlanner {
        params,
        lookup,
        clock: Clock { now_ms, lease_ttls },
    };
    if params.verb == Verb::Post {
        return planner.create(Action::Create);
    }
    if lookup.path.is_root() {
        return Err(lookup.refuse(Code::RootReadOnly, "/"));
    }
    match Action::of(params) {
        action @ (Action::Delete | Action::CompareAndDelete) => planner.delete(action),
        Action::Update => planner.update(),
        Action::CompareAndSwap => planner.swap(),
        action => planner.create(action),
    }
}

impl Params {
    /// Returns the path to write. POST creates an in-order child named `index + 1`, which is the write's own index
    /// unless another write comes first.
    #[must_use]
    pub fn target(&self, index: i64) -> Path {
        if self.verb == Verb::Post {
            self.path.child(&format!("{:020}", index + 1))
        } else {
            self.path.clone()
        }
    }
}

struct WritePlanner<'a> {
    params: &'a Params,
    lookup: &'a Lookup,
    clock: Clock<'a>,
}

impl WritePlanner<'_> {
    /// Plans a `create`, for which the node must not exist, or a `set`, which may replace a file.
    fn create(&self, action: Action) -> Result<Plan, Error> {
        let (params, lookup) = (self.params, self.lookup);
        for (path, stored) in &lookup.ancestors {
            if stored.file.is_some() && !stored.is_dir() {
                return Err(lookup.refuse(Code::NotDir, path.as_str()));
            }
        }
        let exists = lookup.stored.is_dir() || lookup.stored.file.is_some();
        if exists && action == Action::Create {
            return Err(lookup.refuse(Code::NodeExists, lookup.path.as_str()));
        }
        if params.refresh && !exists {
            lookup.check_exists()?;
            return Err(lookup.refuse(Code::KeyNotFound, lookup.path.as_str()));
        }
        if lookup.stored.is_dir() {
            return Err(lookup.refuse(Code::NotFile, lookup.path.as_str()));
        }
        let mut plan = self.plan(action, 0);
        for (path, stored) in &lookup.ancestors {
            plan.compare.push(unchanged(path.marker(), stored.marker()));
            if stored.is_dir() {
                continue;
            }
            // Create the missing parent in the same revision, unless another client has written that key meanwhile.
            plan.compare.push(unchanged(path.key(), None));
            plan.ops.push(put(path.marker(), Bytes::new()));
        }
        plan.response.created = !exists;
        if params.dir {
            if exists {
                plan.ops.push(delete(single_key(lookup.path.key())));
            }
            plan.ops.push(put(lookup.path.marker(), Bytes::new()));
        } else {
            let value = self.value();
            plan.ops.push(put(lookup.path.key(), value));
        }
        plan.compare.push(range_empty(lookup.path.subtree()));
        Ok(plan)
    }

    /// Updates the value or TTL of an existing node.
    fn update(&self) -> Result<Plan, Error> {
        let lookup = self.lookup;
        lookup.check_exists()?;
        if lookup.stored.is_dir() {
            if !self.params.value.is_empty() {
                return Err(lookup.refuse(Code::NotFile, lookup.path.as_str()));
            }
            return Ok(self.renew_dir());
        }
        Ok(self.overwrite(Action::Update))
    }

    /// Plans a compare-and-swap.
    fn swap(&self) -> Result<Plan, Error> {
        self.check_preconditions()?;
        Ok(self.overwrite(Action::CompareAndSwap))
    }

    fn delete(&self, action: Action) -> Result<Plan, Error> {
        let (params, lookup) = (self.params, self.lookup);
        if action == Action::CompareAndDelete {
            self.check_preconditions()?;
        }
        lookup.check_exists()?;
        let dir = lookup.stored.is_dir();
        if dir && !params.dir && !params.recursive {
            return Err(lookup.refuse(Code::NotFile, lookup.path.as_str()));
        }
        if dir && !params.recursive && !lookup.stored.is_empty() {
            return Err(lookup.refuse(Code::DirNotEmpty, lookup.path.as_str()));
        }
        let created = self.pair().map_or(0, |pair| pair.create_revision.0);
        let mut plan = self.plan(action, created);
        plan.lease = None;
        plan.silent = false;
        if let Some(node) = &mut plan.response.node {
            node.value = None;
            node.end = None;
            node.dir = dir;
        }
        // An implicit directory vanishes with its last key. Add markers so that the ancestors remain, even if v3
        // created them.
        for (path, stored) in &lookup.ancestors {
            plan.compare.push(unchanged(path.marker(), stored.marker()));
            if stored.marker().is_none() {
                plan.ops.push(put(path.marker(), Bytes::new()));
            }
        }
        if dir {
            if !params.recursive {
                let marker = lookup.path.marker();
                plan.compare
                    .push(unchanged(marker.clone(), lookup.stored.marker()));
                let after = KeyRange {
                    start: [&marker[..], b"\0"].concat().into(),
                    end: lookup.path.subtree().end,
                };
                plan.compare.push(range_empty(after));
            }
            plan.ops.push(delete(lookup.path.subtree()));
        }
        if lookup.stored.file.is_some() {
            plan.ops.push(delete(single_key(lookup.path.key())));
        }
        Ok(plan)
    }

    /// Sets or removes a directory's TTL. Existing descendants keep their old lease.
    fn renew_dir(&self) -> Plan {
        let created = self.pair().map_or(0, |pair| pair.create_revision.0);
        let mut plan = self.plan(Action::Update, created);
        if let Some(node) = &mut plan.response.node {
            node.value = None;
            node.dir = true;
        }
        let marker = self.lookup.path.marker();
        plan.compare
            .push(unchanged(marker.clone(), self.lookup.stored.marker()));
        plan.ops.push(put(marker, Bytes::new()));
        plan
    }

    fn overwrite(&self, action: Action) -> Plan {
        let created = self.pair().map_or(0, |pair| pair.create_revision.0);
        let mut plan = self.plan(action, created);
        if let Some(node) = &mut plan.response.node {
            // A conditional write always targets a file, even if `dir` is set.
            node.dir = false;
            node.value = Some(self.value());
        }
        plan.ops.push(put(self.lookup.path.key(), self.value()));
        plan
    }

    fn value(&self) -> Bytes {
        match &self.lookup.stored.file {
            Some(file) if self.params.refresh => file.value.clone(),
            _ => Bytes::from(self.params.value.clone()),
        }
    }

    /// Checks `prevValue` and `prevIndex` against the current file.
    fn check_preconditions(&self) -> Result<(), Error> {
        let (params, lookup) = (self.params, self.lookup);
        lookup.check_exists()?;
        let Some(file) = lookup
            .stored
            .file
            .as_ref()
            .filter(|_| !lookup.stored.is_dir())
        else {
            return Err(lookup.refuse(Code::NotFile, lookup.path.as_str()));
        };
        let mut causes = Vec::new();
        if let Some(expected) = &params.prev_value
            && expected.as_bytes() != &file.value[..]
        {
            let actual = String::from_utf8_lossy(&file.value);
            causes.push(format!("[{expected} != {actual}]"));
        }
        let index = file.mod_revision.0;
        if params.prev_index > 0 && params.prev_index != index.cast_unsigned() {
            causes.push(format!("[{} != {index}]", params.prev_index));
        }
        if causes.is_empty() {
            Ok(())
        } else {
            Err(lookup.refuse(Code::TestFailed, causes.join(" ")))
        }
    }

    /// Returns the pair that supplies the node's created and modified indexes.
    fn pair(&self) -> Option<&KeyValue> {
        let PathKeys { file, first, .. } = &self.lookup.stored;
        first.as_ref().or(file.as_ref())
    }

    /// Builds the parts common to all writes. `created` is 0 if this write creates the node.
    fn plan(&self, action: Action, created: i64) -> Plan {
        let (params, lookup) = (self.params, self.lookup);
        let inherited = lookup.inherited_leases();
        let expiration = params.ttl.map(|ttl| {
            let expiration = Expiration::after(self.clock.now_ms, ttl, params.refresh);
            (
                expiration,
                i64::try_from(ttl)
                    .unwrap_or(i64::MAX)
                    .clamp(1, TTL_SECONDS_MAX),
            )
        });
        let exists = lookup.stored.is_dir() || lookup.stored.file.is_some();
        let end = expiration.map(|(expiration, _)| {
            (
                expiration.timestamp(),
                expiration.seconds_left(self.clock.now_ms),
            )
        });
        let prev = self.pair().filter(|_| exists);
        // A node expires with its directory, so it gets no lease that would outlive an ancestor's.
        let outlived = |expiration: &Expiration| {
            let expirations = inherited
                .iter()
                .filter_map(|lease| Expiration::from_lease(*lease));
            expirations
                .into_iter()
                .any(|above| above.ends_ms < expiration.ends_ms)
        };
        Plan {
            lease: expiration.filter(|(expiration, _)| !outlived(expiration)),
            compare: vec![unchanged(lookup.path.key(), lookup.stored.file.as_ref())],
            ops: Vec::new(),
            inherited: inherited.last().copied().unwrap_or(LeaseId::NONE),
            response: KeysResponse {
                action,
                node: Some(Node {
                    key: lookup.path.as_str().to_owned(),
                    value: (!params.dir).then(|| self.value()),
                    dir: params.dir,
                    end,
                    nodes: Vec::new(),
                    modified: 0,
                    created,
                }),
                prev: prev.map(|pair| {
                    Node::from_pair(
                        &lookup.path,
                        pair,
                        lookup.stored.is_dir(),
                        &self.clock,
                        &inherited,
                    )
                }),
                created: false,
                index: lookup.revision,
            },
            silent: params.no_value_on_success,
        }
    }
}

/// The maximum lease TTL, as in etcd.
const TTL_SECONDS_MAX: i64 = 9_000_000_000;

fn put(key: Bytes, value: Bytes) -> TxnOp {
    TxnOp::Put(PutRequest {
        key,
        value,
        lease: LeaseId::NONE,
        prev_kv: false,
        ignore_value: false,
        ignore_lease: false,
    })
}

const fn delete(keys: KeyRange) -> TxnOp {
    TxnOp::Delete(DeleteRequest {
        keys,
        prev_kv: false,
    })
}

/// Returns a compare that holds if `key` is unmodified, or still absent.
fn unchanged(key: Bytes, pair: Option<&KeyValue>) -> Compare {
    Compare {
        keys: single_key(key),
        relation: Relation::Equal,
        target: CompareTarget::Mod(pair.map_or(0, |pair| pair.mod_revision.0)),
    }
}

/// Returns a compare that holds if the range is empty.
const fn range_empty(keys: KeyRange) -> Compare {
    Compare {
        keys,
        relation: Relation::Equal,
        target: CompareTarget::Create(0),
    }
}
