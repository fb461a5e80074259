//! Sends requests to any URL, with one pooled client for each server.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use http::header::USER_AGENT;
use http::{HeaderMap, HeaderValue, Request};
use http_client::{Client, Response, TlsFiles};
use transport::dial::Destination;

use crate::forward_proxy::ForwardProxy;

const TIMEOUT: Duration = Duration::from_secs(30);
/// A CA uses one or two servers. Beyond this many, the pools start over.
const SERVERS_MAX: usize = 16;
/// RFC 8555, section 6.1, requires one.
const AGENT: &str = concat!("muster/", env!("CARGO_PKG_VERSION"));

pub(crate) struct Https {
    files: TlsFiles,
    proxy: Option<ForwardProxy>,
    clients: Mutex<BTreeMap<String, Arc<Client>>>,
}

impl Https {
    /// Without `ca_file`, servers are verified with the system's CAs.
    pub(crate) fn new(ca_file: Option<PathBuf>) -> Self {
        Self {
            files: TlsFiles {
                ca_file,
                identity: None,
            },
            // The orderer reports a bad value once.
            proxy: ForwardProxy::from_environment().ok().flatten(),
            clients: Mutex::default(),
        }
    }

    /// The error is one line that names the server.
    pub(crate) async fn send(&self, request: Request<Bytes>) -> Result<Response, String> {
        let (mut head, body) = request.into_parts();
        head.headers
            .insert(USER_AGENT, HeaderValue::from_static(AGENT));
        let client = self.client(&head.uri)?;
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
        let response = client.send_timeout(head.method, path, &head.headers, body, TIMEOUT);
        response
            .await
            .map_err(|error| format!("{}: {}", client.name(), agent::chain(&error)))
    }

    pub(crate) fn client(&self, url: &http::Uri) -> Result<Arc<Client>, String> {
        let authority = url
            .authority()
            .map(|authority| authority.as_str())
            .unwrap_or_default();
        let (scheme, port) = match url.scheme_str() {
            Some("http") => ("http", 80),
            _ => ("https", 443),
        };
        let server = format!("{scheme}://{authority}");
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(client) = clients.get(&server) {
            return Ok(client.clone());
        }
        let mut target =
            http_client::target(&server, scheme, port).map_err(|error| error.to_string())?;
        // A CA compares the signed URL with the `Host` header, so the default port must not appear there.
        authority.clone_into(&mut target.authority);
        let tunnel = match (&self.proxy, &target.destination) {
            (Some(proxy), Destination::Host(host, port)) => proxy.tunnel(host, *port),
            _ => None,
        };
        let client = Arc::new(Client::new(target, &self.files, HeaderMap::new())?.through(tunnel));
        if clients.len() >= SERVERS_MAX {
            clients.clear();
        }
        clients.insert(server, client.clone());
        Ok(client)
    }
}
