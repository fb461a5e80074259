//! Pure: Verifies the `--exec` service after each of its starts, unless a pass does. It may not work although its files
//! have not changed.
//!
//! These checks run beside the passes, so they delay no change that would repair the service. A failure rolls nothing
//! back: it is reported and retried.
//!
//! A verification is written for a reload, and may need that reload's effect. So its failure withholds readiness only if
//! it is known to succeed after a start alone ([`is_proven`]). Otherwise the service only has to answer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use confd_templates::render::hash::ContentHash;

use super::{Done, Effect, Fault, FaultKind, Machine, Phase, Report, Step, Unit};
use crate::plan::Manifest;
use crate::resource::Resource;

/// The pause after a failure is a quarter of the time since the first one, within these limits.
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(10);
/// Each name of a `for_each` resource may start a process.
const RUNNING_MAX: usize = 16;

/// By resource. A successful verification removes the entry.
pub(super) type StartChecks = BTreeMap<String, StartCheck>;

#[derive(Debug, Default)]
pub(super) struct StartCheck {
    /// The pass number of the running verification.
    running: Option<u64>,
    pub(super) due: Duration,
    /// The last failure, and the time of the first.
    failure: Option<(Fault, Duration)>,
    /// Whether any resource has reloaded since the start.
    pub(super) has_reloaded: bool,
    /// Whether the service has answered since the start.
    has_answered: bool,
}

impl StartCheck {
    /// The answer is checked before an unproven verification, so that the failure of that one hides nothing.
    fn awaits_answer(&self, unit: &Unit, manifest: &Manifest) -> bool {
        !self.has_answered && unit.resource().should_answer() && !is_proven(unit, manifest)
    }
}

impl Machine {
    pub fn running_start_checks(&self) -> usize {
        self.start_checks
            .values()
            .filter(|check| check.running.is_some())
            .count()
    }

    /// Call this for each start of the service, before passing on the result of a step.
    pub fn expect_start_checks(&mut self) {
        for (name, unit) in self.programs.units() {
            if self.exec.is_users() && unit.can_verify_start() {
                let check = self.start_checks.entry(name.clone()).or_default();
                *check = StartCheck {
                    running: check.running,
                    ..StartCheck::default()
                };
            }
        }
    }

    /// Whether the service has yet to pass this resource's verification since its last start.
    fn is_unverified(&self, name: &str) -> bool {
        let is_expected =
            self.start_checks.contains_key(name) || (self.exec.is_users() && self.awaits_service());
        is_expected
            && self
                .programs
                .unit(name)
                .is_some_and(|one| one.has_file_to_verify(&self.manifest))
    }

    pub fn start_withholds_readiness(&self, name: &str) -> bool {
        let is_binding = |(check, one): (&StartCheck, &Unit)| {
            is_proven(one, &self.manifest) || check.awaits_answer(one, &self.manifest)
        };
        let both = self.start_checks.get(name).zip(self.programs.unit(name));
        self.is_unverified(name) && both.is_none_or(is_binding)
    }

    pub(super) fn run_start_checks(&mut self, now: Duration, effects: &mut Vec<Effect>) {
        if !self.exec.is_up() || self.service_failure().is_some() || self.snapshot.is_none() {
            return;
        }
        let (all, manifest) = (&self.programs, &self.manifest);
        self.start_checks
            .retain(|name, _| all.unit(name).is_some_and(Unit::can_verify_start));
        let running = self.running_start_checks();
        let due = self.start_checks.iter_mut().filter_map(|(name, check)| {
            let unit = all.unit(name)?;
            let is_due = check.running.is_none()
                && check.due <= now
                && unit.has_file_to_verify(manifest)
                && !unit.verifies_in_pass(manifest);
            is_due.then_some((name, unit, check))
        });
        for (name, unit, check) in due.take(RUNNING_MAX.saturating_sub(running)) {
            self.passes += 1;
            let (name, pass) = (name.clone(), *check.running.insert(self.passes));
            let applied = unit.applied(manifest);
            let needs_only_answer = check.awaits_answer(unit, manifest);
            effects.push(Effect::VerifyStart {
                name,
                pass,
                applied,
                needs_only_answer,
            });
        }
    }

    /// Takes note of any verification, also that of a pass.
    pub(super) fn record_verification(
        &mut self,
        now: Duration,
        name: &str,
        pass: u64,
        done: &Done,
        effects: &mut Vec<Effect>,
    ) {
        let (Done::Verified(result), Some(check)) = (done, self.start_checks.get_mut(name)) else {
            return;
        };
        let Some(one) = self.programs.unit(name) else {
            return;
        };
        let is_own = check.running.take_if(|own| *own == pass).is_some();
        let is_only_answer = is_own && check.awaits_answer(one, &self.manifest);
        match result {
            _ if !self.exec.is_up() => {}
            Ok(()) if is_only_answer && has_verification(one, &self.manifest) => {
                (check.has_answered, check.failure) = (true, None);
            }
            Ok(()) => {
                let resource = one.resource();
                let is_new_proof = !check.has_reloaded
                    && !is_only_answer
                    && success_is_proof(one, &self.manifest)
                    && self
                        .manifest
                        .set_start_verified(&resource.dest, verification_hash(resource));
                // A pass saves the manifest itself.
                if is_new_proof && is_own {
                    let manifest = Arc::new(self.manifest.clone());
                    effects.push(Effect::Save { manifest });
                }
                self.start_checks.remove(name);
            }
            Err(fault) if is_own => {
                let since = check.failure.as_ref().map_or(now, |(_, since)| *since);
                check.due = now + (now.saturating_sub(since) / 4).clamp(RETRY_MIN, RETRY_MAX);
                check.failure = Some((fault.clone(), since));
            }
            Err(_) => {}
        }
    }

    /// No file is current before its verification.
    pub(super) fn with_start_check(&self, name: &str, mut report: Report) -> Report {
        if !self.is_unverified(name) {
            return report;
        }
        let failure = self
            .start_checks
            .get(name)
            .and_then(|check| check.failure.clone());
        let is_advisory = !self.start_withholds_readiness(name);
        match failure {
            Some((mut fault, since))
                if report.stale.is_none()
                    || (report.phase == Phase::RolledBack && !is_advisory) =>
            {
                if is_advisory {
                    fault.kind = FaultKind::Advisory;
                }
                (report.phase, report.stale) =
                    (Phase::Retrying, Some((Step::Verify, fault, since)));
            }
            None if report.stale.is_none() && report.succeeded.is_some() => {
                report.phase = Phase::Waiting;
                report
                    .notes
                    .push("the program has not passed the verification since its start".to_owned());
            }
            _ => {}
        }
        report
    }
}

/// Whether the verification is known to succeed after a start, without a reload.
fn is_proven(unit: &Unit, manifest: &Manifest) -> bool {
    let resource = unit.resource();
    let record = manifest.record(&resource.dest);
    record.is_some_and(|record| record.start_verified_by == Some(verification_hash(resource)))
}

/// Whether a success before this start's first reload shows that the verification needs none. What a reload script has done
/// can outlast the service: a helper until its container ends, and a file for longer than the state folder.
fn success_is_proof(unit: &Unit, manifest: &Manifest) -> bool {
    let resource = unit.resource();
    let Some(record) = manifest.record(&resource.dest) else {
        return false;
    };
    let is_first_start = record.generation == 1 && record.reloaded.is_none();
    resource.is_verified()
        && record.applied.is_some()
        && (!resource.has_reload_script() || (is_first_start && resource.verify_cmd.is_none()))
}

/// Whether there is more to check than an answer. The URLs describe only a rendered file.
fn has_verification(unit: &Unit, manifest: &Manifest) -> bool {
    let resource = unit.resource();
    resource.verify_cmd.is_some() || (resource.is_verified() && unit.applied(manifest).is_some())
}

/// Covers `reload_cmd`, because a proof may not hold beside another one.
fn verification_hash(resource: &Resource) -> ContentHash {
    let parts = [
        &resource.verify_cmd,
        &resource.verify_url,
        &resource.verify_hash,
        &resource.reload_cmd,
    ];
    let text = parts.map(|part| part.as_deref().unwrap_or_default());
    ContentHash::of(text.join("\0").as_bytes())
}
