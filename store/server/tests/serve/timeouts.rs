//! Clients that stall in the middle of a request. They are disconnected after a timeout and block no other client.

use std::time::Duration;

use end_to_end::authority::{Authority, Holder};
use prost::Message as _;
use store_proto::etcdserverpb as pb;
use store_proto::etcdserverpb::watch_request::RequestUnion;
use store_server::config::address::Address;
use store_server::config::security::Tls;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use transport::tls::{CertificateFiles, Settings};

use super::running::{bytes, start_with};

/// The request timeout of the servers in these tests.
const TIMEOUT: Duration = Duration::from_millis(500);

/// Many times that: only a server without a timeout takes so long.
const LONG: Duration = Duration::from_secs(20);

/// Of each kind, at once.
const CLIENTS_PER_KIND: usize = 50;

/// A gRPC call of which the head has come, and of its messages so much.
fn call(path: &str, messages: &[u8]) -> Vec<u8> {
    let path_bytes = u8::try_from(path.len()).unwrap();
    let block = [
        &b"\x83\x86\x44"[..],
        &[path_bytes],
        path.as_bytes(),
        b"\x41\x01x\x5f\x10application/grpc",
    ]
    .concat();
    [
        &b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0"[..],
        &frame(1, 4, &block),
        &frame(0, 0, messages),
    ]
    .concat()
}

/// A frame of the first stream of a connection.
fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    let bytes = u8::try_from(payload.len()).unwrap();
    [&[0, 0, bytes, kind, flags, 0, 0, 0, 1], payload].concat()
}

/// Five bytes of prefix that announce 256, and three of those.
const HALF: &[u8] = b"\0\0\0\x01\0\x0a\x01a";

/// DEADLINE_EXCEEDED, a digit in the code of HTTP/2's headers.
const STATUS_4: &[u8] = b"\x88\x9a\xca\xc8\xb2\x12\x34\xda\x8f\x81\x6b";

/// Sends only these bytes. Returns the response, up to the server's close or until `enough` of it has arrived.
async fn exchange(address: std::net::SocketAddr, request: &[u8], enough: Option<&[u8]>) -> Vec<u8> {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request).await.unwrap();
    let mut received = Vec::new();
    let closed = async {
        loop {
            if let Some(enough) = enough
                && received.windows(enough.len()).any(|part| part == enough)
            {
                return;
            }
            match stream.read_buf(&mut received).await {
                Ok(0) | Err(_) => return,
                Ok(_) => {}
            }
        }
    };
    let ended = tokio::time::timeout(LONG, closed).await;
    assert!(
        ended.is_ok(),
        "{:?} is waited for",
        String::from_utf8_lossy(request)
    );
    received
}

/// A call ends with a status that gives the reason.
async fn ended_in_time(address: std::net::SocketAddr, request: Vec<u8>) {
    let received = exchange(address, &request, Some(STATUS_4)).await;
    let has_status = received
        .windows(STATUS_4.len())
        .any(|part| part == STATUS_4);
    assert!(
        has_status,
        "{}: {received:x?}",
        String::from_utf8_lossy(&request)
    );
}

#[tokio::test]
async fn stalled_clients_are_disconnected_and_block_no_others() {
    let store = start_with(|config| config.client_timeout = TIMEOUT).await;
    let address = store.address();
    let json =
        b"POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n\r\n{\"key\":";
    let form = b"PUT /v2/keys/a HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\
                 Content-Type: application/x-www-form-urlencoded\r\n\r\n6\r\nvalue=\r\n";
    // The bytes sent, and the start of the response; empty where the server does not know the protocol yet.
    let kinds: &[(&[u8], &str)] = &[
        (b"", ""),
        (b"P", ""),
        (b"PRI * HTTP/2.0\r\n\r\nSM", ""),
        (b"GET /hea", ""),
        (b"GET /health HTTP/1.1\r\nHost: localhost\r\nX-Y: ", ""),
        (json, "HTTP/1.1 504"),
        (form, "HTTP/1.1 400"),
    ];
    let mut clients = tokio::task::JoinSet::new();
    for (request, answer) in kinds
        .iter()
        .cycle()
        .take(kinds.len() * CLIENTS_PER_KIND)
        .copied()
    {
        clients.spawn(async move {
            let received = exchange(address, request, None).await;
            let received = String::from_utf8_lossy(&received).into_owned();
            assert!(received.starts_with(answer), "{received}");
            assert_eq!(received.is_empty(), answer.is_empty(), "{received}");
        });
    }
    // A call is refused; its connection may have others.
    clients.spawn(ended_in_time(address, call("/etcdserverpb.KV/Put", HALF)));
    // Clients that do not stall are served meanwhile.
    let mut puts = 0;
    while clients.try_join_next().is_none() || puts < 10 {
        store.put("k", &puts.to_string()).await;
        puts += 1;
    }
    while let Some(ended) = clients.join_next().await {
        ended.unwrap();
    }
    store.put("k", "v").await;
}

/// Streams are idle for ever between messages, and end when one is half there.
#[tokio::test]
async fn streams_may_idle_only_between_messages() {
    let store = start_with(|config| config.client_timeout = TIMEOUT).await;
    let address = store.address();
    let grant = pb::LeaseGrantRequest { ttl: 60, id: 7 };
    store.lease().lease_grant(grant).await.unwrap();
    // Two that are idle and whole, and one that has not sent anything.
    let (watches, taken) = mpsc::channel(1);
    watches.send(creation("k")).await.unwrap();
    let events = store.watch().watch(ReceiverStream::new(taken)).await;
    let mut events = events.unwrap().into_inner();
    assert!(events.message().await.unwrap().unwrap().created);
    let (renewals, taken) = mpsc::channel(1);
    let renew = pb::LeaseKeepAliveRequest { id: 7 };
    renewals.send(renew).await.unwrap();
    let mut lease = store.lease();
    let renewed = lease.lease_keep_alive(ReceiverStream::new(taken)).await;
    let mut renewed = renewed.unwrap().into_inner();
    assert_eq!(renewed.message().await.unwrap().unwrap().ttl, 60);
    let (silent, taken) = mpsc::channel(1);
    let late_response = tokio::spawn({
        let mut watch = store.watch();
        async move { watch.watch(ReceiverStream::new(taken)).await }
    });

    // Stalled streams, whose timeout the idle ones must outlast.
    let mut clients = tokio::task::JoinSet::new();
    let whole = framed(&creation("a").encode_to_vec());
    for (path, messages) in [
        ("Watch/Watch", HALF),
        ("Watch/Watch", &b"\0\0"[..]),
        ("Watch/Watch", &[&whole, HALF].concat()[..]),
        ("Lease/LeaseKeepAlive", HALF),
        // One message, which is to be there at once.
        ("Maintenance/Snapshot", b""),
        ("KV/RangeStream", HALF),
    ] {
        let request = call(&format!("/etcdserverpb.{path}"), messages);
        for _ in 0..CLIENTS_PER_KIND {
            clients.spawn(ended_in_time(address, request.clone()));
        }
    }
    let head = "POST /v3/watch HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n8\r\n{\"create\r\n";
    let whole = head.replace("8\r\n{", "2a\r\n{\"create_request\":{\"key\":\"aw==\"}} {");
    for (request, status) in [(head.to_owned(), "504"), (whole, "200")] {
        clients.spawn(async move {
            let received = exchange(address, request.as_bytes(), None).await;
            let received = String::from_utf8_lossy(&received).into_owned();
            assert!(
                received.starts_with(&format!("HTTP/1.1 {status}")),
                "{received}"
            );
            let code = tonic::Code::DeadlineExceeded as i32;
            assert!(
                received.contains(&format!(r#"{{"error":{{"code":{code},"#)),
                "{received}"
            );
        });
    }
    while let Some(ended) = clients.join_next().await {
        ended.unwrap();
    }

    // The stalled streams have timed out; the complete ones continue.
    store.put("k", "v").await;
    assert_eq!(events.message().await.unwrap().unwrap().events.len(), 1);
    renewals.send(renew).await.unwrap();
    assert_eq!(renewed.message().await.unwrap().unwrap().ttl, 60);
    silent.send(creation("k")).await.unwrap();
    let mut late = late_response.await.unwrap().unwrap().into_inner();
    assert!(late.message().await.unwrap().unwrap().created);
}

fn creation(key: &str) -> pb::WatchRequest {
    let create = pb::WatchCreateRequest {
        key: bytes(key),
        ..Default::default()
    };
    pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    }
}

/// A message with its prefix.
fn framed(message: &[u8]) -> Vec<u8> {
    let length = u32::try_from(message.len()).unwrap();
    [&[0], &length.to_be_bytes()[..], message].concat()
}

#[tokio::test]
async fn stalled_handshakes_are_closed() {
    let folder = tempfile::tempdir().unwrap();
    let mut authority = Authority::new(folder.path(), "authority");
    let shown = authority.issue("server", Holder::default());
    let own = CertificateFiles {
        certificate: shown.certificate,
        key: shown.key,
    };
    let store = start_with(|config| {
        config.client_timeout = TIMEOUT;
        config.client_tls = Some(Tls {
            settings: Settings {
                certificate: Some(own),
                ..Settings::default()
            },
            self_signed: None,
        });
        let secure = Address::parse("test", "https://127.0.0.1:0").unwrap();
        config.listen_client.push(secure);
    });
    let store = store.await;
    let secure = store.server.client_addrs()[1];
    let mut clients = tokio::task::JoinSet::new();
    for request in [
        &b"\x16\x03"[..],
        b"\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03",
        b"",
    ]
    .repeat(CLIENTS_PER_KIND)
    {
        clients.spawn(async move { exchange(secure, request, None).await });
    }
    // Invalid TLS records are answered at once, with an alert or a close.
    for request in [
        &b"\x16\xff\xff\xff\xff\xff\xff"[..],
        b"\x16\x03\x01\0\0\x16\x03\x01\0\0",
    ] {
        clients.spawn(async move { exchange(secure, request, None).await });
    }
    while let Some(ended) = clients.join_next().await {
        ended.unwrap();
    }
    store.put("k", "v").await;
}

#[tokio::test]
async fn messages_of_a_stream_come_in_any_pieces() {
    let store = start_with(|config| config.client_timeout = TIMEOUT).await;
    let mut wire = Vec::new();
    for id in 7..10 {
        let grant = pb::LeaseGrantRequest { ttl: 60, id };
        store.lease().lease_grant(grant).await.unwrap();
        wire.extend(framed(&pb::LeaseKeepAliveRequest { id }.encode_to_vec()));
    }
    // Lease 9 and its 60 seconds, as the last answer ends.
    let last = b"\x10\x09\x18\x3c";
    for step in [1, 3, 6, wire.len()] {
        let mut pieces = wire.chunks(step);
        let mut request = call("/etcdserverpb.Lease/LeaseKeepAlive", pieces.next().unwrap());
        request.extend(pieces.flat_map(|piece| frame(0, 0, piece)));
        let received = exchange(store.address(), &request, Some(last)).await;
        for id in 7..10 {
            let answer = [0x10, id, 0x18, 60];
            let count = received.windows(4).filter(|part| *part == answer).count();
            assert_eq!(count, 1, "lease {id} in pieces of {step}");
        }
    }
}
