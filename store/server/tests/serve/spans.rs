//! Spans of requests, as a collector receives them. The collector is a mock written from the published protocol (OTLP 1, traces over gRPC).

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};

use http::Request;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use prost::Message;
use serde_json::json;
use store_proto::etcdserverpb as pb;
use store_server::config::traces::Traces;
use tokio::net::TcpListener;
use tonic::metadata::MetadataValue;
use tonic::{Response, Status};
use tonic_prost::ProstCodec;

use super::http::post_at;
use super::running::{bytes, start_with};

const EXPORT: &str = "/opentelemetry.proto.collector.trace.v1.TraceService/Export";
/// Kind of a span (`SPAN_KIND_SERVER`) and outcome (`STATUS_CODE_ERROR`).
const SERVER: i32 = 2;
const FAILED: i32 = 2;

#[derive(Clone, PartialEq, Message)]
struct ExportRequest {
    #[prost(message, repeated, tag = "1")]
    resource_spans: Vec<ResourceSpans>,
}

#[derive(Clone, PartialEq, Message)]
struct ExportResponse {}

#[derive(Clone, PartialEq, Message)]
struct ResourceSpans {
    #[prost(message, optional, tag = "1")]
    resource: Option<Resource>,
    #[prost(message, repeated, tag = "2")]
    scope_spans: Vec<ScopeSpans>,
}

#[derive(Clone, PartialEq, Message)]
struct Resource {
    #[prost(message, repeated, tag = "1")]
    attributes: Vec<KeyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct ScopeSpans {
    #[prost(message, repeated, tag = "2")]
    spans: Vec<Span>,
}

#[derive(Clone, PartialEq, Message)]
struct Span {
    #[prost(bytes = "vec", tag = "1")]
    trace_id: Vec<u8>,
    #[prost(bytes = "vec", tag = "4")]
    parent_span_id: Vec<u8>,
    #[prost(string, tag = "5")]
    name: String,
    #[prost(int32, tag = "6")]
    kind: i32,
    #[prost(fixed64, tag = "7")]
    start_nanos: u64,
    #[prost(fixed64, tag = "8")]
    end_nanos: u64,
    #[prost(message, repeated, tag = "9")]
    attributes: Vec<KeyValue>,
    #[prost(message, optional, tag = "15")]
    status: Option<Outcome>,
}

#[derive(Clone, PartialEq, Message)]
struct Outcome {
    #[prost(string, tag = "2")]
    message: String,
    #[prost(int32, tag = "3")]
    code: i32,
}

#[derive(Clone, PartialEq, Message)]
struct KeyValue {
    #[prost(string, tag = "1")]
    key: String,
    #[prost(message, optional, tag = "2")]
    value: Option<AnyValue>,
}

#[derive(Clone, PartialEq, Message)]
struct AnyValue {
    #[prost(string, optional, tag = "1")]
    text: Option<String>,
    #[prost(int64, optional, tag = "3")]
    number: Option<i64>,
}

fn attributes(all: &[KeyValue]) -> BTreeMap<&str, String> {
    let texts = all.iter().map(|one| {
        let value = one.value.as_ref().unwrap();
        let number = value.number.map(|number| number.to_string());
        let text = value.text.clone().or(number).unwrap();
        (one.key.as_str(), text)
    });
    texts.collect()
}

/// The spans that the collector has received.
type Collected = Arc<Mutex<Vec<ResourceSpans>>>;

/// A collector on a free port.
async fn collector() -> (String, Collected) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let collected = Collected::default();
    let notes = Arc::clone(&collected);
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            let notes = Arc::clone(&notes);
            let serve = service_fn(move |request: Request<Incoming>| {
                assert_eq!(request.uri().path(), EXPORT);
                let notes = Arc::clone(&notes);
                let take = tower::service_fn(move |request: tonic::Request<ExportRequest>| {
                    let spans = request.into_inner().resource_spans;
                    notes.lock().unwrap().extend(spans);
                    std::future::ready(Ok::<_, Status>(Response::new(ExportResponse {})))
                });
                async move {
                    let codec = ProstCodec::<ExportResponse, ExportRequest>::default();
                    let request = request.map(tonic::body::Body::new);
                    let answer = tonic::server::Grpc::new(codec).unary(take, request).await;
                    Ok::<_, Infallible>(answer)
                }
            });
            let builder = http2::Builder::new(TokioExecutor::new());
            tokio::spawn(builder.serve_connection(TokioIo::new(socket), serve));
        }
    });
    (address, collected)
}

fn traces(collector: &str, per_million: u32) -> Option<Traces> {
    Some(Traces {
        collector: format!("http://{collector}"),
        service: "etcd".to_owned(),
        instance: "m1".to_owned(),
        per_million,
    })
}

/// The spans a collector has received by the time the server has stopped.
fn spans(collected: &Collected) -> Vec<Span> {
    let collected = collected.lock().unwrap();
    for of_resource in collected.iter() {
        let resource = of_resource.resource.as_ref().unwrap();
        let names = attributes(&resource.attributes);
        assert_eq!(names["service.name"], "etcd");
        assert_eq!(names["service.instance.id"], "m1");
    }
    let scopes = collected.iter().flat_map(|one| &one.scope_spans);
    scopes.flat_map(|scope| scope.spans.clone()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_request_is_a_span_from_its_head_to_its_end() {
    let (address, collected) = collector().await;
    let store = start_with(|config| config.traces = traces(&address, 1_000_000)).await;
    store.put("a", "1").await;
    let unknown_lease = pb::LeaseRevokeRequest { id: 404 };
    store.lease().lease_revoke(unknown_lease).await.unwrap_err();
    let hash = pb::DowngradeRequest {
        action: 1,
        version: "3.6.0".to_owned(),
    };
    store.maintenance().downgrade(hash).await.unwrap_err();
    let renewals = tokio_stream::iter([pb::LeaseKeepAliveRequest { id: 7 }]);
    let renewed = store.lease().lease_keep_alive(renewals).await.unwrap();
    let mut renewed = renewed.into_inner();
    while renewed.message().await.unwrap().is_some() {}
    let put = json!({ "key": "YQ==" }).to_string();
    assert_eq!(post_at(store.address(), "/v3/kv/put", &put).await.0, 200);
    let lease = json!({ "ID": "404" }).to_string();
    let revoked = post_at(store.address(), "/v3/lease/revoke", &lease).await;
    assert_eq!(revoked.0, 404);
    // Streams over JSON end with a line that gives the reason: the first one of all, or one behind others.
    for (body, status) in [("7", 400), (r#"{"ID":"404"}7"#, 200)] {
        let (answered, response_body) = post_at(store.address(), "/v3/lease/keepalive", body).await;
        assert_eq!(answered, status, "{response_body}");
        let last = response_body.lines().last().unwrap();
        assert!(last.starts_with(r#"{"error":"#), "{response_body}");
    }
    store.server.stop().await;

    let spans = spans(&collected);
    let seen: Vec<_> = spans
        .iter()
        .map(|span| {
            let about = attributes(&span.attributes);
            assert_eq!(about["rpc.system"], "grpc");
            let name = format!("{}/{}", about["rpc.service"], about["rpc.method"]);
            assert_eq!(span.name, name);
            assert_eq!((span.kind, span.trace_id.len()), (SERVER, 16));
            assert!(span.parent_span_id.is_empty(), "{span:?}");
            assert!(span.end_nanos >= span.start_nanos, "{span:?}");
            let failed = span.status.as_ref().is_some_and(|out| out.code == FAILED);
            (name, about["rpc.grpc.status_code"].clone(), failed)
        })
        .collect();
    let wanted = [
        ("etcdserverpb.KV/Put", "0", false),
        ("etcdserverpb.Lease/LeaseRevoke", "5", false),
        ("etcdserverpb.Maintenance/Downgrade", "12", true),
        ("etcdserverpb.Lease/LeaseKeepAlive", "0", false),
        ("etcdserverpb.KV/Put", "0", false),
        ("etcdserverpb.Lease/LeaseRevoke", "5", false),
        ("etcdserverpb.Lease/LeaseKeepAlive", "3", false),
        ("etcdserverpb.Lease/LeaseKeepAlive", "3", false),
    ];
    let wanted = wanted.map(|(name, code, failed)| (name.to_owned(), code.to_owned(), failed));
    assert_eq!(seen, wanted);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sampled_request_gets_a_span_in_the_caller_s_trace() {
    let (address, collected) = collector().await;
    let store = start_with(|config| config.traces = traces(&address, 0)).await;
    let (trace, caller) = ("0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331");
    for (flags, key) in [("01", "traced"), ("00", "not traced")] {
        let mut put = tonic::Request::new(pb::PutRequest {
            key: bytes(key),
            ..Default::default()
        });
        let named = format!("00-{trace}-{caller}-{flags}");
        let named = MetadataValue::try_from(named).unwrap();
        put.metadata_mut().insert("traceparent", named);
        store.kv().put(put).await.unwrap();
    }
    // In no trace, and none is begun.
    store.put("a", "1").await;
    store.server.stop().await;

    let spans = spans(&collected);
    assert_eq!(spans.len(), 1, "{spans:?}");
    let hex = |id: &[u8]| {
        id.iter()
            .map(|byte| format!("{byte:02x}"))
            .collect::<String>()
    };
    assert_eq!(hex(&spans[0].trace_id), trace);
    assert_eq!(hex(&spans[0].parent_span_id), caller);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unreachable_collector_blocks_neither_requests_nor_shutdown() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let unknown_lease = listener.local_addr().unwrap().to_string();
    drop(listener);
    let store = start_with(|config| config.traces = traces(&unknown_lease, 1_000_000)).await;
    for number in 0..50 {
        store.put("a", &number.to_string()).await;
    }
    let began = std::time::Instant::now();
    store.server.stop().await;
    assert!(began.elapsed().as_secs() < 5, "{:?}", began.elapsed());
}
