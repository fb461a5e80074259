//! Accepts HTTP/2 requests with an invalid `:authority`.
//!
//! Go clients of etcd 3.4 and 3.5.0 send their configured endpoint there, such as `http://127.0.0.1:2379` or
//! `#initially=[…]` (etcd issue 13192). etcd accepts that, but the `h2` crate resets the stream (h2 issue 442, closed).
//! This filter scans the incoming bytes and replaces such a value with [`REPLACEMENT`].
//! The C library of gRPC sends the percent-encoded path of a Unix socket, and spells the field's name out.
//!
//! HPACK is stateful, so nothing else may change. A client sends its authority as a literal with static name index 1,
//! usually once per connection, and later refers to the table entry. The replacement keeps the literal's type, so both
//! dynamic tables get an entry at the same index. It is not longer, so the server never evicts an entry that the client
//! still uses.
//!
//! ```text
//! frame header            header block
//! len=61 HEADERS flags id  83 86 45 8b.. 41 8e 0b e2 5c.. 5f 8b..
//!  └ reduced accordingly                  │  └──────┴ length and text, replaced by 01 '-'
//!                                         └ literal, to be indexed, name 1 = :authority
//! ```

mod huffman;

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use http::uri::Authority;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

/// The replacement authority: the one-byte HPACK string `-`.
const REPLACEMENT: &[u8] = b"\x01-";

/// The HTTP/2 connection preface (RFC 9113, 3.4). Other protocols pass through unfiltered.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Length, type, flags and stream of a frame (RFC 9113, 4.1).
const FRAME_HEAD_BYTES: usize = 9;

/// Type of a frame that begins a header block.
const HEADERS: u8 = 1;
/// The block ends in this frame. Blocks over several frames are left alone.
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;

/// The advertised maximum frame size (RFC 9113, 6.5.2, and the builder's default). `h2` closes the connection on a
/// larger frame, so those need no buffering.
const FRAME_BYTES_MAX: usize = 16_384;

/// A connection wrapper that replaces invalid authorities in incoming requests.
pub struct AuthorityFilter<S> {
    inner: S,
    filter: Filter,
    /// Filtered bytes to return next. Used only after a replacement or a fragmented header frame.
    ready: Vec<u8>,
    /// Read position in `ready`.
    read: usize,
    /// Deadline for protocol detection, which no other timeout covers. Cleared once the protocol is known.
    until: Option<Pin<Box<Sleep>>>,
}

impl<S> AuthorityFilter<S> {
    /// The bytes that distinguish HTTP/2 from other protocols must arrive within `timeout`.
    #[must_use]
    pub fn new(inner: S, timeout: Duration) -> Self {
        Self {
            inner,
            filter: Filter::default(),
            ready: Vec::new(),
            read: 0,
            until: Some(Box::pin(sleep(timeout))),
        }
    }

    /// Handles a pending read. Fails if protocol detection has timed out.
    fn wait(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !matches!(self.filter.at, Position::Preface(_)) {
            self.until = None;
        }
        let Some(until) = &mut self.until else {
            return Poll::Pending;
        };
        until
            .as_mut()
            .poll(cx)
            .map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for AuthorityFilter<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        loop {
            if this.read < this.ready.len() {
                let part = &this.ready[this.read..];
                let part = &part[..part.len().min(buf.remaining())];
                buf.put_slice(part);
                this.read += part.len();
                return Poll::Ready(Ok(()));
            }
            this.ready.clear();
            this.read = 0;
            let before = buf.filled().len();
            match Pin::new(&mut this.inner).poll_read(cx, buf) {
                Poll::Ready(read) => read?,
                Poll::Pending => return this.wait(cx),
            }
            let received = &buf.filled()[before..];
            if received.is_empty() {
                // End of stream. Pass on any buffered partial frame.
                std::mem::swap(&mut this.ready, &mut this.filter.buffered);
                if this.ready.is_empty() {
                    return Poll::Ready(Ok(()));
                }
                continue;
            }
            if this.filter.try_pass_through(received) {
                return Poll::Ready(Ok(()));
            }
            this.filter.filter_into(received, &mut this.ready);
            buf.set_filled(before);
        }
    }
}

// Vectored writes are deliberately not forwarded. With them, `h2` writes after every payload of 256 bytes or more.
// Without them, it batches responses of up to 1,024 bytes. For reads of 256-byte values, that takes 11 µs of CPU
// instead of 17 on an otherwise idle server.
impl<S: AsyncWrite + Unpin> AsyncWrite for AuthorityFilter<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.get_mut().inner).poll_write(cx, buf)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_shutdown(cx)
    }
}

/// The parser's position in the byte stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Position {
    /// This many bytes of the preface have been matched.
    Preface(usize),
    /// This many bytes of the current frame remain to be skipped. 0 at a frame boundary.
    Frames(usize),
    /// The connection is not HTTP/2.
    NotHttp2,
}

/// Scans and rewrites the incoming bytes.
struct Filter {
    at: Position,
    /// An incomplete frame header or HEADERS frame. Bounded by [`FRAME_BYTES_MAX`] plus one read.
    buffered: Vec<u8>,
}

impl Default for Filter {
    fn default() -> Self {
        Self {
            at: Position::Preface(0),
            buffered: Vec::new(),
        }
    }
}

/// The action for the next bytes of the stream.
enum Action {
    /// Pass this many bytes unchanged.
    Pass(usize),
    /// Replace an authority. Holds the frame's length and the literal's range within the frame.
    Replace(usize, Range<usize>),
    /// More bytes are needed.
    More,
}

impl Filter {
    /// Fast path: if all bytes can pass unchanged, advances and returns true.
    fn try_pass_through(&mut self, bytes: &[u8]) -> bool {
        if !self.buffered.is_empty() {
            return false;
        }
        let begin = self.at;
        let mut rest = bytes;
        while !rest.is_empty() {
            match self.next(rest) {
                Action::Pass(pass) => rest = &rest[pass..],
                Action::Replace(..) | Action::More => {
                    self.at = begin;
                    return false;
                }
            }
        }
        true
    }

    /// Filters the buffered bytes and `bytes`, and appends the result to `out`.
    fn filter_into(&mut self, bytes: &[u8], out: &mut Vec<u8>) {
        self.buffered.extend_from_slice(bytes);
        let buffered = std::mem::take(&mut self.buffered);
        let mut rest = &buffered[..];
        while !rest.is_empty() {
            match self.next(rest) {
                Action::Pass(pass) => {
                    out.extend_from_slice(&rest[..pass]);
                    rest = &rest[pass..];
                }
                Action::Replace(frame, literal) => {
                    let shorter = frame - FRAME_HEAD_BYTES - literal.len() + REPLACEMENT.len();
                    // A frame's length has three bytes.
                    out.extend_from_slice(&(shorter as u32).to_be_bytes()[1..]);
                    out.extend_from_slice(&rest[3..literal.start]);
                    out.extend_from_slice(REPLACEMENT);
                    out.extend_from_slice(&rest[literal.end..frame]);
                    rest = &rest[frame..];
                }
                Action::More => {
                    self.buffered = rest.to_vec();
                    return;
                }
            }
        }
    }

    /// Classifies the start of the non-empty `bytes` and advances past it.
    fn next(&mut self, bytes: &[u8]) -> Action {
        match self.at {
            Position::NotHttp2 => Action::Pass(bytes.len()),
            Position::Preface(seen) => {
                let part = &PREFACE[seen..];
                let part = &part[..part.len().min(bytes.len())];
                self.at = if !bytes.starts_with(part) {
                    Position::NotHttp2
                } else if seen + part.len() == PREFACE.len() {
                    Position::Frames(0)
                } else {
                    Position::Preface(seen + part.len())
                };
                Action::Pass(part.len())
            }
            Position::Frames(0) => self.frame(bytes),
            Position::Frames(remaining) => {
                let pass = remaining.min(bytes.len());
                self.at = Position::Frames(remaining - pass);
                Action::Pass(pass)
            }
        }
    }

    fn frame(&mut self, bytes: &[u8]) -> Action {
        let Some(&[a, b, c, kind, flags, ..]) = bytes.first_chunk::<FRAME_HEAD_BYTES>() else {
            return Action::More;
        };
        let payload = u32::from_be_bytes([0, a, b, c]) as usize;
        let frame = FRAME_HEAD_BYTES + payload;
        if kind != HEADERS || flags & END_HEADERS == 0 || payload > FRAME_BYTES_MAX {
            let pass = frame.min(bytes.len());
            self.at = Position::Frames(frame - pass);
            return Action::Pass(pass);
        }
        let Some(frame_bytes) = bytes.get(..frame) else {
            return Action::More;
        };
        match invalid_authority(frame_bytes, flags) {
            Some(literal) => Action::Replace(frame, literal),
            None => Action::Pass(frame),
        }
    }
}

/// Locates an invalid authority in a HEADERS frame. Returns `None` for a malformed frame, which `h2` will report.
fn invalid_authority(frame: &[u8], flags: u8) -> Option<Range<usize>> {
    let mut at = FRAME_HEAD_BYTES;
    let mut end = frame.len();
    if flags & PADDED != 0 {
        end = end.checked_sub(usize::from(*frame.get(at)?))?;
        at += 1;
    }
    if flags & PRIORITY != 0 {
        at += 5;
    }
    let mut fields = Fields {
        block: frame.get(..end)?,
        at,
    };
    let (huffman, literal, text) = fields.authority()?;
    let text = &frame[text];
    let possible = if huffman {
        huffman::decode(text).is_some_and(|text| Authority::try_from(&text[..]).is_ok())
    } else {
        Authority::try_from(text).is_ok()
    };
    (!possible).then_some(literal)
}

/// Skips through the fields of an HPACK block without decoding them (RFC 7541, section 6).
struct Fields<'b> {
    block: &'b [u8],
    at: usize,
}

impl Fields<'_> {
    /// Finds the authority's literal. Returns its Huffman flag and its range with and without the length prefix.
    fn authority(&mut self) -> Option<(bool, Range<usize>, Range<usize>)> {
        while let Some(&first) = self.block.get(self.at) {
            let name_bits = match first {
                // An indexed field or a table size update is a single integer.
                0x80.. => {
                    self.number(7)?;
                    continue;
                }
                0x20..0x40 => {
                    self.number(5)?;
                    continue;
                }
                0x40..0x80 => 6,
                0x00..0x20 => 4,
            };
            let name = self.number(name_bits)?;
            let is_authority = match name {
                0 => &self.block[self.text()?.1] == b":authority",
                index => index == 1,
            };
            let begin = self.at;
            let (huffman, text) = self.text()?;
            if is_authority {
                return Some((huffman, begin..self.at, text));
            }
        }
        None
    }

    /// Reads an HPACK integer with a prefix of `bits` bits.
    fn number(&mut self, bits: u32) -> Option<usize> {
        let mask = (1_usize << bits) - 1;
        let mut number = usize::from(*self.block.get(self.at)?) & mask;
        self.at += 1;
        if number < mask {
            return Some(number);
        }
        // Three continuation bytes cover any length that fits a frame.
        for shift in [0, 7, 14] {
            let byte = usize::from(*self.block.get(self.at)?);
            self.at += 1;
            number += (byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(number);
            }
        }
        None
    }

    /// Reads an HPACK string. Returns its Huffman flag and its range.
    fn text(&mut self) -> Option<(bool, Range<usize>)> {
        let huffman = self.block.get(self.at)? & 0x80 != 0;
        let length = self.number(7)?;
        let text = self.at..self.at.checked_add(length)?;
        self.block.get(text.clone())?;
        self.at = text.end;
        Some((huffman, text))
    }
}

#[cfg(test)]
mod tests;
