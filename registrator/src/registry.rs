//! Runs one registry session after another and executes the agent's requests in it. A session is the exclusive right to
//! write this node's keys, which expire with it. After a failure, the next session starts from what the registry
//! actually holds. Each kind of registry implements `registry/backend.rs`.

mod announce;
mod backend;
mod bridge;
pub mod consul;
mod error;
mod etcd;
mod identity;
pub(crate) mod override_store;
mod owners;
pub mod survey;
mod upstreams;
pub mod zookeeper;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use store_client::backoff::Backoff;
use tokio::sync::mpsc::{Receiver, Sender};
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::decide::agent::{Input, RegistryRequest};
use crate::system::clock::rand_seed;
pub(crate) use announce::Announcer;
pub(crate) use backend::Backend;
use backend::{OpenedSession, Outcome, Session};
use bridge::Bridge;
pub(crate) use error::RegistryError;
pub(crate) use etcd::{Etcd, LockTable, Presence};
pub(crate) use identity::{ContainerLookup, PREFIX as PRESENCE_PREFIX};
pub(crate) use override_store::OverrideStore;
pub(crate) use owners::RouteOwners;
pub(crate) use upstreams::UpstreamIds;

/// 5 s: a registry with a leader answers within milliseconds; etcd itself gives up after 7 s.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
/// 100 ms, 2 s: a restarting registry is back within seconds, and pending writes are waiting for it.
const RETRY_MIN: Duration = Duration::from_millis(100);
const RETRY_MAX: Duration = Duration::from_secs(2);

/// Counts [`Input::Leased`]. A request carries the count that the agent had seen, so that a session can drop the
/// requests made for an earlier one.
pub(crate) type Epoch = u64;

/// Keeps sessions with a registry, one after the other.
pub(crate) struct Registry {
    backend: Box<dyn Backend>,
    announce: Announcer,
    expiry: SessionExpiry,
    inputs: Sender<Input>,
    requests: Receiver<(Epoch, RegistryRequest)>,
    /// How many [`Input::Leased`] were sent.
    epoch: Epoch,
    /// The current session, kept for [`Registry::close`].
    last: Option<Arc<dyn Session>>,
}

/// The time at which the keys expire unless the session is renewed. Shared between clones.
#[derive(Clone, Debug, Default)]
pub(crate) struct SessionExpiry(Arc<Mutex<Option<Instant>>>);

impl SessionExpiry {
    /// Time left; `None` without a session.
    pub(crate) fn remaining(&self) -> Option<Duration> {
        let until = *self.0.lock();
        until.map(|until| until.saturating_duration_since(Instant::now()))
    }

    fn set(&self, until: Option<Instant>) {
        *self.0.lock() = until;
    }

    /// Records a renewal that is valid for `remaining`.
    fn renewed(&self, remaining: Duration) {
        self.set(Some(Instant::now() + remaining));
    }
}

impl Registry {
    #[must_use]
    pub(crate) fn new(
        backend: Box<dyn Backend>,
        announce: Announcer,
        expiry: SessionExpiry,
        inputs: Sender<Input>,
        requests: Receiver<(Epoch, RegistryRequest)>,
    ) -> Self {
        Self {
            backend,
            announce,
            expiry,
            inputs,
            requests,
            epoch: 0,
            last: None,
        }
    }

    /// Runs sessions forever. Safe to cancel: the next session discovers the outcome of requests in flight.
    pub(crate) async fn run(&mut self) {
        let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX, rand_seed());
        let mut bridge = Bridge::default();
        loop {
            let error = match self.backend.open().await {
                Ok(opened) => {
                    backoff.reset();
                    bridge.end();
                    self.session(opened).await
                }
                Err(error) => error,
            };
            if let Some(session) = self.last.take() {
                bridge.begin(session.renew_only());
            }
            bridge.on_error(&error);
            self.expiry.set(None);
            self.send(Input::StoreDown {
                reason: error.to_string(),
                standby: error.is_standby(),
            })
            .await;
            tokio::time::sleep(backoff.delay().max(error.retry_after())).await;
        }
    }

    /// Ends the current session, if any. With `revoke`, all keys are deleted immediately. Otherwise they stay until
    /// their TTL expires, and the next agent can adopt them without waiting.
    pub(crate) async fn close(&self, revoke: bool) -> Result<(), RegistryError> {
        match &self.last {
            Some(session) => session.close(revoke).await,
            None => Ok(()),
        }
    }

    /// Runs one session and returns why it ended.
    async fn session(&mut self, opened: OpenedSession) -> RegistryError {
        let session = opened.session;
        self.last = Some(Arc::clone(&session));
        self.send(opened.overrides).await;
        if let Some(policies) = opened.policies {
            self.send(policies).await;
        }
        self.announce.reset(&opened.leased);
        let started = self.send_leased(opened.leased).await;
        let (expiry, inputs) = (self.expiry.clone(), self.inputs.clone());
        let mut hold = session.keep_alive(&expiry, &inputs);
        let mut tasks = JoinSet::new();
        let mut announcements = JoinSet::new();
        loop {
            tokio::select! {
                // Safe to cancel: `recv` and `join_next` lose no item.
                Some((epoch, request)) = self.requests.recv() => {
                    if epoch < started {
                        continue;
                    }
                    let session = Arc::clone(&session);
                    match request {
                        RegistryRequest::Commit { token, txn } => {
                            tasks.spawn(session.commit(token, txn));
                        }
                        RegistryRequest::ListKeys => {
                            tasks.spawn(session.list_keys());
                        }
                        RegistryRequest::Name(request) => {
                            tasks.spawn(session.name_request(*request));
                        }
                        RegistryRequest::Reload => match reload(session, &mut self.announce).await {
                            Ok(input @ Input::Leased { .. }) => {
                                self.send_leased(input).await;
                            }
                            Ok(input) => self.send(input).await,
                            Err(reason) => return reason,
                        },
                    }
                }
                Some(done) = tasks.join_next() => match done {
                    Ok(Ok(input)) => {
                        self.announce.observe_revision(&input);
                        self.send(input).await;
                    }
                    Ok(Err(error)) => return error,
                    Err(error) => return RegistryError::Failed(error.to_string()),
                },
                Some(done) = announcements.join_next() => match done {
                    Ok(Ok(())) => {}
                    Ok(Err(RegistryError::Rejected(reason))) => self.announce.disable(&reason),
                    Ok(Err(error)) => return error,
                    Err(error) => return RegistryError::Failed(error.to_string()),
                },
                // Safe to cancel: it only waits.
                value = self.announce.due() => {
                    announcements.spawn(Arc::clone(&session).announce(value));
                }
                // Safe to cancel: it is polled to its end, or dropped with the session.
                reason = &mut hold => return reason,
            }
        }
    }

    async fn send_leased(&mut self, input: Input) -> Epoch {
        self.epoch += 1;
        self.send(input).await;
        self.epoch
    }

    async fn send(&mut self, input: Input) {
        // Fails only during shutdown.
        let _ = self.inputs.send(input).await;
    }
}

/// Nothing else of the session runs during its requests, which can be many.
async fn reload(session: Arc<dyn Session>, announce: &mut Announcer) -> Outcome {
    let (began, mut bridge) = (Instant::now(), Bridge::default());
    bridge.begin(Arc::clone(&session).renew_only());
    let input = session.reload().await?;
    if began.elapsed() >= catalog::agent::STALE_AFTER {
        // The bridge has marked the status.
        announce.reset(&input);
    }
    Ok(input)
}
