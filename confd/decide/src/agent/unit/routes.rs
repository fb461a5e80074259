//! The step that searches for rejected routes (see `culprits.rs`). The search only checks files; the render that follows
//! at once applies its result.

use std::mem;
use std::sync::Arc;

use super::{Candidate, Ending, Progress, Unit, failed};
use crate::agent::{Absence, Context, Effect, Fault, FaultKind, Step};
use crate::culprits::{Search, Verdict};

/// Why a search runs, which decides how the candidate ends if it finds nothing.
#[derive(Debug)]
pub(super) enum Occasion {
    CheckFailed(Fault),
    /// The service rejected a file that was not checked before.
    ReloadFailed(Fault),
    /// Nothing has failed: a route gets another chance, or the service is about to start on an unchecked file.
    Precaution,
}

impl Unit {
    /// Starts a search before the render is staged, if one is due.
    pub(super) fn search_ahead(&mut self, context: &mut Context<'_>) -> Option<Progress> {
        let is_retry_due = self.culprits.is_retry_due();
        if mem::take(&mut self.part.has_searched) {
            // Apply that result first, or a route that keeps changing would delay all others.
            if is_retry_due {
                self.schedule.debounce(context.now);
            }
            return None;
        }
        let starts_unchecked = self.exec.state.is_pending() && self.checks_on_reload();
        let search = (is_retry_due || starts_unchecked).then(|| self.new_search(false))??;
        Some(self.probe(search, Occasion::Precaution, context))
    }

    pub(super) fn on_check_failed(&mut self, fault: Fault, context: &mut Context<'_>) -> Progress {
        // The routes of the other candidates were accepted before.
        let may_search =
            self.part.candidate == Candidate::Current && fault.kind != FaultKind::Inconclusive;
        match may_search.then(|| self.new_search(true)).flatten() {
            Some(search) => self.probe(search, Occasion::CheckFailed(fault), context),
            None => self.fail(Step::Check, fault, context),
        }
    }

    pub(super) fn on_reload_failed(&self, fault: Fault, context: &mut Context<'_>) -> Progress {
        let may_search = self.has_current()
            && self.part.version.is_some()
            && self.checks_on_reload()
            && !matches!(fault.kind, FaultKind::Inconclusive | FaultKind::Exit)
            && fault.absence() != Some(Absence::Accepted);
        match may_search.then(|| self.new_search(false)).flatten() {
            Some(search) => self.probe(search, Occasion::ReloadFailed(fault), context),
            None => failed(Step::Reload, fault),
        }
    }

    pub(super) fn on_probed(
        &mut self,
        mut search: Box<Search>,
        occasion: Occasion,
        result: Result<(), Fault>,
        context: &mut Context<'_>,
    ) -> Progress {
        let verdict = match result {
            _ if self.part.is_cancelled => return self.postpone(context),
            Err(fault) if fault.kind == FaultKind::Inconclusive => Some(Verdict::Undecided),
            result => search.step(result.map_err(|fault| fault.message)),
        };
        let Some(verdict) = verdict else {
            return self.probe(search, occasion, context);
        };
        let has_found = self.culprits.conclude(*search, verdict);
        self.part.has_searched = has_found || matches!(occasion, Occasion::Precaution);
        match (has_found, occasion) {
            (false, Occasion::CheckFailed(fault)) => self.fail(Step::Check, fault, context),
            (false, Occasion::ReloadFailed(fault)) => failed(Step::Reload, fault),
            (true, Occasion::ReloadFailed(_)) => Progress::Ended(Ending::Searched),
            _ => self.render_current(context),
        }
    }

    fn checks_on_reload(&self) -> bool {
        !self.options.sync_only && self.resource().implied_check_cmd().is_some()
    }

    fn new_search(&self, is_rejected: bool) -> Option<Box<Search>> {
        let is_serving = !self.exec.state.is_pending();
        self.culprits.search(is_rejected, is_serving).map(Box::new)
    }

    fn probe(
        &self,
        search: Box<Search>,
        occasion: Occasion,
        context: &mut Context<'_>,
    ) -> Progress {
        let (name, pass) = self.id();
        context.orders.effects.push(Effect::Probe {
            name,
            pass,
            left_out: Arc::new(search.left_out()),
        });
        Progress::Searching(search, occasion)
    }
}
