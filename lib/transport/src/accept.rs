//! The server side of a connection: protocol detection, the TLS handshake
//! and the client's certificate.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;
use tokio_rustls::{TlsAcceptor, TlsStream};

use crate::listener::Remote;
use crate::stream::{Socket, Stream};
use crate::tls::certificate::Certificate;
use crate::tls::{AddressMismatch, TlsReloader, check_address};

/// The first byte of every TLS connection: a handshake record (RFC 8446, 5.1).
const HANDSHAKE_RECORD: u8 = 0x16;

/// Maximum wait for the remote side to close after a final response.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The protocol indicated by the first bytes of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Preamble {
    Tls,
    /// The plaintext HTTP/2 preface.
    Http2,
    Other,
    /// The connection was closed without data.
    Closed,
}

impl Preamble {
    /// Peeks at the first bytes. Safe to cancel.
    pub async fn peek(socket: &Socket) -> io::Result<Self> {
        let mut first = [0; 4];
        let bytes = socket.peek(&mut first).await?;
        Ok(match &first[..bytes] {
            [] => Self::Closed,
            [HANDSHAKE_RECORD, ..] => Self::Tls,
            b"PRI " => Self::Http2,
            _ => Self::Other,
        })
    }
}

/// Why a connection was rejected.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum Rejected {
    /// Plaintext on a TLS port. Returns the socket, so that the caller can respond in plaintext.
    #[error("the client sent plaintext to a TLS port")]
    Plain { preamble: Preamble, socket: Socket },
    #[error("TLS handshake failed")]
    Handshake(#[source] io::Error),
    /// The client's certificate does not match its address.
    #[error("client address verification failed")]
    Address(#[from] AddressMismatch),
    /// The client closed the connection without sending data.
    #[error("the client disconnected")]
    Closed,
    #[error("no server certificate is configured")]
    NoCertificate,
}

/// Performs the TLS handshake with the current certificates. Also returns the client's certificate, if one was
/// required. Safe to cancel: the socket is closed.
pub async fn secure(
    socket: Socket,
    remote: Remote,
    reloader: &TlsReloader,
) -> Result<(Stream, Option<Certificate>), Rejected> {
    let preamble = Preamble::peek(&socket).await.map_err(Rejected::Handshake)?;
    match preamble {
        Preamble::Tls => {}
        Preamble::Closed => return Err(Rejected::Closed),
        Preamble::Http2 | Preamble::Other => return Err(Rejected::Plain { preamble, socket }),
    }
    let material = reloader.material();
    let config = material.server.as_ref().ok_or(Rejected::NoCertificate)?;
    let accepted = TlsAcceptor::from(Arc::clone(config)).accept(socket);
    let session = match accepted.into_fallible().await {
        Ok(session) => session,
        Err((error, socket)) => {
            close_gracefully(socket).await;
            return Err(Rejected::Handshake(error));
        }
    };
    let presented = session.get_ref().1.peer_certificates();
    let mut certificate = None;
    if let Some(der) = presented.and_then(<[_]>::first) {
        if let (false, Some(ip)) = (reloader.settings().skip_address_check, remote.ip()) {
            check_address(der, ip).await?;
        }
        certificate = Certificate::parse(der).ok();
    }
    Ok((
        Stream::Tls(Box::new(TlsStream::Server(session))),
        certificate,
    ))
}

/// Closes a socket after a final response, draining its input for a limited time. Closing with unread input would send
/// a reset that can discard the response (RFC 1122, 4.2.2.13).
pub async fn close_gracefully(mut socket: Socket) {
    let read = async {
        socket.shutdown().await?;
        tokio::io::copy(&mut socket, &mut tokio::io::sink()).await
    };
    // Best effort: close anyway after the timeout.
    let _ = timeout(CLOSE_TIMEOUT, read).await;
}
