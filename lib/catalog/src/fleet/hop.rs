//! The conditions of the hop, by which the proxies of version 0.2 send requests to each other. Later versions use the
//! [`crate::relay`], and keep the hop until no process of any proxy needs it:
//!
//! | the table has | a route leads to a host through | the hop's ports and sockets |
//! |---|---|---|
//! | a host without [`Host::relay`] | its relay, or else its hop port | exist |
//! | only hosts with a relay, and one with [`Host::uses_hop`] | its relay | exist, for workers with an earlier file |
//! | neither | its relay | are closed |

use super::Host;

/// Whether a host runs version 0.2, or a leader of that version has written its entry.
pub fn has_earlier<'a>(hosts: impl IntoIterator<Item = &'a Host>) -> bool {
    hosts.into_iter().any(|host| !host.relay)
}

/// Whether the proxies have the hop's ports and sockets.
pub fn is_open<'a>(hosts: impl IntoIterator<Item = &'a Host>) -> bool {
    hosts.into_iter().any(|host| !host.relay || host.uses_hop)
}

/// The next [`Host::uses_hop`] of a host that has `reported` this about its proxy. `None` is a host that does not know.
#[must_use]
pub fn is_used(host: &Host, has_earlier: bool, reported: Option<bool>) -> bool {
    // A front end is marked before it reports, so the mark is there when the last host gets its relay.
    host.is_front_end() && (has_earlier || reported.unwrap_or(host.uses_hop))
}

/// The ports of a host that the others must reach.
pub fn ports_in_use(host: &Host, has_earlier: bool) -> impl Iterator<Item = u16> + use<> {
    host.ports().take(if has_earlier { usize::MAX } else { 1 })
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::json;

    use super::*;

    /// A member with a proxy.
    pub(crate) fn host(number: u8, relay: bool) -> Host {
        let entry = json!({"version": 1, "id": "", "name": format!("h{number}"), "role": "member", "relay": relay,
            "address": format!("10.0.0.{number}"), "port": 4380, "hop_port": 4381, "tunnel_port": 4382,
            "certificate": "", "joined_at": ""});
        serde_json::from_value(entry).unwrap()
    }

    #[test]
    fn the_hop_stays_open_until_each_front_end_has_said_that_it_is_done() {
        let mut hosts = [host(1, true), host(2, false)];
        let mut round = |reports: [Option<bool>; 2], has_relay| {
            let has_earlier = has_earlier(&hosts);
            hosts[1].relay = has_relay;
            for (host, reported) in hosts.iter_mut().zip(reports) {
                host.uses_hop = is_used(host, has_earlier, reported);
            }
            is_open(&hosts)
        };
        assert!(round([Some(false), None], false));
        assert!(round([Some(false), Some(false)], true), "both are behind");
        assert!(round([Some(false), None], true));
        assert!(round([None, Some(true)], true));
        assert!(!round([None, Some(false)], true));
        assert!(!round([None, None], true), "a restart opens nothing");
        assert!(round([None, None], false), "a host of 0.2 returns");
    }
}
