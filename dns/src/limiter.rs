//! [pure] Limits the queries per second of each client.
//! The caller supplies the time.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv6Addr};

/// 10,000 clients are tracked per second, about 1 MiB. Further clients share one allowance.
const CLIENTS_MAX: usize = 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Answer,
    /// Over the limit: an empty truncated response, no longer than the query. A real client retries over TCP; a forged
    /// source address gains no amplification.
    Truncate,
    /// Over twice the limit: no response.
    Drop,
}

/// Counts queries per client in the current second.
#[derive(Debug)]
pub(crate) struct Limiter {
    /// Queries per second; 0 for no limit.
    rate: u32,
    second: u64,
    counts: BTreeMap<IpAddr, u32>,
}

impl Limiter {
    pub(crate) fn new(rate: u32) -> Self {
        Self {
            rate,
            second: 0,
            counts: BTreeMap::new(),
        }
    }

    /// Counts a query from `client`. `second` may have any epoch.
    pub(crate) fn admit(&mut self, second: u64, client: IpAddr) -> Decision {
        if self.rate == 0 {
            return Decision::Answer;
        }
        if second != self.second {
            self.second = second;
            self.counts.clear();
        }
        let mut client = network(client);
        if self.counts.len() >= CLIENTS_MAX && !self.counts.contains_key(&client) {
            client = IpAddr::V6(Ipv6Addr::UNSPECIFIED);
        }
        let count = self.counts.entry(client).or_default();
        *count = count.saturating_add(1);
        if *count <= self.rate {
            Decision::Answer
        } else if *count <= self.rate.saturating_mul(2) {
            Decision::Truncate
        } else {
            Decision::Drop
        }
    }
}

/// An IPv6 client owns a whole /64 (RFC 4291 2.5.4).
fn network(client: IpAddr) -> IpAddr {
    match client {
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64).into(),
        v4 @ IpAddr::V4(_) => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_client_has_its_own_rate_limit_per_second() {
        let mut limiter = Limiter::new(2);
        let [one, other]: [IpAddr; 2] = ["10.0.0.1", "10.0.0.2"].map(|ip| ip.parse().unwrap());
        let five: Vec<Decision> = (0..5).map(|_| limiter.admit(7, one)).collect();
        use Decision::{Answer, Drop, Truncate};
        assert_eq!(five, [Answer, Answer, Truncate, Truncate, Drop]);
        assert_eq!(limiter.admit(7, other), Answer);
        assert_eq!(limiter.admit(8, one), Answer);
        let mut free = Limiter::new(0);
        assert!((0..100).all(|_| free.admit(1, one) == Answer));
    }

    #[test]
    fn addresses_of_one_network_are_one_client() {
        let mut limiter = Limiter::new(1);
        let of = |last: u16| Ipv6Addr::new(0xfd00, 0, 0, 1, 0, 0, 0, last).into();
        assert_eq!(limiter.admit(1, of(1)), Decision::Answer);
        assert_eq!(limiter.admit(1, of(2)), Decision::Truncate);
    }

    #[test]
    fn memory_is_bounded() {
        let mut limiter = Limiter::new(1_000_000);
        for client in 0..20_000_u32 {
            limiter.admit(1, std::net::Ipv4Addr::from_bits(client).into());
        }
        assert_eq!(limiter.counts.len(), CLIENTS_MAX + 1);
    }
}
