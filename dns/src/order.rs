//! [pure] Orders the records of an answer: nearest first, then randomly by weight.
//! The order matters because most clients use the first record.

use std::ops::Range;

use rand::RngExt as _;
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

/// Items from which answers are drawn. Building it takes `O(n log n)`; a draw depends only on the answer's size.
#[derive(Debug)]
pub(crate) struct Pool<T> {
    /// Nearest first. Each item owns a range of numbers as long as its weight, which follows the previous item's.
    items: Vec<(Distance, Range<u64>, T)>,
}

impl<T> Pool<T> {
    pub(crate) fn new(all: impl Iterator<Item = (Distance, u64, T)>) -> Self {
        let mut all: Vec<_> = all.collect();
        all.sort_by_key(|(distance, ..)| *distance);
        let mut end = 0;
        let place = |(distance, weight, item): (Distance, u64, T)| {
            let start = end;
            end += weight.max(1);
            (distance, start..end, item)
        };
        Self {
            items: all.into_iter().map(place).collect(),
        }
    }

    /// Returns the first `count` items in answer order.
    pub(crate) fn draw(&self, count: usize, rng: &mut SmallRng) -> Vec<&T> {
        let count = count.min(self.items.len());
        let mut drawn = Vec::with_capacity(count);
        let mut rest = self.items.as_slice();
        while let Some((nearest, first, _)) = rest.first() {
            let group;
            (group, rest) =
                rest.split_at(rest.partition_point(|(distance, ..)| distance == nearest));
            let mut end = group[group.len() - 1].1.end;
            // The ranges of the drawn items, in order. A number is drawn as if they were cut out.
            let mut taken: Vec<&Range<u64>> = Vec::new();
            while drawn.len() < count && taken.len() < group.len() {
                let mut number = rng.random_range(first.start..end);
                let mut skipped = 0;
                while let Some(range) = taken.get(skipped).filter(|range| range.start <= number) {
                    number += range.end - range.start;
                    skipped += 1;
                }
                let (_, range, item) =
                    &group[group.partition_point(|(_, range, _)| range.end <= number)];
                taken.insert(skipped, range);
                end -= range.end - range.start;
                drawn.push(item);
            }
        }
        drawn
    }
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
        let pool = Pool::new(all.into_iter());
        let mut heavy = 0;
        for _ in 0..10_000 {
            let actual = pool.draw(4, &mut rng);
            assert_eq!(actual[2..], [&"zone", &"far"]);
            assert_ne!(actual[0], actual[1]);
            heavy += i32::from(*actual[0] == "heavy");
        }
        assert!((7_200..7_800).contains(&heavy), "{heavy}");
        for count in [0, 1, 3] {
            assert_eq!(pool.draw(count, &mut rng).len(), count);
        }
    }
}
