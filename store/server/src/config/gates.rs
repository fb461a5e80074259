//! Parses etcd's `--feature-gates`.
//! Three gates override flags. `AllAlpha=true` turns on those that are not named. The other known ones are accepted and ignored.

use super::error::ConfigError;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Gates {
    /// See `--initial-corrupt-check`.
    pub(super) initial_corrupt_check: Option<bool>,
    /// See `--compact-hash-check-enabled`.
    pub(super) compact_hash_check: Option<bool>,
    /// See `--set-member-localaddr`.
    pub(super) member_local_address: Option<bool>,
}

/// Gates whose feature is always on or has no visible effect in this store.
const NO_EFFECT: [&str; 7] = [
    "AllBeta",
    "LeaseCheckpoint",
    "LeaseCheckpointPersist",
    "StopGRPCServiceOnDefrag",
    "TxnModeWriteWithSharedBuffer",
    "FastLeaseKeepAlive",
    "PriorityRequest",
];

/// All gate names, for the error hint.
const KNOWN: &str = "InitialCorruptCheck, CompactHashCheck, LeaseCheckpoint, LeaseCheckpointPersist, \
                     StopGRPCServiceOnDefrag, TxnModeWriteWithSharedBuffer, FastLeaseKeepAlive, \
                     PriorityRequest, SetMemberLocalAddr, AllAlpha, AllBeta, each as name=true or name=false";

impl Gates {
    /// Parses `name=true,name=false,…`.
    pub(super) fn parse(gates: &str) -> Result<Self, ConfigError> {
        let mut parsed = Self::default();
        let mut all_alpha = false;
        for gate in gates.split(',').map(str::trim).filter(|it| !it.is_empty()) {
            let unknown = || ConfigError::InvalidValue {
                flag: "feature-gates",
                value: gate.to_owned(),
                expected: KNOWN,
            };
            let (name, on) = gate.split_once('=').ok_or_else(unknown)?;
            let on =
                syntax::flags::boolean(&on.trim().to_ascii_lowercase()).map_err(|_| unknown())?;
            match name.trim() {
                "AllAlpha" => all_alpha = on,
                "InitialCorruptCheck" => parsed.initial_corrupt_check = Some(on),
                "CompactHashCheck" => parsed.compact_hash_check = Some(on),
                "SetMemberLocalAddr" => parsed.member_local_address = Some(on),
                name if NO_EFFECT.contains(&name) => {}
                _ => return Err(unknown()),
            }
        }
        if all_alpha {
            parsed.initial_corrupt_check.get_or_insert(true);
            parsed.compact_hash_check.get_or_insert(true);
            parsed.member_local_address.get_or_insert(true);
        }
        Ok(parsed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gates_are_switches_with_names() {
        let gates = |initial_corrupt_check, compact_hash_check, member_local_address| {
            Ok(Gates {
                initial_corrupt_check,
                compact_hash_check,
                member_local_address,
            })
        };
        for (text, expected) in [
            ("", gates(None, None, None)),
            ("InitialCorruptCheck=true", gates(Some(true), None, None)),
            (
                "CompactHashCheck=FALSE, InitialCorruptCheck=true,LeaseCheckpoint=true",
                gates(Some(true), Some(false), None),
            ),
            ("AllBeta=true,AllAlpha=false", gates(None, None, None)),
            (
                "CompactHashCheck = 0,AllAlpha=T",
                gates(Some(true), Some(false), Some(true)),
            ),
            ("SetMemberLocalAddr=true", gates(None, None, Some(true))),
        ] {
            assert_eq!(Gates::parse(text), expected, "{text}");
        }
        for text in [
            "InitialCorruptCheck",
            "InitialCorruptCheck=1x",
            "NoSuchGate=true",
        ] {
            let error = Gates::parse(text).unwrap_err().to_string();
            assert!(error.contains("feature-gates"), "{error}");
        }
    }
}
