//! Decides which uploads of an HTTP/2 connection get a wide window, from the heads of the frames in both directions.
//!
//! The HTTP library has one window size for all calls, and the budget needs a small one for those that wait. The library
//! reopens a window by what the call has read, and a call reads beyond its first bytes only after it has reserved memory
//! for the whole request. Its window updates thus show that it was admitted, and the client then gets one more update.
//!
//! The library knows nothing of that update, so a frame beyond its own window waits until the call has read enough.
//! It never holds more than the small window. `widened.rs` applies both decisions to the socket.

use std::collections::BTreeMap;

use super::protocol::FRAME_BYTES_MAX;
use crate::clients::budget::{SMALL_BYTES_MAX, STREAM_WINDOW_BYTES};
use crate::clients::grpc::unary::PREFIX_BYTES;

/// Added to the window of an admitted upload. The rest of a request of the default maximum size takes one round trip.
const WIDENING_BYTES: u32 = 2 << 20;

/// The most that a gRPC call reads before its admission: up to the frame that completes the message's length.
const GRPC_UNADMITTED_BYTES_MAX: u32 = PREFIX_BYTES as u32 + FRAME_BYTES_MAX;

/// The same for other requests, whose length may be unknown; see `body_reader::Partial`.
const PLAIN_UNADMITTED_BYTES_MAX: u32 = SMALL_BYTES_MAX as u32 + FRAME_BYTES_MAX;

/// RFC 9113, 3.4.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The head, types and flags of frames (RFC 9113, 4.1 and 6).
const HEAD_BYTES: usize = 9;
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const WINDOW_UPDATE: u8 = 8;
const CONTINUATION: u8 = 9;
const END_STREAM: u8 = 0x1;
const END_HEADERS: u8 = 0x4;

/// Bytes of a payload that are looked at: enough for the increment of a window update.
const START_BYTES: usize = 4;

#[derive(Default)]
pub(super) struct Windows {
    /// Bytes of the preface that have matched.
    preface_bytes: usize,
    is_http1: bool,
    inbound: Frames,
    outbound: Frames,
    /// The requests that have not ended, by stream. Each is also a stream in the library, which bounds their number.
    uploads: BTreeMap<u32, Upload>,
    last_stream: u32,
    /// The streams whose admission was seen since the last [`Self::take_updates`].
    admitted: Vec<u32>,
    /// No other frame may be sent between those of a header block.
    is_in_header_block: bool,
}

struct Upload {
    /// What the library still accepts.
    window_bytes: u32,
    /// The sum of the library's window updates, which is at most what the call has read.
    read_bytes: u32,
    /// `None` before the first data.
    unadmitted_bytes_max: Option<u32>,
    is_wide: bool,
}

impl Windows {
    /// Follows bytes from the client, and returns how many of them the library can take now.
    pub(super) fn receive(&mut self, bytes: &[u8]) -> usize {
        let expected = &PREFACE[self.preface_bytes..];
        let mut taken = expected.len().min(bytes.len());
        self.is_http1 |= bytes[..taken] != expected[..taken];
        if self.is_http1 {
            return bytes.len();
        }
        self.preface_bytes += taken;
        while taken < bytes.len() {
            let (count, frame) = self.inbound.peek(&bytes[taken..]);
            if frame.is_some_and(|frame| !self.accept(frame)) {
                break;
            }
            self.inbound.advance(count, frame);
            taken += count;
        }
        taken
    }

    /// Follows bytes that the library has written.
    pub(super) fn sent(&mut self, mut bytes: &[u8]) {
        while !self.is_http1 && !bytes.is_empty() {
            let (count, frame) = self.outbound.peek(bytes);
            if let Some(frame) = frame {
                self.note_sent(frame);
            }
            self.outbound.advance(count, frame);
            bytes = &bytes[count..];
        }
    }

    /// Appends the frames that widen windows, if they may follow what the library has written.
    pub(super) fn take_updates(&mut self, out: &mut Vec<u8>) {
        if self.is_in_header_block || !self.outbound.is_between_frames() {
            return;
        }
        for stream in self.admitted.drain(..) {
            if let Some(upload) = self.uploads.get_mut(&stream) {
                upload.is_wide = true;
                out.extend([0, 0, 4, WINDOW_UPDATE, 0]);
                out.extend(stream.to_be_bytes());
                out.extend(WIDENING_BYTES.to_be_bytes());
            }
        }
    }

    /// False, with no change, if the frame must wait. Invalid frames pass, and the library reports them.
    fn accept(&mut self, frame: Frame) -> bool {
        let is_last = frame.flags & END_STREAM != 0;
        match frame.kind {
            HEADERS if frame.stream > self.last_stream => {
                self.last_stream = frame.stream;
                if !is_last {
                    self.uploads.insert(frame.stream, Upload::new());
                }
            }
            DATA if frame.bytes <= FRAME_BYTES_MAX => {
                let upload = self.uploads.get_mut(&frame.stream);
                if upload.is_some_and(|upload| !upload.accept(frame)) {
                    return false;
                }
                if is_last {
                    self.uploads.remove(&frame.stream);
                }
            }
            HEADERS | RST_STREAM => {
                self.uploads.remove(&frame.stream);
            }
            _ => {}
        }
        true
    }

    fn note_sent(&mut self, frame: Frame) {
        self.is_in_header_block =
            matches!(frame.kind, HEADERS | CONTINUATION) && frame.flags & END_HEADERS == 0;
        let Some(upload) = self.uploads.get_mut(&frame.stream) else {
            return;
        };
        match frame.kind {
            WINDOW_UPDATE => {
                let was_admitted = upload.is_admitted();
                let increment = u32::from_be_bytes(frame.start);
                upload.window_bytes = upload.window_bytes.saturating_add(increment);
                upload.read_bytes = upload.read_bytes.saturating_add(increment);
                if upload.is_admitted() && !was_admitted {
                    self.admitted.push(frame.stream);
                }
            }
            HEADERS if upload.is_wide => {}
            // A call that responds before its request has ended, such as a watch, may stop reading at any time.
            HEADERS | RST_STREAM => {
                self.uploads.remove(&frame.stream);
            }
            _ => {}
        }
    }
}

impl Upload {
    const fn new() -> Self {
        Self {
            window_bytes: STREAM_WINDOW_BYTES,
            read_bytes: 0,
            unadmitted_bytes_max: None,
            is_wide: false,
        }
    }

    fn accept(&mut self, data: Frame) -> bool {
        let Some(left) = self.window_bytes.checked_sub(data.bytes) else {
            return false;
        };
        self.window_bytes = left;
        if data.bytes > 0 && self.unadmitted_bytes_max.is_none() {
            // A gRPC message begins with its compression flag; JSON and forms begin with text.
            self.unadmitted_bytes_max = Some(match data.start[0] {
                0 | 1 => GRPC_UNADMITTED_BYTES_MAX,
                _ => PLAIN_UNADMITTED_BYTES_MAX,
            });
        }
        true
    }

    fn is_admitted(&self) -> bool {
        self.unadmitted_bytes_max
            .is_some_and(|bytes_max| self.read_bytes > bytes_max)
    }
}

#[derive(Clone, Copy)]
struct Frame {
    /// The length of the payload.
    bytes: u32,
    kind: u8,
    flags: u8,
    stream: u32,
    /// The first bytes of the payload, as far as it has them.
    start: [u8; START_BYTES],
}

/// Finds the frames in one direction, however the bytes are divided.
#[derive(Default)]
struct Frames {
    /// The head and the start of the next frame, as far as they have arrived.
    seen: [u8; HEAD_BYTES + START_BYTES],
    seen_bytes: usize,
    /// The rest of the current frame's payload.
    skipped_bytes: usize,
}

impl Frames {
    /// Returns how many of `bytes` make the next step, and the frame whose head and start they complete.
    fn peek(&mut self, bytes: &[u8]) -> (usize, Option<Frame>) {
        if self.skipped_bytes > 0 {
            return (self.skipped_bytes.min(bytes.len()), None);
        }
        let room = &mut self.seen[self.seen_bytes..];
        let copied = room.len().min(bytes.len());
        room[..copied].copy_from_slice(&bytes[..copied]);
        let [l0, l1, l2, kind, flags, s0, s1, s2, s3, start @ ..] = self.seen;
        let length = u32::from_be_bytes([0, l0, l1, l2]);
        // A length from an incomplete head is wrong, but then even the head is not complete.
        let needed = HEAD_BYTES + START_BYTES.min(length as usize);
        if self.seen_bytes + copied < needed {
            return (copied, None);
        }
        let frame = Frame {
            bytes: length,
            kind,
            flags,
            stream: u32::from_be_bytes([s0 & 0x7f, s1, s2, s3]),
            start,
        };
        (needed - self.seen_bytes, Some(frame))
    }

    /// Takes the step that [`Self::peek`] returned.
    const fn advance(&mut self, count: usize, frame: Option<Frame>) {
        match frame {
            Some(frame) => {
                self.seen_bytes = 0;
                self.skipped_bytes = (frame.bytes as usize).saturating_sub(START_BYTES);
            }
            None if self.skipped_bytes > 0 => self.skipped_bytes -= count,
            None => self.seen_bytes += count,
        }
    }

    const fn is_between_frames(&self) -> bool {
        self.seen_bytes == 0 && self.skipped_bytes == 0
    }
}

#[cfg(test)]
mod tests;
