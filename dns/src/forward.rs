//! Forwards queries outside the registry to the host's name servers or to configured ones, and caches the responses for
//! their TTL. Concurrent identical queries share one upstream request. `upstream.rs` asks the servers.

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use parking_lot::{Mutex, MutexGuard};
use place::name_servers;
use rand::RngExt as _;
use tokio::sync::OnceCell;

use crate::lookup::Answer;
use crate::message::{DnssecBits, Source};
use crate::upstream;

/// 4,096 responses, a few megabytes: enough for the names that one host's containers use. When the cache is full, its
/// older half is dropped.
const CACHED_MAX: usize = 4_096;
/// One day, whatever a record says.
const CACHED_SECONDS_MAX: u32 = 86_400;
/// 1,024 distinct queries in flight. Further ones get SERVFAIL, and the client retries.
const WAITING_MAX: usize = 1_024;
/// A failure is logged once no server has had a response for 10 s. Single names fail all the time.
const OUTAGE_AFTER: Duration = Duration::from_secs(10);
const PORT: u16 = 53;
const RESOLV_CONF: &str = "/etc/resolv.conf";
/// The addresses of systemd-resolved, and the file in which it lists its own upstream servers.
const RESOLVED_STUBS: [Ipv4Addr; 2] = [Ipv4Addr::new(127, 0, 0, 53), Ipv4Addr::new(127, 0, 0, 54)];
const RESOLVED_SERVERS: &str = "/run/systemd/resolve/resolv.conf";

/// The upstream name servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Servers {
    /// The servers currently listed in `/etc/resolv.conf`.
    System,
    Configured(Vec<SocketAddr>),
}

/// A name in lower case, a record type, and the bits that change the response.
type Key = (Name, u16, DnssecBits);

/// An upstream server's answer, and whether it has validated it.
type Response = (Answer, Source);

#[derive(Debug)]
pub(crate) struct Forwarder {
    configured: Servers,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    servers: Vec<SocketAddr>,
    /// The pending responses, each shared by all clients with the same query.
    waiting: BTreeMap<Key, Arc<OnceCell<Response>>>,
    /// Responses with the time of their arrival.
    cache: BTreeMap<Key, (Instant, Response)>,
    /// When an upstream server last had a response.
    answered_at: Option<Instant>,
    /// An outage has been logged and has not ended.
    is_down: bool,
}

impl Forwarder {
    /// Has no upstream servers until [`Forwarder::refresh`] is called.
    pub(crate) fn new(configured: Servers) -> Self {
        Self {
            configured,
            state: Mutex::default(),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Updates the upstream servers. Keeps the old list while `/etc/resolv.conf` has none.
    pub(crate) fn refresh(&self, is_own: impl Fn(SocketAddr) -> bool) {
        let listed = match &self.configured {
            Servers::Configured(servers) => servers.clone(),
            Servers::System => name_servers::read(RESOLV_CONF),
        };
        if listed.is_empty() {
            return;
        }
        let servers = without_loops(listed, &name_servers::read(RESOLVED_SERVERS), is_own);
        let mut state = self.state();
        if state.servers != servers {
            state.servers = servers;
            state.cache.clear();
        }
    }

    /// The current upstream servers.
    pub(crate) fn servers(&self) -> Vec<SocketAddr> {
        self.state().servers.clone()
    }

    /// Returns the upstream response, or SERVFAIL if no server has one.
    pub(crate) async fn query(&self, query: &Query, bits: DnssecBits) -> Response {
        let key = (query.name.to_lowercase(), u16::from(query.query_type), bits);
        let cached = self.state().cached(&key);
        let (mut answer, source) = match cached {
            Some(response) => response,
            None => self.shared_lookup(key, query).await,
        };
        for record in &mut answer.answers {
            if record.name == query.name {
                record.name.clone_from(&query.name);
            }
        }
        (answer, source)
    }

    /// Identical queries wait for the same response, so a query that an upstream server sends back is not sent again.
    async fn shared_lookup(&self, key: Key, query: &Query) -> Response {
        let cell = {
            let waiting = &mut self.state().waiting;
            if waiting.len() >= WAITING_MAX && !waiting.contains_key(&key) {
                return failure();
            }
            waiting.entry(key.clone()).or_default().clone()
        };
        let query = Query::query(key.0.clone(), query.query_type);
        let answer = cell
            .get_or_init(|| self.lookup(&query, key.2))
            .await
            .clone();
        let mut state = self.state();
        if state
            .waiting
            .get(&key)
            .is_some_and(|known| Arc::ptr_eq(known, &cell))
        {
            state.waiting.remove(&key);
            state.remember(key, &answer);
        }
        answer
    }

    async fn lookup(&self, query: &Query, bits: DnssecBits) -> Response {
        let servers = self.servers();
        let response = upstream::ask(&servers, query, bits).await;
        self.state().record_outcome(response.is_some());
        let Some(response) = response else {
            tracing::debug!(?servers, name = %query.name, "no upstream name server has a response");
            return failure();
        };
        let source = match response.authentic_data {
            true => Source::Validated,
            false => Source::Upstream,
        };
        let mut answer = Answer {
            code: response.response_code,
            answers: response.answers,
            authorities: response.authorities,
            additionals: response.additionals,
        };
        // No client of a recursive server needs them, and they could push the response over its size limit.
        answer
            .authorities
            .retain(|record| record.record_type() != RecordType::NS);
        (answer, source)
    }
}

impl State {
    /// Logs the start and the end of an outage.
    fn record_outcome(&mut self, is_answered: bool) {
        let servers = &self.servers;
        if is_answered {
            self.answered_at = Some(Instant::now());
            if std::mem::take(&mut self.is_down) {
                tracing::info!(?servers, "the upstream name servers answer again");
            }
        } else if !self.is_down
            && self
                .answered_at
                .is_none_or(|at| at.elapsed() >= OUTAGE_AFTER)
        {
            self.is_down = true;
            tracing::warn!(
                ?servers,
                hint = "check the servers, or choose others with --forward",
                "no upstream name server answers"
            );
        }
    }

    /// The cached response with its TTLs reduced by its age, unless it has expired. Its addresses are rotated, because
    /// most clients use the first one.
    fn cached(&self, key: &Key) -> Option<Response> {
        let (arrived_at, (answer, source)) = self.cache.get(key)?;
        let age = u32::try_from(arrived_at.elapsed().as_secs()).ok();
        let age = age.filter(|age| *age < lifetime_seconds(answer))?;
        let mut answer = answer.clone();
        answer.additionals.retain(|record| record.ttl > age);
        let sections = [
            &mut answer.answers,
            &mut answer.authorities,
            &mut answer.additionals,
        ];
        for record in sections.into_iter().flatten() {
            record.ttl -= age;
        }
        let is_one_set = |one: &Record, next: &Record| {
            one.record_type().is_ip_addr()
                && one.record_type() == next.record_type()
                && one.name == next.name
        };
        for set in answer.answers.chunk_by_mut(is_one_set) {
            set.rotate_left(rand::rng().random_range(0..set.len()));
        }
        Some((answer, *source))
    }

    fn remember(&mut self, key: Key, response: &Response) {
        if lifetime_seconds(&response.0) == 0 {
            return;
        }
        if self.cache.len() >= CACHED_MAX {
            let mut arrivals: Vec<Instant> = self.cache.values().map(|(at, _)| *at).collect();
            let (_, median, _) = arrivals.select_nth_unstable(CACHED_MAX / 2);
            self.cache.retain(|_, (at, _)| at > median);
        }
        self.cache.insert(key, (Instant::now(), response.clone()));
    }
}

/// The shortest TTL; for a negative response also its SOA record's minimum (RFC 2308 5). 0 without records.
fn lifetime_seconds(answer: &Answer) -> u32 {
    let answers = answer.answers.iter().map(|record| record.ttl);
    let authorities = answer.authorities.iter().map(|record| match &record.data {
        RData::SOA(soa) => record.ttl.min(soa.minimum),
        _ => record.ttl,
    });
    answers
        .chain(authorities)
        .min()
        .unwrap_or(0)
        .min(CACHED_SECONDS_MAX)
}

pub(crate) fn failure() -> Response {
    let answer = Answer {
        code: ResponseCode::ServFail,
        answers: Vec::new(),
        authorities: Vec::new(),
        additionals: Vec::new(),
    };
    (answer, Source::Upstream)
}

/// Removes this server from `listed`. If systemd-resolved asks this server, the two would wait for each other, so its
/// other servers (`resolved`) take its place.
fn without_loops(
    listed: Vec<SocketAddr>,
    resolved: &[SocketAddr],
    is_own: impl Fn(SocketAddr) -> bool,
) -> Vec<SocketAddr> {
    let is_stub = |server: &SocketAddr| {
        RESOLVED_STUBS
            .iter()
            .any(|stub| *server == (*stub, PORT).into())
    };
    let is_asked_by_resolved = resolved.iter().any(|server| is_own(*server));
    let all =
        listed
            .into_iter()
            .flat_map(|server| match is_asked_by_resolved && is_stub(&server) {
                true => resolved.to_vec(),
                false => vec![server],
            });
    all.filter(|server| !is_own(*server)).collect()
}

#[cfg(test)]
mod tests {
    use hickory_proto::rr::rdata::A;

    use super::*;

    fn servers(text: &str) -> Vec<SocketAddr> {
        let server = |address: &str| SocketAddr::new(address.parse().unwrap(), PORT);
        text.split_whitespace().map(server).collect()
    }

    #[test]
    fn resolved_is_bypassed_only_if_it_asks_this_server() {
        let is_own = |server: SocketAddr| server.ip() == Ipv4Addr::LOCALHOST;
        for (listed, resolved, expected) in [
            ("127.0.0.53", "192.0.2.1", "127.0.0.53"),
            ("127.0.0.53", "127.0.0.1 192.0.2.1", "192.0.2.1"),
            ("127.0.0.53 192.0.2.2", "127.0.0.1", "192.0.2.2"),
            ("127.0.0.1 192.0.2.2", "", "192.0.2.2"),
        ] {
            assert_eq!(
                without_loops(servers(listed), &servers(resolved), is_own),
                servers(expected)
            );
        }
    }

    #[test]
    fn a_full_cache_keeps_the_newest_responses() {
        let mut state = State::default();
        let key = |number| (Name::root(), number, DnssecBits::default());
        let response = |ttl| {
            let mut response = failure();
            let address = RData::A(A(Ipv4Addr::LOCALHOST));
            response
                .0
                .answers
                .push(Record::from_rdata(Name::root(), ttl, address));
            response
        };
        for number in 0..5_000 {
            state.remember(key(number), &response(600));
        }
        state.remember(key(5_000), &response(0));
        let is_cached = [0, 4_999, 5_000].map(|number| state.cached(&key(number)).is_some());
        assert_eq!(is_cached, [false, true, false]);
        assert!(state.cache.len() <= CACHED_MAX);
    }
}
