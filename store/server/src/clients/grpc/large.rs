//! Range reads. A large range is read in chunks, so other requests run in between, and encoded in chunks
//! (`encoder.rs`), so the whole message is never in memory. Its pairs count against the budget.
//!
//! All chunks are read in key order at the revision of the first. Sorting and revision filters are applied here. The
//! collected pairs share their keys and values with the store. `admission.rs` handles responses that cannot be chunked.

mod admission;
mod encoder;

use bytes::Bytes;
use prost::Message as _;
use store_machine::reply::{KeyValue, RangeReply};
use store_machine::request::{RangeEnd, RangeRequest, SortTarget, TxnOp, TxnRequest};
use store_proto::etcdserverpb as pb;
use tonic::Status;

pub(crate) use self::admission::{Budgeted, admit};
pub(crate) use self::encoder::{ChunkEncoder, RangeEncoding};
use super::errors::{ApiError, status};
use super::range_stream::after;
use super::{kv, translate};
use crate::clients::budget::{Exhausted, Reservation, UNRESERVED_BYTES_MAX};
use crate::clients::call::Call;
use crate::clients::computed;
use crate::replica::handle::{Consistency, WithHeader};

/// Pairs that are read in one turn of the driver: about a millisecond.
const CHUNK_PAIRS: usize = 4_096;

/// Memory of a pair that shares its key and value with the store.
const SCANNED_PAIR_BYTES: usize = 128;

/// Larger responses are encoded in chunks.
const LARGE_BYTES: usize = 1 << 20;

/// Size of a written chunk: twice tonic's frame size.
pub(crate) const FRAME_BYTES: usize = 64 << 10;

/// Maximum response size, as in etcd.
const MESSAGE_BYTES_MAX: usize = i32::MAX as usize;

/// Maximum number of pairs sorted on the async worker (about 2 ms). Larger sorts run on a blocking thread.
const INLINE_SORT_PAIRS_MAX: usize = 2 * CHUNK_PAIRS;

/// Attempts at a chunked read. If compactions interrupt all of them, the range is read in a single turn.
const CHUNKED_ATTEMPTS_MAX: usize = 4;

/// Checks a message size against the send limit.
fn check_send_size(bytes: usize) -> Result<usize, Status> {
    if bytes > MESSAGE_BYTES_MAX {
        return Err(Status::resource_exhausted(format!(
            "grpc: trying to send message larger than max ({bytes} vs. {MESSAGE_BYTES_MAX})"
        )));
    }
    Ok(bytes)
}

/// A range response and its memory reservation.
pub(crate) struct RangeResult {
    pub(crate) response: pb::RangeResponse,
    reservation: Option<Reservation>,
    /// Covers the pairs while there is no reservation.
    scan: Option<Reservation>,
}

impl RangeResult {
    /// The size of the response, or 0 if it has a reservation.
    pub(crate) fn unreserved_bytes(&self) -> usize {
        if self.reservation.is_some() {
            return 0;
        }
        let pairs = self.response.kvs.iter();
        let sizes = pairs.map(|kv| kv.key.len() + kv.value.len() + SCANNED_PAIR_BYTES);
        sizes.sum()
    }

    /// The caller must hold the reservation until the response is written.
    pub(crate) const fn take_reservation(&mut self) -> Option<Reservation> {
        self.reservation.take()
    }

    /// Returns the encoded size, or grpc-go's error if it exceeds the send limit.
    pub(crate) fn bytes(&self) -> Result<usize, Status> {
        check_send_size(self.response.encoded_len())
    }

    /// Whether a response of this size is written in chunks.
    pub(crate) const fn is_large(bytes: usize) -> bool {
        bytes > LARGE_BYTES
    }

    /// A response without a reservation.
    #[cfg(test)]
    pub(crate) const fn unreserved(response: pb::RangeResponse) -> Self {
        Self {
            response,
            reservation: None,
            scan: None,
        }
    }

    /// The caller must hold the reservation until the response is written.
    pub(crate) fn into_parts(self) -> (pb::RangeResponse, Option<Reservation>) {
        (self.response, self.reservation.or(self.scan))
    }
}

pub(crate) async fn range(call: Call, request: pb::RangeRequest) -> Result<RangeResult, Status> {
    let consistency = kv::range_consistency(&call, request.serializable)?;
    let mut request = translate::range_request(request)?;
    if let Some(guard) = &call.guard {
        guard.read(&mut request.keys)?;
    }
    if let Some(keys) = &call.computed
        && request.keys.end == RangeEnd::Single
        && request.keys.start.starts_with(keys.prefix().as_bytes())
    {
        let reply = Box::pin(computed::read(&call, &**keys, request, consistency)).await;
        return Ok(scanned(reply.map_err(status)?, None));
    }
    let scan = match scan_bytes(&request) {
        ..=UNRESERVED_BYTES_MAX => None,
        bytes => Some(call.account.scan(bytes as u64).await?),
    };
    if !needs_chunks(&request) {
        let full = call.handle().range(request, consistency).await;
        return Ok(scanned(full.map_err(status)?, scan));
    }
    for _ in 0..CHUNKED_ATTEMPTS_MAX {
        let first = chunk(&request, CHUNK_PAIRS);
        let first = call.handle().range(first, consistency).await;
        let mut first = first.map_err(status)?;
        if !first.body.more {
            first.body.more = request.finish(&mut first.body.kvs);
            return Ok(scanned(first, scan));
        }
        // Boxed so that this rare path does not enlarge the future of every range call.
        match Box::pin(read_remaining(&call, &request, first)).await {
            // The revision was compacted during the read. The client asked for the latest one, so retry.
            Err(ChunkedReadError::Compacted) => {}
            Err(ChunkedReadError::Refused(refused)) => return Err(refused),
            Ok(ranged) => return Ok(ranged),
        }
    }
    Box::pin(read_in_one_turn(call, request, consistency)).await
}

/// Why a chunked read did not complete.
enum ChunkedReadError {
    /// The revision that was the latest when the read began has been compacted.
    Compacted,
    Refused(Status),
}

impl From<Status> for ChunkedReadError {
    fn from(refused: Status) -> Self {
        Self::Refused(refused)
    }
}

impl From<Exhausted> for ChunkedReadError {
    fn from(exhausted: Exhausted) -> Self {
        Self::Refused(exhausted.into())
    }
}

impl From<ApiError> for ChunkedReadError {
    fn from(refused: ApiError) -> Self {
        Self::Refused(refused.into())
    }
}

/// Reads a range in a single driver turn, after reserving its memory. Fallback for reads that compactions keep
/// interrupting.
async fn read_in_one_turn(
    call: Call,
    request: RangeRequest,
    consistency: Consistency,
) -> Result<RangeResult, Status> {
    let txn = TxnRequest {
        success: vec![TxnOp::Range(request.clone())],
        ..TxnRequest::default()
    };
    let weight = call
        .handle()
        .estimate_size(txn, u64::MAX)
        .await
        .map_err(status)?;
    let reservation = call.account.response(weight).await?;
    let full = call.handle().range(request, consistency).await;
    Ok(range_result(full.map_err(status)?, Some(reservation)))
}

fn range_result(response: WithHeader<RangeReply>, reservation: Option<Reservation>) -> RangeResult {
    let header = translate::header(response.header);
    RangeResult {
        response: translate::range_response(header, response.body),
        reservation,
        scan: None,
    }
}

/// The result of a single read, with the reservation of its pairs reduced to those that were found.
fn scanned(response: WithHeader<RangeReply>, mut scan: Option<Reservation>) -> RangeResult {
    if let Some(scan) = &mut scan {
        scan.shrink((response.body.kvs.len() * SCANNED_PAIR_BYTES) as u64);
    }
    RangeResult {
        scan,
        ..range_result(response, None)
    }
}

/// The most memory that the first read of a range takes.
fn scan_bytes(request: &RangeRequest) -> usize {
    if request.keys.end == RangeEnd::Single {
        return 0;
    }
    request.walk_limit(request.revision.0 > 0).min(CHUNK_PAIRS) * SCANNED_PAIR_BYTES
}

/// Whether the request may scan more than one chunk of pairs.
fn needs_chunks(request: &RangeRequest) -> bool {
    let past = request.revision.0 > 0;
    request.keys.end != RangeEnd::Single && request.walk_limit(past) > CHUNK_PAIRS + 1
}

/// Builds a request for the first `pairs` pairs of the range, in key order.
fn chunk(request: &RangeRequest, pairs: usize) -> RangeRequest {
    RangeRequest {
        limit: pairs as u64,
        revision: request.revision,
        keys_only: request.keys_only && request.sort_target != SortTarget::Value,
        ..RangeRequest::latest(request.keys.clone())
    }
}

/// Reads the chunks after the first.
async fn read_remaining(
    call: &Call,
    request: &RangeRequest,
    first: WithHeader<RangeReply>,
) -> Result<RangeResult, ChunkedReadError> {
    let bytes = estimate(request, &first.body);
    let mut reservation = call.account.response(bytes).await?;
    let RangeReply {
        kvs,
        mut more,
        count,
    } = first.body;
    let mut next = chunk(request, CHUNK_PAIRS);
    next.uncounted = true;
    if next.revision.0 <= 0 {
        next.revision = first.header.revision;
    }
    let limit = request.walk_limit(true);
    let mut read = kvs.len();
    let mut last = kvs.last().map(|kv| kv.key.clone());
    let mut selection = Selection::new(request.clone());
    selection.add(kvs);
    while let Some(key) = last.filter(|_| more && read < limit && !selection.is_full()) {
        next.keys = after(&key, &next.keys);
        next.limit = (limit - read).min(CHUNK_PAIRS) as u64;
        // This member already has the revision, so a local read is enough.
        let chunk = call.handle().range(next.clone(), Consistency::Serializable);
        match chunk.await.map_err(ApiError::from) {
            Ok(chunk) => {
                more = chunk.body.more;
                read += chunk.body.kvs.len();
                last = chunk.body.kvs.last().map(|kv| kv.key.clone());
                selection.add(chunk.body.kvs);
            }
            Err(ApiError::Compacted) if request.revision.0 <= 0 => {
                return Err(ChunkedReadError::Compacted);
            }
            Err(refused) => return Err(refused.into()),
        }
        if selection.kvs.len() > selection.kept_max() {
            selection = selection.truncate().await?;
        }
        // Later pairs may be larger than those used for the estimate.
        reservation.grow(selection.bytes).await?;
    }
    let selection = selection.truncate().await?;
    reservation.shrink(selection.bytes);
    let (kvs, more) = selection.finish();
    let full = WithHeader {
        header: first.header,
        body: RangeReply { kvs, more, count },
    };
    Ok(range_result(full, Some(reservation)))
}

/// The pairs selected for the response so far.
struct Selection {
    request: RangeRequest,
    kvs: Vec<KeyValue>,
    /// Memory used by `kvs`.
    bytes: u64,
    /// Whether the limit has dropped any pairs.
    more: bool,
}

impl Selection {
    const fn new(request: RangeRequest) -> Self {
        Self {
            request,
            kvs: Vec::new(),
            bytes: 0,
            more: false,
        }
    }

    /// Filters and appends the next chunk.
    fn add(&mut self, mut kvs: Vec<KeyValue>) {
        if self.request.filters() {
            kvs.retain(|kv| self.request.matches_filters(kv));
        }
        self.bytes += kvs.iter().map(KeyValue::weight).sum::<u64>();
        if self.kvs.is_empty() {
            self.kvs = kvs;
        } else {
            self.kvs.append(&mut kvs);
        }
    }

    /// Whether further pairs can no longer change the response.
    fn is_full(&self) -> bool {
        let limit = self.request.limit;
        limit > 0 && !self.request.sorts() && self.kvs.len() as u64 > limit
    }

    /// Number of pairs collected before sorting and truncating. Twice the limit keeps sorting cheap compared with
    /// reading.
    fn kept_max(&self) -> usize {
        kept_max(&self.request)
    }

    /// Sorts the pairs and drops those beyond the limit.
    async fn truncate(self) -> Result<Self, Status> {
        if !self.request.sorts() || self.kvs.len() <= INLINE_SORT_PAIRS_MAX {
            return Ok(self.truncate_inline());
        }
        let cut = tokio::task::spawn_blocking(|| self.truncate_inline()).await;
        cut.map_err(|error| Status::internal(format!("sort a range: {error}")))
    }

    fn truncate_inline(mut self) -> Self {
        if self.request.sort_and_cut(&mut self.kvs) {
            self.more = true;
            self.bytes = self.kvs.iter().map(KeyValue::weight).sum();
        }
        self
    }

    /// Returns the pairs and the `more` flag of the response.
    fn finish(mut self) -> (Vec<KeyValue>, bool) {
        if self.request.keys_only {
            for kv in &mut self.kvs {
                kv.value = Bytes::new();
            }
        }
        (self.kvs, self.more)
    }
}

/// See [`Selection::kept_max`].
fn kept_max(request: &RangeRequest) -> usize {
    match usize::try_from(request.limit) {
        Ok(limit @ 1..) => limit.max(CHUNK_PAIRS).saturating_mul(2),
        Ok(0) | Err(_) => usize::MAX,
    }
}

/// Estimates the memory of the result from the first chunk. Assumes that every pair passes the revision filters.
fn estimate(request: &RangeRequest, first: &RangeReply) -> u64 {
    let read: u64 = first.kvs.iter().map(KeyValue::weight).sum();
    let kept = kept_max(request).saturating_add(CHUNK_PAIRS);
    let pairs = request.walk_limit(true).min(kept) as u64;
    let first_count = (first.kvs.len() as u64).max(1);
    (read / first_count).saturating_mul(pairs.min(first.count))
}

#[cfg(test)]
mod tests {
    use store_machine::estimate::PAIR_BYTES;
    use store_machine::request::SortOrder;
    use store_machine::revision::Revision;

    use super::*;

    #[test]
    fn an_answer_is_estimated_by_its_first_piece() {
        let kv = |bytes: usize| KeyValue {
            key: Bytes::from_static(b"k"),
            value: vec![0; bytes - 1].into(),
            mod_revision: Revision(2),
            ..Default::default()
        };
        let first = RangeReply {
            kvs: vec![kv(100), kv(300)],
            more: true,
            count: 1_000,
        };
        let all = RangeRequest::latest(translate::key_range(
            Bytes::from_static(b"a"),
            Bytes::from_static(b"\0"),
        ));
        assert_eq!(estimate(&all, &first), (200 + PAIR_BYTES) * 1_000);
        let some = RangeRequest {
            limit: 10,
            ..all.clone()
        };
        assert_eq!(estimate(&some, &first), (200 + PAIR_BYTES) * 11);
        // A sort scans all pairs, but keeps at most twice the limit plus one chunk.
        let first = RangeReply {
            count: 1_000_000,
            ..first
        };
        let sorted = RangeRequest {
            sort_target: SortTarget::Mod,
            sort_order: SortOrder::Descend,
            ..some
        };
        let pairs = 3 * CHUNK_PAIRS as u64;
        assert_eq!(estimate(&sorted, &first), (200 + PAIR_BYTES) * pairs);
        let unlimited = RangeRequest { limit: 0, ..sorted };
        assert_eq!(estimate(&unlimited, &first), (200 + PAIR_BYTES) * 1_000_000);
    }
}
