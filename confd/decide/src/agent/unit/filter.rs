//! Keeps new instances out of a file while another unit of its program is behind, because that one may lack their protection.
//!
//! A unit that is behind is a *holder*, and its last good keys have the models (`followed.rs`). The other units leave out
//! the instances that a holder does not admit, and still take their own settings. The files of one `for_each` do not filter each other.

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use store_client::mirror::Snapshot;

use super::{Candidate, Ending, Progress, Role, Unit};
use crate::agent::{Context, Step};
use crate::followed::Likeness;
use crate::held_back::{Waiting, admit_instances, has_instances};
use crate::plan::Manifest;
use crate::reader::includes;

/// A resource that is behind the current keys.
#[derive(Debug, Clone)]
pub(crate) struct Holder {
    /// See [`Unit::family`].
    pub name: Arc<str>,
    pub(crate) models: Snapshot,
    pub(crate) likeness: Likeness,
    /// Otherwise it only waits for its quiet period.
    pub is_failing: bool,
    /// Its check and its text, if that check fails on instances alone. It may need them in a file that it includes.
    pub checked: Option<String>,
}

impl Holder {
    /// Files of one `for_each` with the same identity count as one holder.
    pub(crate) fn identity(&self) -> (&Arc<str>, i64, Likeness, bool, bool) {
        let (revision, is_checked) = (self.models.revision(), self.checked.is_some());
        (
            &self.name,
            revision,
            self.likeness,
            self.is_failing,
            is_checked,
        )
    }
}

impl PartialEq for Holder {
    fn eq(&self, other: &Self) -> bool {
        self.identity() == other.identity()
    }
}

/// What the last render has left out for the holders.
#[derive(Debug, Default)]
pub(super) struct Held {
    /// The keys before that.
    pub(super) source: Snapshot,
    waiting: Waiting,
    /// See [`crate::held_back::Merged::drained`].
    pub(super) drained: BTreeSet<String>,
    /// The holders' names, each with whether it fails.
    holders: BTreeSet<(bool, Arc<str>)>,
    is_logged: bool,
    /// The keys of the first render whose view could have instances. They have the models if a holder's keys are from before confd
    /// watched that view. Kept only while there are holders.
    pub(super) first_keys: Option<Snapshot>,
}

impl Held {
    pub(super) fn is_active(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The names of the holders that fail, or of the others.
    fn names(&self, is_failing: bool) -> Option<String> {
        let holders = self.holders.iter().filter(|holder| holder.0 == is_failing);
        let names: Vec<&str> = holders.map(|(_, name)| &**name).collect();
        (!names.is_empty()).then(|| names.join(" and "))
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
        let has_error = self.holders.iter().any(|(is_failing, _)| *is_failing);
        self.waiting.instances().filter(move |_| has_error)
    }

    /// The line for the log, once for each hold.
    pub(super) fn take_news(&mut self) -> Option<String> {
        let note = self.note();
        let was_logged = mem::replace(&mut self.is_logged, note.is_some());
        note.filter(|_| !was_logged)
    }
}

impl Unit {
    /// The name of the resource, or of the `for_each` that it belongs to.
    pub(crate) fn family(&self) -> &Arc<str> {
        &self.versions.family
    }

    pub(crate) fn is_held(&self) -> bool {
        self.held.is_active()
    }

    /// False for a single run, and for the built-in proxy, which has a process of its own.
    pub(super) fn may_be_held(&self) -> bool {
        !self.options.once && !self.options.noop && !self.resource().reach.is_built_in()
    }

    /// `None` unless the unit is behind. Rejected inputs that get another attempt count as behind until the service has accepted
    /// them, so that they are not blamed for the instances that they would release.
    pub(crate) fn holder(&self, is_joining: bool, manifest: &Manifest) -> Option<Holder> {
        let is_offered = self.part.role == Role::Offer && self.models.is_some();
        let is_failing = self.setback.is_some() || self.versions.error().is_some() || is_offered;
        let is_advancing = self.part.version.is_some()
            && self.part.candidate == Candidate::Current
            && !matches!(self.part.progress, Progress::Ended(Ending::Postponed));
        let is_slower = self.schedule.is_pending() && !is_joining && !is_advancing;
        if !(is_failing || is_slower) || !self.may_be_held() || self.resource().deleted {
            return None;
        }
        Some(Holder {
            name: self.family().clone(),
            models: self.models.as_ref().or(self.history.keys())?.clone(),
            likeness: Likeness::of(self.applied(manifest).is_some()),
            is_failing: is_failing || self.models.is_some(),
            checked: self.checked_text(),
        })
    }

    fn checked_text(&self) -> Option<String> {
        let fails_on_instances = matches!(self.status.stale, Some((Step::Check, ..)))
            && (self.base()).is_some_and(|base| !self.has_new_settings(base, &self.current.keys));
        fails_on_instances.then(|| {
            let resource = self.resource();
            let commands = resource.check_cmd.iter().chain(&resource.check_wrap);
            let text = self.status.text().unwrap_or_default();
            let texts: Vec<&str> = commands.map(String::as_str).chain([&*text]).collect();
            texts.join("\n")
        })
    }

    /// Leaves out the instances that the holders do not admit.
    pub(super) fn admitted(&mut self, source: Snapshot) -> Snapshot {
        let is_new = self.current.reads.is_none() && self.history.keys().is_none();
        if is_new && self.resource().expanded_from.is_none() {
            self.held.first_keys = Some(source.clone());
        }
        self.held.source = source;
        let is_followed = self.part.candidate == Candidate::Followed;
        self.filter(&self.part.round.holders, is_followed).0
    }

    /// Notes which of those instances the render has read. Returns false if it has got one, because an edit has widened the view.
    pub(super) fn note_held(&mut self) -> bool {
        let is_followed = self.part.candidate == Candidate::Followed;
        let (keys, held) = self.filter(&self.part.round.holders, is_followed);
        self.held = held;
        !self.held.is_active() || keys.differing_keys(&self.part.keys).is_empty()
    }

    fn filter(&self, holders: &[Holder], is_followed: bool) -> (Snapshot, Held) {
        let (scope, reads) = match self.followed.as_ref().filter(|_| is_followed) {
            Some(followed) => (&followed.scope, Some(&followed.reads)),
            None => (&self.versions.scope, self.current.reads.as_ref()),
        };
        let mut keys = self.held.source.clone();
        let mut held = Held {
            source: keys.clone(),
            is_logged: self.held.is_logged,
            first_keys: self.held.first_keys.clone(),
            ..Held::default()
        };
        let is_included = |text: &String| {
            let mut files = self.resource().parts().iter();
            files.any(|file| includes(text, &file.dest))
        };
        let mut seen = BTreeSet::new();
        let holders = holders.iter().filter(|holder| {
            self.may_be_held()
                && holder.name != *self.family()
                && !holder.checked.as_ref().is_some_and(is_included)
                && seen.insert((holder.models.revision(), holder.likeness))
        });
        for holder in holders {
            let first = self.held.first_keys.as_ref().filter(|first| {
                first.revision() > holder.models.revision() && !has_instances(&holder.models, scope)
            });
            let models = first.unwrap_or(&holder.models);
            let merged = admit_instances(models, &keys, scope, holder.likeness);
            let waiting = reads.map(|reads| merged.waiting(scope, reads));
            if let Some(waiting) = waiting.filter(|waiting| !waiting.is_empty()) {
                held.holders
                    .insert((holder.is_failing, holder.name.clone()));
                held.waiting.extend(waiting);
            }
            held.drained.extend(merged.drained);
            keys = merged.keys;
        }
        (keys, held)
    }

    /// Whether these holders admit other instances than the last render has.
    pub(crate) fn needs_refilter(&mut self, holders: &[Holder]) -> bool {
        let is_followed = self.followed.is_some();
        let has_render = if is_followed {
            self.status.later_fault.is_none()
        } else {
            self.setback.is_none() && self.current.reads.is_some()
        };
        if !has_render {
            return false;
        }
        let held = self.filter(holders, is_followed).1;
        let is_same = held.waiting == self.held.waiting;
        if is_same {
            self.held = held;
        }
        !is_same
    }

    /// Renders the same settings again. Those of a unit that waits for its quiet period do not come early.
    pub(crate) fn refilter(&mut self, context: &mut Context<'_>) {
        if matches!(self.part.progress, Progress::Ready(_)) {
            self.discard(context);
        }
        self.part.is_unwanted |= self.is_placed_in_pass() && self.is_due();
        let is_waiting = match self.part.progress {
            Progress::Ended(Ending::Postponed) => true,
            _ => self.part.version.is_none() && self.schedule.is_pending(),
        };
        self.part.progress = if is_waiting || self.followed.is_some() {
            self.fall_back(context)
        } else {
            self.render_current(context)
        };
    }
}
