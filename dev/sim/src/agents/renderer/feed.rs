//! The equivalent of `store/client/src/mirror/driver.rs` for simulated members: the mirror's reads and its watch stream, from one
//! member at a time.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use store_client::backoff::Backoff;
use store_client::mirror::{
    Effect, Event as MirrorEvent, Header, Input, KeyEvent, KeyRange, KeyState, Mirror,
};
use store_machine::error::Refusal;
use store_machine::reply::{EventKind, KeyValue};
use store_machine::request::{KeyRange as Keys, RangeEnd, RangeRequest};
use store_machine::revision::Revision;
use store_member::Moment;
use store_member::input::{Read, StreamEvent};
use store_member::response::{Body, Failure};
use store_watch::batch::{Batch, StreamId, WatchId};
use store_watch::watcher::WatchSpec;

use super::{Fact, Renderer, resources};
use crate::agents::context::{Caller, Context, StoreRequest};
use crate::agents::registrar::micros;
use crate::bugs::Bug;
use crate::clock::{Clock, Time};
use crate::plan::SECOND;
use crate::queue::Event;

/// As the shell has them.
const RETRY_FLOOR: Duration = Duration::from_millis(50);
const RETRY_CEILING: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Time = 10 * SECOND;
/// Keys of a page: few, so that a listing takes several.
const PAGE_KEYS: i64 = 3;
/// Responses a stream can take at first.
const CREDIT: usize = 4;
/// The id of the only cluster.
const CLUSTER: u64 = 7;

/// A connection.
struct Link {
    host: usize,
    incarnation: u64,
    stream: Option<StreamId>,
    /// When the last message up arrives: a stream keeps its order.
    up: Time,
    /// Responses taken and not yet asked to be replaced.
    owed: usize,
}

pub(super) struct Feed {
    mirror: Mirror,
    link: Option<Link>,
    reading: Option<usize>,
    wait: Backoff,
    wake_at: Time,
    /// The mirror publishes a snapshot that may be incomplete: no fence came in time, which it counts.
    doubtful: bool,
    /// Revisions that it has published in that way.
    pub(super) doubted: BTreeSet<i64>,
}

impl Feed {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            mirror: Mirror::new(resources::ranges().to_vec()),
            link: None,
            reading: None,
            wait: Backoff::new(RETRY_FLOOR, RETRY_CEILING, seed),
            wake_at: Time::MAX,
            doubtful: false,
            doubted: BTreeSet::new(),
        }
    }

    /// The stream is closed with its connection.
    pub(super) fn hang_up(&mut self, context: &mut Context<'_>) {
        self.send_event(context, StreamEvent::Closed);
        self.link = None;
        self.reading = None;
    }

    /// Sends an event on the stream.
    fn send_event(&mut self, context: &mut Context<'_>, event: StreamEvent) {
        let delay = context.delay();
        let Some(link) = &mut self.link else { return };
        let Some(stream) = link.stream else { return };
        link.up = link.up.max(context.now + delay);
        let (host, incarnation) = (link.host, link.incarnation);
        context.queue.push((
            link.up,
            Event::Stream {
                host,
                incarnation,
                stream,
                event,
            },
        ));
    }
}

impl Renderer {
    pub(super) fn connect(&mut self, context: &mut Context<'_>) {
        let Some(incarnation) = &mut self.up else {
            return;
        };
        if incarnation.feed.link.is_some() {
            return;
        }
        match context.connect() {
            Some((host, number)) => {
                incarnation.feed.link = Some(Link {
                    host,
                    incarnation: number,
                    stream: None,
                    up: context.now,
                    owed: 0,
                });
                self.feed(context, Input::Connected);
                self.feed(context, Input::Verify { seed: context.now });
            }
            None => self.lost(context),
        }
    }

    /// The connection is given up; another one follows.
    fn lost(&mut self, context: &mut Context<'_>) {
        let Some(incarnation) = &mut self.up else {
            return;
        };
        incarnation.feed.hang_up(context);
        let delay = micros(incarnation.feed.wait.delay());
        self.later(context, delay, Fact::Connect);
        self.feed(context, Input::Lost);
    }

    /// A member's process is gone.
    pub(crate) fn gone(&mut self, context: &mut Context<'_>, host: usize, number: u64) {
        let link = self
            .up
            .as_ref()
            .and_then(|incarnation| incarnation.feed.link.as_ref());
        if link.is_some_and(|link| (link.host, link.incarnation) == (host, number)) {
            self.lost(context);
        }
    }

    /// The connection breaks, or the member thinks that it is too slow.
    pub(crate) fn disconnect(&mut self, context: &mut Context<'_>) {
        if self
            .up
            .as_ref()
            .is_some_and(|incarnation| incarnation.feed.link.is_some())
        {
            self.lost(context);
        }
    }

    pub(super) fn on_timeout(&mut self, context: &mut Context<'_>, ask: usize) {
        if self
            .up
            .as_ref()
            .is_some_and(|incarnation| incarnation.feed.reading == Some(ask))
        {
            self.lost(context);
        }
    }

    /// Gives the mirror an input and performs its effects.
    fn feed(&mut self, context: &mut Context<'_>, input: Input) {
        let Some(incarnation) = &mut self.up else {
            return;
        };
        let now = Duration::from_millis(incarnation.clock.moment(context.now).0);
        let mut effects = Vec::new();
        let missed = incarnation.feed.mirror.stats().fences_missed;
        if matches!(input, Input::Progress { watch: None, .. }) {
            incarnation.feed.doubtful = false;
        }
        incarnation.feed.mirror.step(now, input, &mut effects);
        incarnation.feed.doubtful |= incarnation.feed.mirror.stats().fences_missed > missed;
        for effect in effects {
            self.perform_feed(context, effect);
        }
        self.plan_feed_wake(context);
    }

    fn perform_feed(&mut self, context: &mut Context<'_>, effect: Effect) {
        let (renderer, number) = (self.number, self.incarnation);
        let Some(incarnation) = &mut self.up else {
            return;
        };
        let feed = &mut incarnation.feed;
        match effect {
            Effect::Read { range, at, limit } => {
                let Some(link) = &feed.link else { return };
                let at = at.filter(|_| self.bug != Some(Bug::PagesOfManyRevisions));
                let read = RangeRequest {
                    revision: Revision(at.unwrap_or_default()),
                    limit: limit.min(PAGE_KEYS).unsigned_abs(),
                    ..RangeRequest::latest(keys_of(&range))
                };
                let from = Caller::Renderer {
                    renderer,
                    incarnation: number,
                };
                let ask = context.ask(link.host, from, StoreRequest::Read(Read::Range(read)));
                feed.reading = Some(ask);
                self.later(context, REQUEST_TIMEOUT, Fact::Timeout { ask });
            }
            Effect::Watch { watch, range, from } => {
                let Some(link) = &mut feed.link else { return };
                if link.stream.is_none() {
                    let stream = context.new_stream(renderer, number);
                    link.stream = Some(stream);
                    link.owed = 0;
                    feed.send_event(context, StreamEvent::Opened { credit: CREDIT });
                }
                let start = match self.bug {
                    Some(Bug::WatchFromNow) => 0,
                    _ => from,
                };
                let spec = WatchSpec {
                    keys: keys_of(&range),
                    start: Revision(start),
                    id: WatchId(i64::try_from(watch).unwrap_or(0) + 1),
                    no_put: false,
                    no_delete: false,
                    prev_kv: false,
                    progress_notify: true,
                    fragment: true,
                };
                feed.send_event(context, StreamEvent::Create(spec));
            }
            Effect::RequestProgress => feed.send_event(context, StreamEvent::Progress),
            Effect::CloseStream => {
                feed.send_event(context, StreamEvent::Closed);
                if let Some(link) = &mut feed.link {
                    link.stream = None;
                }
            }
            Effect::Emit(event) => {
                feed.wait.reset();
                let (MirrorEvent::Listed { snapshot, .. } | MirrorEvent::Advanced { snapshot, .. }) =
                    &event;
                feed.doubtful &= !matches!(event, MirrorEvent::Listed { .. });
                if feed.doubtful {
                    feed.doubted.insert(snapshot.revision());
                }
                if incarnation.trial.participant.is_applying() {
                    incarnation.trial.overlaid.insert(snapshot.revision());
                }
                let event = incarnation.trial.participant.filter(event);
                self.step(context, confd_decide::agent::Input::Store(event));
            }
        }
    }

    pub(super) fn answered(
        &mut self,
        context: &mut Context<'_>,
        ask: usize,
        revision: i64,
        outcome: Result<Body, Failure>,
    ) {
        let Some(incarnation) = &mut self.up else {
            return;
        };
        if incarnation
            .feed
            .reading
            .take_if(|reading| *reading == ask)
            .is_none()
        {
            return;
        }
        match outcome {
            Ok(Body::Range(page)) => {
                let input = Input::Page {
                    header: Header {
                        cluster: CLUSTER,
                        revision,
                    },
                    entries: page
                        .kvs
                        .iter()
                        .map(|kv| (kv.key.clone(), entry(kv)))
                        .collect(),
                    more: page.more,
                };
                self.feed(context, input);
            }
            Err(Failure::Refused(Refusal::Compacted)) => self.feed(context, Input::PageCompacted),
            _ => self.lost(context),
        }
    }

    /// Something arrives on the stream.
    pub(super) fn shown(&mut self, context: &mut Context<'_>, stream: StreamId, batch: &Batch) {
        let Some(incarnation) = &mut self.up else {
            return;
        };
        let Some(link) = incarnation
            .feed
            .link
            .as_mut()
            .filter(|link| link.stream == Some(stream))
        else {
            return;
        };
        link.owed += 1;
        if !context.rng.once_in(4) {
            let owed = std::mem::take(&mut link.owed);
            incarnation
                .feed
                .send_event(context, StreamEvent::Credit(owed));
        }
        let watch = |id: &WatchId| usize::try_from(id.0 - 1).ok();
        match batch {
            Batch::Created { id, revision } => {
                let header = Header {
                    cluster: CLUSTER,
                    revision: revision.0,
                };
                if let Some(watch) = watch(id) {
                    self.feed(context, Input::Created { watch, header });
                }
            }
            Batch::Events { id, events, .. } => {
                let events = events.iter().map(|shared| KeyEvent {
                    key: shared.event.kv.key.clone(),
                    revision: shared.event.kv.mod_revision.0,
                    entry: (shared.event.kind == EventKind::Put).then(|| entry(&shared.event.kv)),
                });
                let mut events: Vec<KeyEvent> = events.collect();
                let Some(watch) = watch(id) else { return };
                // A message may be cut, also within a revision.
                let rest = context.rng.once_in(4).then(|| {
                    let at = context.rng.place(events.len() + 1);
                    events.split_off(at)
                });
                let may_continue = rest.is_some() || context.rng.once_in(8);
                for (events, may_continue) in [(events, may_continue)]
                    .into_iter()
                    .chain(rest.map(|rest| (rest, false)))
                    .filter(|(events, _)| !events.is_empty())
                {
                    let input = Input::Events {
                        watch,
                        may_continue,
                        events,
                    };
                    self.feed(context, input);
                }
            }
            Batch::Progress { id, revision } => {
                let progress = Input::Progress {
                    watch: watch(id),
                    revision: revision.0,
                };
                self.feed(context, progress);
            }
            Batch::Compacted { .. } => self.feed(context, Input::WatchCompacted),
            Batch::Refused { .. } | Batch::Canceled { .. } => self.lost(context),
        }
    }

    /// Gives a starved stream its credit, and disconnects from a removed member.
    pub(super) fn look(&mut self, context: &mut Context<'_>) {
        let again = context.rng.between(50_000, 2_000_000);
        self.later(context, again, Fact::Look);
        let Some(incarnation) = &mut self.up else {
            return;
        };
        let Some(link) = &mut incarnation.feed.link else {
            return;
        };
        let host = link.host;
        let owed = std::mem::take(&mut link.owed);
        if owed > 0 {
            incarnation
                .feed
                .send_event(context, StreamEvent::Credit(owed));
        }
        if context.is_fault_free() && !context.world.used_hosts().contains(&host) {
            self.lost(context);
        }
    }

    fn plan_feed_wake(&mut self, context: &mut Context<'_>) {
        let Some(incarnation) = &mut self.up else {
            return;
        };
        let due = incarnation.feed.mirror.next_deadline();
        let Some(at) = due.and_then(|due| clock_time(incarnation.clock, due)) else {
            return;
        };
        let at = at.max(context.now + 1);
        if at < incarnation.feed.wake_at {
            incarnation.feed.wake_at = at;
            self.later(context, at - context.now, Fact::FeedWake);
        }
    }

    pub(super) fn feed_wake(&mut self, context: &mut Context<'_>) {
        let Some(incarnation) = &mut self.up else {
            return;
        };
        if incarnation.feed.wake_at > context.now {
            return;
        }
        incarnation.feed.wake_at = Time::MAX;
        let now = Duration::from_millis(incarnation.clock.moment(context.now).0);
        if incarnation
            .feed
            .mirror
            .next_deadline()
            .is_some_and(|due| due <= now)
        {
            self.feed(context, Input::Tick);
        } else {
            self.plan_feed_wake(context);
        }
    }
}

/// When a process's clock will show a time; the clock counts whole milliseconds.
pub(super) fn clock_time(clock: Clock, due: Duration) -> Option<Time> {
    let ms = u64::try_from(due.as_micros().div_ceil(1_000)).ok()?;
    clock.time(Moment(ms))
}

/// A range as members take it.
fn keys_of(range: &KeyRange) -> Keys {
    let start = if range.start.is_empty() {
        Bytes::from_static(b"\0")
    } else {
        range.start.clone()
    };
    let end = match &range.end {
        None => RangeEnd::Open,
        Some(end) => RangeEnd::Before(end.clone()),
    };
    Keys { start, end }
}

/// A pair as a mirror holds it.
fn entry(kv: &KeyValue) -> KeyState {
    KeyState {
        value: kv.value.clone(),
        create_revision: kv.create_revision.0,
        mod_revision: kv.mod_revision.0,
    }
}
