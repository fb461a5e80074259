//! Spans of requests for a collector, with `--enable-distributed-tracing`: one for each call, from its head to its last byte,
//! below the caller's own where that is named in the head (W3C Trace Context).
//!
//! What they say is what etcd's say: the library for it follows the conventions for RPC. A thread of the library's sends them
//! in batches; with more than it can send, spans are lost, never requests held up.

use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Request, Response};
use hyper::body::{Body as _, Frame, Incoming, SizeHint};
use opentelemetry::KeyValue;
use opentelemetry::propagation::{Extractor, TextMapPropagator as _};
use opentelemetry::trace::{
    Span as _, SpanKind, Status as Outcome, Tracer as _, TracerProvider as _,
};
use opentelemetry_otlp::{ExporterBuildError, SpanExporter, WithExportConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{self as sdk, Sampler, SdkTracer, SdkTracerProvider, SpanData};
use tonic::{Code, Status};

use crate::clients::api::Api;
use crate::clients::body::Body;
use crate::clients::grpc;
use crate::clients::grpc::method::Method;
use crate::config::traces::Traces;

/// What the spans are said to come from: the name etcd's library gives itself would be untrue.
const SCOPE: &str = "muster";
/// How long the last spans may take to be sent when the server stops: a collector that is gone is not waited for.
const LAST_WORDS: Duration = Duration::from_secs(1);

/// Who is told of requests.
pub(crate) struct Spans {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
}

/// A request that is under way, or one nobody wants to hear of.
pub(crate) struct Span(sdk::Span);

impl Spans {
    /// Needs a runtime with network and time. A collector that does not answer is no error.
    pub(crate) fn new(config: &Traces) -> Result<Self, ExporterBuildError> {
        let exporter = SpanExporter::builder()
            .with_tonic()
            .with_endpoint(&config.collector)
            .build()?;
        let mut resource = Resource::builder_empty().with_service_name(config.service.clone());
        if !config.instance.is_empty() {
            let instance = KeyValue::new("service.instance.id", config.instance.clone());
            resource = resource.with_attribute(instance);
        }
        let share = f64::from(config.per_million) / 1e6;
        let sampler = Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(share)));
        let provider = SdkTracerProvider::builder()
            .with_batch_exporter(Telling {
                exporter,
                collector: config.collector.clone(),
                silent: AtomicBool::new(false),
            })
            .with_sampler(sampler)
            .with_resource(resource.build())
            .build();
        Ok(Self {
            tracer: provider.tracer(SCOPE),
            provider,
        })
    }

    /// A call begins.
    pub(crate) fn begin(&self, method: Method, headers: &HeaderMap) -> Span {
        let caller = TraceContextPropagator::new().extract(&Head(headers));
        let (service, name) = (method.service(), method.name());
        let span = self
            .tracer
            .span_builder(format!("{service}/{name}"))
            .with_kind(SpanKind::Server)
            .with_attributes([
                KeyValue::new("rpc.system", "grpc"),
                KeyValue::new("rpc.service", service),
                KeyValue::new("rpc.method", name),
            ]);
        Span(span.start_with_context(&self.tracer, &caller))
    }

    /// Sends what is left. Blocks.
    pub(crate) fn stop(&self) {
        // It has been said that the collector does not answer.
        let _ = self.provider.shutdown_with_timeout(LAST_WORDS);
    }
}

/// Answers a gRPC request, with a span.
pub(crate) async fn serve(api: Arc<Api>, request: Request<Incoming>) -> Response<Body> {
    let method = Method::of(request.uri().path());
    let span = method
        .zip(api.spans.as_ref())
        .map(|(method, spans)| spans.begin(method, request.headers()));
    let response = grpc::serve(api, request).await;
    match span {
        Some(span) => span.follow(response),
        None => response,
    }
}

impl Span {
    /// Ends with the answer, whenever that is.
    pub(crate) fn follow(self, response: Response<Body>) -> Response<Body> {
        if !self.0.is_recording() {
            return response;
        }
        let refused = response.extensions().get::<Status>().cloned();
        if let Some(status) = refused.or_else(|| Status::from_header_map(response.headers())) {
            self.end(&status);
            return response;
        }
        let end = response.extensions().get::<End>().cloned();
        response.map(|body| {
            Body::Traced(Box::new(Traced {
                body,
                span: Some(self),
                end: end.unwrap_or_default(),
            }))
        })
    }

    fn end(mut self, status: &Status) {
        let code = i64::from(status.code() as i32);
        self.0
            .set_attribute(KeyValue::new("rpc.grpc.status_code", code));
        // The others are the caller's mistakes, or none.
        if let Code::Unknown
        | Code::DeadlineExceeded
        | Code::Unimplemented
        | Code::Internal
        | Code::Unavailable
        | Code::DataLoss = status.code()
        {
            self.0
                .set_status(Outcome::error(status.message().to_owned()));
        }
        self.0.end();
    }
}

/// How a stream of JSON ends. It has no trailers to say so in: whoever writes it notes the error of its last line here,
/// among the extensions of the answer.
#[derive(Clone, Default)]
pub(crate) struct End(Arc<OnceLock<Status>>);

impl End {
    /// It ends with an error.
    pub(crate) fn note(&self, error: &Status) {
        self.0.get_or_init(|| error.clone());
    }

    fn status(&self) -> Option<Status> {
        self.0.get().cloned()
    }
}

/// The body of an answer, and the span that ends with it.
pub(crate) struct Traced {
    body: Body,
    span: Option<Span>,
    end: End,
}

impl Traced {
    pub(crate) fn poll_frame(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = std::task::ready!(Pin::new(&mut self.body).poll_frame(cx));
        let ended = match &frame {
            Some(Ok(frame)) => frame.trailers_ref().and_then(Status::from_header_map),
            Some(Err(status)) => Some(status.clone()),
            None => Some(self.end.status().unwrap_or_else(|| Status::ok(""))),
        };
        if let Some(status) = ended
            && let Some(span) = self.span.take()
        {
            span.end(&status);
        }
        Poll::Ready(frame)
    }

    pub(crate) fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    pub(crate) fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Traced {
    fn drop(&mut self) {
        if let Some(span) = self.span.take() {
            let all = self.body.is_end_stream();
            span.end(&match self.end.status() {
                Some(error) => error,
                None if all => Status::ok(""),
                None => Status::cancelled("the client left"),
            });
        }
    }
}

/// The head of a request, where the caller's span is named.
struct Head<'r>(&'r HeaderMap);

impl Extractor for Head<'_> {
    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(http::HeaderName::as_str).collect()
    }
}

/// Says once in the log that spans are lost, and once that they are not any more.
#[derive(Debug)]
struct Telling {
    exporter: SpanExporter,
    collector: String,
    silent: AtomicBool,
}

impl sdk::SpanExporter for Telling {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let spans = batch.len();
        let sent = self.exporter.export(batch).await;
        let was_silent = self.silent.swap(sent.is_err(), Relaxed);
        match &sent {
            Err(error) if !was_silent => tracing::warn!(
                collector = self.collector,
                spans,
                %error,
                hint = "check --distributed-tracing-address",
                "spans of requests are lost: the collector does not take them"
            ),
            Ok(()) if was_silent => {
                tracing::info!(
                    collector = self.collector,
                    "spans of requests are taken again"
                );
            }
            _ => {}
        }
        sent
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}
