//! The Consul KV backend. Watches each prefix with a blocking query, which returns when the prefix's index changes or
//! the wait expires (<https://developer.hashicorp.com/consul/api-docs/features/blocking>). Queries are left to
//! complete, because the server keeps the connection of an abandoned one (Consul's issue 8524). `responses.rs` interprets
//! responses; `watches.rs` decides which prefixes share a query.

mod responses;
mod watches;

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, FuturesUnordered};
use futures::{FutureExt as _, StreamExt as _};
use http_client::{Client, TlsFiles};
use hyper::Method;
use hyper::header::{AUTHORIZATION, HeaderMap, HeaderValue};
use store_client::backoff::Backoff;
use store_client::mirror::KeyRange;
use syntax::percent;
use transport::dial::Target;

use self::responses::Listing;
use self::watches::Watch;
use super::complete::{PrefixRead, ReadResult};
use super::diff::Keys;
use super::error::Reason;
use super::follow::{Reader, SourceError, follow};
use super::{Backend, Source, prefix};

/// A server with a leader responds within milliseconds.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// The wait of a blocking query. Consul allows ten minutes; one minute detects a dead connection sooner.
const BLOCK_WAIT: Duration = Duration::from_secs(60);
/// The server adds up to 1/16 of the wait as jitter; the rest allows for a slow network.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(75);
/// Concurrent listings. With hundreds of resources each listing is small, so round trips dominate.
const READS_MAX: usize = 4;
/// Delay before repeating a shared query, or a query that returned no change.
const QUERY_PAUSE: Duration = Duration::from_secs(1);
/// Poll interval for prefixes that the token may not watch.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// How many consecutive listings may each lose keys before the read fails.
const RELISTS_MAX: usize = 5;

/// Connection settings for Consul.
#[derive(Clone)]
pub struct Consul {
    /// Servers or agents, tried in turn. Never empty.
    pub servers: Vec<Target>,
    pub tls: TlsFiles,
    /// ACL token.
    pub token: Option<String>,
    /// Basic auth credentials for a proxy in front of Consul.
    pub user: Option<(String, String)>,
    /// Treat the keys that the token can see as complete.
    pub accept_partial: bool,
}

impl std::fmt::Debug for Consul {
    /// Never prints token and password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Consul")
            .field("servers", &self.servers)
            .field("trust", &self.tls)
            .field("token", &self.token.is_some())
            .field("user", &self.user.as_ref().map(|(name, _)| name))
            .finish()
    }
}

impl Consul {
    fn headers(&self) -> Result<HeaderMap, SourceError> {
        let mut headers = HeaderMap::new();
        let value = |text: &str| {
            let value = HeaderValue::from_bytes(text.as_bytes());
            value.map_err(|_| {
                SourceError::new("Consul: the token or password is not a valid HTTP header value")
            })
        };
        if let Some(token) = &self.token {
            headers.insert("x-consul-token", value(token)?);
        }
        if let Some((name, password)) = &self.user {
            let credentials = STANDARD.encode(format!("{name}:{password}"));
            headers.insert(AUTHORIZATION, value(&format!("Basic {credentials}"))?);
        }
        Ok(headers)
    }
}

impl Backend for Consul {
    fn open(&self, ranges: Vec<KeyRange>, seed: u64) -> Box<dyn Source> {
        let mut folders: Vec<Folder> = ranges.iter().map(Folder::new).collect();
        folders.sort_by(|one, other| one.key_prefix.cmp(&other.key_prefix));
        folders.dedup_by(|one, other| one.key_prefix == other.key_prefix);
        let key_prefixes: Vec<&str> = folders.iter().map(|folder| &*folder.key_prefix).collect();
        let reader = ConsulReader {
            watches: watches::plan(&key_prefixes),
            folders,
            options: self.clone(),
            next: 0,
            jitter: Backoff::new(QUERY_PAUSE, QUERY_PAUSE, seed),
            session: None,
        };
        follow(reader, ranges, seed)
    }
}

struct ConsulReader {
    options: Consul,
    /// Sorted by prefix.
    folders: Vec<Folder>,
    watches: Vec<Watch>,
    /// Index of the next server to try.
    next: usize,
    /// Jitters queries, so that many agents do not react to one event at the same time.
    jitter: Backoff,
    session: Option<Session>,
}

/// The state of one key prefix.
struct Folder {
    /// The prefix as a path.
    path: String,
    /// The prefix in Consul's form, without the leading slash.
    key_prefix: String,
    /// The result of a blocking query that has not been checked for completeness yet.
    unprocessed: Option<Listing>,
    /// Index of the newest listing; 0 before the first one.
    index: u64,
    /// The checked result of the newest listing; `None` if the prefix must be read again.
    result: Option<ReadResult>,
    /// The keys of the last complete listing.
    last_complete: Option<Keys>,
}

/// The current server and its pending blocking queries.
struct Session {
    client: Arc<Client>,
    pending_queries:
        FuturesUnordered<BoxFuture<'static, (usize, Result<QueryResult, SourceError>)>>,
    /// One entry per watch, in the same order.
    watched: Vec<WatchState>,
}

#[derive(Clone, Default)]
struct WatchState {
    is_pending: bool,
    /// For a shared query, the index at which its folders were read; 0 if the token may not run the query.
    index: Option<u64>,
    /// The last response reported no change.
    is_idle: bool,
}

/// The result of a blocking query.
enum QueryResult {
    Listing(Listing),
    /// A key under a shared prefix may have changed.
    Index(u64),
}

async fn get(
    client: &Client,
    path: String,
    index: Option<u64>,
) -> Result<http_client::Response, SourceError> {
    let (path, longest) = match index {
        Some(index) => {
            let path = format!("{path}&index={index}&wait={}s", BLOCK_WAIT.as_secs());
            (path, BLOCK_TIMEOUT)
        }
        None => (path, CALL_TIMEOUT),
    };
    client
        .send_timeout(Method::GET, &path, &HeaderMap::new(), Bytes::new(), longest)
        .await
        .map_err(|reason| unreachable(client, &reason))
}

fn unreachable(client: &Client, reason: &http_client::RequestError) -> SourceError {
    SourceError::hinted(
        format!("Consul at {}: {reason}", client.name()),
        "check that Consul is running there, or set other addresses with --node",
    )
}

async fn list(
    client: &Client,
    key_prefix: &str,
    index: Option<u64>,
) -> Result<Listing, SourceError> {
    let path = percent::path(key_prefix);
    let response = get(client, format!("/v1/kv/{path}?recurse=true"), index).await?;
    responses::parse_listing(&response, &client.name())
}

/// Returns the index of a prefix and whether ACLs filtered the result. Only first-level names are transferred, but the
/// index covers all keys below them (<https://developer.hashicorp.com/consul/api-docs/kv>, "separator").
async fn names(
    client: &Client,
    key_prefix: &str,
    index: Option<u64>,
) -> Result<(u64, bool), SourceError> {
    let path = percent::path(key_prefix);
    let response = get(
        client,
        format!("/v1/kv/{path}?keys=true&separator=/"),
        index,
    )
    .await?;
    responses::names(&response, &client.name())
}

async fn may_read(client: &Client, key: &str) -> Result<bool, SourceError> {
    let body = Bytes::from(responses::read_probe(key).to_string());
    let response = client
        .send_timeout(
            Method::PUT,
            "/v1/txn",
            &HeaderMap::new(),
            body,
            CALL_TIMEOUT,
        )
        .await
        .map_err(|reason| unreachable(client, &reason))?;
    responses::may_read(&response, &client.name())
}

/// Whether a key of `older` is missing from `newer`.
fn has_lost_keys(older: &Keys, newer: &Keys) -> bool {
    older.keys().any(|key| !newer.contains_key(key))
}

impl Folder {
    fn new(range: &KeyRange) -> Self {
        let path = prefix::key_prefix(range);
        Self {
            key_prefix: path.trim_start_matches('/').to_owned(),
            path,
            unprocessed: None,
            index: 0,
            result: None,
            last_complete: None,
        }
    }

    fn invalidate(&mut self) {
        self.unprocessed = None;
        self.result = None;
    }

    /// Reads the prefix and checks that the listing is complete. Returns the result with its index.
    async fn read_complete(&self, client: &Client) -> Result<(u64, ReadResult), SourceError> {
        let listed = match self.unprocessed.clone() {
            Some(listing) => Ok(listing),
            None => list(client, &self.key_prefix, None).await,
        };
        let mut listing = match listed {
            Err(error) if error.reason == Reason::Refused => {
                return Ok((0, ReadResult::Denied(error)));
            }
            other => other?,
        };
        for _ in 0..RELISTS_MAX {
            let last_complete = self.last_complete.as_ref();
            let has_shrunk = listing.keys.is_empty()
                || last_complete.is_some_and(|known| has_lost_keys(known, &listing.keys));
            // Revoked permissions look like deleted keys. If no key disappeared, the permission check is not needed.
            if (last_complete.is_none() || has_shrunk || listing.is_filtered)
                && let Some(reason) = self.incomplete_reason(client, &listing).await?
            {
                let visible = listing.keys;
                return Ok((
                    listing.index,
                    ReadResult::Partial {
                        visible,
                        error: reason,
                    },
                ));
            }
            if !has_shrunk {
                return Ok((listing.index, ReadResult::Complete(listing.keys)));
            }
            // List again: the permission may have been granted after the first listing.
            let relisted = list(client, &self.key_prefix, None).await?;
            let agrees = !has_lost_keys(&listing.keys, &relisted.keys);
            listing = relisted;
            if agrees {
                return Ok((listing.index, ReadResult::Complete(listing.keys)));
            }
        }
        let message = format!(
            "Consul at {}: keys under {} are deleted faster than they can be read",
            client.name(),
            self.path
        );
        Err(SourceError::new(message).with_reason(Reason::Busy))
    }

    /// Returns the reason if the listing may be incomplete.
    async fn incomplete_reason(
        &self,
        client: &Client,
        listing: &Listing,
    ) -> Result<Option<SourceError>, SourceError> {
        let folder = format!("{}/", self.key_prefix.trim_end_matches('/'));
        let (reason, problem) = if !may_read(client, &folder).await? {
            (Reason::Unconfirmed, "the token may not read")
        } else if listing.is_filtered
            // The filtered keys may belong to a sibling with the same prefix, such as `app2` for `app`.
            && (self.key_prefix.is_empty()
                || self.key_prefix.ends_with('/')
                || names(client, &folder, None).await?.1)
        {
            (Reason::Hidden, "ACLs hide some keys under")
        } else {
            return Ok(None);
        };
        let error = SourceError::hinted(
            format!("Consul at {}: {problem} /{folder}", client.name()),
            "the last known keys stay in use. Use a token with key_prefix read on this prefix (--auth-token or \
             CONSUL_HTTP_TOKEN), or treat the visible keys as complete with --accept-partial",
        );
        Ok(Some(error.with_reason(reason)))
    }
}

impl Session {
    /// Starts a blocking query for each watch that has none pending.
    fn start_queries(&mut self, watches: &[Watch], folders: &[Folder], jitter: &mut Backoff) {
        for (at, (watch, watched)) in watches.iter().zip(&mut self.watched).enumerate() {
            let index = match watch.is_single() {
                true => Some(folders[watch.folders.start].index).filter(|index| *index > 0),
                false => watched.index,
            };
            let Some(index) = index.filter(|_| !watched.is_pending) else {
                continue;
            };
            let (client, key_prefix) = (self.client.clone(), watch.key_prefix.clone());
            let (is_single, is_idle) = (watch.is_single(), watched.is_idle);
            let pause = jitter.delay();
            watched.is_pending = true;
            let result = async move {
                if is_idle || !is_single {
                    tokio::time::sleep(pause).await;
                }
                match (is_single, index) {
                    (true, _) => list(&client, &key_prefix, Some(index))
                        .await
                        .map(QueryResult::Listing),
                    (false, 0) => {
                        tokio::time::sleep(POLL_INTERVAL).await;
                        Ok(QueryResult::Index(0))
                    }
                    (false, _) => {
                        let result = names(&client, &key_prefix, Some(index)).await;
                        result.map(|(index, _)| QueryResult::Index(index))
                    }
                }
            };
            self.pending_queries
                .push(result.map(move |result| (at, result)).boxed());
        }
    }
}

impl ConsulReader {
    /// Returns the current session, or opens one to the next server.
    fn open(&mut self) -> Result<&mut Session, SourceError> {
        if self.session.is_none() {
            let servers = &self.options.servers;
            let target = servers[self.next % servers.len()].clone();
            self.next += 1;
            let headers = self.options.headers()?;
            let client = Client::new(target, &self.options.tls, headers);
            let client = client.map_err(|reason| SourceError::new(format!("Consul: {reason}")))?;
            // Read everything again: the new server may be ahead of the old one or behind it.
            for folder in &mut self.folders {
                folder.invalidate();
            }
            self.session = Some(Session {
                client: Arc::new(client),
                pending_queries: FuturesUnordered::new(),
                watched: vec![WatchState::default(); self.watches.len()],
            });
        }
        self.session
            .as_mut()
            .ok_or_else(|| SourceError::new("Consul: no server is configured"))
    }

    async fn read_all(&mut self) -> Result<Vec<PrefixRead>, SourceError> {
        let client = self.open()?.client.clone();
        // Get a shared query's index before reading its folders, so that no change in between is missed.
        for (at, watch) in self.watches.iter().enumerate() {
            let watched = self
                .session
                .as_mut()
                .and_then(|open| open.watched.get_mut(at));
            let Some(watched) = watched.filter(|watched| watched.index.is_none()) else {
                continue;
            };
            if !watch.is_single() {
                watched.index = match names(&client, &watch.key_prefix, None).await {
                    Ok((index, _)) => Some(index),
                    // With `acl.enable_key_list_policy`.
                    Err(error) if error.reason == Reason::Refused => Some(0),
                    Err(error) => return Err(error),
                };
            }
        }
        let mut reads = Vec::new();
        for (at, folder) in self.folders.iter().enumerate() {
            if folder.result.is_none() {
                reads.push(
                    folder
                        .read_complete(&client)
                        .map(move |seen| (at, seen))
                        .boxed(),
                );
            }
        }
        let reads: Vec<_> = stream::iter(reads)
            .buffer_unordered(READS_MAX)
            .collect()
            .await;
        let mut failed = None;
        for (at, seen) in reads {
            let folder = &mut self.folders[at];
            folder.unprocessed = None;
            match seen {
                Ok((index, result)) => {
                    if let ReadResult::Complete(keys) = &result {
                        folder.last_complete = Some(keys.clone());
                    }
                    folder.index = index;
                    folder.result = Some(result);
                }
                Err(error) => failed = Some(error),
            }
        }
        if let Some(error) = failed {
            return Err(error);
        }
        let parts = self.folders.iter().filter_map(|folder| {
            Some(PrefixRead {
                prefix: folder.path.clone(),
                result: folder.result.clone()?,
            })
        });
        Ok(parts.collect())
    }

    /// Waits until a query reports a change.
    async fn next_change(&mut self) -> Result<(), SourceError> {
        loop {
            let Some(open) = &mut self.session else {
                return Ok(());
            };
            open.start_queries(&self.watches, &self.folders, &mut self.jitter);
            let Some((at, result)) = open.pending_queries.next().await else {
                // No prefix can be watched.
                return std::future::pending().await;
            };
            let watched = &mut open.watched[at];
            watched.is_pending = false;
            let folders = &mut self.folders[self.watches[at].folders.clone()];
            let changed = match result {
                Err(error) => {
                    // The next read lists these folders again, which shows whether the error persists.
                    folders.iter_mut().for_each(Folder::invalidate);
                    return Err(error);
                }
                Ok(QueryResult::Index(index)) => {
                    let before = watched.index.replace(index);
                    let changed = before != Some(index) || index == 0;
                    if changed {
                        folders.iter_mut().for_each(Folder::invalidate);
                    }
                    changed
                }
                Ok(QueryResult::Listing(listing)) => folders
                    .first_mut()
                    .is_some_and(|folder| folder.apply_query_result(listing)),
            };
            watched.is_idle = !changed;
            if changed {
                return Ok(());
            }
        }
    }

    /// Switches to the next server if that may help. Otherwise the pending queries are kept.
    fn fail_over(&mut self, error: &SourceError) {
        let has_others = self.options.servers.len() > 1;
        let should_switch = match error.reason {
            Reason::Unreachable => true,
            Reason::Busy => has_others && error.retry_after.is_none(),
            Reason::Invalid => has_others,
            _ => false,
        };
        if should_switch {
            self.session = None;
        }
    }
}

impl Folder {
    /// Stores the result of a blocking query. Returns whether anything changed.
    fn apply_query_result(&mut self, listing: Listing) -> bool {
        // If the index goes backwards, the server has lost state and the client must start over (see "Blocking
        // queries").
        let index_regressed = listing.index < self.index;
        self.index = listing.index;
        let visible = match &self.result {
            Some(ReadResult::Complete(keys) | ReadResult::Partial { visible: keys, .. }) => {
                Some(keys)
            }
            _ => None,
        };
        if !index_regressed && visible == Some(&listing.keys) {
            return false;
        }
        self.invalidate();
        self.unprocessed = (!index_regressed).then_some(listing);
        true
    }
}

impl Reader for ConsulReader {
    fn read(&mut self) -> BoxFuture<'_, Result<Vec<PrefixRead>, SourceError>> {
        async {
            let parts = self.read_all().await;
            if let Err(error) = &parts {
                self.fail_over(error);
            }
            parts
        }
        .boxed()
    }

    fn wait_for_change(&mut self) -> BoxFuture<'_, Result<(), SourceError>> {
        async {
            let changed = self.next_change().await;
            if let Err(error) = &changed {
                self.fail_over(error);
            }
            changed
        }
        .boxed()
    }

    fn retry_incomplete(&mut self) {
        for folder in &mut self.folders {
            if !matches!(folder.result, Some(ReadResult::Complete(_))) {
                folder.invalidate();
            }
        }
    }

    fn accepts_partial(&self) -> bool {
        self.options.accept_partial
    }

    fn endpoint(&self) -> String {
        let client = self.session.as_ref().map(|open| open.client.name());
        client.unwrap_or_default()
    }
}
