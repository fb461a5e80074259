//! The step "traffic" of `muster explain`: what the requests of real clients have met.
//! One test request would miss a failing instance among good ones.

use super::Trace;
use catalog::traffic::Summary;

const STEP: &str = "traffic";

impl Trace {
    /// `summary` answers a query for one route.
    pub fn traffic(&mut self, summary: Result<Summary, String>) {
        let summary = match summary {
            Ok(summary) => summary,
            Err(reason) => return self.note(STEP, format!("not checked: {reason}")),
        };
        for (name, reason) in &summary.silent {
            self.note(STEP, format!("not included: {name}: {reason}"));
        }
        for route in &summary.routes {
            for (one, problem) in route.problems() {
                self.fail::<()>(STEP, problem, one.hint());
            }
            let (all, errors, seconds) = (
                route.figures.requests,
                route.figures.status_5xx,
                summary.seconds,
            );
            let text =
                format!("{errors} of {all} requests in the last {seconds} s failed with 5xx");
            match (all, errors) {
                _ if route.problems().next().is_some() => {}
                (0, _) => self.note(STEP, format!("no request in the last {seconds} s")),
                (_, 0) => self.pass(STEP, text),
                _ => self.note(STEP, text),
            }
        }
    }
}
