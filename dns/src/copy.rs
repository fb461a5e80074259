//! [pure] The saved copy of the registry: its file format, and whether a starting server may answer from it.
//! `copy_file.rs` reads and writes the file.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::unconfirmed::Boots;
use serde::{Deserialize, Serialize};

/// Starts the first line, which ends with the CRC-32C of the rest.
const MAGIC: &str = "muster dns 1 ";

/// The registry that a copy was taken from, and the run of the host that took it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(crate) endpoints: Vec<String>,
    pub(crate) prefix: String,
    #[serde(flatten)]
    pub(crate) boots: Boots,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedCopy {
    pub(crate) origin: Origin,
    pub(crate) revision: i64,
    pub(crate) keys: BTreeMap<String, String>,
}

/// Why a copy is ignored.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Unusable {
    #[error("it is damaged")]
    Damaged,
    #[error("it is a copy of {prefix} at {endpoints}")]
    OtherRegistry { prefix: String, endpoints: String },
    #[error("it is {} s old, which exceeds --stale-max", .0.as_secs())]
    TooOld(Duration),
}

impl SavedCopy {
    pub(crate) fn encode(&self) -> Vec<u8> {
        // Serializing strings and numbers cannot fail.
        let body = serde_json::to_vec(self).unwrap_or_default();
        [first_line(&body).as_bytes(), b"\n", &body].concat()
    }

    /// Reads a copy that was current `age` ago. One common endpoint identifies the store, because members get replaced.
    pub(crate) fn decode(
        bytes: &[u8],
        origin: &Origin,
        age: Duration,
        stale_max: Option<Duration>,
    ) -> Result<Self, Unusable> {
        let end = bytes.iter().position(|byte| *byte == b'\n');
        let end = end.ok_or(Unusable::Damaged)?;
        let body = &bytes[end + 1..];
        if bytes[..end] != *first_line(body).as_bytes() {
            return Err(Unusable::Damaged);
        }
        let copy: Self = serde_json::from_slice(body).map_err(|_| Unusable::Damaged)?;
        let mut endpoints = copy.origin.endpoints.iter();
        if copy.origin.prefix != origin.prefix
            || !endpoints.any(|one| origin.endpoints.contains(one))
        {
            return Err(Unusable::OtherRegistry {
                endpoints: copy.origin.endpoints.join(","),
                prefix: copy.origin.prefix,
            });
        }
        match stale_max {
            Some(max) if age > max => Err(Unusable::TooOld(age)),
            _ => Ok(copy),
        }
    }
}

fn first_line(body: &[u8]) -> String {
    format!("{MAGIC}{:08x}", crc32c::crc32c(body))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn origin(endpoints: &str, prefix: &str) -> Origin {
        Origin {
            endpoints: endpoints.split(',').map(str::to_owned).collect(),
            prefix: prefix.to_owned(),
            boots: Boots::default(),
        }
    }

    fn copy(value: &str) -> SavedCopy {
        SavedCopy {
            origin: origin("a,b", "/services"),
            revision: 7,
            keys: [("/services/shop/1".to_owned(), value.to_owned())].into(),
        }
    }

    #[test]
    fn every_cut_and_every_changed_byte_is_damage() {
        let copy = copy("10.0.0.1:80");
        let bytes = copy.encode();
        let decode = |bytes: &[u8]| SavedCopy::decode(bytes, &copy.origin, Duration::ZERO, None);
        assert_eq!(decode(&bytes).as_ref(), Ok(&copy));
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert_eq!(decode(&changed), Err(Unusable::Damaged), "{at}");
            assert_eq!(decode(&bytes[..at]), Err(Unusable::Damaged), "{at}");
        }
    }

    #[test]
    fn only_a_recent_copy_of_the_same_registry_is_used() {
        let bytes = copy("").encode();
        for (endpoints, prefix, age, is_used) in [
            ("b,c", "/services", 60, true),
            ("a,b", "/services", 61, false),
            ("c", "/services", 0, false),
            ("a,b", "/other", 0, false),
        ] {
            let [age, max] = [age, 60].map(Duration::from_secs);
            let found = SavedCopy::decode(&bytes, &origin(endpoints, prefix), age, Some(max));
            assert_eq!(found.is_ok(), is_used, "{found:?}");
        }
    }
}
