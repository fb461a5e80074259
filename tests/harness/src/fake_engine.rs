//! A scripted mock engine: a server on a socket file that answers the calls of an agent as Docker's does, for cases that no real
//! engine on this machine can produce: other versions, other programs, a thousand containers at once.
//!
//! Of the event stream it keeps the rules that agents have to live with: the filter is applied before an event is queued, a queue
//! takes 1024 events and loses further ones, and the last 256 events of all kinds can be asked for again.

use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use futures::StreamExt as _;
use http_body_util::combinators::BoxBody;
use http_body_util::{BodyExt as _, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::{Value, json};
use tokio::net::UnixListener;
use tokio::runtime::Runtime;
use tokio::sync::mpsc;
use tokio::task::{JoinHandle, JoinSet};
use tokio_stream::wrappers::ReceiverStream;

/// 1024 events wait for each listener, as in Docker's engine.
const QUEUE: usize = 1024;
/// 256 events can be asked for again, as in Docker's engine.
const RING: usize = 256;

/// The engine. Ends with the value.
pub struct FakeEngine {
    socket: PathBuf,
    state: Arc<State>,
    /// Takes connections, and ends with all of them.
    server: JoinHandle<()>,
    _folder: tempfile::TempDir,
    runtime: Runtime,
}

/// Counts of requests and events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Lists of all containers.
    pub lists: usize,
    /// Inspections.
    pub inspections: usize,
    /// Times the event stream was opened.
    pub streams: usize,
    /// Pings.
    pub pings: usize,
    /// Anything else.
    pub others: usize,
    /// Events that happened.
    pub events: usize,
    /// Events queued for listeners.
    pub queued: usize,
    /// Events that found a full queue.
    pub lost: usize,
}

#[derive(Default)]
struct State {
    now: Mutex<Now>,
}

#[derive(Default)]
struct Now {
    /// Inspection results, by id.
    containers: BTreeMap<String, Value>,
    listeners: Vec<Listener>,
    ring: VecDeque<Value>,
    counts: Counts,
    /// It reports a version from 2017.
    is_old: bool,
    /// The host name that it reports instead of `fake`.
    name: Option<String>,
    /// The response to `GET /networks`; without it, that call fails.
    networks: Option<Value>,
}

/// A client that reads events.
struct Listener {
    filter: Filter,
    queue: mpsc::Sender<Bytes>,
}

/// Which events a listener wants; empty lists want all.
#[derive(Default)]
struct Filter {
    types: Vec<String>,
    actions: Vec<String>,
}

impl Filter {
    /// Of the query of a request: `filters={"type":[…],"event":[…]}`.
    fn of(query: &str) -> Self {
        let found = parameter(query, "filters").unwrap_or_default();
        let found: Value = serde_json::from_str(&found).unwrap_or_default();
        let list = |name: &str| {
            let list = found[name].as_array().into_iter().flatten();
            list.filter_map(|entry| entry.as_str().map(str::to_owned))
                .collect()
        };
        Self {
            types: list("type"),
            actions: list("event"),
        }
    }

    fn matches(&self, event: &Value) -> bool {
        let kind = event["Type"].as_str().unwrap_or_default();
        let action = event["Action"].as_str().unwrap_or_default();
        // Naming `health_status` makes the engine compare beginnings.
        let begins = self.actions.iter().any(|wanted| wanted == "health_status");
        let wanted = |wanted: &String| wanted == action || (begins && action.starts_with(wanted));
        (self.types.is_empty() || self.types.iter().any(|wanted| wanted == kind))
            && (self.actions.is_empty() || self.actions.iter().any(wanted))
    }
}

/// The value of a parameter, decoded.
fn parameter(query: &str, name: &str) -> Option<String> {
    let all = query.split('&').filter_map(|part| part.split_once('='));
    let (_, value) = all.into_iter().find(|(found, _)| *found == name)?;
    let decoded = percent_encoding::percent_decode_str(value).decode_utf8();
    decoded.ok().map(std::borrow::Cow::into_owned)
}

impl FakeEngine {
    /// Starts one without containers.
    ///
    /// # Panics
    /// When it cannot listen.
    #[must_use]
    pub fn start() -> Self {
        let folder = tempfile::tempdir().expect("temporary folder");
        let socket = folder.path().join("engine.sock");
        let state = Arc::new(State::default());
        let runtime = Runtime::new().expect("a runtime");
        let server = serve(&runtime, &socket, &state);
        Self {
            socket,
            state,
            server,
            _folder: folder,
            runtime,
        }
    }

    /// Ends all connections and makes the socket again, as an engine that restarts does: another file of the same name.
    ///
    /// # Panics
    /// When it cannot listen.
    pub fn make_socket_again(&mut self) {
        self.server.abort();
        std::fs::remove_file(&self.socket).expect("remove the socket");
        self.state.lock().listeners.clear();
        self.server = serve(&self.runtime, &self.socket, &self.state);
    }

    /// Where agents reach it.
    #[must_use]
    pub fn address(&self) -> String {
        format!("unix://{}", self.socket.display())
    }

    /// From now on it reports the API version of 2017.
    pub fn report_old_version(&self) {
        self.state.lock().is_old = true;
    }

    /// From now on it reports this host name.
    pub fn report_name(&self, name: &str) {
        self.state.lock().name = Some(name.to_owned());
    }

    /// From now on it lists these networks.
    pub fn report_networks(&self, list: Value) {
        self.state.lock().networks = Some(list);
    }

    /// A container runs with this inspection result, without any event.
    ///
    /// # Panics
    /// When the inspection has no `Id`.
    pub fn put(&self, inspection: Value) {
        let id = inspection["Id"].as_str().expect("an id").to_owned();
        self.state.lock().containers.insert(id, inspection);
    }

    /// A container is not there any more, without any event.
    pub fn remove(&self, id: &str) {
        self.state.lock().containers.remove(id);
    }

    /// Sends an event to all listeners, as far as their filters and queues allow.
    pub fn emit(&self, event: Value) {
        let mut now = self.state.lock();
        let Now {
            listeners,
            ring,
            counts,
            ..
        } = &mut *now;
        counts.events += 1;
        let mut line = None;
        listeners.retain(|listener| {
            if !listener.filter.matches(&event) {
                return true;
            }
            let line = line.get_or_insert_with(|| Bytes::from(format!("{event}\n")));
            match listener.queue.try_send(line.clone()) {
                Ok(()) => counts.queued += 1,
                Err(mpsc::error::TrySendError::Full(_)) => counts.lost += 1,
                Err(mpsc::error::TrySendError::Closed(_)) => return false,
            }
            true
        });
        if ring.len() == RING {
            ring.pop_front();
        }
        ring.push_back(event);
    }

    /// Emits a container event: see [`event`].
    pub fn emit_action(&self, action: &str, id: &str) {
        self.emit(event(action, id, wall_nanos()));
    }

    /// Returns the counts of requests and events so far.
    #[must_use]
    pub fn counts(&self) -> Counts {
        self.state.lock().counts
    }
}

/// Takes connections until it is aborted.
fn serve(runtime: &Runtime, socket: &Path, state: &Arc<State>) -> JoinHandle<()> {
    let listener = {
        let _inside = runtime.enter();
        UnixListener::bind(socket).expect("listen on a socket file")
    };
    let state = Arc::clone(state);
    runtime.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            let state = Arc::clone(&state);
            let answer = service_fn(move |request: Request<Incoming>| {
                let answer = state.answer(&request);
                async move { Ok::<_, Infallible>(answer) }
            });
            let server = hyper::server::conn::http1::Builder::new();
            connections.spawn(server.serve_connection(TokioIo::new(stream), answer));
        }
    })
}

/// One line of the event stream about a container, as engine 29 writes it.
#[must_use]
pub fn event(action: &str, id: &str, nanos: i64) -> Value {
    json!({
        "Type": "container", "Action": action, "scope": "local",
        "Actor": {"ID": id, "Attributes": {"image": "web:1"}},
        "time": nanos / 1_000_000_000, "timeNano": nanos
    })
}

/// A running container on a network of its own choice, as engine 29 reports it: port 80 is exposed and not published.
/// `health` is the state of its health check, if it has one.
#[must_use]
pub fn container(id: &str, name: &str, address: &str, health: Option<&str>) -> Value {
    let mut found = json!({
        "Id": id, "Created": "2020-01-01T00:00:00Z", "Name": format!("/{name}"), "RestartCount": 0,
        "Platform": "linux", "Image": "sha256:00", "Path": "/bin/web", "Args": [],
        "State": {
            "Status": "running", "Running": true, "Paused": false, "Restarting": false, "OOMKilled": false,
            "Dead": false, "Pid": 1, "ExitCode": 0, "Error": "",
            "StartedAt": "2020-01-01T00:00:00.123456789Z", "FinishedAt": "0001-01-01T00:00:00Z"
        },
        "Config": {
            "Hostname": id.get(..12).unwrap_or(id), "Image": "web:1", "Env": ["PATH=/bin"], "Cmd": null,
            "Labels": {}, "ExposedPorts": {"80/tcp": {}}, "StopSignal": "SIGTERM"
        },
        "HostConfig": {"NetworkMode": "front", "RestartPolicy": {"Name": "no"}, "PortBindings": {}},
        "NetworkSettings": {
            "SandboxID": "00", "SandboxKey": "/run/docker/netns/0", "Ports": {"80/tcp": null},
            "Networks": {"front": {"IPAddress": address, "GwPriority": 0, "DNSNames": [name], "NetworkID": "f"}}
        }
    });
    if let Some(health) = health {
        found["Config"]["Healthcheck"] = json!({"Test": ["CMD", "true"], "Interval": 200_000_000});
        found["State"]["Health"] = json!({"Status": health, "FailingStreak": 0, "Log": []});
    }
    found
}

/// Nanoseconds since 1970.
#[must_use]
pub fn wall_nanos() -> i64 {
    let since = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    i64::try_from(since.as_nanos()).unwrap_or(i64::MAX)
}

type Body = BoxBody<Bytes, Infallible>;

fn whole(value: &Value) -> Response<Body> {
    Response::new(Full::new(Bytes::from(value.to_string())).boxed())
}

impl State {
    fn lock(&self) -> MutexGuard<'_, Now> {
        self.now.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn answer<B>(&self, request: &Request<B>) -> Response<Body> {
        let path = request.uri().path();
        // With and without a version in front.
        let path = match path.strip_prefix("/v1.") {
            Some(rest) => &rest[rest.find('/').unwrap_or(0)..],
            None => path,
        };
        let mut now = self.lock();
        match path {
            "/_ping" => {
                now.counts.pings += 1;
                Response::new(Full::new(Bytes::from_static(b"OK")).boxed())
            }
            "/info" => whole(&json!({"Name": now.name.as_deref().unwrap_or("fake")})),
            "/networks" if now.networks.is_some() => whole(&json!(now.networks)),
            "/version" if now.is_old => {
                whole(&json!({"Version": "17.03.2-ce", "ApiVersion": "1.27"}))
            }
            "/version" => whole(&json!({"Version": "29.0.0", "ApiVersion": "1.52"})),
            "/events" => {
                now.counts.streams += 1;
                now.listen(request.uri().query().unwrap_or_default())
            }
            "/containers/json" => {
                now.counts.lists += 1;
                let query = request.uri().query().unwrap_or_default();
                let is_wanted = |one: &Value| match one["State"].as_str() {
                    Some(state @ ("created" | "exited")) => query.contains(state),
                    _ => !query.contains("created"),
                };
                let all = Vec::from_iter(now.containers.values().map(summary).filter(is_wanted));
                whole(&Value::from(all))
            }
            _ => {
                let id = path.strip_prefix("/containers/");
                let id = id.and_then(|rest| rest.strip_suffix("/json"));
                match id.and_then(|id| now.containers.get(id)).map(whole) {
                    Some(answer) => {
                        now.counts.inspections += 1;
                        answer
                    }
                    None => {
                        now.counts.others += 1;
                        let mut missing = whole(&json!({"message": "no such container"}));
                        *missing.status_mut() = StatusCode::NOT_FOUND;
                        missing
                    }
                }
            }
        }
    }
}

impl Now {
    /// The event stream, which begins with the remembered events since that time.
    fn listen(&mut self, query: &str) -> Response<Body> {
        let filter = Filter::of(query);
        let (queue, lines) = mpsc::channel(QUEUE);
        if let Some(since) = parameter(query, "since").and_then(|text| nanos(&text)) {
            let again = self.ring.iter();
            let again = again.filter(|event| event["timeNano"].as_i64() >= Some(since));
            for event in again.filter(|event| filter.matches(event)) {
                // The queue is larger than the event history.
                let _ = queue.try_send(Bytes::from(format!("{event}\n")));
            }
        }
        self.listeners.push(Listener { filter, queue });
        let frames = ReceiverStream::new(lines).map(|line| Ok(Frame::data(line)));
        Response::new(BoxBody::new(StreamBody::new(frames)))
    }
}

/// `seconds.nanoseconds`.
fn nanos(text: &str) -> Option<i64> {
    let (seconds, rest) = text.split_once('.').unwrap_or((text, "0"));
    let seconds: i64 = seconds.parse().ok()?;
    seconds
        .checked_mul(1_000_000_000)?
        .checked_add(rest.parse().ok()?)
}

/// A container's entry in a list response.
fn summary(found: &Value) -> Value {
    json!({
        "Id": found["Id"], "Names": [found["Name"]], "Image": found["Config"]["Image"], "ImageID": "sha256:00",
        "State": found["State"]["Status"], "Status": "Up 2 seconds", "Created": 1_577_836_800,
        "Labels": found["Config"]["Labels"], "Ports": [],
        "NetworkSettings": {"Networks": found["NetworkSettings"]["Networks"]}
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn filters_are_docker_s() {
        let query = "since=1.5&filters=%7B%22type%22%3A%5B%22container%22%5D%2C%22event%22%3A%5B%22start%22%2C%22health_status%22%5D%7D";
        assert_eq!(
            parameter(query, "since").and_then(|text| nanos(&text)),
            Some(1_000_000_005)
        );
        let filter = Filter::of(query);
        for (action, wanted) in [
            ("start", true),
            ("health_status: healthy", true),
            ("exec_start: true", false),
            ("die", false),
        ] {
            assert_eq!(filter.matches(&event(action, "a", 1)), wanted, "{action}");
        }
        assert!(Filter::default().matches(&event("exec_die", "a", 1)));
    }
}
