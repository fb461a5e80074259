//! Follows a key range: lists it at one revision, watches from the next, resumes without a gap after a failure, and
//! lists again after a compaction. It drives the same mirror state machine as the agents.

use std::time::Duration;

use bytes::Bytes;
use store_client::channel::backoff;
use store_client::link::Link;
use store_client::mirror::{Effect, Event, Header, Input, KeyEvent, KeyRange, KeyState, Mirror};
use store_client::ops::read;
use store_client::retry::FailureKind;
use store_proto::error::EtcdError;
use store_proto::etcdserverpb::kv_client::KvClient;
use store_proto::etcdserverpb::watch_client::WatchClient;
use store_proto::etcdserverpb::watch_request::RequestUnion;
use store_proto::etcdserverpb::{
    ResponseHeader, WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse,
};
use store_proto::mvccpb::KeyValue;
use store_proto::mvccpb::event::EventType;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Request, Status, Streaming};

use crate::connect::{Connection, RESPONSE_BYTES_MAX};
use crate::failure::Failure;

/// 16: a consumer that runs a command per event lags by a few. When the queue is full, the stream waits.
const EVENTS_MAX: usize = 16;

/// A followed key range. Dropping it stops the background task.
#[derive(Debug)]
pub(crate) struct Follow {
    events: mpsc::Receiver<Result<Event, Failure>>,
    task: JoinHandle<()>,
}

impl Follow {
    /// Starts following immediately.
    pub(crate) fn new(link: &Link, range: KeyRange) -> Self {
        let (sender, events) = mpsc::channel(EVENTS_MAX);
        let runner = Runner {
            link: link.clone(),
            mirror: Mirror::new(vec![range]),
            started: Instant::now(),
            sender,
        };
        Self {
            events,
            task: tokio::spawn(runner.run()),
        }
    }

    /// Returns the next event, starting with the initial listing. Safe to cancel.
    ///
    /// # Errors
    /// The store rejects a request. An unreachable store is retried indefinitely.
    pub(crate) async fn next(&mut self) -> Result<Event, Failure> {
        let event = self.events.recv().await;
        event.unwrap_or_else(|| Err(Failure::bad_connection("the watch has ended")))
    }
}

impl Drop for Follow {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// Waits until the key does not exist.
pub(crate) async fn wait_absent(link: &Link, key: &[u8]) -> Result<(), Failure> {
    let mut follow = Follow::new(link, KeyRange::key(key));
    loop {
        let (Event::Listed { snapshot, .. } | Event::Advanced { snapshot, .. }) =
            follow.next().await?;
        if snapshot.get(key).is_none() {
            return Ok(());
        }
    }
}

/// Waits until the key created at revision `created` is deleted, even if it is then recreated.
pub(crate) async fn wait_deleted(link: &Link, key: &[u8], created: i64) -> Result<(), Failure> {
    let mut follow = Follow::new(link, KeyRange::key(key));
    loop {
        let (Event::Listed { snapshot, .. } | Event::Advanced { snapshot, .. }) =
            follow.next().await?;
        if snapshot.get(key).map(|entry| entry.create_revision) != Some(created) {
            return Ok(());
        }
    }
}

/// Why a stream ended.
enum StreamEnd {
    /// A new stream may succeed.
    Transient,
    /// The store rejected a request.
    Refused(Failure),
    /// The event receiver was dropped.
    ReceiverDropped,
}

impl From<Status> for StreamEnd {
    fn from(status: Status) -> Self {
        if FailureKind::from_status(&status).may_resume() {
            Self::Transient
        } else {
            Self::Refused(status.into())
        }
    }
}

struct Runner {
    link: Link,
    mirror: Mirror,
    started: Instant,
    sender: mpsc::Sender<Result<Event, Failure>>,
}

/// Both halves of a watch stream. Dropping `requests` closes it.
struct Stream {
    requests: mpsc::UnboundedSender<WatchRequest>,
    responses: Streaming<WatchResponse>,
}

impl Runner {
    async fn run(mut self) {
        let mut backoff = backoff();
        loop {
            let (connection, number) = self.link.connection();
            let before = self.mirror.snapshot().map(|snapshot| snapshot.revision());
            match self.drive(connection).await {
                StreamEnd::ReceiverDropped => return,
                StreamEnd::Refused(failure) => {
                    let _ = self.sender.send(Err(failure)).await;
                    return;
                }
                StreamEnd::Transient => {}
            }
            self.step(Input::Lost);
            if self.mirror.snapshot().map(|snapshot| snapshot.revision()) != before {
                backoff.reset();
            }
            sleep(backoff.delay()).await;
            self.link.replace(number).await;
        }
    }

    fn step(&mut self, input: Input) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.mirror
            .step(self.started.elapsed(), input, &mut effects);
        effects
    }

    /// Serves one connection until it breaks.
    async fn drive(&mut self, connection: Connection) -> StreamEnd {
        let mut stream = None;
        let mut effects = self.step(Input::Connected);
        loop {
            while !effects.is_empty() {
                let mut more = Vec::new();
                for effect in effects {
                    match self.perform(&connection, &mut stream, effect).await {
                        Ok(Some(input)) => more.extend(self.step(input)),
                        Ok(None) => {}
                        Err(broken) => return broken,
                    }
                }
                effects = more;
            }
            let Some(stream) = &mut stream else {
                return StreamEnd::Transient;
            };
            let due = self.mirror.next_deadline().map(|due| self.started + due);
            let input = tokio::select! {
                // Safe to cancel: a half-read message stays in the stream.
                message = stream.responses.message() => match message {
                    Ok(Some(message)) => translate(message),
                    Ok(None) => return StreamEnd::Transient,
                    Err(status) => return status.into(),
                },
                // These hold no state.
                () = wait_until(due) => Ok(Some(Input::Tick)),
                () = self.sender.closed() => return StreamEnd::ReceiverDropped,
            };
            effects = match input {
                Ok(Some(input)) => self.step(input),
                Ok(None) => Vec::new(),
                Err(broken) => return broken,
            };
        }
    }

    async fn perform(
        &self,
        connection: &Connection,
        stream: &mut Option<Stream>,
        effect: Effect,
    ) -> Result<Option<Input>, StreamEnd> {
        match effect {
            Effect::Read { range, at, limit } => {
                let mut request = read(&range);
                request.revision = at.unwrap_or(0);
                request.limit = limit;
                let mut client =
                    KvClient::new(connection.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX);
                let response = timeout(self.request_timeout(), client.range(request)).await;
                match response.map_err(|_| StreamEnd::Transient)? {
                    Ok(page) => {
                        let page = page.into_inner();
                        Ok(Some(Input::Page {
                            header: header(page.header),
                            entries: page.kvs.into_iter().map(entry).collect(),
                            more: page.more,
                        }))
                    }
                    Err(status) if EtcdError::Compacted.matches(status.message()) => {
                        Ok(Some(Input::PageCompacted))
                    }
                    Err(status) => Err(status.into()),
                }
            }
            Effect::Watch { watch, range, from } => {
                let (key, range_end) = range.to_wire();
                let create = WatchCreateRequest {
                    key: key.into(),
                    range_end: range_end.into(),
                    start_revision: from,
                    progress_notify: true,
                    fragment: true,
                    // 0 asks the server to choose.
                    watch_id: i64::try_from(watch).map_or(i64::MAX, |watch| watch + 1),
                    ..WatchCreateRequest::default()
                };
                let create = RequestUnion::CreateRequest(create);
                match stream {
                    Some(stream) => send(stream, create)?,
                    None => *stream = Some(self.open(connection, create).await?),
                }
                Ok(None)
            }
            Effect::RequestProgress => {
                if let Some(stream) = stream {
                    send(
                        stream,
                        RequestUnion::ProgressRequest(WatchProgressRequest {}),
                    )?;
                }
                Ok(None)
            }
            Effect::CloseStream => {
                *stream = None;
                Ok(None)
            }
            Effect::Emit(event) => {
                let sent = self.sender.send(Ok(event)).await;
                sent.map(|()| None).map_err(|_| StreamEnd::ReceiverDropped)
            }
        }
    }

    /// Opens a stream with its first request queued, because etcd does not respond before it has read one.
    async fn open(
        &self,
        connection: &Connection,
        first: RequestUnion,
    ) -> Result<Stream, StreamEnd> {
        let (requests, receiver) = mpsc::unbounded_channel();
        let _ = requests.send(WatchRequest {
            request_union: Some(first),
        });
        let mut request = Request::new(UnboundedReceiverStream::new(receiver));
        // Require a leader, so that a partitioned member fails the watch instead of staying silent.
        let enabled = MetadataValue::from_static("true");
        request.metadata_mut().insert("hasleader", enabled);
        let mut client =
            WatchClient::new(connection.clone()).max_decoding_message_size(RESPONSE_BYTES_MAX);
        // Safe to cancel: a stream that is not open yet is dropped.
        let responses = timeout(self.request_timeout(), client.watch(request)).await;
        let responses = responses.map_err(|_| StreamEnd::Transient)??.into_inner();
        Ok(Stream {
            requests,
            responses,
        })
    }

    fn request_timeout(&self) -> Duration {
        self.link.options().request_timeout
    }
}

fn send(stream: &Stream, request: RequestUnion) -> Result<(), StreamEnd> {
    let request = WatchRequest {
        request_union: Some(request),
    };
    stream
        .requests
        .send(request)
        .map_err(|_| StreamEnd::Transient)
}

async fn wait_until(due: Option<Instant>) {
    match due {
        Some(due) => tokio::time::sleep_until(due).await,
        None => std::future::pending().await,
    }
}

fn header(header: Option<ResponseHeader>) -> Header {
    let header = header.unwrap_or_default();
    Header {
        cluster: header.cluster_id,
        revision: header.revision,
    }
}

fn entry(kv: KeyValue) -> (Bytes, KeyState) {
    let entry = KeyState {
        value: kv.value,
        create_revision: kv.create_revision,
        mod_revision: kv.mod_revision,
    };
    (kv.key, entry)
}

/// Converts a watch response into a mirror input, if it needs one.
fn translate(message: WatchResponse) -> Result<Option<Input>, StreamEnd> {
    let revision = message.header.unwrap_or_default().revision;
    if message.canceled {
        return match message.compact_revision {
            0 if EtcdError::PermissionDenied.matches(&message.cancel_reason) => {
                Err(StreamEnd::Refused(Failure::error(message.cancel_reason)))
            }
            0 => Err(StreamEnd::Transient),
            _ => Ok(Some(Input::WatchCompacted)),
        };
    }
    let watch = usize::try_from(message.watch_id - 1).ok();
    let Some(watch) = watch else {
        // Only a progress response applies to the whole stream.
        return Ok(Some(Input::Progress {
            watch: None,
            revision,
        }));
    };
    if message.created {
        let header = header(message.header);
        return Ok(Some(Input::Created { watch, header }));
    }
    if message.events.is_empty() {
        return Ok(Some(Input::Progress {
            watch: Some(watch),
            revision,
        }));
    }
    let events = message.events.into_iter().filter_map(|event| {
        let kind = event.r#type();
        let (key, entry) = entry(event.kv?);
        Some(KeyEvent {
            key,
            revision: entry.mod_revision,
            entry: (kind == EventType::Put).then_some(entry),
        })
    });
    Ok(Some(Input::Events {
        watch,
        may_continue: message.fragment,
        events: events.collect(),
    }))
}
