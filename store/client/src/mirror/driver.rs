//! Drives a [`Mirror`] over one connection at a time: performs its effects and converts responses to inputs.
//! Revision logic is in `machine.rs`. `feed.rs` and `follow.rs` decide what happens after a disconnect.

use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use etcd_client::{Client, GetOptions, ResponseHeader, WatchOptions, WatchResponse, WatchStream};
use store_proto::error::EtcdError;
use tokio::time::Instant;

use super::effect::{Effect, Event};
use super::input::{Header, Input, KeyEvent};
use super::machine::{Mirror, Stats};
use super::ranges::KeyRange;
use super::reason::Reason;
use super::snapshot::KeyState;
use crate::failure;

/// 64 MiB per response. A maximal transaction (by default 128 operations of 1.5 MiB) arrives in fragments; servers that
/// do not fragment stay below this limit.
const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// `etcd-client` hides the fragment flag, so a message of at least this size is treated as a possible fragment. Servers
/// fragment at their request limit plus 512 KiB, and one event is at most the request limit, so a fragment has at least
/// 512 KiB. Half of that allows for framing. A false positive costs one progress request.
const FRAGMENT_BYTES_MIN: usize = 256 << 10;

/// The reason for dropping a connection.
#[derive(Debug)]
pub(super) enum Disconnect {
    Call(Box<etcd_client::Error>),
    /// The store ended a watch for a reason other than compaction.
    Refused(String),
    /// A call, and how long it went unanswered.
    TimedOut(&'static str, Duration),
    /// The stream ended without an error.
    Ended,
}

impl std::fmt::Display for Disconnect {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Call(error) => f.write_str(&failure::describe(error)),
            Self::Refused(reason) => write!(f, "watch refused: {reason}"),
            Self::TimedOut(call, after) => write!(f, "{call}: no response within {after:?}"),
            Self::Ended => f.write_str("the store ended the watch stream"),
        }
    }
}

impl Disconnect {
    /// The category for the feed's status.
    pub(super) fn reason(&self) -> Reason {
        match self {
            Self::Call(error) => Reason::from(failure::classify(error)),
            // etcd's message when the user has lost permission for the range.
            Self::Refused(reason) if EtcdError::PermissionDenied.matches(reason) => Reason::Refused,
            Self::Refused(_) | Self::TimedOut(..) | Self::Ended => Reason::Unreachable,
        }
    }
}

impl From<etcd_client::Error> for Disconnect {
    fn from(error: etcd_client::Error) -> Self {
        Self::Call(Box::new(error))
    }
}

pub(super) struct Driver {
    mirror: Mirror,
    started: Instant,
    /// Effects that are still to be performed, oldest first.
    effects: Vec<Effect>,
    stream: Option<WatchStream>,
    request_timeout: Duration,
    /// Buffered watch messages that may be merged into one event.
    messages_at_once_max: usize,
    /// Shrinks when a page was too large for one message; values can be far larger than usual.
    page_keys_max: i64,
}

impl Driver {
    pub(super) fn new(
        ranges: Vec<KeyRange>,
        request_timeout: Duration,
        messages_at_once_max: usize,
    ) -> Self {
        Self {
            mirror: Mirror::new(ranges),
            started: Instant::now(),
            effects: Vec::new(),
            stream: None,
            request_timeout,
            messages_at_once_max,
            page_keys_max: i64::MAX,
        }
    }

    pub(super) fn ranges(&self) -> &[KeyRange] {
        self.mirror.ranges()
    }

    pub(super) fn stats(&self) -> &Stats {
        self.mirror.stats()
    }

    /// Lists or resumes on a new connection.
    pub(super) fn connected(&mut self) {
        self.step(Input::Connected);
    }

    /// See [`Input::Verify`].
    pub(super) fn verify(&mut self, seed: u64) {
        self.step(Input::Verify { seed });
    }

    /// Must follow every [`Disconnect`].
    pub(super) fn lost(&mut self) {
        self.step(Input::Lost);
        self.effects.clear();
        self.stream = None;
    }

    /// Runs until the next event. Not safe to cancel: an effect may be half performed.
    pub(super) async fn next(&mut self, client: &Client) -> Result<Event, Disconnect> {
        loop {
            while !self.effects.is_empty() {
                let effect = self.effects.remove(0);
                if let Some(event) = self.perform(client, effect).await? {
                    return Ok(event);
                }
            }
            let deadline = self
                .mirror
                .next_deadline()
                .map(|deadline| self.started + deadline);
            let inputs = match &mut self.stream {
                // Without ranges there is nothing to watch.
                None if self.mirror.ranges().is_empty() => std::future::pending().await,
                None => return Err(Disconnect::Ended),
                Some(stream) => tokio::select! {
                    // `message` keeps a half-read message inside the stream, so dropping the future loses nothing.
                    message = stream.message() => read_batch(message, stream, self.messages_at_once_max).await?,
                    // Holds no state.
                    () = sleep_until(deadline) => vec![Input::Tick],
                },
            };
            for input in inputs {
                let closes = |effect: &Effect| matches!(effect, Effect::CloseStream);
                // Ignore the remaining messages of a stream that is being closed.
                if !self.effects.iter().any(closes) {
                    self.step(input);
                }
            }
        }
    }

    fn step(&mut self, input: Input) {
        self.mirror
            .step(self.started.elapsed(), input, &mut self.effects);
    }

    async fn perform(
        &mut self,
        client: &Client,
        effect: Effect,
    ) -> Result<Option<Event>, Disconnect> {
        match effect {
            Effect::Read { range, at, limit } => {
                let page = self.read(client, &range, at, limit).await?;
                self.step(page);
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
                match &mut self.stream {
                    Some(stream) => stream.watch(key, Some(options)).await?,
                    None => {
                        let mut watches = client
                            .watch_client()
                            .max_decoding_message_size(MESSAGE_BYTES_MAX);
                        self.stream = Some(
                            with_timeout(
                                self.request_timeout,
                                "open watch stream",
                                watches.watch(key, Some(options)),
                            )
                            .await?,
                        );
                    }
                }
            }
            Effect::RequestProgress => {
                if let Some(stream) = &mut self.stream {
                    stream.request_progress().await?;
                }
            }
            Effect::CloseStream => {
                self.stream = None;
            }
            Effect::Emit(event) => return Ok(Some(event)),
        }
        Ok(None)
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
            match with_timeout(
                self.request_timeout,
                "read keys",
                reads.get(key.clone(), Some(options)),
            )
            .await
            {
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
    limit: Duration,
    call: &'static str,
    future: impl Future<Output = Result<T, etcd_client::Error>>,
) -> Result<T, Disconnect> {
    match tokio::time::timeout(limit, future).await {
        Ok(result) => Ok(result?),
        Err(_) => Err(Disconnect::TimedOut(call, limit)),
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
async fn read_batch(
    first: Message,
    stream: &mut WatchStream,
    messages_max: usize,
) -> Result<Vec<Input>, Disconnect> {
    let (mut inputs, mut message) = (Vec::new(), first);
    for _ in 1..messages_max {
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
