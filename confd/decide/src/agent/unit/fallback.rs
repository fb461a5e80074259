//! What a unit does without its current inputs. It renders the accepted template and settings with the current instances. If
//! that fails too, or the file has no instances, the file stays as it is, or its accepted copy returns.

use std::collections::BTreeSet;

use bytes::Bytes;
use confd_templates::render::hash::ContentHash;
use confd_templates::render::reads::ReadSet;
use confd_templates::render::tree::Scope;
use store_client::mirror::Snapshot;

use super::rejection::Inputs;
use super::steps::Text;
use super::{Accepted, Candidate, Ending, Failure, Progress, Unit};
use crate::agent::{Context, Fault, FaultKind, Output, Step};
use crate::held_back::{Registries, Waiting, merge};
use crate::plan::{Manifest, Record, Suspects};

/// Why a file lacks the current inputs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Setback {
    /// They fail before the service sees them. While these causes remain, a change of instances does not try them.
    Failed(Suspects, Retry),
    /// The service has rejected them. The manifest has the details, because they must outlast a restart.
    Rejected,
    /// They are tried as soon as the service runs.
    AwaitsService,
    /// An operator has asked for the rollback that is running.
    Pinning,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Retry {
    /// The same inputs would fail in the same way.
    Never,
    Later,
    /// The render was only too slow for a change, so it must get the time to finish.
    AtOnce,
}

/// The last render of [`Candidate::Followed`].
#[derive(Debug)]
pub(super) struct Followed {
    pub(super) base: Accepted,
    /// The view of the accepted version.
    pub(super) scope: Scope,
    registries: Registries,
    /// The keys in which the render differs from the store.
    held_back: Vec<Bytes>,
    pub(super) drained: BTreeSet<String>,
    /// Changes of these keys need a pass too.
    pub(super) reads: ReadSet,
    pub(super) content: Option<ContentHash>,
    pub(super) lists_instances: bool,
    /// The keys that the file lacks.
    pub(super) waiting: Waiting,
}

impl Unit {
    /// Whether the current inputs are those that have failed, and the accepted ones can take the instances.
    pub(super) fn is_known_to_fail(&self) -> bool {
        let inputs = (self.versions.newest(), &self.part.round.keys);
        matches!(&self.setback, Some(Setback::Failed(causes, _))
            if !causes.is_empty() && self.may_follow() && causes.is_subset(&self.causes(inputs)))
    }

    /// The suspects, if there are any, and one more for all settings. So only a further instance gives a superset.
    fn causes(&self, inputs: Inputs<'_>) -> Suspects {
        let mut causes = self.suspects(self.base(), inputs);
        if !causes.is_empty() {
            causes.insert(self.hash_settings(inputs));
        }
        causes
    }

    /// Asks for another attempt with inputs that have failed, because an instance or the host may have been the cause.
    pub(super) fn retry_current(&mut self, when: Retry) {
        if let Some(Setback::Failed(_, retry @ Retry::Never)) = &mut self.setback {
            *retry = when;
        }
    }

    /// The candidate has failed before the service could see it.
    pub(super) fn fail(&mut self, step: Step, fault: Fault, context: &mut Context<'_>) -> Progress {
        if matches!(step, Step::Check | Step::Replace) {
            self.discard(context);
        }
        let is_current = self.part.candidate == Candidate::Current;
        // The disk would refuse any other file too. haproxy keeps the servers that it has got ahead.
        let is_disk = step == Step::Replace || fault.kind == FaultKind::NoSpace;
        if !is_current {
            self.part.has_failed = true;
            self.status.later_fault = Some(Failure { step, fault });
        } else if self.status.is_kept {
            return self.give_up_current(Retry::Never, context);
        } else {
            self.part.has_failed = true;
            self.status.mark_stale(context.now, step, fault);
        }
        if is_disk && !self.part.is_unwanted {
            if is_current {
                self.setback = Some(Setback::Failed(Suspects::new(), Retry::Later));
                self.fall_behind(context.keys);
            }
            return Progress::Ended(Ending::Unchanged);
        }
        if !is_current {
            return self.keep(context);
        }
        let reads_host = (self.current.reads.as_ref()).is_some_and(ReadSet::depends_on_host);
        if reads_host || !matches!(step, Step::Load | Step::Render) {
            self.give_up_current(Retry::Later, context)
        } else {
            self.give_up_current(Retry::Never, context)
        }
    }

    pub(super) fn give_up_current(&mut self, retry: Retry, context: &mut Context<'_>) -> Progress {
        let version = self.part.version.unwrap_or(self.versions.newest());
        let suspects = self.causes((version, &self.current.keys));
        // Without a suspect, the accepted inputs would give the same file.
        let has_suspect = !suspects.is_empty() || version != self.versions.newest();
        self.setback = Some(Setback::Failed(suspects, retry));
        if has_suspect {
            return self.fall_back(context);
        }
        (self.followed, self.status.later_fault) = (None, None);
        self.fall_behind(context.keys);
        self.keep(context)
    }

    /// Fixes the models. A rollback can go back further than the last success.
    pub(super) fn fall_behind(&mut self, keys: &Snapshot) {
        let good = self.models.iter().chain(self.history.keys());
        let oldest = good.min_by_key(|keys| keys.revision()).unwrap_or(keys);
        self.models = self.may_be_held().then(|| oldest.clone());
    }

    /// `muster config` must see its own result.
    pub(super) fn may_follow(&self) -> bool {
        self.has_base() && self.history.has_instances()
    }

    fn has_base(&self) -> bool {
        self.base().is_some()
            && self.baseline.is_none()
            && !self.versions.removed
            && self.current.reads.is_some()
    }

    pub(super) fn fall_back(&mut self, context: &mut Context<'_>) -> Progress {
        self.fall_behind(context.keys);
        self.status.later_fault = None;
        // The previous run has left a file without a copy, whose reload is due.
        let is_due = self.file.is_none()
            && self.has_service()
            && self.record(context.manifest).is_some_and(|record| {
                record.reloaded.is_none()
                    && record.applied != record.good.last().map(|good| good.hash)
                    && record.basis == self.base().map(|base| base.basis)
            });
        let may_render = self.may_follow() || (is_due && self.has_base());
        let (last, base) = (self.followed.take(), self.base().filter(|_| may_render));
        let Some(base) = base.cloned() else {
            return self.keep(context);
        };
        let (scope, version) = (base.version.resource.scope(), base.version.version);
        let merged = merge(&base.keys, context.keys, &scope);
        let (reads, waiting) = last
            .map(|last| (last.reads, last.waiting))
            .unwrap_or_default();
        self.followed = Some(Followed {
            base,
            scope,
            registries: merged.registries,
            held_back: merged.held_back,
            drained: merged.drained,
            reads,
            content: None,
            lists_instances: false,
            waiting,
        });
        self.part.candidate = Candidate::Followed;
        self.render(context.keys.clone(), merged.keys, Some(version), context)
    }

    pub(super) fn take_followed_render(&mut self, output: Output) -> Text {
        let instances = output.reads.instances.clone();
        let result = output.result.map_err(|fault| (Step::Render, fault));
        let result = result.map(|text| (ContentHash::of(&text), text));
        if let Some(followed) = &mut self.followed {
            let (scope, registries, reads) = (&followed.scope, &followed.registries, output.reads);
            followed.lists_instances = registries.is_any_read(&followed.base.keys, scope, &reads);
            followed.waiting = Waiting::new(&followed.held_back, registries, scope, &reads);
            followed.reads = reads;
            followed.content = result.as_ref().ok().map(|(content, _)| *content);
        }
        let (content, text) = result?;
        self.record_file(content, &text, instances);
        Ok((content, text))
    }

    /// Whether this render of the accepted inputs is the very content that has failed, or that of the copy, which is back sooner
    /// and keeps its generation.
    pub(super) fn needs_copy(&mut self, content: ContentHash, manifest: &mut Manifest) -> bool {
        let dest = self.resource().dest.clone();
        // No retry of the current inputs can offer these instances again while those fail.
        let is_only_way = matches!(self.setback, Some(Setback::Failed(..)))
            && self.part.undone.is_none()
            && self.is_unproven(manifest);
        if is_only_way && manifest.is_bad(&dest, content) {
            manifest.clear_bad(&dest);
        }
        if manifest.is_bad(&dest, content) {
            self.blame_instances(manifest);
            return true;
        }
        let has_failed = self.part.has_failed
            && self.part.undone.is_none()
            && self.current.content == Some(content);
        has_failed || (self.part.is_unwanted && manifest.newest_target(&dest) == Some(content))
    }

    /// Chooses between the file in place, the accepted copy and no file.
    pub(super) fn keep(&mut self, context: &mut Context<'_>) -> Progress {
        let record = self.record(context.manifest);
        let record = record.filter(|_| self.has_service() && !self.options.noop);
        match record.and_then(|record| self.earlier_file(record)) {
            Some((candidate, content)) => {
                self.part.candidate = candidate;
                Progress::Ready(content)
            }
            None if self.is_due() => Progress::Placed,
            None => Progress::Ended(Ending::Unchanged),
        }
    }

    /// The last two candidates, if the file in place must go, may have been edited, or has a reload due.
    fn earlier_file(&self, record: &Record) -> Option<(Candidate, ContentHash)> {
        // The previous run has ended in the middle of an attempt. A file that the next pass deletes needs no copy.
        let is_unknown = self.file.is_none()
            && !self.is_vanishing()
            && record.has_rejection()
            && self.history.find(record.basis).is_none();
        let is_unwanted = self.part.is_unwanted || record.applied == record.bad;
        let mut targets = record.good.iter();
        let Some(good) = targets.rfind(|good| Some(good.hash) != record.bad) else {
            let content = record
                .applied
                .filter(|_| is_unwanted && self.history.is_created);
            return content.map(|content| (Candidate::NoFile, content));
        };
        let is_needed = if record.applied == Some(good.hash) {
            let may_be_edited = record.has_rejection() && !self.history.is_compared;
            // The built-in proxy's guard may have taken ended containers out, which must stay out.
            let is_ahead = self.ahead.is_some() && !self.resource().reach.is_built_in();
            let needs_reload = record.has_rejection() || !self.exec.state.is_enabled();
            let is_due = record.reloaded.is_none() && !self.is_due() && needs_reload;
            may_be_edited || is_ahead || is_due
        } else {
            is_unwanted || is_unknown
        };
        is_needed.then_some((Candidate::Copy(*good), good.hash))
    }
}
