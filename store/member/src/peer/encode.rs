//! Encodes peer messages: version, kind, then fields.
//! Numbers are fixed-width big endian; byte strings and lists have a four-byte length prefix.

use protobuf::Message as _;
use store_machine::error::Refusal;

use super::decode::{failure_tag, kind, outcome, read};
use super::{Declined, Forward, LeaseQuery, LeaseResponse, PeerMessage, SnapshotPart};
use crate::input::Read;
use crate::response::{Body, Failure, Forbidden};

/// The first byte; increment it for any layout change. Members reject messages of another version.
pub(super) const VERSION: u8 = 1;

impl PeerMessage {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![VERSION];
        match self {
            Self::Raft(message) => {
                out.push(kind::RAFT);
                out.reserve(usize::try_from(message.compute_size()).unwrap_or_default());
                let written = message.write_to_vec(&mut out);
                debug_assert!(written.is_ok(), "writing to memory: {written:?}");
            }
            Self::Forward(forward) => {
                out.push(kind::FORWARD);
                put_forward(forward, &mut out);
            }
            Self::Declined(declined) => {
                out.push(kind::DECLINED);
                put_declined(declined, &mut out);
            }
            Self::LeaseQuery(query) => {
                out.push(kind::LEASE_QUERY);
                put_lease_query(query, &mut out);
            }
            Self::LeaseResponse(response) => {
                out.push(kind::LEASE_RESPONSE);
                put_lease_response(response, &mut out);
            }
            Self::SnapshotPart(part) => {
                out.push(kind::SNAPSHOT_PART);
                put_part(part, &mut out);
            }
            Self::Removed => out.push(kind::REMOVED),
            Self::Check(check) => {
                out.push(kind::CHECK);
                check.encode(&mut out);
            }
            Self::Admission(message) => {
                out.push(kind::RAFT);
                message.encode(&mut out);
            }
            Self::SnapshotAck(ack) => {
                out.push(kind::SNAPSHOT_ACK);
                put_u64(ack.transfer, &mut out);
                put_u64(ack.next, &mut out);
            }
        }
        out
    }
}

fn put_forward(forward: &Forward, out: &mut Vec<u8>) {
    for number in [
        forward.term,
        forward.incarnation.0,
        forward.message,
        forward.first,
    ] {
        put_u64(number, out);
    }
    put_len(forward.commands.len(), out);
    for command in &forward.commands {
        // Write a placeholder length and patch it after encoding.
        let at = out.len();
        put_len(0, out);
        command.encode(out);
        let len = u32::try_from(out.len() - at - 4).unwrap_or(u32::MAX);
        out[at..at + 4].copy_from_slice(&len.to_be_bytes());
    }
}

fn put_declined(declined: &Declined, out: &mut Vec<u8>) {
    put_u64(declined.incarnation.0, out);
    put_len(declined.proposals.len(), out);
    for &(number, failure) in &declined.proposals {
        put_u64(number, out);
        put_failure(failure, out);
    }
}

fn put_lease_query(query: &LeaseQuery, out: &mut Vec<u8>) {
    put_u64(query.incarnation.0, out);
    put_u64(query.number, out);
    let read = match &query.read {
        Read::As { actor, read } => {
            out.push(read::AS);
            let mut bytes = Vec::new();
            actor.encode(&mut bytes);
            put_bytes(&bytes, out);
            read
        }
        read => read,
    };
    match read {
        Read::KeepAlive(id) => {
            out.push(read::KEEP_ALIVE);
            put_i64(id.0, out);
        }
        Read::LeaseTtl { id, keys } => {
            out.push(if *keys {
                read::LEASE_TTL_KEYS
            } else {
                read::LEASE_TTL
            });
            put_i64(id.0, out);
        }
        Read::Leases => out.push(read::LEASES),
        // Other reads are served locally; see `Read::needs_leader`.
        other => debug_assert!(false, "not a lease query: {other:?}"),
    }
}

fn put_lease_response(response: &LeaseResponse, out: &mut Vec<u8>) {
    put_u64(response.incarnation.0, out);
    put_u64(response.number, out);
    match &response.outcome {
        Ok(Body::KeepAlive(seconds)) => {
            out.push(outcome::KEEP_ALIVE);
            put_i64(*seconds, out);
        }
        Ok(Body::LeaseTtl(None)) => out.push(outcome::NO_LEASE),
        Ok(Body::LeaseTtl(Some(ttl))) => {
            out.push(outcome::LEASE_TTL);
            put_i64(ttl.granted_seconds, out);
            put_i64(ttl.remaining_seconds, out);
            put_len(ttl.keys.len(), out);
            for key in &ttl.keys {
                put_bytes(key, out);
            }
        }
        Ok(Body::Leases(leases)) => {
            out.push(outcome::LEASES);
            put_len(leases.len(), out);
            for lease in leases {
                put_i64(lease.0, out);
            }
        }
        Ok(other) => debug_assert!(false, "not a response to a lease query: {other:?}"),
        Err(failure) => {
            out.push(outcome::FAILURE);
            put_failure(*failure, out);
        }
    }
}

fn put_part(part: &SnapshotPart, out: &mut Vec<u8>) {
    // Five numbers, two lengths, and voters of a cluster of ordinary size.
    out.reserve(256 + part.content.len());
    let mark = &part.mark;
    for number in [
        part.transfer,
        mark.index,
        mark.term,
        part.bytes,
        part.offset,
    ] {
        put_u64(number, out);
    }
    put_bytes(&mark.voters.encode(), out);
    put_bytes(&part.content, out);
}

fn put_failure(failure: Failure, out: &mut Vec<u8>) {
    out.push(match failure {
        Failure::NoLeader => failure_tag::NO_LEADER,
        Failure::LeaderChanged => failure_tag::LEADER_CHANGED,
        Failure::TimedOut => failure_tag::TIMED_OUT,
        Failure::TooManyRequests => failure_tag::TOO_MANY_REQUESTS,
        Failure::Stopped => failure_tag::STOPPED,
        Failure::Forbidden(Forbidden::UnstartedMembers) => failure_tag::UNSTARTED_MEMBERS,
        Failure::Forbidden(Forbidden::UnhealthyCluster) => failure_tag::UNHEALTHY_CLUSTER,
        Failure::Forbidden(Forbidden::LearnerNotReady) => failure_tag::LEARNER_NOT_READY,
        Failure::Forbidden(Forbidden::TooManyLearners) => failure_tag::TOO_MANY_LEARNERS,
        Failure::Forbidden(Forbidden::NotLeader) => failure_tag::NOT_LEADER,
        Failure::Forbidden(Forbidden::BadTransferee) => failure_tag::BAD_TRANSFEREE,
        Failure::Refused(refusal) => failure_tag::REFUSED + refusal_number(refusal),
    });
}

/// Place in [`super::decode::REFUSALS`].
fn refusal_number(refusal: Refusal) -> u8 {
    let position = super::decode::REFUSALS
        .iter()
        .position(|known| *known == refusal);
    // A test checks that the list covers the enum.
    u8::try_from(position.unwrap_or_default()).unwrap_or_default()
}

pub(super) fn put_u64(number: u64, out: &mut Vec<u8>) {
    out.extend_from_slice(&number.to_be_bytes());
}

pub(super) fn put_i64(number: i64, out: &mut Vec<u8>) {
    out.extend_from_slice(&number.to_be_bytes());
}

/// Writes a length prefix. All lengths are bounded far below 4 GiB.
pub(super) fn put_len(len: usize, out: &mut Vec<u8>) {
    let len = u32::try_from(len).unwrap_or(u32::MAX);
    out.extend_from_slice(&len.to_be_bytes());
}

fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_len(bytes.len(), out);
    out.extend_from_slice(bytes);
}
