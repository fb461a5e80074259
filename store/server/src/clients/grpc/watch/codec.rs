//! Encodes watch responses. Each event is encoded once, on first use, and reused for all watchers.
//!
//! The events are the last field (11) of `WatchResponse`. A response is therefore the normally encoded head, followed
//! by the cached tag, length and bytes of each event.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};
use store_machine::reply::EventKind;
use store_proto::etcdserverpb as pb;
use store_proto::mvccpb;
use store_watch::batch::SharedEvent;

use crate::clients::grpc::services::StreamMessage;
use crate::clients::grpc::translate;

/// Number of the field `events` in `WatchResponse`.
const EVENTS: u32 = 11;

/// Memory of an event besides its keys and values, with a share for the batches that are queued behind it.
const EVENT_BYTES: usize = 512;

/// One `WatchResponse`.
#[derive(Clone, Debug)]
pub(crate) struct WatchMessage {
    /// All fields except the events.
    pub(crate) head: pb::WatchResponse,
    pub(crate) events: Vec<Arc<SharedEvent>>,
    /// Whether events include the previous key-value pair.
    pub(crate) prev_kv: bool,
}

/// The event as an element of `WatchResponse.events`, tag and length included.
pub(crate) fn encoded(event: &SharedEvent, prev_kv: bool) -> &Bytes {
    let prev_kv = prev_kv && event.event.prev.is_some();
    let slot = if prev_kv {
        &event.encoded_with_prev
    } else {
        &event.encoded
    };
    slot.get_or_init(|| {
        let wire = message(event, prev_kv);
        let bytes = wire.encoded_len();
        let mut out = BytesMut::with_capacity(1 + encoded_len_varint(bytes as u64) + bytes);
        encode_key(EVENTS, WireType::LengthDelimited, &mut out);
        encode_varint(bytes as u64, &mut out);
        wire.encode_raw(&mut out);
        out.freeze()
    })
}

/// An upper estimate of an event's memory, without encoding it.
pub(crate) fn event_bytes(event: &SharedEvent, prev_kv: bool) -> usize {
    let prev = event.event.prev.iter().filter(|_| prev_kv);
    let pairs = prev.chain([&event.event.kv]);
    EVENT_BYTES + pairs.map(|kv| kv.key.len() + kv.value.len()).sum::<usize>()
}

fn message(event: &SharedEvent, prev_kv: bool) -> mvccpb::Event {
    let event = &event.event;
    mvccpb::Event {
        r#type: match event.kind {
            EventKind::Put => mvccpb::event::EventType::Put,
            EventKind::Delete => mvccpb::event::EventType::Delete,
        }
        .into(),
        kv: Some(translate::key_value(event.kv.clone())),
        prev_kv: event
            .prev
            .clone()
            .filter(|_| prev_kv)
            .map(translate::key_value),
    }
}

impl StreamMessage for WatchMessage {
    type Message = pb::WatchResponse;

    fn write(&self, out: &mut BytesMut) {
        debug_assert!(
            self.head.events.is_empty(),
            "the head must not contain events"
        );
        self.head.encode_raw(out);
        for event in &self.events {
            out.extend_from_slice(encoded(event, self.prev_kv));
        }
    }

    fn memory_bytes(&self) -> usize {
        let events = self.events.iter();
        events.map(|event| event_bytes(event, self.prev_kv)).sum()
    }

    fn into_message(self) -> pb::WatchResponse {
        let events = self.events.iter();
        pb::WatchResponse {
            events: events.map(|event| message(event, self.prev_kv)).collect(),
            ..self.head
        }
    }
}

#[cfg(test)]
impl WatchMessage {
    /// The response as a client would decode it.
    pub(crate) fn decoded(&self) -> pb::WatchResponse {
        let mut out = BytesMut::new();
        self.write(&mut out);
        pb::WatchResponse::decode(&out[..]).expect("an encoded answer can be decoded")
    }
}
