//! Asks for the requests that the proxies have counted. [`catalog::traffic`] describes the key and its value, which a member
//! of `muster up` computes. Any other store only lists a [`Contact`] for each proxy, and a client can ask that of its own host.

use std::collections::BTreeMap;
use std::time::Duration;

use catalog::traffic::{PREFIX, Query, Summary};
use etcd_client::{GetOptions, GetResponse, KvClient};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::time::timeout;

use crate::failure::describe;

/// Followed by a host's name; the value is a [`Contact`]. The right to read [`PREFIX`] covers it.
pub const CONTACTS_PREFIX: &str = "/muster/traffic/hosts/";

/// The member waits 1.5 s for a silent front end.
const TIMEOUT: Duration = Duration::from_secs(10);
const CONTACT_TIMEOUT: Duration = Duration::from_millis(1500);
/// Far above the summary of 10,000 routes.
const ANSWER_BYTES_MAX: u64 = 64 << 20;

/// How a `muster up` with an external store is asked on its own host. The client sends the secret and the key of its query,
/// closes its side, and reads a [`Summary`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Contact {
    /// The name of an abstract Unix socket. Unlike a file in the data folder, every user can reach it.
    pub socket: String,
    /// Shows that the client may read this contact in the store.
    pub secret: String,
}

impl Contact {
    #[must_use]
    pub fn to_value(&self) -> String {
        format!("{} {}", self.socket, self.secret)
    }

    /// Ignores further words, which a later version may add.
    fn from_value(value: &[u8]) -> Option<Self> {
        let mut words = str::from_utf8(value).ok()?.split(' ').map(str::to_owned);
        Some(Self {
            socket: words
                .next()
                .filter(|name| name.starts_with("muster-traffic-"))?,
            secret: words.next()?,
        })
    }

    /// Makes a contact from two random words.
    #[must_use]
    pub fn new(id: &str, secret: String) -> Self {
        Self {
            socket: format!("muster-traffic-{id}"),
            secret,
        }
    }

    /// The socket's address in the form that tokio takes.
    #[must_use]
    pub fn path(&self) -> String {
        format!("\0{}", self.socket)
    }

    /// The query in a client's request; `None` without the secret.
    #[must_use]
    pub fn query(&self, request: &[u8]) -> Option<Query> {
        Query::from_key(request.strip_prefix(self.secret.as_bytes())?)
    }

    /// An error is the reason why the host's requests are missing.
    pub async fn ask(&self, query: &Query) -> Result<Summary, String> {
        let exchange = async {
            let mut stream = UnixStream::connect(self.path()).await.map_err(|_| {
                "with an external store, only the commands on that host get its counts".to_owned()
            })?;
            let mut answer = Vec::new();
            let talk = async {
                let request = format!("{}{}", self.secret, query.key());
                stream.write_all(request.as_bytes()).await?;
                stream.shutdown().await?;
                stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await
            };
            talk.await.map_err(|error| error.to_string())?;
            Summary::from_json(&answer).ok_or_else(|| "it has refused the request".to_owned())
        };
        let answered = timeout(CONTACT_TIMEOUT, exchange).await;
        answered.unwrap_or_else(|_| Err(format!("it did not answer within {CONTACT_TIMEOUT:?}")))
    }
}

/// Needs no majority. An error is one line, and means that the figures are unknown.
pub async fn read(kv: &KvClient, query: &Query) -> Result<Summary, String> {
    let computed = get(kv, query.key(), GetOptions::new()).await?;
    let computed = computed.kvs().first();
    if let Some(summary) = computed.and_then(|pair| Summary::from_json(pair.value())) {
        return Ok(summary);
    }
    let listed = get(
        kv,
        CONTACTS_PREFIX.to_owned(),
        GetOptions::new().with_prefix(),
    )
    .await?;
    let contacts = listed.kvs().iter().filter_map(|pair| {
        let host = pair.key_str().ok()?.strip_prefix(CONTACTS_PREFIX)?;
        Some((host.to_owned(), Contact::from_value(pair.value())?))
    });
    ask_own_host(contacts.collect(), query).await
}

async fn get(kv: &KvClient, key: String, options: GetOptions) -> Result<GetResponse, String> {
    let mut kv = kv.clone().max_decoding_message_size(usize::MAX);
    let found = timeout(TIMEOUT, kv.get(key, Some(options.with_serializable()))).await;
    found
        .map_err(|_| format!("read {PREFIX}: the store does not answer"))?
        .map_err(|error| format!("read {PREFIX}: {}", describe(&error)))
}

/// Names do not show which host this is, but only its socket exists here. The other hosts are listed as silent.
async fn ask_own_host(
    contacts: BTreeMap<String, Contact>,
    query: &Query,
) -> Result<Summary, String> {
    if contacts.is_empty() {
        return Err(format!(
            "this store cannot ask the proxies, and none has announced itself: `muster up --proxy` does that if its user may write below {PREFIX}"
        ));
    }
    let (mut own, mut silent) = (None, BTreeMap::new());
    for (host, contact) in contacts {
        match contact.ask(query).await {
            Ok(summary) if own.is_none() => own = Some(summary),
            Ok(_) => drop(silent.insert(host, "it is a second proxy on this host".to_owned())),
            Err(reason) => drop(silent.insert(host, reason)),
        }
    }
    let mut summary = own.unwrap_or_else(|| Summary::new(query, BTreeMap::new()));
    summary.silent.append(&mut silent);
    Ok(summary)
}
