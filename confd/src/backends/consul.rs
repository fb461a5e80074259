//! Keys of Consul's key-value store. Each beginning of keys is asked for with a blocking query: the server answers when
//! something below it has another index, or after a while (<https://developer.hashicorp.com/consul/api-docs/features/blocking>).
//! A query is kept until it is answered: the server would hold on to the connection of one that was given up (Consul's issue
//! 8524). What proves that a listing is whole: `answers.rs`; which beginnings share a query: `watches.rs`.

mod answers;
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
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use store_client::backoff::Backoff;
use store_client::mirror::KeyRange;
use store_transport::dial::Target;

use self::answers::Listing;
use self::watches::Watch;
use super::complete::{Answer, Part};
use super::diff::Keys;
use super::follow::{Reader, Trouble, follow};
use super::trouble::Reason;
use super::{Backend, Source, prefix};

/// 10 s: a server with a leader answers within milliseconds.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Consul's own longest wait is ten minutes; so a connection that died unnoticed is noticed within one.
const BLOCK: Duration = Duration::from_secs(60);
/// The server adds up to a sixteenth of the wait; the rest is for slow ways.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(75);
/// Listings read at once: of hundreds of resources each is short, and the way to the server may be long.
const READS_MAX: usize = 4;
/// 1 s, within which a query that many resources share is asked once, and one that was answered without any news.
const PAUSE: Duration = Duration::from_secs(1);
/// 10 s between two looks at keys that no query may wait for.
const POLL: Duration = Duration::from_secs(10);
/// Listings in a row of which each lacks keys of the one before.
const LOOKS_MAX: usize = 5;
/// What may stand in a path as it is, slashes between its parts included.
const PATH: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'/')
    .remove(b'-')
    .remove(b'_')
    .remove(b'.')
    .remove(b'~');

/// How to reach Consul.
#[derive(Clone)]
pub struct Consul {
    /// Servers or agents; the next is asked when one does not answer. Never empty.
    pub servers: Vec<Target>,
    /// Certificates.
    pub trust: TlsFiles,
    /// Token of its access control, if it asks for one.
    pub token: Option<String>,
    /// User and password for a proxy in front of it.
    pub user: Option<(String, String)>,
    /// Whether what the token is shown is all there is.
    pub accept_partial: bool,
}

impl std::fmt::Debug for Consul {
    /// Never prints token and password.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Consul")
            .field("servers", &self.servers)
            .field("trust", &self.trust)
            .field("token", &self.token.is_some())
            .field("user", &self.user.as_ref().map(|(name, _)| name))
            .finish()
    }
}

impl Consul {
    fn headers(&self) -> Result<HeaderMap, Trouble> {
        let mut headers = HeaderMap::new();
        let value = |text: &str| {
            let value = HeaderValue::from_str(text);
            value.map_err(|_| Trouble::new("Consul: the token or password is no header's value"))
        };
        if let Some(token) = &self.token {
            headers.insert("x-consul-token", value(token)?);
        }
        if let Some((name, password)) = &self.user {
            let word = STANDARD.encode(format!("{name}:{password}"));
            headers.insert(AUTHORIZATION, value(&format!("Basic {word}"))?);
        }
        Ok(headers)
    }
}

impl Backend for Consul {
    fn open(&self, ranges: Vec<KeyRange>, seed: u64) -> Box<dyn Source> {
        let mut folders: Vec<Folder> = ranges.iter().map(Folder::new).collect();
        folders.sort_by(|one, other| one.beginning.cmp(&other.beginning));
        folders.dedup_by(|one, other| one.beginning == other.beginning);
        let beginnings: Vec<&str> = folders.iter().map(|folder| &*folder.beginning).collect();
        let reader = ConsulReader {
            watches: watches::plan(&beginnings),
            folders,
            options: self.clone(),
            next: 0,
            spread: Backoff::new(PAUSE, PAUSE, seed),
            open: None,
        };
        follow(reader, ranges, seed)
    }
}

struct ConsulReader {
    options: Consul,
    /// Sorted by their beginning.
    folders: Vec<Folder>,
    watches: Vec<Watch>,
    /// Which server is next.
    next: usize,
    /// Spreads what many agents do after the same event.
    spread: Backoff,
    open: Option<Open>,
}

/// All keys that begin in some way.
struct Folder {
    /// The beginning as a path.
    asked: String,
    /// The beginning as Consul has it, without a slash in front.
    beginning: String,
    /// What a blocking query has brought and nobody has judged yet.
    fresh: Option<Listing>,
    /// Index of the newest listing; 0 before the first one.
    index: u64,
    /// What the newest listing comes to; `None` if it is to be asked for.
    answer: Option<Answer>,
    /// The keys when they were last known whole.
    whole: Option<Keys>,
}

/// A server, and the queries that it has not answered yet.
struct Open {
    client: Arc<Client>,
    blocked: FuturesUnordered<BoxFuture<'static, (usize, Result<Told, Trouble>)>>,
    /// The state of each watch, in their order.
    watched: Vec<Watched>,
}

#[derive(Clone, Default)]
struct Watched {
    is_blocked: bool,
    /// Of a shared query: the index up to which its folders were read; 0 if the token may not ask.
    index: Option<u64>,
    /// The last answer had no news.
    is_idle: bool,
}

/// What a blocking query has brought.
enum Told {
    Listing(Listing),
    /// Something below a shared beginning may have changed.
    Index(u64),
}

async fn ask(
    client: &Client,
    path: String,
    index: Option<u64>,
) -> Result<http_client::Response, Trouble> {
    let (path, longest) = match index {
        Some(index) => {
            let path = format!("{path}&index={index}&wait={}s", BLOCK.as_secs());
            (path, BLOCK_TIMEOUT)
        }
        None => (path, CALL_TIMEOUT),
    };
    client
        .send_timeout(Method::GET, &path, &HeaderMap::new(), Bytes::new(), longest)
        .await
        .map_err(|why| unreachable(client, &why))
}

fn unreachable(client: &Client, why: &http_client::RequestError) -> Trouble {
    Trouble::hinted(
        format!("Consul at {}: {why}", client.name()),
        "no agent answers there; --node names others",
    )
}

async fn list(client: &Client, beginning: &str, index: Option<u64>) -> Result<Listing, Trouble> {
    let path = utf8_percent_encode(beginning, PATH);
    let answer = ask(client, format!("/v1/kv/{path}?recurse=true"), index).await?;
    answers::listing(&answer, &client.name())
}

/// The index of all that begins so, and whether some of it was left out. The first names are all that is sent; the index
/// counts what is below them (<https://developer.hashicorp.com/consul/api-docs/kv>, "separator").
async fn names(
    client: &Client,
    beginning: &str,
    index: Option<u64>,
) -> Result<(u64, bool), Trouble> {
    let path = utf8_percent_encode(beginning, PATH);
    let answer = ask(
        client,
        format!("/v1/kv/{path}?keys=true&separator=/"),
        index,
    )
    .await?;
    answers::names(&answer, &client.name())
}

async fn may_read(client: &Client, key: &str) -> Result<bool, Trouble> {
    let body = Bytes::from(answers::right_to_read(key).to_string());
    let answer = client
        .send_timeout(
            Method::PUT,
            "/v1/txn",
            &HeaderMap::new(),
            body,
            CALL_TIMEOUT,
        )
        .await
        .map_err(|why| unreachable(client, &why))?;
    answers::may_read(&answer, &client.name())
}

/// Whether the first has keys that the second has not.
fn lacks(older: &Keys, newer: &Keys) -> bool {
    older.keys().any(|key| !newer.contains_key(key))
}

impl Folder {
    fn new(range: &KeyRange) -> Self {
        let asked = prefix::beginning(range);
        Self {
            beginning: asked.trim_start_matches('/').to_owned(),
            asked,
            fresh: None,
            index: 0,
            answer: None,
            whole: None,
        }
    }

    fn forget(&mut self) {
        self.fresh = None;
        self.answer = None;
    }

    /// The newest listing, and its index.
    async fn look(&self, client: &Client) -> Result<(u64, Answer), Trouble> {
        let listed = match self.fresh.clone() {
            Some(listing) => Ok(listing),
            None => list(client, &self.beginning, None).await,
        };
        let mut listing = match listed {
            Err(trouble) if trouble.reason == Reason::Refused => {
                return Ok((0, Answer::Refused(trouble)));
            }
            other => other?,
        };
        for _ in 0..LOOKS_MAX {
            let whole = self.whole.as_ref();
            let has_shrunk =
                listing.keys.is_empty() || whole.is_some_and(|held| lacks(held, &listing.keys));
            // Rights that end take keys away. Where none went, no question is needed.
            if (whole.is_none() || has_shrunk || listing.is_filtered)
                && let Some(why) = self.doubt(client, &listing).await?
            {
                let shown = listing.keys;
                return Ok((listing.index, Answer::Partial { shown, why }));
            }
            if !has_shrunk {
                return Ok((listing.index, Answer::Whole(listing.keys)));
            }
            // The right may be younger than the listing.
            let again = list(client, &self.beginning, None).await?;
            let agrees = !lacks(&listing.keys, &again.keys);
            listing = again;
            if agrees {
                return Ok((listing.index, Answer::Whole(listing.keys)));
            }
        }
        let message = format!(
            "Consul at {}: keys of {} go faster than they are read",
            client.name(),
            self.asked
        );
        Err(Trouble::new(message).because(Reason::Busy))
    }

    /// Why more may be there than a listing shows.
    async fn doubt(&self, client: &Client, listing: &Listing) -> Result<Option<Trouble>, Trouble> {
        let folder = format!("{}/", self.beginning.trim_end_matches('/'));
        let (reason, what) = if !may_read(client, &folder).await? {
            (Reason::Unconfirmed, "it does not let this token read")
        } else if listing.is_filtered
            // What was left out may be a neighbour that begins in the same way.
            && (self.beginning.is_empty()
                || self.beginning.ends_with('/')
                || names(client, &folder, None).await?.1)
        {
            (Reason::Hidden, "it hides from this token some keys of")
        } else {
            return Ok(None);
        };
        let trouble = Trouble::hinted(
            format!("Consul at {}: {what} /{folder}", client.name()),
            "the last known keys stay. Give a token with key_prefix read on it (--auth-token or CONSUL_HTTP_TOKEN), or take \
             what is shown for all there is with --accept-partial",
        );
        Ok(Some(trouble.because(reason)))
    }
}

impl Open {
    /// Asks what is not being asked.
    fn block(&mut self, watches: &[Watch], folders: &[Folder], spread: &mut Backoff) {
        for (at, (watch, watched)) in watches.iter().zip(&mut self.watched).enumerate() {
            let index = match watch.is_single() {
                true => Some(folders[watch.folders.start].index).filter(|index| *index > 0),
                false => watched.index,
            };
            let Some(index) = index.filter(|_| !watched.is_blocked) else {
                continue;
            };
            let (client, beginning) = (self.client.clone(), watch.beginning.clone());
            let (is_single, is_idle) = (watch.is_single(), watched.is_idle);
            let pause = spread.delay();
            watched.is_blocked = true;
            let told = async move {
                if is_idle || !is_single {
                    tokio::time::sleep(pause).await;
                }
                match (is_single, index) {
                    (true, _) => list(&client, &beginning, Some(index))
                        .await
                        .map(Told::Listing),
                    (false, 0) => {
                        tokio::time::sleep(POLL).await;
                        Ok(Told::Index(0))
                    }
                    (false, _) => {
                        let told = names(&client, &beginning, Some(index)).await;
                        told.map(|(index, _)| Told::Index(index))
                    }
                }
            };
            self.blocked.push(told.map(move |told| (at, told)).boxed());
        }
    }
}

impl ConsulReader {
    /// The server in use, or the next one.
    fn open(&mut self) -> Result<&mut Open, Trouble> {
        if self.open.is_none() {
            let servers = &self.options.servers;
            let target = servers[self.next % servers.len()].clone();
            self.next += 1;
            let headers = self.options.headers()?;
            let client = Client::new(target, &self.options.trust, headers);
            let client = client.map_err(|why| Trouble::new(format!("Consul: {why}")))?;
            // Indexes are one server's, and another may know more or less.
            for folder in &mut self.folders {
                folder.forget();
            }
            self.open = Some(Open {
                client: Arc::new(client),
                blocked: FuturesUnordered::new(),
                watched: vec![Watched::default(); self.watches.len()],
            });
        }
        self.open
            .as_mut()
            .ok_or_else(|| Trouble::new("Consul: no server is named"))
    }

    async fn all(&mut self) -> Result<Vec<Part>, Trouble> {
        let client = self.open()?.client.clone();
        // Before its folders are read, so that nothing falls between.
        for (at, watch) in self.watches.iter().enumerate() {
            let watched = self.open.as_mut().and_then(|open| open.watched.get_mut(at));
            let Some(watched) = watched.filter(|watched| watched.index.is_none()) else {
                continue;
            };
            if !watch.is_single() {
                watched.index = match names(&client, &watch.beginning, None).await {
                    Ok((index, _)) => Some(index),
                    // With `acl.enable_key_list_policy`.
                    Err(trouble) if trouble.reason == Reason::Refused => Some(0),
                    Err(trouble) => return Err(trouble),
                };
            }
        }
        let mut looks = Vec::new();
        for (at, folder) in self.folders.iter().enumerate() {
            if folder.answer.is_none() {
                looks.push(folder.look(&client).map(move |seen| (at, seen)).boxed());
            }
        }
        let looks: Vec<_> = stream::iter(looks)
            .buffer_unordered(READS_MAX)
            .collect()
            .await;
        let mut failed = None;
        for (at, seen) in looks {
            let folder = &mut self.folders[at];
            folder.fresh = None;
            match seen {
                Ok((index, answer)) => {
                    if let Answer::Whole(keys) = &answer {
                        folder.whole = Some(keys.clone());
                    }
                    folder.index = index;
                    folder.answer = Some(answer);
                }
                Err(trouble) => failed = Some(trouble),
            }
        }
        if let Some(trouble) = failed {
            return Err(trouble);
        }
        let parts = self.folders.iter().filter_map(|folder| {
            Some(Part {
                asked: folder.asked.clone(),
                answer: folder.answer.clone()?,
            })
        });
        Ok(parts.collect())
    }

    /// Waits for the first answer with news.
    async fn change(&mut self) -> Result<(), Trouble> {
        loop {
            let Some(open) = &mut self.open else {
                return Ok(());
            };
            open.block(&self.watches, &self.folders, &mut self.spread);
            let Some((at, told)) = open.blocked.next().await else {
                // There is nothing that may be waited for.
                return std::future::pending().await;
            };
            let watched = &mut open.watched[at];
            watched.is_blocked = false;
            let folders = &mut self.folders[self.watches[at].folders.clone()];
            let is_news = match told {
                Err(trouble) => {
                    // Asked again by the next reading, which shows whether the trouble is over.
                    folders.iter_mut().for_each(Folder::forget);
                    return Err(trouble);
                }
                Ok(Told::Index(index)) => {
                    let before = watched.index.replace(index);
                    let is_news = before != Some(index) || index == 0;
                    if is_news {
                        folders.iter_mut().for_each(Folder::forget);
                    }
                    is_news
                }
                Ok(Told::Listing(listing)) => folders
                    .first_mut()
                    .is_some_and(|folder| folder.take(listing)),
            };
            watched.is_idle = !is_news;
            if is_news {
                return Ok(());
            }
        }
    }

    /// Whether the next server is asked. One that answers keeps its queries, unless another may know more.
    fn leave(&mut self, trouble: &Trouble) {
        let has_others = self.options.servers.len() > 1;
        let leaves = match trouble.reason {
            Reason::Unreachable => true,
            Reason::Busy => has_others && trouble.wait.is_none(),
            Reason::Invalid => has_others,
            _ => false,
        };
        if leaves {
            self.open = None;
        }
    }
}

impl Folder {
    /// Takes what a blocking query has brought; whether it is news.
    fn take(&mut self, listing: Listing) -> bool {
        // An index that goes back is a server that has forgotten: it is asked from the start (the page on blocking queries).
        let went_back = listing.index < self.index;
        self.index = listing.index;
        let shown = match &self.answer {
            Some(Answer::Whole(keys) | Answer::Partial { shown: keys, .. }) => Some(keys),
            _ => None,
        };
        if !went_back && shown == Some(&listing.keys) {
            return false;
        }
        self.forget();
        self.fresh = Some(listing).filter(|_| !went_back);
        true
    }
}

impl Reader for ConsulReader {
    fn read(&mut self) -> BoxFuture<'_, Result<Vec<Part>, Trouble>> {
        async {
            let parts = self.all().await;
            if let Err(trouble) = &parts {
                self.leave(trouble);
            }
            parts
        }
        .boxed()
    }

    fn moved(&mut self) -> BoxFuture<'_, Result<(), Trouble>> {
        async {
            let moved = self.change().await;
            if let Err(trouble) = &moved {
                self.leave(trouble);
            }
            moved
        }
        .boxed()
    }

    fn doubt(&mut self) {
        for folder in &mut self.folders {
            if !matches!(folder.answer, Some(Answer::Whole(_))) {
                folder.forget();
            }
        }
    }

    fn accepts_partial(&self) -> bool {
        self.options.accept_partial
    }

    fn endpoint(&self) -> String {
        let client = self.open.as_ref().map(|open| open.client.name());
        client.unwrap_or_default()
    }
}
