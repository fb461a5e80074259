//! Distributed tracing (`--enable-distributed-tracing`): one span per call, from its headers to its last byte. The
//! parent span comes from the request's W3C Trace Context.
//!
//! Attributes follow the OpenTelemetry RPC conventions, as in etcd. A background thread exports spans in batches, and
//! drops them under overload instead of delaying requests.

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

/// The instrumentation scope. It differs from etcd's, which names a Go library.
const SCOPE: &str = "muster";
/// Timeout for exporting the remaining spans, so that an unreachable collector cannot block shutdown.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// The tracer and its exporter.
pub(crate) struct Spans {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
}

/// The span of a running request. It may be unsampled.
pub(crate) struct Span(sdk::Span);

impl Spans {
    /// Requires a runtime with I/O and timers. Succeeds even if the collector is unreachable.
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
            .with_batch_exporter(LoggingExporter {
                exporter,
                collector: config.collector.clone(),
                failing: AtomicBool::new(false),
            })
            .with_sampler(sampler)
            .with_resource(resource.build())
            .build();
        Ok(Self {
            tracer: provider.tracer(SCOPE),
            provider,
        })
    }

    /// Starts the span of a call.
    pub(crate) fn begin(&self, method: Method, headers: &HeaderMap) -> Span {
        let caller = TraceContextPropagator::new().extract(&HeaderExtractor(headers));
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

    /// Exports the remaining spans. Blocks.
    pub(crate) fn stop(&self) {
        // The exporter has already logged any failure.
        let _ = self.provider.shutdown_with_timeout(FLUSH_TIMEOUT);
    }
}

/// Answers a gRPC request, with a span.
pub(crate) async fn serve(api: Arc<Api>, request: Request<Incoming>) -> Response<Body> {
    let method = Method::from_path(request.uri().path());
    let span = method
        .zip(api.spans.as_ref())
        .map(|(method, spans)| spans.begin(method, request.headers()));
    let response = grpc::serve(api, request).await;
    match span {
        Some(span) => span.attach(response),
        None => response,
    }
}

impl Span {
    /// Ties the span to the response, so that it ends with the body.
    pub(crate) fn attach(self, response: Response<Body>) -> Response<Body> {
        if !self.0.is_recording() {
            return response;
        }
        let refused = response.extensions().get::<Status>().cloned();
        if let Some(status) = refused.or_else(|| Status::from_header_map(response.headers())) {
            self.end(&status);
            return response;
        }
        let end = response.extensions().get::<FinalStatus>().cloned();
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
        // The remaining codes mean success or a client error.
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

/// The final status of a JSON stream, which has no trailers. The writer stores its error in this response extension.
#[derive(Clone, Default)]
pub(crate) struct FinalStatus(Arc<OnceLock<Status>>);

impl FinalStatus {
    /// Records the error that ended the stream.
    pub(crate) fn record(&self, error: &Status) {
        self.0.get_or_init(|| error.clone());
    }

    fn status(&self) -> Option<Status> {
        self.0.get().cloned()
    }
}

/// A response body that ends its span when it completes or is dropped.
pub(crate) struct Traced {
    pub(crate) body: Body,
    span: Option<Span>,
    end: FinalStatus,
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
                None => Status::cancelled("the client disconnected"),
            });
        }
    }
}

/// Extracts the trace context from request headers.
struct HeaderExtractor<'r>(&'r HeaderMap);

impl Extractor for HeaderExtractor<'_> {
    fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.to_str().ok()
    }

    fn keys(&self) -> Vec<&str> {
        self.0.keys().map(http::HeaderName::as_str).collect()
    }
}

/// An exporter that logs once when exports start failing and once when they recover.
#[derive(Debug)]
struct LoggingExporter {
    exporter: SpanExporter,
    collector: String,
    failing: AtomicBool,
}

impl sdk::SpanExporter for LoggingExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let spans = batch.len();
        let sent = self.exporter.export(batch).await;
        let was_failing = self.failing.swap(sent.is_err(), Relaxed);
        match &sent {
            Err(error) if !was_failing => tracing::warn!(
                collector = self.collector,
                spans,
                %error,
                hint = "check --distributed-tracing-address",
                "failed to export spans to the collector; dropping them"
            ),
            Ok(()) if was_failing => {
                tracing::info!(collector = self.collector, "span export recovered");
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
