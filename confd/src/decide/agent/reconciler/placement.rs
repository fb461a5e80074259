//! Records the file that a pass leaves in place: in the manifest, among the rollback targets, and with its inputs.

use super::accepted::FirstFile;
use super::candidates::Attempt;
use super::{Candidate, Context, Ending, Reconciler, Service};
use crate::decide::agent::{Absence, Fault};
use crate::decide::plan::Manifest;
use crate::decide::reload::Driver;
use crate::decide::resource::Resource;
use crate::render::hash::ContentHash;

impl Reconciler {
    /// Records the file of the last candidate in the manifest and the history, if it is in place.
    pub(super) fn record_placement(&mut self, last: &Attempt, context: &mut Context<'_>) {
        if !last.ending.was_in_place() || self.options.noop {
            return;
        }
        let (dest, version) = (self.resource().dest.clone(), context.manifest.version());
        match (last.candidate, last.content, &last.ending) {
            (Candidate::AcceptedFile(good), _, ending) if ending.is_placed() => {
                if matches!(ending, Ending::Accepted) {
                    context.manifest.mark_reloaded(&dest);
                }
                context.orders.must_save |= context.manifest.version() != version;
                self.return_to(good, context);
            }
            (Candidate::AcceptedFile(good), ..) => self.return_to(good, context),
            (_, None, _) => {}
            (candidate, Some(content), ending) => {
                match ending {
                    Ending::Accepted => self.settle(candidate, content, context),
                    Ending::Unheard(fault) => self.keep_unheard(candidate, content, fault, context),
                    Ending::Pending => self.exec.file_ready = true,
                    _ => {}
                }
                self.remember(candidate, content, context);
            }
        }
        if matches!(last.ending, Ending::Accepted) {
            self.history.must_compare = false;
            if self.service.absent_since().is_none() || !self.options.once {
                self.service = Service::Listening;
            }
        }
    }

    /// The content is on disk, and the service, if any, runs on it.
    fn settle(&mut self, candidate: Candidate, content: ContentHash, context: &mut Context<'_>) {
        let manifest = &mut *context.manifest;
        // The content that was rolled back stays on trial.
        let is_rollback = self.pass.follows_exit() || self.awaits_retry(manifest).is_some();
        if candidate.has_current_settings() || !is_rollback {
            self.begin_trial(context.now, content, manifest);
        }
        (self.history.first_file, self.history.settled) = (FirstFile::No, Some(content));
        (self.exec.read_at_start, self.exec.is_starting) = (false, false);
        if self.resource().deleted {
            self.history.clear();
        }
        let dest = &self.resource().dest;
        if self.resource().is_removed() {
            manifest.remove(dest);
            context.orders.must_save = true;
            return;
        }
        if self.confirm(candidate, content, manifest) && self.has_service() {
            context.orders.copies.push((self.name.clone(), content));
        }
        if self.options.once && self.service.absent_since().is_some() {
            // The next run sends the reload.
            manifest.mark_unconfirmed(dest);
        }
        if !self.has_service() {
            manifest.remove_target(dest, content);
        }
        context.orders.must_save |= self.record_owner(manifest);
        context.orders.must_save |=
            candidate.has_current_settings() && manifest.set_rejection(dest, None);
    }

    /// A later rollback should return to the newest valid file. An unchecked file must not displace a proven one.
    fn keep_unheard(
        &mut self,
        candidate: Candidate,
        content: ContentHash,
        fault: &Fault,
        context: &mut Context<'_>,
    ) {
        let (manifest, resource) = (&mut *context.manifest, self.resource());
        let is_checked = resource.is_checked()
            || matches!(&resource.reload, Some(Driver::Nginx(nginx)) if !nginx.command.is_empty() && !nginx.is_fast);
        let is_target = if is_checked {
            fault.absence().is_some() && manifest.newest_target(&resource.dest) != Some(content)
        } else {
            fault.absence() == Some(Absence::Accepted)
                && !manifest.has_rollback_target(&resource.dest)
        };
        if is_target && !resource.is_removed() {
            let targets = self.record(manifest).into_iter();
            let mut targets = targets.flat_map(|record| &record.good);
            let was_proven = targets.any(|good| good.hash == content && !good.is_unheard);
            self.confirm(candidate, content, manifest);
            manifest.mark_unheard(&resource.dest, was_proven);
            context.orders.copies.push((self.name.clone(), content));
        }
    }

    /// Returns whether the manifest changed.
    fn confirm(&self, candidate: Candidate, content: ContentHash, manifest: &mut Manifest) -> bool {
        let (dest, revision) = (&self.resource().dest, self.pass.keys.revision());
        let is_new = if candidate.has_current_settings() {
            manifest.confirm(dest, content, revision)
        } else {
            manifest.confirm_followed(dest, content, revision)
        };
        manifest.set_basis(dest, self.basis(candidate, content));
        is_new
    }

    /// Records which `for_each` resource owns the file. Returns whether the manifest changed.
    pub(super) fn record_owner(&self, manifest: &mut Manifest) -> bool {
        let Resource {
            dest,
            expanded_from,
            ..
        } = self.resource();
        expanded_from
            .as_ref()
            .is_some_and(|owner| manifest.set_owner(dest, owner))
    }
}
