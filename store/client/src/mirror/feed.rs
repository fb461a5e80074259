//! The task that drives a [`Mirror`] over real connections: performs its effects and delivers its events.
//!
//! It reconnects (next member, backoff with jitter) and converts responses to inputs. Revision logic is in
//! `machine.rs`.

use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use etcd_client::{Client, GetOptions, ResponseHeader, WatchOptions, WatchResponse, WatchStream};
use store_proto::error::EtcdError;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use super::effect::{Effect, Event};
use super::input::{Header, Input, KeyEvent};
use super::machine::{Mirror, Stats};
use super::ranges::KeyRange;
use super::reason::Reason;
use super::snapshot::KeyState;
use crate::backoff::Backoff;
use crate::connect::{self, Connector};
use crate::failure;

/// 16 queued events: a rendering consumer lags by a few. Beyond that the stream waits, because the store buffers and
/// batches better.
const EVENTS_MAX: usize = 16;
/// Watch messages per batch: enough for a backlog from the consumer's pause, and only a few milliseconds of work.
const MESSAGES_AT_ONCE_MAX: usize = 256;
/// 50 ms before the first reconnect: a member restart or leader change takes only a few retries.
const RETRY_FLOOR: Duration = Duration::from_millis(50);
/// Longest wait: an agent is at most this late when the store comes back.
const RETRY_CEILING: Duration = Duration::from_secs(5);
/// A page of 1,000 small keys takes milliseconds, so a member that needs ten seconds is treated as lost.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// 64 MiB per response. A maximal transaction (by default 128 operations of 1.5 MiB) arrives in fragments; servers that
/// do not fragment stay below this limit.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// `etcd-client` hides the fragment flag, so a message of at least this size is treated as a possible fragment. Servers
/// fragment at their request limit plus 512 KiB, and one event is at most the request limit, so a fragment has at least
/// 512 KiB. Half of that allows for framing. A false positive costs one progress request.
const FRAGMENT_BYTES_MIN: usize = 256 << 10;

#[derive(Debug, Clone)]
pub struct FeedOptions {
    pub connect: connect::Options,
    /// The ranges to mirror. They may overlap and need not be sorted.
    pub ranges: Vec<KeyRange>,
    /// Spreads the retries of many agents; the same seed gives the same waits.
    pub seed: u64,
}

pub type Update = Event;

/// The connection's status, for status pages and readiness.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FeedStatus {
    /// The member in use; `None` while there is no connection.
    pub endpoint: Option<String>,
    /// The last connection error, in one line.
    pub error: Option<String>,
    pub hint: Option<String>,
    /// The machine-readable error category.
    pub reason: Option<Reason>,
    /// The revision up to which the mirror is complete; 0 before the first listing. A change of only this field does
    /// not notify status subscribers, because the event carries it.
    pub revision: i64,
    pub stats: Stats,
}

/// A running mirror. Dropping it ends the task.
#[derive(Debug)]
pub struct Feed {
    events: mpsc::Receiver<Update>,
    status: watch::Receiver<FeedStatus>,
    task: JoinHandle<()>,
}

impl Feed {
    /// Starts the task at once; the first event comes when a member could be reached and listed.
    /// Must be called inside a tokio runtime.
    pub fn start(options: FeedOptions) -> Self {
        let (updates, events) = mpsc::channel(EVENTS_MAX);
        let (report, status) = watch::channel(FeedStatus::default());
        let runner = Runner {
            empty: options.ranges.is_empty(),
            connector: Connector::new(options.connect),
            backoff: Backoff::new(RETRY_FLOOR, RETRY_CEILING, options.seed),
            mirror: Mirror::new(options.ranges),
            started: Instant::now(),
            page_keys_max: i64::MAX,
            updates,
            report,
        };
        Self {
            events,
            status,
            task: tokio::spawn(runner.run()),
        }
    }

    /// The next event; `None` only when the task ended. Safe to cancel.
    pub async fn next(&mut self) -> Option<Update> {
        self.events.recv().await
    }

    /// Polls for the next event, for use in streams and `select`.
    pub fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Update>> {
        self.events.poll_recv(context)
    }

    /// The connection's state, updated as it changes.
    pub fn status(&self) -> watch::Receiver<FeedStatus> {
        self.status.clone()
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The reason for dropping a connection. The feed reconnects as long as it has a consumer.
#[derive(Debug)]
enum Disconnect {
    Call(Box<etcd_client::Error>),
    /// The store ended a watch for a reason other than compaction.
    Refused(String),
    /// No response within [`REQUEST_TIMEOUT`].
    TimedOut(&'static str),
    /// The stream ended without an error.
    Ended,
    /// The consumer was dropped.
    ConsumerGone,
}

impl std::fmt::Display for Disconnect {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Call(error) => f.write_str(&failure::describe(error)),
            Self::Refused(reason) => write!(f, "watch refused: {reason}"),
            Self::TimedOut(call) => write!(f, "{call}: no response within {REQUEST_TIMEOUT:?}"),
            Self::Ended => f.write_str("the store ended the watch stream"),
            Self::ConsumerGone => f.write_str("the consumer has stopped"),
        }
    }
}

impl Disconnect {
    /// The category for [`FeedStatus::reason`].
    fn reason(&self) -> Reason {
        match self {
            Self::Call(error) => Reason::from(failure::classify(error)),
            // etcd's message when the user has lost permission for the range.
            Self::Refused(reason) if EtcdError::PermissionDenied.matches(reason) => Reason::Refused,
            Self::Refused(_) | Self::TimedOut(_) | Self::Ended | Self::ConsumerGone => {
                Reason::Unreachable
            }
        }
    }
}

impl From<etcd_client::Error> for Disconnect {
    fn from(error: etcd_client::Error) -> Self {
        Self::Call(Box::new(error))
    }
}

struct Runner {
    connector: Connector,
    backoff: Backoff,
    mirror: Mirror,
    started: Instant,
    /// There are no ranges, so a missing watch stream is not an error.
    empty: bool,
    /// Shrinks when a page was too large for one message; values can be far larger than usual.
    page_keys_max: i64,
    updates: mpsc::Sender<Update>,
    report: watch::Sender<FeedStatus>,
}

impl Runner {
    async fn run(mut self) {
        while !self.updates.is_closed() {
            match self.connector.connect().await {
                Ok(connection) => {
                    let endpoint = connection.endpoint.to_string();
                    tracing::info!(%endpoint, "store connected");
                    self.report.send_modify(|status| {
                        status.endpoint = Some(endpoint);
                        status.error = None;
                        status.hint = None;
                        status.reason = None;
                    });
                    let Err(lost) = self.drive(connection.client).await;
                    self.mirror
                        .step(self.started.elapsed(), Input::Lost, &mut Vec::new());
                    self.connector.mark_failed();
                    tracing::warn!(reason = %lost, "store connection lost; keeping the last known state");
                    self.report_disconnect(lost.to_string(), None, lost.reason());
                }
                Err(error) => {
                    let reason = Reason::from(error.class());
                    self.report_disconnect(error.to_string(), error.hint(), reason);
                }
            }
            let delay = self.backoff.delay();
            tokio::select! {
                // Both arms hold no state.
                () = tokio::time::sleep(delay) => {}
                () = self.updates.closed() => {}
            }
        }
    }

    fn report_disconnect(&self, error: String, hint: Option<String>, reason: Reason) {
        let repeated = self.report.borrow().error.as_ref() == Some(&error);
        if !repeated {
            tracing::warn!(%error, hint = hint.as_deref(), "store not reachable");
        }
        self.report.send_modify(|status| {
            status.endpoint = None;
            status.error = Some(error);
            status.hint = hint;
            status.reason = Some(reason);
        });
    }

    /// Serves one connection until it is lost.
    async fn drive(&mut self, client: Client) -> Result<std::convert::Infallible, Disconnect> {
        let mut stream = None;
        let mut effects = Vec::new();
        self.step(Input::Connected, &mut effects);
        loop {
            while !effects.is_empty() {
                for effect in std::mem::take(&mut effects) {
                    if let Some(response) = self.perform(&client, &mut stream, effect).await? {
                        self.step(response, &mut effects);
                    }
                }
            }
            let deadline = self
                .mirror
                .next_deadline()
                .map(|deadline| self.started + deadline);
            let inputs = match &mut stream {
                None if self.empty => {
                    self.updates.closed().await;
                    return Err(Disconnect::ConsumerGone);
                }
                None => return Err(Disconnect::Ended),
                Some(stream) => tokio::select! {
                    // `message` keeps a half-read message inside the stream, so dropping the future loses nothing.
                    message = stream.message() => read_batch(message, stream).await?,
                    // Holds no state.
                    () = sleep_until(deadline) => vec![Input::Tick],
                    // Holds no state.
                    () = self.updates.closed() => return Err(Disconnect::ConsumerGone),
                },
            };
            for input in inputs {
                let closes = |effect: &Effect| matches!(effect, Effect::CloseStream);
                // Ignore the remaining messages of a stream that is being closed.
                if !effects.iter().any(closes) {
                    self.step(input, &mut effects);
                }
            }
        }
    }

    fn step(&mut self, input: Input, effects: &mut Vec<Effect>) {
        self.mirror.step(self.started.elapsed(), input, effects);
    }

    async fn perform(
        &mut self,
        client: &Client,
        stream: &mut Option<WatchStream>,
        effect: Effect,
    ) -> Result<Option<Input>, Disconnect> {
        match effect {
            Effect::Read { range, at, limit } => {
                self.read(client, &range, at, limit).await.map(Some)
            }
            Effect::Watch { watch, range, from } => {
                let (key, range_end) = range.to_wire();
                let mut options = WatchOptions::new()
                    .with_start_revision(from)
                    .with_watch_id(watch_id(watch))
                    .with_progress_notify()
                    .with_fragment();
                if !range_end.is_empty() {
                    options = options.with_range(range_end);
                }
                match stream {
                    Some(stream) => stream.watch(key, Some(options)).await?,
                    None => {
                        let mut watches = client
                            .watch_client()
                            .max_decoding_message_size(MESSAGE_BYTES_MAX);
                        *stream = Some(
                            with_timeout("open watch stream", watches.watch(key, Some(options)))
                                .await?,
                        );
                    }
                }
                Ok(None)
            }
            Effect::RequestProgress => {
                if let Some(stream) = stream {
                    stream.request_progress().await?;
                }
                Ok(None)
            }
            Effect::CloseStream => {
                *stream = None;
                Ok(None)
            }
            Effect::Emit(event) => {
                self.backoff.reset();
                let (Event::Listed { snapshot, .. } | Event::Advanced { snapshot, .. }) = &event;
                let revision = snapshot.revision();
                if let Event::Listed { cause, changes, .. } = &event {
                    tracing::info!(revision, ?cause, changes = changes.len(), "keys read");
                }
                self.updates
                    .send(event)
                    .await
                    .map_err(|_| Disconnect::ConsumerGone)?;
                self.report.send_if_modified(|status| {
                    status.revision = revision;
                    let counted = status.stats != *self.mirror.stats();
                    if counted {
                        status.stats = self.mirror.stats().clone();
                    }
                    counted
                });
                Ok(None)
            }
        }
    }

    async fn read(
        &mut self,
        client: &Client,
        range: &KeyRange,
        at: Option<i64>,
        limit: i64,
    ) -> Result<Input, Disconnect> {
        let (key, range_end) = range.to_wire();
        let mut reads = client
            .kv_client()
            .max_decoding_message_size(MESSAGE_BYTES_MAX);
        loop {
            let limit = limit.min(self.page_keys_max);
            let mut options = GetOptions::new()
                .with_limit(limit)
                .with_revision(at.unwrap_or_default());
            if !range_end.is_empty() {
                options = options.with_range(range_end.clone());
            }
            match with_timeout("read keys", reads.get(key.clone(), Some(options))).await {
                Ok(mut response) => {
                    let header = response.header().map(header_of).ok_or(Disconnect::Ended)?;
                    let more = response.more();
                    let entries = response.take_kvs().into_iter().map(entry_of).collect();
                    return Ok(Input::Page {
                        header,
                        entries,
                        more,
                    });
                }
                Err(Disconnect::Call(error))
                    if EtcdError::Compacted.matches(&failure::describe(&error)) =>
                {
                    return Ok(Input::PageCompacted);
                }
                Err(Disconnect::Call(error))
                    if limit > 1
                        && EtcdError::ResponseTooLarge.matches(&failure::describe(&error)) =>
                {
                    self.page_keys_max = limit / 2;
                }
                Err(lost) => return Err(lost),
            }
        }
    }
}

/// Watch ids start at 1: 0 asks the server to choose.
fn watch_id(watch: usize) -> i64 {
    i64::try_from(watch).map_or(i64::MAX, |watch| watch + 1)
}

async fn with_timeout<T>(
    call: &'static str,
    future: impl Future<Output = Result<T, etcd_client::Error>>,
) -> Result<T, Disconnect> {
    match tokio::time::timeout(REQUEST_TIMEOUT, future).await {
        Ok(result) => Ok(result?),
        Err(_) => Err(Disconnect::TimedOut(call)),
    }
}

async fn sleep_until(deadline: Option<Instant>) {
    match deadline {
        Some(deadline) => tokio::time::sleep_until(deadline).await,
        None => std::future::pending().await,
    }
}

fn header_of(header: &ResponseHeader) -> Header {
    Header {
        cluster: header.cluster_id(),
        revision: header.revision(),
    }
}

fn entry_of(kv: etcd_client::KeyValue) -> (Bytes, KeyState) {
    let (create_revision, mod_revision) = (kv.create_revision(), kv.mod_revision());
    let (key, value) = kv.into_key_value();
    (
        key.into(),
        KeyState {
            value: value.into(),
            create_revision,
            mod_revision,
        },
    )
}

type Message = Result<Option<WatchResponse>, etcd_client::Error>;

/// Converts `first` and the messages already buffered after it to inputs. Consecutive events of one watch are merged,
/// so the consumer wakes once and the snapshot is copied once.
async fn read_batch(first: Message, stream: &mut WatchStream) -> Result<Vec<Input>, Disconnect> {
    let (mut inputs, mut message) = (Vec::new(), first);
    for _ in 1..MESSAGES_AT_ONCE_MAX {
        add(&mut inputs, &message?.ok_or(Disconnect::Ended)?)?;
        message = match try_next(stream).await {
            Some(next) => next,
            None => return Ok(inputs),
        };
    }
    add(&mut inputs, &message?.ok_or(Disconnect::Ended)?)?;
    Ok(inputs)
}

/// The next message, if it is already buffered.
async fn try_next(stream: &mut WatchStream) -> Option<Message> {
    // Cancel-safe: the stream keeps a partly read message.
    let mut message = std::pin::pin!(stream.message());
    std::future::poll_fn(|context| {
        Poll::Ready(match message.as_mut().poll(context) {
            Poll::Ready(message) => Some(message),
            Poll::Pending => None,
        })
    })
    .await
}

fn add(inputs: &mut Vec<Input>, message: &WatchResponse) -> Result<(), Disconnect> {
    match (inputs.last_mut(), translate(message)?) {
        (
            Some(Input::Events {
                watch,
                may_continue,
                events,
            }),
            Some(Input::Events {
                watch: same,
                may_continue: next_may_continue,
                events: more,
            }),
        ) if *watch == same => {
            *may_continue = next_may_continue;
            events.extend(more);
        }
        (_, input) => inputs.extend(input),
    }
    Ok(())
}

/// Converts a watch response to an input; `None` if it needs no reaction.
fn translate(message: &WatchResponse) -> Result<Option<Input>, Disconnect> {
    let header = message.header().map(header_of).ok_or(Disconnect::Ended)?;
    let watch = usize::try_from(message.watch_id() - 1).ok();
    if message.canceled() {
        return match message.compact_revision() {
            0 => Err(Disconnect::Refused(message.cancel_reason().to_owned())),
            _ => Ok(Some(Input::WatchCompacted)),
        };
    }
    let Some(watch) = watch else {
        // Only a progress response applies to the whole stream.
        return Ok(Some(Input::Progress {
            watch: None,
            revision: header.revision,
        }));
    };
    if message.created() {
        return Ok(Some(Input::Created { watch, header }));
    }
    if message.events().is_empty() {
        return Ok(Some(Input::Progress {
            watch: Some(watch),
            revision: header.revision,
        }));
    }
    let mut bytes = 0;
    let events = message.events().iter().filter_map(|event| {
        let kv = event.kv()?;
        bytes += kv.key().len() + kv.value().len();
        // A delete carries key and revision only, so its version is 0; a put's is at least 1. (Asking the client crate
        // for the event type would panic on a type it does not know.)
        let entry = (kv.version() > 0).then(|| KeyState {
            value: Bytes::copy_from_slice(kv.value()),
            create_revision: kv.create_revision(),
            mod_revision: kv.mod_revision(),
        });
        Some(KeyEvent {
            key: Bytes::copy_from_slice(kv.key()),
            revision: kv.mod_revision(),
            entry,
        })
    });
    let events = events.collect();
    let may_continue = bytes >= FRAGMENT_BYTES_MIN;
    Ok(Some(Input::Events {
        watch,
        may_continue,
        events,
    }))
}
