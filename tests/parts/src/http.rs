//! The smallest HTTP client that can distinguish a failed request from an answered one: a connection for each, or one that is kept.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

/// 10 s for each of connecting, sending and each read: a local answer takes a millisecond, so this is a hang.
pub const TIMEOUT: Duration = Duration::from_secs(10);

/// An HTTP response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Response {
    /// Status code.
    pub status: u16,
    /// Header lines as sent, without the status line.
    pub headers: Vec<(String, String)>,
    /// Body, as text.
    pub body: String,
}

impl Response {
    /// The first header of that name, in any case.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find(|(key, _)| key.eq_ignore_ascii_case(name))
            .map(|(_, value)| value.as_str())
    }
}

/// Fetches `path` on a connection of its own.
///
/// # Errors
/// Names the failed step: connect, send, read, or an answer cut short.
pub fn get(address: SocketAddr, path: &str) -> Result<Response, String> {
    get_from(address, &address.to_string(), path)
}

/// The same from one of the hosts that a proxy serves.
///
/// # Errors
/// As [`get`].
pub fn get_from(proxy: SocketAddr, host: &str, path: &str) -> Result<Response, String> {
    request(
        proxy,
        &format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n"),
    )
}

/// Sends a request as given and reads until the peer closes.
///
/// # Errors
/// As [`get`].
pub fn request(address: SocketAddr, text: &str) -> Result<Response, String> {
    request_within(address, text, TIMEOUT)
}

/// Like [`request`], for a server that may take this long to respond.
///
/// # Errors
/// As [`get`].
pub fn request_within(
    address: SocketAddr,
    text: &str,
    timeout: Duration,
) -> Result<Response, String> {
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)
        .map_err(|cause| format!("connect: {cause}"))?;
    let _ = stream.set_nodelay(true);
    let _ = stream.set_read_timeout(Some(timeout));
    let _ = stream.set_write_timeout(Some(TIMEOUT));
    stream
        .write_all(text.as_bytes())
        .map_err(|cause| format!("send: {cause}"))?;
    let mut bytes = Vec::with_capacity(512);
    let read = stream.read_to_end(&mut bytes);
    let response = parse(&bytes);
    match (response, read) {
        (Some(response), _) => Ok(response),
        (None, Err(cause)) => Err(format!("read: {cause}")),
        (None, Ok(_)) => Err(format!(
            "the answer was cut short after {} bytes",
            bytes.len()
        )),
    }
}

/// Sends a request (`what` is a method and a path) to a server that may take this long to respond and always keeps connections
/// open. The length of the response marks its end.
///
/// # Errors
/// As [`get`].
pub fn ask(
    address: SocketAddr,
    what: &str,
    body: &str,
    timeout: Duration,
) -> Result<Response, String> {
    let mut stream = TcpStream::connect_timeout(&address, TIMEOUT)
        .map_err(|cause| format!("connect: {cause}"))?;
    let _ = stream.set_read_timeout(Some(timeout));
    let length = body.len();
    let head = format!("{what} HTTP/1.1\r\nHost: {address}\r\nContent-Length: {length}\r\n\r\n");
    exchange(&mut stream, &(head + body)).map_err(|(reason, _)| reason)
}

/// Sends a request and reads its answer; an error gives the cause and the number of bytes received.
fn exchange(stream: &mut TcpStream, text: &str) -> Result<Response, (String, usize)> {
    stream
        .write_all(text.as_bytes())
        .map_err(|cause| (format!("send: {cause}"), 0))?;
    let mut bytes = Vec::with_capacity(512);
    let mut piece = vec![0; 64 * 1024];
    loop {
        let read = stream
            .read(&mut piece)
            .map_err(|cause| (format!("read: {cause}"), bytes.len()))?;
        bytes.extend_from_slice(&piece[..read]);
        match parse(&bytes) {
            Some(response) => return Ok(response),
            None if read == 0 => return Err(("the answer was cut short".to_owned(), bytes.len())),
            None => {}
        }
    }
}

/// A connection that is used again and again, as browsers and proxies do.
#[derive(Debug)]
pub struct Kept {
    address: SocketAddr,
    stream: Option<TcpStream>,
}

impl Kept {
    /// One to this server, opened when it is needed.
    #[must_use]
    pub fn to(address: SocketAddr) -> Self {
        Self {
            address,
            stream: None,
        }
    }

    /// Fetches `path`. A server may close a connection whenever it is idle, so a request that went into a closed one and got
    /// no byte of an answer is sent once more over a new one (RFC 9112, 9.3.1).
    ///
    /// # Errors
    /// As [`get`].
    pub fn get(&mut self, path: &str) -> Result<Response, String> {
        let text = format!("GET {path} HTTP/1.1\r\nHost: {}\r\n\r\n", self.address);
        let used = self.stream.take();
        let answer = used.map(|mut stream| (exchange(&mut stream, &text), stream));
        let (answer, stream) = match answer {
            None | Some((Err((_, 0)), _)) => {
                let mut stream = TcpStream::connect_timeout(&self.address, TIMEOUT)
                    .map_err(|cause| format!("connect: {cause}"))?;
                let _ = stream.set_read_timeout(Some(TIMEOUT));
                (exchange(&mut stream, &text), stream)
            }
            Some(answered) => answered,
        };
        let answer = answer.map_err(|(reason, _)| reason)?;
        let closes = answer.header("connection") == Some("close");
        self.stream = (!closes).then_some(stream);
        Ok(answer)
    }
}

/// `None` when it is not a whole answer.
fn parse(bytes: &[u8]) -> Option<Response> {
    let text = String::from_utf8_lossy(bytes);
    let (head, body) = text.split_once("\r\n\r\n")?;
    let mut lines = head.split("\r\n");
    let status = lines.next()?.split(' ').nth(1)?.parse().ok()?;
    let headers: Vec<_> = lines
        .filter_map(|line| line.split_once(':'))
        .map(|(name, value)| (name.to_owned(), value.trim().to_owned()))
        .collect();
    let mut response = Response {
        status,
        headers,
        body: body.to_owned(),
    };
    if response.header("transfer-encoding") == Some("chunked") {
        response.body = unchunked(body)?;
        return Some(response);
    }
    let expected = response
        .header("content-length")
        .and_then(|length| length.parse::<usize>().ok());
    (expected.is_none_or(|length| body.len() >= length)).then_some(response)
}

/// The pieces of a body put together; `None` when the last, empty one has not come.
fn unchunked(mut text: &str) -> Option<String> {
    let mut whole = String::new();
    loop {
        let (length, rest) = text.split_once("\r\n")?;
        let length = usize::from_str_radix(length, 16).ok()?;
        if length == 0 {
            return Some(whole);
        }
        whole.push_str(rest.get(..length)?);
        text = rest.get(length..)?.strip_prefix("\r\n")?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_are_put_together() {
        assert_eq!(
            unchunked("2\r\nab\r\n1\r\nc\r\n0\r\n\r\n").as_deref(),
            Some("abc")
        );
        assert_eq!(unchunked("2\r\nab\r\n"), None);
        assert_eq!(unchunked("5\r\nab"), None);
    }

    #[test]
    fn a_truncated_response_is_not_parsed() {
        let whole = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\nX-Instance: a\r\n\r\nhi";
        let response = parse(whole.as_bytes()).expect("whole");
        assert_eq!(
            (
                response.status,
                response.header("x-instance"),
                response.body.as_str()
            ),
            (200, Some("a"), "hi")
        );
        for cut in 0..whole.len() {
            assert_eq!(
                parse(&whole.as_bytes()[..cut]),
                None,
                "cut after {cut} bytes"
            );
        }
    }
}
