//! A POST whose answer comes line by line: streams over JSON, and calls that wait for their turn.

use std::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use http_body_util::{BodyExt as _, Full};
use hyper::Request;
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

/// The answer, as far as it has come. Hangs up when dropped.
pub struct Lines {
    /// Status code.
    pub status: u16,
    body: Incoming,
    /// Read and not yet given out.
    rest: BytesMut,
    _connection: Connection,
}

/// Ends with its holder: an answer that is not there yet is hung up on as well.
struct Connection(JoinHandle<()>);

impl Drop for Connection {
    fn drop(&mut self) {
        self.0.abort();
    }
}

impl Lines {
    /// Asks, and waits until the answer begins. Safe to cancel: that hangs up.
    ///
    /// # Errors
    /// Names the failed step: connect, send, or an end without an answer.
    pub async fn post(
        address: SocketAddr,
        path: &str,
        token: Option<&str>,
        body: String,
    ) -> Result<Self, String> {
        let stream = TcpStream::connect(address).await;
        let stream = stream.map_err(|cause| format!("connect: {cause}"))?;
        let handshake = http1::handshake(TokioIo::new(stream)).await;
        let (mut sender, connection) = handshake.map_err(|cause| format!("connect: {cause}"))?;
        let connection = Connection(tokio::spawn(async move {
            // The reader of the response sees the error.
            let _ = connection.await;
        }));
        let mut request = Request::post(path).header("Host", address.to_string());
        if let Some(token) = token {
            request = request.header("Authorization", token);
        }
        let request = request.body(Full::<Bytes>::from(body));
        let request = request.map_err(|cause| format!("request: {cause}"))?;
        let response = sender.send_request(request).await;
        let response = response.map_err(|cause| format!("send: {cause}"))?;
        Ok(Self {
            status: response.status().as_u16(),
            body: response.into_body(),
            rest: BytesMut::new(),
            _connection: connection,
        })
    }

    /// The next line, without its end; `None` behind the last. Safe to cancel.
    ///
    /// # Errors
    /// When the answer breaks off.
    pub async fn next(&mut self) -> Result<Option<String>, String> {
        loop {
            if let Some(end) = self.rest.iter().position(|byte| *byte == b'\n') {
                let line = self.rest.split_to(end + 1);
                return Ok(Some(text(&line[..end])));
            }
            match self.body.frame().await {
                Some(Ok(frame)) => {
                    if let Ok(bytes) = frame.into_data() {
                        self.rest.extend_from_slice(&bytes);
                    }
                }
                Some(Err(cause)) => return Err(format!("read: {cause}")),
                None if self.rest.is_empty() => return Ok(None),
                None => return Ok(Some(text(&std::mem::take(&mut self.rest)))),
            }
        }
    }
}

fn text(line: &[u8]) -> String {
    String::from_utf8_lossy(line).into_owned()
}
