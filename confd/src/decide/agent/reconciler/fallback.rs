//! Keeps the instances in a file current while its template or settings fail.
//!
//! After a failed edit, render or check, or a rollback, a *fallback* pass follows. It renders the version and the keys of the file
//! in place, with the current instances (`decide/held_back.rs`), and takes the usual steps. The failure stays in the status.
//!
//! The inputs of earlier files are kept too while a rollback may return to them, as after an exit of the service.

use std::collections::BTreeSet;
use std::mem;
use std::sync::Arc;
use std::time::Duration;

use catalog::hash::fnv_1a;
use store_client::mirror::{ChangeKind, Snapshot};

use super::{Holder, Next, PassState, Reconciler};
use crate::decide::agent::{Effect, Fault, LoadedResource, Output, Step};
use crate::decide::held_back::{Merged, Waiting, merge};
use crate::decide::plan::Manifest;
use crate::render::hash::ContentHash;
use crate::render::reads::ReadSet;

const NOTE: &str =
    "the file keeps its last accepted template and settings, and its instances are current";

#[derive(Debug, Default)]
pub(super) struct Fallback {
    /// The inputs of the file in place, and of the rollback targets.
    accepted: Vec<(ContentHash, Inputs)>,
    /// The inputs of this `for_each` file from before its name vanished; see `retired.rs`.
    pub(super) returning: Option<Inputs>,
    /// The keys of the last ordinary pass.
    keys: Snapshot,
    /// The content that these keys gave; `None` if their render has failed.
    pub(super) content: Option<ContentHash>,
    /// How the running pass has failed, if a fallback can help.
    pub(super) failure: Option<Failure>,
    /// When the next fallback pass became due, and its inputs.
    due: Option<(Duration, Inputs)>,
    running: Option<Running>,
    /// What the last fallback pass has read. Changes of these keys need a pass too.
    pub(super) reads: Option<ReadSet>,
    /// The content of the last fallback pass.
    rendered: Option<ContentHash>,
    /// The file is that of the last fallback pass, and lists instances.
    pub(super) is_current: bool,
    /// Why the last fallback pass has failed.
    pub(super) fault: Option<Fault>,
    /// The keys that the file lacks.
    pub(super) waiting: Waiting,
    /// The failed pass had another version or other settings than the file in place.
    pub(super) has_new_inputs: bool,
    /// See [`Merged::drained`].
    pub(super) drained: BTreeSet<String>,
    is_logged: bool,
    rejection: Option<Rejection>,
    /// The rolled-back content that has had its second attempt.
    repeated: Option<ContentHash>,
    /// `muster config` is trying other values, and must see their own result.
    pub(super) is_suspended: bool,
}

#[derive(Debug, Clone)]
pub(super) struct Inputs {
    version: LoadedResource,
    pub(super) keys: Snapshot,
    /// The keys hold values that `muster config` has not stored yet.
    is_proposed: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// The render or the check has failed.
    Invalid,
    RolledBack,
    /// A fallback pass has ended without a result, and must run again.
    Undecided,
}

#[derive(Debug)]
struct Running {
    inputs: Inputs,
    merged: Merged,
    /// Whether the render has read an instance.
    reads_instances: bool,
}

/// The rollback of an ordinary pass.
#[derive(Debug)]
struct Rejection {
    content: ContentHash,
    /// A hash of the version and the keys that a fallback holds back; `None` if it holds back nothing that matters.
    held_back: Option<u64>,
    /// The service has accepted a fallback since. So those inputs were the cause, and another attempt for each new instance
    /// would only disturb the service and delay that instance.
    is_proven: bool,
    failure: Option<(Step, Fault, Duration)>,
}

impl Fallback {
    pub(super) fn is_running(&self) -> bool {
        self.running.is_some()
    }

    pub(super) fn keys(&self) -> &Snapshot {
        &self.keys
    }

    pub(super) fn due(&self) -> Option<Duration> {
        self.due.as_ref().map(|(since, _)| *since)
    }

    /// Whether the file has the current instances, or the pass that may give it those is under way.
    pub(super) fn follows_instances(&self) -> bool {
        self.is_current || (self.rendered.is_none() && (self.is_running() || self.due.is_some()))
    }

    /// Call this when an ordinary pass starts.
    pub(super) fn observe_keys(&mut self, keys: &Snapshot) {
        (self.keys, self.content) = (keys.clone(), None);
    }

    /// Call this when a rollback takes the place of the running pass.
    pub(super) fn abandon(&mut self) {
        (self.running, self.due) = (None, None);
    }

    /// Call this when an ordinary pass has succeeded.
    pub(super) fn end(&mut self) {
        *self = Self {
            accepted: mem::take(&mut self.accepted),
            keys: mem::take(&mut self.keys),
            content: self.content,
            is_suspended: self.is_suspended,
            ..Self::default()
        };
    }

    /// Call this when a fallback pass has put its file in place, and the service has it or will read it.
    pub(super) fn succeed(&mut self) {
        let Some(running) = &self.running else { return };
        self.is_current = running.reads_instances;
        if let Some(rejection) = &mut self.rejection {
            rejection.is_proven |= running.reads_instances;
        }
        if self.is_current {
            self.drained.clone_from(&running.merged.drained);
        }
    }

    /// Lets the next ordinary pass try the rejected inputs again.
    pub(super) fn forget_rejection(&mut self) {
        self.rejection = None;
    }

    /// Ends the trial of proposed values. Unless they were stored, no fallback may return to them.
    pub(super) fn end_proposal(&mut self, is_stored: bool) {
        self.is_suspended = false;
        self.content.take_if(|_| !is_stored);
        self.accepted
            .retain_mut(|(_, inputs)| !mem::take(&mut inputs.is_proposed) || is_stored);
    }

    fn inputs_of(&self, content: ContentHash) -> Option<&Inputs> {
        let found = self.accepted.iter().find(|(known, _)| *known == content);
        found.map(|(_, inputs)| inputs)
    }

    /// The lines for the status.
    pub(super) fn notes(&self) -> Vec<String> {
        let mut notes = Vec::new();
        if self.is_current {
            notes.push(NOTE.to_owned());
        } else if let Some(fault) = &self.fault {
            let message = &fault.message;
            notes.push(format!(
                "the last accepted template and settings fail with the current instances too: {message}"
            ));
        }
        notes
    }

    pub(super) fn waiting(&self) -> Option<String> {
        self.waiting.note("this error").filter(|_| self.is_current)
    }

    /// The line for the log, once for each series of failures.
    pub(super) fn take_news(&mut self) -> Option<String> {
        (self.is_current && !mem::replace(&mut self.is_logged, true))
            .then(|| format!("{NOTE}; new settings, services, routes, tags and metadata wait until the error is fixed"))
    }
}

impl Reconciler {
    /// Call this for a manual rollback, whose file must stay as it is.
    pub(in crate::decide::agent) fn forget_accepted(&mut self) {
        self.fallback = Fallback {
            is_suspended: self.fallback.is_suspended,
            ..Fallback::default()
        };
    }

    /// Call this after each change of the keys. If the change needs no pass, the new keys give the same file, so they replace
    /// the accepted ones. Otherwise each quiet resource would keep its own copy of all records that have changed since.
    pub(in crate::decide::agent) fn follow_keys(&mut self, now: Duration, keys: &Snapshot) {
        let is_pending = self.schedule.is_debouncing() || self.schedule.is_urgent();
        if !self.is_applied()
            || is_pending
            || self.versions.waits_for_keys
            || self.fallback.is_suspended
            || self.hold.is_active()
        {
            return;
        }
        let may_roll_back = self.settled.is_none() || self.trial_since(now).is_some();
        let fallback = &mut self.fallback;
        fallback.keys = keys.clone();
        fallback.accepted.retain_mut(|(content, inputs)| {
            let is_in_place = Some(*content) == fallback.content;
            if is_in_place {
                inputs.keys = keys.clone();
            }
            is_in_place || may_roll_back || fallback.content.is_none()
        });
    }

    /// The reads of the render that the file has, or is about to get.
    pub(super) fn shown_reads(&self) -> Option<&ReadSet> {
        let fallback = self.fallback.reads.as_ref();
        let fallback = fallback.filter(|_| self.fallback.is_current);
        fallback.or(self.reads.as_ref())
    }

    pub(in crate::decide::agent) fn is_fallback_due(&self) -> bool {
        self.fallback.due.is_some()
    }

    /// Starts the fallback pass, if it is due.
    pub(in crate::decide::agent) fn start_fallback(
        &mut self,
        now: Duration,
        pass: u64,
        keys: &Snapshot,
        holders: &[Holder],
    ) -> Option<Effect> {
        let (_, inputs) = self.fallback.due.take()?;
        let admitted = self.keys_for_fallback(keys, holders);
        let merged = merge(&inputs.keys, &admitted, &self.versions.scope);
        let (snapshot, accepted) = (merged.keys.clone(), Some(inputs.version.version));
        self.fallback.fault = None;
        self.fallback.running = Some(Running {
            inputs,
            merged,
            reads_instances: false,
        });
        (self.pass, self.revision) = (pass, keys.revision());
        self.status.counts.passes += 1;
        let (name, pass) = self.enter(PassState::Rendering {
            since: now,
            candidate: None,
            buffered: Vec::new(),
        });
        Some(Effect::Render {
            name,
            pass,
            snapshot,
            left_out: Arc::new(self.culprits.left_out()),
            accepted,
        })
    }

    pub(super) fn on_fallback_rendered(
        &mut self,
        now: Duration,
        output: Output,
        manifest: &mut Manifest,
    ) -> Next {
        self.note_reads(&output.reads);
        let instances = output.reads.instances.clone();
        self.fallback.reads = Some(output.reads);
        let text = match output.result {
            Ok(text) => text,
            Err(fault) => return self.fail(now, Step::Render, fault),
        };
        let (hash, dest) = (ContentHash::of(&text), self.resource().dest.clone());
        let has_failed_check = matches!(self.status.stale, Some((Step::Check, ..)));
        let fallback = &mut self.fallback;
        let is_ordinary = fallback.content == Some(hash);
        let rejected = fallback.rejection.as_ref().map(|last| last.content);
        // A service that was starting fails a reload and passes the next one, so one rollback does not prove that the
        // instances are the cause.
        let is_bad = manifest.is_bad(&dest, hash) || rejected == Some(hash);
        if (is_bad && fallback.repeated.replace(hash) == Some(hash))
            || (is_ordinary && has_failed_check)
        {
            fallback.is_current = false;
            return Next::Nothing;
        }
        if manifest.is_bad(&dest, hash) {
            manifest.clear_bad(&dest);
        }
        if fallback.rendered.replace(hash) != Some(hash) {
            self.schedule.reset_backoff();
        }
        if is_ordinary {
            (fallback.running, fallback.rejection) = (None, None);
        }
        self.record_file(hash, &text, instances);
        let (name, pass) = self.enter(PassState::Staging(hash));
        Next::Perform(Effect::Stage { name, pass, text })
    }

    /// Notes whether the fallback's render lists instances, and which keys it lacks.
    fn note_reads(&mut self, reads: &ReadSet) {
        let Some(running) = &mut self.fallback.running else {
            return;
        };
        let (scope, registries) = (&self.versions.scope, &running.merged.registries);
        let is_read = |path| reads.matches(path, ChangeKind::Created);
        running.reads_instances = running.inputs.keys.values().any(|(key, _)| {
            registries.service(key).is_some() && scope.path(key).is_some_and(is_read)
        });
        self.fallback.waiting = running.merged.waiting(scope, reads);
    }

    /// Whether the service is known to reject the content of an ordinary pass. The status then shows that rejection.
    pub(super) fn is_rejected(&mut self, content: ContentHash, manifest: &Manifest) -> bool {
        let Some(rejection) = &self.fallback.rejection else {
            return false;
        };
        let held_back = || {
            let inputs = self.inputs_in_place(manifest)?;
            self.fingerprint(inputs, &self.merge_last_keys(inputs))
        };
        let is_rejected = rejection.content == content
            || (rejection.is_proven
                && rejection.held_back.is_some()
                && rejection.held_back == held_back());
        if is_rejected && let Some((step, fault, _)) = rejection.failure.clone() {
            let since = self.status.stale.as_ref().map(|(_, _, since)| *since);
            self.status.stale = since.map(|since| (step, fault, since));
        }
        is_rejected
    }

    /// The inputs of the file in place, if a fallback can use them. The keys of a wider view are no longer watched.
    pub(super) fn inputs_in_place(&self, manifest: &Manifest) -> Option<&Inputs> {
        let in_place = self
            .applied(manifest)
            .and_then(|content| self.fallback.inputs_of(content));
        let inputs = self.fallback.returning.as_ref().or(in_place)?;
        let (old, new) = (&inputs.version.resource, self.resource());
        let has_same_files = (old.parts().iter().map(|part| &part.dest))
            .eq(new.parts().iter().map(|part| &part.dest));
        (has_same_files && !new.deleted && self.versions.scope.covers(&old.scope()))
            .then_some(inputs)
    }

    pub(super) fn keys_in_place(&self, manifest: &Manifest) -> Option<&Snapshot> {
        self.inputs_in_place(manifest).map(|inputs| &inputs.keys)
    }

    /// Whether the file in place is one that a fallback pass repairs and reloads.
    pub(super) fn can_fall_back(&self, manifest: &Manifest) -> bool {
        self.inputs_in_place(manifest).is_some()
    }

    fn merge_last_keys(&self, inputs: &Inputs) -> Merged {
        merge(&inputs.keys, &self.fallback.keys, &self.versions.scope)
    }

    /// Whether the last ordinary pass differs from `inputs` by more than instances. `merged` combines the keys of both.
    pub(super) fn has_new_inputs(&self, inputs: &Inputs, merged: &Merged) -> bool {
        let has_settings = |reads| {
            merged
                .waiting(&self.versions.scope, reads)
                .settings()
                .next()
                .is_some()
        };
        inputs.version.version != self.versions.active.version
            || self.versions.error().is_some()
            || self.reads.as_ref().is_some_and(has_settings)
    }

    /// See [`Rejection::held_back`].
    fn fingerprint(&self, inputs: &Inputs, merged: &Merged) -> Option<u64> {
        let waiting = merged.waiting(&self.versions.scope, self.reads.as_ref()?);
        let version = self.versions.active.version;
        if waiting.is_empty() && version == inputs.version.version {
            return None;
        }
        let hash = |bytes: &[u8]| fnv_1a(bytes.iter().copied());
        let hashes = waiting.keys().flat_map(|key| {
            let value = self.fallback.keys.get(key).map(|entry| hash(&entry.value));
            [hash(key), value.unwrap_or_default()]
        });
        let bytes = hashes.flat_map(u64::to_le_bytes);
        Some(fnv_1a(bytes.chain(version.to_string().into_bytes())))
    }

    /// Call this when any pass has ended. Remembers the inputs of its file, and schedules a fallback pass if that can help.
    pub(super) fn end_pass(&mut self, now: Duration, manifest: &Manifest) {
        let (failure, ended) = (self.fallback.failure.take(), self.fallback.running.take());
        if self.options.once || self.options.noop || self.resource().reach.is_built_in() {
            return;
        }
        let is_fallback = ended.is_some();
        self.remember_inputs(ended, manifest);
        if is_fallback && matches!(failure, None | Some(Failure::Invalid)) {
            return;
        }
        // After a shared rollback, `trial.rs` applies each file again by itself.
        let may_follow = !self.fallback.is_suspended && self.awaits_retry(manifest).is_none();
        let inputs = self.inputs_in_place(manifest).filter(|_| may_follow);
        let (Some(failure), Some(inputs)) = (failure, inputs.cloned()) else {
            self.fallback.has_new_inputs |= failure.is_some();
            // A search or a cancelled render says nothing about the file.
            self.fallback.is_current &= failure.is_none() && self.status.stale.is_some();
            return;
        };
        let merged = self.merge_last_keys(&inputs);
        let held_back = self.fingerprint(&inputs, &merged);
        let scope = &self.versions.scope;
        self.fallback.has_new_inputs = self.has_new_inputs(&inputs, &merged);
        let has_instances = merged.registries.has_instance(&inputs.keys, scope);
        let has_held_back = held_back.is_some() || self.versions.error().is_some();
        if has_instances && failure == Failure::RolledBack {
            self.note_rollback(held_back, manifest);
        }
        let is_reload_due = self.has_service()
            && self.running(manifest).is_none()
            && !self.exec.state.is_enabled()
            && (failure != Failure::RolledBack || self.has_newer_file(manifest));
        if is_reload_due || (has_instances && (has_held_back || failure != Failure::Invalid)) {
            self.fallback.due = Some((now, inputs));
        } else {
            self.fallback.is_current = false;
        }
    }

    /// Whether the file in place is not the newest rollback target, because its service has been away.
    pub(super) fn has_newer_file(&self, manifest: &Manifest) -> bool {
        self.applied(manifest) != manifest.newest_target(&self.resource().dest)
    }

    fn remember_inputs(&mut self, ended: Option<Running>, manifest: &Manifest) {
        let Some(record) = manifest.record(&self.versions.active.resource.dest) else {
            return;
        };
        let fallback = &mut self.fallback;
        let (content, inputs) = match ended {
            Some(ended) => (fallback.rendered, ended.inputs),
            None => {
                let inputs = Inputs {
                    version: self.versions.active.clone(),
                    keys: fallback.keys.clone(),
                    is_proposed: fallback.is_suspended,
                };
                (fallback.content, inputs)
            }
        };
        let in_place = content.filter(|_| content == record.applied && content != record.bad);
        fallback.accepted.retain(|(known, _)| {
            let is_target = record.good.iter().any(|good| good.hash == *known);
            Some(*known) != in_place && (is_target || Some(*known) == record.applied)
        });
        fallback.returning.take_if(|_| in_place.is_some());
        fallback
            .accepted
            .extend(in_place.map(|content| (content, inputs)));
    }

    fn note_rollback(&mut self, held_back: Option<u64>, manifest: &Manifest) {
        let record = manifest.record(&self.resource().dest);
        let Some(bad) = record.and_then(|record| record.bad) else {
            return;
        };
        let fallback = &mut self.fallback;
        match &mut fallback.rejection {
            Some(known) if known.content == bad => {}
            _ if fallback.content == Some(bad) => {
                fallback.rejection = Some(Rejection {
                    content: bad,
                    held_back,
                    is_proven: false,
                    failure: self.status.stale.clone(),
                });
            }
            // The service rejects a fallback too, so the instances may have been the cause.
            Some(known) if fallback.repeated == Some(bad) => known.is_proven = false,
            _ => {}
        }
    }
}
