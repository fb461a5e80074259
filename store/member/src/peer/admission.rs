//! Messages of the startup admission check (the crate's `admission.rs`) and their encoding.
//!
//! They travel in the context of a raft `MsgPropose`. Members never accept that message from a peer, so it has no
//! other meaning.

use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::{Message, MessageType};

use super::Incarnation;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdmissionMessage {
    /// Requests the peer's admission state and the latest promise it holds from the sender.
    Request {
        /// The sender's incarnation.
        incarnation: Incarnation,
    },
    Response {
        /// Copied from the request.
        incarnation: Incarnation,
        /// The responder's admission state.
        state: AdmissionState,
        /// The latest promise that the responder holds from the requester.
        promise: Promise,
        /// The responder's applied index.
        applied: u64,
        /// Voters that had served as of `applied`.
        started: Vec<u64>,
    },
}

/// A member's admission state, as reported to peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdmissionState {
    /// The member's disk is empty.
    Empty,
    /// An initial member that has persisted its readiness and waits for the others.
    Ready,
    /// The member votes and acknowledges entries.
    Participating,
}

/// A vote in a term, or an acknowledgement of that term's log up to an index. Later promises compare greater.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Promise {
    /// 0 if there is no promise.
    pub term: u64,
    /// Last entry acknowledged; 0 for a vote.
    pub index: u64,
}

/// First byte. The second is the kind; numbers of eight bytes follow, big endian.
const VERSION: u8 = 1;

/// The kind byte of a request. A response uses 1 plus the position of its state in the array below.
const REQUEST: u8 = 0;
const ADMISSION_STATES: [AdmissionState; 3] = [
    AdmissionState::Empty,
    AdmissionState::Ready,
    AdmissionState::Participating,
];

impl AdmissionMessage {
    /// Wraps the message in a raft `MsgPropose`.
    pub(super) fn wrap(&self) -> Message {
        let (kind, numbers) = match self {
            Self::Request { incarnation } => (REQUEST, vec![incarnation.0]),
            Self::Response {
                incarnation,
                state,
                promise,
                applied,
                started,
            } => {
                let position = ADMISSION_STATES.iter().position(|it| it == state);
                let position = u8::try_from(position.unwrap_or_default()).unwrap_or_default();
                let mut numbers = vec![incarnation.0, promise.term, promise.index, *applied];
                numbers.extend(started);
                (REQUEST + 1 + position, numbers)
            }
        };
        let mut bytes = vec![VERSION, kind];
        for number in numbers {
            bytes.extend_from_slice(&number.to_be_bytes());
        }
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.context = Bytes::from(bytes);
        message
    }

    /// Extracts the admission message; `None` for an ordinary raft message.
    pub(super) fn unwrap(message: &Message) -> Option<Self> {
        let [VERSION, kind, numbers @ ..] = message.context.as_ref() else {
            return None;
        };
        let numbers = numbers.as_chunks().0.iter();
        let numbers: Vec<u64> = numbers.map(|bytes| u64::from_be_bytes(*bytes)).collect();
        let found = match (kind.checked_sub(REQUEST + 1), &numbers[..]) {
            (None, [incarnation]) => Self::Request {
                incarnation: Incarnation(*incarnation),
            },
            (Some(position), [incarnation, term, index, applied, started @ ..]) => Self::Response {
                incarnation: Incarnation(*incarnation),
                state: *ADMISSION_STATES.get(usize::from(position))?,
                promise: Promise {
                    term: *term,
                    index: *index,
                },
                applied: *applied,
                started: started.to_vec(),
            },
            _ => return None,
        };
        // Accept only the canonical form, so that decoding and encoding round-trip.
        (found.wrap() == *message).then_some(found)
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        let written = self.wrap().write_to_vec(out);
        debug_assert!(written.is_ok(), "writing to memory: {written:?}");
    }
}
