//! Logging to standard error, as text or as one JSON object per line, and traces.
//!
//! The messages of a request contain its id, as the audit records do.

use crate::config::{Config, Level, LogFormat, LogSection};
use crate::traces;
use std::sync::OnceLock;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::{Directive, EnvFilter};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, fmt, reload};

/// Replaces the filter of the process's log.
static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();

/// Starts only logging, for programs that are not a node. Does nothing if a subscriber is already set.
pub fn start_logging(section: &LogSection) {
    let _already_set = tracing_subscriber::registry()
        .with(lines(section))
        .try_init();
}

/// Changes the level of the running log.
pub(crate) fn set_log_level(level: Level) {
    if let Some(Err(error)) = FILTER.get().map(|handle| handle.reload(filter(level))) {
        tracing::error!(%error, "log level not changed");
    }
}

fn filter(level: Level) -> EnvFilter {
    let level = match level {
        Level::Error => LevelFilter::ERROR,
        Level::Warn => LevelFilter::WARN,
        Level::Info => LevelFilter::INFO,
        Level::Debug => LevelFilter::DEBUG,
        Level::Trace => LevelFilter::TRACE,
    };
    // Libraries log only errors and warnings, because their other messages may contain secrets.
    EnvFilter::new(format!(
        "warn,openraft=error,quinn=error,rustls=error,h2=error,hyper=error,holdfast={level}"
    ))
    .add_directive(directive("holdfast_node", level))
    .add_directive(directive("holdfast_api", level))
    .add_directive(directive("holdfast_request", level))
    .add_directive(directive("holdfast_barrier", level))
    .add_directive(directive("holdfast_consensus", level))
    .add_directive(directive("holdfast_store", level))
    .add_directive(directive("holdfast_transport", level))
}

/// The layer that writes log messages.
fn lines(section: &LogSection) -> Box<dyn Layer<Registry> + Send + Sync> {
    let (filter, handle) = reload::Layer::new(filter(section.level));
    let _already_set = FILTER.set(handle);
    let lines = fmt::layer().with_writer(std::io::stderr);
    match section.format {
        LogFormat::Text => lines
            .with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr()))
            .with_filter(filter)
            .boxed(),
        LogFormat::Json => lines.json().with_filter(filter).boxed(),
    }
}

/// Starts logging and, if configured, traces. Must be called on the node's runtime. Does nothing if a subscriber is already set.
pub fn start_telemetry(config: &Config) {
    let section = &config.telemetry;
    let endpoint = section.otlp_endpoint.as_deref();
    let traces = endpoint.map(|endpoint| traces::layer(section, endpoint, config.node.id));
    let (traces, failure) = match traces.transpose() {
        Ok(layer) => (layer, None),
        Err(error) => (None, Some(error)),
    };
    let subscriber = tracing_subscriber::registry()
        .with(lines(&config.log))
        .with(traces);
    let _already_set = subscriber.try_init();
    if let Some(error) = failure {
        tracing::error!(%error, "trace exporter failed to start");
    }
}

fn directive(target: &str, level: LevelFilter) -> Directive {
    format!("{target}={level}")
        .parse()
        .expect("a crate name and a level form a valid directive")
}
