//! Remembers inputs that have failed, so that a change of instances does not wait for them or disturb the service.
//!
//! A failure belongs to its *suspects*: the version, the settings and the waiting instances in which the current inputs differ
//! from the accepted ones. While those stay the same, a pass goes straight to the accepted inputs. The manifest keeps the
//! suspects of a rejection by the service, because trying those again is not harmless.

use std::time::Duration;

use catalog::hash::fnv_1a;
use store_client::mirror::{ChangeKind, Snapshot};

use super::accepted::Accepted;
use super::candidates::{Attempt, Purpose};
use super::schedule::RETRY_MAX;
use super::{Candidate, Context, Ending, PassStep, Reconciler};
use crate::decide::agent::Step;
use crate::decide::held_back::{merge, settings};
use crate::decide::plan::{Manifest, Record, Rejection, Suspects};
use crate::render::hash::ContentHash;

/// 32 keep the manifest small. Beyond that, one more hash stands for the rest.
const SUSPECTS_MAX: usize = 32;
/// The suspect that all inputs have.
const ANY_INPUT: u64 = 0;

/// A version of the resource, and keys.
pub(super) type Inputs<'a> = (ContentHash, &'a Snapshot);

/// The last failure of the current inputs.
#[derive(Debug)]
pub(super) struct KnownFailure {
    pub(super) suspects: Suspects,
    /// See [`Reconciler::hash_settings`].
    pub(super) settings: u64,
    /// The render was only too slow for a change, so it must get the time to finish.
    pub(super) was_cancelled: bool,
    /// When they are tried again although they are unchanged; `None` means at a resync.
    pub(super) retry_at: Option<Duration>,
}

impl Reconciler {
    /// Call this when a pass starts. Returns whether it leaves out the current inputs.
    pub(super) fn review_failure(&mut self, context: &mut Context<'_>) -> bool {
        let now = context.now;
        let is_requested = self.schedule.is_resync_requested();
        let is_resync = self.schedule.is_resync_due(now);
        if is_resync {
            self.history.must_compare = true;
            self.culprits.expire();
        }
        let retry_at = self.failure.as_ref().and_then(|known| known.retry_at);
        // A change of instances goes first, but cannot postpone the retry for ever.
        let is_retry_due = retry_at.is_some_and(|at| {
            at <= now && (!self.schedule.is_debouncing() || at + RETRY_MAX <= now)
        });

        let is_offered_again = match self.rejection(context.manifest) {
            _ if self.is_unproven(context.manifest) => {
                (is_retry_due || is_resync || self.failure.is_none())
                    && !self.exec.state.is_pending()
            }
            // The service may have failed by chance. A program that exits is not disturbed for that.
            Some(Rejection::Proven(_)) => {
                is_requested || (is_resync && !self.exec.state.is_enabled())
            }
            _ => false,
        };
        if is_offered_again && self.awaits_retry(context.manifest).is_none() {
            context.manifest.offer_again(&self.resource().dest);
        }
        let is_unchanged = self.has_failed_settings(context);
        if is_unchanged && !is_retry_due && !is_resync {
            self.current.keys = context.keys.clone();
            return true;
        }
        if is_unchanged
            && !is_requested
            && self
                .failure
                .as_ref()
                .is_some_and(|known| !known.was_cancelled)
        {
            self.pass.purpose = Purpose::Retry;
        }
        self.pass.is_retry_due = is_retry_due;
        if is_retry_due && let Some(known) = &mut self.failure {
            // This counts only if the pass ends without a result.
            known.retry_at = Some(now + RETRY_MAX);
        }
        false
    }

    /// Whether the version and the settings are those that have failed, and the accepted ones can take the instances. If other
    /// instances wait now, the failure is checked again afterwards.
    fn has_failed_settings(&mut self, context: &Context<'_>) -> bool {
        let inputs = (self.versions.newest(), context.keys);
        let is_same = |known: &KnownFailure| {
            !known.suspects.is_empty() && known.settings == self.hash_settings(inputs)
        };
        if !self.failure.as_ref().is_some_and(is_same)
            || !self.base().is_some_and(Accepted::has_instances)
            || !self.may_follow(context.manifest)
        {
            return false;
        }
        let suspects = self.suspects(self.base(), inputs);
        if let Some(known) = self
            .failure
            .as_mut()
            .filter(|known| known.suspects != suspects)
        {
            known.retry_at = Some(known.retry_at.map_or(context.now, |at| at.min(context.now)));
        }
        !suspects.is_empty()
    }

    /// Remembers that the current inputs of this pass have not got into place.
    pub(super) fn note_known_failure(&mut self, retry_at: Option<Duration>, was_cancelled: bool) {
        self.failure = Some(KnownFailure {
            suspects: self.pass.suspects.clone(),
            settings: self.hash_settings(self.tried()),
            was_cancelled,
            retry_at,
        });
    }

    /// Whether the service must not get this render of the current inputs.
    pub(super) fn is_rejected(&mut self, content: ContentHash, context: &Context<'_>) -> bool {
        let (manifest, tried) = (&*context.manifest, self.tried());
        let unrecorded = Record::default();
        let record = self.record(manifest).unwrap_or(&unrecorded);
        let has_instances = || self.base().is_some_and(Accepted::has_instances);
        let is_known = match &record.rejection {
            _ if record.bad == Some(content) => !self.has_exited_on_followed(content),
            Some(Rejection::Proven(suspects)) if !suspects.is_empty() => {
                has_instances()
                    && self.may_follow(manifest)
                    && *suspects == self.suspects(self.base(), tried)
            }
            _ => false,
        };
        let was_suspect = match &record.rejection {
            _ if !self.may_be_held() || self.history.is_proposing => false,
            _ if !self.resource().rollback || self.resource().deleted => false,
            // The service has rejected these inputs in another file of the `for_each`, or before this name vanished.
            _ if record.proven().is_none()
                && (context.is_family_rejected || self.history.has_returned()) =>
            {
                true
            }
            Some(Rejection::Proven(suspects) | Rejection::Unproven(suspects)) => {
                self.has_any(suspects, tried)
            }
            Some(Rejection::Manual) => false,
            // muster 0.7 has recorded no suspects.
            None => record.bad.is_some() && record.applied != Some(content),
        };
        let is_away = self.service.is_away(self.pass.started) || self.exec.state.is_pending();
        let has_alternative =
            record.applied.is_none() || record.good.iter().any(|good| good.hash != content);
        let must_wait = was_suspect && is_away && has_alternative;
        self.pass.was_suspect = was_suspect;
        if !is_known && must_wait {
            self.pass.purpose = Purpose::AwaitService;
        }
        is_known || must_wait
    }

    /// Call this when an attempt with the current settings has ended.
    pub(super) fn find_suspects(&mut self, attempt: &Attempt, context: &mut Context<'_>) {
        let is_by_service = attempt.ending.service_failure().is_some();
        let base = match attempt.ending {
            Ending::Accepted | Ending::Pending | Ending::Held | Ending::Postponed => return,
            Ending::Unheard(_) if !self.pass.was_suspect => return,
            Ending::Unheard(_) => {
                self.pass.purpose = Purpose::AwaitService;
                self.base()
            }
            _ if is_by_service => self.proven_base(attempt.content, context.manifest),
            _ => self.base(),
        };
        let base = base.cloned();
        self.pass.suspects = self.suspects(base.as_ref(), self.tried());
        self.pass.base = base;
        // The next candidates take time, and neither a crash nor a reboot may bring these inputs back meanwhile.
        if is_by_service && !self.has_earlier_suspects(context.manifest) && self.may_be_held() {
            let rejection = Rejection::Unproven(self.pass.suspects.clone());
            let dest = &self.resource().dest;
            context.orders.must_save |= context.manifest.set_rejection(dest, Some(rejection));
        }
    }

    /// Whether the recorded suspects are from before this pass. Those of a vanished name count until its file is removed.
    fn has_earlier_suspects(&self, manifest: &Manifest) -> bool {
        match self.rejection(manifest) {
            Some(Rejection::Proven(suspects) | Rejection::Unproven(suspects))
                if self.resource().deleted =>
            {
                !suspects.is_empty()
            }
            _ => self.pass.was_suspect,
        }
    }

    /// Call this if the service has accepted no other file either, so its failure says nothing about the inputs.
    pub(super) fn withdraw_suspicion(&self, manifest: &mut Manifest) {
        let has_marked = self
            .pass
            .current()
            .is_some_and(|current| current.ending.service_failure().is_some());
        if has_marked && !self.has_earlier_suspects(manifest) {
            let dest = &self.resource().dest;
            manifest.clear_bad(dest);
            manifest.set_rejection(dest, None);
        }
    }

    /// Lets the next pass try the current inputs, even if the service has rejected them.
    pub(super) fn forget_failure(&mut self, manifest: &mut Manifest) {
        self.failure = None;
        manifest.offer_again(&self.resource().dest);
    }

    /// Call this when another file of the program works again, because that file may have been the cause.
    pub(super) fn retry_after_repair(&mut self, now: Duration, manifest: &mut Manifest) {
        let is_by_service = matches!(
            self.rejection(manifest),
            Some(Rejection::Proven(_) | Rejection::Unproven(_))
        );
        // Under `--exec`, `trial.rs` paces the attempts, because each may end the service.
        if self.failure.is_some() && is_by_service && !self.exec.state.is_enabled() {
            self.forget_failure(manifest);
            // A shared reload would make that file fail and recover again, without end.
            self.pass.is_isolated = true;
            self.schedule.repeat(now, "another file has been repaired");
        }
    }

    /// Whether the running render or check only repeats a failure or delays servers, while a change waits.
    pub(in crate::decide::agent) fn should_give_way(&self) -> bool {
        let is_slow_step = |(candidate, step): (Candidate, &PassStep)| {
            candidate.has_current_settings()
                && matches!(step, PassStep::Render { .. } | PassStep::Check(_))
        };
        let repeats_failure = self.pass.purpose == Purpose::Retry
            && self.trying().is_some_and(is_slow_step)
            && (self.schedule.is_debouncing() || self.schedule.is_urgent());
        repeats_failure || self.is_check_in_the_way()
    }

    pub(in crate::decide::agent) fn has_proven_rejection(&self, manifest: &Manifest) -> bool {
        matches!(self.rejection(manifest), Some(Rejection::Proven(_)))
    }

    /// Whether the rejected content is retried. A rollback that a restart has interrupted has no suspects, so its file is
    /// retried if the copy may have dead addresses.
    pub(super) fn is_unproven(&self, manifest: &Manifest) -> bool {
        match self.rejection(manifest) {
            Some(Rejection::Unproven(_)) => true,
            Some(Rejection::Proven(suspects)) => {
                suspects.is_empty() && self.history.has_instances()
            }
            Some(Rejection::Manual) | None => false,
        }
    }

    pub(super) fn rejection<'a>(&self, manifest: &'a Manifest) -> Option<&'a Rejection> {
        self.record(manifest)?.rejection.as_ref()
    }

    /// The current inputs as they were last rendered.
    pub(super) fn tried(&self) -> Inputs<'_> {
        let version = self.current.version.unwrap_or(self.versions.newest());
        (version, &self.current.keys)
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

    /// Whether the last failure may be due to a check that needs the new instances of another file.
    pub(super) fn fails_on_instances(&self) -> bool {
        matches!(self.status.stale, Some((Step::Check | Step::Reload, ..)))
            && self
                .base()
                .is_some_and(|base| !self.has_new_inputs(base, &self.current.keys))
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
