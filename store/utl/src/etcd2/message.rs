//! The protobuf messages in etcd's files, reduced to the fields that the migration needs.
//! Comments name the corresponding Go types.

use bytes::Bytes;
use prost::Message as _;

/// `walpb.Record`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Record {
    #[prost(int64, tag = "1")]
    pub(super) kind: i64,
    /// CRC-32C of the data of all records up to this one.
    #[prost(uint32, tag = "2")]
    pub(super) crc: u32,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) data: Bytes,
}

/// `walpb.Snapshot`: marks the log position of a snapshot.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct LogSnapshot {
    #[prost(uint64, tag = "1")]
    pub(super) index: u64,
    #[prost(uint64, tag = "2")]
    pub(super) term: u64,
}

/// `raftpb.Entry`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RaftEntry {
    #[prost(int32, tag = "1")]
    pub(super) kind: i32,
    #[prost(uint64, tag = "3")]
    pub(super) index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) data: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum EntryKind {
    /// A request.
    Normal,
    /// A membership change.
    ConfChange,
    /// Not written by the supported etcd releases.
    Other,
}

impl RaftEntry {
    pub(super) const fn kind(&self) -> EntryKind {
        match self.kind {
            0 => EntryKind::Normal,
            1 => EntryKind::ConfChange,
            _ => EntryKind::Other,
        }
    }
}

/// `snappb.Snapshot`: a `raftpb.Snapshot` with its CRC-32C.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct SnapshotFile {
    #[prost(uint32, tag = "1")]
    pub(super) crc: u32,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) data: Bytes,
}

/// `raftpb.Snapshot`.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Snapshot {
    /// The tree of keys.
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) data: Bytes,
    #[prost(message, optional, tag = "2")]
    pub(super) metadata: Option<SnapshotMetadata>,
}

/// `raftpb.SnapshotMetadata`.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub(super) struct SnapshotMetadata {
    #[prost(uint64, tag = "2")]
    pub(super) index: u64,
    #[prost(uint64, tag = "3")]
    pub(super) term: u64,
}

/// `etcdserverpb.Request`: a v2 request. Strings are read as bytes, because Go does not require UTF-8.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Request {
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) method: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) path: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) value: Bytes,
    #[prost(bool, tag = "5")]
    pub(super) dir: bool,
    #[prost(bytes = "bytes", tag = "6")]
    pub(super) prev_value: Bytes,
    #[prost(uint64, tag = "7")]
    pub(super) prev_index: u64,
    #[prost(bool, optional, tag = "8")]
    pub(super) prev_exist: Option<bool>,
    /// Nanoseconds since 1970; 0 = never.
    #[prost(int64, tag = "9")]
    pub(super) expiration: i64,
    #[prost(bool, tag = "10")]
    pub(super) wait: bool,
    #[prost(bool, tag = "12")]
    pub(super) recursive: bool,
    /// For SYNC: keys that expire up to this time are deleted.
    #[prost(int64, tag = "15")]
    pub(super) time: i64,
    #[prost(bool, optional, tag = "17")]
    pub(super) refresh: Option<bool>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    Put,
    Post,
    Delete,
    /// A quorum read, which changes nothing.
    Get,
    /// Deletes expired keys.
    Sync,
}

impl Request {
    pub(super) fn method(&self) -> Option<Method> {
        Some(match &self.method[..] {
            b"PUT" => Method::Put,
            b"POST" => Method::Post,
            b"DELETE" => Method::Delete,
            b"QGET" => Method::Get,
            b"SYNC" => Method::Sync,
            _ => return None,
        })
    }
}

/// The v2 part of `etcdserverpb.InternalRaftRequest`.
#[derive(Clone, PartialEq, prost::Message)]
struct Internal {
    #[prost(message, optional, tag = "2")]
    v2: Option<Request>,
}

/// The payload of a normal entry.
pub(super) enum Proposal {
    /// The empty entry that starts a leader's term.
    None,
    /// A v2 request.
    Request(Box<Request>),
    /// A v3 request.
    V3,
}

impl Proposal {
    /// Like etcd, tries `InternalRaftRequest` first and falls back to `Request`. This is unambiguous, because field 2
    /// of a `Request` is a method name, which does not decode as a message.
    pub(super) fn decode(data: &Bytes) -> Option<Self> {
        if data.is_empty() {
            return Some(Self::None);
        }
        match Internal::decode(data.clone()) {
            Ok(Internal { v2: Some(request) }) => Some(Self::Request(Box::new(request))),
            Ok(_) => Some(Self::V3),
            Err(_) => {
                let request = Request::decode(data.clone()).ok()?;
                Some(Self::Request(Box::new(request)))
            }
        }
    }
}

/// `raftpb.ConfChange`.
#[derive(Clone, PartialEq, prost::Message)]
struct RawConfChange {
    #[prost(int32, tag = "2")]
    kind: i32,
    #[prost(uint64, tag = "3")]
    member: u64,
    #[prost(bytes = "bytes", tag = "4")]
    context: Bytes,
}

pub(super) struct ConfChange {
    raw: RawConfChange,
    pub(super) member: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConfChangeKind {
    Add,
    Remove,
    Update,
    Other,
}

impl ConfChange {
    pub(super) fn decode(data: &Bytes) -> Option<Self> {
        let raw = RawConfChange::decode(data.clone()).ok()?;
        let member = raw.member;
        Some(Self { raw, member })
    }

    pub(super) const fn kind(&self) -> ConfChangeKind {
        match self.raw.kind {
            0 | 3 => ConfChangeKind::Add,
            1 => ConfChangeKind::Remove,
            2 => ConfChangeKind::Update,
            _ => ConfChangeKind::Other,
        }
    }

    /// Whether the change promotes a learner.
    pub(super) fn promotes(&self) -> bool {
        let context = serde_json::from_slice::<serde_json::Value>(&self.raw.context);
        context.is_ok_and(|context| context["isPromote"] == true)
    }
}
