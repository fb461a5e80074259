//! [pure] Coalesces the lease renewals of many clients onto one upstream stream. A renewal of a lease that already has
//! one in flight shares its response.

use std::collections::BTreeMap;

use store_proto::etcdserverpb::LeaseKeepAliveResponse;

/// ID of a client stream.
pub(crate) type Client = u64;

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Effect {
    /// Send a renewal of this lease upstream.
    Upstream(i64),
    /// Send to a client.
    Client(Client, LeaseKeepAliveResponse),
}

/// The in-flight renewals of one identity.
#[derive(Debug, Default)]
pub(crate) struct KeepAlives {
    /// The waiting clients per lease, in request order. A client appears once per request.
    waiting: BTreeMap<i64, Vec<Client>>,
    effects: Vec<Effect>,
    /// Number of renewals that joined one in flight.
    coalesced: u64,
}

impl KeepAlives {
    /// Takes the pending effects.
    pub(crate) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    pub(crate) fn coalesced(&self) -> u64 {
        self.coalesced
    }

    /// A client renews a lease.
    pub(crate) fn on_client_request(&mut self, client: Client, lease: i64) {
        let waiting = self.waiting.entry(lease).or_default();
        if waiting.is_empty() {
            self.effects.push(Effect::Upstream(lease));
        } else {
            self.coalesced += 1;
        }
        waiting.push(client);
    }

    /// A client's stream has ended.
    pub(crate) fn on_client_closed(&mut self, client: Client) {
        self.waiting.retain(|_, waiting| {
            waiting.retain(|other| *other != client);
            !waiting.is_empty()
        });
    }

    pub(crate) fn on_upstream_response(&mut self, response: &LeaseKeepAliveResponse) {
        for client in self.waiting.remove(&response.id).unwrap_or_default() {
            self.effects.push(Effect::Client(client, *response));
        }
    }

    /// Resends all unanswered renewals on a new upstream stream.
    pub(crate) fn on_upstream_connected(&mut self) {
        let resends = self.waiting.keys().map(|lease| Effect::Upstream(*lease));
        self.effects.extend(resends);
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn answer(id: i64) -> LeaseKeepAliveResponse {
        LeaseKeepAliveResponse {
            id,
            ttl: 10,
            ..LeaseKeepAliveResponse::default()
        }
    }

    #[test]
    fn one_upstream_keep_alive_answers_all_waiting_clients() {
        let mut leases = KeepAlives::default();
        for client in [1, 2, 2] {
            leases.on_client_request(client, 7);
        }
        leases.on_client_request(3, 8);
        assert_eq!(
            leases.take_effects(),
            [Effect::Upstream(7), Effect::Upstream(8)]
        );
        leases.on_upstream_response(&answer(7));
        let responses = [1, 2, 2].map(|client| Effect::Client(client, answer(7)));
        assert_eq!(leases.take_effects(), responses);
        assert_eq!(leases.coalesced(), 2);
        leases.on_upstream_response(&answer(7));
        assert!(leases.take_effects().is_empty());
        leases.on_upstream_connected();
        assert_eq!(leases.take_effects(), [Effect::Upstream(8)]);
        leases.on_client_closed(3);
        assert!(leases.is_idle());
    }

    proptest! {
        /// The reference model answers every message separately.
        #[test]
        fn each_request_of_a_connected_client_is_answered_once(
            steps in prop::collection::vec((0_u8..4, 1_u64..4, 1_i64..4), 0..60)
        ) {
            let mut leases = KeepAlives::default();
            let mut asked: BTreeMap<(Client, i64), usize> = BTreeMap::new();
            let mut responses: BTreeMap<(Client, i64), usize> = BTreeMap::new();
            let mut under_way: Vec<i64> = Vec::new();
            let mut settle = |leases: &mut KeepAlives, under_way: &mut Vec<i64>| {
                for effect in leases.take_effects() {
                    match effect {
                        Effect::Upstream(lease) => under_way.push(lease),
                        Effect::Client(client, answer) => *responses.entry((client, answer.id)).or_default() += 1,
                    }
                }
            };
            for (step, client, lease) in steps {
                match step {
                    0 | 1 => {
                        *asked.entry((client, lease)).or_default() += 1;
                        leases.on_client_request(client, lease);
                    }
                    2 if !under_way.is_empty() => leases.on_upstream_response(&answer(under_way.remove(0))),
                    _ => {
                        under_way.clear();
                        leases.on_upstream_connected();
                    }
                }
                settle(&mut leases, &mut under_way);
                let unique: std::collections::BTreeSet<i64> = under_way.iter().copied().collect();
                prop_assert_eq!(unique.len(), under_way.len(), "asked for twice at a time");
            }
            while let Some(lease) = under_way.pop() {
                leases.on_upstream_response(&answer(lease));
                settle(&mut leases, &mut under_way);
            }
            prop_assert_eq!(responses, asked);
        }
    }
}
