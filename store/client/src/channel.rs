//! A connection with failover. A failed request is retried with backoff, on the next member if necessary, until the
//! request timeout expires. `retry.rs` decides what may be retried. A write that may have been applied is
//! never retried; its error reports that case. `login.rs` adds the credentials.

use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use agent::root_cause;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full};
use parking_lot::Mutex;
use store_proto::etcdserverpb::watch_client::WatchClient;
use store_proto::etcdserverpb::{WatchRequest, WatchResponse};
use tokio::time::{Instant, sleep, timeout_at};
use tokio_stream::Stream;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response, request};
use tonic::codegen::{BoxFuture, StdError};
use tonic::metadata::MetadataValue;
use tonic::transport::Channel;
use tonic::{Code, Status, Streaming};
use tower::Service;
use transport::tls::for_http2;
use transport::tls::rustls::ClientConfig;

use crate::backoff::Backoff;
use crate::connect::Options;
use crate::dial::{Target, tls_config};
use crate::error::{DEADLINE_EXCEEDED, Error, Outcome};
use crate::failure::is_hang_up;
use crate::login::{AUTHENTICATE, Login};
use crate::majority;
use crate::retry::{Effect, FailureKind};

/// Range responses often exceed tonic's default of 4 MiB. The store's own limits bound them.
pub const RESPONSE_BYTES_MAX: usize = i32::MAX as usize;
/// 50 ms to 1 s: a leader change or a member restart takes a few seconds, and the backoff should add little to that.
const RETRY_FLOOR: Duration = Duration::from_millis(50);
const RETRY_CEILING: Duration = Duration::from_secs(1);
/// Streaming methods: the request body never ends, or responses arrive only when something happens.
const STREAMS: [&str; 3] = ["/Watch", "/LeaseKeepAlive", "/Observe"];
/// A large store can take a long time to send the first byte of a snapshot.
const SNAPSHOT: &str = "/Snapshot";
/// 1 day: effectively no timeout.
const UNLIMITED: Duration = Duration::from_secs(24 * 60 * 60);

/// A connection to one of several members. Clones share it.
#[derive(Clone, Debug)]
pub struct Connection(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    /// Each endpoint as the user wrote it, and parsed. Never empty.
    members: Vec<(String, Target)>,
    tls: Option<Arc<ClientConfig>>,
    options: Options,
    current: Mutex<Current>,
    login: Option<Login>,
}

#[derive(Clone, Debug)]
struct Current {
    channel: Channel,
    /// Index into `members`.
    member: usize,
    /// Generation of the connection, from 0. Lets a caller replace the connection it saw fail and not a newer one.
    number: usize,
}

#[must_use]
pub fn backoff() -> Backoff {
    Backoff::new(RETRY_FLOOR, RETRY_CEILING, rand::random())
}

/// The failure to report if no endpoint accepts a connection. For a command whose own way to the store has just failed.
pub async fn unanswered(options: &Options) -> Option<agent::Failure> {
    let once = Options {
        request_timeout: options.connect_timeout.min(RETRY_CEILING),
        user: None,
        ..options.clone()
    };
    Some(*Connection::open(&once).await.err()?.unanswered?)
}

impl Connection {
    /// Connects to the first endpoint that is reachable within the request timeout, and logs in.
    ///
    /// # Errors
    /// `context deadline exceeded` with the last cause as a hint, or the store's authentication error.
    pub async fn open(options: &Options) -> Result<Self, Error> {
        let mut members = Vec::new();
        for endpoint in &options.endpoints {
            members.push((endpoint.to_string(), Target::new(endpoint, options)?));
        }
        let tls = if members.iter().any(|(_, target)| target.secure) {
            Some(for_http2(tls_config(options)?.as_ref()))
        } else {
            None
        };
        let deadline = Instant::now() + options.request_timeout;
        let mut failure = LastFailure::new("no endpoint given".to_owned());
        let mut backoff = backoff();
        let current = loop {
            if let Some(current) =
                connect_any(&members, &tls, options, 0, deadline, &mut failure).await
            {
                break current;
            }
            let pause = backoff.delay();
            if members.is_empty() || Instant::now() + pause >= deadline {
                return Err(Error::unanswered(&options.endpoints, failure.reason));
            }
            sleep(pause).await;
        };
        let connection = Self(Arc::new(Shared {
            members,
            tls,
            options: options.clone(),
            current: Mutex::new(current),
            login: Login::new(options)?,
        }));
        if let Some(login) = &connection.0.login {
            login.renew(&connection).await?;
        }
        Ok(connection)
    }

    pub(crate) fn options(&self) -> &Options {
        &self.0.options
    }

    /// Generation of the current connection, for [`Connection::replace`].
    pub fn number(&self) -> usize {
        self.current().number
    }

    fn current(&self) -> Current {
        let current = &self.0.current;
        current.lock().clone()
    }

    /// Fails over to another member, unless connection `number` was already replaced. Keeps the current connection if
    /// no other member is reachable.
    pub async fn replace(&self, number: usize) {
        let deadline = Instant::now() + self.0.options.request_timeout;
        self.fail_over(number, deadline, &mut LastFailure::new(String::new()))
            .await;
    }

    async fn fail_over(&self, number: usize, deadline: Instant, failure: &mut LastFailure) {
        let current = self.current();
        if current.number != number {
            return;
        }
        let Shared {
            members,
            tls,
            options,
            ..
        } = &*self.0;
        // Safe to cancel: the old connection stays until the new one is established.
        let next = connect_any(members, tls, options, current.member + 1, deadline, failure).await;
        if let Some(next) = next {
            let mut current = self.0.current.lock();
            if current.number == number {
                *current = Current {
                    number: number + 1,
                    ..next
                };
            }
        }
    }

    /// Logs in again if credentials are configured.
    pub async fn log_in(&self) -> Result<(), Error> {
        match &self.0.login {
            Some(login) => login.renew(self).await,
            None => Ok(()),
        }
    }

    /// Recovers from a broken stream on connection `number`: fails over, then logs in again, because the failure may also
    /// have invalidated the token.
    pub async fn recover(&self, number: usize) -> Result<(), Error> {
        self.replace(number).await;
        self.log_in().await
    }

    /// Opens a watch stream with raw responses. It requires a leader, so that a partitioned member fails the stream
    /// instead of staying silent.
    pub async fn watch(
        &self,
        requests: impl Stream<Item = WatchRequest> + Send + 'static,
        response_bytes_max: usize,
    ) -> Result<Streaming<WatchResponse>, Status> {
        let mut request = tonic::Request::new(requests);
        let enabled = MetadataValue::from_static("true");
        request.metadata_mut().insert("hasleader", enabled);
        let mut client =
            WatchClient::new(self.clone()).max_decoding_message_size(response_bytes_max);
        Ok(client.watch(request).await?.into_inner())
    }

    /// Sends a request whose body cannot be sent again.
    async fn stream(self, mut request: Request<Body>) -> Result<Response<Body>, StdError> {
        if let Some(login) = &self.0.login {
            login.attach_token(request.headers_mut());
        }
        Ok(send(self.current().channel, request).await?)
    }

    /// Sends a request. Once half of its time is over, also checks whether the store lacks a majority.
    async fn unary(self, request: Request<Body>) -> Result<Response<Body>, StdError> {
        let no_majority = OnceLock::new();
        let check = async {
            sleep(self.0.options.request_timeout / 2).await;
            if let Some(text) = Box::pin(majority::missing(&self.0.options)).await {
                no_majority.get_or_init(|| text);
            }
            std::future::pending().await
        };
        tokio::select! {
            biased;
            response = self.retry(request, &no_majority) => response,
            // Safe to cancel: it only reads. It never ends.
            never = check => never,
        }
    }

    /// Sends a request and retries it for as long as that is safe. `no_majority` replaces the reason of a timeout.
    async fn retry(
        &self,
        request: Request<Body>,
        no_majority: &OnceLock<String>,
    ) -> Result<Response<Body>, StdError> {
        let reason = |last: LastFailure| match (
            no_majority.get(),
            self.0
                .options
                .endpoints
                .first()
                .and_then(crate::access::socket_hint),
        ) {
            (Some(text), _) => Outcome::NotApplied(text.clone()),
            (None, Some(hint)) => Outcome::NotApplied(format!("{}; {hint}", last.reason)),
            (None, None) if is_hang_up(&last.reason) => Outcome::HungUp,
            (None, None) => Outcome::NotApplied(last.reason),
        };
        let (parts, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let path = parts.uri.path().to_owned();
        let effect = Effect::from_method(&path);
        let login = self.0.login.as_ref().filter(|_| path != AUTHENTICATE);
        let limit = match path.ends_with(SNAPSHOT) {
            true => UNLIMITED,
            false => self.0.options.request_timeout,
        };
        let deadline = Instant::now() + limit;
        // Retries stop at the request timeout, even for a method whose response may take longer.
        let last_try = Instant::now() + self.0.options.request_timeout;
        let mut backoff = backoff();
        let mut failure = LastFailure::new("the member does not answer".to_owned());
        loop {
            let current = self.current();
            let mut parts = parts.clone();
            let sent_token = login.and_then(|login| login.attach_token(&mut parts.headers));
            let call = send(current.channel, build_request(parts, &body));
            // Safe to cancel: the outcome of a write is then reported as unknown.
            let (meaning, response) = match timeout_at(deadline, call).await {
                Err(_) => return Err(timeout_error(effect, reason(failure))),
                Ok(Ok(response)) => match Status::from_header_map(response.headers()) {
                    None => return Ok(response),
                    Some(status) if status.code() == Code::Ok => return Ok(response),
                    Some(status) => {
                        failure = LastFailure::new(status.message().to_owned());
                        (FailureKind::from_status(&status), Ok(response))
                    }
                },
                Ok(Err(error)) => {
                    failure = LastFailure::new(root_cause(&error));
                    let meaning =
                        FailureKind::from_connection_error(&error).unwrap_or(FailureKind::Unknown);
                    (meaning, Err(error))
                }
            };
            let should_retry = match meaning {
                FailureKind::Learner => self.0.members.len() > 1,
                FailureKind::Unauthenticated => login.is_some_and(Login::may_renew),
                meaning => meaning.may_repeat(effect),
            };
            if !should_retry {
                return final_failure(meaning, effect, failure.reason, response);
            }
            if matches!(
                meaning,
                FailureKind::Unauthenticated | FailureKind::AuthOutdated
            ) && let Some(login) =
                login.filter(|login| login.may_renew() && login.is_current(&sent_token))
                && let Err(failure) = login.renew(self).await
            {
                // The user may have been deleted since.
                return Err(status(Code::Unauthenticated, &failure.to_string(), None));
            }
            let pause = backoff.delay();
            if Instant::now() + pause >= last_try {
                return Err(timeout_error(Effect::Repeatable, reason(failure)));
            }
            sleep(pause).await;
            if meaning.needs_failover() {
                self.fail_over(current.number, last_try, &mut failure).await;
            }
        }
    }
}

/// Builds the result of a failed request that will not be retried.
fn final_failure(
    meaning: FailureKind,
    effect: Effect,
    reason: String,
    response: Result<Response<Body>, tonic::transport::Error>,
) -> Result<Response<Body>, StdError> {
    if meaning == FailureKind::Unknown && effect == Effect::Write {
        let text = reason.clone();
        return Err(status(
            Code::Unavailable,
            &text,
            Some(Outcome::Unknown(reason)),
        ));
    }
    Ok(response?)
}

fn timeout_error(effect: Effect, reason: Outcome) -> StdError {
    let outcome = match effect {
        Effect::Write => Outcome::Unknown(reason.to_string()),
        Effect::Repeatable => reason,
    };
    status(Code::DeadlineExceeded, DEADLINE_EXCEEDED, Some(outcome))
}

fn status(code: Code, text: &str, outcome: Option<Outcome>) -> StdError {
    let mut status = Status::new(code, text);
    if let Some(outcome) = outcome {
        status.set_source(Arc::new(outcome));
    }
    status.into()
}

fn build_request(parts: request::Parts, body: &Bytes) -> Request<Body> {
    Request::from_parts(parts, Body::new(Full::new(body.clone())))
}

async fn send(
    mut channel: Channel,
    request: Request<Body>,
) -> Result<Response<Body>, tonic::transport::Error> {
    std::future::poll_fn(|context| channel.poll_ready(context)).await?;
    channel.call(request).await
}

/// Why the last attempt failed.
struct LastFailure {
    reason: String,
    /// Set if connecting to this member failed.
    member: Option<usize>,
}

impl LastFailure {
    fn new(reason: String) -> Self {
        Self {
            reason,
            member: None,
        }
    }
}

/// Tries each member once, starting at `first`. Stores the last connection error in `failure`.
async fn connect_any(
    members: &[(String, Target)],
    tls: &Option<Arc<ClientConfig>>,
    options: &Options,
    first: usize,
    deadline: Instant,
    failure: &mut LastFailure,
) -> Option<Current> {
    for offset in 0..members.len() {
        let member = (first + offset) % members.len();
        let (name, target) = &members[member];
        // Safe to cancel: the pending connection is dropped.
        match timeout_at(deadline, target.connect(options, tls.clone())).await {
            Ok(Ok(channel)) => {
                return Some(Current {
                    channel,
                    member,
                    number: 0,
                });
            }
            Ok(Err(cause)) => failure.reason = format!("{name}: {cause}"),
            // Keep this member's earlier error: it is more useful than the timeout.
            Err(_) if failure.member == Some(member) => {}
            Err(_) => failure.reason = format!("{name} does not answer"),
        }
        failure.member = Some(member);
    }
    None
}

impl Service<Request<Body>> for Connection {
    type Response = Response<Body>;
    type Error = StdError;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let path = request.uri().path();
        let connection = self.clone();
        if STREAMS.iter().any(|end| path.ends_with(end)) {
            Box::pin(connection.stream(request))
        } else {
            Box::pin(connection.unary(request))
        }
    }
}
