//! Logging to standard error, as text or as one JSON object per line, and traces.
//!
//! The messages of a request contain its id, as the audit records do.

use crate::config::{Config, Level, LogFormat, LogSection, variables_in_use};
use crate::{monitor, traces};
use std::sync::{Mutex, OnceLock, PoisonError};
use tracing_subscriber::filter::EnvFilter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry, fmt, reload};

type BoxedLayer = Box<dyn Layer<Registry> + Send + Sync>;

/// Replaces the filter of the process's log.
static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();
static LEVELS: Mutex<Levels> = Mutex::new(Levels::all(tracing::Level::INFO));

/// The names in `sys/loggers`, and how the targets of their messages begin. The longest match
/// applies, so `core` has the remaining crates. The names are part of the API, and do not follow the crates.
const LOGGERS: [(&str, &[&str]); 9] = [
    ("api", &["holdfast_api"]),
    ("audit", &["holdfast_audit"]),
    ("barrier", &["holdfast_barrier"]),
    ("connectors", &["holdfast_connectors"]),
    ("consensus", &["holdfast_consensus"]),
    ("core", &["holdfast"]),
    (
        "request",
        &[
            "holdfast_request",
            "holdfast_ceremonies",
            "holdfast_membership",
            "holdfast_backup",
            "holdfast_core",
        ],
    ),
    ("storage", &["holdfast_store"]),
    ("transport", &["holdfast_transport"]),
];

/// The levels of a log.
pub(crate) struct Levels {
    configured: tracing::Level,
    /// In the order of [`LOGGERS`].
    loggers: [tracing::Level; LOGGERS.len()],
}

impl Levels {
    pub(crate) const fn all(level: tracing::Level) -> Self {
        Self { configured: level, loggers: [level; LOGGERS.len()] }
    }

    pub(crate) fn filter(&self) -> EnvFilter {
        let own: String = LOGGERS
            .iter()
            .zip(self.loggers)
            .flat_map(|((_, targets), level)| {
                targets.iter().map(move |target| format!(",{target}={level}"))
            })
            .collect();
        // Libraries log only errors and warnings, because their other messages may contain secrets.
        EnvFilter::new(format!(
            "warn,openraft=error,quinn=error,rustls=error,h2=error,hyper=error{own}"
        ))
    }
}

/// Changes the configured level of the running log, and resets all loggers to it.
pub(crate) fn set_log_level(level: Level) {
    change(|levels| *levels = Levels::all(severity(level)));
}

/// Sets the level of a logger, or of all. Without a level, the configured one applies again.
pub(crate) fn set_logger(logger: Option<&str>, level: Option<tracing::Level>) {
    change(|levels| {
        for ((name, _), own) in LOGGERS.iter().zip(&mut levels.loggers) {
            if logger.is_none_or(|logger| logger == *name) {
                *own = level.unwrap_or(levels.configured);
            }
        }
    });
}

/// The loggers with their levels.
pub(crate) fn loggers() -> Vec<(&'static str, tracing::Level)> {
    let levels = LEVELS.lock().unwrap_or_else(PoisonError::into_inner);
    LOGGERS.iter().map(|(name, _)| *name).zip(levels.loggers).collect()
}

fn change(edit: impl FnOnce(&mut Levels)) {
    let mut levels = LEVELS.lock().unwrap_or_else(PoisonError::into_inner);
    edit(&mut levels);
    if let Some(Err(error)) = FILTER.get().map(|handle| handle.reload(levels.filter())) {
        tracing::error!(%error, "log level not changed");
    }
}

const fn severity(level: Level) -> tracing::Level {
    match level {
        Level::Error => tracing::Level::ERROR,
        Level::Warn => tracing::Level::WARN,
        Level::Info => tracing::Level::INFO,
        Level::Debug => tracing::Level::DEBUG,
        Level::Trace => tracing::Level::TRACE,
    }
}

/// The layer that writes log messages.
fn lines(section: &LogSection) -> BoxedLayer {
    let (filter, handle) = reload::Layer::new(Levels::all(severity(section.level)).filter());
    if FILTER.set(handle).is_ok() {
        set_log_level(section.level);
    }
    let lines = fmt::layer().with_writer(std::io::stderr);
    match section.format {
        LogFormat::Text => lines
            .with_ansi(std::io::IsTerminal::is_terminal(&std::io::stderr()))
            .with_filter(filter)
            .boxed(),
        LogFormat::Json => lines.json().with_filter(filter).boxed(),
    }
}

/// The log of a node that has no configuration file yet.
pub(crate) fn early_log(section: &LogSection) -> tracing::Dispatch {
    let filter = Levels::all(severity(section.level)).filter();
    let lines = fmt::layer().with_writer(std::io::stderr).with_ansi(false);
    let lines = match section.format {
        LogFormat::Text => lines.with_filter(filter).boxed(),
        LogFormat::Json => lines.json().with_filter(filter).boxed(),
    };
    Registry::default().with(lines).into()
}

/// One list of layers, each with a filter. With `and_then`, the maximum level would be that of the monitors, which is off. An
/// `Option` as a layer has no filter, so spans would be created that nothing records.
pub(crate) fn subscriber(
    mut layers: Vec<BoxedLayer>,
    traces: Option<BoxedLayer>,
) -> impl tracing::Subscriber {
    layers.extend(traces);
    Registry::default().with(layers)
}

/// Starts logging and, if configured, traces. Must be called on the node's runtime. Does nothing if a subscriber is already set.
pub fn start_telemetry(config: &Config) {
    let section = &config.telemetry;
    let endpoint = section.otlp_endpoint.as_deref();
    let traces = endpoint.map(|endpoint| traces::layer(section, endpoint, config.node.id));
    let (traces, failure) = match traces.transpose() {
        Ok(layer) => (layer.map(Layer::boxed), None),
        Err(error) => (None, Some(error)),
    };
    let _already_set =
        subscriber(vec![lines(&config.log), monitor::layer().boxed()], traces).try_init();
    if let Some(error) = failure {
        tracing::error!(%error, "trace exporter failed to start");
    }
    log_variables(config);
}

/// Tells an operator why a change of the file may have no effect.
pub(crate) fn log_variables(config: &Config) {
    for advice in &config.ignored_variables {
        tracing::warn!(advice, "environment variable ignored");
    }
    let variables = variables_in_use().join(", ");
    if !variables.is_empty() {
        tracing::info!(variables, "environment variables override the configuration file");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn level_of_one_logger_is_set_and_reset() {
        let section = LogSection::default();
        let _log = tracing::subscriber::set_default(Registry::default().with(lines(&section)));
        let enabled = || {
            (
                tracing::enabled!(target: "holdfast_api::tls", tracing::Level::DEBUG),
                tracing::enabled!(target: "holdfast_engines", tracing::Level::DEBUG),
                tracing::enabled!(target: "hyper", tracing::Level::DEBUG),
            )
        };
        set_logger(Some("api"), Some(tracing::Level::DEBUG));
        assert_eq!(enabled(), (true, false, false));
        set_logger(None, Some(tracing::Level::TRACE));
        assert_eq!(enabled(), (true, true, false));
        set_logger(None, None);
        assert_eq!(enabled(), (false, false, false));
        assert_eq!(loggers()[0], ("api", tracing::Level::INFO));
    }

    #[test]
    fn request_logger_covers_the_crates_that_answer_requests() {
        let mut levels = Levels::all(tracing::Level::INFO);
        let request = LOGGERS.iter().position(|(name, _)| *name == "request").unwrap();
        levels.loggers[request] = tracing::Level::DEBUG;
        let _log = tracing::subscriber::set_default(Registry::default().with(levels.filter()));
        assert!(tracing::enabled!(target: "holdfast_backup::schedule", tracing::Level::DEBUG));
        assert!(tracing::enabled!(target: "holdfast_ceremonies::rekey", tracing::Level::DEBUG));
        assert!(tracing::enabled!(target: "holdfast_core::lookups", tracing::Level::DEBUG));
        assert!(tracing::enabled!(target: "holdfast_membership::ca", tracing::Level::DEBUG));
        assert!(!tracing::enabled!(target: "holdfast_contract", tracing::Level::DEBUG));
    }
}
