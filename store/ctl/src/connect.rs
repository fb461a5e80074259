//! Parses endpoints and opens a connection to a single member, with or without TLS. `channel.rs` adds retries and
//! failover.

mod first_read;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use diagnostics::root_cause;
use hyper_util::rt::TokioIo;
use store_transport::Stream;
use store_transport::dial::{self, Destination};
use store_transport::tls::rustls::ClientConfig;
use tokio::sync::oneshot;
use tonic::transport::{Channel, Endpoint};
use tonic::{Response, Status};

use self::first_read::FirstRead;
pub use crate::channel::Connection;
use crate::failure::Failure;
use crate::flags::Globals;
use crate::secure;

/// The timeout message of etcd's clients.
pub(crate) const DEADLINE_EXCEEDED: &str = "context deadline exceeded";
/// Range responses often exceed tonic's default of 4 MiB. The store's own limits bound them.
pub const RESPONSE_BYTES_MAX: usize = i32::MAX as usize;

/// Added to the command timeout, so that the connection, which knows the cause, times out first. The outer timeout
/// catches a stream that is open but silent.
const GRACE: Duration = Duration::from_millis(500);

/// Awaits a call within the command timeout.
pub async fn with_timeout<T>(
    globals: &Globals,
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Failure> {
    // Safe to cancel: nothing waits for a stream that is not open yet.
    match tokio::time::timeout(globals.command_timeout + GRACE, call).await {
        Ok(response) => Ok(response?.into_inner()),
        Err(_) => Err(Failure::error(DEADLINE_EXCEEDED)),
    }
}

/// Connects to the configured endpoints. See [`Connection::open`].
pub async fn connect(globals: &Globals) -> Result<Connection, Failure> {
    to_endpoints(&globals.endpoints, globals).await
}

/// Like [`connect`], for the given endpoints.
pub async fn to_endpoints(endpoints: &[String], globals: &Globals) -> Result<Connection, Failure> {
    Connection::open(endpoints, globals).await
}

/// Opens a raw stream to one endpoint within the dial timeout. `skip_verify` accepts any server certificate.
pub async fn stream(
    endpoint: &str,
    globals: &Globals,
    skip_verify: bool,
) -> Result<Stream, Failure> {
    let mut globals = globals.clone();
    globals.insecure_skip_tls_verify |= skip_verify;
    Target::parse(endpoint, &globals)?.open(&globals).await
}

/// A parsed endpoint.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    pub(crate) secure: bool,
    destination: Destination,
    /// Host and port in URL form.
    authority: String,
    /// tonic's settings: the request authority and the timeouts.
    endpoint: Endpoint,
}

impl Target {
    /// Parses `host:port` or an http, https, unix or unixs URL. Without a scheme the flags decide whether to use TLS.
    pub(crate) fn parse(name: &str, globals: &Globals) -> Result<Self, Failure> {
        let invalid =
            |reason: String| Failure::bad_arguments(format!("endpoint {name:?}: {reason}"));
        let dial::Target {
            secure,
            destination,
            authority,
        } = dial::Target::parse(name).map_err(|reason| invalid(reason.to_string()))?;
        let secure = secure.unwrap_or_else(|| {
            let certificates = [&globals.cacert, &globals.cert, &globals.key];
            !globals.insecure_transport || certificates.iter().any(|file| file.is_some())
        });
        // Our connector handles TLS, so tonic always sees plain HTTP.
        let endpoint = Endpoint::from_shared(format!("http://{authority}"))
            .map_err(|cause| invalid(cause.to_string()))?
            .connect_timeout(globals.dial_timeout)
            .http2_keep_alive_interval(globals.keepalive_time)
            .keep_alive_timeout(globals.keepalive_timeout);
        Ok(Self {
            secure,
            destination,
            authority: authority.to_owned(),
            endpoint,
        })
    }

    pub(crate) const fn destination(&self) -> &Destination {
        &self.destination
    }

    pub(crate) fn authority(&self) -> &str {
        &self.authority
    }

    /// Opens a raw stream, for protocols other than gRPC.
    ///
    /// # Errors
    /// Invalid TLS files, an I/O error, or the dial timeout.
    pub(crate) async fn open(&self, globals: &Globals) -> Result<Stream, Failure> {
        let config = if self.secure {
            Some(secure::config(globals)?)
        } else {
            None
        };
        let opened = dial::open_timeout(&self.destination, config, globals.dial_timeout).await;
        opened.map_err(|cause| Failure::error(cause.to_string()))
    }

    /// Opens a gRPC channel, or returns the root cause of the failure. With TLS it waits for the server's first bytes,
    /// so that a rejected certificate fails the connection and not a write, whose outcome would be unknown.
    pub(crate) async fn connect(
        &self,
        globals: &Globals,
        tls: Option<Arc<ClientConfig>>,
    ) -> Result<Channel, String> {
        let destination = self.destination.clone();
        let config = tls.filter(|_| self.secure);
        let dial_timeout = globals.dial_timeout;
        let (report, mut first_read) = oneshot::channel();
        let mut report = self.secure.then_some(report);
        let connector = tower::service_fn(move |_| {
            let (destination, config, report) =
                (destination.clone(), config.clone(), report.take());
            async move {
                let stream = dial::open_timeout(&destination, config, dial_timeout).await?;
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
        match tokio::time::timeout(dial_timeout, first_read).await {
            Ok(Ok(read)) => read.map(|()| channel),
            Ok(Err(_)) => Err("connection closed after the TLS handshake".to_owned()),
            Err(_) => Err("no response after the TLS handshake".to_owned()),
        }
    }
}
