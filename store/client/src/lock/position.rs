//! The order of waiters for a lock or election. Each waiter has a leased key under a common prefix, ordered by create
//! revision. etcd's `lock` and `elect` use the same scheme, so both kinds of client can share a queue.

/// A waiter's position in the queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Position<'a> {
    /// The waiter is first.
    First,
    /// The key of the direct predecessor. Watching only that key wakes one waiter at a time.
    Behind(&'a [u8]),
    /// The waiter's key was deleted or recreated.
    Deleted,
}

/// Returns the position of the key `own_key` with create revision `created`. `waiters` lists all keys with their create
/// revisions, in any order.
#[must_use]
pub(crate) fn position<'a>(
    own_key: &[u8],
    created: i64,
    waiters: impl IntoIterator<Item = (&'a [u8], i64)>,
) -> Position<'a> {
    let mut is_queued = false;
    let mut before: Option<(i64, &[u8])> = None;
    for (key, at) in waiters {
        if key == own_key {
            is_queued = at == created;
        } else if at < created && before.is_none_or(|last| last < (at, key)) {
            before = Some((at, key));
        }
    }
    match before {
        _ if !is_queued => Position::Deleted,
        None => Position::First,
        Some((_, key)) => Position::Behind(key),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_earliest_goes_first() {
        let line: [(&[u8], i64); 3] = [(b"l/9", 5), (b"l/1", 7), (b"l/5", 6)];
        for (mine, created, wanted) in [
            (&b"l/9"[..], 5, Position::First),
            (b"l/5", 6, Position::Behind(b"l/9")),
            (b"l/1", 7, Position::Behind(b"l/5")),
            (b"l/1", 4, Position::Deleted),
            (b"l/2", 8, Position::Deleted),
        ] {
            assert_eq!(position(mine, created, line), wanted);
        }
    }

    proptest! {
        /// Sorted and looked up; and exactly one has its turn.
        #[test]
        fn position_matches_a_sorted_list(line in proptest::collection::btree_map("[a-z]{1,4}", 1_i64..100_000, 1..20)) {
            let mut sorted: Vec<(i64, &[u8])> = line.iter().map(|(key, at)| (*at, key.as_bytes())).collect();
            sorted.sort_unstable();
            sorted.dedup_by_key(|(at, _)| *at);
            let standing: Vec<(&[u8], i64)> = sorted.iter().rev().map(|(at, key)| (*key, *at)).collect();
            for (place, (at, key)) in sorted.iter().enumerate() {
                let wanted = match place.checked_sub(1) {
                    None => Position::First,
                    Some(before) => Position::Behind(sorted[before].1),
                };
                prop_assert_eq!(position(key, *at, standing.iter().copied()), wanted);
            }
        }
    }
}
