//! Requests that come compressed, by gzip: the one way etcd's server knows. Answers do not, which every client takes.

use std::io::Read as _;

use bytes::Bytes;
use flate2::read::GzDecoder;
use tonic::Status;

/// What every file of gzip begins with (RFC 1952).
const MAGIC: [u8; 2] = [0x1f, 0x8b];

/// The message as it was, of `bytes_max` at most: a few bytes can stand for any number of them.
pub(super) fn opened(packed: &[u8], bytes_max: usize) -> Result<Bytes, Status> {
    if !packed.starts_with(&MAGIC) {
        return Err(Status::unimplemented(
            "grpc: of compressed requests, only those by gzip can be read",
        ));
    }
    let mut message = Vec::new();
    let enough = u64::try_from(bytes_max)
        .unwrap_or(u64::MAX)
        .saturating_add(1);
    let read = GzDecoder::new(packed)
        .take(enough)
        .read_to_end(&mut message);
    read.map_err(|error| {
        Status::internal(format!(
            "grpc: failed to decompress the received message {error}"
        ))
    })?;
    if message.len() > bytes_max {
        return Err(Status::resource_exhausted(format!(
            "grpc: received message after decompression larger than max ({} vs. {bytes_max})",
            message.len()
        )));
    }
    Ok(message.into())
}
