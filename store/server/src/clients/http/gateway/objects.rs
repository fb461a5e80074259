//! Splits a streamed request body into consecutive JSON objects.
//! Each object is one request of a streaming call.

use std::marker::PhantomData;
use std::sync::Arc;

use bytes::{Buf as _, BytesMut};
use futures::Stream;
use serde::de::DeserializeOwned;
use tonic::Status;

use super::{malformed, text};
use crate::clients::api::Api;
use crate::clients::body_reader::{self, BodyError, Partial};
use crate::clients::grpc::errors::ApiError;
use crate::clients::upload::Upload;

/// Finds object boundaries incrementally, scanning each byte once.
#[derive(Debug, Default)]
struct Splitter {
    /// Bytes of the current object scanned so far.
    seen: usize,
    /// Open braces and brackets.
    depth: usize,
    in_string: bool,
    escaped: bool,
}

impl Splitter {
    /// Returns the length of the first object once it is complete. Other input is cut off early, for the parser to
    /// reject.
    fn end(&mut self, bytes: &[u8]) -> Option<usize> {
        for (at, byte) in bytes.iter().enumerate().skip(self.seen) {
            if self.in_string {
                match byte {
                    _ if self.escaped => self.escaped = false,
                    b'\\' => self.escaped = true,
                    b'"' => self.in_string = false,
                    _ => {}
                }
                continue;
            }
            match byte {
                b'"' => self.in_string = true,
                b'{' | b'[' => self.depth += 1,
                b'}' | b']' => self.depth = self.depth.saturating_sub(1),
                _ => {}
            }
            if self.depth == 0 {
                *self = Self::default();
                return Some(at + 1);
            }
        }
        self.seen = bytes.len();
        None
    }
}

/// A request stream. It may idle indefinitely between objects, but a partial object must make progress and fit the
/// memory budget.
pub(super) struct Objects<M> {
    body: Upload,
    api: Arc<Api>,
    /// Bytes received but not yet decoded.
    bytes: BytesMut,
    splitter: Splitter,
    /// Maximum size of an object.
    bytes_max: usize,
    partial: Partial,
    ended: bool,
    message: PhantomData<fn() -> M>,
}

impl<M: DeserializeOwned + Default + Send + 'static> Objects<M> {
    pub(super) fn new(api: Arc<Api>, body: Upload, bytes_max: usize) -> Self {
        Self {
            body,
            api,
            bytes: BytesMut::new(),
            splitter: Splitter::default(),
            bytes_max,
            partial: Partial::default(),
            ended: false,
            message: PhantomData,
        }
    }

    /// Returns the next request. Safe to cancel: received bytes stay buffered.
    async fn next(&mut self) -> Option<Result<M, Status>> {
        while !self.ended {
            match self.decode_buffered() {
                Ok(Some(message)) => return Some(Ok(message)),
                Ok(None) => {}
                Err(refused) => return self.end(refused),
            }
            if let Err(unread) = self.read().await {
                return self.end(match unread {
                    BodyError::Broken(_) => malformed(unread),
                    unread => unread.into(),
                });
            }
            if self.ended && !self.bytes.is_empty() {
                return self.end(malformed("the request ends inside an object"));
            }
        }
        None
    }

    /// Reads one more chunk. Safe to cancel.
    async fn read(&mut self) -> Result<(), BodyError> {
        let chunk = if self.bytes.is_empty() {
            // An idle stream keeps no buffer.
            (self.partial, self.bytes) = Default::default();
            body_reader::next_chunk_untimed(&mut self.body).await?
        } else {
            let account = &self.api.account;
            let reserved = self
                .partial
                .reserve(account, self.bytes.len(), self.bytes_max);
            reserved.await?;
            body_reader::next_chunk(account, &mut self.body).await?
        };
        match chunk {
            Some(chunk) => self.bytes.extend_from_slice(&chunk),
            None => self.ended = true,
        }
        Ok(())
    }

    fn end(&mut self, refused: Status) -> Option<Result<M, Status>> {
        self.ended = true;
        Some(Err(refused))
    }

    /// Decodes the next buffered object, if it is complete.
    fn decode_buffered(&mut self) -> Result<Option<M>, Status> {
        if self.splitter.seen == 0 {
            let space = self.bytes.iter().take_while(|byte| is_space(**byte));
            let space = space.count();
            self.bytes.advance(space);
        }
        if let Some(end) = self.splitter.end(&self.bytes) {
            let object = self.bytes.split_to(end);
            let message = text::message(&object);
            return message.map(Some).map_err(malformed);
        }
        if self.bytes.len() > self.bytes_max {
            return Err(ApiError::RequestTooLarge.into());
        }
        Ok(None)
    }

    pub(super) fn stream(self) -> impl Stream<Item = Result<M, Status>> + Send {
        futures::stream::unfold(self, async |mut objects| {
            let message = objects.next().await?;
            Some((message, objects))
        })
    }
}

const fn is_space(byte: u8) -> bool {
    matches!(byte, b' ' | b'\t' | b'\n' | b'\r')
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reference result from parsing the whole text at once.
    fn model(text: &str) -> Vec<serde_json::Value> {
        let values = serde_json::Deserializer::from_str(text).into_iter();
        values.map(Result::unwrap).collect()
    }

    fn split(text: &str, piece: usize) -> Vec<serde_json::Value> {
        let mut splitter = Splitter::default();
        let mut bytes: Vec<u8> = Vec::new();
        let mut found = Vec::new();
        for more in text.as_bytes().chunks(piece) {
            bytes.extend_from_slice(more);
            loop {
                if splitter.seen == 0 {
                    let space = bytes.iter().take_while(|byte| is_space(**byte)).count();
                    bytes.drain(..space);
                }
                let Some(end) = splitter.end(&bytes) else {
                    break;
                };
                let object: Vec<u8> = bytes.drain(..end).collect();
                found.push(serde_json::from_slice(&object).unwrap());
            }
        }
        assert!(bytes.is_empty(), "{text}");
        found
    }

    #[test]
    fn objects_are_found_however_they_are_cut() {
        for text in [
            "",
            " \n",
            "{}",
            "{}{}",
            r#"{"a":{"b":[1,{"c":"}"}]}} {"d":"\"{"}"#,
            "{\"e\":\"\\\\\"}\n\n{\"f\":\"\u{fc}]\"}\r\n",
        ] {
            for piece in 1..=text.len().max(1) {
                assert_eq!(split(text, piece), model(text), "{text} by {piece}");
            }
        }
    }

    #[test]
    fn the_splitter_ends_invalid_input_at_its_first_byte() {
        for text in ["7", "]", "\"", "x{}"] {
            assert_eq!(Splitter::default().end(text.as_bytes()), Some(1), "{text}");
        }
        for text in ["[", "{\"a"] {
            assert_eq!(Splitter::default().end(text.as_bytes()), None, "{text}");
        }
    }
}
