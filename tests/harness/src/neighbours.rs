//! Good clients put, watch and renew, while a seeded mix of bad ones (`neighbours/bad.rs`) floods, cancels, stalls and
//! oversizes. A test and a benchmark run it; it works on etcd too.

mod bad;

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use store_proto::etcdserverpb as pb;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use crate::wait;
use crate::wire::{self, Call, Connection, GRANT, PUT, RENEW, Result};

const GOOD_CLIENTS: usize = 8;

/// Shorter than a run of the test, so a lease survives only if its renewals arrive.
const LEASE_SECONDS: i64 = 10;

/// Between the operations of a good client.
const PAUSE: Duration = Duration::from_millis(10);

/// Runs both kinds of clients for `span`, each kind on a thread of its own. Returns the durations of the good clients'
/// operations: a put until its event has arrived, and a renewal.
///
/// # Errors
/// A good client had a call refused, or lost its lease, its watch, an event or its connection.
pub fn run(address: SocketAddr, seed: u64, span: Duration) -> Result<Vec<Duration>> {
    let (start, started) = oneshot::channel();
    let (stop, stopped) = oneshot::channel::<()>();
    thread::scope(|scope| {
        scope.spawn(move || {
            block_on(async {
                if started.await.is_ok() {
                    // Both are safe to cancel: the connections are dropped.
                    tokio::select! {
                        _ = stopped => {}
                        () = bad::misbehave(address, seed) => {}
                    }
                }
            });
        });
        let good = scope.spawn(move || {
            let _stop = stop;
            let served = async { timeout(span + wait::LONG, behave(address, span, start)).await };
            block_on(served).map_err(|_| "a good client got no response".to_owned())?
        });
        good.join().expect("the good clients do not panic")
    })
}

/// Runs a future on a runtime of its own, so that none of its connections outlives it.
pub fn block_on<F: Future>(future: F) -> F::Output {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.expect("a runtime").block_on(future)
}

async fn behave(
    address: SocketAddr,
    span: Duration,
    start: oneshot::Sender<()>,
) -> Result<Vec<Duration>> {
    bad::prepare(address).await?;
    let clients = (0..GOOD_CLIENTS).map(|number| GoodClient::connect(address, number));
    let clients = try_join_all(clients).await?;
    let _ = start.send(());
    let end = Instant::now() + span;
    let durations = try_join_all(clients.into_iter().map(|client| client.run(end))).await?;
    Ok(durations.concat())
}

struct GoodClient {
    connection: Connection,
    put: pb::PutRequest,
    events: Call,
    renewals: Call,
}

impl GoodClient {
    async fn connect(address: SocketAddr, number: usize) -> Result<Self> {
        let connection = Connection::open(address).await?;
        let key = format!("/good/{number}");
        let grant = pb::LeaseGrantRequest {
            ttl: LEASE_SECONDS,
            id: 0,
        };
        let lease: pb::LeaseGrantResponse = connection.call(GRANT, &grant).await?;
        let renewal = pb::LeaseKeepAliveRequest { id: lease.id };
        let mut renewals = connection.stream(RENEW, &renewal).await?;
        renewals.receive::<()>().await?;
        Ok(Self {
            events: connection.watch(&key).await?,
            put: pb::PutRequest {
                lease: lease.id,
                ..wire::put(&key, 256)
            },
            connection,
            renewals,
        })
    }

    /// Renews independently of the puts, as client libraries do.
    async fn run(mut self, end: Instant) -> Result<Vec<Duration>> {
        let put = async || put_and_watch(&self.connection, &self.put, &mut self.events).await;
        let renewal = async || renew(&mut self.renewals, self.put.lease).await;
        let (puts, renewals) = tokio::try_join!(
            repeat("put and watch", end, put),
            repeat("renew", end, renewal)
        )?;
        Ok([puts, renewals].concat())
    }
}

/// Repeats an operation until one has started after `end`. Returns the durations.
async fn repeat(
    what: &str,
    end: Instant,
    mut operation: impl AsyncFnMut() -> Result<()>,
) -> Result<Vec<Duration>> {
    let mut durations = Vec::new();
    loop {
        let started = Instant::now();
        let outcome = operation().await;
        let took = started.elapsed();
        outcome.map_err(|error| format!("{what}, after {took:?}: {error}"))?;
        durations.push(took);
        if started >= end {
            return Ok(durations);
        }
        sleep(PAUSE).await;
    }
}

async fn put_and_watch(
    connection: &Connection,
    put: &pb::PutRequest,
    events: &mut Call,
) -> Result<()> {
    let put: pb::PutResponse = connection.call(PUT, put).await?;
    let written = put.header.map(|header| header.revision);
    let seen: pb::WatchResponse = events.receive().await?;
    let pairs = seen.events.iter().filter_map(|event| event.kv.as_ref());
    match pairs.map(|pair| pair.mod_revision).eq(written) {
        true => Ok(()),
        false => Err(format!("wrote revision {written:?}, but got {seen:?}")),
    }
}

async fn renew(renewals: &mut Call, id: i64) -> Result<()> {
    renewals.send(&pb::LeaseKeepAliveRequest { id })?;
    let renewed: pb::LeaseKeepAliveResponse = renewals.receive().await?;
    match renewed.ttl {
        1.. => Ok(()),
        _ => Err("the lease has expired".to_owned()),
    }
}
