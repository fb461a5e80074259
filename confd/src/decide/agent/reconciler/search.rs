//! Runs a search for rejected routes (see `decide/culprits.rs`) as the last part of a pass. The search only checks
//! files; the pass that follows at once applies its result.

use std::mem;
use std::sync::Arc;
use std::time::Duration;

use super::{Next, PassState, Peers, Reconciler};
use crate::decide::agent::{Absence, Effect, Fault, FaultKind, Step};
use crate::decide::culprits::{Search, Verdict};
use crate::decide::plan::Manifest;
use crate::render::hash::ContentHash;

/// Why a search runs, which decides how the pass ends if it finds nothing.
#[derive(Debug)]
pub(super) enum Occasion {
    CheckFailed(Fault),
    /// The service rejected a file that was not checked before.
    ReloadFailed(ContentHash, Fault, Peers),
    /// Nothing has failed: a route gets another chance, or the service is about to start on an unchecked file.
    Precaution,
}

impl Reconciler {
    /// Starts a search before the render is staged, if one is due.
    pub(super) fn search_ahead(&mut self, now: Duration) -> Option<Next> {
        let is_retry_due = self.culprits.is_retry_due();
        if mem::take(&mut self.has_searched) {
            // Apply that result first, or a route that keeps changing would delay all others.
            if is_retry_due {
                self.schedule.debounce(now);
            }
            return None;
        }
        let starts_unchecked = self.exec.state.is_pending() && self.checks_on_reload();
        let search = (is_retry_due || starts_unchecked).then(|| self.new_search(false))??;
        Some(self.probe(search, Occasion::Precaution))
    }

    pub(super) fn on_check_failed(&mut self, now: Duration, fault: Fault) -> Next {
        match self
            .new_search(true)
            .filter(|_| fault.kind != FaultKind::Inconclusive)
        {
            Some(search) => self.probe(search, Occasion::CheckFailed(fault)),
            None => self.fail(now, Step::Check, fault),
        }
    }

    pub(super) fn on_reload_failed(
        &mut self,
        now: Duration,
        hash: ContentHash,
        fault: Fault,
        peers: Peers,
        manifest: &mut Manifest,
    ) -> Next {
        let is_accepted = fault.absence() == Some(Absence::Accepted);
        let may_search =
            self.checks_on_reload() && fault.kind != FaultKind::Inconclusive && !is_accepted;
        match may_search.then(|| self.new_search(false)).flatten() {
            Some(search) => self.probe(search, Occasion::ReloadFailed(hash, fault, peers)),
            None => self.on_rejected(now, hash, Step::Reload, fault, peers, manifest),
        }
    }

    pub(super) fn on_probed(
        &mut self,
        now: Duration,
        mut search: Box<Search>,
        occasion: Occasion,
        result: Result<(), Fault>,
        manifest: &mut Manifest,
    ) -> Next {
        let verdict = match result {
            Err(fault) if fault.kind == FaultKind::Inconclusive => Some(Verdict::Undecided),
            result => search.step(result.map_err(|fault| fault.message)),
        };
        let Some(verdict) = verdict else {
            return self.probe(search, occasion);
        };
        match (self.culprits.conclude(*search, verdict), occasion) {
            (false, Occasion::CheckFailed(fault)) => self.fail(now, Step::Check, fault),
            (false, Occasion::ReloadFailed(hash, fault, peers)) => {
                self.on_rejected(now, hash, Step::Reload, fault, peers, manifest)
            }
            _ => {
                self.has_searched = true;
                self.schedule.make_urgent(now);
                Next::Nothing
            }
        }
    }

    fn checks_on_reload(&self) -> bool {
        !self.options.sync_only && self.resource().implied_check_cmd().is_some()
    }

    fn new_search(&self, is_rejected: bool) -> Option<Box<Search>> {
        let is_serving = !self.exec.state.is_pending();
        let search = self.culprits.search(is_rejected, is_serving);
        // The routes of a fallback were accepted before.
        search.filter(|_| !self.fallback.is_running()).map(Box::new)
    }

    fn probe(&mut self, search: Box<Search>, occasion: Occasion) -> Next {
        let left_out = Arc::new(search.left_out());
        let (name, pass) = self.enter(PassState::Searching(search, occasion));
        Next::Perform(Effect::Probe {
            name,
            pass,
            left_out,
        })
    }
}
