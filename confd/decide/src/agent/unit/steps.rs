//! The steps of a unit, in their order. Each orders the next one, or says where the unit waits for its reconciler.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use confd_templates::render::hash::ContentHash;
use store_client::mirror::Snapshot;

use super::{Candidate, Ending, Progress, Retry, Role, Setback, Unit, failed};
use crate::agent::{Absence, Context, Effect, Fault, FaultKind, Output, Replaced, Step};
use crate::held_back::reads_instances;
use crate::plan::{Manifest, Plan};

impl Unit {
    pub(super) fn render_current(&mut self, context: &mut Context<'_>) -> Progress {
        let keys = self.part.round.keys.clone();
        (self.current.keys, self.current.content) = (keys.clone(), None);
        self.part.candidate = Candidate::Current;
        self.part.version.get_or_insert(self.versions.newest());
        self.render(keys.clone(), keys, None, context)
    }

    /// Renders `source`, which follows from the store's `keys`, without the instances that other files hold back.
    pub(super) fn render(
        &mut self,
        keys: Snapshot,
        source: Snapshot,
        accepted: Option<ContentHash>,
        context: &mut Context<'_>,
    ) -> Progress {
        self.part.keys = self.admitted(source);
        let (name, pass) = self.id();
        context.orders.effects.push(Effect::Render {
            name,
            pass,
            snapshot: self.part.keys.clone(),
            left_out: Arc::new(self.culprits.left_out()),
            accepted,
        });
        Progress::Rendering {
            keys,
            edit: None,
            since: None,
        }
    }

    /// The render leaves the queue. Returns false if it is no longer wanted.
    pub(crate) fn start_render(&mut self, now: Duration) -> bool {
        let is_current = self.part.candidate == Candidate::Current;
        let is_edited = is_current && self.part.version != Some(self.versions.newest());
        if let Progress::Rendering { edit, since, .. } = &mut self.part.progress {
            *edit = self.versions.pending.clone().filter(|_| is_current);
            *since = Some(now);
        }
        !is_edited && !self.part.is_cancelled && !self.versions.removed
    }

    pub(super) fn on_rendered(
        &mut self,
        output: Output,
        keys: &Snapshot,
        context: &mut Context<'_>,
    ) -> Progress {
        let secret_files = output.reads.secret_files.clone();
        let is_current = self.part.candidate == Candidate::Current;
        let result = if is_current {
            self.take_current_render(output)
        } else {
            self.take_followed_render(output)
        };
        self.note_changes_since(keys, context);
        let is_filtered = self.note_held();
        let (content, text) = match result {
            _ if self.part.is_cancelled => return self.postpone(context),
            Ok(_) if is_current && !is_filtered => return self.render_current(context),
            Ok(rendered) => rendered,
            Err((step, fault)) => return self.fail(step, fault, context),
        };
        if self.options.noop {
            let (name, pass) = self.id();
            let compare = Effect::Compare { name, pass, text };
            context.orders.effects.push(compare);
            return Progress::Staging(content);
        }
        if !is_current && self.needs_copy(content, context.manifest) {
            return self.keep(context);
        }
        if is_current && let Some(search) = self.search_ahead(context) {
            return search;
        }
        if is_current && let Some(setback) = self.withholding(content, context.manifest) {
            self.setback = Some(setback);
            return self.fall_back(context);
        }
        // The same content may need another mode.
        if secret_files != self.history.secret_files {
            (self.history.settled, self.history.secret_files) = (None, secret_files);
        }
        if self.history.settled == Some(content) && self.history.is_compared {
            return self.found_in_place(content, false);
        }
        if is_current && self.part.role != Role::Companion && !self.is_placed_in_pass() {
            return self.send_servers(content, text, context);
        }
        self.stage(content, text, context)
    }

    fn take_current_render(&mut self, output: Output) -> Text {
        let reads = self.current.reads.insert(output.reads);
        let instances = reads.instances.clone();
        let routes = reads.routes.as_mut();
        let routes = routes.map(|routes| (mem::take(&mut routes.claimed), routes.wider.clone()));
        self.status.notes = output.notes;
        self.status.is_kept = false;
        if let Some(fault) = self.blocking_edit() {
            return Err((Step::Load, fault));
        }
        if let Some(key) = output.waits_for {
            self.status.is_kept = true;
            let note = format!("key {key} does not exist: the file keeps its settings");
            self.status.notes.push(note.clone());
            return Err((Step::Render, Fault::new(note)));
        }
        let text = output.result.map_err(|fault| (Step::Render, fault))?;
        let (claimed, wider) = routes.unwrap_or_default();
        self.culprits.rendered(claimed);
        self.culprits.widened(wider);
        let content = ContentHash::of(&text);
        self.current.content = Some(content);
        self.record_file(content, &text, instances);
        Ok((content, text))
    }

    pub(super) fn stage(
        &mut self,
        content: ContentHash,
        text: Arc<[u8]>,
        context: &mut Context<'_>,
    ) -> Progress {
        let (name, pass) = self.id();
        // Staging also writes the side files of routes.
        let reads = self.current.reads.as_ref();
        self.history
            .settled
            .take_if(|_| reads.is_some_and(|reads| reads.routes.is_some()));
        let stage = Effect::Stage { name, pass, text };
        context.orders.effects.push(stage);
        Progress::Staging(content)
    }

    pub(super) fn on_staged(
        &mut self,
        content: ContentHash,
        is_same: bool,
        context: &mut Context<'_>,
    ) -> Progress {
        let (dest, manifest) = (&self.resource().dest, &*context.manifest);
        match manifest.plan(dest, content, is_same, self.has_service()) {
            _ if self.part.is_cancelled => self.postpone(context),
            Plan::Nothing => self.found_in_place(content, false),
            Plan::Reload => self.found_in_place(content, true),
            Plan::Replace if self.resource().is_checked() && !self.options.sync_only => {
                let (name, pass) = self.id();
                context.orders.effects.push(Effect::Check { name, pass });
                Progress::Checking(content)
            }
            Plan::Replace => self.ready(content),
        }
    }

    /// The render has passed all that confd can find out without the service.
    pub(super) fn ready(&mut self, content: ContentHash) -> Progress {
        if self.part.candidate == Candidate::Current {
            (self.setback, self.followed, self.status.later_fault) = (None, None, None);
        }
        Progress::Ready(content)
    }

    pub(super) fn found_in_place(&mut self, content: ContentHash, is_due: bool) -> Progress {
        self.ready(content);
        self.place(content, is_due)
    }

    /// Leaves the current inputs to the next pass.
    pub(super) fn postpone(&mut self, context: &mut Context<'_>) -> Progress {
        self.discard(context);
        if !self.schedule.is_pending() {
            self.schedule
                .repeat(context.now, "the previous pass was cancelled");
        }
        Progress::Ended(Ending::Postponed)
    }

    /// Ends the unit's part as soon as its step has, because a rollback waits.
    pub(crate) fn cancel(&mut self, context: &mut Context<'_>) {
        self.part.is_cancelled = true;
        if matches!(self.part.progress, Progress::Ready(_) | Progress::Placed) {
            self.part.progress = self.postpone(context);
        }
    }

    pub(super) fn discard(&self, context: &mut Context<'_>) {
        let name = self.name.clone();
        context.orders.effects.push(Effect::Discard { name });
    }

    /// The render or check has given way to a change.
    pub(super) fn on_superseded(&mut self, context: &mut Context<'_>) -> Progress {
        if self.part.is_cancelled {
            return self.postpone(context);
        }
        if self.part.candidate != Candidate::Current {
            return self.keep(context);
        }
        let retry = if self.repeats_failure() {
            Retry::Later
        } else {
            Retry::AtOnce
        };
        self.give_up_current(retry, context)
    }

    /// When the file is replaced, if it is ready. A service that starts in between must not find a new instance without the file
    /// that protects it. So new settings come before the instances, and older settings return after them.
    pub(crate) fn wave(&self) -> Option<u8> {
        let reads = self.current.reads.as_ref();
        let lists = |reads| reads_instances(&self.current.keys, &self.versions.scope, reads);
        let has_listed = || match &self.followed {
            Some(followed) => followed.lists_instances,
            None => self.history.has_instances(),
        };
        let is_current = self.part.candidate == Candidate::Current;
        matches!(self.part.progress, Progress::Ready(_)).then(|| match () {
            () if self.part.round.is_alone => 0,
            () if is_current => u8::from(reads.is_some_and(lists)),
            () if reads.is_some_and(lists) || has_listed() => 2,
            () => 3,
        })
    }

    /// Records that the file is about to change.
    pub(crate) fn announce(&mut self, manifest: &mut Manifest) -> bool {
        let Progress::Ready(content) = self.part.progress else {
            return false;
        };
        let (dest, running) = (self.resource().dest.clone(), self.running_file(manifest));
        let unaccepted = self.applied(manifest).filter(|_| running.is_none());
        self.part.progress = Progress::Replacing {
            content,
            unaccepted,
        };
        self.history.settled = None;
        self.exec.read_at_start = false;
        if !self.part.candidate.is_rendered() {
            return false;
        }
        self.part.running = running;
        manifest.begin_replace(&dest, content, self.part.keys.revision());
        manifest.set_basis(&dest, self.basis(content));
        // Save first only if a crash could lose a reload or leave a file without an owner.
        self.record_owner(manifest) || self.has_service()
    }

    /// `saved` is the manifest after [`Self::announce`], if that asked for one.
    pub(crate) fn replace(&mut self, saved: Option<Arc<Manifest>>, context: &mut Context<'_>) {
        let ((name, pass), dest) = (self.id(), &self.resource().dest);
        context.orders.effects.push(match self.part.candidate {
            Candidate::Current | Candidate::Followed => Effect::Replace {
                name,
                pass,
                manifest: saved,
                first: !context.manifest.has_rollback_target(dest),
            },
            Candidate::Copy(good) => Effect::Restore {
                name,
                pass,
                content: good.hash,
                // After a rejection, the saved manifest already marks the reload as unconfirmed.
                manifest: self.part.undone.is_none().then(|| {
                    let mut manifest = context.manifest.clone();
                    manifest.mark_unconfirmed(dest);
                    Arc::new(manifest)
                }),
            },
            Candidate::NoFile => Effect::Withdraw { name, pass },
        });
    }

    pub(super) fn on_replaced(
        &mut self,
        content: ContentHash,
        replaced: Replaced,
        unaccepted: Option<ContentHash>,
        context: &mut Context<'_>,
    ) -> Progress {
        self.status.notes.extend(replaced.notes);
        self.status.counts.replaced += 1;
        self.history.is_created |= replaced.is_created;
        if let Some(found) = replaced.original.filter(|found| Some(*found) != unaccepted) {
            let dest = &self.resource().dest;
            context.manifest.record_original(dest, found);
        }
        self.place(content, true)
    }

    pub(super) fn on_restored(
        &mut self,
        content: ContentHash,
        is_same: bool,
        context: &mut Context<'_>,
    ) -> Progress {
        let (manifest, dest) = (&mut *context.manifest, self.resource().dest.clone());
        let Candidate::Copy(good) = self.part.candidate else {
            manifest.withdraw(&dest);
            self.history.withdraw();
            return self.place(content, true);
        };
        if self.setback == Some(Setback::Pinning) {
            self.pin(good, context);
        } else if is_same && self.running(manifest) == Some(content) {
            return self.place(content, false);
        }
        context.manifest.put_back(&dest, good);
        self.history.return_to(good.basis);
        self.place(content, true)
    }

    /// The reload that the placed file needs. Units with the same one share it. `has_company` says that other files are due too.
    pub(crate) fn needed_reload(&mut self, has_company: bool) -> Option<Arc<str>> {
        let file = self.file.as_ref();
        let is_rendered = file.is_some_and(|file| file.candidate.is_rendered());
        if !matches!(self.part.progress, Progress::Placed) {
            return None;
        }
        let ahead = self.ahead.take().map(|ahead| ahead.running);
        self.part.running = self.part.running.or(ahead);
        self.part.progress = match () {
            () if !self.has_service() => Progress::Ended(Ending::Accepted),
            () if self.exec.state.is_pending() && is_rendered => Progress::Ended(Ending::Pending),
            () if self.exec.state.is_pending() => Progress::Ended(Ending::Accepted),
            () if !self.has_reload() || (self.exec.read_at_start && is_rendered) => {
                Progress::Reloaded
            }
            () => {
                // The service has run before this process.
                let is_adopted = is_rendered && mem::take(&mut self.exec.is_adopted);
                // A new kind of server must not arrive before the file that protects it, or without that file.
                let is_joint =
                    has_company && self.resource().has_runtime_api() && self.has_new_kind();
                self.part.running.take_if(|_| is_adopted || is_joint);
                // Only its own driver can compare this file's servers.
                let compares = self.resource().has_runtime_api() && self.part.running.is_some();
                return Some(if compares {
                    self.name.as_str().into()
                } else {
                    self.service()
                });
            }
        };
        None
    }

    /// The effect for a reload of which this unit is the first.
    pub(crate) fn reload(&self) -> Effect {
        let (name, pass) = self.id();
        Effect::Reload {
            name,
            pass,
            running: self.part.running,
        }
    }

    pub(crate) fn on_reloaded(
        &mut self,
        result: Result<(), Fault>,
        took: Duration,
        context: &mut Context<'_>,
    ) {
        let is_rendered = (self.file.as_ref()).is_some_and(|file| file.candidate.is_rendered());
        self.status.counts.reloads.observe(took);
        self.part.running = None;
        self.part.progress = match result {
            Ok(()) => {
                self.status.counts.reloaded += u64::from(is_rendered);
                Progress::Reloaded
            }
            Err(fault)
                if fault.absence() == Some(Absence::Accepted)
                    && self.options.once
                    && is_rendered =>
            {
                self.part.is_away = true;
                Progress::Reloaded
            }
            Err(fault) => self.on_reload_failed(fault, context),
        };
    }

    pub(crate) fn verify(&mut self, context: &mut Context<'_>) {
        if !matches!(self.part.progress, Progress::Reloaded) {
            return;
        }
        let has_file = (self.file.as_ref()).is_some_and(|file| file.candidate != Candidate::NoFile);
        self.part.progress = if self.resource().is_verified() && has_file {
            let (name, pass) = self.id();
            context.orders.effects.push(Effect::Verify { name, pass });
            Progress::Verifying
        } else {
            Progress::Ended(Ending::Accepted)
        };
    }

    pub(super) fn on_verified(&self, result: Result<(), Fault>) -> Progress {
        // A `verify_cmd` may run before the restarted service answers. `start_checks.rs` repeats it.
        let may_be_early = self.part.undone.is_some_and(|undone| undone.is_exit)
            && self.resource().verify_cmd.is_some();
        match result {
            Err(fault) if !may_be_early || fault.kind == FaultKind::Exit => {
                failed(Step::Verify, fault)
            }
            _ => Progress::Ended(Ending::Accepted),
        }
    }

    /// Whether the running pass has begun to render the current inputs.
    pub(crate) fn tries_current(&self) -> bool {
        self.part.version.is_some()
    }

    /// Whether this is a retry of a step that has failed, which a change must not wait for.
    pub(super) fn repeats_failure(&self) -> bool {
        let is_slow = matches!(self.setback, Some(Setback::Failed(_, Retry::AtOnce)));
        self.part.role == Role::Retry
            && self.part.candidate == Candidate::Current
            && matches!(self.setback, Some(Setback::Failed(..)))
            && !is_slow
    }

    /// Whether the running step is cancelled after a second. `has_change` says that another pass of the program is waiting.
    pub(crate) fn should_give_way(&self, has_change: bool, keys: &Snapshot) -> bool {
        match self.part.progress {
            Progress::Rendering { .. } | Progress::Checking(_) => {
                self.part.is_cancelled
                    || self.is_check_in_the_way()
                    || (self.repeats_failure() && (has_change || self.has_missed_change(keys)))
            }
            Progress::Verifying => {
                let has_failed = matches!(self.status.stale, Some((Step::Verify, ..)));
                self.part.role == Role::Retry && has_failed && has_change
            }
            _ => false,
        }
    }

    /// Under steady change, a slow render of the accepted inputs would never finish. So only the current ones count as outdated.
    pub(crate) fn is_render_outdated(&self, has_change: bool, keys: &Snapshot) -> bool {
        let is_current = self.part.candidate == Candidate::Current;
        matches!(self.part.progress, Progress::Rendering { .. })
            && (self.versions.removed
                || (is_current && (has_change || self.has_missed_change(keys))))
    }
}

/// A render's text with its hash.
pub(super) type Text = Result<(ContentHash, Arc<[u8]>), (Step, Fault)>;
