//! The step that searches for rejected routes (see `decide/culprits.rs`). The search only checks files; the pass that follows
//! at once applies its result.

use std::mem;
use std::ops::ControlFlow::{Break, Continue};
use std::sync::Arc;

use super::{Candidate, Context, Ending, Flow, PassStep, Peers, Reconciler};
use crate::decide::agent::{Absence, Effect, Fault, FaultKind, Step};
use crate::decide::culprits::{Search, Verdict};

/// Why a search runs, which decides how the candidate ends if it finds nothing.
#[derive(Debug)]
pub(super) enum Occasion {
    CheckFailed(Fault),
    /// The service rejected a file that was not checked before.
    ReloadFailed(Fault, Peers),
    /// Nothing has failed: a route gets another chance, or the service is about to start on an unchecked file.
    Precaution,
}

impl Reconciler {
    /// Starts a search before the render is staged, if one is due.
    pub(super) fn search_ahead(&mut self, context: &mut Context<'_>) -> Option<PassStep> {
        let is_retry_due = self.culprits.is_retry_due();
        if mem::take(&mut self.pass.has_searched) {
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

    pub(super) fn on_check_failed(
        &self,
        candidate: Candidate,
        fault: Fault,
        context: &mut Context<'_>,
    ) -> Flow {
        // The routes of the other candidates were accepted before.
        let may_search = candidate.has_current_settings() && fault.kind != FaultKind::Inconclusive;
        match may_search.then(|| self.new_search(true)).flatten() {
            Some(search) => Continue(self.probe(search, Occasion::CheckFailed(fault), context)),
            None => Break(Ending::rejected(Step::Check, fault, context.peers)),
        }
    }

    pub(super) fn on_reload_failed(
        &self,
        candidate: Candidate,
        fault: Fault,
        context: &mut Context<'_>,
    ) -> Flow {
        let may_search = candidate.has_current_settings()
            && self.checks_on_reload()
            && fault.kind != FaultKind::Inconclusive
            && fault.absence() != Some(Absence::Accepted);
        let peers = context.peers;
        match may_search.then(|| self.new_search(false)).flatten() {
            Some(search) => {
                Continue(self.probe(search, Occasion::ReloadFailed(fault, peers), context))
            }
            None => Break(failed_reload(fault, peers)),
        }
    }

    pub(super) fn on_probed(
        &mut self,
        mut search: Box<Search>,
        occasion: Occasion,
        result: Result<(), Fault>,
        context: &mut Context<'_>,
    ) -> Flow {
        let verdict = match result {
            Err(fault) if fault.kind == FaultKind::Inconclusive => Some(Verdict::Undecided),
            result => search.step(result.map_err(|fault| fault.message)),
        };
        let Some(verdict) = verdict else {
            return Continue(self.probe(search, occasion, context));
        };
        Break(match (self.culprits.conclude(*search, verdict), occasion) {
            (false, Occasion::CheckFailed(fault)) => {
                Ending::rejected(Step::Check, fault, context.peers)
            }
            (false, Occasion::ReloadFailed(fault, peers)) => failed_reload(fault, peers),
            _ => {
                self.pass.has_searched = true;
                self.schedule.make_urgent(context.now);
                Ending::Inconclusive
            }
        })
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
    ) -> PassStep {
        let (name, pass) = self.id();
        context.orders.effects.push(Effect::Probe {
            name,
            pass,
            left_out: Arc::new(search.left_out()),
        });
        PassStep::Search(search, occasion)
    }
}

fn failed_reload(fault: Fault, peers: Peers) -> Ending {
    if fault.is_unheard() {
        Ending::Unheard(fault)
    } else {
        Ending::rejected(Step::Reload, fault, peers)
    }
}
