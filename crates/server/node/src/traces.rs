//! Sends traces of requests to an OpenTelemetry collector, as OTLP over HTTP.
//!
//! Only spans with the target `trace` are sent, and no log messages: those spans contain nothing but the type of the mount, the
//! operation, the outcome and durations.

use crate::config::TelemetrySection;
use holdfast_connectors::http::Request;
use holdfast_connectors::outbound::Asker;
use holdfast_consensus::TraceLinks;
use opentelemetry::KeyValue;
use opentelemetry::propagation::TextMapPropagator;
use opentelemetry::trace::{TraceContextExt, TracerProvider};
use opentelemetry_http::{Bytes, HttpClient, HttpError};
use opentelemetry_otlp::{ExporterBuildError, SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{Sampler, SdkTracerProvider};
use std::collections::HashMap;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::runtime::Handle;
use tracing::{Span, Subscriber};
use tracing_opentelemetry::OpenTelemetrySpanExt;
use tracing_subscriber::Layer;
use tracing_subscriber::filter::filter_fn;
use tracing_subscriber::registry::LookupSpan;

/// Maximum size of a `traceparent` header in bytes. A longer header is ignored.
const PARENT_BYTES_MAX: usize = 100;
/// Where the flags begin in a `traceparent`.
const FLAGS_AT: usize = 53;

/// See [`TelemetrySection::trace_share`]. Not set without a collector.
static SHARE: OnceLock<f64> = OnceLock::new();
/// Number of requests with a `traceparent`.
static CONTINUED: AtomicU64 = AtomicU64::new(0);

/// Connects spans of different nodes.
pub(crate) const LINKS: TraceLinks = TraceLinks { current, set_parent };

/// Sends with the node's own HTTP client. The exporter has a thread without a runtime, and logs nothing.
#[derive(Debug)]
struct Client {
    runtime: Handle,
    /// The last attempt failed.
    failing: AtomicBool,
}

impl Client {
    /// Logs a failure only when it begins, so that an outage does not fill the log.
    fn report(&self, failure: Option<String>) {
        let was_failing = self.failing.swap(failure.is_some(), Ordering::Relaxed);
        match failure {
            Some(error) if !was_failing => tracing::warn!(error, "trace export failed"),
            None if was_failing => tracing::info!("trace export recovered"),
            _ => {}
        }
    }
}

#[async_trait::async_trait]
impl HttpClient for Client {
    async fn send_bytes(
        &self,
        request: http::Request<Bytes>,
    ) -> Result<http::Response<Bytes>, HttpError> {
        let mut sent = Request::post(request.uri().to_string());
        for (name, value) in request.headers() {
            if name != http::header::CONTENT_TYPE {
                sent = sent.header(name.clone(), value.to_str()?);
            }
        }
        let sent = sent.body("application/x-protobuf", request.into_body().to_vec());
        let answer = self.runtime.spawn(Asker::process().scope(sent.send())).await?;
        self.report(match &answer {
            Ok(answer) if (200..300).contains(&answer.status) => None,
            Ok(answer) => Some(format!("status {}", answer.status)),
            Err(error) => Some(error.to_string()),
        });
        let answer = answer?;
        let body = Bytes::copy_from_slice(&answer.body);
        Ok(http::Response::builder().status(answer.status).body(body)?)
    }
}

/// The layer that sends spans. Must be called on the node's runtime. What does not fit into the exporter's queue is dropped.
pub(crate) fn layer<S>(
    section: &TelemetrySection,
    endpoint: &str,
    node: u64,
) -> Result<impl Layer<S> + Send + Sync + use<S>, ExporterBuildError>
where
    S: Subscriber + for<'a> LookupSpan<'a> + Send + Sync,
{
    let client = Client { runtime: Handle::current(), failing: AtomicBool::new(false) };
    let exporter = SpanExporter::builder()
        .with_http()
        .with_http_client(client)
        .with_endpoint(format!("{}/v1/traces", endpoint.trim_end_matches('/')))
        .build()?;
    let resource = Resource::builder_empty()
        .with_service_name("holdfast")
        .with_attribute(KeyValue::new("service.instance.id", node.to_string()))
        .build();
    let sampler = Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(section.trace_share)));
    let provider = SdkTracerProvider::builder()
        .with_batch_exporter(exporter)
        .with_sampler(sampler)
        .with_resource(resource)
        .build();
    let _already_set = SHARE.set(section.trace_share);
    let layer = tracing_opentelemetry::layer()
        .with_tracer(provider.tracer("holdfast"))
        .with_location(false)
        .with_threads(false)
        .with_tracked_inactivity(false)
        .with_target(false)
        .with_level(false);
    Ok(layer.with_filter(filter_fn(is_traced)))
}

fn is_traced(metadata: &tracing::Metadata<'_>) -> bool {
    metadata.is_span() && metadata.target() == "trace"
}

/// The current span as in the header `traceparent`, also if it is not recorded: then the leader does not record its part either.
fn current() -> String {
    let context = Span::current().context();
    let span = context.span();
    let span = span.span_context();
    if !span.is_valid() {
        return String::new();
    }
    let flags = u8::from(span.is_sampled());
    format!("00-{}-{}-{flags:02x}", span.trace_id(), span.span_id())
}

/// Makes the span of a request the child of its client's span. Clients can choose that fewer of their requests are recorded than
/// the configured share, but not more: the header needs no token, so anyone could flood the collector.
pub(crate) fn follow_client(span: &Span, traceparent: &str) {
    let (Some(share), Some(ids)) = (SHARE.get(), traceparent.get(..FLAGS_AT)) else {
        return;
    };
    if is_chosen(CONTINUED.fetch_add(1, Ordering::Relaxed), *share) {
        set_parent(span, traceparent);
    } else {
        set_parent(span, &format!("{ids}00"));
    }
}

/// Whether the request with this number may be recorded. Spreads the share evenly.
fn is_chosen(number: u64, share: f64) -> bool {
    let before = number as f64 * share;
    (before + share).floor() > before.floor()
}

fn set_parent(span: &Span, traceparent: &str) {
    if traceparent.is_empty() || traceparent.len() > PARENT_BYTES_MAX {
        return;
    }
    let headers = HashMap::from([("traceparent".to_owned(), traceparent.to_owned())]);
    let parent = TraceContextPropagator::new().extract(&headers);
    if parent.span().span_context().is_valid() {
        // It fails only for a span that is not recorded.
        let _not_recorded = span.set_parent(parent);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::subscriber;
    use opentelemetry::trace::{SpanId, TraceId};
    use opentelemetry_sdk::error::OTelSdkResult;
    use opentelemetry_sdk::trace::SpanData;
    use parking_lot::Mutex;
    use std::sync::Arc;

    fn log() -> Box<dyn Layer<tracing_subscriber::Registry> + Send + Sync> {
        let filter = crate::telemetry::Levels::all(tracing::Level::INFO).filter();
        tracing_subscriber::fmt::layer().with_filter(filter).boxed()
    }

    #[derive(Clone, Debug, Default)]
    struct Kept(Arc<Mutex<Vec<SpanData>>>);

    impl opentelemetry_sdk::trace::SpanExporter for Kept {
        async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
            self.0.lock().extend(batch);
            Ok(())
        }
    }

    #[test]
    fn spans_of_two_nodes_form_one_trace() {
        let exporter = Kept::default();
        let provider = SdkTracerProvider::builder().with_simple_exporter(exporter.clone()).build();
        let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
        let client = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
        tracing::subscriber::with_default(
            subscriber(vec![log()], Some(layer.with_filter(filter_fn(is_traced)).boxed())),
            || {
                let request = tracing::info_span!(target: "trace", "request");
                set_parent(&request, client);
                let sent = request.in_scope(current);
                let replicate = tracing::info_span!(target: "trace", "replicate");
                set_parent(&replicate, &sent);
                set_parent(&replicate, "nonsense");
                drop((replicate, request));
            },
        );
        let spans = exporter.0.lock();
        let trace = TraceId::from_hex("0af7651916cd43dd8448eb211c80319c").unwrap();
        assert!(spans.iter().all(|span| span.span_context.trace_id() == trace));
        assert_eq!(spans[0].parent_span_id, spans[1].span_context.span_id());
        let parent = SpanId::from_hex("b7ad6b7169203331").unwrap();
        assert_eq!(spans[1].parent_span_id, parent);
    }

    #[test]
    fn share_of_continued_traces_is_limited() {
        for (share, expected) in [(0.0, 0), (0.25, 250), (1.0, 1000)] {
            let chosen = (0..1000).filter(|number| is_chosen(*number, share));
            assert_eq!(chosen.count(), expected, "{share}");
        }
    }
}
