//! The gateway as a WebSocket: texts in, texts out, for as long as both stay.

use std::time::Duration;

use futures::{SinkExt as _, StreamExt as _};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio_tungstenite::tungstenite::client::IntoClientRequest as _;
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_tungstenite::{WebSocketStream, client_async};

use super::http::{get_at, post_at};
use super::running::{Running, start, start_with};

type Socket = WebSocketStream<TcpStream>;

async fn open(store: &Running, path: &str, protocol: Option<&str>) -> Result<Socket, Error> {
    let url = format!("ws://{}{path}", store.address());
    let mut request = url.into_client_request().unwrap();
    if let Some(protocol) = protocol {
        let name = "sec-websocket-protocol";
        request
            .headers_mut()
            .insert(name, protocol.parse().unwrap());
    }
    let stream = TcpStream::connect(store.address()).await.unwrap();
    client_async(request, stream)
        .await
        .map(|(socket, _)| socket)
}

async fn send(socket: &mut Socket, object: Value) {
    let text = Message::text(object.to_string());
    socket.send(text).await.unwrap();
}

async fn receive(socket: &mut Socket) -> Value {
    let message = tokio::time::timeout(Duration::from_secs(20), socket.next()).await;
    let message = message.unwrap().unwrap().unwrap();
    serde_json::from_str(message.to_text().unwrap()).unwrap()
}

#[tokio::test]
async fn an_open_watch_accepts_further_requests() {
    let store = start().await;
    let mut socket = open(&store, "/v3/watch", None).await.unwrap();
    // YQ== = a, Yg== = b.
    send(&mut socket, json!({ "create_request": { "key": "YQ==" } })).await;
    assert_eq!(receive(&mut socket).await["result"]["created"], true);
    store.put("a", "1").await;
    let response = receive(&mut socket).await;
    assert_eq!(
        response["result"]["events"][0]["kv"]["value"], "MQ==",
        "{response}"
    );
    send(&mut socket, json!({ "create_request": { "key": "Yg==" } })).await;
    assert_eq!(receive(&mut socket).await["result"]["watch_id"], "1");
    store.put("b", "2").await;
    assert_eq!(receive(&mut socket).await["result"]["watch_id"], "1");
    // The server's shutdown is reported to the client and does not wait for it.
    store.server.stop().await;
    let response = receive(&mut socket).await;
    assert_eq!(response["error"]["grpc_code"], 14, "{response}");
    while let Some(Ok(message)) = socket.next().await {
        assert!(message.is_close(), "{message:?}");
    }
}

#[tokio::test]
async fn a_unary_call_gets_one_response_and_a_close() {
    let store = start().await;
    store.put("a", &"long".repeat(300_000)).await;
    let mut socket = open(&store, "/v3/kv/range", None).await.unwrap();
    send(&mut socket, json!({ "key": "YQ==" })).await;
    let response = receive(&mut socket).await;
    assert_eq!(response["count"], "1");
    assert!(socket.next().await.unwrap().unwrap().is_close());
    let mut socket = open(&store, "/v3/no/such", None).await.unwrap();
    assert_eq!(receive(&mut socket).await["message"], "Not Found");
}

#[tokio::test]
async fn a_page_shows_its_token_among_the_protocols() {
    let store = start().await;
    for (path, body) in [
        ("user/add", r#"{"name":"root","password":"r"}"#),
        ("role/add", r#"{"name":"root"}"#),
        ("user/grant", r#"{"user":"root","role":"root"}"#),
        ("enable", "{}"),
    ] {
        let path = format!("/v3/auth/{path}");
        assert_eq!(post_at(store.address(), &path, body).await.0, 200);
    }
    let login = r#"{"name":"root","password":"r"}"#;
    let (_, answer) = post_at(store.address(), "/v3/auth/authenticate", login).await;
    let answer: Value = serde_json::from_str(&answer).unwrap();
    let protocols = format!("Bearer, {}", answer["token"].as_str().unwrap());
    for (protocols, canceled) in [(Some(protocols.as_str()), false), (None, true)] {
        let mut socket = open(&store, "/v3/watch", protocols).await.unwrap();
        send(&mut socket, json!({ "create_request": { "key": "YQ==" } })).await;
        let response = receive(&mut socket).await;
        assert_eq!(
            response["result"]["canceled"] == true,
            canceled,
            "{response}"
        );
    }
}

#[tokio::test]
async fn a_websocket_counts_toward_the_connection_limit() {
    // One is the test's own.
    let store = start_with(|config| config.connections_max = 2).await;
    let mut socket = open(&store, "/v3/watch", None).await.unwrap();
    send(&mut socket, json!({ "create_request": { "key": "YQ==" } })).await;
    assert_eq!(receive(&mut socket).await["result"]["created"], true);
    let mut next = Box::pin(get_at(store.address(), "/version"));
    let waits = tokio::time::timeout(Duration::from_millis(200), &mut next).await;
    assert!(waits.is_err(), "there was a place: {waits:?}");
    drop(socket);
    assert!(next.await.contains("etcdserver"));
}
