//! The peer handshake: request on the left, reply on the right. After a successful handshake, the dialing member sends
//! frames.
//!
//! ```text
//! 8 bytes  MAGIC                      8 bytes  MAGIC
//! 2 bytes  protocol version           2 bytes  newest protocol version of the one that answers
//! 8 bytes  cluster                    1 byte   verdict
//! 8 bytes  member that dials          8 bytes  its cluster
//! 8 bytes  member it wants            8 bytes  its member
//! 4 bytes  CRC-32C of all before      4 bytes  CRC-32C of all before
//! ```
//! A hello with all ids zero requests the member list, see `inquiry.rs`.
//!
//! Numbers are big endian. Magic and version must keep their offsets in all future versions.

use store_wal::Identity;
use thiserror::Error;

/// The first bytes of a peer stream.
const MAGIC: [u8; 8] = *b"\0mstpeer";

/// Protocol version, covering the handshake, the frames and the messages.
pub(super) const VERSION: u16 = 1;

pub(super) const HELLO_BYTES: usize = 38;
pub(super) const REPLY_BYTES: usize = 31;

/// The handshake request of the dialing member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Hello {
    pub(super) version: u16,
    /// The dialing member and its cluster.
    pub(super) from: Identity,
    /// The member that the dialer expects to reach.
    pub(super) to: u64,
}

/// The handshake reply of the accepting member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct HelloReply {
    pub(super) version: u16,
    pub(super) status: HelloStatus,
    pub(super) responder: Identity,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HelloStatus {
    Accepted,
    Version,
    Cluster,
    Member,
    /// The dialing member has been removed from the cluster.
    Removed,
    /// The list of members follows.
    MemberList,
}

/// Why a handshake failed. Both sides log it.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub(crate) enum HandshakeError {
    #[error("the peer uses protocol version {theirs}, but this member uses version {VERSION}")]
    Version { theirs: u16 },
    #[error(
        "the peer belongs to cluster {theirs:016x}, but this member belongs to cluster {ours:016x}"
    )]
    Cluster { theirs: u64, ours: u64 },
    #[error("the peer expected member {expected:016x}, but this is member {ours:016x}")]
    WrongRecipient { expected: u64, ours: u64 },
    #[error("expected member {expected:016x}, but reached member {found:016x}")]
    WrongResponder { found: u64, expected: u64 },
    #[error("the peer has the same id as this member, {0:016x}")]
    SelfConnection(u64),
    #[error("member {0:016x} has been removed from the cluster")]
    Removed(u64),
    #[error("the remote side does not speak the peer protocol")]
    Unknown,
    #[error("the peer expects TLS")]
    SpeaksTls,
}

impl HandshakeError {
    pub(crate) const fn hint(self) -> &'static str {
        match self {
            Self::Version { .. } => "upgrade all members to the same release, one at a time",
            Self::Cluster { .. } => {
                "all members need the same --initial-cluster and --initial-cluster-token at their first start; \
                 after that, the cluster id is fixed in the data folder"
            }
            Self::WrongRecipient { .. } | Self::WrongResponder { .. } => {
                "check that each URL in --initial-cluster points to the member it names, and that each member \
                 uses its own data folder"
            }
            Self::SelfConnection(_) => {
                "two members use copies of the same data folder: give each its own"
            }
            Self::Removed(_) => {
                "the removed member exits automatically; to rejoin, add it as a new member and start it with \
                 an empty data folder and --initial-cluster-state=existing"
            }
            Self::SpeaksTls => {
                "the peer's URL must begin with https://, in --initial-cluster and in the member list"
            }
            Self::Unknown => {
                "the URLs in --initial-cluster must match each member's --listen-peer-urls"
            }
        }
    }
}

impl Hello {
    /// Requests the member list.
    pub(super) const INQUIRY: Self = Self {
        version: VERSION,
        from: Identity {
            cluster: 0,
            member: 0,
        },
        to: 0,
    };

    pub(super) fn encode(&self) -> [u8; HELLO_BYTES] {
        let mut out = [0; HELLO_BYTES];
        out[..8].copy_from_slice(&MAGIC);
        out[8..10].copy_from_slice(&self.version.to_be_bytes());
        out[10..18].copy_from_slice(&self.from.cluster.to_be_bytes());
        out[18..26].copy_from_slice(&self.from.member.to_be_bytes());
        out[26..34].copy_from_slice(&self.to.to_be_bytes());
        write_checksum(&mut out);
        out
    }

    /// Checks the version first, because other versions may lay out the remaining fields differently.
    pub(super) fn decode(bytes: &[u8; HELLO_BYTES]) -> Result<Self, HandshakeError> {
        let version = version(bytes)?;
        if version != VERSION {
            return Err(HandshakeError::Version { theirs: version });
        }
        verify_checksum(bytes)?;
        Ok(Self {
            version,
            from: Identity {
                cluster: number(&bytes[10..]),
                member: number(&bytes[18..]),
            },
            to: number(&bytes[26..]),
        })
    }

    /// Checks whether the member `own` accepts this hello.
    pub(super) const fn check(&self, own: Identity) -> Result<(), HandshakeError> {
        if self.from.cluster != own.cluster {
            return Err(HandshakeError::Cluster {
                theirs: self.from.cluster,
                ours: own.cluster,
            });
        }
        if self.to != own.member {
            return Err(HandshakeError::WrongRecipient {
                expected: self.to,
                ours: own.member,
            });
        }
        if self.from.member == own.member {
            return Err(HandshakeError::SelfConnection(own.member));
        }
        Ok(())
    }
}

impl HelloReply {
    /// Builds the reply for the result of [`Hello::check`].
    pub(super) const fn from_check(checked: Result<(), HandshakeError>, own: Identity) -> Self {
        let status = match checked {
            Ok(()) => HelloStatus::Accepted,
            Err(HandshakeError::Version { .. }) => HelloStatus::Version,
            Err(HandshakeError::Cluster { .. }) => HelloStatus::Cluster,
            Err(HandshakeError::Removed(_)) => HelloStatus::Removed,
            Err(_) => HelloStatus::Member,
        };
        Self {
            version: VERSION,
            status,
            responder: own,
        }
    }

    /// Builds the reply to [`Hello::INQUIRY`].
    pub(super) const fn member_list(responder: Identity) -> Self {
        Self {
            version: VERSION,
            status: HelloStatus::MemberList,
            responder,
        }
    }

    pub(super) fn encode(&self) -> [u8; REPLY_BYTES] {
        let mut out = [0; REPLY_BYTES];
        out[..8].copy_from_slice(&MAGIC);
        out[8..10].copy_from_slice(&self.version.to_be_bytes());
        out[10] = self.status as u8;
        out[11..19].copy_from_slice(&self.responder.cluster.to_be_bytes());
        out[19..27].copy_from_slice(&self.responder.member.to_be_bytes());
        write_checksum(&mut out);
        out
    }

    /// Decodes the reply to `hello`. Returns the responder's identity or the reason for the rejection.
    pub(super) fn decode(
        bytes: &[u8; REPLY_BYTES],
        hello: &Hello,
    ) -> Result<Identity, HandshakeError> {
        let version = version(bytes)?;
        verify_checksum(bytes)?;
        let (cluster, member) = (number(&bytes[11..]), number(&bytes[19..]));
        let expected_status = if *hello == Hello::INQUIRY {
            HelloStatus::MemberList
        } else {
            HelloStatus::Accepted
        };
        match bytes[10] {
            status if status == expected_status as u8 => Ok(Identity { cluster, member }),
            status if status == HelloStatus::Removed as u8 => {
                Err(HandshakeError::Removed(hello.from.member))
            }
            status if status == HelloStatus::Version as u8 => {
                Err(HandshakeError::Version { theirs: version })
            }
            status if status == HelloStatus::Cluster as u8 => Err(HandshakeError::Cluster {
                theirs: cluster,
                ours: hello.from.cluster,
            }),
            status if status == HelloStatus::Member as u8 && member == hello.from.member => {
                Err(HandshakeError::SelfConnection(member))
            }
            status if status == HelloStatus::Member as u8 => Err(HandshakeError::WrongResponder {
                found: member,
                expected: hello.to,
            }),
            _ => Err(HandshakeError::Unknown),
        }
    }
}

fn version(bytes: &[u8]) -> Result<u16, HandshakeError> {
    match bytes.split_first_chunk() {
        Some((&MAGIC, &[high, low, ..])) => Ok(u16::from_be_bytes([high, low])),
        _ => Err(HandshakeError::Unknown),
    }
}

fn number(bytes: &[u8]) -> u64 {
    bytes
        .first_chunk()
        .map_or(0, |bytes| u64::from_be_bytes(*bytes))
}

fn write_checksum(bytes: &mut [u8]) {
    if let Some((content, checksum)) = bytes.split_last_chunk_mut::<4>() {
        *checksum = crc32c::crc32c(content).to_be_bytes();
    }
}

fn verify_checksum(bytes: &[u8]) -> Result<(), HandshakeError> {
    match bytes.split_last_chunk() {
        Some((content, checksum)) if crc32c::crc32c(content) == u32::from_be_bytes(*checksum) => {
            Ok(())
        }
        _ => Err(HandshakeError::Unknown),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: Identity = Identity {
        cluster: 1,
        member: 2,
    };

    fn hello(cluster: u64, member: u64, to: u64) -> Hello {
        Hello {
            version: VERSION,
            from: Identity { cluster, member },
            to,
        }
    }

    #[test]
    fn both_sides_of_a_handshake_reach_the_same_result() {
        for (asked, here, there) in [
            (hello(1, 3, 2), Ok(()), Ok(())),
            (
                hello(9, 3, 2),
                Err(HandshakeError::Cluster { theirs: 9, ours: 1 }),
                Err(HandshakeError::Cluster { theirs: 1, ours: 9 }),
            ),
            (
                hello(1, 3, 4),
                Err(HandshakeError::WrongRecipient {
                    expected: 4,
                    ours: 2,
                }),
                Err(HandshakeError::WrongResponder {
                    found: 2,
                    expected: 4,
                }),
            ),
            (
                hello(1, 2, 2),
                Err(HandshakeError::SelfConnection(2)),
                Err(HandshakeError::SelfConnection(2)),
            ),
        ] {
            let read = Hello::decode(&asked.encode()).unwrap();
            assert_eq!(read, asked);
            assert_eq!(read.check(HERE), here);
            let answer = HelloReply::from_check(read.check(HERE), HERE).encode();
            assert_eq!(HelloReply::decode(&answer, &asked).map(|_| ()), there);
        }
    }

    #[test]
    fn removed_members_are_notified_and_inquiries_answered() {
        let asked = hello(1, 3, 2);
        let removed = HandshakeError::Removed(3);
        let answer = HelloReply::from_check(Err(removed), HERE).encode();
        assert_eq!(HelloReply::decode(&answer, &asked), Err(removed));
        let member_list = HelloReply::member_list(HERE).encode();
        assert_eq!(HelloReply::decode(&member_list, &Hello::INQUIRY), Ok(HERE));
        assert_eq!(
            HelloReply::decode(&member_list, &asked),
            Err(HandshakeError::Unknown)
        );
        let inquiry = Hello::decode(&Hello::INQUIRY.encode()).unwrap();
        assert_eq!(inquiry, Hello::INQUIRY);
    }

    #[test]
    fn another_version_is_named() {
        let mut bytes = hello(1, 3, 2).encode();
        bytes[9] = 7;
        let refusal = Hello::decode(&bytes).unwrap_err();
        assert_eq!(refusal, HandshakeError::Version { theirs: 7 });
        let answer = HelloReply::from_check(Err(refusal), HERE).encode();
        assert_eq!(
            HelloReply::decode(&answer, &hello(1, 3, 2)),
            Err(HandshakeError::Version { theirs: VERSION })
        );
    }

    #[test]
    fn a_damaged_hello_and_other_protocols_are_refused() {
        let good = hello(1, 3, 2).encode();
        for position in 0..good.len() {
            let mut bad = good;
            bad[position] ^= 1;
            assert!(Hello::decode(&bad).is_err(), "byte {position}");
        }
        let mut http = [b' '; HELLO_BYTES];
        http[..14].copy_from_slice(b"GET / HTTP/1.1");
        assert_eq!(Hello::decode(&http), Err(HandshakeError::Unknown));
    }
}
