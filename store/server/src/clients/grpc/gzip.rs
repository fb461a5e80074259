//! Decompresses gzip requests, the only encoding that etcd's server supports.
//! Responses are sent uncompressed, which every client accepts.

use std::io::Read as _;

use bytes::Bytes;
use flate2::read::GzDecoder;
use tonic::Status;

/// The first bytes of gzip data (RFC 1952).
const MAGIC: [u8; 2] = [0x1f, 0x8b];

/// Decompresses a message of at most `bytes_max` bytes. The limit guards against decompression bombs.
pub(super) fn decompress(packed: &[u8], bytes_max: usize) -> Result<Bytes, Status> {
    if !packed.starts_with(&MAGIC) {
        return Err(Status::unimplemented(
            "grpc: unsupported request compression, only gzip is supported",
        ));
    }
    let mut message = Vec::new();
    let limit = u64::try_from(bytes_max)
        .unwrap_or(u64::MAX)
        .saturating_add(1);
    let read = GzDecoder::new(packed).take(limit).read_to_end(&mut message);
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
