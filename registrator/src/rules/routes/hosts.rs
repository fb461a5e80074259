//! Finds the claims that may share requests with a route.
//! Routes for different host names never do, so the rules that compare pairs of routes skip those pairs.

use std::collections::BTreeMap;

use catalog::route::{ANY_HOST, Route};

use super::Claim;

pub(super) struct ByHost<'a> {
    claims: &'a [Claim],
    /// Positions in `claims`, by host name. Wildcards are under `None`.
    positions: BTreeMap<Option<&'a str>, Vec<usize>>,
}

impl<'a> ByHost<'a> {
    pub(super) fn new(claims: &'a [Claim]) -> Self {
        let mut positions = BTreeMap::<_, Vec<usize>>::new();
        for (position, claim) in claims.iter().enumerate() {
            positions
                .entry(name(&claim.route))
                .or_default()
                .push(position);
        }
        Self { claims, positions }
    }

    /// At least the claims whose host covers that of `route` or is covered by it, in their order.
    pub(super) fn near(&self, route: &Route) -> impl Iterator<Item = &'a Claim> + use<'a> {
        let claims = self.claims;
        let mut near: Vec<usize> = match name(route) {
            None => (0..claims.len()).collect(),
            own => [own, None]
                .iter()
                .filter_map(|name| self.positions.get(name))
                .flatten()
                .copied()
                .collect(),
        };
        near.sort_unstable();
        near.into_iter().map(move |position| &claims[position])
    }
}

/// `None` for a wildcard.
fn name(route: &Route) -> Option<&str> {
    (route.host != ANY_HOST && !route.host.starts_with('*')).then_some(&route.host)
}
