//! The steps of a candidate, in their order. Each orders the next step, or ends the candidate.

use std::mem;
use std::ops::ControlFlow::{Break, Continue};
use std::sync::Arc;

use store_client::mirror::ChangeKind;

use super::candidates::Purpose;
use super::{Candidate, Context, Ending, Flow, PassStep, Reconciler};
use crate::decide::agent::{Absence, Effect, Fault, FaultKind, Output, Replaced, Step};
use crate::decide::held_back::Waiting;
use crate::decide::plan::{Manifest, Plan};
use crate::render::hash::ContentHash;

impl Reconciler {
    pub(super) fn on_rendered(
        &mut self,
        candidate: Candidate,
        output: Output,
        buffered: &[(String, ChangeKind)],
        context: &mut Context<'_>,
    ) -> Flow {
        let is_read = |(path, kind): &(String, ChangeKind)| output.reads.matches(path, *kind);
        if buffered.iter().any(is_read) {
            self.schedule.debounce(context.now);
        }
        let secret_files = output.reads.secret_files.clone();
        let (content, text) = if candidate == Candidate::Followed {
            self.take_followed_render(output, context)?
        } else {
            self.take_current_render(output, context)?
        };
        if self.options.noop {
            let (name, pass) = self.id();
            let compare = Effect::Compare { name, pass, text };
            context.orders.effects.push(compare);
            return Continue(PassStep::Stage(content));
        }
        if candidate.has_current_settings() {
            if let Some(search) = self.search_ahead(context) {
                return Continue(search);
            }
            self.return_to_baseline(context.now, content, context.manifest);
            if self.is_rejected(content, context) {
                return Break(Ending::Skipped);
            }
        }
        // The same content may need another mode.
        if secret_files != self.history.secret_files {
            (self.history.settled, self.history.secret_files) = (None, secret_files);
        }
        if self.history.settled == Some(content) && !self.history.must_compare {
            self.await_failing_holders(candidate, context)?;
            return Break(Ending::Accepted);
        }
        if candidate == Candidate::Current {
            return self.send_servers(content, text, context);
        }
        self.stage(content, text, context)
    }

    pub(super) fn stage(
        &mut self,
        content: ContentHash,
        text: Arc<[u8]>,
        context: &mut Context<'_>,
    ) -> Flow {
        let (name, pass) = self.id();
        // Staging also writes the side files of routes.
        let reads = self.current.reads.as_ref();
        self.history
            .settled
            .take_if(|_| reads.is_some_and(|reads| reads.routes.is_some()));
        let stage = Effect::Stage { name, pass, text };
        context.orders.effects.push(stage);
        Continue(PassStep::Stage(content))
    }

    fn take_current_render(&mut self, output: Output, context: &Context<'_>) -> Text {
        let rejected = |step, fault| Break(Ending::rejected(step, fault, context.peers));
        let reads = self.current.reads.insert(output.reads);
        let instances = reads.instances.clone();
        let routes = reads.routes.as_mut();
        let routes = routes.map(|routes| (mem::take(&mut routes.claimed), routes.wider.clone()));
        self.status.notes = output.notes;
        self.status.is_kept = false;
        if let Some(fault) = self.blocking_edit() {
            return rejected(Step::Load, fault);
        }
        if let Some(key) = output.waits_for {
            self.status.is_kept = true;
            let note = format!("key {key} does not exist: the file keeps its settings");
            self.status.notes.push(note);
            return Break(Ending::Skipped);
        }
        let text = match output.result {
            Ok(text) => text,
            Err(fault) => return rejected(Step::Render, fault),
        };
        let (claimed, wider) = routes.unwrap_or_default();
        self.culprits.rendered(claimed);
        self.culprits.widened(wider);
        let content = ContentHash::of(&text);
        self.current.content = Some(content);
        self.record_file(content, &text, instances);
        Continue((content, text))
    }

    fn take_followed_render(&mut self, output: Output, context: &Context<'_>) -> Text {
        let (Some(followed), Some(base)) = (&mut self.followed, &self.pass.base) else {
            return Break(Ending::Skipped);
        };
        let (scope, registries, reads) = (&followed.scope, &followed.registries, output.reads);
        followed.lists_instances = registries.is_any_read(&base.keys, scope, &reads);
        followed.waiting = Waiting::new(&followed.held_back, registries, scope, &reads);
        let instances = reads.instances.clone();
        followed.reads = reads;
        let text = match output.result {
            Ok(text) => text,
            Err(fault) => return Break(Ending::rejected(Step::Render, fault, context.peers)),
        };
        let content = ContentHash::of(&text);
        followed.content = Some(content);
        self.record_file(content, &text, instances);
        let dest = &self.resource().dest;
        let has_failed = self.pass.current().is_some_and(|current| {
            current.content == Some(content)
                && match &current.ending {
                    Ending::Rejected(failure) => failure.step != Step::Load,
                    _ => context.manifest.is_bad(dest, content),
                }
        });
        // A copy is back sooner, and keeps its generation.
        let has_copy =
            self.pass.unwanted().is_some() && context.manifest.newest_target(dest) == Some(content);
        if has_failed || has_copy {
            return Break(Ending::Skipped);
        }
        Continue((content, text))
    }

    pub(super) fn on_staged(
        &mut self,
        candidate: Candidate,
        content: ContentHash,
        is_same: bool,
        context: &mut Context<'_>,
    ) -> Flow {
        let dest = &self.resource().dest;
        match context
            .manifest
            .plan(dest, content, is_same, self.has_service())
        {
            Plan::Nothing => {
                self.await_failing_holders(candidate, context)?;
                Break(Ending::Accepted)
            }
            Plan::Reload => {
                self.await_failing_holders(candidate, context)?;
                self.history.settled = None;
                self.reload(candidate, content, None, context)
            }
            Plan::Replace if self.resource().is_checked() && !self.options.sync_only => {
                let (name, pass) = self.id();
                context.orders.effects.push(Effect::Check { name, pass });
                Continue(PassStep::Check(content))
            }
            Plan::Replace => self.replace(candidate, content, context),
        }
    }

    pub(super) fn replace(
        &mut self,
        candidate: Candidate,
        content: ContentHash,
        context: &mut Context<'_>,
    ) -> Flow {
        self.await_holders(candidate, context)?;
        self.history.settled = None;
        self.exec.read_at_start = false;
        let (manifest, dest) = (&mut *context.manifest, &self.resource().dest);
        let running = self.running_file(manifest);
        let unaccepted = self.applied(manifest).filter(|_| running.is_none());
        manifest.begin_replace(dest, content, self.pass.keys.revision());
        manifest.set_basis(dest, self.basis(candidate, content));
        let first = !manifest.has_rollback_target(dest);
        let owner_changed = self.record_owner(manifest);
        // Save first only if a crash could lose a reload or leave a file without an owner.
        let manifest = (self.has_service() || owner_changed).then(|| Arc::new(manifest.clone()));
        let (name, pass) = self.id();
        context.orders.effects.push(Effect::Replace {
            name,
            pass,
            manifest,
            first,
        });
        Continue(PassStep::Replace {
            content,
            running,
            unaccepted,
        })
    }

    pub(super) fn on_replaced(
        &mut self,
        replaced: Replaced,
        unaccepted: Option<ContentHash>,
        manifest: &mut Manifest,
    ) {
        self.status.notes.extend(replaced.notes);
        self.status.counts.replaced += 1;
        self.history.first_file.replaced(replaced.is_created);
        if let Some(found) = replaced.original.filter(|found| Some(*found) != unaccepted) {
            manifest.record_original(&self.resource().dest, found);
        }
    }

    /// The replace step of the candidates that are not rendered.
    pub(super) fn restore(
        &mut self,
        candidate: Candidate,
        content: ContentHash,
        context: &mut Context<'_>,
    ) -> Flow {
        self.history.settled = None;
        self.hold.published = self.keys_of_copy(candidate).cloned();
        let (name, pass) = self.id();
        let effect = if let Candidate::NoFile(_) = candidate {
            Effect::Withdraw { name, pass }
        } else {
            self.exec.read_at_start = false;
            // After a replacement, the saved manifest already marks the reload as unconfirmed.
            let manifest = self.pass.unwanted().is_none().then(|| {
                let mut manifest = context.manifest.clone();
                manifest.mark_unconfirmed(&self.resource().dest);
                Arc::new(manifest)
            });
            Effect::Restore {
                name,
                pass,
                content,
                manifest,
            }
        };
        context.orders.effects.push(effect);
        Continue(PassStep::Replace {
            content,
            running: None,
            unaccepted: None,
        })
    }

    pub(super) fn on_restored(
        &mut self,
        candidate: Candidate,
        content: ContentHash,
        is_same: bool,
        context: &mut Context<'_>,
    ) -> Flow {
        let (manifest, dest) = (&mut *context.manifest, self.resource().dest.clone());
        let Candidate::AcceptedFile(good) = candidate else {
            manifest.withdraw(&dest);
            self.history.withdraw();
            return self.reload(candidate, content, None, context);
        };
        if let Purpose::Rollback(bad) = self.pass.purpose {
            manifest.roll_back(&dest, bad, good, self.versions.active.version);
            self.history.clear();
            let fault = Fault::new("manual rollback");
            self.report_rollback(context.now, Step::Restore, fault, candidate);
        } else if is_same && self.running(manifest) == Some(content) {
            return Break(Ending::Accepted);
        }
        manifest.put_back(&dest, good);
        self.reload(candidate, content, None, context)
    }

    pub(super) fn reload(
        &mut self,
        candidate: Candidate,
        content: ContentHash,
        running: Option<ContentHash>,
        context: &mut Context<'_>,
    ) -> Flow {
        let running = running.or(self.ahead.take().map(|ahead| ahead.running));
        if !self.has_service() {
            return Break(Ending::Accepted);
        }
        if self.exec.state.is_pending() {
            return Break(if candidate.is_rendered() {
                Ending::Pending
            } else {
                Ending::Accepted
            });
        }
        if !self.has_reload() || (self.exec.read_at_start && candidate.is_rendered()) {
            return self.verify(candidate, context);
        }
        // The service may have applied part of a rejected file, or have run before this process.
        let is_adopted = candidate.is_rendered() && mem::take(&mut self.exec.is_adopted);
        let running = running.filter(|_| !is_adopted);
        // Otherwise `overtaking.rs` orders it, when the earlier reload has ended.
        if !self.has_abandoned_reload() {
            let (name, pass) = self.id();
            context.orders.effects.push(Effect::Reload {
                name,
                pass,
                running,
            });
        }
        Continue(PassStep::Reload(content))
    }

    pub(super) fn on_reloaded(
        &mut self,
        candidate: Candidate,
        result: Result<(), Fault>,
        context: &mut Context<'_>,
    ) -> Flow {
        self.service.note_reload(context.now, result.as_ref().err());
        match result {
            Ok(()) => {
                self.status.counts.reloaded += u64::from(candidate.is_rendered());
                self.verify(candidate, context)
            }
            Err(fault)
                if fault.absence() == Some(Absence::Accepted)
                    && self.options.once
                    && candidate.is_rendered() =>
            {
                self.verify(candidate, context)
            }
            // The removal has not failed for a reason of its own.
            Err(fault)
                if fault.kind == FaultKind::Shared && matches!(candidate, Candidate::NoFile(_)) =>
            {
                Break(Ending::Accepted)
            }
            Err(fault) => self.on_reload_failed(candidate, fault, context),
        }
    }

    fn verify(&self, candidate: Candidate, context: &mut Context<'_>) -> Flow {
        let has_file = !matches!(candidate, Candidate::NoFile(_));
        if !self.resource().is_verified() || self.options.sync_only || !has_file {
            return Break(Ending::Accepted);
        }
        let (name, pass) = self.id();
        context.orders.effects.push(Effect::Verify { name, pass });
        Continue(PassStep::Verify)
    }

    pub(super) fn on_verified(
        &self,
        candidate: Candidate,
        result: Result<(), Fault>,
        context: &Context<'_>,
    ) -> Flow {
        // A `verify_cmd` may run before the restarted service answers. `start_checks.rs` repeats it.
        let may_be_early = !candidate.is_rendered()
            && self.pass.follows_exit()
            && self.resource().verify_cmd.is_some();
        Break(match result {
            Ok(()) => Ending::Accepted,
            Err(fault) if fault.is_unheard() => Ending::Unheard(fault),
            Err(fault) if may_be_early && fault.kind != FaultKind::Exit => Ending::Accepted,
            Err(fault) => Ending::rejected(Step::Verify, fault, context.peers),
        })
    }
}

/// A render's text with its hash, unless the render ends its candidate.
type Text = std::ops::ControlFlow<Ending, (ContentHash, Arc<[u8]>)>;
