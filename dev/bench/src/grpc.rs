//! A minimal gRPC client directly on `h2`.
//!
//! It has no middleware, buffers or tasks per call, so that the generator uses less CPU than the server it measures.

mod batching;

use std::net::SocketAddr;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::header::{CONTENT_TYPE, TE};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{HeaderValue, Request, Uri};
use prost::Message;
use tokio::net::TcpStream;

use self::batching::Batching;
use crate::Result;

pub(crate) const PUT: &str = "/etcdserverpb.KV/Put";
pub(crate) const RANGE: &str = "/etcdserverpb.KV/Range";
pub(crate) const TXN: &str = "/etcdserverpb.KV/Txn";
pub(crate) const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub(crate) const LEASE_GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
pub(crate) const KEEP_ALIVE: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
pub(crate) const STATUS: &str = "/etcdserverpb.Maintenance/Status";

/// A compression flag and a length precede each message.
const PREFIX_BYTES: usize = 5;

/// Large enough that flow control never slows a run.
const WINDOW_BYTES: u32 = 1 << 28;

/// One connection, shared by its clones.
#[derive(Clone)]
pub(crate) struct Client(SendRequest<Bytes>);

impl Client {
    pub(crate) async fn connect(address: SocketAddr) -> Result<Self> {
        let socket = TcpStream::connect(address).await?;
        socket.set_nodelay(true)?;
        let (requests, connection) = h2::client::Builder::new()
            .initial_window_size(WINDOW_BYTES)
            .initial_connection_window_size(WINDOW_BYTES)
            .handshake(Batching(socket))
            .await?;
        tokio::task::spawn_local(connection);
        Ok(Self(requests))
    }

    /// Opens `connections` and spreads `clients` evenly over them.
    pub(crate) async fn pool(
        address: SocketAddr,
        connections: usize,
        clients: usize,
    ) -> Result<Vec<Self>> {
        let mut open = Vec::new();
        for _ in 0..connections {
            open.push(Self::connect(address).await?);
        }
        Ok(open.iter().cycle().take(clients).cloned().collect())
    }

    /// Makes a unary call. `R = ()` skips the fields of the response.
    pub(crate) async fn call<R: Message + Default>(
        &mut self,
        path: &'static str,
        request: &impl Message,
    ) -> Result<R> {
        let (response, mut requests) = self.start(path).await?;
        requests.send_data(frame(request), true)?;
        let mut stream = Stream::accept(response, requests).await?;
        let message = stream.receive().await?;
        // Dropping the stream before its trailers would send a reset, which is extra work for the server.
        stream.responses.trailers().await?;
        Ok(message)
    }

    /// Opens a bidirectional stream. etcd sends its headers only after the first request.
    pub(crate) async fn stream(
        &mut self,
        path: &'static str,
        first: &impl Message,
    ) -> Result<Stream> {
        let (response, mut requests) = self.start(path).await?;
        requests.send_data(frame(first), false)?;
        Stream::accept(response, requests).await
    }

    async fn start(&mut self, path: &'static str) -> Result<(ResponseFuture, SendStream<Bytes>)> {
        std::future::poll_fn(|context| self.0.poll_ready(context)).await?;
        let uri = Uri::builder()
            .scheme(Scheme::HTTP)
            .authority(Authority::from_static("localhost"))
            .path_and_query(PathAndQuery::from_static(path));
        let request = Request::post(uri.build()?)
            .header(CONTENT_TYPE, HeaderValue::from_static("application/grpc"))
            .header(TE, HeaderValue::from_static("trailers"));
        Ok(self.0.send_request(request.body(())?, false)?)
    }
}

pub(crate) struct Stream {
    requests: SendStream<Bytes>,
    responses: RecvStream,
    received: BytesMut,
}

impl Stream {
    async fn accept(response: ResponseFuture, requests: SendStream<Bytes>) -> Result<Self> {
        let response = response.await?;
        if let Some(message) = response.headers().get("grpc-message") {
            return Err(format!("the server refused the call: {message:?}").into());
        }
        Ok(Self {
            requests,
            responses: response.into_body(),
            received: BytesMut::new(),
        })
    }

    pub(crate) fn send(&mut self, request: &impl Message) -> Result<()> {
        Ok(self.requests.send_data(frame(request), false)?)
    }

    pub(crate) async fn receive<R: Message + Default>(&mut self) -> Result<R> {
        loop {
            if let Some(message) = take_message(&mut self.received) {
                return Ok(R::decode(message)?);
            }
            let Some(data) = self.responses.data().await.transpose()? else {
                let trailers = self.responses.trailers().await?;
                return Err(format!("the server ended the call: {trailers:?}").into());
            };
            self.responses.flow_control().release_capacity(data.len())?;
            self.received.extend_from_slice(&data);
        }
    }
}

fn frame(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut framed = Vec::with_capacity(PREFIX_BYTES + length);
    framed.put_u8(0);
    framed.put_u32(length as u32);
    message.encode_raw(&mut framed);
    framed.into()
}

/// Removes the first message from `received` if it is complete.
fn take_message(received: &mut BytesMut) -> Option<BytesMut> {
    let length = received.get(1..PREFIX_BYTES)?.get_u32() as usize;
    (received.len() >= PREFIX_BYTES + length).then(|| {
        received.advance(PREFIX_BYTES);
        received.split_to(length)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_reassembled_from_frames_of_any_size() {
        let sent = ["first", "", "third"].map(String::from);
        let bytes: Vec<u8> = sent.iter().flat_map(frame).collect();
        for size in 1..=bytes.len() {
            let (mut received, mut messages) = (BytesMut::new(), Vec::new());
            for piece in bytes.chunks(size) {
                received.extend_from_slice(piece);
                while let Some(message) = take_message(&mut received) {
                    messages.push(String::decode(message).unwrap());
                }
            }
            assert_eq!(messages, sent);
        }
    }
}
