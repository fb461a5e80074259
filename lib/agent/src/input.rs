//! Reads the files that users name, up to a limit. A wrong path, such as that of a database or a device, is then an error
//! instead of the end of the memory. `docs/reference/limits.md` lists the limits.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

/// 16 MiB, for a file without a limit of its own: far above any settings, Compose file, key or CA bundle.
const FILE_BYTES_MAX: u64 = 16 << 20;
/// 128 MiB, for a value on standard input: far above the size of request that a store can be set to handle well.
const VALUE_BYTES_MAX: u64 = 128 << 20;

/// Reads a file within the general limit.
pub fn read(path: impl AsRef<Path>) -> io::Result<Vec<u8>> {
    read_at_most(path, FILE_BYTES_MAX)
}

/// Like [`read`], and decodes the file with [`syntax::textfile::decode`].
pub fn read_text(path: impl AsRef<Path>) -> io::Result<String> {
    Ok(syntax::textfile::decode(read(path)?)?)
}

/// Reads the value of a key from standard input.
pub fn read_value() -> io::Result<Vec<u8>> {
    read_stream(io::stdin().lock(), VALUE_BYTES_MAX)
}

/// Reads a file, a pipe or a device with [`read_stream`].
pub fn read_at_most(path: impl AsRef<Path>, bytes_max: u64) -> io::Result<Vec<u8>> {
    read_stream(File::open(path)?, bytes_max)
}

/// Standard input for a command that reads it line by line, within the limit of a value.
pub fn lines() -> impl BufRead {
    BufReader::new(Limited::new(io::stdin(), VALUE_BYTES_MAX))
}

/// Fails with [`io::ErrorKind::FileTooLarge`] beyond `bytes_max`, which is a whole number of KiB.
pub fn read_stream(stream: impl Read, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    Limited::new(stream, bytes_max).read_to_end(&mut bytes)?;
    Ok(bytes)
}

struct Limited<R> {
    stream: io::Take<R>,
    bytes_max: u64,
}

impl<R: Read> Limited<R> {
    fn new(stream: R, bytes_max: u64) -> Self {
        let stream = stream.take(bytes_max + 1);
        Self { stream, bytes_max }
    }
}

impl<R: Read> Read for Limited<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.stream.read(buffer)?;
        if self.stream.limit() > 0 {
            return Ok(count);
        }
        let limit = match self.bytes_max >> 20 {
            0 => format!("{} KiB", self.bytes_max >> 10),
            mebibytes => format!("{mebibytes} MiB"),
        };
        Err(io::Error::new(
            io::ErrorKind::FileTooLarge,
            format!("is larger than the limit of {limit}"),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn input_is_read_whole_or_refused() {
        assert_eq!(read_stream(&[7; 1024][..], 1024).unwrap(), [7; 1024]);
        let error = read_stream(&[7; 1025][..], 1024).unwrap_err();
        assert_eq!(error.to_string(), "is larger than the limit of 1 KiB");
    }

    #[test]
    fn a_file_that_never_ends_is_refused() {
        let error = read_text("/dev/zero").unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::FileTooLarge);
        assert_eq!(error.to_string(), "is larger than the limit of 16 MiB");
    }
}
