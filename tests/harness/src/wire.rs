//! A gRPC client directly on HTTP/2. It never reconnects or retries, and reads a response only when it is asked to.

use std::net::SocketAddr;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use hyper::{HeaderMap, Request};
use prost::Message;
use store_proto::etcdserverpb as pb;
use tokio::net::TcpStream;

pub const PUT: &str = "/etcdserverpb.KV/Put";
pub const RANGE: &str = "/etcdserverpb.KV/Range";
pub const TXN: &str = "/etcdserverpb.KV/Txn";
pub const WATCH: &str = "/etcdserverpb.Watch/Watch";
pub const GRANT: &str = "/etcdserverpb.Lease/LeaseGrant";
pub const RENEW: &str = "/etcdserverpb.Lease/LeaseKeepAlive";
pub const SNAPSHOT: &str = "/etcdserverpb.Maintenance/Snapshot";

const PREFIX_BYTES: usize = 5;

/// So large that an unread call never holds up the others.
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;

/// The error is the server's message, or that of the HTTP/2 library.
pub type Result<T> = std::result::Result<T, String>;

fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

/// One connection, shared by its clones. Each call has the protocol's default window of 64 KiB.
#[derive(Clone, Debug)]
pub struct Connection(SendRequest<Bytes>);

impl Connection {
    pub async fn open(address: SocketAddr) -> Result<Self> {
        let socket = TcpStream::connect(address).await.map_err(text)?;
        socket.set_nodelay(true).map_err(text)?;
        let handshake = h2::client::Builder::new()
            .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
            .max_local_error_reset_streams(None)
            .handshake(socket);
        let (requests, connection) = handshake.await.map_err(text)?;
        tokio::spawn(connection);
        Ok(Self(requests))
    }

    /// Sends any request. With `last`, the body ends after `bytes`.
    pub async fn request(&self, request: Request<()>, bytes: Bytes, last: bool) -> Result<Call> {
        let mut sender = self.0.clone().ready().await.map_err(text)?;
        let (head, mut requests) = sender.send_request(request, false).map_err(text)?;
        requests.send_data(bytes, last).map_err(text)?;
        Ok(Call {
            requests,
            head,
            responses: None,
            received: BytesMut::new(),
        })
    }

    /// Starts a call that has one request.
    pub async fn start(&self, path: &str, request: &impl Message) -> Result<Call> {
        self.request(grpc(path), framed(request), true).await
    }

    /// Starts a call to which more requests can be sent.
    pub async fn stream(&self, path: &str, first: &impl Message) -> Result<Call> {
        self.request(grpc(path), framed(first), false).await
    }

    /// Makes a unary call. `R = ()` skips the fields of the response.
    pub async fn call<R: Message + Default>(
        &self,
        path: &str,
        request: &impl Message,
    ) -> Result<R> {
        self.start(path, request).await?.only().await
    }

    /// Opens a watch on one key and waits until it is created.
    pub async fn watch(&self, key: &str) -> Result<Call> {
        let mut call = self.stream(WATCH, &watch(key, 0)).await?;
        call.receive::<()>().await?;
        Ok(call)
    }
}

/// One call. Dropping it cancels the call.
#[derive(Debug)]
pub struct Call {
    requests: SendStream<Bytes>,
    head: ResponseFuture,
    responses: Option<RecvStream>,
    received: BytesMut,
}

impl Call {
    pub fn send(&mut self, request: &impl Message) -> Result<()> {
        let sent = self.requests.send_data(framed(request), false);
        sent.map_err(text)
    }

    /// Waits for the head of the response, without reading its body.
    pub async fn accepted(&mut self) -> Result<&mut RecvStream> {
        let responses = match self.responses.take() {
            Some(responses) => responses,
            None => {
                let response = (&mut self.head).await.map_err(text)?;
                if !response.status().is_success() {
                    return Err(text(response.status()));
                }
                check_status(response.headers())?;
                response.into_body()
            }
        };
        Ok(self.responses.insert(responses))
    }

    /// Reads the next data frame. `None` at the successful end of the call.
    pub async fn data(&mut self) -> Result<Option<Bytes>> {
        let responses = self.accepted().await?;
        let Some(data) = responses.data().await.transpose().map_err(text)? else {
            let trailers = responses.trailers().await.map_err(text)?;
            return check_status(&trailers.unwrap_or_default()).map(|()| None);
        };
        let released = responses.flow_control().release_capacity(data.len());
        released.map_err(text)?;
        Ok(Some(data))
    }

    pub async fn receive<R: Message + Default>(&mut self) -> Result<R> {
        loop {
            if let Some(mut length) = self.received.get(1..PREFIX_BYTES) {
                let end = PREFIX_BYTES + length.get_u32() as usize;
                if self.received.len() >= end {
                    let message = self.received.split_to(end).freeze();
                    return R::decode(message.slice(PREFIX_BYTES..)).map_err(text);
                }
            }
            let data = self.data().await?.ok_or("the call has ended")?;
            self.received.put(data);
        }
    }

    /// Reads the one response of a unary call.
    pub async fn only<R: Message + Default>(mut self) -> Result<R> {
        let response = self.receive().await?;
        self.finish().await?;
        Ok(response)
    }

    /// Reads to the end and returns the number of bytes.
    pub async fn finish(mut self) -> Result<usize> {
        let mut bytes = 0;
        while let Some(data) = self.data().await? {
            bytes += data.len();
        }
        Ok(bytes)
    }
}

fn check_status(headers: &HeaderMap) -> Result<()> {
    if headers.get("grpc-status").is_none_or(|code| code == "0") {
        return Ok(());
    }
    let message = headers.get("grpc-message");
    let message = message.map_or(&[][..], |message| message.as_bytes());
    Err(text(
        percent_encoding::percent_decode(message).decode_utf8_lossy(),
    ))
}

/// The head of a gRPC call.
#[must_use]
pub fn grpc(path: &str) -> Request<()> {
    Request::post(format!("http://localhost{path}"))
        .header("content-type", "application/grpc")
        .header("te", "trailers")
        .body(())
        .expect("a valid request")
}

/// A message with its prefix.
#[must_use]
pub fn framed(message: &impl Message) -> Bytes {
    let mut framed = vec![0];
    framed.put_u32(u32::try_from(message.encoded_len()).expect("less than 4 GiB"));
    message.encode_raw(&mut framed);
    framed.into()
}

#[must_use]
pub fn put(key: &str, value_bytes: usize) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        value: vec![b'v'; value_bytes].into(),
        ..Default::default()
    }
}

#[must_use]
pub fn get(key: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.to_owned().into(),
        ..Default::default()
    }
}

#[must_use]
pub fn txn(ops: impl IntoIterator<Item = pb::request_op::Request>) -> pb::TxnRequest {
    let op = |op| pb::RequestOp { request: Some(op) };
    pb::TxnRequest {
        success: ops.into_iter().map(op).collect(),
        ..Default::default()
    }
}

#[must_use]
pub fn watch(key: &str, start_revision: i64) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest {
        key: key.to_owned().into(),
        start_revision,
        ..Default::default()
    };
    pb::WatchRequest {
        request_union: Some(pb::watch_request::RequestUnion::CreateRequest(create)),
    }
}
