//! The step "traffic" of `muster explain`: what the requests of real clients have met.
//! One test request would miss a failing instance among good ones.

use super::Trace;
use catalog::traffic::{InstanceSummary, Summary};

const STEP: &str = "traffic";

impl Trace {
    /// `summary` answers a query for one route. `earlier` is the answer from before the command's further requests, and is empty
    /// if the command has sent none.
    pub fn traffic(&mut self, summary: Result<Summary, String>, earlier: &Summary) {
        let summary = match summary {
            Ok(summary) => summary,
            Err(reason) => return self.note(STEP, format!("not checked: {reason}")),
        };
        for (name, reason) in &summary.silent {
            self.note(STEP, format!("not included: {name}: {reason}"));
        }
        for route in &summary.routes {
            for (one, problem) in route.problems() {
                if has_recovered(one, earlier) {
                    let text = format!("{problem}, but it has just answered without a failure");
                    self.note(STEP, text);
                } else {
                    self.fail::<()>(STEP, problem, one.hint());
                }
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

/// Whether an instance has got requests since the `earlier` summary, and none of them has failed.
fn has_recovered(now: &InstanceSummary, earlier: &Summary) -> bool {
    let mut instances = earlier.routes.iter().flat_map(|route| &route.instances);
    instances.any(|before| {
        before.instance == now.instance
            && now.total.requests > before.total.requests
            && now.total.errors == before.total.errors
            && now.figures.abandoned <= before.figures.abandoned
    })
}

#[cfg(test)]
mod tests {
    use catalog::traffic::{RouteSummary, Tally};

    use super::*;

    fn failing(requests: u64, errors: u64) -> Summary {
        let instance = InstanceSummary {
            total: Tally { requests, errors },
            problem: Some("it fails".to_owned()),
            ..InstanceSummary::default()
        };
        Summary {
            routes: vec![RouteSummary {
                instances: vec![instance],
                ..RouteSummary::default()
            }],
            ..Summary::default()
        }
    }

    #[test]
    fn a_problem_is_only_a_note_once_the_instance_answers_without_a_failure() {
        for (earlier, has_failed) in [
            (Summary::default(), true),
            (failing(9, 5), true),
            (failing(6, 4), true),
            (failing(6, 5), false),
        ] {
            let mut trace = Trace::default();
            trace.traffic(Ok(failing(9, 5)), &earlier);
            assert_eq!(trace.has_failed, has_failed, "{}", trace.text);
            assert!(trace.text.contains("it fails"), "{}", trace.text);
        }
    }
}
