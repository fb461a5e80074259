//! Opens a stream or a gRPC channel to a single member, with or without TLS.
//! `channel.rs` adds retries and failover.

mod first_read;

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use agent::root_cause;
use hyper_util::rt::TokioIo;
use tokio::sync::oneshot;
use tonic::transport::{Channel, Endpoint};
use transport::Stream;
use transport::dial::{self, Destination};
use transport::tls::rustls::ClientConfig;
use transport::tls::{CertificateFiles, Material, Settings};

use self::first_read::FirstRead;
use crate::connect::{Options, certificate_hint};
use crate::error::{Error, Kind};
use crate::local;

/// A parsed endpoint.
#[derive(Clone, Debug)]
pub struct Target {
    pub(crate) secure: bool,
    destination: Destination,
    /// Host and port in URL form.
    authority: String,
    /// tonic's settings: the request authority and the timeouts.
    endpoint: Endpoint,
}

impl Target {
    pub fn new(endpoint: &crate::endpoint::Endpoint, options: &Options) -> Result<Self, Error> {
        let (name, secure) = (endpoint.to_string(), endpoint.is_tls());
        let invalid =
            |reason: String| Error::new(Kind::Settings, format!("endpoint {name:?}: {reason}"));
        let dial::Target {
            destination,
            authority,
            ..
        } = dial::Target::parse(&name).map_err(|reason| invalid(reason.to_string()))?;
        // Our connector handles TLS, so tonic always sees plain HTTP.
        let endpoint = Endpoint::from_shared(format!("http://{authority}"))
            .map_err(|cause| invalid(cause.to_string()))?
            .connect_timeout(options.connect_timeout)
            .http2_keep_alive_interval(options.ping_interval)
            .keep_alive_timeout(options.ping_timeout);
        Ok(Self {
            secure,
            destination,
            authority,
            endpoint,
        })
    }

    pub const fn destination(&self) -> &Destination {
        &self.destination
    }

    pub fn authority(&self) -> &str {
        &self.authority
    }

    /// Opens a raw stream, for protocols other than gRPC.
    ///
    /// # Errors
    /// Invalid TLS files, an I/O error, or the dial timeout.
    pub async fn open(&self, options: &Options) -> Result<Stream, Error> {
        let config = if self.secure {
            Some(tls_config(options)?)
        } else {
            None
        };
        let opened = local::open(&self.destination, config, options.connect_timeout).await;
        opened.map_err(|cause| Error::failed(cause.to_string()))
    }

    /// Opens a gRPC channel without TLS. It chooses between the port and the socket of `muster up` at each connection.
    pub(crate) async fn plain_channel(
        self,
        timeout: Duration,
    ) -> Result<Channel, tonic::transport::Error> {
        let destination = self.destination;
        let connector = tower::service_fn(move |_| {
            let destination = destination.clone();
            async move {
                local::open(&destination, None, timeout)
                    .await
                    .map(TokioIo::new)
            }
        });
        self.endpoint.connect_with_connector(connector).await
    }

    /// Opens a gRPC channel, or returns the root cause of the failure. With TLS it waits for the server's first bytes,
    /// so that a rejected certificate fails the connection and not a write, whose outcome would be unknown.
    pub(crate) async fn connect(
        &self,
        options: &Options,
        tls: Option<Arc<ClientConfig>>,
    ) -> Result<Channel, String> {
        let destination = self.destination.clone();
        let config = tls.filter(|_| self.secure);
        let connect_timeout = options.connect_timeout;
        let (report, mut first_read) = oneshot::channel();
        let mut report = self.secure.then_some(report);
        let connector = tower::service_fn(move |_| {
            let (destination, config, report) =
                (destination.clone(), config.clone(), report.take());
            async move {
                let stream = local::open(&destination, config, connect_timeout).await?;
                Ok::<_, io::Error>(TokioIo::new(FirstRead { stream, report }))
            }
        });
        let channel = self.endpoint.connect_with_connector(connector).await;
        let channel = channel.map_err(|cause| match first_read.try_recv() {
            Ok(Err(alert)) => alert,
            _ => root_cause(&cause),
        })?;
        if !self.secure {
            return Ok(channel);
        }
        // Safe to cancel: the connection is dropped.
        match tokio::time::timeout(connect_timeout, first_read).await {
            Ok(Ok(read)) => read.map(|()| channel),
            Ok(Err(_)) => Err("connection closed after the TLS handshake".to_owned()),
            Err(_) => Err("no response after the TLS handshake".to_owned()),
        }
    }
}

/// A client on a connection that is open already. It does not connect again.
pub async fn over(stream: Stream) -> Result<etcd_client::Client, etcd_client::Error> {
    let mut stream = Some(TokioIo::new(stream));
    let connector = tower::service_fn(move |_| {
        let closed = || io::Error::from(io::ErrorKind::NotConnected);
        std::future::ready(stream.take().ok_or_else(closed))
    });
    let endpoint = Endpoint::from_static("http://localhost");
    let channel = endpoint.connect_with_connector(connector).await?;
    etcd_client::Client::from_channel(etcd_client::Channel::Tonic(channel), None).await
}

/// Reads the TLS files. Fails if one is unreadable or invalid.
pub(crate) fn tls_config(options: &Options) -> Result<Arc<ClientConfig>, Error> {
    let files = options.tls.clone().unwrap_or_default().files;
    let settings = Settings {
        client_certificate: files
            .identity
            .map(|(certificate, key)| CertificateFiles { certificate, key }),
        authorities: files.ca,
        trust_all: options.trust_all,
        outbound: true,
        ..Settings::default()
    };
    let material = Material::load(&settings).map_err(|error| {
        let message = agent::chain(&error);
        let hint = certificate_hint(&message).map_or_else(|| error.hint(), str::to_owned);
        Error::failed(message).hint(hint)
    })?;
    material
        .client
        .ok_or_else(|| Error::failed("no TLS client configuration is available"))
}

/// The address at which a host's announced service is reached. An unspecified one stands for the store's host.
pub async fn reachable(store: &[crate::endpoint::Endpoint], announced: SocketAddr) -> SocketAddr {
    if announced.ip().is_unspecified()
        && let Some(store) = store.first()
        && let Ok(mut found) = tokio::net::lookup_host(store.authority()).await
        && let Some(store) = found.find(|store| store.is_ipv4() || announced.is_ipv6())
    {
        return SocketAddr::new(store.ip(), announced.port());
    }
    announced
}
