//! Selection strategies: round-robin, weighted round-robin and weighted random. The caller supplies the counter or the
//! random number.

/// The largest weight that a user can assign to an instance.
pub(crate) const WEIGHT_MAX: u32 = 65_535;

/// Returns the index for pick `number`, or `None` if `count` is 0.
#[must_use]
pub(crate) fn round_robin(number: u64, count: usize) -> Option<usize> {
    let count = u64::try_from(count).ok().filter(|count| *count > 0)?;
    usize::try_from(number % count).ok()
}

/// Returns the index for pick `number` under nginx's smooth weighted round-robin, or `None` if all weights are 0.
///
/// Takes `(number % sum) * weights.len()` steps, where `sum` is the total weight divided by the weights' GCD. Weights
/// are capped at [`WEIGHT_MAX`] to bound this.
#[must_use]
pub(crate) fn weighted_round_robin(number: u64, weights: &[u32]) -> Option<usize> {
    let weights = weights.iter().map(|weight| (*weight).min(WEIGHT_MAX));
    let common = weights.clone().fold(0, gcd);
    if common == 0 {
        return None;
    }
    let weights: Vec<i64> = weights.map(|weight| i64::from(weight / common)).collect();
    let sum: i64 = weights.iter().sum();
    let mut due = vec![0_i64; weights.len()];
    let mut chosen = 0;
    for _ in 0..=number % sum.unsigned_abs() {
        for (due, weight) in due.iter_mut().zip(&weights) {
            *due += weight;
        }
        // On a tie the first index wins.
        chosen = (0..due.len()).rev().max_by_key(|at| due[*at])?;
        due[chosen] -= sum;
    }
    Some(chosen)
}

/// Maps a random `point` to an index with probability proportional to its weight. Returns `None` if all weights are 0.
#[must_use]
pub(crate) fn weighted(point: u64, weights: &[u32]) -> Option<usize> {
    let sum: u64 = weights.iter().map(|weight| u64::from(*weight)).sum();
    // Scale the point to `0..sum`. Each result gets the same number of points, give or take one.
    let scaled = (u128::from(point) * u128::from(sum)) >> 64;
    let mut rest = u64::try_from(scaled).ok()?;
    weights.iter().position(|weight| {
        let hit = rest < u64::from(*weight);
        rest = rest.saturating_sub(u64::from(*weight));
        hit
    })
}

const fn gcd(a: u32, b: u32) -> u32 {
    if b == 0 { a } else { gcd(b, a % b) }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn an_empty_list_yields_no_choice() {
        assert_eq!(round_robin(3, 0), None);
        for weights in [&[][..], &[0, 0]] {
            assert_eq!(weighted_round_robin(3, weights), None);
            assert_eq!(weighted(3, weights), None);
        }
    }

    #[test]
    fn weighted_round_robin_interleaves_its_picks() {
        let turns = |weights: &[u32]| {
            (0..7)
                .map(|number| weighted_round_robin(number, weights).unwrap())
                .collect::<Vec<_>>()
        };
        // The example nginx gives for its own.
        assert_eq!(turns(&[5, 1, 1]), [0, 0, 1, 0, 2, 0, 0]);
        assert_eq!(turns(&[100, 0, 100]), [0, 2, 0, 2, 0, 2, 0]);
    }

    proptest! {
        #[test]
        fn weighted_round_robin_picks_in_proportion_to_weight(weights in proptest::collection::vec(0_u32..20, 1..6), from in 0_u64..1_000) {
            let sum: u32 = weights.iter().sum();
            prop_assume!(sum > 0);
            let mut turns = vec![0_u32; weights.len()];
            // Any stretch as long as the sum is a rotation of one round.
            for number in from..from + u64::from(sum) {
                turns[weighted_round_robin(number, &weights).unwrap()] += 1;
            }
            prop_assert_eq!(turns, weights);
        }

        #[test]
        fn round_robin_picks_each_instance_once_per_cycle(count in 1_usize..9, from in 0_u64..1_000) {
            let mut turns = vec![0; count];
            for number in from..from + count as u64 {
                turns[round_robin(number, count).unwrap()] += 1;
            }
            prop_assert_eq!(turns, vec![1; count]);
        }

        #[test]
        fn weighted_choice_assigns_points_in_proportion_to_weight(weights in proptest::collection::vec(0_u32..1_000, 1..6)) {
            let sum: u64 = weights.iter().map(|weight| u64::from(*weight)).sum();
            prop_assume!(sum > 0);
            let mut shares = vec![0_u64; weights.len()];
            for slot in 0..sum {
                // The middle of each slot.
                let point = u64::try_from((u128::from(2 * slot + 1) << 63) / u128::from(sum)).unwrap();
                shares[weighted(point, &weights).unwrap()] += 1;
            }
            let wanted: Vec<u64> = weights.iter().map(|weight| u64::from(*weight)).collect();
            prop_assert_eq!(shares, wanted);
        }

        #[test]
        fn weighted_choice_never_picks_a_zero_weight(point: u64, weights in proptest::collection::vec(any::<u32>(), 1..6)) {
            prop_assume!(weights.iter().any(|weight| *weight > 0));
            prop_assert!(weights[weighted(point, &weights).unwrap()] > 0);
        }
    }
}
