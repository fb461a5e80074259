//! Key ranges as the wire expresses them: a key and an exclusive range end.
//! A range end of one zero byte means "unbounded".

use bytes::Bytes;

pub const UNBOUNDED: &[u8] = b"\0";

/// Returns the range end for `prefix`: increments the last byte below 0xff and drops the bytes after it.
#[must_use]
pub fn prefix_end(prefix: &[u8]) -> Bytes {
    let Some(at) = prefix.iter().rposition(|byte| *byte < u8::MAX) else {
        return Bytes::from_static(UNBOUNDED);
    };
    let mut end = prefix[..=at].to_vec();
    end[at] += 1;
    end.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_before_its_successor() {
        for (prefix, end) in [
            (&b"a"[..], &b"b"[..]),
            (b"a\xff", b"b"),
            (b"\xff\xff", b"\0"),
        ] {
            assert_eq!(prefix_end(prefix), end);
        }
    }
}
