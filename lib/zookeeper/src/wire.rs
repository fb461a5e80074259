//! [pure] ZooKeeper's wire encoding (jute):
//! big-endian integers, and length-prefixed strings and lists.

use crate::Error;

/// Request opcodes.
pub(crate) mod op {
    pub(crate) const CREATE: i32 = 1;
    pub(crate) const DELETE: i32 = 2;
    pub(crate) const EXISTS: i32 = 3;
    pub(crate) const GET_DATA: i32 = 4;
    pub(crate) const SET_DATA: i32 = 5;
    pub(crate) const GET_CHILDREN: i32 = 8;
    pub(crate) const PING: i32 = 11;
    pub(crate) const CHECK: i32 = 13;
    pub(crate) const MULTI: i32 = 14;
    pub(crate) const AUTH: i32 = 100;
    pub(crate) const ADD_WATCH: i32 = 106;
    pub(crate) const CLOSE: i32 = -11;
}

/// A node's metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stat {
    /// The zxid of the last change to the value.
    pub mzxid: i64,
    /// How often its value was written.
    pub version: i32,
    /// The owning session; 0 for a persistent node.
    pub ephemeral_owner: i64,
    pub num_children: i32,
}

/// The ACL of a new node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acl {
    /// All clients have all permissions.
    Open,
    /// All clients may read; only the creator may write.
    WorldReadable,
    /// Only the creator may read or write.
    CreatorOnly,
}

/// Encodes a request.
#[derive(Debug, Default)]
pub(crate) struct Writer(pub(crate) Vec<u8>);

impl Writer {
    pub(crate) fn int(mut self, number: i32) -> Self {
        self.0.extend_from_slice(&number.to_be_bytes());
        self
    }

    pub(crate) fn long(mut self, number: i64) -> Self {
        self.0.extend_from_slice(&number.to_be_bytes());
        self
    }

    pub(crate) fn bool(mut self, value: bool) -> Self {
        self.0.push(value.into());
        self
    }

    /// Appends a length-prefixed string or buffer.
    pub(crate) fn bytes(self, bytes: &[u8]) -> Self {
        // Saturating is harmless: servers reject values above 1 MiB anyway.
        let mut written = self.int(i32::try_from(bytes.len()).unwrap_or(i32::MAX));
        written.0.extend_from_slice(bytes);
        written
    }

    pub(crate) fn acl(self, acl: Acl) -> Self {
        const READ: i32 = 1;
        const ALL: i32 = 31;
        let entry = |written: Self, permissions: i32, scheme: &str, id: &str| {
            let written = written.int(permissions).bytes(scheme.as_bytes());
            written.bytes(id.as_bytes())
        };
        match acl {
            Acl::Open => entry(self.int(1), ALL, "world", "anyone"),
            Acl::CreatorOnly => entry(self.int(1), ALL, "auth", ""),
            Acl::WorldReadable => {
                let written = entry(self.int(2), READ, "world", "anyone");
                entry(written, ALL, "auth", "")
            }
        }
    }

    /// Prepends the length for sending.
    pub(crate) fn frame(self) -> Vec<u8> {
        Self::default().bytes(&self.0).0
    }
}

/// Decodes a response.
#[derive(Debug)]
pub(crate) struct Reader<'b>(pub(crate) &'b [u8]);

impl<'b> Reader<'b> {
    fn take(&mut self, count: usize) -> Result<&'b [u8], Error> {
        let (taken, rest) = self.0.split_at_checked(count).ok_or(Error::Malformed)?;
        self.0 = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Error> {
        self.take(N)?.try_into().map_err(|_| Error::Malformed)
    }

    pub(crate) fn int(&mut self) -> Result<i32, Error> {
        self.array().map(i32::from_be_bytes)
    }

    pub(crate) fn long(&mut self) -> Result<i64, Error> {
        self.array().map(i64::from_be_bytes)
    }

    pub(crate) fn bool(&mut self) -> Result<bool, Error> {
        self.array().map(|[byte]| byte != 0)
    }

    /// Reads a length-prefixed string or buffer. Length -1 means null and reads as empty.
    pub(crate) fn bytes(&mut self) -> Result<&'b [u8], Error> {
        match self.int()? {
            -1 => Ok(&[]),
            count => self.take(usize::try_from(count).map_err(|_| Error::Malformed)?),
        }
    }

    pub(crate) fn text(&mut self) -> Result<String, Error> {
        let bytes = self.bytes()?.to_vec();
        String::from_utf8(bytes).map_err(|_| Error::Malformed)
    }

    pub(crate) fn strings(&mut self) -> Result<Vec<String>, Error> {
        let count = self.int()?;
        (0..count.max(0)).map(|_| self.text()).collect()
    }

    pub(crate) fn stat(&mut self) -> Result<Stat, Error> {
        let _czxid = self.long()?;
        let mzxid = self.long()?;
        let (_ctime, _mtime) = (self.long()?, self.long()?);
        let version = self.int()?;
        let (_cversion, _aversion) = (self.int()?, self.int()?);
        let ephemeral_owner = self.long()?;
        let _data_length = self.int()?;
        let num_children = self.int()?;
        let _pzxid = self.long()?;
        Ok(Stat {
            mzxid,
            version,
            ephemeral_owner,
            num_children,
        })
    }
}

/// The body of the first frame in `received`; `None` while it is incomplete.
pub(crate) fn frame(received: &[u8]) -> Result<Option<&[u8]>, Error> {
    /// 64 MiB: far more than any list of nodes. A longer frame means that the peer is not ZooKeeper.
    const FRAME_BYTES_MAX: usize = 64 * 1024 * 1024;
    let Some((length, rest)) = received.split_first_chunk::<4>() else {
        return Ok(None);
    };
    let length = usize::try_from(i32::from_be_bytes(*length)).map_err(|_| Error::Malformed)?;
    if length > FRAME_BYTES_MAX {
        return Err(Error::Malformed);
    }
    Ok(rest.get(..length))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_values_round_trip() {
        let written = Writer::default()
            .int(-7)
            .long(1 << 40)
            .bool(true)
            .bytes("né".as_bytes());
        let framed = written.frame();
        for cut in 0..framed.len() {
            assert_eq!(frame(&framed[..cut]), Ok(None), "{cut}");
        }
        let body = frame(&framed).unwrap().unwrap();
        let mut reader = Reader(body);
        assert_eq!(reader.int(), Ok(-7));
        assert_eq!(reader.long(), Ok(1 << 40));
        assert_eq!(reader.bool(), Ok(true));
        assert_eq!(reader.text().as_deref(), Ok("né"));
        assert_eq!(reader.int(), Err(Error::Malformed));
    }

    #[test]
    fn malformed_bytes_are_refused() {
        assert_eq!(frame(b"HTTP/1.1 400"), Err(Error::Malformed));
        assert_eq!(frame(&[0xff; 8]), Err(Error::Malformed));
        let mut long = Reader(&[0x7f, 0xff, 0xff, 0xff, 1]);
        assert_eq!(long.bytes(), Err(Error::Malformed));
        assert_eq!(Reader(&[0xff; 4]).bytes(), Ok(&[][..]));
        assert_eq!(
            Reader(&[0, 0, 0, 1, 0, 0, 0, 1, 0xff]).strings(),
            Err(Error::Malformed)
        );
    }
}
