//! The steps "cause" and "calls" of a trace: the services behind a route.
//! A cause stands first, because the steps after it only show its effect on the route's own containers.

use super::{Mark, Trace};
use crate::{Chain, Evidence, Node, listed};
use catalog::timestamp::parse_nanos;

/// The steps that fail when a service behind the route does.
const EFFECTS: [&str; 4] = ["response", "traffic", "instances", "container"];
/// A service that has run for longer has hardly caused a new failure by its start.
const NEW_SECONDS: i64 = 180;

impl Trace {
    /// Call this after all other steps. `now` is in nanoseconds since 1970.
    pub fn calls(&mut self, chain: &Chain, now: i64) {
        let steps = std::mem::take(&mut self.steps);
        self.text.clear();
        let mut failed = steps.iter().filter(|step| step.verdict == Mark::Failed);
        let has_effect = failed.any(|step| EFFECTS.contains(&&*step.name));
        for cause in &chain.causes {
            let path = chain.path(&cause.service);
            let is_first = self.steps.is_empty();
            match cause.evidence {
                Evidence::Possible if !has_effect => continue,
                Evidence::Possible => self.warn("cause", format!("perhaps: {}", cause.text)),
                _ if has_effect => {
                    self.line(Mark::Failed, "cause", &cause.text);
                    (self.has_failed, self.has_cause) = (true, true);
                    self.containers.clear();
                }
                _ => self.warn("cause", &cause.text),
            }
            self.line(Mark::Hint, "", &cause.hint);
            if is_first && path.len() > 1 {
                self.note("calls", path.join(" → "));
            }
        }
        if has_effect && self.steps.is_empty() && chain.nodes.len() > 1 {
            self.newest(chain, now);
        }
        // A cause in the route's own service also explains its idle instances.
        let own = chain.nodes.first().map(|node| &node.service);
        let is_own = chain.causes.iter().any(|one| Some(&one.service) == own);
        let explained = &EFFECTS[..if is_own { 3 } else { 2 }];
        let mut follows_effect = false;
        for step in steps {
            let is_effect = step.verdict == Mark::Failed && explained.contains(&&*step.name);
            // Its hint would blame the route's own container.
            if !(std::mem::replace(&mut follows_effect, is_effect) && self.has_cause) {
                self.line(step.verdict, &step.name, step.text);
            }
        }
        for call in chain.calls.iter().filter(|call| !call.fails) {
            if let Some(to) = chain
                .nodes
                .iter()
                .find(|one| one.service == call.to && one.up > 0)
            {
                self.pass("calls", format!("{} → {}", call.from, describe(to)));
            }
        }
        for text in &chain.unseen {
            self.note("calls", text);
        }
    }

    /// muster does not read what a link carries, so it can only say which service has changed last.
    fn newest(&mut self, chain: &Chain, now: i64) {
        let started = |node: &Node| parse_nanos(node.started_at.as_ref()?);
        let all = chain
            .nodes
            .iter()
            .filter_map(|node| Some((started(node)?, node)));
        let newest = all.max_by_key(|(at, _)| *at);
        let newest = newest.map(|(at, node)| (now.saturating_sub(at).max(0) / 1_000_000_000, node));
        let text = match newest.filter(|(seconds, _)| *seconds < NEW_SECONDS) {
            Some((seconds, node)) => format!(
                "the last service to start was {}, {seconds} s ago",
                describe(node)
            ),
            None => format!(
                "read the logs of {}",
                listed(chain.nodes.iter().rev().map(|one| &one.service))
            ),
        };
        self.note(
            "calls",
            format!("no call is known to fail, but muster does not see the answers; {text}"),
        );
    }
}

fn describe(node: &Node) -> String {
    match node.images.as_str() {
        "" => format!("{} on {}", node.service, node.hosts),
        images => format!("{} on {} ({images})", node.service, node.hosts),
    }
}
