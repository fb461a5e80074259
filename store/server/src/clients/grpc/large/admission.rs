//! Memory admission for responses that cannot be chunked: transactions, and deletes with `prev_kv`.
//!
//! These responses are built during apply, when a member can no longer reject the request. Their size is therefore
//! estimated and reserved before the proposal.

use store_machine::request::{RangeEnd, RangeRequest, TxnOp, TxnRequest};
use tonic::Status;

use super::check_send_size;
use crate::clients::body::Body;
use crate::clients::budget::{Reservation, UNRESERVED_BYTES_MAX};
use crate::clients::call::Call;
use crate::clients::grpc::errors::{ApiError, status};
use crate::clients::grpc::unary::framed;

/// Responses with at most this many pairs need no estimate. Covers typical guarded writes. They get their
/// reservation when they are encoded.
const LIGHT_PAIRS: u64 = 4;

/// Each pair is in memory twice: as read and as encoded.
const COPIES: u64 = 2;

/// A response and its memory reservation.
pub(crate) struct Budgeted<R> {
    response: R,
    reservation: Option<Reservation>,
}

impl<R> Budgeted<R> {
    pub(crate) const fn new(response: R, reservation: Option<Reservation>) -> Self {
        Self {
            response,
            reservation,
        }
    }

    /// The caller must hold the reservation until the response is written.
    pub(crate) fn into_parts(self) -> (R, Option<Reservation>) {
        (self.response, self.reservation)
    }
}

impl<R: prost::Message> Budgeted<R> {
    /// The size of the response, or 0 if it has a reservation.
    pub(crate) fn unreserved_bytes(&self) -> usize {
        match self.reservation {
            Some(_) => 0,
            None => self.response.encoded_len(),
        }
    }

    /// Returns the gRPC body and the message length, or grpc-go's error if it exceeds the send limit.
    pub(crate) fn into_body(self) -> Result<(Body, usize), Status> {
        let bytes = check_send_size(self.response.encoded_len())?;
        let message = framed(&self.response);
        drop(self.response);
        Ok((Body::Message(message).holding(self.reservation), bytes))
    }
}

/// Reserves memory for a transaction's response, if it may be large. The estimate misses data written while the
/// proposal is in flight.
///
/// # Errors
/// The budget is exhausted. A response larger than the whole budget is admitted alone if it has at most one unbounded
/// range, because it then cannot exceed the size of the store.
pub(crate) async fn admit(call: &Call, txn: &TxnRequest) -> Result<Option<Reservation>, Status> {
    let demand = Demand::for_txn(txn);
    if demand.ranges == 0 && demand.pairs <= LIGHT_PAIRS {
        return Ok(None);
    }
    // Boxed so that this rare path does not enlarge the future of every transaction.
    Box::pin(async {
        let all = call.budget.bytes();
        let weight = call.handle().estimate_size(txn.clone(), all / COPIES).await;
        let bytes = weight.map_err(status)?.saturating_mul(COPIES);
        if bytes <= UNRESERVED_BYTES_MAX as u64 {
            return Ok(None);
        }
        if bytes >= all && demand.ranges > 1 {
            return Err(ApiError::TooManyRequests.into());
        }
        let reservation = call.account.response(bytes).await?;
        Ok(Some(reservation))
    })
    .await
}

/// Upper bound on a transaction's response, derived from the request alone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Demand {
    /// Pairs returned by bounded operations.
    pairs: u64,
    /// Number of unbounded ranges.
    ranges: u64,
}

impl Demand {
    fn for_txn(txn: &TxnRequest) -> Self {
        let branch = |ops: &[TxnOp]| {
            ops.iter().fold(Self::default(), |sum, op| {
                let op = Self::for_op(op);
                Self {
                    pairs: sum.pairs.saturating_add(op.pairs),
                    ranges: sum.ranges.saturating_add(op.ranges),
                }
            })
        };
        let (success, failure) = (branch(&txn.success), branch(&txn.failure));
        Self {
            pairs: success.pairs.max(failure.pairs),
            ranges: success.ranges.max(failure.ranges),
        }
    }

    fn for_op(op: &TxnOp) -> Self {
        match op {
            TxnOp::Range(range) => Self::for_range(range),
            TxnOp::Put(put) => Self::pairs(put.prev_kv.into()),
            TxnOp::Delete(delete) if !delete.prev_kv => Self::default(),
            TxnOp::Delete(delete) if delete.keys.end == RangeEnd::Single => Self::pairs(1),
            TxnOp::Delete(_) => Self::range(),
            TxnOp::Txn(nested) => Self::for_txn(nested),
        }
    }

    fn for_range(range: &RangeRequest) -> Self {
        if range.keys.end == RangeEnd::Single {
            return Self::pairs(u64::from(!range.count_only));
        }
        match range.walk_limit(range.revision.0 > 0) {
            usize::MAX => Self::range(),
            limit => Self::pairs(limit as u64),
        }
    }

    const fn pairs(pairs: u64) -> Self {
        Self { pairs, ranges: 0 }
    }

    const fn range() -> Self {
        Self {
            pairs: 0,
            ranges: 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use store_machine::request::{DeleteRequest, KeyRange, SortOrder, SortTarget};
    use store_machine::revision::Revision;

    use super::*;

    const ALL: KeyRange = KeyRange {
        start: Bytes::from_static(b"a"),
        end: RangeEnd::Open,
    };

    const ONE: KeyRange = KeyRange::single(Bytes::from_static(b"a"));

    #[test]
    fn only_potentially_large_requests_reserve_memory() {
        let latest = RangeRequest::latest;
        let range = TxnOp::Range;
        let delete = |keys, prev_kv| TxnOp::Delete(DeleteRequest { keys, prev_kv });
        let limited = |limit| RangeRequest {
            limit,
            ..latest(ALL)
        };
        let sorted = RangeRequest {
            sort_target: SortTarget::Create,
            sort_order: SortOrder::Ascend,
            ..limited(1)
        };
        let past = RangeRequest {
            revision: Revision(7),
            ..limited(2)
        };
        let counted = RangeRequest {
            count_only: true,
            ..latest(ALL)
        };
        for (op, pairs, ranges) in [
            (range(latest(ONE)), 1_u64, 0_u64),
            (range(latest(ALL)), 0, 1),
            (range(limited(1)), 2, 0),
            (range(past), 3, 0),
            (range(sorted), 0, 1),
            (range(counted), 0, 0),
            (delete(ONE, true), 1, 0),
            (delete(ALL, true), 0, 1),
            (delete(ALL, false), 0, 0),
        ] {
            let txn = |success: usize, failure: usize| TxnRequest {
                success: vec![op.clone(); success],
                failure: vec![op.clone(); failure],
                ..TxnRequest::default()
            };
            let times = |times| Demand {
                pairs: pairs * times,
                ranges: ranges * times,
            };
            assert_eq!(Demand::for_txn(&txn(1, 0)), times(1), "{op:?}");
            assert_eq!(Demand::for_txn(&txn(3, 2)), times(3), "{op:?}");
            let nested = TxnRequest {
                failure: vec![TxnOp::Txn(txn(1, 2)), op.clone()],
                ..TxnRequest::default()
            };
            assert_eq!(Demand::for_txn(&nested), times(3), "{op:?}");
        }
    }
}
