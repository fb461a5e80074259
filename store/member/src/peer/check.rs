//! Corruption check messages and their encoding.
//! The protocol is described in `checks.rs`.

use store_machine::checksum::{ChecksumMark, ChecksumPoint, RevisionRange};
use store_machine::revision::Revision;

use super::decode::{Decoded, Reader};
use super::encode::{put_i64, put_len, put_u64};
use crate::divergence::Aspect;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CheckMessage {
    /// To the leader: the sender has just started and requests a check round.
    RoundRequest {
        /// Also compare contents. Set if the sender must not serve before that check passes.
        contents: bool,
    },
    /// From the leader: requests a report of the state at a log index.
    ReportRequest(CheckRequest),
    /// To the leader: the requested report.
    Report {
        round: u64,
        /// `None` if the member had already applied later entries, or a compaction interrupted the audit.
        summary: Option<Box<StateSummary>>,
    },
    /// From the leader, after a running checksum mismatch: requests the member's checksum marks.
    MarksRequest { round: u64 },
    /// To the leader: the requested marks.
    Marks {
        round: u64,
        /// In ascending order of revision.
        marks: Vec<ChecksumMark>,
    },
    /// From the leader: the recipient's contents match the majority's.
    Consistent,
    /// From the leader: the recipient's state differs.
    Diverged(Difference),
}

/// The request sent to every member in a check round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CheckRequest {
    /// Unique across rounds and incarnations.
    pub round: u64,
    /// The entry after which the states are compared.
    pub index: u64,
    /// Also hash the retained versions in this revision range.
    pub contents: Option<(Revision, Revision)>,
}

/// The summary of a member's state that the leader compares.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateSummary {
    /// The running checksum and its revision.
    pub running_checksum: ChecksumPoint,
    pub compacted: Revision,
    /// Checksum of leases, alarms, members and sizes.
    pub metadata: u64,
    /// The audit's hashes; empty if contents were not requested.
    pub sums: Vec<u64>,
}

/// Describes how a member's state differs from its peers'.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Difference {
    pub member: u64,
    pub aspect: Aspect,
    /// The revision range that contains the first difference, if known.
    pub since: Option<RevisionRange>,
}

/// Message tags. Never reuse a number.
mod tag {
    pub(super) const ROUND_REQUEST: u8 = 1;
    pub(super) const REPORT_REQUEST: u8 = 2;
    pub(super) const REPORT: u8 = 3;
    pub(super) const MARKS_REQUEST: u8 = 4;
    pub(super) const MARKS: u8 = 5;
    pub(super) const CONSISTENT: u8 = 6;
    pub(super) const DIVERGED: u8 = 7;
}

/// An aspect is encoded as its position here. Append only.
const ASPECTS: [Aspect; 3] = [Aspect::Changes, Aspect::Contents, Aspect::Metadata];

impl CheckMessage {
    /// Returns the approximate size in bytes.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Report {
                summary: Some(summary),
                ..
            } => size_of_val(&*summary.sums),
            Self::Marks { marks, .. } => size_of_val(&**marks),
            _ => 0,
        }
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::RoundRequest { contents } => {
                out.extend([tag::ROUND_REQUEST, u8::from(*contents)]);
            }
            Self::ReportRequest(request) => {
                out.push(tag::REPORT_REQUEST);
                put_u64(request.round, out);
                put_u64(request.index, out);
                put_range(request.contents, out);
            }
            Self::Report { round, summary } => {
                out.push(tag::REPORT);
                put_u64(*round, out);
                out.push(u8::from(summary.is_some()));
                if let Some(summary) = summary {
                    put_summary(summary, out);
                }
            }
            Self::MarksRequest { round } => {
                out.push(tag::MARKS_REQUEST);
                put_u64(*round, out);
            }
            Self::Marks { round, marks } => {
                out.push(tag::MARKS);
                put_u64(*round, out);
                put_len(marks.len(), out);
                for mark in marks {
                    put_i64(mark.revision.0, out);
                    put_u64(mark.digest, out);
                }
            }
            Self::Consistent => out.push(tag::CONSISTENT),
            Self::Diverged(difference) => {
                out.push(tag::DIVERGED);
                put_u64(difference.member, out);
                let position = ASPECTS.iter().position(|it| *it == difference.aspect);
                out.push(u8::try_from(position.unwrap_or_default()).unwrap_or_default());
                put_range(
                    difference.since.map(|range| (range.after, range.until)),
                    out,
                );
            }
        }
    }

    pub(super) fn decode(reader: &mut Reader) -> Decoded<Self> {
        Ok(match reader.u8("a kind of check")? {
            tag::ROUND_REQUEST => Self::RoundRequest {
                contents: reader.flag()?,
            },
            tag::REPORT_REQUEST => Self::ReportRequest(CheckRequest {
                round: reader.u64()?,
                index: reader.u64()?,
                contents: take_range(reader)?,
            }),
            tag::REPORT => Self::Report {
                round: reader.u64()?,
                summary: if reader.flag()? {
                    Some(Box::new(take_summary(reader)?))
                } else {
                    None
                },
            },
            tag::MARKS_REQUEST => Self::MarksRequest {
                round: reader.u64()?,
            },
            tag::MARKS => Self::Marks {
                round: reader.u64()?,
                marks: reader.list(|reader| {
                    Ok(ChecksumMark {
                        revision: Revision(reader.i64()?),
                        digest: reader.u64()?,
                    })
                })?,
            },
            tag::CONSISTENT => Self::Consistent,
            tag::DIVERGED => Self::Diverged(Difference {
                member: reader.u64()?,
                aspect: {
                    let position = usize::from(reader.u8("an aspect")?);
                    let aspect = ASPECTS.get(position).copied();
                    aspect.ok_or_else(|| reader.error_before("an aspect"))?
                },
                since: take_range(reader)?.map(|(after, until)| RevisionRange { after, until }),
            }),
            _ => return Err(reader.error_before("a kind of check")),
        })
    }
}

fn put_summary(summary: &StateSummary, out: &mut Vec<u8>) {
    put_i64(summary.running_checksum.origin.0, out);
    put_i64(summary.running_checksum.revision.0, out);
    put_u64(summary.running_checksum.digest, out);
    put_i64(summary.compacted.0, out);
    put_u64(summary.metadata, out);
    put_len(summary.sums.len(), out);
    for &sum in &summary.sums {
        put_u64(sum, out);
    }
}

fn take_summary(reader: &mut Reader) -> Decoded<StateSummary> {
    Ok(StateSummary {
        running_checksum: ChecksumPoint {
            origin: Revision(reader.i64()?),
            revision: Revision(reader.i64()?),
            digest: reader.u64()?,
        },
        compacted: Revision(reader.i64()?),
        metadata: reader.u64()?,
        sums: reader.list(Reader::u64)?,
    })
}

/// Encodes an optional revision range: a presence byte, then both revisions.
fn put_range(range: Option<(Revision, Revision)>, out: &mut Vec<u8>) {
    out.push(u8::from(range.is_some()));
    if let Some((from, to)) = range {
        put_i64(from.0, out);
        put_i64(to.0, out);
    }
}

fn take_range(reader: &mut Reader) -> Decoded<Option<(Revision, Revision)>> {
    Ok(if reader.flag()? {
        Some((Revision(reader.i64()?), Revision(reader.i64()?)))
    } else {
        None
    })
}
