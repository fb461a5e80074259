//! A resource's two parts in `holds.rs`: it holds others back while it is behind, and it leaves out the instances that others
//! hold back. A *held* pass is an ordinary pass without those instances, so the resource's own settings still apply.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::mem;
use std::time::Duration;

use bytes::Bytes;
use store_client::mirror::Snapshot;

use super::fallback::Inputs;
use super::{Next, PassState, Reconciler};
use crate::decide::agent::{Effect, Step};
use crate::decide::held_back::{Merged, Waiting, admit_instances, has_instances, merge};
use crate::decide::plan::Manifest;
use crate::decide::reader::{Reader, includes};

/// Another resource of the same program, which is behind the current keys.
#[derive(Debug, Clone)]
pub(in crate::decide::agent) struct Holder {
    /// See [`Reconciler::family`].
    pub(in crate::decide::agent) name: String,
    /// The newest keys that it is known to work with. They have the models.
    pub(in crate::decide::agent) keys: Snapshot,
    /// Otherwise it has only not finished its newest change yet.
    pub(in crate::decide::agent) is_failing: bool,
}

impl PartialEq for Holder {
    fn eq(&self, other: &Self) -> bool {
        (&self.name, self.keys.revision(), self.is_failing)
            == (&other.name, other.keys.revision(), other.is_failing)
    }
}

#[derive(Debug, Default)]
pub(super) struct Hold {
    /// The resources that keep instances out of this file.
    holders: Vec<Holder>,
    stage: Stage,
    waiting: Waiting,
    /// See [`Merged::drained`].
    pub(super) drained: BTreeSet<String>,
    is_logged: bool,
    /// The failing resources that the file in place has been compared with.
    compared: Vec<Holder>,
    /// The keys of the first pass whose view could have instances. They have the models if a holder's keys are from before confd
    /// watched that view. Kept only while there are holders.
    pub(super) first_keys: Option<Snapshot>,
    /// While this resource fails: its last good keys.
    before_failure: Option<Snapshot>,
    checked: Option<Checked>,
}

/// The running pass, once it has passed the check.
#[derive(Debug)]
struct Checked {
    keys: Snapshot,
    /// The inputs of the file that it replaces.
    replaced: Option<Inputs>,
    /// Whether it has another version or other settings than those. Few passes need that comparison.
    has_new_inputs: OnceCell<bool>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
enum Stage {
    /// The running or next pass has all instances.
    #[default]
    Whole,
    Due,
    Running,
}

impl Hold {
    pub(super) fn is_active(&self) -> bool {
        !self.holders.is_empty()
    }

    /// The names of the holders that fail, or of the others.
    fn names(&self, is_failing: bool) -> Option<String> {
        let holders = self
            .holders
            .iter()
            .filter(|holder| holder.is_failing == is_failing);
        let names: BTreeSet<&str> = holders.map(|holder| holder.name.as_str()).collect();
        (!names.is_empty()).then(|| names.into_iter().collect::<Vec<_>>().join(" and "))
    }

    /// The line for the status, if a holder fails.
    pub(super) fn note(&self) -> Option<String> {
        self.waiting
            .note(&format!("the error of {}", self.names(true)?))
    }

    /// The line for a holder that is merely slower, which is no problem.
    pub(super) fn delay(&self) -> Option<String> {
        let names = self.names(false)?;
        Some(format!(
            "new instances wait until {names} has applied its latest change"
        ))
    }

    /// The instances that wait for an error.
    pub(super) fn instances(&self) -> impl Iterator<Item = &Bytes> {
        let has_error = self.holders.iter().any(|holder| holder.is_failing);
        self.waiting.instances().filter(move |_| has_error)
    }

    /// The line for the log, once for each hold.
    pub(super) fn take_news(&mut self) -> Option<String> {
        self.note()
            .filter(|_| !mem::replace(&mut self.is_logged, true))
    }

    fn release(&mut self) {
        self.holders.clear();
        (self.waiting, self.drained, self.is_logged) = Default::default();
        if self.stage == Stage::Due {
            self.stage = Stage::Whole;
        }
    }

    /// Call this when an ordinary pass has succeeded.
    pub(super) fn succeed(&mut self) {
        if self.stage == Stage::Whole {
            self.release();
        }
    }

    /// Call this when any pass has ended. The check of the whole keys counts until the held pass is over.
    pub(super) fn end_pass(&mut self) {
        if self.stage != Stage::Due {
            (self.stage, self.checked) = (Stage::Whole, None);
        }
    }
}

impl Reconciler {
    /// The name of the resource, or of the `for_each` that it belongs to.
    pub(in crate::decide::agent) fn family(&self) -> &str {
        let owner = self.resource().expanded_from.as_ref();
        owner.map_or(&self.name, |owner| &owner.resource)
    }

    pub(in crate::decide::agent) fn reader(&self) -> &Reader {
        &self.versions.reader
    }

    /// False for a single run, and for the built-in proxy, which has a process of its own.
    pub(in crate::decide::agent) fn may_be_held(&self) -> bool {
        !self.options.once && !self.options.noop && !self.resource().reach.is_built_in()
    }

    /// The keys of the running pass, if only its reload can still reject them.
    pub(in crate::decide::agent) fn keys_at_reload(&self) -> Option<&Snapshot> {
        let checked = self.hold.checked.as_ref();
        Some(&checked.filter(|_| !self.resource().is_verified())?.keys)
    }

    /// New instances count once they have passed the check. New settings do not, because the service may still reject them.
    fn keys_of_pass<'a>(&self, checked: &'a Checked) -> &'a Snapshot {
        let has_new_inputs = |replaced: &&Inputs| {
            let compare = || {
                self.has_new_inputs(
                    replaced,
                    &merge(&replaced.keys, &checked.keys, &self.versions.scope),
                )
            };
            *checked.has_new_inputs.get_or_init(compare)
        };
        let replaced = checked.replaced.as_ref().filter(has_new_inputs);
        replaced.map_or(&checked.keys, |replaced| &replaced.keys)
    }

    pub(in crate::decide::agent) fn keys_before_failure(&self) -> Option<&Snapshot> {
        self.hold.before_failure.as_ref()
    }

    /// Call this for a new resource, with the last good keys of a failing one that had its destination.
    pub(in crate::decide::agent) fn inherit_failure(&mut self, keys: Option<Snapshot>) {
        self.hold.before_failure = keys;
    }

    /// Remembers the last good keys when the resource begins to fail. Returns whether it fails or is held.
    pub(in crate::decide::agent) fn note_failure(
        &mut self,
        keys: &Snapshot,
        manifest: &Manifest,
    ) -> bool {
        let known = self.hold.before_failure.take();
        // A service that does not run, or that fails with any file, finds the newest one.
        let content = self.fallback.content;
        let is_in_place =
            || !self.is_busy() && content.is_some() && content == self.applied(manifest);
        let is_retrying = known.is_some() && (self.is_busy() || self.schedule.is_urgent());
        let is_failing = is_retrying
            || self.versions.error().is_some()
            || self.status.is_kept
            || (self.status.stale.is_some() && !is_in_place());
        if is_failing && self.may_be_held() {
            // A rollback can go back further than the last success.
            let good = known.iter().chain(self.keys_in_place(manifest));
            let oldest = good.min_by_key(|keys| keys.revision());
            self.hold.before_failure = Some(oldest.unwrap_or(keys).clone());
        }
        is_failing || self.hold.is_active()
    }

    /// `None` if the resource has nothing left to do, or has no keys to compare with.
    pub(in crate::decide::agent) fn as_holder(&self, manifest: &Manifest) -> Option<Holder> {
        let is_pending =
            self.is_busy() || self.schedule.is_debouncing() || self.schedule.is_urgent();
        let keys = match &self.hold.before_failure {
            Some(keys) => keys,
            None if is_pending && self.may_be_held() => match &self.hold.checked {
                Some(checked) => self.keys_of_pass(checked),
                None => self.keys_in_place(manifest)?,
            },
            None => return None,
        };
        Some(Holder {
            name: self.family().to_owned(),
            keys: keys.clone(),
            is_failing: self.hold.before_failure.is_some(),
        })
    }

    /// Whether this resource's check may fail only because it includes the other file, which lacks the new instances.
    pub(in crate::decide::agent) fn check_needs(&self, other: &Self) -> bool {
        if !matches!(self.status.stale, Some((Step::Check, ..))) || self.fallback.has_new_inputs {
            return false;
        }
        let resource = self.resource();
        let text = self.status.text().unwrap_or_default();
        let texts = [&resource.check_cmd, &resource.check_wrap];
        let mut texts = texts
            .into_iter()
            .flatten()
            .map(String::as_str)
            .chain([&*text]);
        let files = other.resource().parts();
        texts.any(|text| files.iter().any(|file| includes(text, &file.dest)))
    }

    /// The keys for the ordinary pass that starts now.
    pub(super) fn keys_for_pass(&mut self, keys: &Snapshot) -> Snapshot {
        if self.reads.is_none() && self.resource().expanded_from.is_none() {
            self.hold.first_keys = Some(keys.clone());
        }
        if self.hold.stage != Stage::Due {
            return keys.clone();
        }
        self.hold.stage = Stage::Running;
        self.admitted(keys)
    }

    /// The keys from which the fallback pass that starts now takes its instances.
    pub(super) fn keys_for_fallback(&mut self, keys: &Snapshot, holders: &[Holder]) -> Snapshot {
        let failing = holders.iter().filter(|holder| holder.is_failing);
        self.hold.holders = self.objecting(failing, keys);
        self.admitted(keys)
    }

    /// Leaves out the instances that the holders do not admit, and notes them for the status.
    fn admitted(&mut self, keys: &Snapshot) -> Snapshot {
        let (mut keys, scope) = (keys.clone(), &self.versions.scope);
        let (mut waiting, mut drained) = (Waiting::default(), BTreeSet::new());
        for holder in &self.hold.holders {
            let merged = admit_instances(self.models(holder), &keys, scope);
            waiting.extend(self.waiting_in(&merged));
            drained.extend(merged.drained);
            keys = merged.keys;
        }
        (self.hold.waiting, self.hold.drained) = (waiting, drained);
        keys
    }

    fn waiting_in(&self, merged: &Merged) -> Waiting {
        let mut waiting = Waiting::default();
        for reads in self.reads.iter().chain(&self.fallback.reads) {
            waiting.extend(merged.waiting(&self.versions.scope, reads));
        }
        waiting
    }

    /// The holders that do not admit an instance of these keys which the template reads.
    fn objecting<'a>(
        &self,
        holders: impl Iterator<Item = &'a Holder>,
        keys: &Snapshot,
    ) -> Vec<Holder> {
        let objects = |holder: &&Holder| {
            let merged = admit_instances(self.models(holder), keys, &self.versions.scope);
            !self.waiting_in(&merged).is_empty()
        };
        holders.filter(objects).cloned().collect()
    }

    fn models<'a>(&'a self, holder: &'a Holder) -> &'a Snapshot {
        let first = self.hold.first_keys.as_ref();
        let newer = first.filter(|first| first.revision() > holder.keys.revision());
        let newer = newer.filter(|_| !has_instances(&holder.keys, &self.versions.scope));
        newer.unwrap_or(&holder.keys)
    }

    /// Schedules a held pass if the last ordinary pass has read an instance that one of these holders does not admit.
    fn hold_for(&mut self, now: Duration, holders: &[Holder]) -> bool {
        let found = self.objecting(holders.iter(), self.fallback.keys());
        if found.is_empty() {
            return false;
        }
        if self.hold.stage != Stage::Running {
            self.hold.holders.clear();
        }
        self.hold.holders.extend(found);
        self.hold.stage = Stage::Due;
        self.schedule
            .repeat(now, "new instances wait for another file");
        true
    }

    /// Call this before the file is replaced. Returns the end of the pass if it must start again with fewer instances.
    pub(super) fn await_holders(
        &mut self,
        now: Duration,
        holders: &[Holder],
        manifest: &Manifest,
    ) -> Option<Next> {
        if self.fallback.is_running() {
            return None;
        }
        if self.hold.stage != Stage::Running {
            self.hold.checked = Some(Checked {
                keys: self.fallback.keys().clone(),
                replaced: self.inputs_in_place(manifest).cloned(),
                has_new_inputs: OnceCell::new(),
            });
        }
        let name = self.name.clone();
        self.hold_for(now, holders)
            .then_some(Next::Perform(Effect::Discard { name }))
    }

    pub(in crate::decide::agent) fn review_hold(
        &mut self,
        now: Duration,
        mut holders: Vec<Holder>,
    ) {
        if !self
            .hold
            .holders
            .iter()
            .all(|known| holders.contains(known))
        {
            self.hold.release();
            self.schedule.repeat(now, "another file has caught up");
        }
        if !matches!(self.state, PassState::Idle) {
            return;
        }
        holders.retain(|holder| holder.is_failing);
        if holders.is_empty() {
            self.hold.first_keys = None;
        }
        // A file that fails only at its reload may do so after this one has published the instance.
        if holders != self.hold.compared && self.hold.stage == Stage::Whole {
            let known = self.hold.holders.clone();
            if self.hold_for(now, &holders) {
                self.hold.holders.extend(known);
            }
            self.hold.compared = holders;
        }
    }
}
