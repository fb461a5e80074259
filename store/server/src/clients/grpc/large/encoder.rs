//! Encodes a large range response for gRPC in chunks.
//! The complete encoded message is never in memory.

use bytes::{BufMut as _, Bytes, BytesMut};
use prost::Message as _;
use prost::encoding::message;
use store_proto::etcdserverpb as pb;
use store_proto::mvccpb;
use tonic::Status;

use super::{FRAME_BYTES, RangeResult};

/// Field number of `RangeResponse.kvs`.
const KVS: u32 = 2;

pub(crate) struct ChunkEncoder {
    /// The gRPC prefix and the response header, written before the pairs.
    head: Bytes,
    kvs: std::vec::IntoIter<mvccpb::KeyValue>,
    /// The fields `more` and `count`, written after the pairs.
    tail: Bytes,
}

pub(crate) enum RangeEncoding {
    Whole(pb::RangeResponse),
    /// The chunk encoder and the total message length.
    Chunks(Box<ChunkEncoder>, usize),
}

impl RangeResult {
    /// Chooses whole or chunked encoding. Returns grpc-go's error if the message exceeds the send limit.
    pub(crate) fn into_encoding(self) -> Result<RangeEncoding, Status> {
        let bytes = self.bytes()?;
        if !Self::is_large(bytes) {
            return Ok(RangeEncoding::Whole(self.response));
        }
        // The send limit is below `u32::MAX`.
        let prefix = u32::try_from(bytes).unwrap_or(u32::MAX);
        let pb::RangeResponse {
            header,
            kvs,
            more,
            count,
        } = self.response;
        let mut head = BytesMut::new();
        head.put_u8(0);
        head.put_u32(prefix);
        let only = |header, more, count| pb::RangeResponse {
            header,
            kvs: Vec::new(),
            more,
            count,
        };
        only(header, false, 0).encode_raw(&mut head);
        let writing = ChunkEncoder {
            head: head.freeze(),
            kvs: kvs.into_iter(),
            tail: only(None, more, count).encode_to_vec().into(),
        };
        Ok(RangeEncoding::Chunks(Box::new(writing), bytes))
    }
}

impl ChunkEncoder {
    /// Returns the next chunk, or `None` after the last.
    pub(crate) fn next(&mut self) -> Option<Bytes> {
        let mut out = BytesMut::from(std::mem::take(&mut self.head));
        while out.len() < FRAME_BYTES {
            let Some(kv) = self.kvs.next() else {
                out.extend_from_slice(&std::mem::take(&mut self.tail));
                break;
            };
            message::encode(KVS, &kv, &mut out);
        }
        (!out.is_empty()).then(|| out.freeze())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clients::grpc::unary::PREFIX_BYTES;

    #[test]
    fn chunks_concatenate_to_the_whole_message() {
        for (pairs, bytes) in [(1, 2 << 20), (5_000, 300), (20_000, 60)] {
            let kvs = (0..pairs).map(|at| mvccpb::KeyValue {
                key: Bytes::from(format!("k{at}")),
                value: vec![b'v'; bytes].into(),
                mod_revision: at,
                ..Default::default()
            });
            let response = pb::RangeResponse {
                header: Some(pb::ResponseHeader {
                    revision: 7,
                    ..Default::default()
                }),
                kvs: kvs.collect(),
                more: true,
                count: pairs + 1,
            };
            let whole = response.encode_to_vec();
            let ranged = RangeResult::unreserved(response);
            let RangeEncoding::Chunks(mut writing, length) = ranged.into_encoding().unwrap() else {
                panic!("{pairs} of {bytes} are large");
            };
            let mut joined = Vec::new();
            let mut pieces = 0;
            while let Some(piece) = writing.next() {
                assert!(piece.len() <= FRAME_BYTES + bytes + 64);
                joined.extend_from_slice(&piece);
                pieces += 1;
            }
            assert_eq!(joined.len(), PREFIX_BYTES + length);
            assert_eq!(
                joined[1..5],
                u32::try_from(whole.len()).unwrap().to_be_bytes()
            );
            assert!(joined[5..] == whole, "{pairs} of {bytes}");
            assert!(pairs == 1 || pieces > 10);
        }
        let small = RangeResult::unreserved(pb::RangeResponse::default());
        assert!(matches!(
            small.into_encoding().unwrap(),
            RangeEncoding::Whole(_)
        ));
    }
}
