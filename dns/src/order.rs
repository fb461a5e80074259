//! [pure] Orders the records of an answer: nearest first, then randomly by weight.
//! The order matters because most clients use the first record.

use rand::Rng as _;
use rand::rngs::SmallRng;

/// Distance of an instance from this server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Distance {
    /// On this host.
    Host,
    /// In the same zone.
    Zone,
    /// Elsewhere or unknown.
    Far,
}

/// Returns the first `count` items in answer order. `O(n)` when `count` is small.
pub(crate) fn first<T>(
    all: impl Iterator<Item = (Distance, u64, T)>,
    count: usize,
    rng: &mut SmallRng,
) -> Vec<T> {
    // Sampling by weight: the smallest of exponential variates with these rates (Efraimidis and Spirakis, 2006).
    let draw = |(distance, weight, one): (Distance, u64, T)| {
        let sample = 1.0 - rng.random::<f64>();
        #[expect(clippy::cast_precision_loss, reason = "a share, not a count")]
        let weight = weight.max(1) as f64;
        (distance, -sample.ln() / weight, one)
    };
    let mut ranked: Vec<(Distance, f64, T)> = all.map(draw).collect();
    let order =
        |a: &(Distance, f64, T), b: &(Distance, f64, T)| a.0.cmp(&b.0).then(a.1.total_cmp(&b.1));
    if ranked.len() > count {
        if count > 0 {
            ranked.select_nth_unstable_by(count - 1, order);
        }
        ranked.truncate(count);
    }
    ranked.sort_unstable_by(order);
    ranked.into_iter().map(|(_, _, one)| one).collect()
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    #[test]
    fn instances_are_ordered_by_distance_then_randomly_by_weight() {
        let mut rng = SmallRng::seed_from_u64(7);
        let all = [
            (Distance::Far, 1_000, "far"),
            (Distance::Zone, 1, "zone"),
            (Distance::Host, 300, "heavy"),
            (Distance::Host, 100, "light"),
        ];
        let mut heavy = 0;
        for _ in 0..10_000 {
            let actual = first(all.into_iter(), 4, &mut rng);
            assert_eq!(actual[2..], ["zone", "far"]);
            heavy += i32::from(actual[0] == "heavy");
        }
        assert!((7_200..7_800).contains(&heavy), "{heavy}");
        for count in [0, 1, 3] {
            assert_eq!(first(all.into_iter(), count, &mut rng).len(), count);
        }
    }
}
