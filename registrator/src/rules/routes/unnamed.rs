//! The labels of a proxy that `--labels` does not name. They publish no address, but still keep clients out.
//!
//! `mixed.rs` gives their protections to the container's other routes. Here, a claim for the address of a served route is
//! merged into that route. Any other protected claim becomes a closed route if a wider route could get its requests.

use std::collections::{BTreeMap, BTreeSet};

use catalog::certificate;
use catalog::route::{Access, Options, Route, covers};

use super::kinds::LabelKind;
use super::overlap::intersection;
use super::{ByHost, Claim, Claims, PortSelector};
use crate::rules::container::Port;

/// What a container has in the kinds of label that give no routes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Unnamed {
    kinds: Vec<LabelKind>,
    /// Present if they ask for an address that no other kind serves. Names the flags that would serve it.
    pub(super) hint: Option<String>,
    /// The ports that they name, for a container that has no other.
    pub(super) ports: BTreeSet<u16>,
}

impl Claims {
    pub(super) fn is_unnamed(&self, claim: &Claim) -> bool {
        self.unnamed.kinds.contains(&claim.kind)
    }

    /// Whether a kind that gives routes claims the address of `claim`. `by_host` has all claims.
    fn is_published(&self, claim: &Claim, by_host: &ByHost<'_>) -> bool {
        let is_same = |other: &Claim| other.route.match_key() == claim.route.match_key();
        !self.is_unnamed(claim)
            || by_host
                .near(&claim.route)
                .any(|other| !self.is_unnamed(other) && is_same(other))
    }

    /// The claims for addresses that a kind that gives routes claims.
    pub(super) fn published(&self) -> impl Iterator<Item = &Claim> {
        let by_host = ByHost::new(&self.claims);
        self.claims
            .iter()
            .filter(move |claim| self.is_published(claim, &by_host))
    }

    /// Takes what the reader of an unnamed kind has found about the whole container.
    pub(super) fn add_unnamed(&mut self, kind: LabelKind, alone: Self) {
        self.unnamed.kinds.push(kind);
        self.references.join(alone.references);
        if let Some(reason) = alone.defaults.access.closed_reason() {
            self.defaults.access.close(reason);
        }
        if let Some(reason) = alone.default_auth.closed_reason() {
            self.default_auth.close(reason);
        }
        self.network = self.network.take().or(alone.network);
        self.checks.extend(alone.checks);
        if self.wants_route {
            let is_shared = |report: &String| alone.shared.contains(report);
            self.unsupported
                .extend(alone.unsupported.into_iter().filter(is_shared));
            self.harmless
                .extend(alone.harmless.into_iter().filter(is_shared));
        }
    }

    /// Removes the unnamed claims that neither protect an address nor add to a served route. The others outrank no route.
    pub(super) fn reduce_unnamed(&mut self) {
        let priorities = self.claims.iter().filter(|claim| !self.is_unnamed(claim));
        let lowest = priorities.map(|claim| claim.route.options.priority).min();
        let (mut kept, by_host) = (Vec::new(), ByHost::new(&self.claims));
        for mut claim in self.claims.clone() {
            if self.is_unnamed(&claim) {
                if let PortSelector::Number(number) = claim.port {
                    self.unnamed.ports.insert(number);
                }
                if !self.is_published(&claim, &by_host) {
                    // `muster.route.auth` and its kin cover this path too, and a wider route must not answer for it.
                    if claim.route.path != "/" {
                        self.complete(&mut claim.route.options);
                    }
                    let options = &claim.route.options;
                    if !options.access.is_protected() && options.closed_parts.is_empty() {
                        continue;
                    }
                    claim.port = PortSelector::Any;
                }
                claim.route.options.priority = lowest.unwrap_or_default();
            }
            kept.push(claim);
        }
        self.claims = kept;
    }

    /// Adds a closed route for each of the `unserved` whose requests could reach a service with less protection.
    pub(super) fn close_unserved(
        &self,
        unserved: Vec<(Port, Route)>,
        routes: &mut BTreeMap<Port, Vec<Route>>,
    ) {
        let served: Vec<Route> = routes.values().flatten().cloned().collect();
        for (port, mut route) in unserved {
            let mut parts = std::mem::take(&mut route.options.closed_parts);
            // The container that protects a part closes it too. This one competes for it only where it serves the part.
            parts.retain(|part| {
                served
                    .iter()
                    .any(|route| intersection(route, part).is_some())
            });
            for place in parts.into_iter().chain([route]) {
                let is_same = |known: &Route| known.match_key() == place.match_key();
                if !needs_closing(&place, &served) || routes.values().flatten().any(is_same) {
                    continue;
                }
                let options = Options {
                    access: Access::closed(&self.unserved_reason(&place)),
                    certificate: Some(certificate::NONE.to_owned()),
                    ..Options::default()
                };
                routes
                    .entry(port)
                    .or_default()
                    .push(Route { options, ..place });
            }
        }
    }

    /// Names the setting that closes `place` in the other proxy's labels, because that may be a harmless leftover.
    fn unserved_reason(&self, place: &Route) -> String {
        let mut reason = "another proxy's labels protect it".to_owned();
        reason.extend(place.closed_reason().map(|cause| format!(" ({cause})")));
        reason.extend(self.unnamed.hint.iter().map(|hint| format!("; {hint}")));
        reason
    }
}

/// An address is closed also without a wider route here, because another container may have one.
fn needs_closing(place: &Route, served: &[Route]) -> bool {
    let gets_requests = |route: &&Route| {
        covers(&route.host, &place.host)
            && intersection(route, place).is_some()
            && (route.host != place.host || !place.contains(route))
    };
    let mut wider = served.iter().filter(gets_requests);
    let is_covered = served.iter().any(|route| route.contains(place));
    place.options.access.is_protected()
        && (!is_covered || wider.any(|route| !route.options.access.covers(&place.options.access)))
}
