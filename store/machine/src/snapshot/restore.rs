//! Builds a state machine from a snapshot that arrives in chunks of any size.
//! The format is described in `snapshot.rs`.

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;

use super::state::{self, SnapshotState};
use super::{END_BYTES, FRAME_HEAD_BYTES, MAGIC, PREAMBLE_BYTES, VERSION, VERSION_MIN, kind};
use crate::alarm::AlarmKind;
use crate::checksum::RunningChecksum;
use crate::mvcc::Record;
use crate::revision::Revision;
use crate::{Limits, Machine};

/// Accepted in place of any checksum in fuzzing builds only, because a fuzzer cannot guess a CRC.
const FUZZED: u32 = u32::MAX;

/// Why a snapshot cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestoreError {
    /// The magic bytes are missing.
    NotASnapshot,
    /// The format version is not supported.
    Version { found: u8 },
    /// A frame is malformed.
    Damaged {
        /// Byte offset of the frame.
        offset: u64,
        expected: &'static str,
    },
    /// All frames are well formed, but the checksum does not match.
    Checksum { stored: u32, computed: u32 },
    /// The input ends before the end frame.
    Truncated {
        /// Bytes received.
        length: u64,
    },
}

impl RestoreError {
    /// Returns advice for the operator.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        Some(match self {
            Self::NotASnapshot => {
                "use a file written by `snapshot save`, or a snapshot from a muster data folder"
                    .to_owned()
            }
            Self::Version { found } => {
                format!("use a release that supports snapshot version {found}")
            }
            Self::Damaged { .. } | Self::Checksum { .. } => {
                "use another copy of the snapshot, or a snapshot from another member".to_owned()
            }
            Self::Truncated { .. } => {
                "copy the snapshot again: saving or copying it was interrupted".to_owned()
            }
        })
    }
}

impl fmt::Display for RestoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("restore snapshot: ")?;
        match self {
            Self::NotASnapshot => f.write_str("not a snapshot: unrecognized file header"),
            Self::Version { found } => {
                write!(
                    f,
                    "unsupported version {found}, expected {VERSION_MIN} to {VERSION}"
                )
            }
            Self::Damaged { offset, expected } => {
                write!(f, "expected {expected} in the frame at byte {offset}")
            }
            Self::Checksum { stored, computed } => {
                write!(
                    f,
                    "checksum mismatch: stored {stored:08x}, computed {computed:08x}"
                )
            }
            Self::Truncated { length } => write!(f, "truncated after {length} bytes"),
        }
    }
}

impl std::error::Error for RestoreError {}

/// An incremental snapshot decoder.
pub struct Restore {
    limits: Limits,
    /// The received bytes of the incomplete frame.
    pending: Vec<u8>,
    /// The length that `pending` must reach before parsing resumes.
    needed: usize,
    /// Bytes before `pending`.
    offset: u64,
    /// CRC-32C of the bytes before `pending`.
    checksum: u32,
    opened: bool,
    building: Option<PartialMachine>,
    ended: bool,
    /// The first error, returned again by all later calls.
    failed: Option<RestoreError>,
}

/// A partly restored state machine.
pub(super) struct PartialMachine {
    machine: Machine,
    /// The snapshot's revision. No record may be newer.
    revision: Revision,
    /// Revision of the last record.
    last: i64,
    /// A checksum or records frame has been read, so no checksum frame may follow.
    body_started: bool,
}

impl Restore {
    /// `limits` apply unless the snapshot stores its own.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            pending: Vec::new(),
            needed: 0,
            offset: 0,
            checksum: 0,
            opened: false,
            building: None,
            ended: false,
            failed: None,
        }
    }

    /// Consumes the next bytes, which may be split anywhere. Fails as soon as the snapshot is known to be invalid.
    pub fn feed(&mut self, bytes: &[u8]) -> Result<(), RestoreError> {
        if let Some(error) = &self.failed {
            return Err(error.clone());
        }
        self.pending.extend_from_slice(bytes);
        if self.pending.len() < self.needed {
            return Ok(());
        }
        let result = self.take_frames();
        if let Err(error) = &result {
            self.failed = Some(error.clone());
        }
        result
    }

    /// Returns the state machine. Fails if the end frame is missing or [`Restore::feed`] has failed.
    pub fn finish(self) -> Result<Machine, RestoreError> {
        if let Some(error) = self.failed {
            return Err(error);
        }
        let length = self.offset + self.pending.len() as u64;
        match self.building {
            Some(building) if self.ended => Ok(building.machine),
            _ => Err(RestoreError::Truncated { length }),
        }
    }

    /// Processes all complete frames in `pending`.
    fn take_frames(&mut self) -> Result<(), RestoreError> {
        // Slice one buffer, so that a chunk with many frames is not copied repeatedly.
        let mut bytes = Bytes::from(std::mem::take(&mut self.pending));
        if !self.opened && !self.open(&mut bytes)? {
            self.pending = bytes.to_vec();
            return Ok(());
        }
        self.needed = 0;
        while bytes.len() >= FRAME_HEAD_BYTES && !self.ended {
            let len = u32::from_le_bytes([bytes[1], bytes[2], bytes[3], bytes[4]]) as usize;
            if bytes.len() - FRAME_HEAD_BYTES < len {
                self.needed = FRAME_HEAD_BYTES + len;
                break;
            }
            let kind = bytes[0];
            let frame = bytes.split_to(FRAME_HEAD_BYTES + len);
            self.frame(kind, frame.slice(FRAME_HEAD_BYTES..))?;
            self.checksum = crc32c::crc32c_append(self.checksum, &frame);
            self.offset += frame.len() as u64;
        }
        if self.ended && !bytes.is_empty() {
            return Err(self.damaged("no data after the end marker"));
        }
        self.pending = bytes.to_vec();
        Ok(())
    }

    /// Checks magic and version; false while they have not arrived.
    fn open(&mut self, bytes: &mut Bytes) -> Result<bool, RestoreError> {
        let seen = bytes.len().min(MAGIC.len());
        if bytes[..seen] != MAGIC[..seen] {
            return Err(RestoreError::NotASnapshot);
        }
        if bytes.len() < PREAMBLE_BYTES {
            return Ok(false);
        }
        let preamble = bytes.split_to(PREAMBLE_BYTES);
        let found = preamble[MAGIC.len()];
        if !(VERSION_MIN..=VERSION).contains(&found) {
            return Err(RestoreError::Version { found });
        }
        self.checksum = crc32c::crc32c(&preamble);
        self.offset = PREAMBLE_BYTES as u64;
        self.opened = true;
        Ok(true)
    }

    fn frame(&mut self, kind: u8, content: Bytes) -> Result<(), RestoreError> {
        match (kind, &mut self.building) {
            (kind::STATE, None) => match state::decode(content) {
                Some(state) => self.building = Some(PartialMachine::new(self.limits, state)),
                None => return Err(self.damaged("valid revisions, leases, alarms and members")),
            },
            (kind::RUNNING_CHECKSUM, Some(building)) if !building.body_started => {
                match RunningChecksum::decode(content) {
                    Some(running_checksum)
                        if running_checksum.point().revision == building.revision =>
                    {
                        building.machine.running_checksum = running_checksum;
                        building.body_started = true;
                    }
                    _ => return Err(self.damaged("a running checksum for the snapshot's revision")),
                }
            }
            (kind::RECORDS, Some(building)) => {
                building.body_started = true;
                if let Err(expected) = building.records(&content) {
                    return Err(self.damaged(expected));
                }
            }
            (kind::END, Some(_)) => self.end(&content)?,
            (_, None) => return Err(self.damaged("the state frame first")),
            (_, Some(_)) => return Err(self.damaged("a records frame or the end frame")),
        }
        Ok(())
    }

    fn end(&mut self, content: &[u8]) -> Result<(), RestoreError> {
        let Ok(stored) = <[u8; END_BYTES]>::try_from(content) else {
            return Err(self.damaged("a checksum"));
        };
        let stored = u32::from_le_bytes(stored);
        if stored != self.checksum && !(cfg!(fuzzing) && stored == FUZZED) {
            return Err(RestoreError::Checksum {
                stored,
                computed: self.checksum,
            });
        }
        if let Some(building) = &mut self.building
            && let Err(expected) = building.finish()
        {
            return Err(self.damaged(expected));
        }
        self.ended = true;
        Ok(())
    }

    fn damaged(&self, expected: &'static str) -> RestoreError {
        RestoreError::Damaged {
            offset: self.offset,
            expected,
        }
    }
}

impl PartialMachine {
    pub(super) fn new(limits: Limits, state: SnapshotState) -> Self {
        let mut machine = Machine::new(limits);
        if let Some(quota_bytes) = state.quota_bytes {
            machine.quota_bytes = quota_bytes;
        }
        machine.applied = state.applied;
        machine.leases.restore(state.lease_term, state.leases);
        for alarm in state.alarms {
            if alarm.kind == AlarmKind::NoSpace && state.full.contains(&alarm.member) {
                machine.alarms.raise_full(alarm.member);
            } else {
                machine.alarms.raise(alarm);
            }
        }
        machine.members.restore(state.members, state.removed);
        machine.auth = Arc::new(state.auth);
        machine.keyspace.restore_begin(state.compacted);
        machine.running_checksum = RunningChecksum::new(state.revision);
        Self {
            machine,
            revision: state.revision,
            last: 0,
            body_started: false,
        }
    }

    /// Adds a frame of records. The error describes what was expected.
    fn records(&mut self, content: &Bytes) -> Result<(), &'static str> {
        let mut at = 0;
        while at < content.len() {
            self.record(Record::unpack(content, &mut at).ok_or("a whole record")?)?;
        }
        Ok(())
    }

    /// Adds one record. The error describes what was expected.
    pub(super) fn record(&mut self, record: Record) -> Result<(), &'static str> {
        if record.modified < self.last || record.modified > self.revision.0 {
            return Err("records in the order of their revisions");
        }
        self.last = record.modified;
        let (key, lease) = (record.key.clone(), record.lease);
        let lease_before = self.machine.keyspace.restore(record);
        self.machine.leases.attach(&key, lease_before, lease);
        Ok(())
    }

    pub(super) fn machine(self) -> Machine {
        self.machine
    }

    pub(super) fn finish(&mut self) -> Result<(), &'static str> {
        self.machine.keyspace.restore_end(self.revision);
        if self.machine.leases.all_attached_exist() {
            Ok(())
        } else {
            Err("a lease record for every leased key")
        }
    }
}
