//! A resource's two parts in `holds.rs`: it holds others back while it is behind, and it leaves out the instances that others
//! hold back. [`Candidate::Held`] is the current inputs without those instances, so the resource's own settings still apply.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::mem;
use std::ops::ControlFlow::{self, Break, Continue};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use store_client::mirror::Snapshot;

use super::{Candidate, Context, Ending, PassStep, Reconciler, State};
use crate::decide::held_back::{Merged, Waiting, admit_instances, has_instances};
use crate::decide::plan::Manifest;
use crate::decide::reader::{Reader, includes};

/// The longest that older inputs wait for the program's other files. One of those may hang in its reload.
const PEERS_WAIT_MAX: Duration = Duration::from_secs(10);

/// Another resource of the same program, which is behind the current keys.
#[derive(Debug, Clone)]
pub(in crate::decide::agent) struct Holder {
    /// See [`Reconciler::family`].
    pub(in crate::decide::agent) name: Arc<str>,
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

/// How far a resource is behind. Files of one `for_each` with equal values count as one holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::decide::agent) struct Lag {
    pub(in crate::decide::agent) is_failing: bool,
    /// The revision of its last good keys.
    revision: i64,
    /// The revision that has passed its check.
    checked: Option<i64>,
    is_held: bool,
    is_queued: bool,
    fails_on_instances: bool,
}

#[derive(Debug, Default)]
pub(super) struct Hold {
    /// The resources that keep instances out of this file.
    holders: Vec<Holder>,
    waiting: Waiting,
    /// See [`Merged::drained`].
    pub(super) drained: BTreeSet<String>,
    is_logged: bool,
    /// The failing resources that the file in place has been compared with.
    failing: Vec<Holder>,
    /// The resources that have failed, and are not known to work again.
    awaited: BTreeSet<Arc<str>>,
    /// The keys of the file in place.
    pub(super) published: Option<Snapshot>,
    /// Set while that file has instances which a failing resource does not admit: the last pass before this was found.
    ahead_since: Option<u64>,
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
    /// Whether it has another version or other settings than the file in place. Few passes need that comparison.
    has_new_inputs: OnceCell<bool>,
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
        let names: BTreeSet<&str> = holders.map(|holder| &*holder.name).collect();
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

    pub(super) fn release(&mut self) {
        self.holders.clear();
        (self.waiting, self.drained, self.is_logged) = Default::default();
    }

    pub(super) fn end_pass(&mut self) {
        self.checked = None;
    }
}

impl Reconciler {
    /// The name of the resource, or of the `for_each` that it belongs to.
    pub(in crate::decide::agent) fn family(&self) -> &Arc<str> {
        &self.versions.family
    }

    pub(in crate::decide::agent) fn is_held(&self) -> bool {
        self.hold.is_active()
    }

    pub(in crate::decide::agent) fn reader(&self) -> &Reader {
        &self.versions.reader
    }

    /// False for a single run, and for the built-in proxy, which has a process of its own.
    pub(in crate::decide::agent) fn may_be_held(&self) -> bool {
        !self.options.once && !self.options.noop && !self.resource().reach.is_built_in()
    }

    pub(in crate::decide::agent) fn keys_before_failure(&self) -> Option<&Snapshot> {
        self.hold.before_failure.as_ref()
    }

    /// Call this for a new resource, with the last good keys of a failing one that had its destination.
    pub(in crate::decide::agent) fn inherit_failure(&mut self, keys: Option<Snapshot>) {
        self.hold.before_failure = keys;
    }

    /// Remembers the last good keys when the resource begins to fail.
    pub(in crate::decide::agent) fn note_failure(&mut self, keys: &Snapshot, manifest: &Manifest) {
        let known = self.hold.before_failure.take();
        // A service that does not run, or that fails with any file, finds the newest one.
        let content = self.current.content;
        let is_in_place =
            || !self.is_busy() && content.is_some() && content == self.applied(manifest);
        let is_retrying = known.is_some() && (self.is_busy() || self.schedule.is_urgent());
        let has_failed_now = self
            .trying()
            .is_some_and(|(candidate, _)| !candidate.has_current_settings());
        let is_failing = is_retrying
            || has_failed_now
            || self.versions.error().is_some()
            || self.status.is_kept
            || (self.status.stale.is_some() && !is_in_place());
        if is_failing && self.may_be_held() {
            // A rollback can go back further than the last success.
            let tried = self.trying().and_then(|(tried, _)| self.inputs_of(tried));
            let good = known.iter().chain(self.history.keys());
            let good = good.chain(tried.map(|inputs| &inputs.keys));
            let oldest = good.min_by_key(|keys| keys.revision());
            self.hold.before_failure = Some(oldest.unwrap_or(keys).clone());
        }
    }

    /// `None` if the resource has nothing left to do, or has no keys to compare with.
    pub(in crate::decide::agent) fn lag(&self) -> Option<Lag> {
        let is_pending =
            self.is_busy() || self.schedule.is_debouncing() || self.schedule.is_urgent();
        let (failing, checked) = (
            self.hold.before_failure.as_ref(),
            self.hold.checked.as_ref(),
        );
        let good = failing.or_else(|| self.history.keys().filter(|_| is_pending));
        Some(Lag {
            is_failing: failing.is_some(),
            revision: good?.revision(),
            checked: (checked.filter(|_| failing.is_none() || self.pass.is_queued))
                .map(|checked| checked.keys.revision()),
            is_held: failing.is_none() && matches!(self.trying(), Some((Candidate::Held, _))),
            is_queued: self.pass.is_queued,
            fails_on_instances: self.status.fails_on_instances,
        })
    }

    /// Whether each separate resource of its program with this lag gives a holder with the same keys.
    pub(in crate::decide::agent) fn is_like_its_program(&self, lag: Lag) -> bool {
        let is_decided_together = self.is_decided_by_shared_reload() && !lag.is_held;
        self.resource().expanded_from.is_none()
            && !lag.fails_on_instances
            && (lag.checked.is_none() || is_decided_together)
    }

    /// The names of the holders that this resource remembers.
    pub(in crate::decide::agent) fn known_holders(&self) -> impl Iterator<Item = &str> {
        let holders = self.hold.holders.iter().map(|holder| &holder.name);
        holders.chain(&self.hold.awaited).map(|name| &**name)
    }

    fn is_decided_by_shared_reload(&self) -> bool {
        self.pass.is_queued
            && !self.resource().is_verified()
            && self.versions.error().is_none()
            && !self.is_rolling_back()
    }

    /// Call this only if it has a [`Lag`]. `shares_reload` says that one reload loads its file and that of the asker.
    pub(in crate::decide::agent) fn as_holder(&self, shares_reload: bool) -> Option<Holder> {
        let holder = |keys: &Snapshot, is_failing| Holder {
            name: self.family().clone(),
            keys: keys.clone(),
            is_failing,
        };
        let checked = self.hold.checked.as_ref();
        // One reload accepts or rejects both files, and each may refer to the new instances of the other.
        let is_decided_together = shares_reload && self.is_decided_by_shared_reload();
        if let Some(checked) = checked.filter(|_| is_decided_together) {
            return Some(holder(&checked.keys, false));
        }
        if let Some(keys) = &self.hold.before_failure {
            return Some(holder(keys, true));
        }
        // Otherwise the service may still reject the file. But if both files wait for each other, one has to go first.
        let is_waiting = matches!(self.trying(), Some((Candidate::Held, _)));
        let has_only_instances = |checked: &&Checked| {
            let compare = || {
                self.base()
                    .is_none_or(|base| self.has_new_inputs(base, &checked.keys))
            };
            !*checked.has_new_inputs.get_or_init(compare)
        };
        let checked = checked
            .filter(|_| shares_reload || is_waiting)
            .filter(has_only_instances);
        Some(holder(
            checked.map_or(self.history.keys()?, |checked| &checked.keys),
            false,
        ))
    }

    /// Whether this resource's check or reload may fail only because it includes the other file, which lacks the new instances.
    pub(in crate::decide::agent) fn check_needs(&self, other: &Self) -> bool {
        if !self.status.fails_on_instances || self.status.stale.is_none() {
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

    pub(super) fn note_first_keys(&mut self, keys: &Snapshot) {
        let is_new = self.current.reads.is_none() && self.history.keys().is_none();
        if is_new && self.resource().expanded_from.is_none() {
            self.hold.first_keys = Some(keys.clone());
        }
    }

    /// The keys from which [`Candidate::Followed`] takes its instances.
    pub(super) fn admitted_by_failing(&mut self, keys: &Snapshot, holders: &[Holder]) -> Snapshot {
        let failing = holders.iter().filter(|holder| holder.is_failing);
        self.hold.holders = self.objecting(failing, keys);
        self.admitted(keys)
    }

    /// Leaves out the instances that the holders do not admit, and notes them for the status.
    pub(super) fn admitted(&mut self, keys: &Snapshot) -> Snapshot {
        let mut keys = keys.clone();
        let (mut waiting, mut drained) = (Waiting::default(), BTreeSet::new());
        for holder in &self.hold.holders {
            let merged = self.admit(holder, &keys);
            waiting.extend(self.waiting_in(&merged));
            drained.extend(merged.drained);
            keys = merged.keys;
        }
        (self.hold.waiting, self.hold.drained) = (waiting, drained);
        keys
    }

    /// The keys as far as this holder admits them.
    fn admit(&self, holder: &Holder, keys: &Snapshot) -> Merged {
        admit_instances(self.models(holder), keys, &self.versions.scope)
    }

    fn waiting_in(&self, merged: &Merged) -> Waiting {
        let mut waiting = Waiting::default();
        let followed = self.followed.iter().map(|followed| &followed.reads);
        for reads in self.current.reads.iter().chain(followed) {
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
            let merged = self.admit(holder, keys);
            !self.waiting_in(&merged).is_empty()
        };
        holders.filter(objects).cloned().collect()
    }

    /// Whether one of these holders does not admit an instance of the last render.
    pub(super) fn is_objected_to(&self, holders: &[Holder]) -> bool {
        !self.objecting(holders.iter(), &self.pass.keys).is_empty()
    }

    fn models<'a>(&'a self, holder: &'a Holder) -> &'a Snapshot {
        let first = self.hold.first_keys.as_ref();
        let newer = first.filter(|first| first.revision() > holder.keys.revision());
        let newer = newer.filter(|_| !has_instances(&holder.keys, &self.versions.scope));
        newer.unwrap_or(&holder.keys)
    }

    /// Ends the candidate if it has read an instance that one of these holders does not admit.
    fn hold_for<'a>(
        &mut self,
        candidate: Candidate,
        holders: impl Iterator<Item = &'a Holder>,
    ) -> ControlFlow<Ending> {
        // A held render has nothing more to leave out for its own holders. Older settings wait only for errors.
        let is_new = |holder: &&Holder| {
            (candidate == Candidate::Current || !self.hold.holders.contains(holder))
                && (candidate.has_current_settings() || holder.is_failing)
        };
        let found = self.objecting(holders.filter(is_new), &self.pass.keys);
        if found.is_empty() {
            self.hold.published = Some(self.pass.keys.clone());
            return Continue(());
        }
        if candidate == Candidate::Current {
            self.hold.holders.clear();
        }
        self.hold.holders.extend(found);
        Break(Ending::Held)
    }

    /// Call this before the file is replaced.
    pub(super) fn await_holders(
        &mut self,
        candidate: Candidate,
        context: &Context<'_>,
    ) -> ControlFlow<Ending> {
        if candidate == Candidate::Current {
            self.hold.checked = Some(Checked {
                keys: self.current.keys.clone(),
                has_new_inputs: OnceCell::new(),
            });
        }
        self.hold_for(candidate, context.holders.iter())
    }

    /// Call this if the render is in place already. Only a failure takes an instance out again.
    pub(super) fn await_failing_holders(
        &mut self,
        candidate: Candidate,
        context: &Context<'_>,
    ) -> ControlFlow<Ending> {
        let failing = context.holders.iter().filter(|holder| holder.is_failing);
        self.hold_for(candidate, failing)
    }

    /// Whether a failing one of these holders does not admit an instance of these keys.
    pub(super) fn is_refused_by(&self, holders: &[Holder], keys: &Snapshot) -> bool {
        let is_older =
            |holder: &&Holder| holder.is_failing && holder.keys.revision() < keys.revision();
        !self
            .objecting(holders.iter().filter(is_older), keys)
            .is_empty()
    }

    /// Whether the file has yet to drop an instance for a failing resource.
    pub(in crate::decide::agent) fn is_ahead(&self) -> bool {
        self.hold.ahead_since.is_some()
    }

    /// If the pass waits for the program's other files: when it stops waiting.
    pub(in crate::decide::agent) fn awaits_peers_until(&self) -> Option<Duration> {
        match self.state {
            State::Trying {
                step: PassStep::AwaitPeers,
                since,
                ..
            } => Some(since + PEERS_WAIT_MAX),
            _ => None,
        }
    }

    /// Schedules a pass if a holder has moved on, or a new failure finds this file ahead.
    pub(in crate::decide::agent) fn review_hold(
        &mut self,
        now: Duration,
        mut holders: Vec<Holder>,
        manifest: &mut Manifest,
    ) {
        if !self
            .hold
            .holders
            .iter()
            .all(|known| holders.contains(known))
        {
            self.hold.release();
            // Otherwise the rollback of suspect inputs would take that file along, and hold this one again.
            self.pass.is_isolated |= self.rejection(manifest).is_some() && !self.is_busy();
            self.schedule.repeat(now, "another file has caught up");
        }
        // A file that was failing may still be rejected again.
        let is_undecided =
            |holder: &Holder| !holder.is_failing && self.hold.awaited.contains(&holder.name);
        let is_undecided = holders.iter().any(is_undecided);
        holders.retain(|holder| holder.is_failing);
        if holders
            .iter()
            .any(|holder| !self.hold.failing.contains(holder))
        {
            self.hold.ahead_since = Some(self.pass.number);
        }
        self.hold.failing.clone_from(&holders);
        self.hold
            .awaited
            .extend(holders.iter().map(|holder| holder.name.clone()));
        self.review_lead(now, &holders);
        if self.trying().is_some() || is_undecided {
            return;
        }
        if holders.is_empty() {
            self.hold.first_keys = None;
        }
        let count = self.hold.awaited.len();
        self.hold.awaited = holders.into_iter().map(|holder| holder.name).collect();
        if self.hold.awaited.len() < count {
            self.retry_after_repair(now, manifest);
        }
    }

    /// A file that fails only at its reload may do so after this one has published the instance. One pass then drops it.
    fn review_lead(&mut self, now: Duration, failing: &[Holder]) {
        let is_replacing = matches!(self.trying(), Some((_, PassStep::Replace { .. })));
        let Some(since) = self.hold.ahead_since.filter(|_| !is_replacing) else {
            return;
        };
        let is_idle = self.trying().is_none();
        let is_ahead = self.hold.published.as_ref().is_some_and(|keys| {
            // Before the first render, the template may read any instance.
            (self.current.reads.is_none() && !failing.is_empty())
                || self.is_refused_by(failing, keys)
        });
        if !is_ahead || (is_idle && self.pass.number > since) {
            self.hold.ahead_since = None;
        } else if is_idle && !self.schedule.is_urgent() {
            self.schedule
                .repeat(now, "new instances wait for another file");
        }
    }
}
