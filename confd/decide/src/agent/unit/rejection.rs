//! A unit's side of a rollback: what it has changed, its step back, and the marks that keep rejected inputs from the service.
//!
//! A failure belongs to its *suspects*: the version, the settings and the waiting instances in which the inputs differ from the
//! accepted ones. The manifest keeps those of a rejection, because trying them again is not harmless.

use catalog::hash::fnv_1a;
use confd_templates::render::hash::ContentHash;
use store_client::mirror::{ChangeKind, Snapshot};

use super::placement::Placed;
use super::{Accepted, Candidate, Failure, Progress, Retry, Role, Setback, Unit};
use crate::agent::{Context, Fault, FaultKind, Step};
use crate::held_back::{has_instances, merge, settings};
use crate::plan::{Generation, Manifest, Record, Rejection, Suspects};

/// 32 keep the manifest small. Beyond that, one more hash stands for the rest.
const SUSPECTS_MAX: usize = 32;
/// The suspect that all inputs have.
const ANY_INPUT: u64 = 0;

/// A version of the resource, and keys.
pub(super) type Inputs<'a> = (ContentHash, &'a Snapshot);

/// In what the file in place differs from the one that the service has accepted. The likelier cause of a failure comes last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Change {
    /// Only in instances that the accepted inputs admit.
    Instances,
    /// In its version, its settings or a new kind of instance.
    Inputs,
}

/// The unit was rolled back in the running pass.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Undone {
    /// It had the current inputs, which the manifest now marks.
    pub(crate) is_marked: bool,
    /// The service has not rejected these suspects before.
    pub is_new: bool,
    /// If this unit is the cause, its settings are. Otherwise it may be an instance, and the unit is retried.
    pub(super) is_conclusive: bool,
    pub(super) was_proven: bool,
    pub(super) is_exit: bool,
    /// The service is at fault.
    pub(super) is_acquitted: bool,
}

impl Unit {
    /// Why the service must not get this render of the current inputs.
    pub(super) fn withholding(
        &mut self,
        content: ContentHash,
        manifest: &Manifest,
    ) -> Option<Setback> {
        if self.resource().deleted || self.is_proposing() {
            return None;
        }
        let tried = (self.versions.active.version, &self.current.keys);
        let unrecorded = Record::default();
        let record = self.record(manifest).unwrap_or(&unrecorded);
        let marks = record.suspects().filter(|marks| !marks.is_empty());
        let is_same = |marks: &Suspects| *marks == self.suspects(self.base(), tried);
        // An earlier pass has offered it, and the service has yet to evaluate it.
        let is_offered = self.has_current() && self.is_due() && record.applied == Some(content);
        let is_known = !(self.part.role == Role::Offer || is_offered)
            && (record.bad == Some(content) || (self.may_follow() && marks.is_some_and(is_same)));
        let is_family_rejected = self.part.round.rejected.contains(self.family());
        let was_suspect = match marks {
            _ if !self.may_be_held() || !self.resource().rollback => false,
            // The service has rejected these inputs in another file of the `for_each`, or before this name vanished.
            _ if record.proven().is_none()
                && (is_family_rejected || self.history.has_returned()) =>
            {
                true
            }
            Some(marks) => self.has_any(marks, tried),
            // muster 0.7 has recorded no suspects.
            None => {
                record.rejection.is_none()
                    && record.bad.is_some()
                    && record.applied != Some(content)
            }
        };
        let is_removable = record.bad == Some(content) && self.history.is_created;
        let has_alternative = record.applied.is_none()
            || is_removable
            || record.good.iter().any(|good| good.hash != content);
        let is_away = self.part.is_away || self.exec.state.is_pending();
        let must_wait = was_suspect && is_away && has_alternative;
        let is_owed = self.setback == Some(Setback::AwaitsService)
            || (must_wait && self.is_unproven(manifest));
        self.part.was_suspect = was_suspect;
        if is_known && !is_owed {
            Some(Setback::Rejected)
        } else {
            (is_known || must_wait).then_some(Setback::AwaitsService)
        }
    }

    /// Whether the rejected inputs are retried. A rollback that 0.8 has not finished has no suspects, so its file is retried if
    /// the copy may have dead addresses.
    pub(super) fn is_unproven(&self, manifest: &Manifest) -> bool {
        match self.rejection(manifest) {
            Some(Rejection::Unproven(_)) => true,
            Some(Rejection::Proven(marks)) => marks.is_empty() && self.history.has_instances(),
            Some(Rejection::Manual) | None => false,
        }
    }

    fn rejection<'a>(&self, manifest: &'a Manifest) -> Option<&'a Rejection> {
        self.record(manifest)?.rejection.as_ref()
    }

    /// Whether the service has rejected the current settings, which wait for a change or for their turn.
    pub(crate) fn is_rejected(&self, manifest: &Manifest) -> bool {
        let marks = self.record(manifest).and_then(Record::suspects);
        matches!(
            self.setback,
            Some(Setback::Rejected | Setback::AwaitsService)
        ) && marks.is_some_and(|marks| !marks.is_empty())
    }

    /// The same for a file that the service has accepted before. Other files of its `for_each` would get those settings too.
    pub(crate) fn has_rejected_edit(&self, manifest: &Manifest) -> bool {
        self.is_rejected(manifest) && self.record(manifest).and_then(Record::proven).is_some()
    }

    /// Whether the rejected inputs may have ended the service.
    pub(crate) fn has_crashed(&self) -> bool {
        matches!(&self.status.stale, Some((_, fault, _)) if fault.kind == FaultKind::Exit)
    }

    /// Whether the current inputs are owed another attempt, which the service can evaluate now.
    pub(super) fn awaits_turn(&self, is_away: bool, manifest: &Manifest) -> bool {
        let is_away = is_away || self.exec.state.is_pending();
        match self.setback {
            _ if self.baseline.is_some() => false,
            Some(Setback::AwaitsService) => !is_away,
            Some(Setback::Rejected) => {
                self.is_unproven(manifest) && !(is_away && self.is_rejected(manifest))
            }
            _ => false,
        }
    }

    /// Whether the failure of the last attempt makes the reconciler roll back.
    pub(crate) fn calls_for_rollback(&self, is_excused: bool, manifest: &Manifest) -> bool {
        self.failure().is_some_and(|failure| match failure.step {
            _ if !self.resource().rollback || failure.fault.is_unheard() => false,
            _ if failure.is_exit() => true,
            Step::Reload => !is_excused,
            // A service that has just started may not respond yet. Other files are no cause if this one has not changed.
            Step::Verify => {
                !is_excused
                    && !self.exec.read_at_start
                    && self.change(self.may_remove(failure), manifest).is_some()
            }
            _ => false,
        })
    }

    /// Whether the removal of a first file could end this failure.
    pub(crate) fn may_remove(&self, Failure { step, fault }: &Failure) -> bool {
        let resource = self.resource();
        match fault.kind {
            FaultKind::Exit => true,
            // Any other verification may fail because the service has yet to start, and needs the file for that.
            _ if *step == Step::Verify => {
                resource.reload.is_some() && resource.verify_hash.is_some()
            }
            kind => kind == FaultKind::Failed,
        }
    }

    /// `None` if the service has accepted the file in place, or there is nothing to return to.
    pub(crate) fn change(&self, may_remove: bool, manifest: &Manifest) -> Option<Change> {
        let file = self.file.as_ref().filter(|file| file.is_due)?;
        let (record, resource) = (self.record(manifest)?, self.resource());
        let proven = self.proven_inputs(manifest);
        let placed = self.base();
        let is_same = proven.map(|inputs| inputs.basis) == placed.map(|inputs| inputs.basis);
        let has_alternative = record.good.iter().any(|good| good.hash != file.content)
            || (proven.is_some() && !is_same)
            || (may_remove && self.history.is_created && !self.exec.read_at_start);
        if !resource.rollback
            || !has_alternative
            || self.part.is_unwanted
            || file.candidate == Candidate::NoFile
            || record.proven().map(|good| good.hash) == Some(file.content)
        {
            return None;
        }
        Some(self.compare(proven))
    }

    /// Whether the file in place has another version or other settings than the one that the service has accepted.
    pub(crate) fn brings_settings(&self, manifest: &Manifest) -> bool {
        let (proven, placed) = (self.proven_inputs(manifest), self.base());
        let is_new = |(proven, placed): (&Accepted, &Accepted)| {
            proven.version.version != placed.version.version
                || self.has_new_settings(proven, &placed.keys)
        };
        self.is_due() && self.has_current() && proven.zip(placed).is_none_or(is_new)
    }

    /// Whether the file has its current inputs although the manifest marks a rejection.
    pub(crate) fn overcomes_rejection(&self, manifest: &Manifest) -> bool {
        self.has_current() && self.record(manifest).is_some_and(Record::has_rejection)
    }

    /// Whether the service has not heard of inputs that it has rejected before. It must not find those at its start.
    pub(crate) fn must_retreat(&self, manifest: &Manifest) -> bool {
        self.part.was_suspect
            && self.has_current()
            && (self.failure()).is_some_and(|failure| failure.fault.is_unheard())
            && self.change(true, manifest) == Some(Change::Inputs)
    }

    /// Gives up the file in place for the next older inputs, or for the accepted copy if only instances have changed. Without a
    /// failure, the inputs just wait for the service.
    pub(crate) fn step_back(
        &mut self,
        change: Change,
        failure: Option<&Failure>,
        context: &mut Context<'_>,
    ) {
        let Some(Placed { content, .. }) = self.file else {
            return;
        };
        let (had_current, placed) = (self.has_current(), self.base().cloned());
        self.drop_targets(content, placed.as_ref(), change, context.manifest);
        (self.part.is_unwanted, self.part.has_failed) = (true, true);
        if let Some(failure) = failure {
            let undone = self.part.undone.get_or_insert_default();
            undone.is_exit |= failure.is_exit();
            if had_current {
                self.mark(content, placed.as_ref(), context);
            } else if change == Change::Instances {
                self.status.later_fault = Some(failure.clone());
            }
        } else {
            self.setback = Some(Setback::AwaitsService);
        }
        self.part.progress = if change == Change::Inputs {
            self.fall_back(context)
        } else {
            self.fall_behind(context.keys);
            self.keep(context)
        };
    }

    /// Removes the failed content from the rollback targets, and any content with the same inputs that the service has never
    /// loaded. The inputs of the next target become the accepted ones.
    fn drop_targets(
        &mut self,
        content: ContentHash,
        placed: Option<&Accepted>,
        change: Change,
        manifest: &mut Manifest,
    ) {
        let dest = self.resource().dest.clone();
        let is_like = |good: &Generation| {
            let inputs = self.history.find(good.basis).zip(placed);
            change == Change::Instances
                || inputs.is_some_and(|(older, placed)| {
                    self.suspects(Some(older), placed.inputs()).is_empty()
                })
        };
        manifest.retain_targets(&dest, |good| {
            good.hash != content && !(good.is_unheard && is_like(good))
        });
        let target = self.record(manifest).and_then(|record| record.good.last());
        let returned = self.history.returned_with;
        self.history
            .return_to(target.map_or(returned, |good| good.basis));
        self.forget_earlier_inputs(manifest);
    }

    /// The next steps take time, and neither a crash nor a reboot may bring these inputs back meanwhile.
    fn mark(&mut self, content: ContentHash, placed: Option<&Accepted>, context: &mut Context<'_>) {
        // The marks of a name that has vanished must outlast its removal.
        if self.resource().deleted {
            self.setback = Some(Setback::Failed(Suspects::new(), Retry::Later));
            return;
        }
        let (manifest, dest) = (&mut *context.manifest, self.resource().dest.clone());
        let rendered = (self.versions.active.version, &self.current.keys);
        let older = placed.filter(|_| self.current.content != Some(content));
        let tried = older.map_or(rendered, Accepted::inputs);
        let suspects = self.suspects(self.base(), tried);
        let before = self.rejection(manifest);
        let is_exit = self.part.undone.is_some_and(|undone| undone.is_exit);
        let target = self.record(manifest).and_then(|record| record.good.last());
        // No later render can replace the addresses of a copy without inputs.
        let is_conclusive = match (self.base(), target) {
            (Some(_), _) if is_exit => !suspects.is_empty(),
            (Some(base), _) => {
                base.version.version != tried.0 || self.has_new_settings(base, tried.1)
            }
            (None, None) => is_exit,
            (None, Some(good)) => {
                !(self.may_be_held()
                    && good.number > 0
                    && has_instances(tried.1, &self.versions.scope))
            }
        };
        let earlier = self.record(manifest).and_then(Record::suspects);
        let undone = Undone {
            is_marked: true,
            is_new: !suspects.is_empty() && earlier != Some(&suspects),
            is_conclusive,
            was_proven: matches!(before, Some(Rejection::Proven(_))),
            is_exit,
            is_acquitted: false,
        };
        manifest.set_bad(&dest, content, tried.0);
        manifest.set_rejection(&dest, Some(Rejection::Unproven(suspects)));
        (self.part.undone, self.setback) = (Some(undone), Some(Setback::Rejected));
        context.orders.must_save = true;
    }

    /// The accepted settings give the rejected content too, so the settings are not the cause.
    pub(super) fn blame_instances(&mut self, manifest: &mut Manifest) {
        if let Some(undone) = self.part.undone.as_mut().filter(|undone| undone.is_marked) {
            (undone.is_conclusive, undone.is_new) = (false, false);
            let rejection = Rejection::Unproven(Suspects::new());
            manifest.set_rejection(&self.resource().dest, Some(rejection));
        }
    }

    pub(crate) fn was_suspect(&self) -> bool {
        self.part.was_suspect
    }

    /// Whether the unit still lacks something that a rollback has taken out.
    pub(crate) fn is_suspect(&self, manifest: &Manifest) -> bool {
        self.setback.is_some() && self.rejection(manifest) != Some(&Rejection::Manual)
    }

    /// In what the file in place differs from this earlier content.
    pub(crate) fn change_since(&self, earlier: Option<ContentHash>, manifest: &Manifest) -> Change {
        let record = self.record(manifest).zip(earlier);
        let basis = record.and_then(|(record, content)| record.basis_of(content));
        self.compare(self.history.find(basis))
    }

    fn compare(&self, earlier: Option<&Accepted>) -> Change {
        let is_like = |(earlier, placed): (&Accepted, &Accepted)| {
            earlier.basis == placed.basis
                || self.suspects(Some(earlier), placed.inputs()).is_empty()
        };
        if self.resource().deleted || earlier.zip(self.base()).is_some_and(is_like) {
            Change::Instances
        } else {
            Change::Inputs
        }
    }

    pub(crate) fn undone(&self) -> Option<Undone> {
        self.part.undone
    }

    /// The unit alone has caused the failure. With `is_repeated`, it has only failed again together with other rejected ones.
    pub(crate) fn convict(&mut self, is_repeated: bool, manifest: &mut Manifest) {
        let is_proven = |undone: Undone| {
            let is_sure = undone.is_conclusive && self.status.later_fault.is_none();
            undone.is_marked && is_sure && (!is_repeated || undone.was_proven || undone.is_exit)
        };
        if self.part.undone.is_some_and(is_proven) {
            manifest.prove_rejection(&self.resource().dest);
        }
    }

    /// Shows the rollback, which the service has accepted.
    pub(crate) fn report_rollback(
        &mut self,
        failure: &Failure,
        keeps_error: bool,
        context: &Context<'_>,
    ) {
        let Failure { step, mut fault } = failure.clone();
        let candidate = self.file.as_ref().map(|file| file.candidate);
        fault.message += &match candidate {
            Some(Candidate::Copy(good)) => format!("; rolled back to generation {}", good.number),
            Some(Candidate::NoFile) => "; removed the new file".to_owned(),
            _ => "; rolled back to the last accepted template and settings".to_owned(),
        };
        if matches!(self.rejection(context.manifest), Some(Rejection::Proven(_))) {
            let hint = "the new content is not retried until the keys, the template or the resource change";
            fault.hint.get_or_insert_with(|| hint.to_owned());
        }
        self.status.counts.rolled_back += 1;
        // Otherwise the status keeps the error of the current inputs.
        let is_marked = self.part.undone.is_some_and(|undone| undone.is_marked);
        if (is_marked && !keeps_error) || self.resource().deleted || self.status.stale.is_none() {
            self.status.mark_stale(context.now, step, fault);
        }
    }

    /// The service has failed without the unit's change too, so that change returns at once.
    pub(crate) fn acquit(&mut self, first: &Failure, context: &mut Context<'_>) {
        let Some(undone) = &mut self.part.undone else {
            return;
        };
        undone.is_acquitted = true;
        let (is_marked, dest) = (undone.is_marked, self.resource().dest.clone());
        // Without its copy, the file has not stepped back at all.
        let has_stayed = (self.failure()).is_some_and(|failure| failure.step == Step::Restore);
        if is_marked && (has_stayed || !self.part.was_suspect) {
            context.manifest.clear_bad(&dest);
            context.manifest.set_rejection(&dest, None);
        }
        self.status.later_fault = None;
        self.schedule
            .repeat(context.now, "the previous pass failed");
        // The next pass puts a removed file back, and reports the result.
        let has_file = (self.file.as_ref()).is_some_and(|file| file.candidate != Candidate::NoFile);
        if is_marked && (has_file || self.part.was_suspect) {
            let Failure { step, mut fault } = first.clone();
            if let Some(second) = self.failure() {
                fault.message += &format!("; with the old content: {}", second.fault.message);
            }
            self.status.mark_stale(context.now, step, fault);
        }
    }

    /// Lets rejected inputs have another attempt, because the service may have failed by chance.
    pub(crate) fn doubt(&mut self, manifest: &mut Manifest) {
        manifest.doubt_rejection(&self.resource().dest);
    }

    /// The service has exited after this unit's rollback too.
    pub(crate) fn exited_again(&mut self, fault: &Fault, context: &mut Context<'_>) {
        self.doubt(context.manifest);
        let mut fault = fault.clone();
        fault.message += ", also with the old content";
        self.status.mark_stale(context.now, Step::Reload, fault);
        context.orders.must_save = true;
    }

    /// Takes back the acceptance of the files after `target`, because the service has exited since.
    pub(crate) fn rewind(&mut self, target: Option<ContentHash>, manifest: &mut Manifest) {
        let Some(record) = self.record(manifest) else {
            return;
        };
        let Some(content) = record.applied.filter(|applied| Some(*applied) != target) else {
            return;
        };
        let is_followed = record.basis.is_some_and(|basis| basis != content);
        let (revision, dest) = (record.revision, self.resource().dest.clone());
        let file = self.file.get_or_insert(Placed {
            candidate: if is_followed {
                Candidate::Followed
            } else {
                Candidate::Current
            },
            content,
            revision,
            pass: 0,
            inputs: None,
            is_due: true,
            failure: None,
        });
        file.is_due = true;
        manifest.rewind(&dest, target);
        (self.history.is_created, self.history.settled) = (target.is_none(), None);
        self.exec.read_at_start = false;
        "the service exited".clone_into(&mut self.status.trigger);
        if self.failure().is_none() {
            self.part.progress = Progress::Placed;
        }
    }

    /// Starts a manual rollback to this copy.
    pub(crate) fn roll_back_to(&mut self, good: Generation, context: &Context<'_>) {
        "a rollback was requested".clone_into(&mut self.status.trigger);
        self.fall_behind(context.keys);
        (self.setback, self.followed) = (Some(Setback::Pinning), None);
        (self.status.stale, self.status.later_fault) = (None, None);
        (self.part.role, self.part.candidate) = (Role::Change, Candidate::Copy(good));
        self.part.progress = Progress::Ready(good.hash);
    }

    /// The copy of a manual rollback is in place, and stays until the current inputs give other content.
    pub(super) fn pin(&mut self, good: Generation, context: &mut Context<'_>) {
        let (dest, version) = (self.resource().dest.clone(), self.versions.active.version);
        if let Ok((bad, _)) = context.manifest.plan_rollback(&dest, Some(good.number)) {
            context.manifest.roll_back(&dest, bad, good, version);
        }
        self.history.clear();
        self.setback = Some(Setback::Rejected);
        self.status.counts.rolled_back += 1;
        let message = format!("manual rollback; rolled back to generation {}", good.number);
        self.status
            .mark_stale(context.now, Step::Restore, Fault::new(message));
        context.orders.must_save = true;
    }

    /// Without accepted inputs, the suspect is the whole of the version and the settings, and any part of them.
    pub(super) fn suspects(
        &self,
        base: Option<&Accepted>,
        (version, keys): Inputs<'_>,
    ) -> Suspects {
        if self.resource().reach.is_built_in() || self.resource().deleted {
            return Suspects::new();
        }
        let Some(base) = base else {
            return [self.hash_settings((version, keys)), ANY_INPUT].into();
        };
        let scope = &self.versions.scope;
        let is_edited = version != base.version.version || self.blocking_edit().is_some();
        let merged = merge(&base.keys, keys, scope);
        let waiting = self.current.reads.as_ref();
        let waiting = waiting
            .map(|reads| merged.waiting(scope, reads))
            .unwrap_or_default();
        let waiting = waiting.settings().chain(waiting.instances());
        let waiting = waiting.map(|key| hash_key(key, keys.get(key).map(|entry| &entry.value[..])));
        let mut hashes = is_edited
            .then(|| hash_version(version))
            .into_iter()
            .chain(waiting);
        let mut suspects: Suspects = hashes.by_ref().take(SUSPECTS_MAX).collect();
        suspects.extend(hashes.reduce(u64::wrapping_add));
        suspects
    }

    /// Whether the current inputs still have one of these suspects.
    fn has_any(&self, suspects: &Suspects, inputs: Inputs<'_>) -> bool {
        let (version, keys) = inputs;
        let all = keys.values().map(|(key, value)| hash_key(key, Some(value)));
        let mut present = all
            .chain([hash_version(version), ANY_INPUT])
            .chain(self.suspects(self.base(), inputs));
        present.any(|hash| suspects.contains(&hash))
    }

    /// One hash of the version and the settings that it reads.
    pub(super) fn hash_settings(&self, (version, keys): Inputs<'_>) -> u64 {
        let scope = &self.versions.scope;
        let is_read = |path| {
            let reads = self.current.reads.as_ref();
            reads.is_some_and(|reads| reads.matches(path, ChangeKind::Created))
        };
        settings(keys, scope)
            .filter(|(key, _)| scope.path(key).is_some_and(is_read))
            .map(|(key, value)| hash_key(key, Some(value)))
            .fold(hash_version(version).rotate_left(1), u64::wrapping_add)
    }
}

fn hash_version(version: ContentHash) -> u64 {
    fnv_1a(version.to_string().bytes())
}

fn hash_key(key: &[u8], value: Option<&[u8]>) -> u64 {
    let separator = [u8::from(value.is_some())];
    let parts = [key, &separator, value.unwrap_or_default()];
    fnv_1a(parts.into_iter().flatten().copied())
}
