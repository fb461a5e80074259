//! An HTTPS client that keeps one connection, and delays its TLS handshake until the first request. It never reconnects, and
//! ignores the server's request to close the connection.

use std::io::{self, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use end_to_end::wait;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

/// The preface and an empty SETTINGS frame (RFC 9113 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
/// Frame types, and the flags `END_STREAM` and `END_HEADERS` (RFC 9113 6).
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const WHOLE_REQUEST: u8 = 5;
/// `GET`, `https`, `/` and the name `:authority`, from the static table (RFC 7541 A).
const REQUEST_FIELDS: [u8; 4] = [0x82, 0x87, 0x84, 0x01];
const STATUS_200: u8 = 0x88;

#[derive(Clone, Copy, Debug)]
pub(super) enum Protocol {
    Http1,
    Http2,
}

pub(super) struct TlsClient {
    stream: StreamOwned<ClientConnection, TcpStream>,
    host: &'static str,
    protocol: Protocol,
    requests: u8,
}

impl TlsClient {
    /// Opens only the TCP connection. `authority` is the CA's certificate in PEM.
    pub(super) fn connect(
        address: SocketAddr,
        host: &'static str,
        protocol: Protocol,
        authority: &str,
    ) -> Self {
        let mut roots = RootCertStore::empty();
        let authority = CertificateDer::from_pem_slice(authority.as_bytes());
        roots.add(authority.unwrap()).unwrap();
        let mut config =
            ClientConfig::builder_with_provider(transport::tls::crypto_provider().into())
                .with_safe_default_protocol_versions()
                .expect("TLS versions")
                .with_root_certificates(roots)
                .with_no_client_auth();
        config.alpn_protocols = vec![match protocol {
            Protocol::Http1 => b"http/1.1".to_vec(),
            Protocol::Http2 => b"h2".to_vec(),
        }];
        let tls = ClientConnection::new(Arc::new(config), host.try_into().unwrap()).unwrap();
        let socket = TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(wait::LONG)).unwrap();
        Self {
            stream: StreamOwned::new(tls, socket),
            host,
            protocol,
            requests: 0,
        }
    }

    /// Sends a request, and returns whether it gets the status 200. The server must answer it, reset it or close the connection.
    pub(super) fn is_served(&mut self) -> bool {
        self.requests += 1;
        let result = match self.protocol {
            Protocol::Http1 => self.request_http1(),
            Protocol::Http2 => self.request_http2(),
        };
        result.unwrap_or_else(|error| {
            assert_ne!(error.kind(), io::ErrorKind::WouldBlock, "no response");
            false
        })
    }

    fn request_http1(&mut self) -> io::Result<bool> {
        let request = format!("HEAD / HTTP/1.1\r\nHost: {}\r\n\r\n", self.host);
        self.stream.write_all(request.as_bytes())?;
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.extend(self.read(1)?);
        }
        Ok(head.starts_with(b"HTTP/1.1 200"))
    }

    fn request_http2(&mut self) -> io::Result<bool> {
        let id = self.requests * 2 - 1;
        let host_length = u8::try_from(self.host.len()).unwrap();
        let fields = [&REQUEST_FIELDS[..], &[host_length], self.host.as_bytes()].concat();
        let length = u8::try_from(fields.len()).unwrap();
        let header = [0, 0, length, HEADERS, WHOLE_REQUEST, 0, 0, 0, id];
        let preface = if id == 1 { PREFACE } else { &[] };
        self.stream
            .write_all(&[preface, &header, &fields].concat())?;
        loop {
            let header = self.read(9)?;
            let payload = self.read(u16::from_be_bytes([header[1], header[2]]).into())?;
            if header[8] == id && [HEADERS, RST_STREAM].contains(&header[3]) {
                return Ok(header[3] == HEADERS && payload[0] == STATUS_200);
            }
        }
    }

    fn read(&mut self, length: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; length];
        self.stream.read_exact(&mut bytes)?;
        Ok(bytes)
    }
}
