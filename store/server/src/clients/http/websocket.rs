//! Gateway streams over WebSocket, as in etcd, for browsers, which cannot send while they read an HTTP response. Each
//! incoming message is one request object, and each response line is one outgoing message.
//!
//! Requests are forwarded to the gateway over an in-process HTTP/2 connection.

mod reader;

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures::channel::mpsc;
use futures::{Sink, SinkExt as _, StreamExt as _};
use http::header::{
    AUTHORIZATION, CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Version};
use http_body_util::{BodyExt as _, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::client::conn::http2 as client;
use hyper::server::conn::http2 as server;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use sha1::{Digest as _, Sha1};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::protocol::frame::Frame as Piece;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{Data, OpCode};
use tokio_tungstenite::tungstenite::protocol::{Role, WebSocketConfig};
use tokio_tungstenite::tungstenite::{self, Message};

use self::reader::MessageReader;
use super::{gateway, text};
use crate::clients::api::Api;
use crate::clients::body::Body;
use crate::clients::caller::Caller;
use crate::clients::connection::ConnectionPermit;
use crate::clients::grpc::method::Kind;
use crate::clients::outgoing::Outgoing;
use crate::clients::upload::Upload;

/// The GUID for `Sec-WebSocket-Accept` (RFC 6455, 1.3).
const ACCEPT_GUID: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
/// The subprotocol that precedes a token. Browsers can set no other header on a WebSocket.
const BEARER: &str = "Bearer";
/// Size of each buffer and window between the socket and the gateway. They are outside the budget.
const INNER_BYTES: u16 = u16::MAX;
/// The header and mask of a client's control frame (RFC 6455, 5.2).
const CONTROL_HEAD_BYTES: usize = 6;

/// Whether the request asks for a WebSocket upgrade.
pub(crate) fn is_upgrade<B>(request: &Request<B>) -> bool {
    let upgrade = || request.headers().get(UPGRADE);
    request.version() == Version::HTTP_11
        && upgrade().is_some_and(|to| to.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Accepts the upgrade and relays messages to and from `/v3/<rpc>` until either side closes.
pub(super) fn serve(api: Arc<Api>, rpc: &str, mut request: Request<Upload>) -> Response<Body> {
    let headers = request.headers();
    let version = headers.get(SEC_WEBSOCKET_VERSION);
    let key = headers.get(SEC_WEBSOCKET_KEY);
    let (Some(key), Some(b"13")) = (key, version.map(HeaderValue::as_bytes)) else {
        let mut refused = text(
            StatusCode::BAD_REQUEST,
            "Bad Request: not a WebSocket of version 13\n",
        );
        let supported = HeaderValue::from_static("13");
        refused
            .headers_mut()
            .insert(SEC_WEBSOCKET_VERSION, supported);
        return refused;
    };
    let accept_key = Sha1::new().chain_update(key).chain_update(ACCEPT_GUID);
    let accept_key = BASE64_STANDARD.encode(accept_key.finalize());
    let mut response = Response::new(Body::Empty);
    *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
    let reply = response.headers_mut();
    reply.insert(UPGRADE, HeaderValue::from_static("websocket"));
    reply.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
    if let Ok(accept_key) = accept_key.try_into() {
        reply.insert(SEC_WEBSOCKET_ACCEPT, accept_key);
    }
    let protocols = headers.get(SEC_WEBSOCKET_PROTOCOL);
    if protocols.is_some_and(|all| all.as_bytes().starts_with(BEARER.as_bytes())) {
        reply.insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(BEARER));
    }
    let mut inner = Request::post(format!("http://localhost/v3/{rpc}"));
    if let (Some(token), Some(headers)) = (token(headers), inner.headers_mut()) {
        headers.insert(AUTHORIZATION, token);
    }
    let caller = Caller::from_request(request.extensions()).cloned();
    let permit = request.extensions().get::<ConnectionPermit>().cloned();
    let (closing, upgraded) = (api.closing.clone(), hyper::upgrade::on(&mut request));
    // Other methods wait for the end of the request body, which a browser cannot signal.
    let streaming = gateway::method(rpc).is_some_and(|method| method.kind() == Kind::BidiStream);
    let (tasks, rpc) = (api.upgraded.clone(), rpc.to_owned());
    tasks.spawn(async move {
        // Safe to cancel: a connection that has not been upgraded is dropped.
        let Some(Ok(upgraded)) = closing.run_until_cancelled(upgraded).await else {
            return;
        };
        // Same limit as JSON over HTTP, allowing for base64 and field names.
        let text_bytes_max = api.limits.receive_bytes_max.saturating_mul(2);
        let config = WebSocketConfig::default()
            .read_buffer_size(INNER_BYTES.into())
            .max_message_size(Some(text_bytes_max))
            .max_frame_size(Some(text_bytes_max));
        let account = Arc::clone(&api.account);
        let socket = MessageReader::new(TokioIo::new(upgraded), account, text_bytes_max);
        let partial = Arc::clone(&socket.partial);
        let socket = WebSocketStream::from_raw_socket(socket, Role::Server, Some(config)).await;
        let _permit = permit;
        if let Err(error) = relay((socket, &partial), (api, rpc, caller), (inner, streaming)).await
        {
            // Client disconnects and protocol errors are routine.
            tracing::debug!(%error, "a WebSocket ended");
        }
    });
    response
}

/// Extracts the token from `Authorization`, or from `Sec-WebSocket-Protocol: Bearer, <token>`.
fn token(headers: &HeaderMap) -> Option<HeaderValue> {
    let from_protocols = || {
        let protocols = headers.get(SEC_WEBSOCKET_PROTOCOL)?.to_str().ok()?;
        let (scheme, token) = protocols.split_once(',')?;
        let token = token.trim();
        (scheme.trim() == BEARER).then(|| token.parse().ok())?
    };
    headers.get(AUTHORIZATION).cloned().or_else(from_protocols)
}

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Relays in both directions until either side closes.
async fn relay<S: AsyncRead + AsyncWrite + Unpin>(
    (socket, partial): (WebSocketStream<S>, &AtomicUsize),
    (api, rpc, caller): (Arc<Api>, String, Option<Arc<Caller>>),
    (request, streaming): (http::request::Builder, bool),
) -> Result<(), BoxError> {
    let (client_io, server_io) = tokio::io::duplex(INNER_BYTES.into());
    let serve = service_fn(move |mut request: Request<Incoming>| {
        if let Some(caller) = &caller {
            request.extensions_mut().insert(Arc::clone(caller));
        }
        let (api, rpc) = (Arc::clone(&api), rpc.clone());
        async move {
            let account = Arc::clone(&api.account);
            let response = gateway::serve(api, &rpc, Upload::wrap(request)).await;
            Ok::<_, Infallible>(response.map(|body| Outgoing::new(body, account)))
        }
    });
    let served = server::Builder::new(TokioExecutor::new())
        .initial_stream_window_size(u32::from(INNER_BYTES))
        .max_send_buf_size(INNER_BYTES.into())
        .serve_connection(TokioIo::new(server_io), serve);
    let handshake = client::Builder::new(TokioExecutor::new())
        .initial_stream_window_size(u32::from(INNER_BYTES))
        .max_send_buf_size(INNER_BYTES.into())
        .handshake(TokioIo::new(client_io));
    let (mut sender, connection) = handshake.await?;
    // Reading pauses while the gateway has not taken the previous message.
    let (texts, body) = mpsc::channel(0);
    let mut texts = Some(texts);
    let request = request.body(StreamBody::new(body))?;
    let (mut out, mut incoming) = socket.split();
    let inbound = async {
        while let Some(message) = incoming.next().await {
            let text: Bytes = match message? {
                Message::Text(text) => text.into(),
                Message::Binary(bytes) => bytes,
                Message::Close(_) => break,
                // Pings are answered by the library.
                control => {
                    let bytes = partial.load(Relaxed);
                    partial.store(
                        bytes.saturating_sub(control.len() + CONTROL_HEAD_BYTES),
                        Relaxed,
                    );
                    continue;
                }
            };
            partial.store(0, Relaxed);
            let mut object = BytesMut::with_capacity(text.len() + 1);
            object.put_slice(&text);
            object.put_u8(b'\n');
            let object = Ok::<_, Infallible>(Frame::data(object.freeze()));
            let sent = match &mut texts {
                Some(texts) => texts.send(object).await.is_ok(),
                None => continue,
            };
            if !streaming || !sent {
                texts = None;
            }
        }
        Ok(())
    };
    let outbound = async {
        let mut body = sender.send_request(request).await?.into_body();
        let mut started = false;
        while let Some(frame) = body.frame().await {
            if let Ok(bytes) = frame?.into_data() {
                lines(&mut out, bytes, &mut started).await?;
            }
        }
        if started {
            out.send(fragment(Bytes::new(), true, true)).await?;
        }
        out.close().await?;
        Ok(())
    };
    // All are safe to cancel: the session is over when any of them ends.
    tokio::select! {
        ended = inbound => ended,
        ended = outbound => ended,
        ended = served => Ok(ended?),
        ended = connection => Ok(ended?),
    }
}

/// Sends each line as a text message, fragmented as it arrives, so that a long line is never buffered whole. `started` is
/// true while a message is unfinished.
async fn lines(
    out: &mut (impl Sink<Message, Error = tungstenite::Error> + Unpin),
    mut bytes: Bytes,
    started: &mut bool,
) -> Result<(), tungstenite::Error> {
    while !bytes.is_empty() {
        let end = bytes.iter().position(|byte| *byte == b'\n');
        let line = bytes.split_to(end.unwrap_or(bytes.len()));
        if end.is_some() {
            bytes.advance(1);
        }
        if line.is_empty() && !*started {
            continue;
        }
        out.send(fragment(line, *started, end.is_some())).await?;
        *started = end.is_none();
    }
    Ok(())
}

fn fragment(bytes: Bytes, is_continuation: bool, last: bool) -> Message {
    let kind = if is_continuation {
        Data::Continue
    } else {
        Data::Text
    };
    Message::Frame(Piece::message(bytes, OpCode::Data(kind), last))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_come_in_either_header() {
        for (name, value, wanted) in [
            (AUTHORIZATION, "t.1", Some("t.1")),
            (SEC_WEBSOCKET_PROTOCOL, "Bearer, t.1", Some("t.1")),
            (SEC_WEBSOCKET_PROTOCOL, "Bearer,t.1", Some("t.1")),
            (SEC_WEBSOCKET_PROTOCOL, "Bearer", None),
            (SEC_WEBSOCKET_PROTOCOL, "json, t.1", None),
        ] {
            let headers = HeaderMap::from_iter([(name, HeaderValue::from_static(value))]);
            let token = token(&headers);
            assert_eq!(
                token.as_ref().map(HeaderValue::as_bytes),
                wanted.map(str::as_bytes)
            );
        }
    }

    #[tokio::test]
    async fn lines_are_texts_however_they_are_cut() {
        let wanted = ["{\"a\":1}", "{\"b\":2}"];
        let text = format!("{}\n\n{}\n", wanted[0], wanted[1]);
        for length in 1..=text.len() {
            let (mut sent, mut begun) = (Vec::new(), false);
            let mut out = sent_to(&mut sent);
            for cut in text.as_bytes().chunks(length) {
                lines(&mut out, Bytes::copy_from_slice(cut), &mut begun)
                    .await
                    .unwrap();
            }
            drop(out);
            assert!(!begun);
            let mut texts = Vec::new();
            for piece in &sent {
                let Message::Frame(piece) = piece else {
                    panic!("{piece:?}");
                };
                match piece.header().opcode {
                    OpCode::Data(Data::Text) => texts.push(Vec::new()),
                    other => assert_eq!(other, OpCode::Data(Data::Continue)),
                }
                texts.last_mut().unwrap().extend_from_slice(piece.payload());
            }
            assert_eq!(
                texts,
                wanted.map(|text| text.as_bytes().to_vec()),
                "by {length}"
            );
        }
    }

    fn sent_to(sent: &mut Vec<Message>) -> impl Sink<Message, Error = tungstenite::Error> + Unpin {
        sent.sink_map_err(|never| match never {})
    }
}
