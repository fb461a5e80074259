//! A session with the store: the lease is taken, the node is claimed, and the lease's keys are read; then transactions run and the
//! lease is kept alive, until something breaks and the next one begins.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use registrator::decide::agent::{Input, Token};
use registrator::decide::plan::{StoredKey, Txn};
use store_client::backoff::Backoff;
use store_machine::error::Refusal;
use store_machine::reply::{Reply, TxnOpReply, TxnReply};
use store_machine::request::{
    Compare, CompareTarget, DeleteRequest, KeyRange, PutRequest, RangeRequest, Relation, TxnOp,
    TxnRequest,
};
use store_machine::revision::LeaseId;
use store_member::input::Read;
use store_member::response::{Body, Failure};

use super::{Fact, Registrar, micros};
use crate::agents::context::{Caller, Context, StoreRequest};
use crate::bugs::Bug;
use crate::clock::Time;
use crate::plan::SECOND;

/// Longest any call is waited for, and waits between two sessions, as the shell has them.
const CALL_TIMEOUT: Time = 5 * SECOND;
const RETRY_FLOOR: Duration = Duration::from_millis(100);
const RETRY_CEILING: Duration = Duration::from_secs(2);

/// The purpose of a pending request.
#[derive(Debug)]
enum Call {
    /// Reads the lease's TTL and keys: at first, or once the node is claimed and at a reload.
    Look { settled: bool },
    /// Grants the lease again.
    Grant { settled: bool },
    /// Reads which agent is active for the node.
    ActiveAgent,
    /// Claims the node.
    Claim,
    /// Values of the lease's keys.
    Values { adopted: bool },
    /// A keep-alive.
    Beat,
    /// A transaction of the machine, with its keys.
    Commit { token: Token, keys: Vec<String> },
    /// Lists the lease's keys.
    Check,
}

pub(super) struct Session {
    number: u64,
    /// The member it is with, by place and incarnation.
    with: Option<(usize, u64)>,
    /// Revision of the presence's key.
    present: i64,
    /// The machine has been notified of the lease.
    is_reported: bool,
    /// The lease has been kept alive.
    pub(super) kept: bool,
    calls: BTreeMap<usize, Call>,
    wait: Backoff,
}

impl Session {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            number: 0,
            with: None,
            present: 0,
            is_reported: false,
            kept: false,
            calls: BTreeMap::new(),
            wait: Backoff::new(RETRY_FLOOR, RETRY_CEILING, seed),
        }
    }
}

impl Registrar {
    /// A session begins, if a member can be reached.
    pub(super) fn connect(&mut self, context: &mut Context<'_>) {
        let Some(incarnation) = &mut self.up else {
            return;
        };
        if incarnation.session.with.is_some() {
            return;
        }
        incarnation.session.number += 1;
        incarnation.session.is_reported = false;
        incarnation.session.kept = false;
        match context.connect() {
            Some(with) => {
                incarnation.session.with = Some(with);
                self.look(context, false);
            }
            None => self.over(context, "no member answers"),
        }
    }

    /// The session is over; another one follows.
    fn over(&mut self, context: &mut Context<'_>, reason: &str) {
        let Some(incarnation) = &mut self.up else {
            return;
        };
        incarnation.session.with = None;
        incarnation.session.kept = false;
        incarnation.session.calls.clear();
        let delay = micros(incarnation.session.wait.delay());
        self.later(context, delay, Fact::Connect);
        let reason = reason.to_owned();
        self.step(
            context,
            Input::StoreDown {
                reason,
                standby: false,
            },
        );
    }

    /// A member's process is gone.
    pub(crate) fn gone(&mut self, context: &mut Context<'_>, host: usize, number: u64) {
        let session = self.up.as_ref().map(|incarnation| &incarnation.session);
        if session.is_some_and(|session| session.with == Some((host, number))) {
            self.over(context, "the connection broke");
        }
    }

    /// The connection breaks.
    pub(crate) fn disconnect(&mut self, context: &mut Context<'_>) {
        let session = self.up.as_ref().map(|incarnation| &incarnation.session);
        if session.is_some_and(|session| session.with.is_some()) {
            self.over(context, "the connection broke");
        }
    }

    fn call(
        &mut self,
        context: &mut Context<'_>,
        call: Call,
        timeout: Time,
        request: StoreRequest,
    ) {
        let (site, number) = (self.site, self.incarnation);
        let Some(incarnation) = &mut self.up else {
            return;
        };
        let Some((host, _)) = incarnation.session.with else {
            return;
        };
        let from = Caller::Registrar {
            site,
            incarnation: number,
        };
        let ask = context.ask(host, from, request);
        incarnation.session.calls.insert(ask, call);
        self.later(context, timeout, Fact::Timeout { ask });
    }

    /// A request timed out.
    pub(super) fn on_timeout(&mut self, context: &mut Context<'_>, ask: usize) {
        let session = self.up.as_ref().map(|incarnation| &incarnation.session);
        if session.is_some_and(|session| session.calls.contains_key(&ask)) {
            self.over(context, "no answer");
        }
    }

    // ---- the lease --------------------------------------------------------------------------

    fn look(&mut self, context: &mut Context<'_>, settled: bool) {
        let read = Read::LeaseTtl {
            id: LeaseId(self.lease),
            keys: true,
        };
        let call = Call::Look { settled };
        self.call(context, call, CALL_TIMEOUT, StoreRequest::Read(read));
    }

    /// The machine requests the lease's keys, with values.
    pub(super) fn reload(&mut self, context: &mut Context<'_>) {
        self.look(context, true);
    }

    /// The machine requests the lease's keys.
    pub(super) fn check_lease(&mut self, context: &mut Context<'_>) {
        let read = Read::LeaseTtl {
            id: LeaseId(self.lease),
            keys: true,
        };
        self.call(context, Call::Check, CALL_TIMEOUT, StoreRequest::Read(read));
    }

    fn grant(&mut self, context: &mut Context<'_>, settled: bool) {
        let request = StoreRequest::Grant {
            id: LeaseId(self.lease),
            ttl_seconds: self.ttl_seconds,
        };
        self.call(context, Call::Grant { settled }, CALL_TIMEOUT, request);
    }

    /// The lease is there, with these keys.
    fn leased(
        &mut self,
        context: &mut Context<'_>,
        settled: bool,
        adopted: bool,
        mut keys: Vec<Bytes>,
    ) {
        if !settled {
            let get = RangeRequest::latest(self.presence_key());
            self.call(
                context,
                Call::ActiveAgent,
                CALL_TIMEOUT,
                StoreRequest::Read(Read::Range(get)),
            );
            return;
        }
        keys.retain(|key| *key != self.presence);
        keys.sort();
        if keys.is_empty() || self.bug == Some(Bug::LeaseNotRead) {
            self.report_lease(context, adopted, Vec::new());
            return;
        }
        let get = |key| TxnOp::Range(RangeRequest::latest(KeyRange::single(key)));
        let txn = TxnRequest {
            compare: Vec::new(),
            success: keys.into_iter().map(get).collect(),
            failure: Vec::new(),
        };
        let call = Call::Values { adopted };
        self.call(
            context,
            call,
            CALL_TIMEOUT,
            StoreRequest::Read(Read::Txn(txn)),
        );
    }

    fn report_lease(
        &mut self,
        context: &mut Context<'_>,
        adopted: bool,
        stored: Vec<(String, StoredKey)>,
    ) {
        let lease = self.lease;
        let Some(incarnation) = &mut self.up else {
            return;
        };
        incarnation.session.wait.reset();
        let session = incarnation.session.number;
        let first = !std::mem::replace(&mut incarnation.session.is_reported, true);
        self.step(
            context,
            Input::Leased {
                lease,
                adopted,
                stored,
            },
        );
        if first {
            // A lease that was found alive may have little of its TTL left.
            let timeout = CALL_TIMEOUT.min(self.ttl_seconds.unsigned_abs() * SECOND);
            self.keep_alive(context, session, timeout);
        }
    }

    /// Three keep-alives fit into one TTL, by the process's own clock.
    fn period(&self) -> Time {
        let third = self.ttl_seconds.unsigned_abs() * 1_000 / 3;
        let clock = self.up.as_ref().map(|incarnation| incarnation.clock);
        let scaled = clock.and_then(|clock| clock.length(third));
        scaled.unwrap_or(third * 1_000)
    }

    pub(super) fn beat(&mut self, context: &mut Context<'_>, session: u64) {
        let period = self.period();
        self.keep_alive(context, session, period);
    }

    fn keep_alive(&mut self, context: &mut Context<'_>, session: u64, timeout: Time) {
        let held = self.up.as_ref().is_some_and(|incarnation| {
            incarnation.session.number == session && incarnation.session.with.is_some()
        });
        if held {
            let read = StoreRequest::Read(Read::KeepAlive(LeaseId(self.lease)));
            self.call(context, Call::Beat, timeout, read);
        }
    }

    // ---- the node ---------------------------------------------------------------------------

    fn presence_key(&self) -> KeyRange {
        KeyRange::single(Bytes::from(self.presence.clone()))
    }

    /// Claims the node, unless another client has written its key since `guard`. An earlier process of this node is known to have ended.
    fn claim(&mut self, context: &mut Context<'_>, guard: i64) {
        let put = PutRequest {
            key: Bytes::from(self.presence.clone()),
            value: Bytes::from(format!("process {}", self.incarnation)),
            lease: LeaseId(self.lease),
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        };
        let txn = TxnRequest {
            compare: vec![unchanged(self.presence_key(), guard)],
            success: vec![TxnOp::Put(put)],
            failure: Vec::new(),
        };
        self.call(context, Call::Claim, CALL_TIMEOUT, StoreRequest::Txn(txn));
    }

    // ---- the machine's writes ---------------------------------------------------------------

    pub(super) fn commit(&mut self, context: &mut Context<'_>, token: Token, txn: &Txn) {
        let mut compare = Vec::new();
        let mut success = Vec::new();
        let mut failure = Vec::new();
        for write in &txn.writes {
            let key = Bytes::from(write.key.clone());
            let keys = KeyRange::single(key.clone());
            compare.push(unchanged(keys.clone(), write.guard));
            failure.push(TxnOp::Range(RangeRequest::latest(keys.clone())));
            success.push(match &write.value {
                Some(value) => TxnOp::Put(PutRequest {
                    key,
                    value: Bytes::from(value.clone()),
                    lease: match self.bug {
                        Some(Bug::PutWithoutLease) => LeaseId::NONE,
                        _ => LeaseId(self.lease),
                    },
                    prev_kv: false,
                    ignore_value: false,
                    ignore_lease: false,
                }),
                None => TxnOp::Delete(DeleteRequest {
                    keys,
                    prev_kv: false,
                }),
            });
        }
        let present = self
            .up
            .as_ref()
            .map_or(0, |incarnation| incarnation.session.present);
        compare.push(unchanged(self.presence_key(), present));
        failure.push(TxnOp::Range(RangeRequest::latest(self.presence_key())));
        let keys = txn.writes.iter().map(|write| write.key.clone()).collect();
        let request = StoreRequest::Txn(TxnRequest {
            compare,
            success,
            failure,
        });
        self.call(context, Call::Commit { token, keys }, CALL_TIMEOUT, request);
    }

    // ---- member responses -------------------------------------------------------------------

    pub(super) fn answered(
        &mut self,
        context: &mut Context<'_>,
        ask: usize,
        revision: i64,
        outcome: Result<Body, Failure>,
    ) {
        let session = self.up.as_mut().map(|incarnation| &mut incarnation.session);
        let Some(call) = session.and_then(|session| session.calls.remove(&ask)) else {
            return;
        };
        let body = match outcome {
            Ok(body) => body,
            Err(failure) => return self.failed(context, &call, failure),
        };
        match (call, body) {
            (Call::Look { settled }, Body::LeaseTtl(incarnation)) => {
                match incarnation.filter(|incarnation| incarnation.remaining_seconds > 0) {
                    Some(incarnation) => self.leased(context, settled, true, incarnation.keys),
                    None => self.grant(context, settled),
                }
            }
            (Call::Grant { settled }, Body::Applied(Reply::LeaseGrant { .. })) => {
                self.leased(context, settled, false, Vec::new());
            }
            (Call::ActiveAgent, Body::Range(found)) => {
                let guard = found.kvs.first().map_or(0, |kv| kv.mod_revision.0);
                self.claim(context, guard);
            }
            (Call::Claim, Body::Applied(Reply::Txn(reply))) if reply.succeeded => {
                if let Some(incarnation) = &mut self.up {
                    incarnation.session.present = reply.revision.0;
                }
                self.look(context, true);
            }
            // Another client wrote in between.
            (Call::Claim, Body::Applied(Reply::Txn(_))) => {
                self.leased(context, false, true, Vec::new());
            }
            (Call::Values { adopted }, Body::Txn(reply)) => {
                let held = reply.replies.iter().filter_map(|reply| self.held(reply));
                let held = held.collect();
                self.report_lease(context, adopted, held);
            }
            (Call::Beat, Body::KeepAlive(0)) => self.over(context, "the lease expired"),
            (Call::Beat, Body::KeepAlive(_)) => {
                let Some(incarnation) = &mut self.up else {
                    return;
                };
                incarnation.session.kept = true;
                let session = incarnation.session.number;
                let period = self.period();
                self.later(context, period, Fact::Beat { session });
            }
            (Call::Commit { token, keys }, Body::Applied(Reply::Txn(reply))) => {
                self.committed(context, token, keys, &reply);
            }
            (Call::Check, Body::LeaseTtl(Some(incarnation)))
                if incarnation.remaining_seconds > 0 =>
            {
                let text = |key: &Bytes| String::from_utf8(key.to_vec()).ok();
                let keys = incarnation.keys.iter().filter(|key| **key != self.presence);
                let keys = keys.filter_map(text).collect();
                self.step(context, Input::LeaseKeys(keys));
            }
            (Call::Check, _) => self.over(context, "the lease expired"),
            (call, body) => {
                let why = format!("{body:?} to {call:?} at {revision}");
                self.over(context, &why);
            }
        }
    }

    fn committed(
        &mut self,
        context: &mut Context<'_>,
        token: Token,
        keys: Vec<String>,
        reply: &TxnReply,
    ) {
        if reply.succeeded {
            let revision = reply.revision.0;
            self.step(context, Input::Committed { token, revision });
            return;
        }
        let present = self
            .up
            .as_ref()
            .map_or(0, |incarnation| incarnation.session.present);
        let found = reply.replies.last().and_then(found);
        if found.is_none_or(|kv| kv.mod_revision.0 != present) {
            self.over(context, "another agent has taken over this node");
            return;
        }
        let actual = keys
            .into_iter()
            .zip(&reply.replies)
            .map(|(key, reply)| (key, self.held(reply).map(|(_, held)| held)))
            .collect();
        self.step(context, Input::Conflicted { token, actual });
    }

    /// Handles a failure of this call, classified as in `store/client/src/failure.rs`.
    fn failed(&mut self, context: &mut Context<'_>, call: &Call, failure: Failure) {
        let busy = matches!(
            failure,
            Failure::TooManyRequests | Failure::Refused(Refusal::NoSpace)
        );
        let refused =
            matches!(failure, Failure::Refused(refusal) if refusal != Refusal::LeaseNotFound);
        match call {
            Call::Commit { token, .. } if busy || refused => {
                let (token, reason) = (*token, format!("{failure:?}"));
                self.step(context, Input::CommitFailed { token, reason });
            }
            _ => self.over(context, &format!("{failure:?}")),
        }
    }

    fn held(&self, reply: &TxnOpReply) -> Option<(String, StoredKey)> {
        let kv = found(reply)?;
        let held = StoredKey {
            value: kv.value.to_vec(),
            mod_revision: kv.mod_revision.0,
            leased: kv.lease.0 == self.lease,
        };
        Some((String::from_utf8(kv.key.to_vec()).ok()?, held))
    }
}

/// The result of a read inside a transaction.
fn found(reply: &TxnOpReply) -> Option<&store_machine::reply::KeyValue> {
    match reply {
        TxnOpReply::Range(range) => range.kvs.first(),
        _ => None,
    }
}

/// A comparison that holds if the keys are unchanged since a revision.
fn unchanged(keys: KeyRange, revision: i64) -> Compare {
    Compare {
        keys,
        relation: Relation::Equal,
        target: CompareTarget::Mod(revision),
    }
}
