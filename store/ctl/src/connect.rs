//! Turns the global flags into the options of `store-client`, and connects with them.
//! etcdctl's commands send raw requests over the connection, because they print every field of a response.

use std::time::Duration;

pub use store_client::channel::{Connection, RESPONSE_BYTES_MAX};
use store_client::connect::{Files, Options, Tls};
use store_client::dial::Target;
use store_client::endpoint::Endpoint;
pub(crate) use store_client::error::DEADLINE_EXCEEDED;
use store_client::link::Link;
use tonic::{Response, Status};
use transport::Stream;

use crate::failure::Failure;
use crate::flags::Globals;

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

/// Connects to the configured endpoints for raw requests.
pub async fn connect(globals: &Globals) -> Result<Connection, Failure> {
    to_endpoints(&globals.endpoints, globals).await
}

/// Like [`connect`], for the given endpoints.
pub async fn to_endpoints(endpoints: &[String], globals: &Globals) -> Result<Connection, Failure> {
    let mut options = options(endpoints, globals)?;
    options.token.clone_from(&globals.auth_jwt_token);
    if options.token.is_none() {
        let flags = &globals.connection;
        options.password_file.clone_from(&flags.password_file);
        options.user = match &flags.password_file {
            // Only the login reads the file, which may be a pipe.
            Some(_) => flags.user.clone().map(|name| (name, String::new())),
            None => globals.credentials()?,
        };
    }
    Ok(Connection::open(&options).await?)
}

/// Connects to the configured endpoints to follow keys and to hold leases and locks.
pub async fn link(globals: &Globals) -> Result<Link, Failure> {
    Ok(Link::new(connect(globals).await?).await?)
}

/// Opens a raw stream to one endpoint within the dial timeout. `skip_verify` accepts any server certificate.
pub async fn stream(
    endpoint: &str,
    globals: &Globals,
    skip_verify: bool,
) -> Result<Stream, Failure> {
    let (target, mut options) = target(endpoint, globals)?;
    options.trust_all |= skip_verify;
    Ok(target.open(&options).await?)
}

/// Parses one endpoint, and returns it with the options to open it.
pub fn target(endpoint: &str, globals: &Globals) -> Result<(Target, Options), Failure> {
    let options = options(&[endpoint.to_owned()], globals)?;
    Ok((Target::new(&options.endpoints[0], &options)?, options))
}

/// The options without credentials.
fn options(endpoints: &[String], globals: &Globals) -> Result<Options, Failure> {
    let files = Files {
        ca: globals.connection.cacert.clone(),
        identity: globals
            .connection
            .cert
            .clone()
            .zip(globals.connection.key.clone()),
    };
    let tls_default = !globals.insecure_transport || files != Files::default();
    let endpoints = endpoints.iter().map(|name| {
        Endpoint::parse_etcdctl(name, tls_default)
            .map_err(|reason| Failure::bad_arguments(format!("endpoint {name:?}: {reason}")))
    });
    Ok(Options {
        tls: Some(Tls {
            files,
            ..Tls::default()
        }),
        connect_timeout: globals.dial_timeout,
        ping_interval: globals.keepalive_time,
        ping_timeout: globals.keepalive_timeout,
        request_timeout: globals.command_timeout,
        trust_all: globals.insecure_skip_tls_verify,
        ..Options::new(endpoints.collect::<Result<_, _>>()?)
    })
}
