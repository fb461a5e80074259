//! Pure: Bounds the memory of the workers that reloads leave behind. Each stays as long as one of its connections, so with
//! WebSockets every reload adds a generation. `old_workers.rs` observes the workers and ends them.
//!
//! Most of an idle nginx worker is its table of connections. While generations pile up, each takes few connections, so new
//! workers get a smaller table.
//!
//! A worker counts with the memory that it had at its start. Ending it frees none for its connections, because their
//! clients return.

use std::collections::BTreeMap;

use catalog::agent::OldWorkers;

/// The newest generations are never ended, so that a large configuration does not cut ordinary requests.
const GENERATIONS_MIN: usize = 3;
/// 1.7 MB. Debian's nginx has 768.
const SLOTS_MIN: u64 = 4096;
/// A smaller table has this many times the room that the busiest worker has needed.
const SLOTS_FACTOR: u64 = 16;
/// Tables shrink while the old workers have more than this part of the limit.
const PILE_SHARE: u64 = 4;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Worker {
    /// Its PID and start time.
    pub(crate) id: (i32, u64),
    /// Its resident memory that no file backs.
    pub(crate) bytes: u64,
    /// The most files that it has had open, rounded up to a power of two.
    pub(crate) files: u64,
}

#[derive(Debug)]
pub(crate) struct Generations {
    pub(crate) report: OldWorkers,
    /// The usual size of a table; 0 for haproxy, which touches only the part that it uses.
    slots_max: u64,
    /// The memory of each worker at the first two looks, since it may still be starting at the first, and whether the second has come.
    costs: BTreeMap<(i32, u64), (u64, bool)>,
}

impl Generations {
    pub(crate) fn new(bytes_max: u64, slots_max: u64) -> Self {
        Self {
            report: OldWorkers {
                bytes_max,
                ..OldWorkers::default()
            },
            slots_max,
            costs: BTreeMap::new(),
        }
    }

    /// Takes in the workers, the oldest first, and returns those that must end.
    pub(crate) fn step<'a>(&mut self, old: &'a [Worker], current: &[Worker]) -> &'a [Worker] {
        let all = old.iter().chain(current);
        let cost = |one: &Worker| match self.costs.get(&one.id) {
            Some(known @ (_, true)) => (one.id, *known),
            known => (one.id, (one.bytes, known.is_some())),
        };
        self.costs = all.clone().map(cost).collect();
        let cost = |one: &Worker| self.costs[&one.id].0;
        let (report, kept_min) = (&mut self.report, GENERATIONS_MIN * current.len().max(1));
        report.bytes = old.iter().map(cost).sum();
        let mut ended = 0;
        while report.bytes > report.bytes_max && old.len() - ended > kept_min {
            report.bytes -= cost(&old[ended]);
            ended += 1;
        }
        (report.count, report.ended) = (old.len() - ended, report.ended + ended as u64);
        // The way back has a lower threshold, because it costs a reload.
        let share = if report.slots.is_some() {
            2 * PILE_SHARE
        } else {
            PILE_SHARE
        };
        let is_piled = report.bytes > report.bytes_max / share
            && (report.slots.is_some() || report.count >= kept_min);
        let needed = all
            .map(|one| one.files * SLOTS_FACTOR)
            .fold(report.slots.unwrap_or(SLOTS_MIN), u64::max);
        report.slots = (is_piled && needed < self.slots_max).then_some(needed);
        &old[..ended]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn workers(count: i32, bytes: u64) -> Vec<Worker> {
        Vec::from_iter((0..count).map(|pid| Worker {
            id: (pid, 0),
            bytes,
            files: 64,
        }))
    }

    /// The last worker is the current one.
    fn ended(generations: &mut Generations, all: &[Worker]) -> Vec<i32> {
        let (old, current) = all.split_at(all.len() - 1);
        Vec::from_iter(generations.step(old, current).iter().map(|one| one.id.0))
    }

    #[test]
    fn the_oldest_end_first_and_the_newest_never() {
        assert_eq!(
            ended(&mut Generations::new(100, 0), &workers(13, 10)),
            [0, 1]
        );
        assert_eq!(ended(&mut Generations::new(100, 0), &workers(5, 500)), [0]);
    }

    #[test]
    fn the_memory_of_connections_does_not_count() {
        let mut generations = Generations::new(100, 0);
        for bytes in [1, 10, 500] {
            assert_eq!(ended(&mut generations, &workers(9, bytes)), [0; 0]);
        }
        assert_eq!(generations.report.bytes, 80);
    }

    #[test]
    fn tables_are_small_only_while_quiet_workers_pile_up() {
        let mut generations = Generations::new(100, 65_536);
        for (count, files, slots) in [
            (3, 64, None),
            (4, 64, Some(4096)),
            (3, 512, Some(8192)),
            (2, 64, None),
            (9, 4096, None),
        ] {
            let mut all = workers(count, 10);
            all[0].files = files;
            ended(&mut generations, &all);
            assert_eq!(generations.report.slots, slots, "{count} {files}");
        }
    }
}
