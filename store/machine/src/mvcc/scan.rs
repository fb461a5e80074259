//! Answers a range request in steps: counts the keys, collects the pairs, then lists them in the requested order.

use std::cmp::Ordering;
use std::collections::BTreeSet;
use std::ops::ControlFlow;

use bytes::Bytes;

use super::Keyspace;
use super::range::Walk;
use crate::reply::{KeyValue, RangeReply};
use crate::request::{KeyRange, RangeRequest, SortOrder, SortTarget};
use crate::revision::Revision;

/// Budget spent on sorting a pair: some twenty comparisons among a million.
const SORT_COST: usize = 8;

/// A range request in progress.
#[derive(Debug)]
pub(crate) struct Scan {
    request: RangeRequest,
    /// The part of the range that is not counted yet.
    uncounted: Option<KeyRange>,
    walk: Walk,
    /// Pairs that may still be visited; 0 once the walk has ended.
    pairs_left: usize,
    /// The best pairs so far, if the requested order is not that of the walk.
    ranking: BTreeSet<Ranked>,
    reply: RangeReply,
}

impl Scan {
    /// The request's revision must be readable. Without one, the scan reads at `latest`.
    pub(crate) fn new(request: RangeRequest, latest: Revision) -> Self {
        let mut walk = Walk::new(request.keys.clone(), request.revision_or(latest));
        walk.descends = request.descends();
        if request.sort_target != SortTarget::Key {
            walk.cost = SORT_COST;
        }
        Self {
            uncounted: (!request.uncounted).then(|| request.keys.clone()),
            walk,
            pairs_left: request.walk_limit(false),
            ranking: BTreeSet::new(),
            reply: RangeReply::default(),
            request,
        }
    }

    /// Continues while `budget` lasts, and returns the reply once it is complete.
    pub(crate) fn step(&mut self, keyspace: &Keyspace, budget: &mut usize) -> Option<RangeReply> {
        if let Some(keys) = &self.uncounted {
            let count = &mut self.reply.count;
            self.uncounted = keyspace.count_step(keys, self.walk.at, count, budget);
            if self.uncounted.is_some() {
                return None;
            }
            // Stop at the last live key, instead of walking over the deleted ones after it.
            let count = usize::try_from(self.reply.count).unwrap_or(usize::MAX);
            self.pairs_left = self.pairs_left.min(count);
            if self.request.sort_target == SortTarget::Key && !self.request.filters() {
                self.reply.kvs.reserve_exact(self.pairs_left);
            }
        }
        if self.pairs_left > 0 && !self.collect(keyspace, budget) {
            return None;
        }
        self.pairs_left = 0;
        self.reply.kvs.reserve_exact(self.ranking.len());
        while !self.ranking.is_empty() {
            *budget = budget.checked_sub(1)?;
            let kv = self.ranking.pop_first().map(|ranked| ranked.kv);
            let kv = kv.map(|kv| shown(kv, self.request.keys_only));
            self.reply.kvs.extend(kv);
        }
        Some(std::mem::take(&mut self.reply))
    }

    /// Returns true when no further pair can change the reply.
    fn collect(&mut self, keyspace: &Keyspace, budget: &mut usize) -> bool {
        let (request, reply, ranking) = (&self.request, &mut self.reply, &mut self.ranking);
        let limit = match request.limit {
            0 => usize::MAX,
            limit => usize::try_from(limit).unwrap_or(usize::MAX),
        };
        let (filters, keys_only) = (request.filters(), request.keys_only);
        let (target, order) = (request.sort_target, request.sort_order);
        let mut left = self.pairs_left;
        let ended = self.walk.step(keyspace, budget, |kv| {
            left -= 1;
            if !filters || request.matches_filters(&kv) {
                if target != SortTarget::Key {
                    ranking.insert(Ranked { kv, target, order });
                    if ranking.len() > limit {
                        ranking.pop_last();
                        reply.more = true;
                    }
                } else if reply.kvs.len() < limit {
                    reply.kvs.push(shown(kv, keys_only));
                } else {
                    reply.more = true;
                    left = 0;
                }
            }
            if left == 0 {
                ControlFlow::Break(())
            } else {
                ControlFlow::Continue(())
            }
        });
        self.pairs_left = left;
        ended
    }
}

#[inline]
fn shown(mut kv: KeyValue, keys_only: bool) -> KeyValue {
    if keys_only {
        kv.value = Bytes::new();
    }
    kv
}

/// A pair with the order of its request. Ties are in key order, as after a stable sort.
#[derive(Debug, PartialEq, Eq)]
struct Ranked {
    kv: KeyValue,
    target: SortTarget,
    order: SortOrder,
}

impl Ord for Ranked {
    fn cmp(&self, other: &Self) -> Ordering {
        let ordering = self.target.compare(&self.kv, &other.kv);
        let ordering = match self.order {
            SortOrder::None | SortOrder::Ascend => ordering,
            SortOrder::Descend => ordering.reverse(),
        };
        ordering.then_with(|| self.kv.key.cmp(&other.kv.key))
    }
}

impl PartialOrd for Ranked {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
