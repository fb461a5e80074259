//! Gives the proxy's counts to the commands on this host while the store is external. The embedded store answers for the
//! whole fleet instead. `store_client::traffic` has the client's side.

use std::io;
use std::time::Duration;

use agent::Failure;
use catalog::traffic::Summary;
use confd::settings::config::BackendKind;
use store_client::announce::{self, Announcer, StatusValue};
use store_client::connect;
use store_client::traffic::{CONTACTS_PREFIX, Contact};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::settings::Settings;

/// Further clients wait in the socket's queue.
const CLIENTS_MAX: usize = 16;
/// A client gives up earlier.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);
/// A query names at most the services of one Compose project.
const REQUEST_BYTES_MAX: u64 = 1 << 20;
/// After a failed `accept`, as when no file descriptor is free.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Dropping it closes the socket.
pub(crate) struct Counts {
    announcer: Announcer,
    /// The announcer ends when this is dropped.
    _value: watch::Sender<StatusValue>,
    _server: JoinSet<()>,
}

impl Counts {
    /// Returns `None` with the embedded store, and without a proxy.
    pub(crate) fn start(settings: &Settings) -> Result<Option<Self>, Failure> {
        let is_wanted = settings.store.is_none() && settings.front.is_some();
        let Some(config) = settings.confd.as_ref().filter(|_| is_wanted) else {
            return Ok(None);
        };
        let BackendKind::Store(store) = &config.backend else {
            return Ok(None);
        };
        let system = rustix::system::uname();
        let own_name = || system.nodename().to_string_lossy().into_owned();
        let host = config.node.clone().unwrap_or_else(own_name);
        let counts = Self::listen(connect::Options::clone(store), host);
        counts
            .map(Some)
            .map_err(|error| Failure::during("create the socket for `muster traffic`", &error))
    }

    fn listen(store: connect::Options, host: String) -> io::Result<Self> {
        let contact = Contact::new(&random_word()?, random_word()?);
        let listener = UnixListener::bind(contact.path())?;
        let (value, followed) = watch::channel(StatusValue {
            value: contact.to_value(),
            ..StatusValue::default()
        });
        let options = announce::Options {
            connect: store,
            key: format!("{CONTACTS_PREFIX}{host}"),
            seed: std::process::id().into(),
        };
        let mut server = JoinSet::new();
        server.spawn(serve(listener, contact, host));
        Ok(Self {
            announcer: Announcer::start_eagerly(options, followed),
            _value: value,
            _server: server,
        })
    }

    /// Also deletes the contact from the store.
    pub(crate) async fn stop(self) {
        self.announcer.stop().await;
    }
}

fn random_word() -> io::Result<String> {
    let mut bytes = [0; 16];
    io::Read::read_exact(&mut std::fs::File::open("/dev/urandom")?, &mut bytes)?;
    Ok(format!("{:032x}", u128::from_le_bytes(bytes)))
}

async fn serve(listener: UnixListener, contact: Contact, host: String) {
    let mut clients = JoinSet::new();
    loop {
        if clients.len() >= CLIENTS_MAX {
            clients.join_next().await;
        }
        match listener.accept().await {
            Ok((stream, _)) => {
                let answer = answer(stream, contact.clone(), host.clone());
                clients.spawn(timeout(CLIENT_TIMEOUT, answer));
            }
            Err(_) => sleep(ACCEPT_PAUSE).await,
        }
    }
}

async fn answer(mut stream: UnixStream, contact: Contact, host: String) -> io::Result<()> {
    let mut request = Vec::new();
    let mut limited = (&mut stream).take(REQUEST_BYTES_MAX);
    limited.read_to_end(&mut request).await?;
    let query = contact.query(&request);
    let query = query.ok_or(io::ErrorKind::PermissionDenied)?;
    let sample = proxy::traffic::sample(&query);
    let summary = Summary::new(&query, [(host, Ok(sample))].into());
    stream.write_all(&serde_json::to_vec(&summary)?).await
}

#[cfg(test)]
mod tests {
    use catalog::traffic::Query;

    use super::*;

    #[tokio::test]
    async fn only_a_client_with_the_secret_gets_the_counts() {
        let contact = Contact::new(&random_word().unwrap(), random_word().unwrap());
        let listener = UnixListener::bind(contact.path()).unwrap();
        tokio::spawn(serve(listener, contact.clone(), "h1".to_owned()));
        let summary = contact.ask(&Query::default()).await.unwrap();
        assert_eq!(summary.silent["h1"], "it has not read the routes yet");
        for secret in [String::new(), random_word().unwrap()] {
            let stranger = Contact {
                secret,
                ..contact.clone()
            };
            let refusal = stranger.ask(&Query::default()).await.unwrap_err();
            assert_eq!(refusal, "it has refused the request");
        }
    }
}
