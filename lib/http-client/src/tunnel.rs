//! Reaches a server through a forward proxy, with `CONNECT` (RFC 9110, section 9.3.6).

use std::io;
use std::net::Ipv6Addr;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use transport::Socket;
use transport::dial::{self, Target};

/// Proxies answer with a few short headers.
const HEAD_BYTES_MAX: usize = 16 << 10;

/// A forward proxy that speaks plain HTTP.
#[derive(Clone, PartialEq, Eq)]
pub struct Tunnel {
    pub proxy: Target,
    /// The value of `Proxy-Authorization`. It must have no line break.
    pub authorization: Option<String>,
}

impl Tunnel {
    /// The proxy resolves `host`. The error names the proxy, without its credentials.
    pub(crate) async fn open(&self, host: &str, port: u16) -> io::Result<Socket> {
        self.request(host, port).await.map_err(|error| {
            let text = format!("the proxy {}: {error}", self.proxy.authority);
            io::Error::new(error.kind(), text)
        })
    }

    async fn request(&self, host: &str, port: u16) -> io::Result<Socket> {
        let server = match host.parse::<Ipv6Addr>() {
            Ok(_) => format!("[{host}]:{port}"),
            Err(_) => format!("{host}:{port}"),
        };
        let login = self.authorization.as_ref();
        let login = login.map_or_else(String::new, |value| {
            format!("Proxy-Authorization: {value}\r\n")
        });
        let request = format!("CONNECT {server} HTTP/1.1\r\nHost: {server}\r\n{login}\r\n");
        let mut socket = dial::plain(&self.proxy.destination, None).await?;
        socket.write_all(request.as_bytes()).await?;
        let mut head = Vec::new();
        // Single bytes, because all that follows the head belongs to the server.
        while !head.ends_with(b"\r\n\r\n") {
            if head.len() >= HEAD_BYTES_MAX {
                return Err(io::Error::other("its response has no end"));
            }
            head.push(socket.read_u8().await?);
        }
        let head = String::from_utf8_lossy(&head);
        let line = head.lines().next().unwrap_or_default();
        match line
            .split(' ')
            .nth(1)
            .and_then(|status| status.parse::<u16>().ok())
        {
            Some(200..=299) => Ok(socket),
            _ => Err(io::Error::other(format!("it answered {line:?}"))),
        }
    }
}
