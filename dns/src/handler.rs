//! Handles queries from UDP and TCP: checks access and rate limit, then answers from the table or forwards.
//! Local answers wait only for locks that are held for microseconds.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use hickory_proto::op::ResponseCode;
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};
use rand::rngs::SmallRng;
use tokio::sync::{Notify, Semaphore};

use crate::access::Access;
use crate::counts::{Counts, Outcome};
use crate::forward::{Forwarder, failure};
use crate::freshness::Freshness;
use crate::limiter::{Decision, Limiter};
use crate::lookup::Question;
use crate::message::{Incoming, Request, Source, Transport};
use crate::table::Table;

/// 8,192 clients may wait for upstream servers, also for the same name. Further ones get SERVFAIL.
const FORWARDS_MAX: usize = 8_192;

/// State shared by all sockets.
#[derive(Debug)]
pub(crate) struct Handler {
    table: RwLock<Table>,
    pub(crate) access: Access,
    limiter: Mutex<Limiter>,
    /// How long to keep answering while the store is unreachable; `None` for no limit.
    stale_max: Option<Duration>,
    started_at: Instant,
    /// Notified after each change of the table or the store connection.
    pub(crate) changed: Notify,
    pub(crate) freshness: Freshness,
    pub(crate) counts: Counts,
    pub(crate) forwarder: Option<Forwarder>,
    forwards: Semaphore,
}

/// A received message with its source and destination addresses.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Packet<'m> {
    pub(crate) bytes: &'m [u8],
    pub(crate) client: IpAddr,
    pub(crate) server: IpAddr,
    pub(crate) stream: bool,
}

/// The socket's next action for a message.
#[derive(Debug)]
pub(crate) enum Reply {
    Send(Vec<u8>),
    /// Get the response from [`Handler::forwarded`].
    Forward(Box<Forward>),
    /// Send no response.
    Nothing,
}

/// A query for the upstream servers.
#[derive(Debug)]
pub(crate) struct Forward {
    request: Request,
    client: IpAddr,
    server: IpAddr,
    transport: Transport,
    received_at: Instant,
}

impl Handler {
    pub(crate) fn new(
        table: Table,
        access: Access,
        rate: u32,
        stale_max: Option<Duration>,
        forwarder: Option<Forwarder>,
    ) -> Self {
        Self {
            table: RwLock::new(table),
            access,
            limiter: Mutex::new(Limiter::new(rate)),
            stale_max,
            started_at: Instant::now(),
            changed: Notify::new(),
            freshness: Freshness::new(),
            counts: Counts::default(),
            forwarder,
            forwards: Semaphore::new(FORWARDS_MAX),
        }
    }

    pub(crate) fn table(&self) -> RwLockReadGuard<'_, Table> {
        self.table.read()
    }

    pub(crate) fn table_mut(&self) -> RwLockWriteGuard<'_, Table> {
        self.table.write()
    }

    /// Whether the table is loaded and fresh enough to answer from.
    pub(crate) fn is_ready(&self) -> bool {
        let age = self.freshness.age();
        age.is_some_and(|age| self.stale_max.is_none_or(|max| age <= max))
    }

    /// Answers, drops or hands back a message for forwarding.
    pub(crate) fn handle(&self, packet: Packet<'_>, rng: &mut SmallRng) -> Reply {
        let received_at = Instant::now();
        let (request, refused) = match Incoming::read(packet.bytes) {
            Incoming::Ignored => return Reply::Nothing,
            Incoming::Refused(refusal) => {
                let (code, request) = refusal.into_parts();
                (request, Some(code))
            }
            Incoming::Request(request) => (request, None),
        };
        let kind = request.query().map(|query| query.query_type);
        let settled = |outcome| self.counts.record(kind, outcome, received_at.elapsed());
        let client = packet.client.to_canonical();
        let transport = match (packet.stream, client.is_loopback()) {
            (true, _) => Transport::Tcp,
            (false, true) => Transport::Loopback,
            (false, false) => Transport::Udp,
        };
        // Rate-limit only where the source address can be forged: UDP from outside loopback.
        if transport == Transport::Udp {
            let second = self.started_at.elapsed().as_secs();
            let mut limiter = self.limiter.lock();
            let decision = limiter.admit(second, client);
            drop(limiter);
            if decision != Decision::Answer {
                settled(Outcome::RateLimited);
                return match decision {
                    Decision::Truncate => Reply::Send(request.truncated()),
                    _ => Reply::Nothing,
                };
            }
        }
        if !self.access.allows(client) {
            settled(Outcome::Refused);
            return Reply::Send(request.refusal(ResponseCode::Refused));
        }
        if let Some(code) = refused {
            settled(match code {
                ResponseCode::Refused => Outcome::Refused,
                _ => Outcome::Malformed,
            });
            return Reply::Send(request.refusal(code));
        }
        let Some(query) = request.query() else {
            return Reply::Nothing;
        };
        let question = Question {
            name: &query.name,
            kind: query.query_type,
            server: packet.server,
            records_max: request.records_max(transport),
        };
        let table = self.table();
        let mut answer = table.answer(question, rng);
        if let Some(answer) = &mut answer {
            table.restrict(answer, client);
        }
        drop(table);
        match answer {
            Some(_) if !self.is_ready() => {
                settled(Outcome::Failed);
                Reply::Send(request.refusal(ResponseCode::ServFail))
            }
            Some(answer) => {
                let bytes = request.encode_answer(&answer, Source::Table, transport);
                settled(Outcome::from_answer(&answer));
                Reply::Send(bytes)
            }
            None if self.forwarder.is_some() && request.wants_recursion() => {
                Reply::Forward(Box::new(Forward {
                    request,
                    client,
                    server: packet.server,
                    transport,
                    received_at,
                }))
            }
            None => {
                settled(Outcome::Refused);
                Reply::Send(request.refusal(ResponseCode::Refused))
            }
        }
    }

    /// Queries the upstream servers and returns the encoded response; empty if there is nothing to send.
    pub(crate) async fn forwarded(&self, question: Forward) -> Vec<u8> {
        let Forward {
            request,
            client,
            server,
            transport,
            received_at,
        } = question;
        let (Some(forwarder), Some(query)) = (&self.forwarder, request.query()) else {
            return Vec::new();
        };
        let permit = self.forwards.try_acquire();
        if permit.is_ok() && self.access.isolation.is_closed(client, server).await {
            self.counts.record(
                Some(query.query_type),
                Outcome::Refused,
                received_at.elapsed(),
            );
            return request.refusal(ResponseCode::Refused);
        }
        let (answer, source) = match &permit {
            Ok(_) => forwarder.query(query, request.dnssec_bits()).await,
            Err(_) => failure(),
        };
        let outcome = match answer.code {
            ResponseCode::ServFail => Outcome::Failed,
            _ => Outcome::Forwarded,
        };
        let bytes = request.encode_answer(&answer, source, transport);
        self.counts
            .record(Some(query.query_type), outcome, received_at.elapsed());
        bytes
    }
}
