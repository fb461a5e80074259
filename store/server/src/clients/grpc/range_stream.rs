//! `KV.RangeStream`: streams a range in chunks at one revision, reading each chunk when the client is ready for it.
//! Compacting that revision ends the stream with etcd's error. The header carries the revision at which the stream
//! began, so a watch from the next one misses nothing.
//!
//! As in etcd, a sort target without an order means ascending. Such a range is read whole and then split, whereas etcd
//! sorts each chunk separately and loses pairs if there are several chunks.

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::{Stream, StreamExt as _};
use prost::Message as _;
use store_machine::reply::{KeyValue, RangeReply};
use store_machine::request::{KeyRange, RangeRequest};
use store_proto::etcdserverpb as pb;
use tonic::Status;

use super::errors::{ApiError, status};
use super::{kv, large, translate};
use crate::clients::call::Call;
use crate::replica::handle::{Consistency, Header};

/// Pairs in the first chunk, as in etcd. Enough to estimate their size.
const FIRST_PAIRS: u64 = 10;

struct RangeReader {
    call: Call,
    cursor: RangeCursor,
}

/// The unread part of the range.
struct RangeCursor {
    /// Request for the next chunk.
    request: RangeRequest,
    consistency: Consistency,
    /// Pairs the client still wants; `None` = all.
    remaining: Option<u64>,
    /// Size of the next chunk in pairs, adapted to the size of the previous one.
    pairs: u64,
    /// Header and total key count from the first chunk. Headers of later chunks may be newer than the streamed data.
    first: Option<(Header, u64)>,
    done: bool,
}

pub(crate) async fn range_stream(
    call: Call,
    request: pb::RangeRequest,
) -> Result<impl Stream<Item = Result<pb::RangeStreamResponse, Status>> + Send, Status> {
    use pb::range_request::{SortOrder, SortTarget};
    let order = (request.sort_order(), request.sort_target());
    let original = request.clone();
    let consistency = kv::range_consistency(&call, request.serializable)?;
    let mut request = translate::range_request(request)?;
    if let Some(guard) = &call.guard {
        guard.read(&mut request.keys)?;
    }
    if !matches!(
        order,
        (SortOrder::None, _) | (SortOrder::Ascend, SortTarget::Key)
    ) {
        return Err(ApiError::StreamSorted.into());
    }
    let filters = [
        request.mod_revision_min,
        request.mod_revision_max,
        request.create_revision_min,
        request.create_revision_max,
    ];
    if filters != [0; 4] {
        return Err(ApiError::StreamFiltered.into());
    }
    if request.sorts() {
        let bytes_aim = call.limits.request_bytes_max;
        // Boxed so that this rare path does not enlarge the future of every stream.
        let result = Box::pin(large::range(call, original)).await?;
        return Ok(sorted(result, bytes_aim).left_stream());
    }
    let reading = RangeReader {
        call,
        cursor: RangeCursor::new(request, consistency),
    };
    let chunks = futures::stream::unfold(reading, async |mut reading| {
        if reading.cursor.done {
            return None;
        }
        let chunk = reading.next().await;
        reading.cursor.done |= chunk.is_err();
        Some((chunk, reading))
    });
    Ok(chunks.right_stream())
}

/// Splits a fully read range into chunks. Holds its memory reservation until the stream is dropped.
fn sorted(
    result: large::RangeResult,
    bytes_aim: usize,
) -> impl Stream<Item = Result<pb::RangeStreamResponse, Status>> + Send {
    let (mut full, reservation) = result.into_parts();
    let mut kvs = std::mem::take(&mut full.kvs).into_iter();
    let mut left = Some(full);
    futures::stream::iter(std::iter::from_fn(move || {
        let _held = &reservation;
        let mut chunk = pb::RangeResponse::default();
        let mut bytes = 0;
        while bytes <= bytes_aim / 2
            && let Some(kv) = kvs.next()
        {
            bytes += kv.encoded_len();
            chunk.kvs.push(kv);
        }
        // Only the last chunk carries `header`, `more` and `count`.
        if kvs.len() == 0 {
            let kvs = chunk.kvs;
            chunk = pb::RangeResponse {
                kvs,
                ..left.take()?
            };
        }
        Some(Ok(pb::RangeStreamResponse {
            range_response: Some(chunk),
        }))
    }))
}

impl RangeReader {
    async fn next(&mut self) -> Result<pb::RangeStreamResponse, Status> {
        let (request, consistency) = self.cursor.chunk();
        let reply = self.call.handle().range(request, consistency);
        let reply = reply.await.map_err(status)?;
        let bytes_aim = self.call.limits.request_bytes_max;
        let response = self.cursor.advance(reply.header, reply.body, bytes_aim);
        Ok(pb::RangeStreamResponse {
            range_response: Some(response),
        })
    }
}

impl RangeCursor {
    fn new(request: RangeRequest, consistency: Consistency) -> Self {
        Self {
            consistency,
            remaining: (request.limit > 0).then_some(request.limit),
            pairs: FIRST_PAIRS,
            first: None,
            done: false,
            request,
        }
    }

    /// Builds the request for the next chunk.
    fn chunk(&self) -> (RangeRequest, Consistency) {
        let pairs = self
            .remaining
            .map_or(self.pairs, |remaining| remaining.min(self.pairs));
        let request = RangeRequest {
            limit: pairs,
            uncounted: self.first.is_some(),
            ..self.request.clone()
        };
        (request, self.consistency)
    }

    /// Converts a chunk to a response and advances the cursor.
    fn advance(
        &mut self,
        header: Header,
        reply: RangeReply,
        bytes_aim: usize,
    ) -> pb::RangeResponse {
        let read = reply.kvs.len() as u64;
        if let Some(remaining) = &mut self.remaining {
            *remaining = remaining.saturating_sub(read);
        }
        let (header, count) = *self.first.get_or_insert((header, reply.count));
        let last = reply.kvs.last().map(|kv| kv.key.clone());
        match last {
            Some(last) if reply.more && self.remaining != Some(0) => {
                self.pairs = next_pairs(self.pairs, &reply.kvs, bytes_aim);
                self.request.keys = after(&last, &self.request.keys);
                if self.request.revision.0 <= 0 {
                    self.request.revision = header.revision;
                }
                // This member now has the revision, so local reads are enough.
                self.consistency = Consistency::Serializable;
                // Only the last chunk carries `header`, `more` and `count`.
                pb::RangeResponse {
                    header: None,
                    more: false,
                    count: 0,
                    ..translate::range_response(pb::ResponseHeader::default(), reply)
                }
            }
            _ => {
                self.done = true;
                let reply = RangeReply { count, ..reply };
                translate::range_response(translate::header(header), reply)
            }
        }
    }
}

/// Returns the part of `keys` after `last`.
pub(super) fn after(last: &Bytes, keys: &KeyRange) -> KeyRange {
    let mut start = BytesMut::with_capacity(last.len() + 1);
    start.put_slice(last);
    start.put_u8(0);
    KeyRange {
        start: start.freeze(),
        end: keys.end.clone(),
    }
}

/// Doubles the pair count if the chunk was at most half the target size, and halves it if the chunk exceeded the
/// target.
fn next_pairs(pairs: u64, read: &[KeyValue], bytes_aim: usize) -> u64 {
    let bytes: usize = read.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
    if bytes <= bytes_aim / 2 {
        pairs.saturating_mul(2)
    } else if bytes > bytes_aim {
        (pairs / 2).max(1)
    } else {
        pairs
    }
}

#[cfg(test)]
mod tests {
    use store_machine::request::RangeEnd;
    use store_machine::revision::Revision;

    use super::*;

    #[test]
    fn chunk_length_adapts_to_the_size_of_the_previous_chunk() {
        let pair = |bytes: usize| KeyValue {
            key: Bytes::from_static(b"k"),
            value: vec![0; bytes - 1].into(),
            mod_revision: Revision(2),
            ..Default::default()
        };
        for (pairs, read, wanted) in [
            (10, vec![], 20),
            (10, vec![pair(500)], 20),
            (10, vec![pair(501)], 10),
            (10, vec![pair(500), pair(500)], 10),
            (10, vec![pair(1001)], 5),
            (1, vec![pair(5000)], 1),
        ] {
            assert_eq!(next_pairs(pairs, &read, 1000), wanted);
        }
    }

    /// Writes continue during a stream. With a newer revision in the header, a later watch would miss them.
    #[test]
    fn the_header_names_the_revision_of_the_first_piece() {
        for asked in [0, 7] {
            let request = RangeRequest {
                revision: Revision(asked),
                ..RangeRequest::latest(KeyRange {
                    start: Bytes::from_static(b"a"),
                    end: RangeEnd::Open,
                })
            };
            let mut rest = RangeCursor::new(request, Consistency::Linearizable);
            let mut last = None;
            for (revision, more) in [(10, true), (12, true), (15, false)] {
                let header = Header {
                    revision: Revision(revision),
                    ..Header::default()
                };
                let reply = RangeReply {
                    kvs: vec![KeyValue {
                        key: Bytes::from_static(b"k"),
                        ..Default::default()
                    }],
                    more,
                    count: 3,
                };
                last = rest.advance(header, reply, 1_000).header;
                let read_at = if asked > 0 { asked } else { 10 };
                assert_eq!(rest.chunk().0.revision, Revision(read_at));
            }
            assert!(rest.done);
            assert_eq!(last.map(|header| header.revision), Some(10));
        }
    }

    #[test]
    fn the_rest_of_a_range_begins_behind_the_last_key() {
        let keys = KeyRange {
            start: Bytes::from_static(b"a"),
            end: RangeEnd::Open,
        };
        let rest = after(&Bytes::from_static(b"b"), &keys);
        assert_eq!(&rest.start[..], b"b\0");
        assert_eq!(rest.end, RangeEnd::Open);
    }
}
