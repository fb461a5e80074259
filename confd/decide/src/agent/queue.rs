//! Pure: Limits the steps that run at a time. A first start with hundreds of files must not fork hundreds of checks, and one
//! resource's slow steps must not delay the others.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;
use std::time::Duration;

use super::{Done, Effect};

/// Most steps that render or write at a time. Waiting for a command takes none of these places.
pub(super) const WORKING_MAX: usize = 8;
/// Most steps of one `for_each` at a time.
const FAMILY_MAX: usize = 16;
/// The same for all resources together.
const RUNNING_MAX: usize = 8 * FAMILY_MAX;
/// After 1 s a render no longer counts as working. It forks nothing, and others must not wait for it.
const SLOW_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Queue {
    /// By the name of the resource, or of its `for_each`.
    waiting: BTreeMap<Arc<str>, VecDeque<Effect>>,
    /// The resources take turns, and this one had the last.
    served: Arc<str>,
    running: Vec<Running>,
}

#[derive(Debug)]
struct Running {
    name: String,
    pass: u64,
    family: Arc<str>,
    /// A rollback may run beside the unit's reload.
    is_reload: bool,
    works_until: Duration,
}

impl Queue {
    /// A file that has begun goes first, so that few renders wait in memory.
    pub(super) fn push(&mut self, family: Arc<str>, step: Effect) {
        let steps = self.waiting.entry(family).or_default();
        if matches!(step, Effect::Render { .. }) {
            steps.push_back(step);
        } else {
            steps.push_front(step);
        }
    }

    /// The next step, if there is a place for it.
    pub(super) fn pop(&mut self, now: Duration) -> Option<Effect> {
        let working = self.running.iter().filter(|step| step.works_until > now);
        if working.count() >= WORKING_MAX || self.running.len() >= RUNNING_MAX {
            return None;
        }
        let later = self
            .waiting
            .range::<str, _>((Excluded(&*self.served), Unbounded));
        let (family, _) = later.chain(&self.waiting).find(|(family, _)| {
            let own = self.running.iter().filter(|step| step.family == **family);
            own.count() < FAMILY_MAX
        })?;
        self.served = family.clone();
        let steps = self.waiting.get_mut(&self.served)?;
        let step = steps.pop_front()?;
        if steps.is_empty() {
            self.waiting.remove(&self.served);
        }
        let (name, pass) = step.step()?;
        self.running.push(Running {
            name: name.to_owned(),
            pass,
            family: self.served.clone(),
            is_reload: matches!(step, Effect::Reload { .. }),
            works_until: match step {
                Effect::Render { .. } => now + SLOW_AFTER,
                Effect::Stage { .. } | Effect::Compare { .. } | Effect::Replace { .. } => {
                    Duration::MAX
                }
                _ => Duration::ZERO,
            },
        });
        Some(step)
    }

    pub(super) fn finish(&mut self, name: &str, pass: u64, done: &Done) {
        let is_reload = matches!(done, Done::Reloaded(_));
        self.running
            .retain(|step| (&*step.name, step.pass, step.is_reload) != (name, pass, is_reload));
    }

    /// When a slow render frees its place for a step that waits.
    pub(super) fn next_place(&self, now: Duration) -> Option<Duration> {
        let ends = self.running.iter().map(|step| step.works_until);
        let first = ends.filter(|end| now < *end && *end < Duration::MAX).min();
        first.filter(|_| !self.waiting.is_empty())
    }

    pub(super) fn running(&self) -> impl Iterator<Item = &str> {
        self.running.iter().map(|step| step.name.as_str())
    }
}
