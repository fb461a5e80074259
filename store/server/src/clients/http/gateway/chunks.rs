//! Encodes a large range response as JSON in chunks.
//! The complete text is never in memory.

use bytes::{BufMut as _, Bytes, BytesMut};
use futures::{StreamExt as _, stream};
use serde::Serialize;
use store_proto::etcdserverpb as pb;
use store_proto::mvccpb;

use crate::clients::body::Body;
use crate::clients::budget::Reservation;
use crate::clients::grpc::large::{FRAME_BYTES, RangeResult};

struct Chunks {
    /// The text before the pairs, up to the opening bracket of `kvs`.
    head: Bytes,
    kvs: std::vec::IntoIter<mvccpb::KeyValue>,
    /// The text after the pairs, with `more` and `count`.
    tail: Bytes,
    /// A pair has been written, so the next one needs a comma.
    needs_comma: bool,
    /// Held until all has been written.
    _reservation: Option<Reservation>,
}

pub(super) fn body(ranged: RangeResult) -> serde_json::Result<Body> {
    Ok(Body::Lines(stream::iter(Chunks::new(ranged)?).boxed()))
}

impl Chunks {
    fn new(ranged: RangeResult) -> serde_json::Result<Self> {
        let (response, reservation) = ranged.into_parts();
        let pb::RangeResponse {
            header,
            kvs,
            more,
            count,
        } = response;
        let only = |header, more, count| pb::RangeResponse {
            header,
            kvs: Vec::new(),
            more,
            count,
        };
        let before = fields(&only(header, false, 0))?;
        let behind = fields(&only(None, more, count))?;
        let comma = |text: &str| if text.is_empty() { "" } else { "," };
        Ok(Self {
            head: format!("{{{before}{}\"kvs\":[", comma(&before)).into(),
            kvs: kvs.into_iter(),
            tail: format!("]{}{behind}}}", comma(&behind)).into(),
            needs_comma: false,
            _reservation: reservation,
        })
    }
}

/// Encodes a message without its outer braces.
fn fields(message: &impl Serialize) -> serde_json::Result<String> {
    let text = serde_json::to_string(message)?;
    let fields = text
        .strip_prefix('{')
        .and_then(|text| text.strip_suffix('}'));
    Ok(fields.unwrap_or_default().to_owned())
}

impl Iterator for Chunks {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let mut out = BytesMut::from(std::mem::take(&mut self.head));
        while out.len() < FRAME_BYTES {
            let Some(kv) = self.kvs.next() else {
                out.extend_from_slice(&std::mem::take(&mut self.tail));
                break;
            };
            if std::mem::replace(&mut self.needs_comma, true) {
                out.put_u8(b',');
            }
            if let Err(error) = serde_json::to_writer((&mut out).writer(), &kv) {
                // Only a map with non-string keys could fail, and no message has one.
                tracing::error!(%error, "failed to encode a key-value pair as JSON");
            }
        }
        (!out.is_empty()).then(|| out.freeze())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_concatenate_to_the_whole_message() {
        for (pairs, bytes, more, count, revision) in [
            (1, 2 << 20, true, 9, 7),
            (5_000, 300, false, 5_000, 7),
            (20_000, 60, true, 30_000, 0),
            (1, 2, false, 0, 7),
            (0, 0, false, 0, 7),
        ] {
            let kvs = (0..pairs).map(|at| mvccpb::KeyValue {
                key: Bytes::from(format!("k{at}")),
                value: vec![b'v'; bytes].into(),
                mod_revision: at,
                ..Default::default()
            });
            let header = pb::ResponseHeader {
                revision,
                ..Default::default()
            };
            let response = pb::RangeResponse {
                header: (revision > 0).then_some(header),
                kvs: kvs.collect(),
                more,
                count,
            };
            let whole = serde_json::to_value(&response).unwrap();
            let text = serde_json::to_string(&response).unwrap();
            let pieces: Vec<Bytes> = Chunks::new(RangeResult::unreserved(response))
                .unwrap()
                .collect();
            let joined = pieces.concat();
            if pairs == 0 {
                // An empty list is equivalent to an omitted one.
                assert_eq!(joined, br#"{"header":{"revision":"7"},"kvs":[]}"#);
                continue;
            }
            assert!(joined == text.as_bytes(), "{pairs} of {bytes}");
            assert_eq!(
                serde_json::from_slice::<serde_json::Value>(&joined).unwrap(),
                whole
            );
            for piece in &pieces {
                assert!(piece.len() <= FRAME_BYTES + 2 * bytes + 200);
            }
        }
    }
}
