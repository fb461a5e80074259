//! Reaches a server through a forward proxy, with `CONNECT` (RFC 9110, section 9.3.6).
//! hyper-util's `Tunnel` would hide the proxy's status, which tells a forbidden server from an unreachable one.

use std::error::Error;
use std::io;
use std::net::Ipv6Addr;

use hyper::Request;
use hyper::client::conn::http1;
use hyper::header::{HOST, PROXY_AUTHORIZATION};
use hyper_util::rt::TokioIo;
use transport::Socket;
use transport::dial::{self, Target};

/// A forward proxy that speaks plain HTTP.
#[derive(Clone, PartialEq, Eq)]
pub struct Tunnel {
    pub proxy: Target,
    /// The value of `Proxy-Authorization`.
    pub authorization: Option<String>,
}

impl Tunnel {
    /// The proxy resolves `host`. The error names the proxy, without its credentials.
    pub(crate) async fn open(&self, host: &str, port: u16) -> io::Result<Socket> {
        self.request(host, port).await.map_err(|error| {
            let cause = agent::chain(&*error);
            io::Error::other(format!("the proxy {}: {cause}", self.proxy.authority))
        })
    }

    async fn request(&self, host: &str, port: u16) -> Result<Socket, Box<dyn Error + Send + Sync>> {
        let server = match host.parse::<Ipv6Addr>() {
            Ok(_) => format!("[{host}]:{port}"),
            Err(_) => format!("{host}:{port}"),
        };
        let mut request = Request::connect(&server).header(HOST, &server);
        if let Some(login) = &self.authorization {
            request = request.header(PROXY_AUTHORIZATION, login);
        }
        let socket = TokioIo::new(dial::plain(&self.proxy.destination, None).await?);
        let mut builder = http1::Builder::new();
        let (mut sender, connection) = builder.title_case_headers(true).handshake(socket).await?;
        tokio::spawn(connection.with_upgrades());
        let response = sender.send_request(request.body(String::new())?).await?;
        let (version, status) = (response.version(), response.status());
        if !status.is_success() {
            return Err(format!("it answered \"{version:?} {status}\"").into());
        }
        // hyper has buffered nothing of the server's, because a TLS client speaks first.
        let parts = hyper::upgrade::on(response).await?.downcast();
        let socket: TokioIo<Socket> = parts.map_err(|_| "the tunnel is not a socket")?.io;
        Ok(socket.into_inner())
    }
}
