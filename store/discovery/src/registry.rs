//! etcd's v3 discovery protocol: the initial members of a cluster find each other through keys in another cluster. The
//! operator stores the cluster size there. Each member registers and waits until that many have registered. The first
//! ones by create revision form the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use agent::root_cause;
use store_proto::etcdserverpb::auth_client::AuthClient;
use store_proto::etcdserverpb::kv_client::KvClient;
use store_proto::etcdserverpb::watch_client::WatchClient;
use store_proto::etcdserverpb::watch_request::RequestUnion;
use store_proto::etcdserverpb::{
    AuthenticateRequest, PutRequest, RangeRequest, RangeResponse, WatchCreateRequest, WatchRequest,
};
use store_proto::range::prefix_end;
use thiserror::Error;
use tokio::time::timeout;
use tokio_stream::StreamExt as _;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Request, Status};
use transport::dial::{self, BadUrl, Target};
use transport::tls::rustls::ClientConfig;

/// etcd's prefix for discovery keys.
const PREFIX: &str = "/_etcd/registry";
/// Initial retry delay. It doubles up to the maximum below.
pub(crate) const RETRY_DELAY_MIN: Duration = Duration::from_millis(250);
pub(crate) const RETRY_DELAY_MAX: Duration = Duration::from_secs(8);
/// The member list is also polled at this interval, so that a lost watch cannot block discovery forever.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// 1,000: far above any cluster; a larger number is a mistake.
pub(crate) const SIZE_MAX: usize = 1000;

/// Settings for v3 discovery.
#[derive(Clone)]
pub struct Registry {
    /// Name of the cluster to form.
    pub token: String,
    /// Endpoints of the discovery cluster.
    pub endpoints: Vec<String>,
    pub tls: Option<Arc<ClientConfig>>,
    /// Connect without TLS to endpoints that have no scheme.
    pub insecure: bool,
    pub dial_timeout: Duration,
    pub request_timeout: Duration,
    /// Keepalive ping interval and timeout.
    pub keep_alive: (Duration, Duration),
    /// User name and password.
    pub user: Option<(String, String)>,
}

/// A member's registration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    pub id: u64,
    /// In `--initial-cluster` syntax: one `name=url` per peer URL.
    pub entry: String,
}

#[derive(Debug, Error)]
#[non_exhaustive]
pub enum RegistryError {
    #[error("parse endpoint {url:?}")]
    Url {
        url: String,
        #[source]
        source: BadUrl,
    },
    #[error("discovery: size key not found: {key} has no value")]
    NoSize { key: String },
    #[error("discovery: size key is bad: {key} is {value:?}")]
    BadSize { key: String, value: String },
    #[error("discovery: cluster is full: {token} has its {size} members")]
    Full { token: String, size: usize },
    /// The ID is already registered with a different name or URLs.
    #[error("discovery: member {id:x} is already registered as {found}")]
    Registered {
        id: u64,
        /// The existing registration.
        found: String,
    },
    /// The discovery cluster rejected a request.
    #[error("discovery: {0}")]
    Refused(String),
}

impl RegistryError {
    #[must_use]
    pub fn hint(&self) -> String {
        match self {
            Self::Url { .. } => "write --discovery-endpoints as host:port or URLs".to_owned(),
            Self::NoSize { key } => {
                format!("set the cluster size first: etcdctl put {key} 3")
            }
            Self::BadSize { .. } => "set it to a number from 1 to 1000".to_owned(),
            Self::Full { .. } => {
                "start it with --initial-cluster-state=existing after `member add`, or choose another token"
                    .to_owned()
            }
            Self::Registered { .. } => {
                "use a unique peer URL for each member and a unique token for each cluster".to_owned()
            }
            Self::Refused(_) => "check --discovery-user, --discovery-password and the certificates".to_owned(),
        }
    }
}

/// The error of one attempt, classified by whether a retry may help.
enum AttemptError {
    Transient(String),
    Permanent(RegistryError),
}

impl From<Status> for AttemptError {
    fn from(status: Status) -> Self {
        let text = status.message().to_owned();
        match status.code() {
            Code::Unauthenticated
            | Code::PermissionDenied
            | Code::InvalidArgument
            | Code::FailedPrecondition => Self::Permanent(RegistryError::Refused(text)),
            _ => Self::Transient(text),
        }
    }
}

impl From<RegistryError> for AttemptError {
    fn from(error: RegistryError) -> Self {
        Self::Permanent(error)
    }
}

impl Registry {
    fn size_key(&self) -> String {
        format!("{PREFIX}/{}/_config/size", self.token)
    }

    fn members_prefix(&self) -> String {
        format!("{PREFIX}/{}/members/", self.token)
    }

    /// Registers a member, waits for the others and returns the value for `--initial-cluster`. Retries transient errors
    /// indefinitely, and reports them and its progress through the callback.
    pub async fn join(
        &self,
        registration: &Registration,
        mut report: impl FnMut(&str),
    ) -> Result<String, RegistryError> {
        let mut pause = RETRY_DELAY_MIN;
        loop {
            match self.try_to_join(registration, &mut report).await {
                Ok(cluster) => return Ok(cluster),
                Err(AttemptError::Permanent(error)) => return Err(error),
                Err(AttemptError::Transient(reason)) => report(&format!("{reason}; trying again")),
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(RETRY_DELAY_MAX);
        }
    }

    async fn try_to_join(
        &self,
        registration: &Registration,
        report: &mut impl FnMut(&str),
    ) -> Result<String, AttemptError> {
        let calls = self.connect().await?;
        let size = self.size(&calls).await?;
        let (found, _) = self.members(&calls).await?;
        if check_admission(&found, size, registration, &self.token)? == RegistrationState::Unknown {
            let request = PutRequest {
                key: format!("{}{:x}", self.members_prefix(), registration.id).into(),
                value: registration.entry.clone().into(),
                ..PutRequest::default()
            };
            let mut client = KvClient::new(calls.channel.clone());
            self.with_timeout(client.put(calls.request(request)?))
                .await?;
        }
        loop {
            let (found, revision) = self.members(&calls).await?;
            check_admission(&found, size, registration, &self.token)?;
            if found.len() >= size {
                let entries: Vec<String> = found
                    .into_iter()
                    .take(size)
                    .map(|registered| registered.entry)
                    .collect();
                return Ok(entries.join(","));
            }
            report(&format!(
                "{} of {size} members have registered",
                found.len()
            ));
            self.wait(&calls, revision + 1).await?;
        }
    }

    /// Waits until another member registers or the poll interval passes.
    async fn wait(&self, calls: &Connection, start_revision: i64) -> Result<(), AttemptError> {
        let key = self.members_prefix();
        let create = WatchCreateRequest {
            range_end: prefix_end(key.as_bytes()),
            key: key.into(),
            start_revision,
            ..WatchCreateRequest::default()
        };
        let request = WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(create)),
        };
        // Keep the request stream open while waiting for responses.
        let requests = tokio_stream::once(request).chain(tokio_stream::pending());
        let mut client = WatchClient::new(calls.channel.clone());
        let watched = async {
            let mut responses = client.watch(calls.request(requests)?).await?.into_inner();
            while let Some(response) = responses.message().await? {
                if response.canceled || !response.events.is_empty() {
                    break;
                }
            }
            Ok(())
        };
        // Safe to cancel: the caller reads the list again.
        timeout(POLL_INTERVAL, watched).await.unwrap_or(Ok(()))
    }

    async fn size(&self, calls: &Connection) -> Result<usize, AttemptError> {
        let key = self.size_key();
        let response = self.range(calls, key.clone(), Vec::new()).await?;
        let Some(pair) = response.kvs.first() else {
            return Err(RegistryError::NoSize { key }.into());
        };
        let value = String::from_utf8_lossy(&pair.value).into_owned();
        match value.trim().parse() {
            Ok(size) if (1..=SIZE_MAX).contains(&size) => Ok(size),
            _ => Err(RegistryError::BadSize { key, value }.into()),
        }
    }

    /// Returns the members in registration order, and the store revision.
    async fn members(&self, calls: &Connection) -> Result<(Vec<Registration>, i64), AttemptError> {
        let prefix = self.members_prefix();
        let response = self
            .range(calls, prefix.clone(), prefix_end(prefix.as_bytes()).into())
            .await?;
        let revision = response.header.map_or(0, |header| header.revision);
        let mut by_revision = BTreeMap::new();
        for pair in response.kvs {
            let key = String::from_utf8_lossy(&pair.key).into_owned();
            let id = key
                .strip_prefix(&prefix)
                .and_then(|id| u64::from_str_radix(id, 16).ok());
            let entry = String::from_utf8_lossy(&pair.value).into_owned();
            if let Some(id) = id.filter(|_| entry.contains('=')) {
                by_revision.insert((pair.create_revision, key), Registration { id, entry });
            }
        }
        Ok((by_revision.into_values().collect(), revision))
    }

    async fn range(
        &self,
        calls: &Connection,
        key: String,
        range_end: Vec<u8>,
    ) -> Result<RangeResponse, AttemptError> {
        let request = RangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            ..RangeRequest::default()
        };
        let mut client = KvClient::new(calls.channel.clone());
        self.with_timeout(client.range(calls.request(request)?))
            .await
    }

    async fn with_timeout<T>(
        &self,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, AttemptError> {
        // Safe to cancel: all requests are idempotent.
        match timeout(self.request_timeout, call).await {
            Ok(response) => Ok(response?.into_inner()),
            Err(_) => Err(AttemptError::Transient("request timed out".to_owned())),
        }
    }

    async fn connect(&self) -> Result<Connection, AttemptError> {
        let mut last_error = String::from("no endpoint given");
        for url in &self.endpoints {
            match self.channel(url).await? {
                Ok(channel) => {
                    let mut calls = Connection {
                        channel,
                        token: None,
                    };
                    if let Some((name, password)) = &self.user {
                        let request = AuthenticateRequest {
                            name: name.clone(),
                            password: password.clone(),
                        };
                        let mut client = AuthClient::new(calls.channel.clone());
                        let response = self.with_timeout(client.authenticate(request)).await?;
                        calls.token = Some(response.token);
                    }
                    return Ok(calls);
                }
                Err(error) => {
                    last_error = format!("{url} cannot be reached: {}", root_cause(&error));
                }
            }
        }
        Err(AttemptError::Transient(last_error))
    }

    async fn channel(
        &self,
        url: &str,
    ) -> Result<Result<Channel, tonic::transport::Error>, RegistryError> {
        let bad = |source| RegistryError::Url {
            url: url.to_owned(),
            source,
        };
        let target = Target::parse(url).map_err(bad)?;
        let secure = target.secure.unwrap_or(!self.insecure);
        let tls = self.tls.clone().filter(|_| secure);
        // Our connector handles TLS, so tonic always sees plain HTTP.
        let endpoint = match Endpoint::from_shared(format!("http://{}", target.authority)) {
            Ok(endpoint) => endpoint,
            Err(error) => return Ok(Err(error)),
        };
        let endpoint = endpoint
            .http2_keep_alive_interval(self.keep_alive.0)
            .keep_alive_timeout(self.keep_alive.1);
        Ok(dial::channel(&endpoint, target.destination, tls, self.dial_timeout).await)
    }
}

/// A connection to the discovery cluster.
struct Connection {
    channel: Channel,
    token: Option<String>,
}

impl Connection {
    /// Builds a request with the auth token.
    fn request<M>(&self, message: M) -> Result<Request<M>, AttemptError> {
        let mut request = Request::new(message);
        if let Some(token) = &self.token {
            let token = token.parse().map_err(|_| {
                AttemptError::Transient(
                    "the discovery cluster returned an invalid auth token".to_owned(),
                )
            })?;
            request.metadata_mut().insert("token", token);
        }
        Ok(request)
    }
}

/// Whether a member is already registered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RegistrationState {
    Member,
    Unknown,
}

/// Checks that the member is, or can still become, one of the first `size` registrations.
pub(crate) fn check_admission(
    found: &[Registration],
    size: usize,
    registration: &Registration,
    token: &str,
) -> Result<RegistrationState, RegistryError> {
    let at = found.iter().position(|other| other.id == registration.id);
    match at {
        Some(at) if found[at].entry != registration.entry => Err(RegistryError::Registered {
            id: registration.id,
            found: found[at].entry.clone(),
        }),
        Some(at) if at < size => Ok(RegistrationState::Member),
        None if found.len() < size => Ok(RegistrationState::Unknown),
        _ => Err(RegistryError::Full {
            token: token.to_owned(),
            size,
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registration(id: u64, name: &str) -> Registration {
        Registration {
            id,
            entry: format!("{name}=http://{name}:2380"),
        }
    }

    #[test]
    fn the_first_registrations_become_the_members() {
        let three = [
            registration(1, "a"),
            registration(2, "b"),
            registration(3, "c"),
        ];
        let judge =
            |size, registration: &Registration| check_admission(&three, size, registration, "t");
        assert_eq!(judge(3, &three[2]).unwrap(), RegistrationState::Member);
        assert_eq!(
            judge(4, &registration(4, "d")).unwrap(),
            RegistrationState::Unknown
        );
        for (size, registration, expected) in [
            (
                3,
                registration(4, "d"),
                "discovery: cluster is full: t has its 3 members",
            ),
            (2, registration(3, "c"), "discovery: cluster is full"),
            (
                3,
                registration(3, "x"),
                "member 3 is already registered as c=http://c:2380",
            ),
        ] {
            let error = judge(size, &registration).unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
