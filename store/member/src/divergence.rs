//! Decides which members have diverged, from their reports for the same log index.
//! The majority of the reporting voters is taken as correct. Without a majority, all members are suspect.

use std::collections::{BTreeMap, BTreeSet};

use store_machine::checksum::RevisionRange;
use store_machine::revision::Revision;
use store_machine::sum_bounds;

use crate::peer::check::StateSummary;

/// The part of the state that differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Aspect {
    /// The running checksum: different changes were applied.
    Changes,
    /// The data in memory, although the same changes were applied.
    Contents,
    /// Leases, alarms, members, revision, compaction or sizes.
    Metadata,
}

/// A member that differs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Finding {
    pub(crate) member: u64,
    pub(crate) aspect: Aspect,
}

/// Returns all findings, each member's most severe first.
pub(crate) fn find_diverged(
    reports: &BTreeMap<u64, StateSummary>,
    voters: &BTreeSet<u64>,
) -> BTreeSet<Finding> {
    let all = || reports.iter().map(|(&member, point)| (member, point));
    let origin = common_origin(reports);
    let changes = all().filter(|(_, point)| Some(point.running_checksum.origin) == origin);
    let contents = all().filter(|(_, point)| !point.sums.is_empty());
    let differing = [
        (
            Aspect::Changes,
            minority(
                changes.map(|(id, it)| {
                    (
                        id,
                        (it.running_checksum.revision, it.running_checksum.digest),
                    )
                }),
                voters,
            ),
        ),
        (
            Aspect::Contents,
            minority(contents.map(|(id, point)| (id, &point.sums)), voters),
        ),
        (
            Aspect::Metadata,
            minority(
                all().map(|(id, point)| (id, (point.compacted, point.metadata))),
                voters,
            ),
        ),
    ];
    let findings = differing.into_iter().flat_map(|(aspect, members)| {
        let of = move |member| Finding { member, aspect };
        members.into_iter().map(of)
    });
    findings.collect()
}

/// Returns the most common start revision of the running checksums, the earliest on a tie. Checksums with another start
/// are not comparable.
fn common_origin(reports: &BTreeMap<u64, StateSummary>) -> Option<Revision> {
    let mut counts: BTreeMap<Revision, usize> = BTreeMap::new();
    for point in reports.values() {
        *counts.entry(point.running_checksum.origin).or_default() += 1;
    }
    let max = counts.values().copied().max()?;
    counts
        .into_iter()
        .find(|(_, count)| *count == max)
        .map(|(origin, _)| origin)
}

/// Returns the members that disagree with the majority of voters, or all members if there is no majority.
fn minority<V: Ord>(
    values: impl Iterator<Item = (u64, V)>,
    voters: &BTreeSet<u64>,
) -> BTreeSet<u64> {
    let mut groups: BTreeMap<V, BTreeSet<u64>> = BTreeMap::new();
    for (member, value) in values {
        groups.entry(value).or_default().insert(member);
    }
    if groups.len() <= 1 {
        return BTreeSet::new();
    }
    let votes = |group: &BTreeSet<u64>| group.intersection(voters).count();
    let total_votes: usize = groups.values().map(votes).sum();
    groups
        .into_values()
        .filter(|group| votes(group) * 2 <= total_votes)
        .flatten()
        .collect()
}

/// Compares two audits of `from..=to` and returns the revision range that contains the first difference.
pub(crate) fn first_differing(
    (from, to): (Revision, Revision),
    one: &[u64],
    other: &[u64],
) -> Option<RevisionRange> {
    let position = one
        .iter()
        .zip(other)
        .position(|(one, other)| one != other)?;
    let (first, until) = sum_bounds(from, to, position);
    Some(RevisionRange {
        after: Revision(first.0 - 1),
        until,
    })
}

#[cfg(test)]
mod tests {
    use store_machine::checksum::ChecksumPoint;

    use super::*;

    fn point(digest: u64, sums: &[u64], metadata: u64) -> StateSummary {
        StateSummary {
            running_checksum: ChecksumPoint {
                origin: Revision::FIRST,
                revision: Revision(9),
                digest,
            },
            compacted: Revision(0),
            metadata,
            sums: sums.to_vec(),
        }
    }

    fn found(points: &[StateSummary], voters: u64) -> Vec<(u64, Aspect)> {
        let reports = (1..).zip(points.iter().cloned()).collect();
        let voters = (1..=voters).collect();
        let findings = find_diverged(&reports, &voters);
        findings
            .into_iter()
            .map(|it| (it.member, it.aspect))
            .collect()
    }

    #[test]
    fn the_majority_decides_and_without_one_all_are_named() {
        use Aspect::{Changes, Contents, Metadata};
        let (a, b, c) = (point(1, &[], 0), point(2, &[], 0), point(3, &[], 0));
        let (held, lost) = (point(1, &[5], 0), point(1, &[6], 0));
        let lease = point(1, &[], 7);
        let both = point(2, &[6], 0);
        // Reports, number of voters, expected findings.
        type Row<'a> = (Vec<&'a StateSummary>, u64, Vec<(u64, Aspect)>);
        let table: Vec<Row<'_>> = vec![
            (vec![&a], 1, vec![]),
            (vec![&a, &a, &a], 3, vec![]),
            (vec![&a, &b, &a], 3, vec![(2, Changes)]),
            (vec![&b, &a, &a], 3, vec![(1, Changes)]),
            (vec![&a, &b], 2, vec![(1, Changes), (2, Changes)]),
            (
                vec![&a, &b, &c],
                3,
                vec![(1, Changes), (2, Changes), (3, Changes)],
            ),
            // Learners do not count towards the majority, but can be found corrupt.
            (vec![&a, &b], 1, vec![(2, Changes)]),
            (vec![&a, &a, &b, &b], 3, vec![(3, Changes), (4, Changes)]),
            (vec![&a, &b, &b], 1, vec![(2, Changes), (3, Changes)]),
            // Four voters split two against two.
            (
                vec![&a, &a, &b, &b],
                4,
                (1..=4).map(|member| (member, Changes)).collect(),
            ),
            (vec![&held, &lost, &held], 3, vec![(2, Contents)]),
            (
                vec![&held, &held, &both],
                3,
                vec![(3, Changes), (3, Contents)],
            ),
            (vec![&a, &a, &lease], 3, vec![(3, Metadata)]),
            // A member that was not audited is left out of the contents comparison.
            (vec![&held, &held, &a], 3, vec![]),
        ];
        for (points, voters, expected) in table {
            let points: Vec<StateSummary> = points.into_iter().cloned().collect();
            assert_eq!(found(&points, voters), expected, "{points:?}");
        }
    }

    #[test]
    fn trails_of_another_origin_are_not_compared() {
        let mut later = point(2, &[], 0);
        later.running_checksum.origin = Revision(5);
        assert_eq!(
            found(&[point(1, &[], 0), later.clone(), point(1, &[], 0)], 3),
            []
        );
        assert_eq!(found(&[point(1, &[], 0), later], 2), []);
    }

    #[test]
    fn the_first_differing_sum_names_its_revisions() {
        let (from, to) = (Revision(1), Revision(6_400));
        let mut other = vec![0; 64];
        assert_eq!(first_differing((from, to), &[0; 64], &other), None);
        other[2] = 1;
        other[9] = 1;
        let span = RevisionRange {
            after: Revision(200),
            until: Revision(300),
        };
        assert_eq!(first_differing((from, to), &[0; 64], &other), Some(span));
    }
}
