//! Sends requests to any URL, with pooled clients for each server. A server that `HTTPS_PROXY` does not lead to, such as a
//! CA in the local network, is reached directly.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use http::header::USER_AGENT;
use http::{HeaderMap, HeaderValue, Request};
use http_client::{Client, RequestError, Response, TlsFiles};
use parking_lot::Mutex;

use crate::forward_proxy::ForwardProxy;

const TIMEOUT: Duration = Duration::from_secs(30);
/// A CA uses one or two servers. Beyond this many, the pools start over.
const SERVERS_MAX: usize = 16;
/// RFC 8555, section 6.1, requires one.
const AGENT: &str = concat!("muster/", env!("CARGO_PKG_VERSION"));

pub(crate) struct Https {
    files: TlsFiles,
    proxy: Option<ForwardProxy>,
    clients: Mutex<BTreeMap<String, Arc<Server>>>,
}

/// The ways to one server.
pub(crate) struct Server {
    direct: Client,
    proxied: Option<Client>,
    /// Whether only the direct way worked the last time. It is then tried first.
    prefers_direct: AtomicBool,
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
        let server = self.client(&head.uri)?;
        let path = head.uri.path_and_query().map_or("/", |path| path.as_str());
        let mut ways = Vec::from_iter(server.proxied.iter().map(|client| (false, client)));
        ways.push((true, &server.direct));
        if server.prefers_direct.load(Ordering::Relaxed) {
            ways.reverse();
        }
        let mut reasons = Vec::new();
        for (is_direct, client) in ways {
            let (method, body) = (head.method.clone(), body.clone());
            let response = client.send_timeout(method, path, &head.headers, body, TIMEOUT);
            let error = match response.await {
                Ok(response) => {
                    server.prefers_direct.store(is_direct, Ordering::Relaxed);
                    return Ok(response);
                }
                Err(error) => error,
            };
            let way = match is_direct && server.proxied.is_some() {
                true => "without the proxy: ",
                false => "",
            };
            reasons.push(format!("{way}{}", agent::chain(&error)));
            // After any other error, the server may have acted on the request.
            if !matches!(error, RequestError::Connect(_)) && !head.method.is_safe() {
                break;
            }
        }
        Err(format!("{}: {}", server.direct.name(), reasons.join("; ")))
    }

    pub(crate) fn client(&self, url: &http::Uri) -> Result<Arc<Server>, String> {
        let authority = url
            .authority()
            .map(|authority| authority.as_str())
            .unwrap_or_default();
        let (scheme, port) = match url.scheme_str() {
            Some("http") => ("http", 80),
            _ => ("https", 443),
        };
        let server = format!("{scheme}://{authority}");
        let mut clients = self.clients.lock();
        if let Some(client) = clients.get(&server) {
            return Ok(client.clone());
        }
        let mut target =
            http_client::target(&server, scheme, port).map_err(|error| error.to_string())?;
        // A CA compares the signed URL with the `Host` header, so the default port must not appear there.
        authority.clone_into(&mut target.authority);
        let tunnel = self.proxy.as_ref().and_then(|proxy| proxy.tunnel(url));
        let new = || Client::new(target.clone(), &self.files, HeaderMap::new());
        let client = Arc::new(Server {
            direct: new()?,
            proxied: match tunnel {
                Some(_) => Some(new()?.through(tunnel)),
                None => None,
            },
            prefers_direct: AtomicBool::new(false),
        });
        if clients.len() >= SERVERS_MAX {
            clients.clear();
        }
        clients.insert(server, client.clone());
        Ok(client)
    }
}
