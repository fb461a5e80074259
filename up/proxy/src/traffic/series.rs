//! Pure: The requests of one instance of one route over time. It has a cell for each step, status class and bucket of
//! durations that occurred, so a quiet instance needs no memory.

use std::collections::VecDeque;

use catalog::traffic::{Counts, Streak, Tally};

use super::line::{Outcome, Request};

/// So many clients in a row must give up before the earlier responses no longer count.
const ABANDONED_MIN: u64 = 3;
/// An error page has at most this many assets. More responses in a row show that the instance works.
const PAGE_ASSETS_MAX: u64 = 20;

/// The upper bounds of the buckets. A percentile is the mean of its bucket.
const BOUNDS_MS: [u32; 27] = [
    1,
    3,
    5,
    7,
    10,
    15,
    25,
    35,
    50,
    75,
    100,
    150,
    250,
    350,
    500,
    750,
    1000,
    1500,
    2500,
    3500,
    5000,
    7500,
    10_000,
    15_000,
    30_000,
    60_000,
    u32::MAX,
];

#[derive(Debug, Default)]
pub(super) struct Series {
    /// In the order of their steps.
    cells: VecDeque<Cell>,
    /// All requests by class, including those that have expired.
    pub(super) classes: [u64; 5],
    pub(super) failures: Failures,
}

/// The source of a [`Streak`]. Times are milliseconds since counting began.
#[derive(Debug, Default)]
pub(super) struct Failures {
    errors: u64,
    abandoned: u64,
    /// The answered requests for assets since the first error.
    assets: u64,
    /// How many more of them can belong to the page that has failed last.
    assets_left: u64,
    /// `None` for the failures of an earlier process.
    began_ms: Option<u64>,
    failed_ms: u64,
    recovered_ms: Option<u64>,
}

impl Failures {
    /// The failures of an earlier process count as those of the first moment.
    pub(super) fn restored(errors: u64, abandoned: u64) -> Self {
        Self {
            errors,
            abandoned,
            ..Self::default()
        }
    }

    pub(super) fn recovered(now_ms: u64) -> Self {
        Self {
            recovered_ms: Some(now_ms),
            ..Self::default()
        }
    }

    pub(super) fn count(&mut self, now_ms: u64, request: &Request<'_>) {
        match request.outcome {
            Outcome::Answered if request.is_asset && self.assets_left > 0 => {
                self.assets += 1;
                self.assets_left -= 1;
            }
            Outcome::Answered => *self = Self::recovered(now_ms),
            Outcome::Failed => {
                if self.is_empty() {
                    self.began_ms = Some(now_ms);
                }
                if !request.is_asset {
                    self.assets_left = PAGE_ASSETS_MAX;
                }
                (self.errors, self.failed_ms) = (self.errors + 1, now_ms);
            }
            // One without a duration comes again with its line; see `Request::unlogged`.
            Outcome::Abandoned if request.duration_ms.is_some() => {
                (self.abandoned, self.failed_ms) = (self.abandoned + 1, now_ms);
            }
            Outcome::Abandoned | Outcome::Inconclusive => {}
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.errors + self.abandoned == 0
    }

    pub(super) fn streak(&self, now_ms: u64) -> Streak {
        Streak {
            errors: self.errors,
            abandoned: self.abandoned,
            assets: self.assets,
            began_ms_ago: self.began_ms.map(|at_ms| now_ms.saturating_sub(at_ms)),
            failure_ms_ago: now_ms.saturating_sub(self.failed_ms),
            success_ms_ago: self.recovered_ms.map(|at_ms| now_ms.saturating_sub(at_ms)),
        }
    }
}

#[derive(Debug)]
pub(super) struct Cell {
    pub(super) step: u32,
    class: u8,
    outcome: Outcome,
    bucket: Option<u8>,
    requests: u32,
    sum_ms: u32,
}

impl Series {
    pub(super) fn count(&mut self, step: u32, request: &Request<'_>) {
        let Request {
            class,
            duration_ms,
            outcome,
            ..
        } = *request;
        let is_logged = outcome != Outcome::Abandoned || duration_ms.is_some();
        self.classes[usize::from(class)] += u64::from(is_logged);
        let bucket = duration_ms.map(|ms| BOUNDS_MS.partition_point(|bound| *bound < ms) as u8);
        let duration_ms = duration_ms.unwrap_or(0);
        let mut current = self
            .cells
            .iter_mut()
            .rev()
            .take_while(|cell| cell.step == step);
        if let Some(cell) =
            current.find(|cell| (cell.class, cell.bucket, cell.outcome) == (class, bucket, outcome))
        {
            cell.requests += 1;
            cell.sum_ms = cell.sum_ms.saturating_add(duration_ms);
        } else {
            self.cells.push_back(Cell {
                step,
                class,
                outcome,
                bucket,
                requests: 1,
                sum_ms: duration_ms,
            });
        }
    }

    /// Forgets the steps before `first`.
    pub(super) fn expire(&mut self, first: u32) {
        self.cells
            .drain(..self.cells.partition_point(|cell| cell.step < first));
        if self.cells.is_empty() {
            self.cells.shrink_to_fit();
        }
    }

    pub(super) fn since(&self, first: u32) -> impl Iterator<Item = &Cell> {
        self.cells
            .iter()
            .rev()
            .take_while(move |cell| cell.step >= first)
    }

    /// The step after the last one with a response, if several clients have given up since `first` and since that step.
    pub(super) fn hangs_since(&self, first: u32) -> Option<u32> {
        let answered = self.since(first).find(|cell| !cell.is_abandoned())?;
        let next = answered.step + 1;
        (self.abandoned(next) >= ABANDONED_MIN).then_some(next)
    }

    pub(super) fn abandoned(&self, first: u32) -> u64 {
        let cells = self.since(first).filter(|cell| cell.is_abandoned());
        cells.map(|cell| u64::from(cell.requests)).sum()
    }

    /// A 5xx that only refuses a method is no error here.
    pub(super) fn tally(&self, first: u32) -> Tally {
        let mut tally = Tally::default();
        for cell in self.since(first) {
            tally.requests += u64::from(cell.requests);
            if cell.outcome == Outcome::Failed {
                tally.errors += u64::from(cell.requests);
            }
        }
        tally
    }
}

impl Cell {
    fn is_abandoned(&self) -> bool {
        self.outcome == Outcome::Abandoned
    }

    /// `seconds` is the length of the period that `counts` covers.
    pub(super) fn add_to(&self, counts: &mut Counts, seconds: f64) {
        if self.is_abandoned() && self.bucket.is_none() {
            // See `Request::unlogged`.
            return;
        }
        counts.per_second += f64::from(self.requests) / seconds;
        counts.classes[usize::from(self.class)] += u64::from(self.requests);
        if self.is_abandoned() {
            counts.abandoned += u64::from(self.requests);
        }
        if let Some(bucket) = self.bucket {
            counts.add_durations(
                BOUNDS_MS[usize::from(bucket)],
                self.requests.into(),
                self.sum_ms.into(),
            );
        }
    }
}
