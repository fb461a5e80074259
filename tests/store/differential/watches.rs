//! A watch stream with all it has been sent, sorted by watcher.
//!
//! In how many answers events come is a server's own affair. The comparison uses each watcher's sequence of events; that no answer
//! splits a revision or goes back is checked as answers come in.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use end_to_end::lines::Lines;
use serde::Deserialize;
use serde_json::{Value, json};
use store_proto::etcdserverpb as pb;
use tokio::sync::mpsc;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Response, Status, Streaming};

use crate::store::differential::answer;

/// The row of watch requests that were refused.
const REFUSED: i64 = i64::MIN;

/// The responses to each watcher of a stream, by id.
pub(crate) type Responses = BTreeMap<i64, Vec<Value>>;

/// A stream under way; closed when dropped.
pub(crate) struct Stream {
    requests: mpsc::UnboundedSender<pb::WatchRequest>,
    received: Arc<Mutex<Received>>,
    task: tokio::task::JoinHandle<()>,
}

/// A line of a stream over JSON.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Line {
    Result(pb::WatchResponse),
    Error(Value),
}

#[derive(Default)]
struct Received {
    responses: Responses,
    /// Responses to create requests.
    created: usize,
    /// The first of them was no refusal.
    guarded: bool,
    /// Highest revision whose events each watcher has been sent whole.
    whole: BTreeMap<i64, i64>,
    /// Pieces of one answer are still to come, by watcher.
    torn: BTreeMap<i64, bool>,
    /// Violations of the watch guarantees.
    broken: Vec<String>,
    ended: Option<String>,
}

impl Stream {
    /// Opens it by its first request.
    pub(crate) fn open<F, Fut>(open: F) -> Self
    where
        F: FnOnce(UnboundedReceiverStream<pb::WatchRequest>) -> Fut + Send + 'static,
        Fut: Future<Output = Result<Response<Streaming<pb::WatchResponse>>, Status>> + Send,
    {
        let (requests, receiver) = mpsc::unbounded_channel();
        Self::listen(requests, |shared| async move {
            match open(UnboundedReceiverStream::new(receiver)).await {
                Ok(response) => {
                    let mut answers = response.into_inner();
                    loop {
                        match answers.message().await {
                            Ok(Some(answer)) => lock(&shared).take(&answer),
                            Ok(None) => break "closed".to_owned(),
                            Err(status) => break text(&status),
                        }
                    }
                }
                Err(status) => text(&status),
            }
        })
    }

    /// One that comes as lines of JSON, to requests that have all been made.
    pub(crate) fn open_as_json<F>(open: F) -> Self
    where
        F: Future<Output = Result<Lines, String>> + Send + 'static,
    {
        let (requests, _) = mpsc::unbounded_channel();
        Self::listen(requests, |shared| async move {
            let mut lines = match open.await {
                Ok(lines) => lines,
                Err(cause) => return cause,
            };
            loop {
                let line = match lines.next().await {
                    Ok(Some(line)) => line,
                    Ok(None) => return "closed".to_owned(),
                    Err(cause) => return cause,
                };
                match serde_json::from_str(&line) {
                    Ok(Line::Result(answer)) => lock(&shared).take(&answer),
                    Ok(Line::Error(error)) => {
                        // An object, or a text where it was refused before it began.
                        let text = error.get("message").unwrap_or(&error);
                        return text.to_string();
                    }
                    Err(cause) => return format!("{cause}: {line}"),
                }
            }
        })
    }

    /// Reads all responses, until `receive` reports how the stream ended.
    fn listen<F>(
        requests: mpsc::UnboundedSender<pb::WatchRequest>,
        receive: impl FnOnce(Arc<Mutex<Received>>) -> F,
    ) -> Self
    where
        F: Future<Output = String> + Send + 'static,
    {
        let received = Arc::new(Mutex::new(Received::default()));
        let shared = Arc::clone(&received);
        let receiving = receive(Arc::clone(&received));
        let task = tokio::spawn(async move {
            let end = receiving.await;
            lock(&shared).ended = Some(end);
        });
        Self {
            requests,
            received,
            task,
        }
    }

    pub(crate) fn send(&self, request: pb::watch_request::RequestUnion) {
        // A stream that has ended shows that in its recorded responses.
        let _ = self.requests.send(pb::WatchRequest {
            request_union: Some(request),
        });
    }

    /// How many create requests were answered, or whether none will be any more.
    pub(crate) fn created(&self) -> Option<usize> {
        let received = lock(&self.received);
        received.ended.is_none().then_some(received.created)
    }

    /// Everything so far, and how the stream ended if it has.
    pub(crate) fn responses(&self) -> (Responses, Option<String>) {
        let received = lock(&self.received);
        (received.responses.clone(), received.ended.clone())
    }

    /// Is there a watcher of that id, which has been created and not cancelled since?
    pub(crate) fn has(&self, id: i64) -> bool {
        let received = lock(&self.received);
        let has_flag =
            |response: &Value, what: &str| response.get(what).is_some_and(|is| is == true);
        let ending = received.responses.get(&id).and_then(|row| {
            let mut row = row.iter().rev();
            row.find(|response| has_flag(response, "created") || has_flag(response, "canceled"))
        });
        received.ended.is_none() && ending.is_some_and(|response| !has_flag(response, "canceled"))
    }

    /// Does the guard, a stream's first watcher, exist and still lack that revision?
    pub(crate) fn lacks(&self, revision: i64) -> bool {
        let received = lock(&self.received);
        received.guarded
            && received.ended.is_none()
            && received.whole.get(&0).is_none_or(|whole| *whole < revision)
    }

    /// Broken promises.
    pub(crate) fn broken(&self) -> Vec<String> {
        lock(&self.received).broken.clone()
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn lock(received: &Mutex<Received>) -> std::sync::MutexGuard<'_, Received> {
    received.lock().unwrap_or_else(PoisonError::into_inner)
}

fn text(status: &Status) -> String {
    format!("{:?}: {}", status.code(), status.message())
}

impl Received {
    fn take(&mut self, answer: &pb::WatchResponse) {
        let id = answer.watch_id;
        if answer.created {
            if self.created == 0 {
                self.guarded = !answer.canceled;
            }
            self.created += 1;
        }
        self.check(answer);
        // Refused: 3.4 and 3.5.1 answer under the id that was asked for, later ones under none.
        let id = if answer.created && answer.canceled {
            REFUSED
        } else {
            id
        };
        let row = self.responses.entry(id).or_default();
        if answer.events.is_empty() {
            let mut response = answer::normal(answer);
            if let Some(fields) = response.as_object_mut() {
                fields.remove("watch_id");
            }
            row.push(response);
        } else {
            // Whether watchers are caught up alone or along with others determines the header.
            row.extend(
                answer
                    .events
                    .iter()
                    .map(|event| json!({ "event": answer::normal(event) })),
            );
        }
    }

    fn check(&mut self, answer: &pb::WatchResponse) {
        let id = answer.watch_id;
        let header = answer.header.as_ref().map_or(0, |header| header.revision);
        let revisions = answer
            .events
            .iter()
            .filter_map(|event| event.kv.as_ref())
            .map(|kv| kv.mod_revision);
        let (Some(first), Some(last)) = (revisions.clone().min(), revisions.clone().max()) else {
            if id == -1 && !answer.created {
                // Progress: every watcher has received all events up to here.
                for whole in self.whole.values_mut() {
                    *whole = header.max(*whole);
                }
            }
            return;
        };
        if !revisions.is_sorted() {
            self.broken.push(format!("events out of order: {answer:?}"));
        }
        if header < last {
            self.broken
                .push(format!("header {header} below its events: {answer:?}"));
        }
        let whole = self.whole.get(&id).copied().unwrap_or(0);
        let torn = self.torn.get(&id).copied().unwrap_or(false);
        if first < whole || (first == whole && !torn) {
            self.broken
                .push(format!("revision {whole} comes again: {answer:?}"));
        }
        self.whole.insert(id, last);
        self.torn.insert(id, answer.fragment);
    }
}
