//! Chooses the network on which a container is registered at its own address.
//! `address.rs` finds the address there.

use super::Rules;
use crate::rules::address::{is_on_network, source_for_routes};
use crate::rules::container::Container;
use crate::rules::routes::Claims;
use crate::rules::scheme::Source;

/// The network of a container's own address, unless a `muster.*` label selects that.
pub(super) fn own_source(container: &Container, rules: &Rules, claims: &mut Claims) -> Source {
    // Without `internal`, the address is only for the relay.
    let is_served_here = rules.has_proxy || rules.has_relay();
    let unlabelled = match is_served_here && (claims.wants_route || !rules.internal) {
        true => source_for_routes(container, &rules.preference),
        false => Source::Container,
    };
    let Some((name, label)) = claims.network.take() else {
        return unlabelled;
    };
    if is_on_network(container, &name) {
        return Source::Network(name);
    }
    // Traefik falls back to the first network too.
    if container.networks.len() > 1 {
        let text = format!("{label} is not applied: the container is not on that network");
        claims.unsupported.push(text);
    }
    unlabelled
}
